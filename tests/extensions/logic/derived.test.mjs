// Computed symbols on three nodes: their order, their peaks and their freshness.
import assert from "node:assert/strict";
import { test } from "node:test";
import { GENEROUS, PUBLISH_KEY, formCluster, get, logged, metric, operate, push, startNode, startNodes, temporaryFolder, until } from "../../support/js/harness.mjs";
import { connect } from "../../support/js/phoenix.mjs";
import { awaitsInput, barsOf, computedOffline, shows } from "./derived.mjs";

const NOON_US = Date.UTC(2024, 4, 8, 12) * 1000;

/** A script from `{ SYMBOL: [inputs, price] }`. The inputs are `a` and `b`, and the price is both bid and ask. */
function script(formulas) {
  const entry = ([symbol, [from, price]]) => `${symbol} = { from = string.split("${from}", " "), value = function(a, b) return {bid = ${price}, ask = ${price}} end }`;
  return `return { derive = { ${Object.entries(formulas).map(entry).join(",\n")} } }`;
}

const quote = (symbol, price, second) => ({ symbol, bid: price, ask: price, ts: second && NOON_US + second * 1e6 });
const trade = (symbol, id, last, more) => ({ symbol, trade: id, last, last_size: 1, ts: NOON_US + id * 1e6, ...more });
const bidsOf = (quotes, symbol) => quotes.filter((it) => it.symbol === symbol).map(({ bid }) => Number(bid));
const quotesInBars = async (node, symbol) => (await barsOf(node, symbol, "1d")).reduce((sum, bar) => sum + bar[5], 0);
const calls = (node, name, outcome) => metric(node, "tickwire_logic_calls_total", { script: name, outcome });

/** Checks the prices of a symbol whose inputs change at whole seconds. Each price has a bar. */
async function assertPrices(node, symbol, prices) {
  await until(`the bars of ${symbol}`, async () => (await quotesInBars(node, symbol)) >= prices.length, [node]);
  assert.deepEqual((await barsOf(node, symbol, "1s")).map((bar) => bar.slice(1)), prices.map((price) => [price, price, price, price, 1]));
}

test("computed symbols", { concurrency: true }, async (t) => {
  await Promise.all([
    t.test("have right values", { concurrency: true }, values),
    t.test("age with their inputs", ageing),
    t.test("stay old after a restart", restart),
    t.test("have a gap after a time in which no node has computed them", pause),
  ]);
});

