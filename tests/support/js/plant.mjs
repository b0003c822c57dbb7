// A site with devices: its edge node with MQTT and CoAP, its credentials, and its clients.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { Udp } from "./coap-raw.mjs";
import { OPERATOR, OPERATOR_KEY, command as commandOnce } from "./devices.mjs";
import { PUBLIC_KEY_FILE, hasUplinks, openLine, signedToken, startEdge } from "./edge.mjs";
import { until } from "./eventually.mjs";
import { MqttJs } from "./mqtt.mjs";
import { metric } from "./operator.mjs";
import { freePorts } from "./server.mjs";

/** The credentials that a site accepts. It must not have the core's secret for tokens. */
export const CREDENTIALS = `${OPERATOR}[auth.jwt]\npem_file = "${PUBLIC_KEY_FILE}"\n`;

/** A token of a user or a device, which sites accept. */
export function tokenOf(sub, claims = {}) {
  return signedToken(sub, { allow: ["*"], publish: ["*"], ...claims });
}

/** Starts an edge node that also has the port `coap`, and its `line`. The options are those of `startEdge`, and the `delay` of the line. */
export async function startPlant(t, core, site, { delay, settings = "", ...options } = {}) {
  const line = await openLine(t, core, delay);
  const [coap] = await freePorts(1);
  const edge = await startEdge(t, line, { site, settings: settings + CREDENTIALS, args: ["--set", `listen.coap=127.0.0.1:${coap}`], ...options });
  return Object.assign(edge, { coap, line });
}

/** Cuts the line of an edge node, and waits until the node has noticed. */
export async function cut(edge) {
  edge.line.cut();
  await hasUplinks(edge, 0);
}

/** Waits until the core has confirmed all messages of an edge node. */
export function hasSentAll(edge) {
  return until("an empty queue", async () => (await metric(edge, "tickwire_edge_queue_messages")) === 0, [edge]);
}

/** An MQTT 5 client for the test `t`, which does not reconnect. It is the operator, or has the token of `name`. */
export async function mqttAt(t, node, { name, filters = [], ...options } = {}) {
  const login = { username: "x", password: name ? tokenOf(name) : OPERATOR_KEY };
  const client = await MqttJs.open(`mqtt://127.0.0.1:${node.mqtt}`, randomUUID(), filters, { protocolVersion: 5, clean: true, reconnectPeriod: 0, ...login, ...options });
  // Tests kill the node of a client.
  client.connection.on("error", () => {});
  t.after(() => client.connection.end(true));
  return client;
}

/** Publishes with QoS 1, and waits for the acknowledgement. */
export function send(client, topic, payload, options = {}) {
  return client.publish({ topic, payload: typeof payload === "string" ? payload : JSON.stringify(payload), qos: 1, ...options });
}

/** Waits until an MQTT client has so many messages of a topic, and returns the payloads of all. */
export async function payloadsOf(client, topic, count, nodes = []) {
  await until(`${count} messages of ${topic}`, () => client.on(topic).length >= count, nodes);
  return client.on(topic).map(({ payload }) => payload);
}

/** Sends a command over HTTP. On a busy machine, the core can miss a site for a moment. Then it has sent nothing, so this tries again. */
export function command(node, device, payload, query) {
  return until(`a way to ${device}`, async () => {
    const answer = await commandOnce(node, device, payload, query);
    return answer.code !== "device_unreachable" && answer;
  }, [node]);
}

/** An MQTT device that answers each command with "did COMMAND". */
export async function mqttDevice(t, node, name) {
  const device = await mqttAt(t, node, { name, filters: [`device/${name}/commands/#`] });
  device.connection.on("message", (topic, payload) => device.connection.publish(topic.replace("/commands/", "/replies/"), `did ${payload}`));
  return device;
}

/** A CoAP device with a login. `post` returns the code of the answer. */
export async function coapDevice(t, node, name) {
  const udp = Object.assign(await Udp.open(t, node.coap), { repeatMs: 2_000 });
  const login = await udp.login(tokenOf(name));
  const post = async (topic, payload, options) => (await udp.request("POST", `/ps/${topic}?${login}`, payload, options)).code;
  const get = async (topic) => (await udp.request("GET", `/ps/${topic}?${login}`)).payload;
  const observe = (filter) => udp.observe(`/ps/${filter}?${login}`);
  /** Observes the commands. Returns a function that waits for the next one, and answers it like `mqttDevice`. */
  const takeCommands = async () => {
    const commands = await observe(`device/${name}/commands/#`);
    let taken = 0;
    return async () => {
      const { topic, payload } = (await commands.notifications(++taken))[taken - 1];
      assert.equal(await post(topic.replace("/commands/", "/replies/"), `did ${payload}`), "2.04");
    };
  };
  return { udp, post, get, observe, takeCommands };
}
