// Starts nodes for the tests of scripts, runs `tickwire logic` against them, and connects clients.
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { PhoenixClient, libraries } from "./phoenix.mjs";
import { eventually } from "./eventually.mjs";
import { PUBLISH_KEY, Server, freePorts, mint } from "./server.mjs";
import { members } from "../../extensions/streams/nodes.mjs";
import { TICKWIRE, killAtExit, run, temporaryFolder } from "./programs.mjs";

export const EXAMPLES = new URL("../../../examples/logic/", import.meta.url).pathname;

/** Limits that an innocent script does not reach in a debug build on a busy machine. */
export const GENEROUS = '[logic]\ncall_time = "1s"\ncpu = 2.0\nwait = "30s"\n';

/**
 * Starts a node, and stops it after the test `t`. It is a `Server` with `name` and `mesh`. `PUBLISH_KEY` has the scope `admin` there.
 * @param {string} settings TOML. It must begin with a table, and can have `[auth]`
 * @param {{ name?: string, mesh?: string, seeds?: string[], mqtt?: boolean, args?: string[], program?: object }} options
 */
export async function startNode(t, settings, { name = "n1", mesh, seeds, mqtt = false, args = [], program } = {}) {
  const address = mesh ?? `127.0.0.1:${(await freePorts(1))[0]}`;
  const cluster = seeds ? `[cluster]\ndiscovery = "static"\nseeds = ${JSON.stringify(seeds)}\n` : "";
  const own = ["--set", `listen.mesh=${address}`, "--set", `node.id=${name}`, "--set", "drain.delay=0s"];
  const node = await Server.start(cluster + settings, [...own, ...args], mqtt, program);
  killAtExit(node.process);
  t.after(() => node.stop());
  return Object.assign(node, { name, mesh: address });
}

/**
 * Starts `count` nodes as one cluster, like `startNode`. Their names are n1, n2 and so on.
 * @param {string | ((index: number) => string)} settings
 */
export async function startNodes(t, count, settings, options = {}) {
  const seeds = (await freePorts(count)).map((port) => `127.0.0.1:${port}`);
  const settingsOf = typeof settings === "function" ? settings : () => settings;
  const nodes = await Promise.all(seeds.map((mesh, index) => startNode(t, settingsOf(index), { ...options, name: `n${index + 1}`, mesh, seeds })));
  await formCluster(nodes);
  return nodes;
}

/** Waits until each node sees exactly these nodes. */
export function formCluster(nodes) {
  return eventually(async () => (await Promise.all(nodes.map(members))).every((seen) => seen === nodes.length), { what: "one cluster", within: 60_000 });
}

/** Runs `tickwire`, and returns `{ code, stdout, stderr }`, also if it fails. */
export function tickwire(args, options = {}) {
  return run(TICKWIRE, args, options).then(
    ({ stdout, stderr }) => ({ code: 0, stdout, stderr }),
    (error) => {
      if (typeof error.code !== "number") throw error;
      return { code: error.code, stdout: error.stdout, stderr: error.stderr };
    },
  );
}

/** Runs a command against the admin port of a node, like `tickwire`. */
export function operate(node, ...args) {
  return tickwire([...args, "--admin", `http://127.0.0.1:${node.admin}`], { env: { ...process.env, TICKWIRE_KEY: PUBLISH_KEY } });
}

/** Runs `tickwire logic` against a node, like `tickwire`. */
export function logic(node, ...args) {
  return operate(node, "logic", ...args);
}

/** Writes a file into a new folder, and returns its path. */
export function fileWith(name, content) {
  const path = join(temporaryFolder(), name);
  writeFileSync(path, content);
  return path;
}

/** Pushes a file, which must succeed. Returns the id of the version when all nodes run it. */
export async function pushFile(node, path, ...args) {
  const { code, stdout, stderr } = await logic(node, "push", path, ...args);
  assert.equal(code, 0, stderr);
  const [, id] = stdout.match(/^[\w.-]+@([0-9a-f]{8})\n$/) ?? assert.fail(`the push printed ${stdout}`);
  return id;
}

/** Pushes Luau under a name, like `pushFile`. */
export function push(node, name, source, ...args) {
  return pushFile(node, fileWith(`${name}.luau`, source), ...args);
}

/** Pushes a file of examples/logic, like `pushFile`. */
export function pushExample(node, name, ...args) {
  return pushFile(node, join(EXAMPLES, `${name}.luau`), ...args);
}

/** A token of a user, for an hour. */
export function tokenOf(user, claims = {}) {
  return mint({ sub: user, allow: ["*"], exp: Date.now() / 1000 + 3600, ...claims });
}

/** A client of phoenix.js, which is closed after the test `t`. Without a user, it has no token. */
export function connect(t, node, user, options = {}) {
  const params = user ? { token: tokenOf(user) } : {};
  const client = new PhoenixClient(libraries["phoenix.js 1.8"](), { url: node.socket(), params, timeout: 30_000, ...options });
  t.after(() => client.close());
  return client;
}

/** Waits for a condition as long as a busy machine can need. The error has the end of the logs of `nodes`. */
export function until(what, check, nodes = []) {
  return eventually(check, { what, within: 60_000, detail: () => nodes.map((node) => `\n${node.name}: ${node.log.slice(-2_000)}`).join("") });
}

/** The entries of a node's log that have this message. */
export function logged(node, message) {
  return node.log.split("\n").slice(0, -1).filter((line) => line.startsWith('{"timestamp"')).map((line) => JSON.parse(line))
    .filter((entry) => entry.message === message);
}

/** Sends an event in a joined topic, and returns `{ reply }`, or `{ reason }` after a refusal. */
export function attempt(client, topic, event, payload) {
  return client.push(topic, event, payload).then((reply) => ({ reply }), (error) => {
    if (error.status !== "error") throw error;
    return { reason: error.response.reason };
  });
}

/** Like `attempt`, but tries again after `busy`, which any guard can answer on a busy machine. */
export async function ask(client, topic, event, payload) {
  for (;;) {
    const answer = await attempt(client, topic, event, payload);
    if (answer.reason !== "busy") return answer;
  }
}

/** Joins a topic, and returns it. The library tries again while the guard is busy or not there yet. */
export async function enter(client, topic) {
  await client.join(topic).catch((error) => {
    if (!["busy", "logic_unavailable"].includes(error.response?.reason)) throw error;
  });
  const joined = client.topics.get(topic);
  await until(`a join of ${topic}`, () => joined.joins.length > 0);
  return joined;
}
