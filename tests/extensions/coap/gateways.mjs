// Starts nodes with the ports of CoAP, and uses them as an operator does.
import assert from "node:assert/strict";
import { OPERATOR, OPERATOR_KEY, post } from "../../support/js/devices.mjs";
import { TICKWIRE, eventually, launchCluster, launchNode, metric, mint, observeRows, run } from "../../support/js/harness.mjs";
import { MqttJs } from "../../support/js/mqtt.mjs";
import { followAfter } from "../../support/js/protocols.mjs";

const CONFIG = `
${OPERATOR}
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
pattern = "user:nobody"
kind = "topic"
join = "token"
write = "token"
offline_messages = 0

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
export function startNode(settings = {}, extra = "", member = {}) {
  return launchNode(extra + CONFIG, { ...member, mqtt: true, coap: true, set: settings });
}

/** Starts a node for the test `t`. */
export async function nodeFor(t, settings, extra) {
  const node = await startNode(settings, extra);
  t.after(() => node.stop());
  return node;
}

/** Starts a cluster of the nodes n1, n2 and n3. */
export function startCluster(settings = {}, extra = "") {
  return launchCluster(3, (member) => startNode(settings, extra, member));
}

/** Connects an MQTT client that may use all topics of devices. */
export function openMqtt(node, id, filters = [], password = OPERATOR_KEY) {
  return MqttJs.open(`mqtt://127.0.0.1:${node.mqtt}`, id, filters, { username: "x", password, clean: true });
}

export async function publishQuote(node, symbol, bid) {
  assert.equal((await post(node, "/v1/quotes", JSON.stringify([{ symbol, bid, ask: "9" }]))).accepted, 1);
}

/** Runs `tickwire` with the operator's key against a node, and returns its output. */
export async function tickwire(node, ...args) {
  const env = { TICKWIRE_KEY: OPERATOR_KEY, TICKWIRE_URL: node.url(""), TICKWIRE_ADMIN_URL: `http://127.0.0.1:${node.admin}` };
  return (await run(TICKWIRE, args, { env })).stdout;
}

export const viewRows = (node, view) => observeRows(node, view, "--key", OPERATOR_KEY);

/** The rows of the CoAP clients in `tickwire observe sockets`. */
export async function coapSockets(node) {
  const rows = await viewRows(node, "sockets");
  return rows.filter((row) => row.client.includes("coap"));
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

/** Follows a topic as an event stream until the test `t` ends. Returns a list that gets the data of each event. */
export const follow = async (t, node, topic) => (await followAfter(t, node, { secret: OPERATOR_KEY }, [topic])).events;