async function values(t) {
  const nodes = await startNodes(t, 3, `${GENEROUS}input_wait = "1s"\n[market]\nstale_after = "1h"\n`);
  const [n1, n2, n3] = nodes;
  const cases = {
    async "a diamond across two scripts sees every peak, and combines only values of one quote"() {
      const sides = { HALF: ["GOLD", "a.bid:div(2, 1)"], TWICE: ["GOLD", "a.bid * 2"] };
      const tips = { FOUR: ["TWICE HALF", "a.bid:div(b.bid, 2)"], TWO: ["GOLD HALF", "a.bid:div(b.bid, 2)"] };
      await push(n1, "tips", script(tips));
      await push(n2, "sides", script(sides));
      const quotes = [100, 120, 90, 101].map((price, index) => quote("GOLD", price, index + 1));
      await n3.publish(quotes[0]);
      await Promise.all([shows(n1, "FOUR", { bid: "4.00" }), shows(n1, "TWICE", { bid: "200" })]);
      await n3.publish(...quotes.slice(1));
      const offline = await computedOffline(script({ ...sides, ...tips }), quotes);
      for (const [symbol, prices] of Object.entries({ TWICE: [200, 240, 180, 202], TWO: [2, 2, 2, 2], FOUR: [4, 4, 4, 4] })) {
        assert.deepEqual(bidsOf(offline, symbol), prices);
        await assertPrices(n2, symbol, prices);
      }
    },

    async "the hook quote gets the peaks of the trades of one request"() {
      await push(n1, "peaks", 'return { symbols = {"PEAK"}, quote = function(it) log(`{it.low} {it.high} {it.last}`) end }');
      await n2.publish(trade("PEAK", 1, 100), trade("PEAK", 2, 120), trade("PEAK", 3, 500, { effect: "volume" }), trade("PEAK", 4, 101));
      const lines = () => nodes.flatMap((node) => logged(node, "a script has logged a line"));
      await until("the call", () => lines().length > 0, nodes);
      assert.match(lines()[0].line, /100 120 101/);
    },

    async "inputs with only trades count with each last price, also after a cancellation"() {
      const source = script({ BASKET: ["ACME BOLT", "a.last + b.last"] });
      await push(n1, "basket", source);
      await awaitsInput(nodes, "ACME");
      const ignored = [trade("ACME", 3, 120), trade("ACME", 5, 500, { effect: "volume" }), trade("ACME", 0, 700)];
      const trades = [trade("ACME", 1, 100), trade("BOLT", 2, 10), trade("ACME", 3, 120), trade("BOLT", 4, 20), ...ignored, trade("ACME", 6, 101)];
      await n2.publish(...trades);
      await assertPrices(n3, "BASKET", [110, 130, 140, 121]);
      const cancellation = trade("ACME", 6, undefined, { action: "cancel" });
      await n1.publish(cancellation);
      await shows(n3, "BASKET", { bid: "140", status: "ok" });
      assert.deepEqual(bidsOf(await computedOffline(source, [...trades, cancellation]), "BASKET"), [110, 130, 140, 121, 140]);

      await push(n1, "basket", script({ BASKET: ["ACME BOLT", "a.lats + b.last"] }));
      await until("the failure of a mistyped version", async () => (await Promise.all(nodes.map((node) => calls(node, "basket", "failed")))).some(Boolean), nodes);
    },

    async "a formula that needs a bid waits for it without a failure, and says so"() {
      await push(n1, "bids", script({ BIDS: ["LATE", "(a.bid or 1) * 2"] }));
      await n1.publish(trade("LATE", 1, 100));
      await until("the reason", async () => (await operate(n2, "observe", "logic", "--json")).stdout.includes("BIDS is not computed while LATE lacks bid or ask"), nodes);
      await n1.publish(quote("LATE", 7, 2));
      await shows(n2, "BIDS", { bid: "14" });
      for (const node of nodes) assert.equal(await calls(node, "bids", "failed"), 0);
    },

    async "a change that arrives after a newer one was computed is counted"() {
      await push(n1, "late", script({ BOTH: ["NEAR FAR", "a.bid + b.bid"] }));
      await awaitsInput(nodes, "NEAR");
      await n1.publish(quote("NEAR", 10, 3), quote("FAR", 1, 1));
      await shows(n2, "BOTH", { bid: "11" });
      await n1.publish(quote("FAR", 2, 2), quote("FAR", 3, 4));
      await shows(n2, "BOTH", { bid: "13" });
      const counts = await Promise.all(nodes.map((node) => metric(node, "tickwire_logic_late_inputs_total", { script: "late" })));
      assert.deepEqual(counts.sort(), [0, 0, 1]);
    },

    async "with optional_sides, an absent bid is nil"() {
      const source = script({ ANY: ["THIN", "a.bid or a.last"] }).replace("derive", "optional_sides = true, derive");
      assert.deepEqual(bidsOf(await computedOffline(source, [trade("THIN", 1, 100), quote("THIN", 7, 2)]), "ANY"), [100, 7]);
    },

    async "a deleted input makes a chain stale until it returns"() {
      await push(n1, "chain", script({ SUM: ["GONE STAYS", "a.bid + b.bid"], NEXT: ["SUM", "a.bid + 1"] }));
      await n1.publish(quote("GONE", 1, 1), quote("STAYS", 10, 1));
      await shows(n2, "NEXT", { bid: "12", status: "ok" });
      await fetch(n3.url("/v1/quotes/GONE"), { method: "DELETE", headers: { authorization: `Bearer ${PUBLISH_KEY}` } });
      await shows(n2, "NEXT", { bid: "12", status: "stale" });
      await n1.publish(quote("STAYS", 20, 2));
      await n1.publish(quote("GONE", 2, 3));
      await shows(n2, "NEXT", { bid: "23", status: "ok" });
      await assertPrices(n3, "NEXT", [12, 23]);
    },

    async "a large formula can change its arguments"() {
      const from = Array.from({ length: 20 }, (_, index) => `PART${index}`);
      const source = `return { derive = { ALL = { from = string.split("${from}", ","), value = function(first, second)
        first.bid += second.bid
        return first
      end } } }`;
      const offline = await computedOffline(source, [...from.map((symbol) => quote(symbol, 1, 1)), quote("PART1", 5, 2), quote("PART1", 3, 3)]);
      assert.deepEqual(bidsOf(offline, "ALL"), [2, 6, 4]);
    },
  };
  await Promise.all(Object.entries(cases).map(([name, run]) => t.test(name, run)));
  await t.test("an input that returns nil keeps its published value after a takeover", () => takeover(nodes));
}

