/**
 * A fake node for tests, with `GET /v1/quotes`, and `ticker` and `bars` channels in protocol V2. It implements only the
 * features that the page uses, so the page can be tested without a server.
 */

import { createServer } from "node:http";
import { WebSocketServer } from "ws";

/** The number of updates per symbol that can be resumed. */
const RING_MAX = 1000;

export class MockNode {
  constructor() {
    this.symbols = new Map();
    this.joins = new Set();
    /** The bars of each topic `bars:SYMBOL:INTERVAL`. Other topics of this kind are refused. */
    this.bars = new Map();
    /** The parameters of all joins in order, as `{symbol, params}`. */
    this.seen = [];
    this.http = createServer((request, response) => this.serve(request, response));
    this.sockets = new WebSocketServer({ server: this.http, path: "/socket/websocket" });
    this.sockets.on("connection", (socket) => this.accept(socket));
  }

  async listen(port = 0) {
    await new Promise((resolve) => this.http.listen(port, "127.0.0.1", resolve));
    return this.http.address().port;
  }

  async close() {
    for (const socket of this.sockets.clients) socket.terminate();
    await new Promise((resolve) => this.http.close(resolve));
  }

  /** Publishes a quote `{bid, ask}` with decimal strings. */
  publish(symbol, quote, now = Date.now()) {
    const state = this.state(symbol);
    const update = { symbol, ...quote, ts: now * 1000, epoch: state.epoch, seq: ++state.seq };
    state.quote = update;
    state.acceptedAt = now;
    state.ring.push(update);
    if (state.ring.length > RING_MAX) state.ring.shift();
    for (const join of this.joined(symbol)) this.offer(join, update);
  }

  /** Adds a bar to a topic, or replaces its newest one, and sends it to all joined clients. */
  publishBar(topic, event, bar) {
    const bars = this.bars.get(topic) ?? [];
    this.bars.set(topic, [...bars.filter(({ start }) => start !== bar.start), bar]);
    for (const join of this.joins) if (join.topic === topic) join.socket.send(JSON.stringify([null, null, topic, event, bar]));
  }

  /** Sets the state of a feed, and sends it to all joined clients. */
  mark(symbol, status) {
    this.state(symbol).status = status;
    for (const join of this.joined(symbol)) this.push(join, "status", { state: status, since_us: Date.now() * 1000 });
  }

  /** Starts a new epoch, as after a change of the owner. Earlier updates cannot be resumed. */
  reopen(symbol) {
    const state = this.state(symbol);
    Object.assign(state, { epoch: `${state.epoch}'`, seq: 0, ring: [] });
    for (const join of this.joined(symbol)) this.push(join, "snapshot", this.reply(symbol, {}));
  }

  state(symbol) {
    const known = this.symbols.get(symbol);
    if (known) return known;
    const state = { epoch: "e1", seq: 0, ring: [], quote: null, status: "ok", acceptedAt: Date.now(), source: undefined };
    this.symbols.set(symbol, state);
    return state;
  }

  joined(symbol) {
    return [...this.joins].filter((join) => join.symbol === symbol);
  }

  serve(request, response) {
    const path = new URL(request.url, "http://mock").pathname;
    if (path !== "/v1/quotes") return void response.writeHead(404).end();
    const quotes = [...this.symbols].map(([symbol, { quote, epoch, seq, status, acceptedAt, source }]) => {
      return { symbol, ...quote, epoch, seq, age_us: (Date.now() - acceptedAt) * 1000, status, source };
    });
    response.writeHead(200, { "content-type": "application/json" }).end(JSON.stringify({ quotes, next: null }));
  }

  accept(socket) {
    socket.on("message", (text) => {
      const [joinRef, ref, topic, event, payload] = JSON.parse(text);
      const answer = (response, status = "ok") =>
        socket.send(JSON.stringify([joinRef, ref, topic, "phx_reply", { status, response }]));
      const symbol = topic.replace("ticker:", "");
      if (event === "phx_join" && topic.startsWith("bars:")) {
        const bars = this.bars.get(topic);
        if (bars === undefined) return void answer({ reason: "unmatched topic" }, "error");
        answer({ bars });
        this.joins.add({ socket, topic, joinRef });
      } else if (event === "phx_join") {
        this.seen.push({ symbol, params: payload });
        answer(this.reply(symbol, payload));
        this.joins.add({ socket, symbol, joinRef, everyMs: Number.parseInt(payload.max_rate ?? "0", 10), merged: 0 });
      } else if (event === "phx_leave") {
        this.forget((join) => join.socket === socket && join.joinRef === joinRef);
        answer({});
      } else if (event === "heartbeat") {
        answer({});
      }
    });
    socket.on("close", () => this.forget((join) => join.socket === socket));
  }

  forget(which) {
    for (const join of this.joins) {
      if (!which(join)) continue;
      clearTimeout(join.timer);
      this.joins.delete(join);
    }
  }

  reply(symbol, { since, max_rate }) {
    const { quote, epoch, seq, status, ring } = this.state(symbol);
    const oldest = ring[0]?.seq ?? seq + 1;
    const recovered = since?.epoch === epoch && since.seq <= seq && since.seq + 1 >= oldest;
    let missed = recovered ? ring.filter((update) => update.seq > since.seq) : [];
    if (max_rate && missed.length > 1) missed = [{ ...missed.at(-1), n: missed.length }];
    return { quote, epoch, seq, recovered, missed, status };
  }

  /** Sends an update, or keeps it until the interval of `max_rate` has passed. */
  offer(join, update) {
    join.merged += 1;
    join.pending = update;
    if (join.timer !== undefined) return;
    this.flush(join);
    if (join.everyMs === 0) return;
    const again = () => {
      join.timer = join.pending ? setTimeout(again, join.everyMs) : undefined;
      if (join.pending) this.flush(join);
    };
    join.timer = setTimeout(again, join.everyMs);
  }

  flush(join) {
    this.push(join, "update", join.merged > 1 ? { ...join.pending, n: join.merged } : join.pending);
    join.pending = null;
    join.merged = 0;
  }

  push({ socket, symbol }, event, payload) {
    socket.send(JSON.stringify([null, null, `ticker:${symbol}`, event, payload]));
  }
}
