// The rules for books, as `tickwire feed try` shows them.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { crc32 } from "node:zlib";
import { BookModel } from "./book-model.mjs";
import { BITMEX, profile, tryMessages } from "./feed-try.mjs";
import { WITH_DATA, parseExactly, plain, received } from "./recordings.mjs";

const MESSAGES_MAX = 600;

function viewsOf(records) {
  const models = {};
  for (const record of records.filter((it) => it?.book)) (models[record.symbol] ??= new BookModel()).apply(record, record.book === "snapshot");
  return Object.fromEntries(Object.entries(models).map(([symbol, model]) => [symbol, model.view]));
}

const book = (symbol, isSnapshot, [bids, asks]) => ({ symbol, book: isSnapshot ? "snapshot" : "delta", bids, asks });
const bySide = (changes) => [/buy/i, /sell/i].map((name) => changes.filter(([side]) => name.test(side)).map(([, ...level]) => level.map(plain)));
const bitmexPrices = {};

const SESSIONS = {
  "COINBASE.ws.28.0": {
    name: "coinbase",
    read: (m) => (m.bids ?? m.changes) && book(m.product_id, m.bids, m.bids ? [m.bids, m.asks] : bySide(m.changes)),
  },
  "BITMEX.ws.1.0": {
    name: BITMEX,
    read: (m) => m.table === "orderBookL2"
      && book(m.data[0].symbol, m.filter, bySide(m.data.map((d) => [d.side, bitmexPrices[d.id] ??= d.price, d.size ?? "0"]))),
  },
  "BYBIT.ws.25.0": {
    name: profile(`[[read]]
      when.topic = "orderBookL2_25.{symbol}"
      fields = { book = "type", removals = "data.delete", changes = ["data.order_book", "data.update", "data.insert"], ts = "timestamp_e6" }
      defaults = { removals = "[]", changes = "[]" }
      change = ["side", "price", "size"]`),
    read: ({ topic, type, data }) => topic?.startsWith("orderBook")
      && book(topic.split(".")[1], type === "snapshot", bySide(Object.values(data).flat().map((d) => [d.side, d.price, d.size ?? "0"]))),
  },
  "DERIBIT.ws.1.0": {
    name: profile(`[[read]]
      when.params.channel = "book.{symbol}.raw"
      each = "params.data"
      fields = { book = "type", bids = "bids", asks = "asks", book_seq = "change_id", book_prev = "prev_change_id", ts = "timestamp" }
      values.book.change = "delta"
      level = ["1", "2"]`),
    read: ({ params: { data: d } = {} }) =>
      d?.bids && book(d.instrument_name, d.type === "snapshot", [d.bids, d.asks].map((side) => side.map((level) => level.slice(1)))),
  },
  "GEMINI.ws.1.0": {
    name: profile(`[[read]]
      when = { type = "l2_updates", trades = "*" }
      fields = { symbol = "symbol", changes = "changes" }
      defaults.book = "snapshot"
      [[read]]
      when.type = "l2_updates"
      fields = { symbol = "symbol", changes = "changes" }
      defaults.book = "delta"`),
    read: (m) => m.changes && book(m.symbol, m.trades, bySide(m.changes)),
  },
  "KRAKEN.ws.50.0": {
    name: profile(`[[read]]
      when.1.as = "*"
      fields = { symbol = "3", bids = "1.bs", asks = "1.as" }
      defaults.book = "snapshot"
      window = 1000
      [[read]]
      when.2 = "book-1000"
      fields = { symbol = "3", bids = "1.b", asks = "1.a", checksum = "1.c" }
      defaults = { book = "delta", bids = "[]", asks = "[]" }
      checksum = "kraken"
      [[read]]
      when.3 = "book-1000"
      fields = { symbol = "4", bids = "2.b", asks = "1.a", checksum = "2.c" }
      defaults.book = "delta"
      checksum = "kraken"`),
    read: (m) => m.at?.(-2) === "book-1000" && book(m.at(-1), m[1].as, [m[1].bs ?? m.at(-3).b, m[1].as ?? m[1].a]),
  },
  "UPBIT.ws.62.0": {
    name: profile(`[[read]]
      when.ty = "orderbook"
      fields = { symbol = "cd", bids = "obu", asks = "obu", ts = "tms" }
      defaults.book = "snapshot"
      level = ["bp", "bs"]
      ask_level = ["ap", "as"]`),
    read: (m) => m.obu && book(m.cd, true, bySide(m.obu.flatMap((d) => [["buy", d.bp, d.bs], ["sell", d.ap, d.as]]))),
  },
};

