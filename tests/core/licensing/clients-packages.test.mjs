// Delays, halts and the session limit in both packages. tests/core/packages/run installs them.
import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { logged, same, startNode, tokenOf } from "../../support/js/harness.mjs";
import { client, load, python, reaches } from "../packages/project.mjs";
import { blockWebSockets } from "../packages/proxies.mjs";
import { ENTITLEMENTS, brokerSettings } from "./broker.mjs";
import { startNetwork } from "./network.mjs";

const { delayLabel } = await load("@tickwire/client");
const { watchlist } = await load("@tickwire/client/watchlist");

const PATIENT = 'stale_after = "10m"\n';
const REFUSED = ["refused", "session_limit"];
/** A client that reconnected by itself would have done so several times by then. */
const QUIET_MS = 1500;

const quote = (bid) => ({ symbol: "AAPL", bid, ask: "999" });
const live = (bid, label = "") => ["live", bid, label, null];
const everywhere = (state) => ({ ticker: state, tickers: state, row: state });
const shows = (readers, expected) => Promise.all(readers.map(({ name, read }) => same(`the values of ${name}`, read, expected)));

/** Follows one ticker, and AAPL in two lists, as clients-reader.py does. */
function inTypeScript(t, url, token, ticker) {
  const tw = client(t, url, { token: () => token || null });
  const shown = {};
  const follow = (name, source) => source.subscribe((state) => {
    const { status, value, error } = state.value?.AAPL ?? state;
    shown[name] = status === "refused" ? [status, error.code] : [status, value?.bid, delayLabel(value?.delay), (name === "row" ? value?.halt : value?.halt?.reason) ?? null];
  });
  follow("ticker", tw.ticker(ticker));
  follow("tickers", tw.tickers(["AAPL", "IBM"]));
  follow("row", watchlist(tw, ["AAPL"], ["bid", "halt"]));
  const commands = { token: (renewed) => (token = renewed), subscribe: () => follow("later", tw.tickers([ticker], { maxRate: "1s" })), reconnect: () => tw.reconnect() };
  return { name: "TypeScript", read: () => shown, run: (command, argument) => commands[command](argument) };
}

function inPython(t, url, token, ticker) {
  const program = python(t, new URL("clients-reader.py", import.meta.url).pathname, url, token, ticker);
  const read = () => JSON.parse(program.lines.at(-1) ?? assert.fail(program.errors));
  return { name: "Python", read, run: (...words) => program.stdin.write(`${words.join(" ")}\n`) };
}

const inBoth = (...values) => [inTypeScript(...values), inPython(...values)];

test("both packages word a delay in the same way", async (t) => {
  const labels = ["", "10 s delayed", "15 min delayed", "15 min 1 s delayed"];
  assert.deepEqual([undefined, 10, 900, 901].map(delayLabel), labels);
  assert.deepEqual(await python(t, "-c", "import tickwire\nfor delay in (None, 10, 900, 901): print(tickwire.delay_label(delay))").ended(), labels);
});

test("a delayed price always has its delay, also when a renewed token changes the entitlements", async (t) => {
  const node = await startNode(t, (data) => brokerSettings(data, "1s") + PATIENT, ENTITLEMENTS);
  // The packages take this token for one that lasts 2 s, and so keep asking for the next.
  const exp = Math.floor(Date.now() / 1000) + 3600;
  const entitledTo = (...entitlements) => tokenOf("ann", { allow: ["ticker:DELAYED.*"], entitlements, exp, iat: exp - 2 });
  const readers = inBoth(t, node.url(), entitledTo(), "DELAYED.AAPL");
  for (const bid of ["1", "2"]) {
    await node.publish(quote(bid));
    await shows(readers, everywhere(live(bid, "1 s delayed")));
  }
  for (const reader of readers) reader.run("token", entitledTo("NASDAQ"));
  await shows(readers, { ...everywhere(live("2")), ticker: live("2", "1 s delayed") });
  for (const reader of readers) reader.run("token", entitledTo());
  await shows(readers, everywhere(live("2", "1 s delayed")));
});

