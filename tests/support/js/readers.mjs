// Stock clients that stay connected, for the tests of what ends them.
//
// Each door takes `(t, node, who, topic)`, and returns a reader. Its `seen()` lists what has arrived, and its `ending()` says how it has ended, if it has.
import assert from "node:assert/strict";
import { status } from "@grpc/grpc-js";
import { HocuspocusProvider, HocuspocusProviderWebsocket } from "@hocuspocus/provider";
import { WebSocket } from "ws";
import { WebsocketProvider } from "y-websocket";
import * as Y from "yjs";
import { eventually } from "./eventually.mjs";
import { channel } from "./nodes.mjs";
import { connect } from "./phoenix.mjs";
import { DTLS, SERVER, TCP, UDP, follow, grpcCodeOf, http, levelsOf, openGrpc, openMqtt } from "./protocols.mjs";

// Each provider of y-websocket listens for the exit.
process.setMaxListeners(0);

/** The settings that the doors need. */
export const SETTINGS = `[market]
stale_after = "1h"

[[socket]]
path = "/socket"
y_websocket = "/yjs"
hocuspocus = "/hocuspocus"

${["ticker", "state", "doc"].map((kind) => channel(`${kind}:*`, kind)).join("")}
${channel("room:*", "room", 'broadcast = ["shout"]', "history = 5")}
${channel("*", "topic", 'join = "token"', 'write = "token"')}`;

const overPhoenix = (transport) => async (t, node, who, topic) => {
  const client = connect(t, node, undefined, { transport, params: { token: who.secret }, retryMs: 600_000 });
  const joined = await client.join(topic);
  let ending;
  client.socket.onClose(({ code, reason }) => { ending ??= transport === "websocket" ? `${code} ${reason}` : "closed"; });
  return { seen: () => [joined.first, ...joined.messages.map(({ payload }) => payload)], ending: () => ending };
};

async function overEventStream(t, node, who, topic) {
  const stream = await follow(t, node, who, topic);
  return { seen: () => stream.events, ending: () => stream.hasEnded && `${stream.lastName} ${stream.events.at(-1)?.reason}` };
}

export const grpcEndingOf = (error) => `${status[error.code]} ${grpcCodeOf(error)}`;

async function overGrpc(t, node, who, topic) {
  const { client, metadata } = await openGrpc(node, who, "MarketService");
  const messages = [];
  let ending;
  const call = client.Subscribe({ topics: [topic] }, metadata);
  call.on("data", (message) => messages.push(message)).on("status", (result) => { ending = grpcEndingOf(result); });
  t.after(() => {
    call.cancel();
    client.close();
  });
  await new Promise((resolve, reject) => call.on("metadata", resolve).on("error", reject));
  return { seen: () => messages, ending: () => ending };
}

const overMqtt = (protocolVersion) => async (t, node, who, topic) => {
  const { connection, received } = await openMqtt(node, who, { protocolVersion });
  t.after(() => connection.end(true));
  await connection.subscribeAsync(levelsOf(topic), { qos: 1 });
  return { received, seen: () => received.map(({ payload }) => JSON.parse(payload)), ending: () => !connection.connected && "closed" };
};

const overCoap = (open) => async (t, node, who, topic) => {
  const { client, code, query } = await open(node, who);
  t.after(() => client.close());
  assert.equal(code, "2.01");
  const responses = await client.observe(`/ps/${levelsOf(topic)}${query && `?${query}`}`);
  const { all } = responses;
  assert.equal(all[0].code, "2.05", all[0].payload);
  return {
    seen: () => all.filter(({ code, payload }) => code === "2.05" && payload).map(({ payload }) => JSON.parse(payload)),
    ending: () => responses.lastCode() !== "2.05" && responses.lastCode(),
  };
};

/** A reader of a document also has its `provider` and its `text`. */
async function synchronised(provider, document, closeEvent) {
  const text = document.getText("text");
  let ending;
  provider.on(closeEvent, (closed) => { ending ??= `${(closed?.event ?? closed)?.code} ${(closed?.event ?? closed)?.reason}`; });
  provider.on("authenticationFailed", () => { ending ??= "authenticationFailed"; });
  await eventually(() => provider.synced, { what: "a synchronised document", detail: () => ending });
  return { provider, text, seen: () => [text.toString()], ending: () => ending };
}

function overYWebsocket(t, node, who, topic) {
  const document = new Y.Doc();
  const options = { WebSocketPolyfill: WebSocket, disableBc: true, params: { token: who.secret } };
  const provider = new WebsocketProvider(node.socket("/yjs"), topic.split(":")[1], document, options);
  provider.on("connection-close", () => { provider.shouldConnect = false; });
  t.after(() => provider.destroy());
  return synchronised(provider, document, "connection-close");
}

