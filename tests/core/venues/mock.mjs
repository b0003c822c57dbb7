// A local venue that speaks like OKX, and the settings of a feed that reads it. No test dials a real venue.
import { once } from "node:events";
import { WebSocketServer } from "ws";
import { BookModel } from "./book-model.mjs";

const TICK_MS = 50;

export class MockVenue {
  /** Each connection so far: `{ socket, request, messages, topics }`. */
  connections = [];
  /** The most connections that were open at a time. */
  openMax = 0;
  /** The price and the id of the newest generated trade. */
  price = 0;
  /** By instrument: `{ model, last }`, with the last record. */
  books = new Map();
  answersPings = true;
  pongs = 0;

  /** Starts a venue, and stops it after the test `t`. `answer(text, connection)` replaces the protocol of OKX. */
  static async start(t, answer) {
    const venue = new MockVenue();
    const server = new WebSocketServer({ host: "127.0.0.1", port: 0 });
    server.on("connection", (socket, request) => {
      const connection = { socket, request, messages: [], topics: new Set() };
      venue.connections.push(connection);
      venue.openMax = Math.max(venue.openMax, venue.open.length);
      socket.on("error", () => socket.terminate());
      socket.on("message", (data) => {
        connection.messages.push(String(data));
        (answer ?? venue.#answer).call(venue, String(data), connection);
      });
    });
    await once(server, "listening");
    t.after(() => {
      clearInterval(venue.timer);
      for (const socket of server.clients) socket.terminate();
      server.close();
    });
    return Object.assign(venue, { url: `ws://127.0.0.1:${server.address().port}/` });
  }

  get open() {
    return this.connections.filter(({ socket }) => socket.readyState === socket.OPEN);
  }

  /** The `[[feed]]` for this venue. `symbols` and `more` are TOML. */
  feed(symbols, more = "") {
    // The profile knows no factor for these contracts, and the tests count them as the venue does.
    const contracts = ["UNI-USD-SWAP", "ETH-SWAP", "BTC-USD-220527"].filter((name) => symbols.includes(name));
    const factors = contracts.length > 0 ? `size_scale = { ${contracts.map((name) => `${name} = "1"`).join(", ")} }\n` : "";
    return `[[feed]]\nkind = "websocket"\nprofile = "okx"\nurl = "${this.url}"\nsymbols = ${symbols}\n${factors}${more}\n`;
  }

  #answer(text, { socket, topics }) {
    if (text === "ping") {
      if (this.answersPings) socket.send("pong", () => this.pongs++);
      return;
    }
    const { op, args } = JSON.parse(text);
    for (const arg of args) {
      const topic = `${arg.channel} ${arg.instId}`;
      const isKnown = arg.instId !== "UNKNOWN";
      socket.send(JSON.stringify(isKnown ? { event: op, arg } : { event: "error", msg: `no instrument ${arg.instId}` }));
      if (op === "unsubscribe") {
        topics.delete(topic);
      } else if (isKnown && !topics.has(topic)) {
        topics.add(topic);
        if (arg.channel === "books" && this.books.has(arg.instId)) socket.send(this.#snapshot(arg));
      }
    }
  }

  #snapshot(arg) {
    const { model, last } = this.books.get(arg.instId);
    return JSON.stringify({ arg, action: "snapshot", data: [{ ...last, ...model.view, prevSeqId: last.seqId && -1 }] });
  }

  /** Applies a message of the channel `books` to the venue's own book, and publishes it unless it `isLost`. */
  changeBook(change, { isLost = false } = {}) {
    const { arg: { instId }, action, data: [last] } = change;
    const model = this.books.get(instId)?.model ?? new BookModel();
    this.books.set(instId, { model: model.apply(last, action === "snapshot"), last });
    if (!isLost) this.publish(JSON.stringify(change));
  }

  /** Sends a message to the connections that have subscribed to it. */
  publish(text) {
    const { channel, instId } = JSON.parse(text).arg;
    for (const { socket, topics } of this.open) if (topics.has(`${channel} ${instId}`)) socket.send(text);
  }

  /** Publishes quotes and trades with rising prices until the test ends. */
  generate(instruments) {
    this.timer = setInterval(() => {
      const price = String(++this.price);
      const ts = String(Date.now());
      for (const instId of instruments) {
        this.publish(message("tickers", instId, { bidPx: price, bidSz: "1", askPx: `${price}.5`, askSz: "1", ts }));
        this.publish(message("trades", instId, { tradeId: price, px: price, sz: "1", side: "buy", ts }));
      }
    }, TICK_MS);
  }
}

export function message(channel, instId, ...data) {
  return JSON.stringify({ arg: { channel, instId }, data });
}
