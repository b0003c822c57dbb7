/** The figures that a row shows for a symbol: its last price, its change and its volume. */

import { subtract } from "./decimal";
import { middle, shownState, type Ticker } from "./quotes";

/**
 * The price of the last trade, if the symbol has one. When no prices arrive or the market is closed, it is that of the
 * trading day, because trades after the closing auction do not change the close.
 */
export function lastTrade(ticker: Ticker): string | undefined {
  const { day } = ticker.stats;
  const ofDay = day?.isTraded === true ? day.last : undefined;
  const newest = ticker.quote?.last;
  return shownState(ticker) === "ok" ? (newest ?? ofDay) : (ofDay ?? newest);
}

/** The mid price, chosen like `lastTrade`. */
export function lastMid(ticker: Ticker): number | null {
  const { day } = ticker.stats;
  const newest = middle(ticker.quote);
  return day !== undefined && (newest === null || shownState(ticker) === "closed") ? Number(day.last) : newest;
}

export interface Change {
  readonly percent: number | null;
  /** The difference of the prices. Only a day of trades has it. */
  readonly amount?: string;
  readonly explanation: string;
}

function percentOf(before: number | null, now: number | null): number | null {
  return now === null || before === null || before === 0 ? null : ((now - before) / Math.abs(before)) * 100;
}

/** The change of the trading day. Without one, it is that of 24 hours, or else since the first price that this page received. */
export function changeOf({ stats: { day, rolling, gap }, quote, firstMid }: Ticker): Change {
  const range = day ?? rolling;
  if (range === undefined) return { percent: percentOf(firstMid, middle(quote)), explanation: "Since this page was opened" };
  const prices = `open ${range.open}, high ${range.high}, low ${range.low}${gap === true ? ". Some quotes may be missing" : ""}`;
  if (day === undefined) return { percent: percentOf(Number(range.open), middle(quote)), explanation: `Last 24 hours: ${prices}` };
  const before = day.previousClose ?? day.open;
  const base = day.previousClose === undefined ? "no previous close, so since the" : `previous close ${before},`;
  return {
    percent: percentOf(Number(before), Number(day.last)),
    ...(day.isTraded && { amount: subtract(day.last, before) }),
    explanation: `${day.date}: ${base} ${prices}`,
  };
}
