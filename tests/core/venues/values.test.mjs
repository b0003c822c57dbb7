// Scaled numbers, the order of trades, and prices that a feed must refuse.
import assert from "node:assert/strict";
import { test } from "node:test";
import { shows } from "../../support/js/books.mjs";
import { startNodes, until } from "../../support/js/harness.mjs";
import { okxChecksum } from "./book-model.mjs";
import { example, profile, tryMessages } from "./feed-try.mjs";
import { quoteOf } from "./feeds.mjs";
import { MockVenue, message } from "./mock.mjs";

const TS = 1_700_000_000_000;

test("times, then ids, show the order of trades unless the rule states it", () => {
  const rule = '[[read]]\neach = "d"\nfields = { symbol = "^.s", trade = "0", ts = "1", last = "2" }\n';
  for (const [ids, times, more, expected] of [
    [[10, 9, 8], [0, 0, 0], "", "321"],
    [[8, 9, 10], [0, 0, 0], "", "123"],
    [["a", "b", "c"], [1, 1, 0], "", "321"],
    [[3, 2, 1], [0, 0, 1], "", "123"],
    [[3, 1, 2], [0, 0, 0], "", "123"],
    [[3, 2, 1], [0, 0, 0], 'order = "oldest_first"', "123"],
    [["a", "b", "c"], [0, 0, 0], 'order = "newest_first"', "321"],
  ]) {
    const d = ids.map((id, index) => [id, TS + times[index], index + 1]);
    assert.equal(tryMessages(profile(rule + more), [{ s: "A", d }]).records.map((it) => it.last).join(""), expected, `${d} ${more}`);
  }
});

test("phemex scales trades, books and best prices exactly", () => {
  const symbol = "sBTCUSDT";
  const { records: [trade, book, quote], stderr } = tryMessages(example("phemex"), [
    { error: null, id: 1, result: { status: "success" } },
    { symbol, type: "incremental", trades: [[TS, "Buy", 9700012345678, "12345678901234567891"]] },
    { symbol, type: "snapshot", timestamp: TS, book: { bids: [[150000000, 1]], asks: [] } },
  ]);
  assert.deepEqual([trade.last, trade.last_size], ["97000.12345678", "123456789012.34567891"]);
  assert.deepEqual([book.bids[0], [quote.bid, quote.bid_size]], Array(2).fill(["1.50000000", "0.00000001"]));
  assert.doesNotMatch(stderr, /warning|unmatched|error/);
});

test("a side that an update leaves out is not scaled twice, and nothing is rounded", () => {
  const scaled = profile('price_scale.A = "0.25"\n[[read]]\nfields = { symbol = "s", bid = "b", ask = "a" }');
  const { records } = tryMessages(scaled, [{ s: "A", b: 4, a: 8 }, { s: "A", b: "1e-18" }, { s: "A", a: 12 }, { s: "B", b: 4, a: 8 }]);
  assert.deepEqual(records.map((it) => `${it.bid} ${it.ask}`), ["1.00 2.00", "1.00 3.00", "4 8"]);
});

test("okx converts contracts to coins or warns, and its checksums still hold", () => {
  const levels = { bids: [["5", "12.0"]], asks: [] };
  const snapshot = (instId) => ({ arg: { channel: "books", instId }, action: "snapshot", data: [{ ...levels, checksum: okxChecksum(levels) }] });
  const { records, stderr } = tryMessages("okx", ["BTC-USDT-SWAP", "A-USDT-SWAP"].map(snapshot));
  assert.deepEqual(records.map((it) => it.bids[0][1]), ["0.120", "12.0"]);
  assert.match(stderr, /A-USDT-SWAP in its own units.*right checksums: 2/s);
});

const FEEDS = {
  "a profile with factors from the settings": {
    feed: (venue) => venue.feed('["A"]', 'price_scale = { A = "10" }'),
    quote: (bid) => message("tickers", "A", { bidPx: String(bid / 10), ts: Date.now() }),
  },
  binance: {
    feed: (venue) => `[[feed]]\nkind = "binance"\nurl = "${venue.url}"\nsymbols = ["A"]\n`,
    quote: (bid) => JSON.stringify({ stream: "a@bookTicker", data: { s: "A", b: String(bid), B: "1", a: "90", A: "1" } }),
  },
};

for (const [name, { feed, quote }] of Object.entries(FEEDS)) {
  test(`a price below zero makes the ticker stale until the next valid one: ${name}`, async (t) => {
    const venue = await MockVenue.start(t);
    const [node] = await startNodes(t, 1, `[market]\nstale_after = "1h"\n${feed(venue)}`);
    const { socket } = await until("the connection", () => venue.open[0], [node]);
    for (const [sent, bid, status] of [[10, "10", "ok"], [-10, "10", "stale"], [20, "20", "ok"]]) {
      socket.send(quote(sent));
      await shows(() => quoteOf(node, "A"), { bid, status });
    }
  });
}
