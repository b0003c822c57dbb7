// Reads computed symbols from nodes and from `tickwire logic test`.
import assert from "node:assert/strict";
import { fileWith, get, tickwire, until } from "../../support/js/harness.mjs";

/** The bars of the mid price, each as `[start, open, high, low, close, count]` in numbers. */
export async function barsOf(node, symbol, interval) {
  const { bars = [] } = await get(node, `/v1/bars/${symbol}?interval=${interval}&limit=10000`);
  return bars.map(({ start, open, high, low, close, count }) => [start, open, high, low, close, count].map(Number));
}

/** Waits until the quote of a symbol has these fields, and returns it. */
export async function shows(node, symbol, fields) {
  let quote;
  await until(`${symbol} with ${JSON.stringify(fields)}`, async () => {
    quote = await get(node, `/v1/quotes/${symbol}`);
    return Object.entries(fields).every(([name, value]) => quote[name] === value);
  }, [node]);
  return quote;
}

/** Waits until a node says that it follows an input without a price. */
export function awaitsInput(nodes, symbol) {
  return until(`the notice about ${symbol}`, () => nodes.some((node) => node.log.includes(`because ${symbol} has no price`)), nodes);
}

/** The quotes that `logic test` computes from these records, each with the time of its call. */
export async function computedOffline(source, records) {
  const columns = [...new Set(records.flatMap(Object.keys))];
  const recording = fileWith("records.csv", [columns, ...records.map((record) => columns.map((name) => record[name]))].join("\n"));
  const args = ["logic", "test", fileWith("formulas.luau", source), "--quotes", recording, "--call-time", "1s"];
  const { code, stdout, stderr } = await tickwire(args, { maxBuffer: 1 << 28, timeout: 0 });
  assert.equal(code, 0, stderr);
  return stdout.split("\n").filter(Boolean).map((line) => JSON.parse(line)).map(({ now, answer: [quote] }) => ({ ...quote, ts: now }));
}
