// The chart gives each directory that a node writes to a volume, or refuses the values. The server says which directories those are.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, relative } from "node:path";
import test, { after } from "node:test";
import { prepare } from "./container.mjs";
import { CHART, podsOf, render } from "./manifests.mjs";
import { secrets } from "./secrets.mjs";

const folder = mkdtempSync(join(tmpdir(), "tickwire-directories-"));
after(() => rmSync(folder, { recursive: true }));

const DELAY = { market: { delay: { "*": "15m" } } };
const RECORDS = { sessions: { path: "/var/lib/tickwire/sessions" } };
const KAFKA = { feed: [{ kind: "kafka", servers: ["kafka:9092"], topics: ["quotes"] }] };
const sinkOf = (what) => ({ sink: [{ kind: "http", what, url: "http://reports.invalid/" }] });
const variable = (name, value) => ({ extraEnv: [{ name: `TICKWIRE_${name}`, value }] });
const mounted = (mountPath, volume) => ({ extraVolumes: [{ name: "own", ...volume }], extraVolumeMounts: [{ name: "own", mountPath }] });
const INSTRUMENTS = mounted("/own", { configMap: { name: "tickwire-instruments" } });

function install(values) {
  const file = join(folder, "values.yaml");
  writeFileSync(file, JSON.stringify({ store: { kind: "none" }, temporaryLogs: true, ...values }));
  return render(join(CHART, "ci/default-values.yaml"), `--values=${file}`);
}

/** For each directory that the server would write to in the last workload: the size limit of its emptyDir, or else the name of its volume. */
async function volumesOf(objects) {
  const pod = podsOf(objects.filter(({ kind }) => kind !== "Pod")).at(-1);
  const root = join(folder, "pod");
  const { args, env } = await prepare({ ...pod, address: "10.0.0.1", root }, objects, secrets);
  const settings = JSON.parse(execFileSync(process.env.TICKWIRE_BIN, ["config", "print", "--json", ...args.slice(1)], { env }));

  const found = {};
  for (const { key, value } of settings.filter(({ key, value }) => /^\w+\.path$/.test(key) && value)) {
    const path = join("/", value.startsWith(root) ? relative(root, value) : value, "/");
    const mount = pod.spec.containers[0].volumeMounts.find(({ mountPath, readOnly }) => !readOnly && path.startsWith(join(mountPath, "/")));
    found[key] = pod.spec.volumes.find(({ name }) => name === mount?.name)?.emptyDir?.sizeLimit ?? mount?.name;
  }
  return found;
}

test("each directory that a setting needs is on a volume that is large enough", async () => {
  for (const [values, expected] of [
    [{ config: RECORDS }, { "sessions.path": "1280Mi" }],
    [{ config: { sessions: { path: "data/sessions/", bytes: "0.5 gb" } } }, { "sessions.path": "596Mi" }],
    [{ config: sinkOf("sessions") }, { "sessions.path": "1344Mi" }],
    [variable("SESSIONS__PATH", "/records"), { "sessions.path": "1280Mi" }],
    [{ config: { ...DELAY, ...RECORDS } }, { "tick_log.path": "9216Mi", "sessions.path": "1280Mi" }],
    [{ config: { ...DELAY, ...KAFKA, tick_log: { bytes: 8 * 2 ** 30 } } }, { "tick_log.path": "19456Mi" }],
    [{ config: { market: { delay: { "*": "15m", "BTC*": false } } } }, { "tick_log.path": "9216Mi" }],
    [{ config: { market: { instruments: "/own/instruments.csv", exchange_delay: { NYSE: "15m" } } }, ...INSTRUMENTS }, { "tick_log.path": "9216Mi" }],
    [variable("MARKET__DELAY", '{"*": "15m"}'), { "tick_log.path": "9216Mi" }],
    [{ canary: { replicas: 1, config: RECORDS } }, { "sessions.path": "1280Mi" }],
  ]) {
    const objects = install(values);
    assert.deepEqual({ values, volumes: await volumesOf(objects) }, { values, volumes: expected });
    assert.ok(!objects.some(({ kind }) => kind === "StatefulSet"));
  }
});

test("a directory that already has a volume gets no other", async () => {
  for (const [values, expected] of [
    [{ config: RECORDS, store: { kind: "embedded" } }, { "store.path": "state", "sessions.path": "state" }],
    [{ config: DELAY, tickLog: { enabled: true } }, { "tick_log.path": "ticks" }],
    [{ config: sinkOf("sessions"), tickLog: { enabled: true } }, { "tick_log.path": "ticks", "sessions.path": "ticks" }],
    [{ config: RECORDS, ...mounted("/var/lib/tickwire/", { emptyDir: {} }) }, { "sessions.path": "own" }],
    [{ config: DELAY, ...variable("TICK_LOG__PATH", "/own/log"), ...mounted("/own", { emptyDir: {} }) }, { "tick_log.path": "own" }],
  ]) {
    assert.deepEqual({ values, volumes: await volumesOf(install(values)) }, { values, volumes: expected });
  }
});

test("no log is in an emptyDir unless the values choose that", () => {
  for (const values of [
    { config: DELAY },
    { config: DELAY, store: { kind: "embedded" } },
    { config: RECORDS },
    { config: RECORDS, tickLog: { enabled: true } },
    { config: sinkOf("sessions") },
    { config: KAFKA },
    { canary: { replicas: 1, config: RECORDS } },
    variable("SESSIONS__PATH", "/records"),
  ]) {
    const refusal = ({ stderr }) => assert.match(stderr, /need a volume.*tickLog.*temporaryLogs/s) ?? true;
    assert.throws(() => install({ ...values, temporaryLogs: false }), refusal, JSON.stringify(values));
  }
});

test("values with which the nodes could not start are refused with the reason", () => {
  for (const [values, reason] of [
    [{ config: { sessions: { path: "/etc/tickwire/sessions" } } }, /sessions\.path is .+ read-only/],
    [{ config: { sessions: { path: "/etc" } } }, /sessions\.path is .+ contains \/etc\/tickwire/],
    [{ config: RECORDS, ...mounted("/var/lib", { configMap: { name: "own" } }) }, /sessions\.path is .+ read-only/],
    [{ config: RECORDS, ...mounted("/var/lib", { persistentVolumeClaim: { claimName: "own" } }) }, /sessions\.path is .+ shared by all pods/],
    [{ config: { sessions: { ...RECORDS.sessions, bytes: "1G" } } }, /sessions\.bytes is "1G", which is not a size/],
    [{ store: { kind: "embedded" }, ...variable("STORE__PATH", "/data") }, /store\.path is "\/data", but no volume/],
    [variable("STORE__KIND", "embedded"), /store\.path is "\/var\/lib\/tickwire", but no volume/],
    [{ config: { ...DELAY, ...sinkOf("trades") } }, /Set tickLog\.enabled=true/],
    [{ config: { ...DELAY, auth: { anonymous: { read: true } } } }, /delay in config\.market protects nothing/],
    [{ config: { market: { instruments: "/etc/tickwire/instruments.csv" } } }, /instruments\.csv, but the pods have no such file/],
    [{ config: { auth: { jwt: { hs256_secret_file: "/run/secrets/tickwire/files/jwt" } } } }, /files\/jwt, but the pods have no such file/],
  ]) {
    assert.throws(() => install(values), ({ stderr }) => assert.match(stderr, reason) ?? true, JSON.stringify(values));
  }
});
