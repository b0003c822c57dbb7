// A local Binance with one instrument. It keeps its own book, to answer requests for snapshots and to judge views.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import { MockVenue } from "./mock.mjs";

const VIEW_DEPTH = 20;
const PATIENCE_MS = 60_000;

/** Changes levels that are sorted with the best first. `sign` is -1 for bids. */
function change(levels, changes, sign) {
  for (const level of changes) {
    const key = sign * level[0];
    let low = 0;
    let high = levels.length;
    while (low < high) {
      const middle = (low + high) >> 1;
      if (levels[middle].key < key) low = middle + 1;
      else high = middle;
    }
    levels.splice(low, levels[low]?.key === key ? 1 : 0, ...(Number(level[1]) ? [{ key, level }] : []));
  }
}

export class MockBinance {
  /** The times of the requests for snapshots. */
  requests = [];
  /** The reasons of the views that said `stale`. */
  staleReasons = [];
  /** Tests replace it to delay or refuse a snapshot. */
  answer = (response, snapshot) => response.end(snapshot);
  #bids = [];
  #asks = [];
  /** The best levels at each number. */
  #history = new Map();

  /** Starts with the book of `snapshot`, and stops after the test `t`. */
  static async start(t, { instrument, symbol = instrument, snapshot }) {
    const venue = new MockBinance();
    const server = createServer((request, response) => {
      const query = new URL(request.url, venue.snapshotUrl).searchParams;
      assert.equal(query.get("symbol"), instrument);
      venue.requests.push(performance.now());
      venue.answer(response, JSON.stringify({ lastUpdateId: venue.seq, ...venue.#best(Number(query.get("limit"))) }));
    });
    await once(server.listen(0, "127.0.0.1"), "listening");
    t.after(() => server.close().closeAllConnections());
    venue.apply({ u: snapshot.lastUpdateId, b: snapshot.bids, a: snapshot.asks });
    const snapshotUrl = `http://127.0.0.1:${server.address().port}/depth`;
    return Object.assign(venue, { instrument, symbol, snapshotUrl, stream: await MockVenue.start(t) });
  }

  get feed() {
    return `[[feed]]\nkind = "binance"\nname = "${this.symbol}"\nurl = "${this.stream.url}"\nsymbols = { ${this.instrument} = "${this.symbol}" }
books = true\nsnapshot_url = "${this.snapshotUrl}"\nsnapshots_per_minute = 6000\n`;
  }

  #best(depth) {
    const best = (levels) => levels.slice(0, depth).map(({ level }) => level);
    return { bids: best(this.#bids), asks: best(this.#asks) };
  }

  /** Changes the book, and sends nothing. */
  apply({ u, b, a }) {
    change(this.#bids, b, -1);
    change(this.#asks, a, 1);
    this.seq = u;
    this.#history.set(u, this.#best(VIEW_DEPTH));
  }

  /** Sends a payload to the connections that have asked for its stream. */
  send(data, kind = "depth@100ms") {
    const stream = `${this.instrument.toLowerCase()}@${kind}`;
    for (const { socket, request } of this.stream.open) if (request.url.includes(stream)) socket.send(JSON.stringify({ stream, data }));
  }

  /** Applies and returns the next delta of a spot market. */
  next(bids = [["5000", String(this.seq)]]) {
    const delta = { e: "depthUpdate", E: Date.now(), s: this.instrument, U: this.seq + 1, u: this.seq + 3, b: bids, a: [] };
    this.apply(delta);
    return delta;
  }

  /** Reads views until one is wanted. Each one that says `ok` must equal the venue's book at its number. */
  async view(node, isWanted = (view) => view.status === "ok" && view.book_seq === this.seq && !view.incomplete) {
    const deadline = performance.now() + PATIENCE_MS;
    for (let pause = 1; ; pause = Math.min(2 * pause, 50)) {
      const view = await (await fetch(node.url(`/v1/books/${this.symbol}?depth=${VIEW_DEPTH}`))).json();
      if (view.status === "stale") this.staleReasons.push(view.reason);
      if (view.status === "ok" && !view.incomplete) assert.deepEqual({ bids: view.bids, asks: view.asks }, this.#history.get(view.book_seq));
      if (isWanted(view)) return view;
      if (performance.now() > deadline) assert.fail(`the venue is at ${this.seq}, and ${node.name} has ${JSON.stringify(view)}`);
      await sleep(pause);
    }
  }
}
