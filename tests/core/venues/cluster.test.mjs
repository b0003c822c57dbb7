// A feed runs once in a cluster, and moves when its node ends.
import assert from "node:assert/strict";
import { test } from "node:test";
import { feedsOf, metric, requestReload, startNodes, until } from "../../support/js/harness.mjs";
import { LAST_RELEASE, startMixedCluster } from "../../support/js/releases.mjs";
import { freshPrices, get, quoteOf, runnerFirst, streamRows } from "./feeds.mjs";
import { MockVenue } from "./mock.mjs";
import { OLD_CLOCK, WITH_DATA, received } from "./recordings.mjs";

const SYMBOLS = ["A", "B", "C", "D", "E", "F"];

test("another node has the recorded quotes and trades, from one connection", WITH_DATA, async (t) => {
  const names = ["BTC-USDT", "BTC-USD-220527", "UNI-USD-SWAP"];
  const venue = await MockVenue.start(t);
  const [runner, other] = await runnerFirst(await startNodes(t, 3, venue.feed(`{ ${names.map((name) => `${name} = "OKX:${name}"`)} }`, OLD_CLOCK)));
  await until("all subscriptions", () => venue.open[0].topics.size === 2 * names.length);

  const trades = new Map(names.map((name) => [name, []]));
  for (const text of received("OKX.ws.1.0").filter((message) => JSON.parse(message).data)) {
    venue.publish(text);
    const { arg: { channel, instId }, data } = JSON.parse(text);
    if (channel === "trades") trades.get(instId).push(...data.map((it) => [it.tradeId, it.px, it.sz, it.side, it.ts * 1_000]));
    if (channel !== "tickers") continue;
    const [sent] = data;
    await until("the quote", async () => {
      const { bid, bid_size, ask, ask_size, ts } = await quoteOf(other, `OKX:${instId}`);
      assert.deepEqual([bid, bid_size, ask, ask_size, ts], [sent.bidPx, sent.bidSz, sent.askPx, sent.askSz, sent.ts * 1_000]);
      return true;
    }, [runner]);
  }
  for (const [name, sent] of trades) {
    const read = async () => (await get(other, `/v1/trades/OKX:${name}?limit=1000`)).trades;
    await until("the trades", async () => (await read()).length >= sent.length, [runner]);
    assert.deepEqual((await until("an answer", read)).map((it) => [it.trade, it.price, it.size, it.side, it.ts]), sent);
  }

  const rules = (await streamRows(other)).filter((row) => row.cursor);
  assert.deepEqual(rules.map((row) => [row.stream, row.cursor]), [["feed okx quotes", 28], ["feed okx trades", 74]]);
  assert.equal(await metric(runner, "tickwire_feed_rule_records_total", { rule: "trades" }), 74);
  assert.equal(await metric(runner, "tickwire_feed_bad_input_total"), 0);
  assert.equal(venue.connections.length, 1);
});

for (const [ending, signal] of [["drained", "SIGTERM"], ["killed", "SIGKILL"]]) {
  test(`the feed of a ${ending} node moves, and the bars show the gap`, async (t) => {
    const venue = await MockVenue.start(t);
    venue.generate(SYMBOLS);
    const [runner, ...others] = await runnerFirst(await startNodes(t, 3, venue.feed(JSON.stringify(SYMBOLS))));
    await freshPrices(venue, others[0], SYMBOLS);
    for (const node of others) {
      assert.ok((await fetch(`http://127.0.0.1:${node.admin}/readyz`)).ok);
      const metrics = await (await fetch(`http://127.0.0.1:${node.admin}/metrics`)).text();
      assert.doesNotMatch(metrics, /^tickwire_feed_(up|last_message_age_seconds)\S* \d/m, "alerts read these");
    }
    const bars = async () => (await get(others[0], "/v1/bars/A?interval=1s&price=trade")).bars;
    const whole = await until("a bar without a gap", async () => (await bars()).findLast((bar) => !bar.gap));

    assert.equal(venue.connections.length, 1);
    const began = performance.now();
    const ended = runner.down(signal);
    await until("the next connection", () => venue.connections.length > 1, others);
    await Promise.all(others.map((node) => freshPrices(venue, node, SYMBOLS)));
    t.diagnostic(`all prices are back ${((performance.now() - began) / 1_000).toFixed(1)} s after ${signal}`);
    await until("a bar with a gap", async () => (await bars()).some((bar) => bar.gap && bar.start >= whole.start));
    await ended;
    await runnerFirst(others);
    assert.deepEqual([venue.connections.length, venue.open.length], [2, 1]);
    // The system closes the sockets of a killed process one by one, so its peers can notice its end before the venue does.
    if (signal === "SIGTERM") assert.equal(venue.openMax, 1);
  });
}

test(`reloads add, change and remove a feed beside a node of ${LAST_RELEASE}`, async (t) => {
  const venue = await MockVenue.start(t);
  venue.generate(SYMBOLS);
  const nodes = await startMixedCluster(t, LAST_RELEASE, "");
  const [old, first, second] = nodes;
  const add = (text) => text + venue.feed('["A"]');
  const remove = (text) => text.slice(0, text.indexOf("[[feed]]"));

  requestReload(first, add);
  await freshPrices(venue, old, ["A"]);
  requestReload(second, add);
  assert.equal((await runnerFirst([first, second]))[0], first);

  requestReload(first, (text) => text.replace('["A"]', '["A", "B"]'));
  await freshPrices(venue, old, ["B"]);

  requestReload(first, remove);
  await until("the other node runs the feed", async () => (await feedsOf(second))[0].state === "up", nodes);
  assert.deepEqual(await feedsOf(first), []);
  assert.equal(await metric(first, "tickwire_feed_last_message_age_seconds"), NaN);
  requestReload(second, remove);
  await until("no connection", () => venue.open.length === 0);
  assert.deepEqual([venue.connections.length, venue.openMax], [3, 1]);
});

test(`this version takes a feed over from ${LAST_RELEASE}`, async (t) => {
  const venue = await MockVenue.start(t);
  venue.generate(SYMBOLS);
  const [old, upgraded] = await startMixedCluster(t, LAST_RELEASE, "");
  const add = (text) => text + venue.feed('["A"]');
  requestReload(old, add);
  await freshPrices(venue, upgraded, ["A"]);
  requestReload(upgraded, add);
  assert.equal((await runnerFirst([old, upgraded]))[0], old);

  await old.down();
  await freshPrices(venue, upgraded, ["A"]);
  assert.deepEqual([venue.connections.length, venue.openMax], [2, 1]);
});
