// The books of a feed, as another of three nodes shows them.
import assert from "node:assert/strict";
import { test } from "node:test";
import { PATIENT, read, shows } from "../../support/js/books.mjs";
import { metric, requestReload, startNodes, until } from "../../support/js/harness.mjs";
import { okxChecksum } from "./book-model.mjs";
import { runnerFirst } from "./feeds.mjs";
import { MockVenue } from "./mock.mjs";
import { OLD_CLOCK, WITH_DATA, received } from "./recordings.mjs";

async function start(t, symbols) {
  const venue = await MockVenue.start(t);
  const nodes = await runnerFirst(await startNodes(t, 3, PATIENT + venue.feed(JSON.stringify(symbols), `${OLD_CLOCK}books = true`)));
  await until("all subscriptions", () => venue.open[0].topics.size === 3 * symbols.length, nodes);
  return { venue, nodes };
}

const unsubscribed = (venue) =>
  venue.connections.flatMap(({ messages }) => messages).filter((text) => text.includes("unsubscribe")).map((text) => JSON.parse(text).args[0].instId);

test("the checksums of OKX hold at another node, also across a drain", WITH_DATA, async (t) => {
  const { venue, nodes: [runner, ...others] } = await start(t, ["BTC-USDT", "BTC-USD-220527", "UNI-USD-SWAP"]);
  const messages = received("OKX.ws.1.0").map((text) => JSON.parse(text)).filter((message) => message.action);
  assert.equal(messages.length, 290);
  let [reader] = others;
  let drained;
  for (const [index, message] of messages.entries()) {
    if (index === 100) drained = runner.down();
    if (index === 200) {
      assert.equal(await drained, 0);
      [, reader] = await runnerFirst(others);
    }
    venue.changeBook(message);
    const [{ ts, checksum }] = message.data;
    const view = await shows(() => read(reader, message.arg.instId, "?depth=50"), { status: "ok", ts: ts * 1_000 });
    assert.equal(okxChecksum(view), checksum, `message ${index}`);
  }
  assert.deepEqual([venue.connections.length, venue.openMax, unsubscribed(venue)], [2, 1, []]);
});

/** Sets the bids 1 to `number`, one in each message. A has only numbers, and B only checksums. */
function change(instId, number) {
  const bids = Array.from({ length: number }, (_, index) => [String(number - index), "1"]);
  const proof = instId === "A" ? { prevSeqId: number - 1, seqId: number, checksum: 0 } : { checksum: okxChecksum({ bids, asks: [] }) };
  const data = [{ bids: bids.slice(0, 1), asks: [], ts: String(Date.now()), ...proof }];
  return { arg: { channel: "books", instId }, action: number === 1 ? "snapshot" : "update", data };
}

test("a book that has lost a delta is stale until its symbol is subscribed again", async (t) => {
  const { venue, nodes: [runner, other] } = await start(t, ["A", "B"]);
  // The paused socket answers no ping, so quotes must show that the venue is alive.
  venue.generate(["A"]);
  const isRight = (symbol) => shows(() => read(other, symbol), { status: "ok", ...venue.books.get(symbol).model.view });
  for (const symbol of ["A", "B"]) venue.changeBook(change(symbol, 1));

  for (const [symbol, unharmed, reason] of [["A", "B", "book_gap"], ["B", "A", "book_checksum"]]) {
    const { bids } = await isRight(symbol);
    const [{ socket }] = venue.open;
    socket.pause();
    venue.changeBook(change(symbol, 2), { isLost: true });
    venue.changeBook(change(symbol, 3));
    await shows(() => read(other, symbol), { status: "stale", reason: "source", bids });
    await isRight(unharmed);
    socket.resume();
    await isRight(symbol);
    venue.changeBook(change(symbol, 4));
    await isRight(symbol);
    assert.equal(await metric(runner, "tickwire_feed_bad_input_total", { reason }), 1);
  }
  assert.deepEqual([venue.connections.length, unsubscribed(venue)], [1, ["A", "B"]]);

  requestReload(runner, (text) => text.replace("books = true", ""));
  await shows(() => read(other, "A"), { status: "stale", reason: "source" });
});

test("a book whose subscription is lost is subscribed again, although quotes arrive", async (t) => {
  const venue = await MockVenue.start(t);
  venue.generate(["A"]);
  venue.changeBook(change("A", 1));
  const [node] = await startNodes(t, 1, venue.feed('["A"]', 'books = true\nmute_after = "2s"'));
  await shows(() => read(node, "A"), { status: "ok" });
  venue.changeBook(change("A", 2), { isLost: true });
  await shows(() => read(node, "A"), venue.books.get("A").model.view);
  assert.ok(await metric(node, "tickwire_feed_bad_input_total", { reason: "book_mute" }) > 0);
});
