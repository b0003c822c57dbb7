/** The figures that the page shows for a symbol: its last price, its change and the range of its day. */

import { isDecimal, shownScale, withScale } from "./decimal";
import { formatPercent, formatPrice, formatVolume, percentChange, withSign } from "./format";
import type { FeedState } from "./protocol";
import { middle, shownState, type Ticker } from "./quotes";

const MID_DIGITS = 10;

/** Exchanges show changes with two places. */
const CHANGE_PLACES = 2;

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
function lastMid(ticker: Ticker): number | null {
  const { day } = ticker.stats;
  const newest = middle(ticker.quote);
  return day !== undefined && (newest === null || shownState(ticker) === "closed") ? Number(day.last) : newest;
}

/** The prices between which a change is measured. */
export interface Change {
  readonly from: number | null;
  readonly to: number | null;
  readonly explanation: string;
}

/** The change of the trading day, or else that of 24 hours, or else that since the page's first price. */
export function changeOf({ stats: { day, rolling, gap }, quote, firstMid }: Ticker): Change {
  const range = day ?? rolling;
  if (range === undefined) return { from: firstMid, to: middle(quote), explanation: "Since this page was opened" };

  const doubt = gap === true ? ". Some quotes may be missing" : "";
  const prices = `open ${range.open}, high ${range.high}, low ${range.low}${doubt}`;
  if (!day) return { from: Number(range.open), to: middle(quote), explanation: `Last 24 hours: ${prices}` };

  const before = day.previousClose ?? day.open;
  const base = day.previousClose === undefined ? "no previous close, so since the" : `previous close ${before},`;
  return { from: Number(before), to: Number(day.last), explanation: `${day.date}: ${base} ${prices}` };
}

type Figure = "last" | "bid" | "ask" | "amount" | "percent" | "open" | "high" | "low" | "previous" | "volume";

/** What the row and the headline show, as text. */
export interface Figures extends Readonly<Partial<Record<Figure, string | undefined>>> {
  /** The time that the open, high and low cover. */
  readonly period: string | undefined;
  readonly direction: "up" | "down" | "flat";
  readonly state: FeedState;
  readonly explanation: string;
}

/** `scale` is the least number of decimal places of a price. */
export function figuresOf(ticker: Ticker, scale: number): Figures {
  const { day, rolling } = ticker.stats;
  const { bid, ask } = ticker.quote ?? {};
  const exact = (price: string | undefined): string | undefined => price && withScale(price, scale);
  const last = exact(lastTrade(ticker) ?? roundMid(ticker, scale));

  // Mid prices, and closes that were adjusted for a split, have more digits than the symbol's prices.
  const { from, to, explanation } = changeOf(ticker);
  const baseScale = day?.isTraded ? Math.min(shownScale(day.previousClose ?? day.open), CHANGE_PLACES) : 0;
  const places = Math.max(scale, baseScale, shownScale(last ?? "0"));
  const round = (price: string | number | undefined): string | undefined =>
    price === undefined ? undefined : formatPrice(Number(price), places);
  const ofRange = day?.isTraded ? exact : round;
  const range = day ?? rolling;

  const isKnown = from !== null && to !== null;
  // The amount is the difference of the prices as they are shown.
  const amount = isKnown ? Number(round(to)) - Number(round(from)) : 0;
  const percent = isKnown ? percentChange(from, to) : undefined;
  const sign = amount || Number(percent?.toFixed(CHANGE_PLACES));

  return {
    last,
    bid: exact(bid),
    ask: exact(ask),
    amount: isKnown ? withSign(amount.toFixed(places)) : undefined,
    percent: percent === undefined ? undefined : formatPercent(percent, CHANGE_PLACES),
    open: ofRange(range?.open),
    high: ofRange(range?.high),
    low: ofRange(range?.low),
    previous: round(day?.previousClose),
    volume: day?.volume && formatVolume(Number(day.volume)),
    period: day?.date ?? (rolling && "last 24 h"),
    direction: sign > 0 ? "up" : sign < 0 ? "down" : "flat",
    state: shownState(ticker),
    explanation,
  };
}

/** The published prices that a row shows or derives its last price from. */
export function pricesOf(ticker: Ticker): string[] {
  const { bid, ask } = ticker.quote ?? {};
  return [bid, ask, lastTrade(ticker) ?? bid ?? ticker.stats.day?.last].filter((price) => price !== undefined);
}

/** The mid price with the digits of the prices that it is made of. */
function roundMid(ticker: Ticker, scale: number): string | undefined {
  const mid = lastMid(ticker);
  if (mid === null) return undefined;
  const places = Math.max(scale, ...pricesOf(ticker).map(shownScale));
  // Prices with floating-point noise have no known digits.
  const rounded = places === 0 ? String(Number(mid.toPrecision(MID_DIGITS))) : formatPrice(mid, places);
  return isDecimal(rounded) ? rounded : undefined;
}
