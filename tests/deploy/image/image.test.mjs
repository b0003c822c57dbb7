// Runs the image with strict settings: a read-only root, no capabilities, no new privileges, and an unprivileged user. tests/deploy/image/run gives these
// tests a separate network, in which the ports are free.
import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdtempSync, readFileSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { promisify } from "node:util";
import { eventually } from "../../support/js/eventually.mjs";
import { PhoenixClient, libraries } from "../../support/js/phoenix.mjs";

const IMAGE = process.env.TICKWIRE_IMAGE;
const NAME = `tickwire-test-${process.pid}`;
const KEY = "a-key-for-the-tests-of-the-image";
const HTTP = "http://127.0.0.1:4000";
const ADMIN = "http://127.0.0.1:4040";

// On some machines Debian's crun does not accept the cgroups. runc does.
const ENGINE = ["--runtime", "runc"];
const podman = async (...args) => (await promisify(execFile)("podman", [...ENGINE, ...args])).stdout;

const folder = mkdtempSync(join(tmpdir(), "tickwire-image-"));
after(() => rmSync(folder, { recursive: true }));

/** Starts a container and waits until it is ready. It stops at the end of the test, and after two minutes in any case. */
async function start(t, options = [], args = []) {
  t.after(() => podman("rm", "--force", "--volumes", "--ignore", "--time", "0", NAME));
  const process = spawn("podman", [
    ...ENGINE, "run", "--name", NAME, "--rm", "--timeout=120", "--pull=never", "--network=host",
    "--read-only", "--read-only-tmpfs=false", "--cap-drop=ALL", "--security-opt=no-new-privileges",
    // Do not add /etc/resolv.conf and /etc/hosts. The image has none.
    "--dns=none", "--no-hosts",
    // The default limits are higher than the engine may set when it runs in a container itself.
    "--ulimit=nofile=1024:1024", "--ulimit=nproc=1024:1024", ...options, IMAGE, ...args,
  ], { stdio: ["ignore", "pipe", "pipe"] });
  const container = { log: "", exit: once(process, "exit") };
  for (const stream of [process.stdout, process.stderr]) stream.on("data", (chunk) => { container.log += chunk; });
  await eventually(() => fetch(`${ADMIN}/readyz`).then((answer) => answer.ok), {
    what: "the container is ready", detail: () => container.log, stop: () => process.exitCode !== null,
  });
  container.pid = (await podman("inspect", "--format", "{{.State.Pid}}", NAME)).trim();
  return container;
}

/** Stops the container as an orchestrator does, and returns its exit code. */
async function stop({ exit }) {
  await podman("stop", "--time", "20", NAME);
  const [code] = await exit;
  return code;
}

test("the image starts without configuration, serves the web page and logs how to continue", async (t) => {
  const container = await start(t);
  const page = await fetch(HTTP);
  assert.equal(page.status, 200);
  assert.match(await page.text(), /<!doctype html>/i);
  assert.match(container.log, /no \[\[auth\.key\]\] has the scope \\"publish\\"/);
  // It listens on all addresses. The port for other nodes is closed, because there is no cluster.
  const listening = readFileSync(`/proc/${container.pid}/net/tcp`, "utf8").matchAll(/^ *\d+: ([0-9A-F]{8}):([0-9A-F]{4}) \S+ 0A /gm);
  const ports = [...listening].map(([, address, port]) => [address, parseInt(port, 16)]).sort((a, b) => a[1] - b[1]);
  assert.deepEqual(ports, [["00000000", 4000], ["00000000", 4001], ["00000000", 4040]]);
  assert.equal(await stop(container), 0);
});

test("the container has no privileges, no shell and no writable files outside its volume", async (t) => {
  const container = await start(t);
  const status = readFileSync(`/proc/${container.pid}/status`, "utf8");
  assert.match(status, /^Uid:\t65532\t65532/m);
  assert.match(status, /^Gid:\t65532\t65532/m);
  assert.match(status, /^CapEff:\t0+$/m);
  assert.match(status, /^NoNewPrivs:\t1$/m);
  const root = `/proc/${container.pid}/root`;
  assert.ok(!existsSync(`${root}/etc/resolv.conf`) && !existsSync(`${root}/bin`));
  const brought = readdirSync(root).filter((name) => !["dev", "proc", "sys", "run", "lib", "lib64"].includes(name));
  assert.deepEqual(brought.sort(), ["etc", "tickwire", "var"]);
  assert.match(readFileSync(`${root}/etc/ssl/certs/ca-certificates.crt`, "utf8"), /BEGIN CERTIFICATE/);
  assert.throws(() => writeFileSync(`${root}/x`, ""), { code: "EROFS" });
  assert.match(await podman("exec", NAME, "/tickwire", "version"), /^tickwire \d+\.\d+\.\d+ \(release, linux /);
  assert.equal(await stop(container), 0);
});

test("a new container with the same volume has the quotes of the last one, without a setting for the store", async (t) => {
  const options = [`--volume=${NAME}:/var/lib/tickwire`, "--env=TICKWIRE_AUTH__PUBLISH=open"];
  const first = await start(t, options);
  const quote = JSON.stringify({ symbol: "ACME", last: "12.5" });
  const publish = await fetch(`${HTTP}/v1/quotes`, { method: "POST", headers: { "content-type": "application/json" }, body: quote });
  assert.equal(publish.status, 202);
  assert.equal(await stop(first), 0);

  const second = await start(t, options);
  t.after(() => podman("volume", "rm", "--force", NAME));
  assert.equal((await (await fetch(`${HTTP}/v1/quotes/ACME`)).json()).last, "12.5");
  assert.equal(await stop(second), 0);
});

test("a client gets published quotes, and a stop drains the server with exit code 0", async (t) => {
  const file = join(folder, "tickwire.toml");
  writeFileSync(file, `[[auth.key]]\nname = "tests"\nsecret = "${KEY}"\nscopes = ["publish"]\n\n[drain]\nspread = "500ms"\n`, { mode: 0o644 });
  const path = "/etc/tickwire/tickwire.toml";
  const container = await start(t, [`--volume=${file}:${path}:ro`], ["serve", "-c", path]);
  const client = new PhoenixClient(libraries["phoenix.js 1.8"](), { url: `${HTTP.replace("http", "ws")}/socket` });
  t.after(() => client.close());
  const topic = await client.join("ticker:ACME");
  const publish = await fetch(`${HTTP}/v1/quotes`, {
    method: "POST",
    headers: { "content-type": "application/json", authorization: `Bearer ${KEY}` },
    body: JSON.stringify([{ symbol: "ACME", bid: "12.30", ask: "12.35" }]),
  });
  assert.equal(publish.status, 202);
  await eventually(() => JSON.stringify(topic.messages).includes("12.3"), { what: "the quote", detail: () => JSON.stringify(topic.messages) });
  assert.equal(await stop(container), 0);
  assert.ok(topic.errors > 0, "the drain must have closed the socket");
});
