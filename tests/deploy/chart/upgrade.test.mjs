// Helm refuses the values of 0.7.0 that the server refuses, names the step, and accepts the others.
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import test, { after } from "node:test";
import { REMOVED } from "../../../deploy/helm/config-schema.mjs";
import { prepare } from "./container.mjs";
import { CHART, podsOf, render, renderChart } from "./manifests.mjs";
import { secrets } from "./secrets.mjs";

const folder = mkdtempSync(join(tmpdir(), "tickwire-upgrade-"));
after(() => rmSync(folder, { recursive: true }));

// This copy lets all values reach the server.
const UNCHECKED = join(folder, "chart");
cpSync(CHART, UNCHECKED, { recursive: true });
writeFileSync(join(UNCHECKED, "templates/_upgrade.tpl"), ["checkUpgrade", "removedSettings"].map((name) => `{{ define "tickwire.${name}" }}{{ end }}`).join(""));

/** Expects that both Helm and the server refuse the values because of `setting`, or that both accept them if it is null. */
async function expectRefusal(setting, values) {
  const file = join(folder, "values.yaml");
  writeFileSync(file, JSON.stringify(values));
  const files = [join(CHART, "ci/default-values.yaml"), `--values=${file}`];

  const objects = renderChart(UNCHECKED, ...files);
  const pod = podsOf(objects.filter(({ kind }) => kind !== "Pod")).at(-1);
  const { args, env } = await prepare({ ...pod, address: "10.0.0.1", root: join(folder, "pod") }, objects, secrets);
  const { status, stderr } = spawnSync(process.env.TICKWIRE_BIN, ["config", "check", ...args.slice(1)], { env, encoding: "utf8" });

  const context = `${JSON.stringify(values)}: ${stderr}`;
  if (setting === null) {
    assert.equal(status, 0, context);
    render(...files);
    return;
  }
  assert.ok(status !== 0 && stderr.includes(setting), context);
  assert.throws(() => render(...files), ({ stderr }) => stderr.includes(setting) && stderr.includes("upgrades.md#from-070"), context);
}

test("a removed setting is accepted only with the value that now applies", async () => {
  for (const [key, { applies }] of Object.entries(JSON.parse(readFileSync(REMOVED, "utf8")))) {
    const [table, name] = key.split(".");
    const [current, former] = applies === "true" ? [true, false] : [[applies], []];
    await expectRefusal(null, { config: { [table]: { [name]: current } } });
    await expectRefusal(key, { config: { [table]: { [name]: former } } });
  }
});

test("a removed setting is also found in other spellings, in the environment and in a canary", async () => {
  const variable = (value) => ({ extraEnv: [{ name: "TICKWIRE_AUTH__ADDITIVE", value }] });
  await expectRefusal(null, variable("Yes"));
  await expectRefusal("auth.additive", variable("off"));
  await expectRefusal("trades.topics", { canary: { replicas: 1, config: { trades: { topics: 0 } } } });
});

test("only the edition 2027 is accepted", async () => {
  for (const edition of [2027, "2027", null]) await expectRefusal(null, { config: { edition } });
  await expectRefusal("edition", { config: { edition: 2026 } });
  await expectRefusal("edition", { extraEnv: [{ name: "TICKWIRE_EDITION", value: "2026" }] });
});

test("values that would grant more than in 0.7.0 must say so", async () => {
  const rule = (pattern, kind) => ({ pattern, kind });
  const rooms = [rule("room:*", "room")];
  const tickers = [rule("ticker:*", "ticker")];
  const service = { mqttPort: 1883 };
  for (const [setting, config, more] of [
    ["topics.built_in", { channel: rooms }],
    ["topics.built_in", { channel: [rule("*", "topic")] }],
    ["topics.built_in", { channel: tickers }, { service }],
    ["channel", { channel: [...tickers, rule("book:*", "topic")] }],
    ["sessions.count", { sessions: { limit: 1 } }],
    [null, { channel: tickers }],
    [null, { channel: [...tickers, rule("*", "topic")] }, { service }],
    [null, { channel: rooms, topics: { built_in: [] } }],
    [null, { channel: rooms, sessions: { limit: 1 }, edition: 2027 }],
    [null, { sessions: { limit: 1, count: "connections" } }],
  ]) {
    await expectRefusal(setting, { config, ...more });
  }
});

test("public keys need an audience", async () => {
  const jwt = { jwks_url: "https://id.invalid/keys", issuer: "https://id.invalid" };
  await expectRefusal("auth.jwt.audience", { config: { auth: { jwt } } });
  await expectRefusal(null, { config: { auth: { jwt: { ...jwt, audience: "quotes" } } } });
});
