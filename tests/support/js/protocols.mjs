// The ways in which a client reads or writes a topic. Each door takes `(node, who, topic, payload)`, and returns "ok" or the code of the refusal.
import { randomUUID } from "node:crypto";
import grpc from "@grpc/grpc-js";
import { GrpcReflection } from "grpc-js-reflection-client";
import { libcoap, nodeCoap } from "./coap-clients.mjs";
import { secretOf } from "./devices.mjs";
import { MqttJs } from "./mqtt.mjs";
import { startNodes } from "./nodes.mjs";
import { PhoenixClient, libraries } from "./phoenix.mjs";
import { GENEROUS } from "./scripts.mjs";
import { PUBLISH_KEY, tokenOf } from "./server.mjs";

export const user = (name, claims) => ({ name, secret: tokenOf(name, claims) });
/** An API key without scopes, from `keysOf`. */
export const device = (name) => ({ name, secret: secretOf(name) });
export const SERVER = { name: "tests", secret: PUBLISH_KEY };
export const ANONYMOUS = { name: "anonymous" };

/** Starts a cluster with all gateways. Each node has one of the `settings`, and the ports `coap` and `coaps`. */
export function startWithDoors(t, ...settings) {
  return startNodes(t, settings.length, (_data, index) => GENEROUS + settings[index], { mqtt: true, coap: true, set: { "mqtt.websocket": true } });
}

/** The reason of a refusal of a Phoenix client, or "ok". */
export function reasonOf(reply) {
  return reply.then(() => "ok", (error) => error.response?.reason ?? Promise.reject(error));
}

/** Joins a topic with phoenix.js, and sends the event if there is one. */
export const phoenix = (transport, event) => async (node, who, topic, payload) => {
  const params = who.secret ? { token: who.secret } : {};
  const client = new PhoenixClient(libraries["phoenix.js 1.8"](), { url: node.socket(), transport, params, retryMs: 60_000, timeout: 30_000 });
  const failed = new Promise((resolve) => client.socket.onError((error) => resolve(`no socket: ${String(error.message ?? error).slice(-3)}`)));
  const used = client.join(topic).then(() => event && client.push(topic, event, payload));
  return Promise.race([failed, reasonOf(used)]).finally(() => client.close());
};

export function request(node, who, path, options = {}) {
  const headers = { "content-type": "application/json", ...(who.secret && { authorization: `Bearer ${who.secret}` }) };
  return fetch(node.url(path), { ...options, headers: { ...headers, ...options.headers } });
}

/** `pathOf` returns the path for a topic, and `bodyOf` the body for a payload. */
export const http = (method, pathOf, bodyOf = (payload) => payload) => async (node, who, topic, payload) => {
  const answer = await request(node, who, pathOf(topic), { method, ...(method !== "GET" && { body: JSON.stringify(bodyOf(payload)) }) });
  if (!answer.ok) return (await answer.json()).code;
  await answer.body?.cancel();
  return "ok";
};

/** A topic without its first word. */
export const nameOf = (topic) => encodeURIComponent(topic.slice(topic.indexOf(":") + 1));

export const eventStream = http("GET", (topic) => `/v1/stream?topics=${encodeURIComponent(topic)}`);
export const getTopic = http("GET", (topic) => `/v1/topics/${encodeURIComponent(topic)}`);
export const getState = http("GET", (topic) => `/v1/state/${nameOf(topic)}`);
export const patchState = http("PATCH", (topic) => `/v1/state/${nameOf(topic)}`);
export const getPresence = http("GET", (topic) => `/v1/presence/${encodeURIComponent(topic)}`);
export const broadcast = http("POST", (topic) => `/v1/topics/${encodeURIComponent(topic)}/broadcast`, (payload) => ({ event: "shout", payload }));

/** The records of a state, as a server of the team reads them. */
export async function recordsOf(node, name) {
  return (await (await request(node, SERVER, `/v1/state/${name}`)).json()).state;
}

/** Follows topics as an event stream until the test `t` ends. Returns `{ events, lastName, lastId, hasEnded }`, with the data of each event. */
export const follow = (t, node, who, ...topics) => followAfter(t, node, who, topics);

/** Like `follow`, but resumes after the id of an event. */
export async function followAfter(t, node, who, topics, lastId) {
  const abort = new AbortController();
  t.after(() => abort.abort());
  const answer = await request(node, who, `/v1/stream?topics=${topics.join(",")}`, { signal: abort.signal, headers: lastId && { "last-event-id": lastId } });
  if (answer.status !== 200) throw new Error(await answer.text());
  const stream = { events: [], lastId, hasEnded: false };
  let rest = "";
  const write = (text) => {
    const blocks = (rest + text).split("\n\n");
    rest = blocks.pop();
    for (const [, field, value] of blocks.join("\n").matchAll(/^(\w+): ?([^\n]*)/gm)) {
      if (field === "data") stream.events.push(JSON.parse(value));
      if (field === "event") stream.lastName = value;
      if (field === "id") stream.lastId = value;
    }
  };
  const ended = () => { stream.hasEnded = true; };
  answer.body.pipeThrough(new TextDecoderStream()).pipeTo(new WritableStream({ write })).then(ended, ended);
  return stream;
}

const services = new Map();

/** Returns a client of a service, and the metadata for its calls. */
export async function openGrpc(node, who, service) {
  const address = `127.0.0.1:${node.grpc}`;
  if (!services.has(service)) {
    const descriptor = await new GrpcReflection(address, grpc.credentials.createInsecure()).getDescriptorBySymbol(`tickwire.v1.${service}`);
    services.set(service, descriptor.getPackageObject({ keepCase: true, longs: String }).tickwire.v1[service]);
  }
  const client = new (services.get(service))(address, grpc.credentials.createInsecure());
  const metadata = new grpc.Metadata();
  if (who.secret) metadata.set("authorization", `Bearer ${who.secret}`);
  return { client, metadata };
}

