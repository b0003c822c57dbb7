// Without a rate, `tickers` joins each symbol's own topic, and uses a watchlist only where the server requires it.
import assert from "node:assert/strict";
import { test } from "node:test";
import { channel, same, startNode, startNodes, tokenOf, until } from "../../support/js/harness.mjs";
import { brokerSettings } from "../licensing/broker.mjs";
import { client, load, python, reaches, script } from "./project.mjs";
import { blockWebSockets, serve } from "./proxies.mjs";

const [{ Presence }, { watchlist }] = await Promise.all([load("phoenix"), load("@tickwire/client/watchlist")]);
const PATIENT = 'stale_after = "10m"\n';
const MARKET = `[market]\n${PATIENT}`;
const limit = (topics) => `[[socket]]\npath = "/socket"\nmax_channels = ${topics}\n`;
const names = (count) => Array.from({ length: count }, (_, number) => `S${number}`);
const publish = (node, symbols, bid) => node.publish(...symbols.map((symbol) => ({ symbol, bid, ask: "999" })));
const topicsOf = (tw) => tw.socket.channels.map(({ topic }) => topic.replace(/^\$watchlist:.*/, "list")).sort();

async function start(t, symbols, settings = "") {
  const node = await startNode(t, MARKET + settings);
  await publish(node, symbols, "1");
  return { node, tw: client(t, node.url()) };
}

async function listedRows(node) {
  const metrics = await (await fetch(`http://127.0.0.1:${node.admin}/metrics`)).text();
  return Number(/^tickwire_watchlist_rows(?:\{.*\})? (\d+)/m.exec(metrics)[1]);
}

test("ticker has the price while tickers runs", async (t) => {
  const { tw } = await start(t, ["A"]);
  const { value } = await reaches(tw.tickers(["A"]), "live");
  assert.deepEqual(tw.ticker("A").get(), value.A);
});

test("the user of tickers is present on each ticker", async (t) => {
  const { node, tw } = await start(t, ["A"], channel("ticker:*", "ticker", "presence = true"));
  await reaches(tw.tickers(["A"]), "live");
  const observer = client(t, node.url()).socket.channel("ticker:A");
  const presence = new Presence(observer);
  observer.join();
  await same("the observer and the user", () => presence.list((_, { metas }) => metas).flat().length, 2);
});

test("tickers has each tick as soon as a ticker has it", async (t) => {
  const { node, tw } = await start(t, ["A"]);
  const group = tw.tickers(["A"]);
  await Promise.all([reaches(group, "live"), reaches(tw.ticker("A"), "live")]);
  const ticks = [];
  tw.ticker("A").subscribe(({ value }) => ticks.push([value.bid, group.get().value.A.value.bid]));
  for (let bid = 2; bid <= 50; bid++) await publish(node, ["A"], String(bid));
  await until("the last tick", () => ticks.at(-1)[0] === "50");
  assert.deepEqual(ticks.filter(([single, grouped]) => single !== grouped), []);
});

test("tickers uses a limit above the default to its last topic", async (t) => {
  const { tw } = await start(t, names(1100), limit(1100));
  await reaches(tw.tickers(names(1100)), "live");
  assert.deepEqual(topicsOf(tw), names(1100).map((symbol) => `ticker:${symbol}`).sort());
});

test("the largest call of tickers makes room for other topics, and keeps its values", async (t) => {
  const { node } = await start(t, ["A", "B", ...names(9)], limit(10));
  const joins = [(tw) => tw.ticker("B").subscribe(() => {}), (tw) => tw.socket.channel("ticker:B").join()];
  for (const join of joins) {
    const tw = client(t, node.url());
    const large = tw.tickers(names(9));
    await Promise.all([reaches(tw.tickers(["A"]), "live"), reaches(large, "live")]);
    const bids = new Set();
    large.subscribe(({ value }) => bids.add(value.S0.value?.bid));

    join(tw);
    await same("the topics", () => topicsOf(tw), ["list", "ticker:A", "ticker:B"]);
    await until("the joins", () => tw.socket.channels.every(({ state }) => state === "joined"));
    await reaches(large, "live");
    assert.deepEqual([...bids], ["1"]);
  }
});

test("several refused channels make room only once", async (t) => {
  const { tw } = await start(t, ["A", "B", "C", ...names(9)], limit(10));
  await Promise.all([reaches(tw.tickers(["A"]), "live"), reaches(tw.tickers(names(9)), "live")]);
  for (const topic of ["ticker:B", "ticker:C"]) tw.socket.channel(topic).join();
  await until("the joins", () => tw.socket.channels.every(({ state }) => state === "joined"));
  assert.deepEqual(topicsOf(tw), ["list", "ticker:A", "ticker:B", "ticker:C"]);
});