async function takeover(nodes) {
  await push(nodes[0], "band", `return { derive = {
    BAND = { from = {"RAW"}, value = function(raw) return if raw.bid < decimal(100) then {bid = raw.bid, ask = raw.ask} else nil end },
    TOTAL = { from = {"BAND", "FEE"}, value = function(band, fee) return {bid = band.bid + fee.bid, ask = band.ask + fee.ask} end },
  } }`);
  await awaitsInput(nodes, "RAW");
  await nodes[0].publish(quote("RAW", 50, 1), quote("RAW", 500, 2), quote("FEE", 1, 3));
  await shows(nodes[0], "TOTAL", { bid: "51" });
  const counts = await Promise.all(nodes.map((node) => calls(node, "band", "ok")));
  const [stopped] = nodes.splice(counts.findIndex(Boolean), 1);
  await stopped.down("SIGTERM");
  await formCluster(nodes);
  await until("a quote after the stop", () => nodes[0].publish(quote("FEE", 2, 4)).then(() => true), nodes);
  await shows(nodes[1], "TOTAL", { bid: "52" });
}

/** Publishes quotes again and again, until a symbol is live with this bid. */
function keepLive(node, quotes, symbol, bid) {
  return until(`a live ${symbol}`, async () => {
    await node.publish(...quotes);
    const latest = await get(node, `/v1/quotes/${symbol}`);
    return latest.bid === bid && latest.status === "ok";
  }, [node]);
}

async function ageing(t) {
  const nodes = await startNodes(t, 3, `${GENEROUS}[market]\nstale_after = "2s"\n`);
  const [n1, n2, n3] = nodes;
  const highOf = async (node) => Math.max(...(await barsOf(node, "SUM", "1d")).map((bar) => bar[2]));
  await push(n1, "sum", script({ SUM: ["SLOW FAST", "a.bid + b.bid"] }));
  await keepLive(n1, [quote("SLOW", 1), quote("FAST", 10)], "SUM", "11");

  await shows(n1, "SLOW", { status: "stale" });
  const ticker = await connect(t, n3).join("ticker:SUM");
  await n2.publish(quote("FAST", 20));
  const { status, age_us } = await shows(n3, "SUM", { bid: "21" });
  assert.ok(status === "stale" && age_us >= 1e6, `${status} and ${age_us} µs old`);

  await push(n2, "sum", script({ SUM: ["SLOW FAST", "a.bid + b.bid + 100"] }));
  assert.equal((await shows(n3, "SUM", { bid: "121" })).status, "stale");
  assert.deepEqual(ticker.of("status").filter(({ state }) => state === "ok"), []);
  assert.equal(await highOf(n3), 11);

  const counts = await Promise.all(nodes.map((node) => calls(node, "sum", "ok")));
  const [killed] = nodes.splice(counts.findIndex(Boolean), 1);
  await killed.down("SIGKILL");
  await formCluster(nodes);
  await until("a quote after the crash", () => nodes[0].publish(quote("FAST", 30)).then(() => true), nodes);
  assert.equal((await shows(nodes[1], "SUM", { bid: "131" })).status, "stale");
  await keepLive(nodes[0], [quote("SLOW", 2), quote("FAST", 30)], "SUM", "132");
}

async function restart(t) {
  const node = await startNode(t, `${GENEROUS}[market]\nstale_after = "2s"\n[store]\nkind = "embedded"\npath = "${temporaryFolder()}"\n`);
  await push(node, "twice", script({ TWICE: ["GOLD", "a.bid * 2"] }));
  await keepLive(node, [quote("GOLD", 1)], "TWICE", "2");
  await shows(node, "TWICE", { status: "stale" });
  const before = await quotesInBars(node, "TWICE");
  await node.restart();
  await formCluster([node]);
  await until("the first result", async () => (await metric(node, "tickwire_logic_effects_total", { outcome: "applied" })) > 0, [node]);
  const { status, seq } = await shows(node, "TWICE", { bid: "2" });
  assert.deepEqual([status, seq, await quotesInBars(node, "TWICE")], ["stale", 0, before]);
}

async function pause(t) {
  const node = await startNode(t, `${GENEROUS}[market]\nstale_after = "1h"\n`);
  const source = script({ TWICE: ["GOLD", "a.bid * 2"] });
  const hasGap = async () => (await get(node, "/v1/bars/TWICE?interval=1m")).bars[0].gap === true;
  await push(node, "twice", source);
  await node.publish(quote("GOLD", 1, 1));
  await assertPrices(node, "TWICE", [2]);
  assert.equal(await hasGap(), false);
  await operate(node, "logic", "remove", "twice");
  await until("the end of the computation", async () => (await metric(node, "tickwire_streams", { transport: "logic" })) === 0, [node]);
  await node.publish(quote("GOLD", 9, 2), quote("GOLD", 2, 3));
  await push(node, "twice", source);
  await assertPrices(node, "TWICE", [2, 4]);
  assert.equal(await hasGap(), true);
}
