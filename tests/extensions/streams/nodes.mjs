// Starts nodes and clusters for a test, and reads their metrics.
import { PUBLISH_KEY, Server, freePorts } from "../../support/js/server.mjs";
import { eventually } from "../../support/js/eventually.mjs";
import { TICKWIRE, killAtExit, run, temporaryFolder } from "../../support/js/programs.mjs";

/**
 * Starts `count` nodes as one cluster, and stops them after the test `t`. Each is a `Server` with `data`, a folder that survives its restarts.
 * @param {(data: string, index: number) => string} settings returns the TOML of one node
 */
export async function startNodes(t, count, settings) {
  const mesh = (await freePorts(count)).map((port) => `127.0.0.1:${port}`);
  const cluster = count > 1 ? `[cluster]\ndiscovery = "static"\nseeds = ${JSON.stringify(mesh)}\n` : "";
  const nodes = await Promise.all(mesh.map(async (address, index) => {
    const data = temporaryFolder();
    const args = ["--set", `listen.mesh=${address}`, "--set", `node.id=n${index + 1}`, "--set", "drain.delay=0s"];
    const node = await Server.start(cluster + settings(data, index), args);
    killAtExit(node.process);
    t.after(() => node.stop());
    return Object.assign(node, { data });
  }));
  if (count > 1) await eventually(() => Promise.all(nodes.map(members)).then((all) => all.every((seen) => seen === count)), { what: "one cluster" });
  return nodes;
}

/** Starts one node, like `startNodes`. */
export async function startNode(t, settings) {
  return (await startNodes(t, 1, settings))[0];
}

/** The number of ready nodes that this node sees, with itself. */
export function members(node) {
  return metric(node, "tickwire_cluster_members", { state: "ready" });
}

/** The sum of the series of a metric that have these labels. */
export async function metric(node, name, labels = {}) {
  const text = await (await fetch(`http://127.0.0.1:${node.admin}/metrics`)).text();
  const hasLabels = (line) => Object.entries(labels).every(([label, value]) => line.includes(`${label}="${value}"`));
  const lines = text.split("\n").filter((line) => (line.startsWith(`${name} `) || line.startsWith(`${name}{`)) && hasLabels(line));
  return lines.reduce((sum, line) => sum + Number(line.split(" ").at(-1)), 0);
}

/** The node's description of itself, with `feeds` and `sinks`. */
export async function describe(node) {
  return (await fetch(`http://127.0.0.1:${node.admin}/cluster`, { headers: { authorization: `Bearer ${PUBLISH_KEY}` } })).json();
}

export async function feedsOf(node) {
  return (await describe(node)).feeds;
}

export function rewind(node, kind, name, to) {
  return run(TICKWIRE, ["rewind", kind, name, "--to", to, "--admin", `http://127.0.0.1:${node.admin}`]);
}