/** `begin` starts a call with the client and the metadata, and reports its first answer to a callback. */
async function callGrpc(node, who, service, begin) {
  const { client, metadata } = await openGrpc(node, who, service);
  let call;
  const error = await new Promise((resolve) => { call = begin(client, metadata, resolve); });
  call.cancel();
  client.close();
  return error ? grpcCodeOf(error) : "ok";
}

/** The code of Tickwire in an error of gRPC. */
export function grpcCodeOf(error) {
  const details = error.metadata.get("grpc-status-details-bin")[0]?.toString("latin1");
  return details?.match(/ErrorInfo.*?([a-z_]{4,})..tickwire/s)?.[1] ?? error.message;
}

export const grpcSubscribe = (node, who, topic) => callGrpc(node, who, "MarketService", (client, metadata, done) =>
  client.Subscribe({ topics: [topic] }, metadata).on("error", done).on("data", () => done()));

/** For topics that begin without a message. A refused call has only trailers, so headers show the success. */
export const grpcListen = (node, who, topic) => callGrpc(node, who, "MarketService", (client, metadata, done) =>
  client.Subscribe({ topics: [topic] }, metadata).on("error", done).on("metadata", () => done()));

export const grpcGetQuote = (node, who, topic) => callGrpc(node, who, "MarketService", (client, metadata, done) =>
  client.GetQuote({ symbol: nameOf(topic) }, metadata, done));

export const grpcPublish = (method) => (node, who, topic) => callGrpc(node, who, "MarketService", (client, metadata, done) => {
  const call = method === "Publish" ? client.Publish(metadata, done) : client[method](metadata).on("error", done).on("data", () => done());
  call.end({ quotes: [{ symbol: topic, bid: "1", ask: "2" }] });
  return call;
});

export const grpcChangeState = (node, who, topic, { put }) => callGrpc(node, who, "StateService", (client, metadata, done) =>
  client.ChangeState({ topic, put: Object.entries(put).map(([key, value]) => ({ key, value: JSON.stringify(value) })) }, metadata, done));

/** The name of a topic in MQTT and CoAP. */
export const levelsOf = (topic) => topic.replace(":", "/");

/** Connects an MQTT 5 client that does not reconnect. */
export function openMqtt(node, who, { url = `mqtt://127.0.0.1:${node.mqtt}`, id = randomUUID(), ...options } = {}) {
  const login = who.secret && { username: "x", password: who.secret };
  return MqttJs.open(url, id, [], { protocolVersion: 5, clean: true, reconnectPeriod: 0, ...login, ...options });
}

/** Runs `use` with a new client. The code of a refusal is hexadecimal. */
export async function withMqtt(node, who, options, use) {
  let client;
  try {
    client = await openMqtt(node, who, options);
    return (await use(client)) ?? "ok";
  } catch (error) {
    const code = error.packet?.granted?.[0] ?? error.code;
    if (typeof code !== "number") throw error;
    return `0x${code.toString(16)}`;
  } finally {
    client?.connection.end(true);
  }
}

export const mqttSubscribe = (prefix = "", optionsOf = () => ({})) => (node, who, topic) =>
  withMqtt(node, who, optionsOf(node), async ({ connection }) => {
    await connection.subscribeAsync(prefix + levelsOf(topic), { qos: 1 });
  });

export const mqttPublish = (flags = {}, optionsOf = () => ({})) => (node, who, topic, payload) =>
  withMqtt(node, who, optionsOf(node), async (client) => {
    await client.publish({ topic: levelsOf(topic), payload: JSON.stringify(payload), qos: 1, ...flags });
  });

export const overWebSocket = (node) => ({ url: node.socket("/mqtt") });

export const mqttWill = (node, who, topic, payload) =>
  withMqtt(node, who, { will: { topic: levelsOf(topic), payload: JSON.stringify(payload), qos: 1 } }, () => {});

/** Logs in over CoAP. Returns the client, the code of the answer, and the query with the token. */
export async function openCoap(node, who, client = nodeCoap({ scheme: "coap", port: node.coap })) {
  if (!who.secret) return { client, code: "2.01", query: "" };
  const { code, payload } = await client.request("POST", "/login", who.secret);
  return { client, code, query: `t=${payload}` };
}

/** Ways to connect over CoAP. DTLS needs an API key, which is its pre-shared key. */
export const UDP = (node, who) => openCoap(node, who);
export const TCP = (node, who) => openCoap(node, who, libcoap("notls", { scheme: "coap+tcp", port: node.coap }));
export const DTLS = (node, who) => ({ client: libcoap("openssl", { scheme: "coaps", port: node.coaps, key: device(who.name) }), code: "2.01", query: "" });

/** `method` can also be OBSERVE. */
export const coap = (open, method, ...parameters) => async (node, who, topic, payload) => {
  const { client, code, query } = await open(node, who);
  try {
    if (code !== "2.01") return code;
    const path = `/ps/${levelsOf(topic)}?${[query, ...parameters].filter(Boolean).join("&")}`.replace(/\?$/, "");
    const answer = await (method === "OBSERVE" ? (await client.observe(path)).first() : client.request(method, path, payload && JSON.stringify(payload)));
    return answer.code.startsWith("2") ? "ok" : answer.code;
  } finally {
    client.close();
  }
};
