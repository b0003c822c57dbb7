// Watchlists and long lists of tickers in the package for TypeScript.
import assert from "node:assert/strict";
import { test } from "node:test";
import { mint, same, startNode, until } from "../../support/js/harness.mjs";
import { Hop } from "../../support/js/hop.mjs";
import { client, load, reaches } from "./project.mjs";

const [{ watchlist }, { WebSocket }] = await Promise.all([load("@tickwire/client/watchlist"), load("ws")]);
const MARKET = '[market]\nstale_after = "10m"\n';
const names = (count, prefix = "S") => Array.from({ length: count }, (_, number) => prefix + number);
const publish = (node, symbols, bid) => node.publish(...symbols.map((symbol) => ({ symbol, bid, ask: "9" })));
const topicsOf = (tw) => tw.socket.channels.map(({ topic }) => topic.split(":")[0]).sort();
const rowsOf = (list) => Object.entries(list.get().value).map(([symbol, { status, value, error }]) => [symbol, status, value?.bid, error?.code].filter(Boolean).join(" "));

function shows(list, ...rows) {
  list.subscribe(() => {});
  return same("the rows", () => rowsOf(list), rows);
}

test("a row has only its fields, and stays the same object until it changes", async (t) => {
  const node = await startNode(t, MARKET);
  const now = Date.now();
  const trade = (last, ts) => ({ symbol: "A", trade: true, last, last_size: "2", ts });
  await node.publish(trade("100", now - 86_400_000), trade("101", now - (now % 1000)), { symbol: "B", bid: "1.0", ask: "3.0" });
  const list = watchlist(client(t, node.url()), ["A", "B"], ["bid", "last", "last_ts", "close", "change", "volume"]);
  const { B } = (await reaches(list, "live", ({ value }) => value.B.value.close)).value;
  await node.publish(trade("102.50", now));
  await same("the row", () => list.get().value.A.value, { last: "102.50", last_ts: now * 1000, close: "102.50", change: "2.50", volume: "4" });
  assert.deepEqual(Object.keys(B.value), ["bid", "close"]);
  assert.ok(list.get().value.B === B && list.get() === list.get());
});

test("edits apply before, during and after a join, and bad symbols affect only their rows", async (t) => {
  const node = await startNode(t, MARKET);
  await publish(node, ["A", "B", "__proto__"], "1");
  const tw = client(t, node.url());
  const list = watchlist(tw, ["A"], ["bid"]);
  list.add(["B"]);
  tw.socket.onOpen(() => queueMicrotask(() => list.remove(["A"])));
  await shows(list, "B live 1");
  list.set(["__proto__", "<b>", "a b", "constructor"]);
  await shows(list, "__proto__ live 1", "<b> refused unknown symbol", "a b refused unknown symbol", "constructor stale unknown_symbol");
  list.set(["__proto__"]);
  tw.socket.disconnect();
  await shows(list, "__proto__ offline 1");
  await publish(node, ["__proto__", "C"], "2");
  const seen = [];
  list.subscribe(() => seen.push(...rowsOf(list)));
  list.add(["C"]);
  tw.socket.connect();
  await shows(list, "__proto__ live 2", "C live 2");
  assert.deepEqual(seen.filter((row) => row.endsWith("live 1")), []);
});

test("numbers and single strings are symbols, and an unknown field is refused", async (t) => {
  const node = await startNode(t, MARKET);
  await publish(node, ["7203", "IBM"], "1");
  const tw = client(t, node.url());
  await shows(tw.tickers([7203, undefined]), "7203 live 1", "undefined stale unknown_symbol");
  const list = watchlist(tw, "IBM", "bid");
  list.add([7203]);
  await shows(list, "7203 live 1", "IBM live 1");
  list.remove("IBM");
  await shows(list, "7203 live 1");
  await shows(watchlist(tw, ["IBM"], ["changePercent"]), "IBM refused invalid_params");
});

test("the next user inherits no values, and a renewed token changes the rows", async (t) => {
  const node = await startNode(t, MARKET + "[auth.anonymous]\nread = false\n");
  await publish(node, ["FREE", "PAID"], "1");
  const exp = Math.floor(Date.now() / 1000) + 600;
  const tw = client(t, node.url(), { token: mint({ sub: "ann", exp, allow: ["*"] }) });
  const list = watchlist(tw, ["FREE", "PAID"], ["bid"]);
  await shows(list, "FREE live 1", "PAID live 1");
  let allow = ["ticker:FREE"];
  tw.setToken(() => mint({ sub: "bob", exp, iat: exp - 2, allow }));
  assert.deepEqual(rowsOf(list), ["FREE connecting", "PAID connecting"]);
  await shows(list, "FREE live 1", "PAID refused unauthorized");
  allow = ["ticker:*"];
  await shows(list, "FREE live 1", "PAID live 1");
  tw.close();
  assert.deepEqual(rowsOf(list), ["FREE offline", "PAID offline"]);
  await shows(list, "FREE live 1", "PAID live 1");
});

