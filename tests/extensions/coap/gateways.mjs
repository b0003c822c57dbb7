// Starts nodes with the ports of CoAP, and uses them as an operator does.
import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { once } from "node:events";
import http from "node:http";
import https from "node:https";
import { json } from "node:stream/consumers";
import { MqttJs } from "../../core/clients/adapters/mqtt.mjs";
import { eventually } from "../../support/js/eventually.mjs";
import { freePorts, mint, Server } from "../../support/js/server.mjs";
import { members, metric } from "../streams/nodes.mjs";
import { killAtExit, run, TICKWIRE } from "../../support/js/programs.mjs";

export { eventually, metric };

export const OPERATOR_KEY = "a-key-for-the-tests-that-operate-devices";

const CONFIG = `
[[auth.key]]
name = "operator"
secret = "${OPERATOR_KEY}"
scopes = ["admin", "devices", "publish"]

[[channel]]
pattern = "ticker:*"
kind = "ticker"

[[channel]]
pattern = "user:late-*"
kind = "topic"
join = "token"
write = "token"
offline_messages = 2

[[channel]]
pattern = "room:*"
kind = "room"
join = "token"
broadcast = ["shout", "whisper"]
history = 5

[[channel]]
pattern = "public:*"
kind = "topic"
join = "anyone"
write = "token"

[[channel]]
pattern = "*"
kind = "topic"
join = "token"
write = "token"
`;

/** The secret of a device's API key, which is also its pre-shared key. tinydtls takes at most 16 bytes. */
export const secretOf = (device) => createHash("sha256").update(device).digest("hex").slice(0, 16);

/** The TOML of the API keys of devices. */
export const keysOf = (...devices) => devices.map((device) => `[[auth.key]]\nname = "${device}"\nsecret = "${secretOf(device)}"\n`).join("");

const RIGHTS = { allow: ["hall:*", "public:*", "room:*", "ticker:*"], publish: ["hall:*", "room:*", "user:*"] };

/** The token of a user or a device. */
export const tokenOf = (sub) => mint({ sub, exp: Date.now() / 1000 + 3600, ...RIGHTS });

/** A text of so many bytes, in which no two blocks are equal. */
export const textOf = (bytes) => Array.from({ length: bytes }, (_, number) => number).join(",").slice(0, bytes);

/**
 * Starts a `Server` that also has the ports `coap` and `coaps`.
 * @param {Record<string, string | number | boolean>} settings by their dotted names
 * @param {string} extra further TOML
 */
export async function startNode(settings = {}, extra = "") {
  const [coap, coaps] = await freePorts(2);
  const all = { "listen.coap": `127.0.0.1:${coap}`, "listen.coaps": `127.0.0.1:${coaps}`, "drain.delay": "0s", ...settings };
  const node = await Server.start(extra + CONFIG, Object.entries(all).flatMap(([name, value]) => ["--set", `${name}=${value}`]), true);
  killAtExit(node.process);
  return Object.assign(node, { coap, coaps });
}

/** Starts a node for the test `t`. */
export async function nodeFor(t, settings, extra) {
  const node = await startNode(settings, extra);
  t.after(() => node.stop());
  return node;
}

/** Starts a cluster of the nodes n1, n2 and n3. */
export async function startCluster(settings = {}, extra = "") {
  const mesh = (await freePorts(3)).map((port) => `127.0.0.1:${port}`);
  const cluster = `[cluster]\ndiscovery = "static"\nseeds = ${JSON.stringify(mesh)}\n${extra}`;
  const start = (address, index) => startNode({ ...settings, "listen.mesh": address, "node.id": `n${index + 1}` }, cluster);
  const nodes = await Promise.all(mesh.map(start));
  await allSee(nodes);
  return nodes;
}

/** Waits until each of the nodes sees so many ready nodes as there are in the list. */
export function allSee(nodes) {
  const isComplete = async () => (await Promise.all(nodes.map(members))).every((count) => count === nodes.length);
  return eventually(isComplete, { what: `a cluster of ${nodes.length}`, within: 30_000 });
}

/** Connects an MQTT client that may use all topics of devices. */
export function openMqtt(node, id, filters = [], password = OPERATOR_KEY) {
  return MqttJs.open(`mqtt://127.0.0.1:${node.mqtt}`, id, filters, { username: "x", password, clean: true });
}

/** Calls the HTTP API, and returns the body of the answer. A node with TLS has `authority`, the certificate to trust. */
async function post(node, path, body) {
  const headers = { authorization: `Bearer ${OPERATOR_KEY}`, "content-type": "application/json" };
  const options = { host: "127.0.0.1", port: node.http, path, method: "POST", headers, ca: node.authority, agent: false };
  const [answer] = await once((node.authority ? https : http).request(options).end(body), "response");
  return json(answer);
}

export const command = (node, device, body, query = "") => post(node, `/v1/devices/${device}/commands?deadline=15s&${query}`, body);

export async function publishQuote(node, symbol, bid) {
  assert.equal((await post(node, "/v1/quotes", JSON.stringify([{ symbol, bid, ask: "9" }]))).accepted, 1);
}

/** Runs `tickwire` with the operator's key against a node, and returns its output. */
export async function tickwire(node, ...args) {
  const env = { TICKWIRE_KEY: OPERATOR_KEY, TICKWIRE_URL: node.url(""), TICKWIRE_ADMIN_URL: `http://127.0.0.1:${node.admin}` };
  return (await run(TICKWIRE, args, { env })).stdout;
}

/** The rows of the CoAP clients in `tickwire observe sockets`. */
export async function coapSockets(node) {
  const { rows } = JSON.parse(await tickwire(node, "observe", "sockets", "--json"));
  return rows.filter((row) => row.client.includes("coap"));
}

/** Follows a topic as an event stream until the test `t` ends. Returns a list that gets the data of each event. */
export async function follow(t, node, topic) {
  const abort = new AbortController();
  t.after(() => abort.abort());
  const answer = await fetch(node.url(`/v1/stream?topics=${topic}`), { headers: { authorization: `Bearer ${OPERATOR_KEY}` }, signal: abort.signal });
  assert.equal(answer.status, 200);
  const events = [];
  let rest = "";
  const write = (text) => {
    const lines = (rest + text).split("\n");
    rest = lines.pop();
    events.push(...lines.filter((line) => line.startsWith("data:")).map((line) => JSON.parse(line.slice(5))));
  };
  // The stream ends with an error when the test or the node ends.
  answer.body.pipeThrough(new TextDecoderStream()).pipeTo(new WritableStream({ write })).catch(() => {});
  return events;
}

export const refused = (node, reason) => metric(node, "tickwire_refused_total", { reason });

/** Waits until a metric has a value. */
export async function reaches(node, name, value, labels = {}) {
  let last;
  await eventually(async () => (last = await metric(node, name, labels)) === value, {
    what: `${name} ${JSON.stringify(labels)} is ${value}`,
    detail: () => `it is ${last}\n${node.log.slice(-2_000)}`,
  });
}

export function logged(node, pattern) {
  return eventually(() => pattern.test(node.log), { what: `${pattern} in the log`, detail: () => node.log });
}