test("with one option, every read of both packages follows the best version through renewed tokens", async (t) => {
  const node = await startNode(t, (data) => brokerSettings(data, "1s") + PATIENT, ENTITLEMENTS);
  const exp = Math.floor(Date.now() / 1000) + 3600;
  const entitledTo = (...entitlements) => tokenOf("ann", { allow: ["ticker:DELAYED.*"], entitlements, exp, iat: exp - 2 });
  let token = entitledTo();
  let trades = 0;
  const trade = () => node.publish({ symbol: "AAPL", last: "7", last_size: "1", trade: String(++trades) });

  const tw = client(t, node.url(), { token: () => token, allowDelayed: true });
  const shown = {};
  const follow = (name, source, priceOf) => source.subscribe(({ value, delay = null }) => { shown[name] = [value && priceOf(value), delay]; });
  follow("ticker", tw.ticker("AAPL"), (quote) => quote.symbol === "AAPL" && quote.last);
  follow("trades", tw.trades("AAPL"), (all) => all[0]?.price);
  follow("bars", tw.bars("AAPL", "1m", { price: "trade" }), (bars) => bars.at(-1)?.close);
  const program = python(t, new URL("versions-reader.py", import.meta.url).pathname, node.url(), token);

  // A stream of trades in Python has only those after its join.
  const expect = (delay) => same("the values", async () => {
    await trade();
    return [shown, JSON.parse(program.lines.at(-1) ?? "null")];
  }, Array(2).fill({ ticker: ["7", delay], trades: ["7", delay], bars: ["7", delay] }));
  await expect(1);
  for (const [renewed, delay] of [[entitledTo("NASDAQ"), null], [entitledTo(), 1]]) {
    token = renewed;
    program.stdin.write(`${renewed}\n`);
    await expect(delay);
  }

  await reaches(tw.follow("top:movers", "movers"), "live", ({ copy }) => copy === "top:movers:delayed");
  assert.equal((await tw.history("AAPL", "1m", { price: "trade" })).at(-1).delay, 1);
  const { name, data_status: status } = await tw.request("/udf/symbols", { symbol: "AAPL" });
  assert.deepEqual([name, status], ["AAPL", "delayed_streaming"]);
  const frame = `import tickwire\nprint(tickwire.read_bars("${node.url()}", "AAPL", allow_delayed=True).attrs["delay"])`;
  assert.deepEqual(await python(t, "-c", frame).ended(), ["1"]);
});

test("a halt from the Python publisher reaches tickers and rows, and outlasts new prices", async (t) => {
  const node = await startNode(t, `[market]\n${PATIENT}`);
  await node.publish(quote("1"));
  const readers = inBoth(t, node.url(), "", "AAPL");
  const publisher = readers[1];
  await shows(readers, everywhere(live("1")));
  publisher.run("halt");
  await shows(readers, everywhere(["stale", "1", "", ""]));
  publisher.run("halt", "LUDP");
  await shows(readers, everywhere(["stale", "1", "", "LUDP"]));
  await node.publish(quote("2"));
  readers.push(...inBoth(t, node.url(), "", "AAPL"));
  await shows(readers, everywhere(["stale", "2", "", "LUDP"]));
  publisher.run("resume");
  await shows(readers, everywhere(live("2")));
});

test("a row without a quote shows the start and the end of a halt", async (t) => {
  const node = await startNode(t, "");
  const list = watchlist(client(t, node.url()), ["NEW"], ["bid", "halt"]);
  await node.publish({ symbol: "NEW", status: "halted", reason: "IPO1" });
  await reaches(list, "stale", ({ value }) => value.NEW.value?.halt === "IPO1");
  await node.publish({ symbol: "NEW", status: "trading" });
  await reaches(list, "stale", ({ value }) => value.NEW.value.halt === undefined);
});

for (const transport of ["WebSockets", "long polling"]) {
  test(`with a limit of one session, two clients on ${transport} change places only when asked`, async (t) => {
    const node = await startNode(t, `[market]\n${PATIENT}[sessions]\nlimit = 1\ncount = "connections"\n`);
    const url = transport === "WebSockets" ? node.url() : (await blockWebSockets(t, node)).url;
    await node.publish(quote("1"));
    const first = inTypeScript(t, url, tokenOf("ann"), "AAPL");
    await shows([first], everywhere(live("1")));
    const second = inPython(t, url, tokenOf("ann"), "AAPL");
    for (const [loser, winner, bid] of [[first, second, "2"], [second, first, "3"]]) {
      await shows([loser], everywhere(REFUSED));
      loser.run("subscribe");
      await shows([loser], { ...everywhere(REFUSED), later: REFUSED });
      await node.publish(quote(bid));
      await same("the winner's price", () => winner.read().ticker, live(bid));
      for (const end = Date.now() + QUIET_MS; Date.now() < end; await sleep(20)) assert.deepEqual(loser.read().ticker, REFUSED);
      loser.run("reconnect");
      await shows([loser], { ...everywhere(live(bid)), later: live(bid) });
    }
  });
}

test("after a change of the network, each package replaces its own connection, even if connections are counted", async (t) => {
  const node = await startNode(t, (data) => `[market]\n${PATIENT}[sessions]\nlimit = 2\non_limit = "refuse_newest"\npath = "${data}/sessions"\n`);
  const network = await startNetwork(t, node);
  await node.publish(quote("1"));
  const readers = inBoth(t, network.url(""), tokenOf("ann"), "AAPL");
  await shows(readers, everywhere(live("1")));

  network.change();
  await same("the ends", () => logged(node, "session ended").map(({ reason }) => reason), ["replaced", "replaced"]);
  await node.publish(quote("2"));
  await shows(readers, everywhere(live("2")));
});

test("a token that expires during long polling is not taken for the session limit", async (t) => {
  const node = await startNode(t, `[market]\n${PATIENT}`);
  const { url } = await blockWebSockets(t, node);
  const tw = client(t, url, { token: tokenOf("ann", { exp: Date.now() / 1000 + 4 }) });
  await reaches(tw.ticker("AAPL"), "refused", ({ error }) => error.code === "token_expired");
});