for (const [session, { name, read }] of Object.entries(SESSIONS)) {
  test(`a profile reads the books of ${session}`, WITH_DATA, (t) => {
    const texts = received(session).slice(0, MESSAGES_MAX);
    const { status, records, stderr } = tryMessages(name, texts);
    assert.equal(status, 0, stderr);
    assert.doesNotMatch(stderr, /no record of books/);
    assert.deepEqual(viewsOf(records), viewsOf(texts.map(parseExactly).map(read)));
    t.diagnostic(stderr.trim().split("\n").at(-1));
  });
}

const kindsOf = (name, messages) => tryMessages(name, messages).records.map((it) => it.book).join(" ");

test("okx follows heartbeats, repeats and a restart of the numbers, but no gap", () => {
  const message = ([prevSeqId, seqId]) => ({
    arg: { channel: "books", instId: "A" },
    action: prevSeqId < 0 ? "snapshot" : "update",
    data: [{ bids: prevSeqId === seqId ? [] : [["1", "2"]], asks: [], checksum: 0, prevSeqId, seqId }],
  });
  const kindsAfter = (...numbers) => kindsOf("okx", [[-1, 20], ...numbers].map(message));
  assert.equal(kindsAfter([20, 27], [20, 27], [27, 27], [27, 2], [2, 4]), "snapshot delta delta delta delta delta");
  for (const wrong of [[21, 22], [21, 21], [2, 4], [20, undefined]]) assert.equal(kindsAfter(wrong, [20, 30]), "snapshot stale");
});

test("bybit takes a new snapshot at any time, and notices a gap", () => {
  const message = (type, u) => ({ topic: "orderbook.50.A", type, data: { b: [["1", "2"]], a: [], u } });
  const messages = [message("snapshot", 7), message("delta", 8), message("snapshot", 1), message("delta", 2), message("delta", 4)];
  assert.equal(kindsOf("bybit", messages), "snapshot delta snapshot delta stale");
});

test("the checksum of kraken has the trailing zeros, and a wrong one fails the command", () => {
  const message = (type, qty) => `{"channel":"book","type":"${type}","data":[{"symbol":"A/B",`
    + `"bids":[{"price":0.50,"qty":${qty}}],"asks":[{"price":1.00,"qty":0.030}],"checksum":${crc32("10030502000")}}]}`;
  const { status, stderr } = tryMessages("kraken", [message("snapshot", "2.000"), message("update", "2.000"), message("update", "3.000")]);
  assert.match(stderr, /line 3: stale: A\/B: book_checksum.*right checksums: 2/s);
  assert.equal(status, 1);
});

test("without numbers, a bad message makes each book stale that it may have been for", () => {
  const snapshots = ["A", "AB"].map((product_id) => ({ type: "snapshot", product_id, bids: [["1", "1"]], asks: [] }));
  const update = (changes, more) => JSON.stringify({ type: "l2update", product_id: "AB", changes, ...more });
  const badLists = [undefined, null, "x", [7], [["buy", "1"]], [["up", "1", "1"]], [["buy", "0", "1"]], [["buy", "2", "1"], ["buy", "1", "-1"]]];
  const staleAfter = {
    "AB stale": [...badLists.map((list) => update(list)), update([], { time: {} }), update([]).slice(0, -1)],
    "A stale,AB stale": ["<html>", "[7]", update([]).split("B")[0], update([], { product_id: null })],
    "": [{ type: "ticker", product_id: "A", best_bid: "x" }, { type: "news" }],
  };
  for (const [expected, messages] of Object.entries(staleAfter)) {
    for (const message of messages) {
      const { records } = tryMessages("coinbase", [...snapshots, message]);
      assert.equal(records.slice(2).map((it) => `${it.symbol} ${it.book}`).sort().join(), expected, JSON.stringify(message));
    }
  }
});

