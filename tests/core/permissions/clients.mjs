// Thin clients that record everything the server sends, which stock libraries would partly discard.
// Each takes an `Attempt`, and throws a `Refusal` with the server's code if it is turned away.
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import http from "node:http";
import https from "node:https";
import mqtt from "mqtt";
import WebSocket from "ws";
import * as Y from "yjs";
import { Tcp, Udp } from "../../support/js/coap-raw.mjs";
import { eventually } from "../../support/js/eventually.mjs";

/** How long to wait for something that must happen. No check waits for something not to happen. */
export const PATIENCE = { within: 30_000 };

export class Refusal extends Error {}

/** One use of a node with one credential. Its connections stay open until `close`. */
export class Attempt {
  /** Everything that has arrived, including headers. */
  received = "";
  /** The code of a refusal that has arrived outside of a reply. */
  refusal;
  isClosed = false;
  #closers = [];

  constructor(node, secret) { Object.assign(this, { node, secret }); }

  record(data) { this.received += data.toString("latin1"); }

  after(close) { this.#closers.push(close); }

  close() {
    this.isClosed = true;
    for (const close of this.#closers.splice(0)) close();
  }

  async until(what, check) {
    const found = await eventually(() => this.refusal ?? check(), { ...PATIENCE, what });
    if (this.refusal) throw new Refusal(this.refusal);
    return found;
  }
}

const ignore = () => {};
const bearer = ({ secret }) => secret && { authorization: `Bearer ${secret}` };
const tokenParameter = ({ secret }) => (secret ? `token=${secret}` : "");
const urlOf = ({ node }, scheme, path) => `${scheme}${node.tls ? "s" : ""}://127.0.0.1:${node.http}${path}`;

/** Returns the body and the headers. With `isStream`, it returns as soon as the request is accepted. */
export async function request(attempt, method, path, { body, type = "application/json", isAdmin, isStream, headers = bearer(attempt) } = {}) {
  const url = isAdmin ? `http://127.0.0.1:${attempt.node.admin}${path}` : urlOf(attempt, "http", path);
  const sent = (url.startsWith("https") ? https : http).request(url, { method, ...attempt.node.tls, headers: { "content-type": type, ...headers } });
  attempt.after(() => sent.destroy());
  const [response] = await once(sent.on("error", ignore).end(typeof body === "object" ? JSON.stringify(body) : body), "response");
  let text = "";
  attempt.record(response.rawHeaders);
  response.on("error", ignore).on("data", (chunk) => {
    text += chunk;
    attempt.record(chunk);
  });
  if (!isStream || response.statusCode >= 400) await once(response, "end");
  if (response.statusCode >= 400) throw new Refusal(JSON.parse(text).code);
  return { text, headers: response.headers };
}

let socketsOpened = 0;

async function openWebSocket(attempt, path, receive) {
  // A node delays a y-websocket client by seconds after repeated refusals, so the sockets come from different loopback addresses.
  const localAddress = `127.0.0.${1 + (socketsOpened++ % 250)}`;
  const socket = new WebSocket(urlOf(attempt, "ws", path), { ...attempt.node.tls, localAddress });
  attempt.after(() => socket.terminate());
  socket.on("message", (data, isBinary) => {
    attempt.record(data);
    receive(data, isBinary);
  });
  socket.on("close", (code, reason) => { attempt.refusal ??= String(reason) || `closed with ${code}`; });
  await new Promise((resolve, reject) => {
    socket.on("open", resolve).on("error", reject);
    socket.on("unexpected-response", (_, response) => reject(new Refusal(response.headers["x-tickwire-reason"])));
  });
  return (data) => socket.send(data);
}

export function overWebSocket(attempt, receive) {
  return openWebSocket(attempt, `/socket/websocket?vsn=2.0.0&${tokenParameter(attempt)}`, (data, isBinary) => isBinary || receive(data));
}

export async function overLongPolling(attempt, receive) {
  const opened = await request(attempt, "GET", `/socket/longpoll?vsn=2.0.0&${tokenParameter(attempt)}`, { headers: {} });
  const { token } = JSON.parse(opened.text);
  if (!token) throw new Refusal(opened.headers["x-tickwire-reason"]);
  const exchange = (method, body) => request(attempt, method, "/socket/longpoll?vsn=2.0.0", { body, headers: { "x-phoenix-longpoll-token": token } });
  const poll = async () => {
    while (!attempt.isClosed) JSON.parse((await exchange("GET")).text).messages.forEach(receive);
  };
  poll().catch((error) => { attempt.refusal ??= error.message; });
  return (message) => exchange("POST", message);
}

export async function openPhoenix(attempt, transport = overWebSocket) {
  const messages = [];
  const send = await transport(attempt, (text) => messages.push(JSON.parse(text)));
  let refs = 0;
  const push = async (topic, event, payload) => {
    const ref = String(++refs);
    await send(JSON.stringify(["j", ref, topic, event, payload]));
    const { status, response } = await attempt.until(`a reply to ${event}`, () => messages.find((message) => message[1] === ref)?.[4]);
    if (status !== "ok") throw new Refusal(response.reason);
  };
  const pushBinary = (topic, event, payload) =>
    send(Buffer.concat([Buffer.of(0, 1, 1, topic.length, event.length), Buffer.from(`jb${topic}${event}`), payload]));
  return { messages, push, pushBinary, join: (topic, params = {}) => push(topic, "phx_join", params) };
}

const varint = (number) => (number < 128 ? [number] : [(number & 127) | 128, ...varint(number >> 7)]);
const withLength = (bytes) => Buffer.concat([Buffer.from(varint(bytes.length)), Buffer.from(bytes)]);

/** Encodes `true`, strings, arrays and nested messages, given by their field numbers. */
function protobuf(fields) {
  const encode = ([number, value]) =>
    (value === true ? [Buffer.of(number << 3, 1)] : [Buffer.of(number << 3 | 2), withLength(typeof value === "string" ? value : protobuf(value))]);
  const values = Object.entries(fields).flatMap(([number, value]) => [value].flat().map((one) => [number, one]));
  return Buffer.concat(values.flatMap(encode));
}

/** Sends one message. Returns at the end of the call, or with `isStream` as soon as it is accepted. */
export function callGrpc(attempt, path, fields, { isStream } = {}) {
  const call = attempt.node.http2.request({ ":method": "POST", ":path": path, "content-type": "application/grpc", te: "trailers", ...bearer(attempt) });
  attempt.after(() => call.destroy());
  const message = protobuf(fields);
  call.end(Buffer.concat([Buffer.of(0, 0, 0, message.length >> 8, message.length & 255), message]));
  return new Promise((resolve, reject) => {
    const conclude = (headers) => {
      const details = Buffer.from(headers["grpc-status-details-bin"] ?? "", "base64").toString("latin1");
      attempt.record(JSON.stringify(headers) + details);
      if (headers["grpc-status"] > 0) reject(new Refusal(details.match(/ErrorInfo.*?([a-z_]{4,})..tickwire/s)?.[1]));
      else if (isStream) resolve();
    };
    call.on("response", conclude).on("trailers", conclude).on("data", (chunk) => attempt.record(chunk)).on("error", reject).on("close", resolve);
  });
}

function refuseMqtt(error) {
  const code = error.packet?.granted?.[0] ?? error.code;
  throw typeof code === "number" ? new Refusal(`0x${code.toString(16)}`) : error;
}

export async function openMqtt(attempt, { isWebSocket, ...options } = {}) {
  const { node, secret } = attempt;
  const url = isWebSocket ? urlOf(attempt, "ws", "/mqtt") : `mqtt${node.tls ? "s" : ""}://127.0.0.1:${node.mqtt}`;
  const login = secret && { username: "x", password: secret };
  const tls = { ...node.tls, wsOptions: { ...node.tls } };
  const client = mqtt.connect(url, { protocolVersion: 5, clientId: randomUUID(), reconnectPeriod: 0, ...tls, ...login, ...options });
  attempt.after(() => client.end(true));
  client.on("error", ignore).on("message", (topic, payload) => attempt.record(`${topic} ${payload}`));
  await once(client, "connect").catch(refuseMqtt);
  return {
    subscribe: (filter) => client.subscribeAsync(filter, { qos: 0 }).catch(refuseMqtt),
    publish: (topic, payload, flags) => client.publishAsync(topic, JSON.stringify(payload), { qos: 1, ...flags }).catch(refuseMqtt),
    vanish: () => client.stream.destroy(),
  };
}

/** The signal that a CoAP client takes messages of 1 MiB over TCP, so that no response comes in blocks. */
const LARGE_MESSAGES = Buffer.of(0x40, 0xe1, 0x23, 0x10, 0, 0);

/** Logs in, if the attempt has a credential, and sends one request. */
export async function requestCoap(attempt, method, path, { isUdp, payload, options, query = [] } = {}) {
  const client = await (isUdp ? Udp : Tcp).open(attempt, attempt.node.coap);
  client.socket.on(isUdp ? "message" : "data", (data) => attempt.record(data));
  if (isUdp) client.repeatMs = 1_000;
  else client.socket.write(LARGE_MESSAGES);
  const send = async (...parts) => {
    const response = await client.request(...parts);
    if (!response.code.startsWith("2")) throw new Refusal(response.code);
    return response.payload;
  };
  const parameters = attempt.secret ? [...query, `t=${await send("POST", "/login", attempt.secret)}`] : query;
  await send(method, parameters.length > 0 ? `${path}?${parameters.join("&")}` : path, JSON.stringify(payload), options);
}

/** The Yjs message that asks for a whole document. */
const YJS_SYNC = Buffer.of(0, 0, 1, 0);

export function yjsInsertion(text) {
  const document = new Y.Doc();
  document.getText("text").insert(0, text);
  return Buffer.concat([Buffer.of(0, 2), withLength(Y.encodeStateAsUpdate(document))]);
}

/** Opens a document as y-websocket does. Like the next two functions, it returns a function that sends a Yjs message. */
export async function openYWebsocket(attempt, topic) {
  let isSynced = false;
  const path = `/yjs/${topic.slice("doc:".length)}?${tokenParameter(attempt)}`;
  const send = await openWebSocket(attempt, path, ([type, step]) => { isSynced ||= type === 0 && step === 1; });
  send(YJS_SYNC);
  await attempt.until("the document", () => isSynced);
  return send;
}

export async function openHocuspocus(attempt, topic) {
  const name = withLength(topic.slice("doc:".length));
  let isSynced = false;
  const sendFrame = await openWebSocket(attempt, "/hocuspocus", (data) => {
    const message = data.subarray(name.length);
    const [type, step] = message;
    isSynced ||= type === 0 && step === 1;
    const isDenied = type === 2 && step === 1;
    attempt.refusal ??= isDenied ? String(message.subarray(3)) : String(message).match(/"reason":"(\w+)"/)?.[1];
  });
  const send = (message) => sendFrame(Buffer.concat([name, message]));
  send(Buffer.concat([Buffer.of(2, 0), withLength(attempt.secret ?? "")]));
  send(YJS_SYNC);
  await attempt.until("the document", () => isSynced);
  return send;
}

export async function openYPhoenix(attempt, topic) {
  const socket = await openPhoenix(attempt, (_, receive) => overWebSocket(attempt, (text) => {
    attempt.refusal ??= JSON.parse(text)[4].response?.reason;
    receive(text);
  }));
  await socket.join(topic);
  socket.pushBinary(topic, "yjs_sync", YJS_SYNC);
  return (message) => socket.pushBinary(topic, "yjs", message);
}
