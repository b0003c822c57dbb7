/** The fields that the page asks of a watchlist, and how a row of them changes a ticker. */

import type { LiveState } from "@tickwire/client";
import { parseStats, type Fields } from "./protocol";
import { withChange, type QuoteChange, type Ticker } from "./quotes";

/** A message ends with the last field that has changed, so those that change most often come first. */
export const FIELDS = [
  "seq", "ts", "bid", "ask", "close", "last", "last_ts", "volume", "high", "low", "open", "previous_close", "date", "gap", "market_open", "source", "epoch",
  "halt",
] as const;

/** `before` is the previous state of the row, unless it has just come into view. */
export function withRow(ticker: Ticker, { value = {}, status }: LiveState<Fields>, before: LiveState<Fields> | undefined, nowMs: number): Ticker {
  const isStale = status !== "live";
  // Rows have no age. A quote is new if it follows a live one, or if the feed recovers with it.
  const isNew = !isStale && (before?.status === "live" ? before.value?.seq !== value.seq : before?.status === "stale" && before.error === undefined);
  const quote = (value.seq === undefined ? null : value) as QuoteChange["quote"];
  const { day, gap = false } = parseStats({ day: { ...value, last: value.close, price: value.volume && "trade" } });
  return {
    ...withChange(ticker, { quote, isStale, ...(isNew && { ageMs: 0 }) }, nowMs),
    stats: { ...ticker.stats, day: day ?? ticker.stats.day, gap },
    simulated: value.source === "simulated",
    // Without a quote, the row keeps its old price, and so its old delay.
    delay: (value.delay as number | undefined) ?? (quote ? undefined : ticker.delay),
    halt: value.halt as string | undefined,
  };
}

/** Whether something may have changed that only a listing tells: the trading hours, a split, the copy to read, or the age of a quote that was out of view. */
export function needsListing({ stats, quote, delay }: Ticker, next: Ticker, row: Fields, isFirst: boolean): boolean {
  const hasMissedQuote = isFirst && JSON.stringify(quote) !== JSON.stringify(next.quote ?? {});
  return hasMissedQuote || next.delay !== delay || (row.market_open ?? stats.hours?.isOpen) !== stats.hours?.isOpen || next.stats.day?.date !== stats.day?.date;
}
