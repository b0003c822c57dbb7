// Many symbols, most of them silent.
import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { same, startNode, until } from "../../support/js/harness.mjs";
import { connect } from "../../support/js/phoenix.mjs";
import { KEY, get } from "../shares/market.mjs";
import { FAULTS, settings, shows, startCluster } from "./cluster.mjs";

const DAY_MS = 86_400_000;
const names = (count) => Array.from({ length: count }, (_, number) => `S${number}`);
const closes = async (node, symbol) =>
  (await get(node, `/v1/bars/${symbol}?interval=1d`)).bars?.map((bar) => bar.close);

async function quoteAll(node, symbols, price, ts) {
  for (let first = 0; first < symbols.length; first += 1_000) {
    await node.publish(
      ...symbols.slice(first, first + 1_000).map((symbol) => ({ symbol, bid: price, ask: price, ts })),
    );
  }
}

test("12,000 symbols have charts, and the last one can lead a ranking", async (t) => {
  const node = await startNode(t, "", { set: { "limits.memory": "4GiB", "runtime.compute_threads": 1 } });
  const symbols = names(12_000);
  await quoteAll(node, symbols, "100", Date.now() - DAY_MS);
  await node.publish({ symbol: "S11999", bid: "150", ask: "150" });

  await same("the chart", () => closes(node, "S11999"), ["100", "150"], [node]);
  await until("the ranking", async () => JSON.stringify(await get(node, "/v1/topics/top:movers")).includes("S11999"));
});

test("the charts of resting symbols outlast a drain, a crash and a restart", async (t) => {
  const nodes = await startCluster(t);
  const symbols = names(2_000);
  const samples = symbols.filter((_, number) => number % 97 === 0);
  const allShow = async (expected) => {
    for (const [number, symbol] of samples.entries()) {
      await same(`the chart of ${symbol}`, () => closes(nodes[number % 3], symbol), expected, nodes);
    }
  };

  await quoteAll(nodes[0], symbols, "100", Date.now() - 2 * DAY_MS);
  await quoteAll(nodes[1], symbols, "101.5", Date.now() - DAY_MS);
  for (const fault of Object.values(FAULTS)) {
    await allShow(["100", "101.5"]);
    await fault(nodes);
  }
  await allShow(["100", "101.5"]);
});

test("a pattern turns bars off, and leaves the day", async (t) => {
  const node = await startNode(t, settings('[bars]\nprice = { "*-C" = "none" }'));
  const trade = (symbol, last, ts) => ({ symbol, trade: true, last, last_size: "2", ts });
  for (const symbol of ["GOOG", "GOOG-750-C"]) {
    await node.publish(trade(symbol, "10", Date.now() - DAY_MS), trade(symbol, "11", Date.now()));
  }

  await shows(t, [node], { "GOOG-750-C": { close: "11", volume: "2", change: "1", status: "ok" } });
  await same("the chart of the share", () => closes(node, "GOOG"), ["10", "11"]);
  const refusal = await (await fetch(node.url("/v1/bars/GOOG-750-C"), { headers: KEY })).json();
  assert.match(refusal.detail, /bars.price gives GOOG-750-C no such bars/);
});

test("a reader of a silent symbol's bar gets its next price, and its end", async (t) => {
  const nodes = await startCluster(t);
  await nodes[0].publish({ symbol: "A", bid: "1", ask: "1" });
  const readers = await Promise.all(nodes.map((node) => connect(t, node, "ann").join("bars:A:5s")));
  await sleep(8_000);

  await nodes[0].publish({ symbol: "A", bid: "2", ask: "2" });
  for (const reader of readers) {
    await same("the complete bar", () => reader.of("bar").at(-1)?.close, "2", nodes);
  }
});

test("watchlists are refused before a publisher is", async (t) => {
  const node = await startNode(t, "[auth.anonymous]\nread = true", { set: { "limits.memory": "256MiB" } });
  const path = `/v1/watchlist?fields=bid,ask&symbols=${names(2_000).join(",")}`;
  const streams = new AbortController();
  t.after(() => streams.abort());
  await sleep(1_500);

  const unread = [];
  do {
    unread.push(await fetch(node.url(path), { signal: streams.signal }));
    assert.ok(unread.length < 1_000, "no list was refused");
  } while (unread.at(-1).ok);

  assert.deepEqual([unread.at(-1).status, (await unread.at(-1).json()).code], [503, "memory_full"]);
  await sleep(2_500);
  await node.publish({ symbol: "NEW", bid: "1" });
});