test("tickers keeps the watchlist's newer price while it joins its topics again", async (t) => {
  const { node, tw } = await start(t, ["A", ...names(4)], limit(4));
  const group = tw.tickers(names(4));
  const bid = () => group.get().value.S0.value.bid;
  const stop = group.subscribe(() => {});
  await same("the ticker's price", bid, "1");
  await reaches(tw.ticker("A"), "live");
  await publish(node, ["S0"], "2");
  await same("the watchlist's price", bid, "2");

  stop();
  group.subscribe(() => {});
  assert.equal(bid(), "2");
});

test("tickers uses a watchlist if its joins exceed the rate of messages", async (t) => {
  const { tw } = await start(t, names(500), "[limits]\nmessages_per_second = 50\n");
  await reaches(tw.tickers(names(500)), "live");
  assert.deepEqual(topicsOf(tw), ["list"]);
});

test("tickers uses a watchlist if its joins exceed the rate of messages over long polling", async (t) => {
  const { node } = await start(t, names(500), "[limits]\nmessages_per_second = 50\n");
  const tw = client(t, (await blockWebSockets(t, node)).url);
  await reaches(tw.tickers(names(500)), "live");
  assert.deepEqual(topicsOf(tw), ["list"]);
});

test("the error of an unreachable server names the cause", async (t) => {
  const { node, tw } = await start(t, ["A"]);
  await node.down();
  const { error } = await reaches(tw.ticker("A"), "offline", (state) => state.error);
  assert.match(error.message, /ECONNREFUSED/);
});

test("no listener can read the previous user's price from another call of tickers", async (t) => {
  const { tw } = await start(t, ["A", "B"]);
  const [first, second] = [tw.tickers(["A"]), tw.tickers(["B"])];
  await Promise.all([reaches(first, "live"), reaches(second, "live")]);
  let bid;
  first.subscribe(() => (bid = second.get().value.B.value?.bid));
  tw.setToken(tokenOf("bob"));
  assert.equal(bid, undefined);
});

test("no call of tickers is refused for the socket's limit, even while joins wait for another node", async (t) => {
  const [writer, node] = await startNodes(t, 2, MARKET + limit(10));
  await publish(writer, names(200), "1");
  for (const calls of [[names(200)], names(200).map((symbol) => [symbol])]) {
    const tw = client(t, node.url());
    const groups = calls.map((symbols) => tw.tickers(symbols));
    const statuses = new Set();
    for (const group of groups) group.subscribe(({ status }) => statuses.add(status));
    await until("all prices", () => groups.every((group) => group.get().status === "live"));
    assert.ok(!statuses.has("refused"));
  }
});

test("a changed call above the limit keeps its common rows", async (t) => {
  const { tw } = await start(t, names(1100));
  await reaches(tw.tickers(names(1100)), "live");
  const changed = tw.tickers(names(1099));
  changed.subscribe(() => {});
  assert.deepEqual([changed.get().status, topicsOf(tw)], ["live", ["list"]]);
});

test("tickers passes no value to the next user, and works again after close", async (t) => {
  const { node } = await start(t, names(5), `${limit(4)}[auth.anonymous]\nread = false\n`);
  for (const count of [2, 5]) {
    const tw = client(t, node.url(), { token: tokenOf("ann") });
    const group = tw.tickers(names(count));
    await reaches(group, "live");
    let rows;
    group.subscribe(({ value }) => (rows = [value.S0, value.S1].map((row) => `${row.status} ${row.value?.bid}`)));

    tw.setToken(tokenOf("bob", { allow: ["ticker:S0"] }));
    assert.deepEqual(rows, ["connecting undefined", "connecting undefined"]);
    await same("the rows", () => rows, ["live 1", "refused undefined"]);
    tw.close();
    await reaches(group, "refused", ({ value }) => value.S0.status === "live");
    assert.deepEqual(rows, ["offline undefined", "offline undefined"]);
  }
});

