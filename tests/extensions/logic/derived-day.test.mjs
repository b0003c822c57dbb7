// Over a recorded day, three nodes and `logic test` compute the same cross rate and index as this file does with whole numbers.
//
// There is no recording of 500 symbols, so the ticks of gold go to 500 symbols in turn, with their times and prices. A debug build is too slow for
// all ticks, so the test takes every 16th of the currencies and every 256th of gold, and raises the limits.
// For an optimised build, CROSS_STEP=1 GOLD_STEP=1 takes all ticks, with the default settings.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { gunzipSync } from "node:zlib";
import { GENEROUS, fileWith, get, logged, metric, push, startNodes, tickwire, until } from "../../support/js/harness.mjs";
import { awaitsInput, barsOf, computedOffline, shows } from "./derived.mjs";

const GOLD_STEP = Number(process.env.GOLD_STEP ?? 256);
const CROSS_STEP = Number(process.env.CROSS_STEP ?? 16);
const SETTINGS = GOLD_STEP === 1 && CROSS_STEP === 1 ? "" : `${GENEROUS}input_wait = "2s"\n[market]\nstale_after = "1h"\n`;
const MIDNIGHT_US = Date.UTC(2014, 4, 8) * 1000;
const BAR_US = 5 * 60e6;
const BATCH = 2_000;
const MEMBERS = Array.from({ length: 500 }, (_, index) => `S${index + 1}`);

const CROSS = `return { derive = { EURNZD = { from = {"EURUSD", "NZDUSD"}, value = function(eur, nzd)
  return {bid = eur.bid:div(nzd.ask, 5), ask = eur.ask:div(nzd.bid, 5)}
end } } }`;

const INDEX = `return { derive = { INDEX = { from = string.split("${MEMBERS}", ","), value = function(...)
  local sum = decimal(0)
  for weight, member in {...} do sum += member.bid * weight end
  return {bid = sum, ask = sum}
end } } }`;

/** A price in units of its fifth digit. */
const units = (price) => Math.round(Number(price) * 1e5);

/** Rounds half to even. */
function quotient(dividend, divisor) {
  const rest = (dividend * 1e5) % divisor;
  const whole = (dividend * 1e5 - rest) / divisor;
  return whole + Number(2 * rest > divisor || (2 * rest === divisor && whole % 2 === 1));
}

function crossRate([eur, nzd]) {
  return [quotient(eur.bid, nzd.ask), quotient(eur.ask, nzd.bid)];
}

function weightedSum(members) {
  const sum = members.reduce((total, { bid }, index) => total + bid * (index + 1), 0);
  return [sum, sum];
}

function ticksOf(symbol) {
  const file = join(process.env.TICKWIRE_DATA, `fx-ticks/oanda-${symbol.toLowerCase()}-20140508-quote.csv.gz`);
  const rows = gunzipSync(readFileSync(file)).toString().trim().split(/\r?\n/).map((line) => line.split(","));
  return rows.map(([ms, bid, ask]) => ({ symbol, bid, ask, ts: MIDNIGHT_US + Math.round(Number(ms) * 1000) }));
}

/** `[ts, bid, ask]` after each moment. Ticks of different symbols with one time are one moment. */
function expectedValues(ticks, symbols, formula) {
  const moments = new Map();
  for (const tick of ticks) {
    let turn = 0;
    while (moments.get(`${tick.ts}/${turn}`)?.some(({ symbol }) => symbol === tick.symbol)) turn++;
    moments.set(`${tick.ts}/${turn}`, [...moments.get(`${tick.ts}/${turn}`) ?? [], tick]);
  }
  const newest = new Map();
  return [...moments.values()].flatMap((moment) => {
    for (const { symbol, bid, ask } of moment) newest.set(symbol, { bid: units(bid), ask: units(ask) });
    return newest.size < symbols.length ? [] : [[moment[0].ts, ...formula(symbols.map((symbol) => newest.get(symbol)))]];
  });
}