const RULE = '[[read]]\nfields = { symbol = "s", book = "t", changes = "c", book_first = "U", book_seq = "u" }\n';
const numbered = (U, u, ...c) => ({ s: "A", t: U === 1 ? "snapshot" : "delta", U, u, c });

test("a book with first and last numbers outlasts an unreadable message, but no gap", () => {
  assert.equal(kindsOf(profile(RULE), [numbered(1, 5), "<html>", numbered(6, 8), numbered(10, 11)]), "snapshot delta stale");
});

test("the parts of a delta can have the same number", () => {
  const { records } = tryMessages(profile(RULE), [numbered(1, 1), numbered(2, 2, ["buy", 5, 1]), numbered(2, 2, ["sell", 6, 1])]);
  assert.deepEqual(viewsOf(records), { A: { bids: [["5", "1"]], asks: [["6", "1"]] } });
});

test("top makes a quote when the best levels of the window change", () => {
  const rule = profile(`${RULE}top = true\nwindow = 1\nvalues.side = { 0 = "buy", 1 = "sell" }`);
  const { records } = tryMessages(rule, [numbered(1, 1, [0, 5, 1], [1, 6, 2], [1, 0, 0]), numbered(2, 2, [0, 4, 1]), numbered(3, 3, [0, 5, 0])]);
  const ask = { symbol: "A", ask: "6", ask_size: "2" };
  assert.deepEqual(records.filter((it) => !it.book), [{ ...ask, bid: "5", bid_size: "1" }, ask]);
});

test("the rule of the manual works", () => {
  const [, text] = readFileSync(new URL("../../../docs/profiles.md", import.meta.url), "utf8").match(/## Order books.*?```toml\n(.*?)```/s);
  assert.equal(kindsOf(profile(text), [text.match(/# (.*)/)[1]]), "snapshot");
});

test("a mistake in a rule for books is named", () => {
  const withoutKind = RULE.replace('book = "t", ', "");
  for (const [text, message] of [
    [withoutKind, /a book needs fields.book/],
    [`${withoutKind}defaults.book = "delta"`, /deltas need a snapshot/],
    [RULE.replace("changes", "bid"), /"bid" is not a field of a book/],
    [`${RULE}checksum = "okx"`, /need each other/],
    [`${RULE}level = ["p", "q"]`, /set change/],
  ]) assert.match(tryMessages(profile(text), []).stderr, message);
});

test("coinbase's ticker follows its book, and never goes back in time", WITH_DATA, (t) => {
  const symbols = {};
  let samples = 0;
  for (const record of tryMessages("coinbase", received("COINBASE.ws.28.0").slice(0, 2 * MESSAGES_MAX)).records) {
    const known = symbols[record.symbol] ??= { model: new BookModel() };
    if (record.book) {
      if (known.ts >= known.quote?.ts) {
        const { bids, asks } = known.model.view;
        assert.deepEqual([known.quote.bid, known.quote.ask].map(Number), [bids[0][0], asks[0][0]].map(Number));
        samples++;
      }
      known.model.apply(record, record.book === "snapshot");
      known.ts = record.ts;
    } else if (!record.trade) {
      assert.ok(record.ts >= (known.quote?.ts ?? 0));
      known.quote = record;
    }
  }
  assert.ok(samples > MESSAGES_MAX);
  t.diagnostic(`${samples} samples`);
});

test("the newer of ticker and book supplies bid and ask", () => {
  const at = (millis) => ({ product_id: "A", time: 1_700_000_000_000 + millis });
  const delta = (millis, price) => ({ type: "l2update", changes: [["buy", price, "1"]], ...at(millis) });
  const ticker = (millis, best_bid) => ({ type: "ticker", best_bid, ...at(millis) });
  const messages = [{ type: "snapshot", bids: [], asks: [], ...at(0) }, delta(2, "5"), ticker(1, "4"), ticker(4, "7"), delta(3, "6"), delta(5, "1")];
  assert.deepEqual(tryMessages("coinbase", messages).records.flatMap((it) => it.bid ?? []), ["5", "7", "6"]);
});