/** Each starts a call of `tickers`, and returns a function that describes its rows. */
const READERS = {
  TypeScript(t, url, tokenUrl, symbols) {
    const tw = client(t, url, { token: async () => (await fetch(tokenUrl)).text() });
    const shown = {};
    tw.tickers(symbols).subscribe(({ value: rows = {} }) => {
      for (const [symbol, { status, value, error }] of Object.entries(rows)) {
        shown[symbol] = error ? `${status} ${error.code}` : `${status} ${value?.bid}${value?.delay ? " delayed" : ""}`;
      }
    });
    return () => shown;
  },
  Python(t, url, tokenUrl, symbols) {
    const program = python(t, script("tickers"), url, tokenUrl, ...symbols);
    return () => JSON.parse(program.lines.at(-1) ?? assert.fail(program.errors));
  },
};

/** The `iat` of these tokens makes a client ask for the next one each second. */
function serveTokens(t, getAllowed) {
  const exp = Math.floor(Date.now() / 1000) + 3600;
  return serve(t, (_, response) => response.end(tokenOf("ann", { allow: getAllowed(), exp, iat: exp - 2 })));
}

const NO_WATCHLISTS = channel("$watchlist:*", "room") + channel("ticker:*", "ticker", 'join = "token"');

test("TypeScript: only denied tickers use a watchlist, until a token permits them", async (t) => {
  const node = await startNode(t, (data) => brokerSettings(data, "1s") + PATIENT);
  const symbols = ["AAPL", "IBM", "BTCUSD"];
  const some = { allow: ["ticker:AAPL", "ticker:DELAYED.*"], listed: 1 };
  const all = { allow: ["ticker:*"], listed: 0 };
  let user = some;
  const read = READERS.TypeScript(t, node.url(), await serveTokens(t, () => user.allow), symbols);
  for (const [next, bid, IBM, BTCUSD] of [
    [some, "1", "live 1 delayed", "refused unauthorized"],
    [all, "2", "live 2", "live 2"],
    [some, "3", "live 3 delayed", "refused unauthorized"],
  ]) {
    user = next;
    await publish(node, symbols, bid);
    await same("the rows", read, { AAPL: `live ${bid}`, IBM, BTCUSD });
    await same("the listed rows", () => listedRows(node), user.listed);
  }
});

test("Python: a denied ticker is refused even if it has a delayed copy, as in all releases", async (t) => {
  const node = await startNode(t, (data) => brokerSettings(data, "1s") + PATIENT);
  const symbols = ["AAPL", "IBM"];
  await publish(node, symbols, "1");
  const read = READERS.Python(t, node.url(), await serveTokens(t, () => ["ticker:AAPL", "ticker:DELAYED.*"]), symbols);
  await same("the rows", read, { AAPL: "live 1", IBM: "refused unauthorized" });
});

for (const [language, follow] of Object.entries(READERS)) {
  test(`${language}: a denied ticker is refused if a channel rule takes the topics of watchlists`, async (t) => {
    const { node } = await start(t, ["FREE", "PAID"], NO_WATCHLISTS);
    let allow = ["ticker:FREE"];
    const read = follow(t, node.url(), await serveTokens(t, () => allow), ["FREE", "PAID"]);
    await same("the rows", read, { FREE: "live 1", PAID: "refused unauthorized" });
    allow = ["ticker:*"];
    await same("the rows", read, { FREE: "live 1", PAID: "live 1" });
  });
}

test("lists of quotes use tickers if a channel rule takes the topics of watchlists", async (t) => {
  const { node } = await start(t, ["A", "B"], NO_WATCHLISTS);
  const tw = client(t, node.url(), { token: tokenOf("ann") });
  await reaches(tw.tickers(["A"], { maxRate: "20ms" }), "live");
  await reaches(watchlist(tw, ["B"], ["bid"]), "live");
  await reaches(watchlist(tw, ["C"], ["bid", "change"]), "refused");
  assert.deepEqual(topicsOf(tw), ["ticker:A", "ticker:B"]);
});

test("with a rate, tickers has the same quotes from a watchlist", async (t) => {
  const { node, tw } = await start(t, ["A"]);
  const listed = tw.tickers(["A"], { maxRate: "20ms" });
  await reaches(listed, "live");
  assert.deepEqual(topicsOf(tw), ["list"]);
  const crossed = { bid: "3.10", ask: "2", bid_size: "5", ts: Date.now() };
  for (const update of [crossed, { trade: true, last: "2", last_size: "1" }, { bid: null, ask: "4" }]) {
    const { seq } = (await reaches(tw.ticker("A"), "live")).value;
    await node.publish({ symbol: "A", ...update });
    const single = await reaches(tw.ticker("A"), "live", ({ value }) => value.seq > seq);
    await same("the quote", () => listed.get().value.A, single);
  }
});
