// Starts a core, and edge nodes at the end of a slow line.
import { generateKeyPairSync, sign } from "node:crypto";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { eventually, until } from "./eventually.mjs";
import { Line } from "./line.mjs";
import { startNode, startNodes } from "./nodes.mjs";
import { metric, observeRows, readiness } from "./operator.mjs";
import { fileWith, temporaryFolder } from "./programs.mjs";
import { PROVIDER_CLAIMS, PUBLISH_KEY, Server, freePorts, usualArgs } from "./server.mjs";

const signer = generateKeyPairSync("ed25519");
export const PUBLIC_KEY_FILE = fileWith("tokens.pem", signer.publicKey.export({ type: "spki", format: "pem" }));

/** The settings with which a node accepts `signedToken`. An edge node has only public keys. */
export const PUBLIC_KEY = `[[auth.jwt.pem]]\nfile = "${PUBLIC_KEY_FILE}"\n`;

/** The settings with which an edge node accepts `PUBLISH_KEY`, as the core does. */
export const OPERATOR_KEY = `[[auth.key]]\nname = "tests"\nsecret = "${PUBLISH_KEY}"\nscopes = ["publish", "admin"]\n`;

/** A token of a user, for an hour. */
export function signedToken(user, claims = {}) {
  const parts = [{ alg: "EdDSA" }, { sub: user, allow: ["*"], exp: Math.floor(Date.now() / 1000) + 3600, ...PROVIDER_CLAIMS, ...claims }];
  const text = parts.map((part) => Buffer.from(JSON.stringify(part)).toString("base64url")).join(".");
  return `${text}.${sign(null, Buffer.from(text), signer.privateKey).toString("base64url")}`;
}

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
 * Starts an edge node, waits until it is ready, and stops it after the test `t`. It is a `Server` with `name`, `keyFile` and `path`, its folder.
 * @param {object} options
 * @param {string} options.edge further lines of `[edge]`
 * @param {string} options.settings further tables
 * @param {boolean} options.isRefused whether the node gets no link, so that it cannot become ready
 */
export async function startEdge(t, line, options = {}) {
  const { site = "paris", name = `${site}-1`, edge = "", settings = "", args = [], scheme = "http", isRefused = false } = options;
  const [http, grpc, admin, mqtt] = await freePorts(4);
  const folder = temporaryFolder();
  const node = Object.assign(new Server(), { http, grpc, admin, mqtt, name, folder, config: join(folder, "edge.toml"), path: join(folder, "edge") });
  node.args = [...usualArgs(["[edge]", settings, ...args].join("\n")), ...args];
  node.keyFile = fileWith("key", secretOf(site));
  const listen = Object.entries({ http, grpc, admin, mqtt }).map(([key, port]) => `${key} = "127.0.0.1:${port}"`);
  writeFileSync(node.config, `node.id = "${name}"
drain = { delay = "0s", spread = "500ms" }

[listen]
${listen.join("\n")}

[edge]
core = ["${scheme}://127.0.0.1:${line.port}"]
key_file = "${node.keyFile}"
path = "${node.path}"
${edge}

${settings}`);
  const started = startAgain(node);
  t.after(() => node.stop());
  if (isRefused) started.catch(() => {});
  else await started;
  return node;
}

/** Starts the process of a node that has none, and waits as long as a slow line and a busy machine can need. */
export async function startAgain(node) {
  const started = node.up();
  const { process: child } = node;
  const stop = () => child.exitCode !== null || child.signalCode !== null;
  await started.catch(() => eventually(async () => (await readiness(node)).isReady, { what: `${node.name} is ready`, within: 45_000, detail: () => node.log, stop }));
}

/** The rows of `tickwire observe sites`. An edge node needs `OPERATOR_KEY`. */
export const observeSites = (node) => observeRows(node, "sites");

/** The codes of an attempt that can succeed later. A slow line on a busy machine can cause them. */
export const RETRYABLE = new Set(["busy", "owner_unreachable", "home_timeout", "join timeout"]);

/** Tries a door of `protocols.mjs` until its code is final, and returns this. */
export async function finalCode(door, node, ...args) {
  const answer = await until("a final code", () => door(node, ...args).then((code) => !RETRYABLE.has(code) && { code }), [node]);
  return answer.code;
}

/** Joins a topic, and returns it. The library tries again after a code of `RETRYABLE`. */
export async function joinPatiently(client, name, params) {
  await client.join(name, params).catch((error) => {
    if (!RETRYABLE.has(error.response?.reason)) throw error;
  });
  const topic = client.topics.get(name);
  topic.first ??= await until(`a join of ${name}`, () => topic.joins[0]);
  return topic;
}

/** The reply to the first join of a topic, and the payloads of its messages. */
export function payloadsOf(topic) {
  return [topic.first, ...topic.messages.map(({ payload }) => payload)];
}

/** Waits until an edge node has this many links. */
export function hasUplinks(edge, count) {
  return until(`${count} uplinks`, async () => (await metric(edge, "tickwire_edge_uplinks")) === count, [edge]);
}