test("rows are stale on a silent connection", async (t) => {
  const node = await startNode(t, MARKET);
  await publish(node, ["A"], "1");
  const hop = new Hop();
  const list = watchlist(client(t, `http://127.0.0.1:${await hop.relay(t, node.http)}`), ["A"], ["bid"]);
  await shows(list, "A live 1");
  hop.silence();
  await shows(list, "A stale 1 connection_late");
  hop.mend();
  await shows(list, "A live 1");
});

test("tickers has the values of single tickers, and a changed list keeps its common rows", async (t) => {
  const node = await startNode(t, MARKET);
  const tw = client(t, node.url());
  await publish(node, ["A"], "1");
  const lives = [tw.tickers(["A"]), tw.ticker("A")];
  await Promise.all(lives.map((live) => reaches(live, "live")));
  for (const update of [{ bid: "3.10", ask: "2", bid_size: "5", ts: Date.now() }, { trade: true, last: "2", last_size: "1" }, { bid: null, ask: "4" }]) {
    const { seq } = lives[1].get().value;
    await node.publish({ symbol: "A", ...update });
    await same("the quote", () => lives[0].get().value.A, await reaches(lives[1], "live", ({ value }) => value.seq > seq));
  }
  assert.deepEqual(rowsOf(tw.tickers(["A", "B"])), ["A live", "B connecting"]);
});

test("lingering topics give way, and a refused one gets the next free place", async (t) => {
  const node = await startNode(t, MARKET + '[[socket]]\npath = "/socket"\nmax_channels = 10\n');
  await publish(node, names(41), "1");
  const tw = client(t, node.url());
  const statuses = new Set();
  let stops = [];
  for (const first of [0, 10, 20]) {
    stops.forEach((stop) => stop());
    const lives = names(first + 10).slice(first).map((symbol) => tw.ticker(symbol));
    stops = lives.map((live) => live.subscribe(({ status }) => statuses.add(status)));
    await until("the replies", () => lives.every((live) => live.get().status !== "connecting"));
  }
  assert.ok(!statuses.has("refused"));
  assert.equal((await reaches(tw.ticker("S40"), "refused")).error.code, "too many channels joined");
  stops[0]();
  await reaches(tw.ticker("S40"), "live");
});

test("600 tickers can follow 600 others", async (t) => {
  const node = await startNode(t, MARKET);
  await publish(node, [...names(600), ...names(600, "T")], "1");
  const tw = client(t, node.url());
  const first = tw.tickers(names(600));
  const stop = first.subscribe(() => {});
  await until("the first list", () => first.get().status === "live");
  stop();
  await reaches(tw.tickers(names(600, "T")), "live");
});

test("2,000 tickers use one topic, even with the smallest frames", async (t) => {
  const node = await startNode(t, `${MARKET}[[socket]]\npath = "/socket"\nmax_frame = "1KiB"\n`);
  await publish(node, names(2000), "1");
  const tw = client(t, node.url());
  const long = "L".repeat(2000);
  await shows(tw.tickers([...names(2000), long]), ...names(2000).map((symbol) => `${symbol} live 1`), `${long} refused unknown symbol`);
  assert.deepEqual(topicsOf(tw), ["$watchlist"]);
});

test("symbols beyond a full list are refused until others leave", async (t) => {
  const node = await startNode(t, MARKET);
  await publish(node, ["A", "B", "C"], "1");
  const list = watchlist(client(t, node.url()), [...names(4999), "A", "B", "C"], ["bid"]);
  list.subscribe(() => {});
  await same("the last rows", () => rowsOf(list).slice(-3), ["A live 1", "B refused watchlist_full", "C refused watchlist_full"]);
  list.remove(["S0"]);
  await same("the last rows", () => rowsOf(list).slice(-3), ["A live 1", "B live 1", "C refused watchlist_full"]);
});

test("symbols are added again after busy", async (t) => {
  const node = await startNode(t, MARKET);
  await publish(node, ["A"], "1");
  let isBusy = true;
  class Refusing extends WebSocket {
    send(text) {
      const [joinRef, ref, topic, event] = JSON.parse(text);
      if (event !== "add" || !isBusy) return super.send(text);
      setImmediate(() => this.onmessage({ data: JSON.stringify([joinRef, ref, topic, "phx_reply", { status: "error", response: { reason: "busy" } }]) }));
    }
  }
  const list = watchlist(client(t, node.url(), { transport: Refusing }), ["A"], ["bid"]);
  await shows(list, "A offline busy");
  isBusy = false;
  await shows(list, "A live 1");
});

test("an unknown field refuses the list", async (t) => {
  const node = await startNode(t, MARKET);
  await shows(watchlist(client(t, node.url()), ["A"], ["bidd"]), "A refused invalid_params");
});
