/** Turns the cells of a watchlist's row into a value. */

import type { Cells } from "./list.js";
import type { Quote } from "./wire.js";

/** A changed row ends with its last changed field, so those that change most often are first. */
export const QUOTE_FIELDS = ["seq", "ts", "bid", "ask", "bid_size", "ask_size", "last", "last_size", "last_ts", "crossed", "source", "epoch"];

/** Those of the fields that have a value. */
export function pick(cells: Cells, fields: readonly string[]): Cells {
  const picked: Cells = {};
  for (const field of fields) if ((cells[field] ?? null) !== null) picked[field] = cells[field];
  return picked;
}

/** The quote as its ticker would have sent it. */
export function toQuote(cells: Cells, before: Quote | undefined): Quote | undefined {
  const halt = typeof cells.halt === "string" && { halt: { reason: cells.halt } };
  const quote = { symbol: cells.symbol, ...pick(cells, [...QUOTE_FIELDS, "delay"]), ...halt } as Quote;
  if (!quote.epoch) return;
  // A delayed copy numbers its updates independently of its original.
  const n = before?.epoch === quote.epoch && before.delay === quote.delay ? quote.seq - before.seq : 1;
  if (n === 0 && before?.halt?.reason === quote.halt?.reason) return before;
  return n > 1 ? { ...quote, n } : quote;
}
