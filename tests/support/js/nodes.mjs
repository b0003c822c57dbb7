// Starts nodes and clusters.
import assert from "node:assert/strict";
import { until } from "./eventually.mjs";
import { describe } from "./operator.mjs";
import { temporaryFolder } from "./programs.mjs";
import { Server, freePorts } from "./server.mjs";

/**
 * Starts a node that the caller must stop. It is a `Server` with `name`, `mesh` and `data`, a folder that survives its restarts.
 * @param {string | ((data: string) => string)} settings TOML. It must begin with a table, and can have `[auth]`
 * @param {object} options
 * @param {boolean} [options.coap] whether it also has the ports `coap` and `coaps`
 * @param {object} [options.set] further settings by their dotted names
 */
export async function launchNode(settings, { name = "n1", mesh, seeds, mqtt = false, coap = false, set = {}, args = [], program } = {}) {
  const data = temporaryFolder();
  const address = mesh ?? `127.0.0.1:${(await freePorts(1))[0]}`;
  const ports = {};
  if (coap) [ports.coap, ports.coaps] = await freePorts(2);
  const listen = Object.fromEntries(Object.entries(ports).map(([key, port]) => [`listen.${key}`, `127.0.0.1:${port}`]));
  const overrides = Object.entries({ "listen.mesh": address, "node.id": name, "drain.delay": "0s", ...listen, ...set });
  const cluster = seeds ? `[cluster]\ndiscovery = "static"\nseeds = ${JSON.stringify(seeds)}\n` : "";
  const allArgs = [...overrides.flatMap(([key, value]) => ["--set", `${key}=${value}`]), ...args];
  const node = await Server.start(cluster + valueOf(settings, data), allArgs, mqtt, program);
  return Object.assign(node, { name, mesh: address, data }, ports);
}

/** Starts a cluster of the nodes n1, n2 and so on. `start` gets the options `{ name, mesh, seeds }` and the index of each. */
export async function launchCluster(count, start) {
  const seeds = (await freePorts(count)).map((port) => `127.0.0.1:${port}`);
  const nodes = await Promise.all(seeds.map((mesh, index) => start({ name: `n${index + 1}`, mesh, seeds }, index)));
  await formCluster(nodes);
  return nodes;
}

/** Like `launchNode`, but stops the node after the test `t`. */
export async function startNode(t, settings, options) {
  const node = await launchNode(settings, options);
  t.after(() => node.stop());
  return node;
}

/** Starts a cluster, like `startNode`. If `settings` is a function, it also gets the index of the node. */
export function startNodes(t, count, settings, options = {}) {
  return launchCluster(count, (member, index) => startNode(t, (data) => valueOf(settings, data, index), { ...options, ...member }));
}

/** Waits until each node sees exactly these nodes, has loaded its store, and has no symbols left to hand over. */
export function formCluster(nodes) {
  const assertSettled = async (node) => {
    // Nodes before 0.7.0 do not say what is pending.
    const { members, pending = [] } = await describe(node);
    const states = members.map(({ state }) => state);
    assert.deepEqual({ states, pending }, { states: nodes.map(() => "ready"), pending: [] });
  };
  return until("one settled cluster", () => Promise.all(nodes.map(assertSettled)), nodes);
}

/** Stops all nodes, and starts them again. */
export async function restartAll(nodes, signal = "SIGTERM") {
  await Promise.all(nodes.map((node) => node.down(signal)));
  await Promise.all(nodes.map((node) => node.up()));
  await formCluster(nodes);
}

/** The TOML of a channel rule. */
export const channel = (pattern, kind, ...lines) => `[[channel]]\npattern = "${pattern}"\nkind = "${kind}"\n${lines.join("\n")}\n`;

/** The JSON of the answer to an anonymous request, whatever its status. */
export const get = async (node, path) => (await fetch(node.url(path))).json();

const valueOf = (settings, ...args) => (typeof settings === "function" ? settings(...args) : settings);
