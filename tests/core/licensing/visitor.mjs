// A client without a token that reads by every protocol and route, and notes when it first sees each price.
import { connect } from "node:http2";
import { setTimeout as sleep } from "node:timers/promises";
import { Attempt, callGrpc, openMqtt, openPhoenix, overLongPolling, overWebSocket, request, requestCoap } from "../permissions/clients.mjs";

/** The tests give each price twelve digits after the point, which no other price has. */
const PRICE = /\.\d{12}/g;

const topicsOf = (symbol) => [
  ...["ticker", "trades", "stats"].map((family) => `${family}:${symbol}`),
  ...["1s", "1d"].map((interval) => `bars:${symbol}:${interval}`),
  ...["movers", "movers:day", "active", "active:day"].map((list) => `top:${list}${symbol.startsWith("DELAYED.") ? ":delayed" : ""}`),
];
const eachTopic = (symbol, read) => Promise.allSettled(topicsOf(symbol).map(read));
const http = (path, options) => [path, (it, symbol) => request(it, "GET", path.replace("SYMBOL", symbol), options)];
const phoenix = (transport) => async (it, symbol) => {
  const socket = await openPhoenix(it, transport);
  await socket.push("$watchlist:1", "phx_join", { symbols: [symbol], fields: ["bid", "last", "high", "close"] });
  await eachTopic(symbol, socket.join);
};

export const WAYS = Object.fromEntries([
  ...[
    "/v1/quotes", "/v1/quotes?symbols=SYMBOL", "/v1/quotes/SYMBOL", "/v1/symbols?query=SYMBOL", "/v1/bars/SYMBOL?interval=1d", "/v1/bars/SYMBOL?format=csv",
    "/v1/trades/SYMBOL", "/v1/trades/SYMBOL?format=csv", "/udf/quotes?symbols=SYMBOL", "/udf/history?symbol=SYMBOL&resolution=1&to=4000000000&countback=5",
  ].map((path) => http(path)),
  http("/v1/watchlist?symbols=SYMBOL&fields=bid,last,close", { isStream: true }),
  ["/v1/topics", (it, symbol) => eachTopic(symbol, (topic) => request(it, "GET", `/v1/topics/${topic}`))],
  ["/v1/stream", (it, symbol) => request(it, "GET", `/v1/stream?topics=${topicsOf(symbol)}`, { isStream: true })],
  ["WebSocket", phoenix(overWebSocket)],
  ["long polling", phoenix(overLongPolling)],
  ["recovery", async (it, symbol) => {
    const { epoch, seq } = JSON.parse((await request(new Attempt(it.node), "GET", `/v1/quotes/DELAYED.${symbol.replace("DELAYED.", "")}`)).text);
    await (await openPhoenix(it)).push(`ticker:${symbol}`, "phx_join", { since: { epoch, seq: Math.max(0, seq - 20) } });
  }],
  ["gRPC GetQuote", (it, symbol) => callGrpc(it, "/tickwire.v1.MarketService/GetQuote", { 1: symbol })],
  ["gRPC Subscribe", (it, symbol) => eachTopic(symbol, (topic) => callGrpc(it, "/tickwire.v1.MarketService/Subscribe", { 1: topic }, { isStream: true }))],
  ["MQTT", async (it, symbol) => {
    const client = await openMqtt(it, { isWebSocket: true });
    await Promise.allSettled(["#", `$trades/${symbol}`, `$stats/${symbol}`].map(client.subscribe));
  }],
  ["CoAP", (it, symbol) => requestCoap(it, "GET", `/ps/ticker/${symbol}`, { isUdp: true, options: { Observe: 0 } })],
]);

export class Visitor {
  /** For the digits of each price, the time and the way of its first arrival. */
  seen = new Map();
  /** The ways and the nodes that have delivered a price. */
  working = new Set();

  /** Asks one node for a symbol and its copy in all ways, and listens for a moment. Nodes come and go, so errors are expected. */
  async visit(target, symbol) {
    const http2 = connect(`http${target.tls ? "s" : ""}://127.0.0.1:${target.grpc}`, { ...target.tls }).on("error", () => {});
    const attempts = [];
    const reads = Object.entries(WAYS).flatMap(([way, read]) => [symbol, `DELAYED.${symbol}`].map((name) => {
      attempts.push(Object.assign(new Attempt({ ...target, http2 }), { record: (data) => this.#note(data, way, target.name) }));
      return read(attempts.at(-1), name);
    }));
    await Promise.race([Promise.allSettled(reads), sleep(5_000)]);
    await sleep(1_000);
    for (const attempt of attempts) attempt.close();
    http2.destroy();
  }

  #note(data, way, node) {
    for (const [digits] of data.toString("latin1").matchAll(PRICE)) {
      if (!this.seen.has(digits)) this.seen.set(digits, { at: Date.now(), way, node });
      this.working.add(way).add(node);
    }
  }
}