function expectedBars(values) {
  const intervals = new Map();
  for (const [ts, bid, ask] of values) {
    const start = ts - (ts % BAR_US);
    if (!intervals.has(start)) intervals.set(start, []);
    intervals.get(start).push((bid + ask) / 2e5);
  }
  return [...intervals].map(([start, mids]) => [start, mids[0], Math.max(...mids), Math.min(...mids), mids.at(-1), mids.length]);
}

/** Names the first difference, because a day is too long to print. */
function assertRows(actual, expected, what) {
  const index = expected.findIndex((row, at) => String(row) !== String(actual[at]));
  assert.deepEqual(actual[index], expected[index], `${what}, row ${index}: ${actual[index]} instead of ${expected[index]}`);
  assert.equal(actual.length, expected.length, what);
}

async function checkDay(t, nodes, { symbol, source, inputs, ticks, formula }) {
  const values = expectedValues(ticks, inputs, formula);
  const bars = expectedBars(values);
  assert.ok(bars.length > 200, `${bars.length} bars`);
  await push(nodes[0], symbol, source);
  await awaitsInput(nodes, inputs[0]);
  const computed = async () => (await get(nodes[1], `/v1/quotes/${symbol}`)).ts ?? 0;
  for (let start = 0, batch = 0; start < ticks.length; batch++) {
    let end = start + BATCH;
    while (end < ticks.length && ticks[end].ts === ticks[end - 1].ts) end++;
    await nodes[batch % nodes.length].publish(...ticks.slice(start, end));
    start = end;
  }
  const offline = await computedOffline(source, ticks);
  assertRows(offline.map(({ ts, bid, ask }) => [ts, units(bid), units(ask)]), values, "logic test");

  for (let done = 0; done < values.length; done += BATCH) {
    await until(`value ${done}`, async () => (await computed()) >= values[done][0], nodes);
  }
  await shows(nodes[2], symbol, offline.at(-1));
  for (const node of nodes) {
    assert.equal(await metric(node, "tickwire_dropped_total", { reason: "logic_inputs" }), 0, node.log);
    assert.deepEqual(logged(node, "a call of a script has failed"), []);
    const shown = await until("the last bar", () => barsOf(node, symbol, "5m").then((all) => String(all.at(-1)) === String(bars.at(-1)) && all), nodes);
    assertRows(shown, bars, `the bars at ${node.name}`);
  }
  t.diagnostic(`${symbol}: ${ticks.length} ticks, ${values.length} values, ${bars.length} bars`);
}

test("over a recorded day on three nodes", async (t) => {
  if (!process.env.TICKWIRE_DATA) return t.skip("TICKWIRE_DATA does not name the recorded data");
  const nodes = await startNodes(t, 3, SETTINGS);

  await t.test("a cross rate equals an independent computation", (t) => {
    const inputs = ["EURUSD", "NZDUSD"];
    const ticks = inputs.flatMap(ticksOf).filter((_, index) => index % CROSS_STEP === 0).sort((one, other) => one.ts - other.ts);
    return checkDay(t, nodes, { symbol: "EURNZD", source: CROSS, inputs, ticks, formula: crossRate });
  });

  await t.test("an index of 500 symbols equals an independent computation", (t) => {
    const gold = ticksOf("XAUUSD").filter((_, index) => index < MEMBERS.length || index % GOLD_STEP === 0);
    const ticks = gold.map((tick, index) => ({ ...tick, symbol: MEMBERS[index % MEMBERS.length] }));
    return checkDay(t, nodes, { symbol: "INDEX", source: INDEX, inputs: MEMBERS, ticks, formula: weightedSum });
  });
});

test("the time limit of an index grows with its inputs, and still ends an endless loop", async () => {
  const script = fileWith("endless.luau", INDEX.replace("local sum", "while true do end local sum"));
  const quotes = fileWith("members.csv", ["symbol,bid,ask,ts", ...MEMBERS.map((symbol) => `${symbol},1,2,${MIDNIGHT_US}`)].join("\n"));
  const { stdout, stderr } = await tickwire(["logic", "test", script, "--quotes", quotes]);
  assert.match(stdout + stderr, /used more than 100ms of processor time/);
});
