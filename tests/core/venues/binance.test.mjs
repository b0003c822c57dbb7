// The Binance feed marks its books as stale after each fault, and repairs them.
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { logged, metric, requestReload, startNode, startNodes, until } from "../../support/js/harness.mjs";
import { MockBinance } from "./binance-mock.mjs";
import { get } from "./feeds.mjs";

function bids(count, size) {
  return Array.from({ length: count }, (_, index) => [String(5_000 - index), size]);
}

function startVenue(t) {
  return MockBinance.start(t, { instrument: "BTCUSDT", snapshot: { lastUpdateId: 100, bids: bids(2_000, "1"), asks: [["5001", "2"]] } });
}

async function startLive(t, settings = "") {
  const venue = await startVenue(t);
  const node = await startNode(t, venue.feed + settings);
  await venue.view(node);
  return { venue, node };
}

function isStale(view) {
  return view.reason === "source";
}

/** Holds back the next snapshot. Resolves with the function that sends it. */
function holdSnapshot(venue) {
  const { answer } = venue;
  return new Promise((resolve) => {
    venue.answer = (response, snapshot) => {
      venue.answer = answer;
      resolve(() => answer(response, snapshot));
    };
  });
}

describe("books of Binance", { concurrency: 4, timeout: 180_000 }, () => {
  test("a book is stale after a fault, and deltas wait for the snapshot", async (t) => {
    const { venue, node } = await startLive(t);
    const skipDelta = () => venue.next() && venue.send(venue.next());
    const damageDelta = () => venue.send({ ...venue.next(), b: [["x", "1"]] });
    const disconnect = () => venue.stream.open[0].socket.terminate();
    const restartIds = () => {
      venue.seq = 10;
      venue.send(venue.next());
    };
    for (const fault of [skipDelta, damageDelta, disconnect, restartIds]) {
      const held = holdSnapshot(venue);
      fault();
      const release = await held;
      venue.send(venue.next());
      await venue.view(node, isStale);
      release();
      await venue.view(node);
    }
    assert.equal(venue.requests.length, 5);
    requestReload(node, (text) => text.replace("books = true", ""));
    await venue.view(node, isStale);
  });

  test("a further snapshot and a renewed connection keep the book live", async (t) => {
    const { venue, node } = await startLive(t);
    venue.staleReasons = [];
    const isIncomplete = async () => (await get(node, "/v1/books/BTCUSDT?depth=900")).incomplete;
    const held = holdSnapshot(venue);
    venue.send(venue.next(bids(600, "0")));
    const release = await held;
    venue.send(venue.next());
    await venue.view(node);
    await until("an incomplete view", isIncomplete);
    release();
    await until("a complete view", async () => !(await isIncomplete()));

    const [old] = venue.stream.open;
    old.socket.send('{"stream":"!serverShutdown","data":{"e":"serverShutdown"}}');
    await until("the next connection", () => {
      venue.send(venue.next());
      return !venue.stream.open.includes(old);
    });
    await venue.view(node);
    assert.deepEqual([venue.staleReasons.includes("source"), venue.requests.length, venue.stream.connections.length], [false, 2, 2]);
  });

  test("no request comes before Retry-After, also after a reload", async (t) => {
    const venue = await startVenue(t);
    const { answer } = venue;
    venue.answer = (response) => {
      venue.answer = answer;
      response.writeHead(429, { "retry-after": "2" }).end();
    };
    const node = await startNode(t, venue.feed);
    await until("the refusal", () => logged(node, "feed cannot fetch a snapshot").length === 1, [node]);
    requestReload(node, (text) => text.replace("per_minute = 6000", "per_minute = 60"));
    await venue.view(node);
    assert.ok(venue.requests[1] - venue.requests[0] >= 2_000);
    assert.equal(await metric(node, "tickwire_feed_snapshots_total", { outcome: "limited" }), 1);
  });

  test("an unknown instrument is not requested again after a reconnect", async (t) => {
    const venue = await startVenue(t);
    venue.answer = (response) => response.writeHead(400).end('{"code":-1121}');
    const node = await startNode(t, venue.feed);
    await until("the request", () => venue.requests.length > 0, [node]);
    venue.stream.open[0].socket.terminate();
    await until("the next connection", () => venue.stream.connections.length === 2, [node]);
    await sleep(1_000);
    assert.equal(venue.requests.length, 1);
  });

  test("a book is stale while the venue answers no ping", async (t) => {
    const { venue, node } = await startLive(t, 'silence = "5m"\n');
    const [{ socket }] = venue.stream.open;
    socket.pause();
    await venue.view(node, isStale);
    socket.resume();
    await venue.view(node);
    assert.equal(venue.requests.length, 1);
  });

  test("a book is stale if the best prices change without deltas", async (t) => {
    const { venue, node } = await startLive(t, 'silence = "5m"\n');
    await venue.view(node, (view) => {
      venue.send({ u: venue.next().u, s: "BTCUSDT", b: "5000", B: "100", a: "5001", A: "2" }, "bookTicker");
      return isStale(view);
    });
    venue.send(venue.next());
    await venue.view(node);
  });

  test("one of three feeds publishes, and the others continue from their copies", async (t) => {
    const venue = await startVenue(t);
    const nodes = await startNodes(t, 3, venue.feed);
    const timer = setInterval(() => venue.send(venue.next()), 200);
    t.after(() => clearInterval(timer));
    const accepted = () => Promise.all(nodes.map((node) => metric(node, "tickwire_feed_quotes_total")));
    const advance = async (node) => {
      const { seq } = venue;
      await venue.view(node, (view) => view.status === "ok" && view.book_seq > seq + 15);
    };
    const publisher = await until("one publisher", async () => {
      const before = await accepted();
      await advance(nodes[0]);
      const after = await accepted();
      const active = nodes.filter((_, index) => after[index] > before[index]);
      return active.length === 1 && active[0];
    }, nodes);
    publisher.process.kill("SIGKILL");
    await advance(nodes.find((node) => node !== publisher));
    assert.equal(venue.requests.length, 3);
  });
});
