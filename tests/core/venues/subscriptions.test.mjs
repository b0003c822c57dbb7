// Late, refused and silent subscriptions, as readers and operators see them.
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { fileWith, logged, metric, operate, readiness, startNode, startNodes, until } from "../../support/js/harness.mjs";
import { MockBinance } from "./binance-mock.mjs";
import { get, quoteOf, runnerFirst } from "./feeds.mjs";
import { MockVenue, message } from "./mock.mjs";

const staleAfter = (time) => `[market]\nstale_after = "${time}"\n`;
const bookOf = (node) => get(node, "/v1/books/A");
const check = (node) => operate(node, "check", "--read-only", "--url", node.url(""), "--within", "5s");

function statuses(node, ticker, book) {
  const hasThem = async () => (await quoteOf(node, "A")).status === ticker && (!book || (await bookOf(node)).status === book);
  return until(`the ticker is ${ticker}, and the book ${book}`, hasThem, [node]);
}

/** A venue on which `A` changes five times a second. Tests change the fields of `market`. */
async function startMarket(t) {
  const venue = await MockVenue.start(t);
  const market = { behindMs: 0, bid: 100, step: 1, spread: 1, sendsQuotes: true, seq: 0 };
  venue.timer = setInterval(() => {
    const ts = String(Date.now() - market.behindMs);
    const bidPx = String((market.bid += market.step));
    const askPx = String(market.bid + market.spread);
    const seqId = ++market.seq;
    const before = venue.books.get("A")?.model.view;
    const side = (name, price) => [...(before?.[name] ?? []).map(([old]) => [old, "0"]), [price, String(seqId)]];
    const change = { bids: side("bids", bidPx), asks: side("asks", askPx), ts, seqId, prevSeqId: seqId - 1 };
    venue.changeBook({ arg: { channel: "books", instId: "A" }, action: before ? "update" : "snapshot", data: [change] });
    if (market.sendsQuotes) venue.publish(message("tickers", "A", { bidPx, bidSz: "1", askPx, askSz: "1", ts }));
    venue.publish(message("trades", "A", { tradeId: String(seqId), px: bidPx, sz: "1", side: "sell", ts }));
  }, 200);
  return { venue, market };
}

