// Starts a core, and edge nodes at the end of a slow line.
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { Server, freePorts } from "../clients/server.mjs";
import { fileWith, startNode, startNodes, until } from "../logic/nodes.mjs";
import { killAtExit, temporaryFolder } from "../streams/programs.mjs";
import { Line } from "./line.mjs";

/** The secret of the key of a site. */
export function secretOf(site) {
  return `the-secret-of-the-site-${site}-in-the-tests`;
}

/** The `[[auth.key]]` of a site, with these lists: `allow`, `publish`, `devices`. */
export function siteKey(site, lists) {
  const lines = Object.entries(lists).map(([name, list]) => `${name} = ${JSON.stringify(list)}\n`);
  return `[[auth.key]]\nname = "${site}"\nsecret = "${secretOf(site)}"\nscopes = ["edge"]\n${lines.join("")}`;
}

/** Starts a core of `count` nodes, like `startNodes`. `settings` has the keys of the sites. */
export async function startCore(t, count, settings, options = {}) {
  return count === 1 ? [await startNode(t, settings, options)] : startNodes(t, count, settings, options);
}

/** A line to the gRPC ports of these nodes, which is closed after the test `t`. */
export async function openLine(t, core, delay = 40) {
  const line = await Line.open(core.map((node) => node.grpc), delay);
  t.after(() => line.close());
  return line;
}

/**
 * Starts an edge node, waits until it is ready, and stops it after the test `t`. It is a `Server` with `name` and `path`, its folder.
 * @param {object} options
 * @param {string} options.edge further lines of `[edge]`
 * @param {string} options.settings further tables
 */
export async function startEdge(t, line, { site = "paris", name = `${site}-1`, edge = "", settings = "", args = [] } = {}) {
  const [http, grpc, admin, mqtt] = await freePorts(4);
  const folder = temporaryFolder();
  const node = Object.assign(new Server(), { http, grpc, admin, mqtt, name, args, folder, config: join(folder, "edge.toml"), path: join(folder, "edge") });
  const listen = Object.entries({ http, grpc, admin, mqtt }).map(([key, port]) => `${key} = "127.0.0.1:${port}"`);
  writeFileSync(node.config, `node.id = "${name}"
drain = { delay = "0s", spread = "500ms" }

[listen]
${listen.join("\n")}

[edge]
core = ["http://127.0.0.1:${line.port}"]
key_file = "${fileWith("key", secretOf(site))}"
path = "${node.path}"
${edge}

${settings}`);
  const started = node.up();
  killAtExit(node.process);
  t.after(() => node.stop());
  await started;
  return node;
}

/** The sum of the series of a metric whose labels contain `label`. */
export async function metric(node, name, label = "") {
  const text = await (await fetch(`http://127.0.0.1:${node.admin}/metrics`)).text();
  const series = text.split("\n").filter((line) => line.split(/[{ ]/)[0] === name && line.includes(label));
  return series.reduce((sum, line) => sum + Number(line.split(" ").at(-1)), 0);
}

/** Waits until an edge node has this many links. */
export function hasUplinks(edge, count) {
  return until(`${count} uplinks`, async () => (await metric(edge, "tickwire_edge_uplinks")) === count, [edge]);
}