function overHocuspocus(t, node, who, topic) {
  const document = new Y.Doc();
  const websocketProvider = new HocuspocusProviderWebsocket({ url: node.socket("/hocuspocus"), WebSocketPolyfill: WebSocket, delay: 600_000, maxDelay: 600_000 });
  const provider = new HocuspocusProvider({ websocketProvider, name: topic.split(":")[1], document, token: () => who.secret });
  provider.attach();
  t.after(() => {
    provider.destroy();
    websocketProvider.destroy();
  });
  return synchronised(provider, document, "close");
}

export const READERS = {
  WebSocket: overPhoenix("websocket"),
  "long polling": overPhoenix("longpoll"),
  "event stream": overEventStream,
  gRPC: overGrpc,
  "MQTT 3.1.1": overMqtt(4),
  "MQTT 5": overMqtt(5),
  CoAP: overCoap(UDP),
  "CoAP over TCP": overCoap(TCP),
  "CoAP over DTLS": overCoap(DTLS),
  "y-websocket": overYWebsocket,
  Hocuspocus: overHocuspocus,
};

const DOCUMENT_DOORS = ["y-websocket", "Hocuspocus"];
export const KEY_DOORS = Object.keys(READERS);
export const TOKEN_DOORS = KEY_DOORS.filter((door) => door !== "CoAP over DTLS");
export const SITE_DOORS = TOKEN_DOORS.filter((door) => !DOCUMENT_DOORS.includes(door));

/** How each door ends after a disconnect. */
export const DISCONNECTED = {
  WebSocket: "1001 disconnected",
  "long polling": "closed",
  "event stream": "close disconnected",
  gRPC: "UNAVAILABLE disconnected",
  "MQTT 3.1.1": "closed",
  "MQTT 5": "closed",
  CoAP: "4.01",
  "CoAP over TCP": "4.01",
  "CoAP over DTLS": "4.01",
  "y-websocket": "1001 disconnected",
  Hocuspocus: "1001 disconnected",
};
export const WITHDRAWN = { ...DISCONNECTED, "event stream": "close key_withdrawn", gRPC: "UNAUTHENTICATED key_withdrawn" };

export const has = (reader, text) => JSON.stringify(reader.seen()).includes(text);

/** Waits until a reader has seen a text. */
export function gets(reader, text) {
  const detail = () => `${reader.ending() || "open"}: ${JSON.stringify(reader.seen()).slice(-1_000)}`;
  return eventually(() => has(reader, text), { what: `${reader.label ?? "the reader"} gets ${text}`, within: 30_000, detail, stop: reader.ending });
}

/** Waits until each reader of `News` has ended, and compares the reasons. */
export async function assertEnded(readers, endings) {
  // The comparison names the readers that are still open.
  await eventually(() => readers.every((reader) => reader.ending()), { within: 20_000 }).catch(() => {});
  const wrong = readers.filter((reader) => reader.ending() !== endings[reader.door]);
  assert.deepEqual(wrong.map((reader) => `${reader.label}: ${reader.ending() || "open"}`), []);
}

export async function disconnect(node, selector) {
  assert.equal(await http("POST", () => "/v1/disconnect")(node, SERVER, "", selector), "ok");
}

/** Repeats a quote until it is accepted. A node answers `busy` while the owner of the symbol is slow. */
export function publish(node, quote) {
  return eventually(() => node.publish(quote).then(() => true), { what: "an accepted quote", within: 30_000 });
}

/** A ticker and a document with the same name, which show who still reads. */
export class News {
  #sent = 0;

  static async start(t, node, name) {
    const news = Object.assign(new News(), { t, node, name, editor: await overYWebsocket(t, node, SERVER, `doc:${name}`) });
    await news.reaches([]);
    return news;
  }

  /** Opens a reader at each door. The nodes take turns. */
  open(nodes, who, doors) {
    return Promise.all(doors.map(async (door, index) => {
      const node = nodes[index % nodes.length];
      const reader = await READERS[door](this.t, node, who, `${DOCUMENT_DOORS.includes(door) ? "doc" : "ticker"}:${this.name}`);
      return Object.assign(reader, { door, label: `${who.name}, ${door}, ${node.name}` });
    }));
  }

  /** Sends a new value. It must reach the open readers, and none of the ended ones. */
  async reaches(open, ended = []) {
    const bid = `${++this.#sent}.0625`;
    this.editor.text.insert(0, `${bid} `);
    await publish(this.node, { symbol: this.name, bid, ask: "999" });
    await Promise.all(open.map((reader) => gets(reader, bid)));
    assert.deepEqual(ended.filter((reader) => has(reader, bid)).map(({ label }) => label), []);
  }
}