describe("subscriptions of a live feed", { concurrency: 4 }, () => {
  test("a venue that is two minutes late is stale, and every node's check says so", async (t) => {
    const { venue, market } = await startMarket(t);
    market.behindMs = 120_000;
    const [runner, other] = await runnerFirst(await startNodes(t, 3, venue.feed('["A"]', "books = true")));
    await until("a late book", async () => (await bookOf(other)).reason === "late", [runner]);
    const { bid } = market;
    await until("further prices", async () => (await quoteOf(other, "A")).bid > bid && (await bookOf(other)).bids[0][0] > bid);
    const quote = await until("an answer", () => quoteOf(other, "A"));
    assert.equal(quote.status, "stale");
    assert.ok(quote.age_us > 119e6, JSON.stringify(quote));
    await until("the metric", async () => (await metric(runner, "tickwire_feed_subscriptions", { state: "late" })) === 3);
    assert.ok((await metric(runner, "tickwire_feed_delay_seconds")) > 119);
    assert.match((await readiness(runner)).checks, /A quotes: 1\d\d s late/);
    await until("the failed check", async () => /the feed okx does not work: A quotes: 1\d\d s late/.test((await check(other)).stderr));

    market.behindMs = 0;
    await statuses(other, "ok", "ok");
    await until("the passed check", async () => /okx is up/.test((await check(other)).stdout));
    assert.equal(venue.connections.length, 1);
  });

  test("trades that stop while the quotes move make the ticker stale until a retry restores them", async (t) => {
    const { venue, market } = await startMarket(t);
    const node = await startNode(t, venue.feed('["A"]'));
    await until("enough trades", async () => (await metric(node, "tickwire_feed_rule_records_total", { rule: "trades" })) > 40);
    const [{ topics }] = venue.open;
    topics.delete("trades A");
    topics.add = () => {};
    await statuses(node, "stale");
    delete topics.add;
    const { bid } = market;
    await statuses(node, "ok");
    assert.ok((await until("an answer", () => quoteOf(node, "A"))).last >= bid);
    assert.ok((await metric(node, "tickwire_feed_resubscriptions_total", { channel: "trades" })) > 0);
    assert.equal(venue.connections.length, 1);
  });

  test("a subscription that the venue refuses once is requested again", async (t) => {
    let requests = 0;
    const venue = await MockVenue.start(t, (text, { socket, topics }) => {
      if (text.includes("tickers")) topics.add("tickers A");
      if (!text.includes("trades")) return;
      if (++requests === 1) socket.send('{"event":"error","msg":"Requests too frequent"}');
      else topics.add("trades A");
    });
    venue.generate(["A"]);
    const node = await startNode(t, venue.feed('["A"]'));
    await until("a trade", async () => (await quoteOf(node, "A")).last, [node]);
    assert.deepEqual([requests, venue.connections.length], [2, 1]);
  });

  test("a whole book that stops while its ticker moves is stale", async (t) => {
    const profile = fileWith("whole.toml", `url = "ws://127.0.0.1:1"
      [[read]]
      when.type = "quote"
      fields = { symbol = "s", bid = "b" }
      [[read]]
      when.type = "book"
      fields = { symbol = "s", bids = "bids" }
      defaults.book = "snapshot"`);
    const venue = await MockVenue.start(t);
    let books = ["A", "B"];
    venue.timer = setInterval(() => {
      const b = ++venue.price;
      const messages = [{ type: "quote", s: "A", b }, ...books.map((s) => ({ type: "book", s, bids: [[b, 1]] }))];
      venue.open[0]?.socket.send(JSON.stringify(messages));
    }, 200);
    const node = await startNode(t, venue.feed('["A", "B"]', "books = true").replace('"okx"', `"${profile}"`));
    await statuses(node, "ok", "ok");
    books = ["B"];
    await statuses(node, "ok", "stale");
    books = ["A", "B"];
    await statuses(node, "ok", "ok");
  });

  test("a resting price stays live without updates while its book confirms it", async (t) => {
    const { venue, market } = await startMarket(t);
    market.step = 0;
    market.behindMs = 60_000;
    const node = await startNode(t, staleAfter("5s") + venue.feed('["A"]', "books = true"));
    await statuses(node, "ok", "ok");
    market.sendsQuotes = false;
    await sleep(7_000);
    await statuses(node, "ok", "ok");
    market.step = 1;
    await statuses(node, "stale", "ok");
  });

  test("a disconnect makes the ticker stale together with the book", async (t) => {
    const { venue } = await startMarket(t);
    const node = await startNode(t, staleAfter("10m") + venue.feed('["A"]', "books = true"));
    await statuses(node, "ok", "ok");
    clearInterval(venue.timer);
    venue.books.clear();
    venue.open[0].socket.terminate();
    await statuses(node, "stale", "stale");
  });

  test("a numbered book is live again after an auction, without a snapshot", async (t) => {
    const { venue, market } = await startMarket(t);
    const node = await startNode(t, venue.feed('["A"]', "books = true"));
    await statuses(node, "ok", "ok");
    market.spread = -1;
    await statuses(node, "ok", "stale");
    market.spread = 1;
    await statuses(node, "ok", "ok");
    assert.equal(venue.open[0].messages.filter((text) => text.includes("books")).length, 1);
  });

  test("a misspelt symbol of Binance is named in the log, the metrics and the check", async (t) => {
    const venue = await MockBinance.start(t, { instrument: "BTCUSDT", snapshot: { lastUpdateId: 1, bids: [], asks: [] } });
    venue.stream.timer = setInterval(() => venue.send({ u: ++venue.seq, s: "BTCUSDT", b: "1", B: "1", a: "2", A: "1" }, "bookTicker"), 200);
    const node = await startNode(t, `[[feed]]\nkind = "binance"\nurl = "${venue.stream.url}"\nsymbols = ["BTCUSDT", "ETHUSTD"]\n`);
    const warning = await until("the warning", () => logged(node, "the venue has sent no data for these symbols; check their spelling")[0], [node]);
    assert.equal(warning.symbols, "ETHUSTD");
    assert.equal(await metric(node, "tickwire_feed_symbols_without_data"), 1);
    await until("the check", async () => /no data yet for ETHUSTD/.test((await check(node)).stdout));
  });

  test("the check fails if the feed has never connected", async (t) => {
    const node = await startNode(t, '[[feed]]\nkind = "websocket"\nprofile = "okx"\nurl = "ws://127.0.0.1:1/"\n');
    await until("the failed check", async () => {
      const { code, stderr } = await check(node);
      return code === 1 && /the feed okx does not work: reconnecting: cannot connect/.test(stderr);
    });
  });
});
