/** Bars as the chart needs them: numbers, in the order of time. Times are seconds since 1970. */

import type { Interval } from "./choices";

export * from "./choices";

/** The length of each interval in seconds. */
export const SECONDS: Readonly<Record<Interval, number>> = {
  "1s": 1,
  "5s": 5,
  "1m": 60,
  "5m": 300,
  "15m": 900,
  "1h": 3600,
  "1d": 86_400,
};

/** The sums of some trades. */
export interface Traded {
  readonly volume: number;
  /** The sum of price times size. It is `NaN` if an imported bar has none, and so is each sum with that bar. */
  readonly turnover: number;
}

export interface Bar {
  readonly time: number;
  readonly open: number;
  readonly high: number;
  readonly low: number;
  readonly close: number;
  /** The number of quotes or trades. */
  readonly count: number;
  /** Whether quotes may be missing. */
  readonly gap: boolean;
  /** Only bars of trades have it. */
  readonly traded?: Traded;
}

/** How many places without a candle show a pause. More would fill the chart with nights and weekends. */
const PAUSE_PLACES = 3;

/** The times of the places that are left empty between two bars, if there were no quotes between them. */
export function pause(before: Bar, after: Bar, interval: Interval): number[] {
  // Days without trading are usual, so they are left out.
  if (interval === "1d") return [];
  const length = SECONDS[interval];
  const missing = Math.round((after.time - before.time) / length) - 1;
  const places = Math.max(0, Math.min(missing, PAUSE_PLACES));
  return Array.from({ length: places }, (_, index) => before.time + (index + 1) * length);
}

/** Combines two lists. If both have a bar of the same time, the one of `newer` wins. */
export function merge(older: readonly Bar[], newer: readonly Bar[]): Bar[] {
  const byTime = new Map([...older, ...newer].map((bar) => [bar.time, bar]));
  return [...byTime.values()].sort((one, other) => one.time - other.time);
}

type Fields = Readonly<Record<string, unknown>>;

/** Parses a bar of a `bars` channel, whose prices are decimal strings and whose times are microseconds. */
export function parseBar(payload: unknown): Bar | null {
  if (typeof payload !== "object" || payload === null) return null;
  const { start, open, high, low, close, count, gap, volume, turnover, trades } = payload as Fields;
  const prices = [open, high, low, close].map((price) => (typeof price === "string" ? Number(price) : Number.NaN));
  if (typeof start !== "number" || !prices.every(Number.isFinite)) return null;
  return {
    time: Math.floor(start / 1_000_000),
    open: prices[0]!,
    high: prices[1]!,
    low: prices[2]!,
    close: prices[3]!,
    count: Number(trades ?? count ?? 0),
    gap: gap === true,
    ...(typeof volume === "string" && { traded: { volume: Number(volume), turnover: Number(turnover ?? Number.NaN) } }),
  };
}
