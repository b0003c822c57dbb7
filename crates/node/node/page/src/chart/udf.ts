/** Reads the history of a symbol from `/udf`, TradingView's protocol for charts. Bars are adjusted for splits. */

import { RESOLUTIONS, type Tickwire } from "@tickwire/client";
import { INTERVALS, PRICES, type Bar, type Interval, type Price } from "./bars";

/** What a chart must know of a symbol before it draws. */
export interface SymbolInfo {
  /** The number of digits after the decimal point. */
  readonly places: number;
  /** The intervals for which the server has bars. */
  readonly intervals: readonly Interval[];
  /** The prices for which the server has bars. */
  readonly prices: readonly Price[];
  /** The price whose chart has both the imported past and the live bars. */
  readonly defaultPrice?: Price | undefined;
  /** How many seconds before midnight a trading day with a night session begins. */
  readonly evening: number;
}

/** The name under which the protocol has the bars of a price. */
export function seriesName(symbol: string, price: Price): string {
  return `${symbol}@${price}`;
}

type Fields = Readonly<Record<string, unknown>>;

export function parseHistory(body: Fields): Bar[] {
  if (body.s !== "ok") return [];
  const column = (name: string): readonly unknown[] => (Array.isArray(body[name]) ? (body[name] as unknown[]) : []);
  const [open, high, low, close, volume, gap] = ["o", "h", "l", "c", "v", "gap"].map(column);
  const [turnover, trades] = ["turnover", "trades"].map(column);
  // Bars of the mid price have the number of their quotes as the volume.
  const hasTrades = Array.isArray(body.trades);
  return column("t").map((time, index) => ({
    time: Number(time),
    open: Number(open?.[index]),
    high: Number(high?.[index]),
    low: Number(low?.[index]),
    close: Number(close?.[index]),
    count: Number((hasTrades ? trades : volume)?.[index] ?? 0),
    gap: gap?.[index] === true,
    ...(hasTrades && { traded: { volume: Number(volume?.[index]), turnover: Number(turnover?.[index] ?? Number.NaN) } }),
  }));
}

/** Reads sessions such as `1700-1600` or `2100-0230,0900-1500:23456`. */
function parseEvening(sessions: string): number {
  const evenings = sessions.split("|").map((group) => {
    const [, start = "", end = ""] = /^(\d{4})[^:]*(\d{4})/.exec(group) ?? [];
    const isOvernight = start > "1200" && start >= end && end !== "0000";
    return isOvernight ? (24 - Number(start.slice(0, 2))) * 3600 - Number(start.slice(2)) * 60 : 0;
  });
  return Math.max(...evenings);
}

export function parseSymbol(body: Fields): SymbolInfo {
  const names = Array.isArray(body.supported_resolutions) ? body.supported_resolutions : [];
  const scale = typeof body.pricescale === "number" ? body.pricescale : 1;
  return {
    places: Math.max(0, Math.round(Math.log10(scale))),
    intervals: INTERVALS.filter((interval) => names.includes(RESOLUTIONS[interval])),
    prices: PRICES.filter((price) => Array.isArray(body.prices) && body.prices.includes(price)),
    defaultPrice: PRICES.find((price) => price === body.default_price),
    evening: parseEvening(String(body.session)),
  };
}

export class Udf {
  private readonly client: Tickwire;

  constructor(client: Tickwire) {
    this.client = client;
  }

  async symbol(symbol: string, signal: AbortSignal): Promise<SymbolInfo> {
    return parseSymbol(await this.read("symbols", { symbol }, signal));
  }

  /** The `count` newest bars that begin before `to`, oldest first. The list is empty if there are no older ones. */
  async bars(symbol: string, interval: Interval, to: number, count: number, signal: AbortSignal): Promise<Bar[]> {
    const params = { symbol, resolution: RESOLUTIONS[interval], from: "0", to: String(to), countback: String(count) };
    return parseHistory(await this.read("history", { ...params, adjusted: "true" }, signal));
  }

  /** The bars that begin in a range, oldest first. It must be shorter than 5,000 bars. */
  async range(symbol: string, interval: Interval, from: number, to: number, signal: AbortSignal): Promise<Bar[]> {
    const params = { symbol, resolution: RESOLUTIONS[interval], from: String(from), to: String(to) };
    return parseHistory(await this.read("history", { ...params, adjusted: "true" }, signal));
  }

  private read(path: string, params: Readonly<Record<string, string>>, signal: AbortSignal): Promise<Fields> {
    return this.client.request(`/udf/${path}`, params, signal);
  }
}
