/** Describes a bar in text, for the line above the chart and for screen readers. */

import { formatPercent, formatPrice, formatVolume, percentChange, withSign } from "../format";
import { UTC, type Zone } from "../zone";
import type { Bar, Interval } from "./bars";

/** The time of a bar, as precise as the interval needs. A day has the same date in all zones. */
export function formatTime(time: number, interval: Interval, zone: Zone): string {
  return interval === "1d" ? UTC.date(time) : zone.describe(time, interval.endsWith("s"));
}

export interface Legend {
  readonly time: string;
  readonly prices: readonly (readonly [name: string, price: string])[];
  readonly change: string;
  readonly direction: "up" | "down" | "flat";
  /** The volume and the VWAP of a bar of trades. */
  readonly figures: readonly (readonly [name: string, value: string])[];
  readonly note: string;
}

export function describeBar(bar: Bar, interval: Interval, places: number, vwap: number | null = null, zone = UTC): Legend {
  const { open, high, low, close, count, gap, traded } = bar;
  const names = { Open: open, High: high, Low: low, Close: close };
  const percent = percentChange(open, close);
  const change = percent === undefined ? withSign(formatPrice(close - open, places)) : formatPercent(percent);
  // A table of bars seldom has the number of trades. Live bars lack their turnover only at or below zero.
  const counted = Number.isNaN(traded?.turnover) && low > 0 ? "imported" : `${count} ${traded === undefined ? "quote" : "trade"}${count === 1 ? "" : "s"}`;
  return {
    time: formatTime(bar.time, interval, zone),
    prices: Object.entries(names).map(([name, price]) => [name, formatPrice(price, places)] as const),
    change,
    direction: change.startsWith("+") ? "up" : change.startsWith("−") ? "down" : "flat",
    figures: [
      ...(traded === undefined ? [] : [["Volume", formatVolume(traded.volume)] as const]),
      ...(vwap === null ? [] : [["VWAP", formatPrice(vwap, places)] as const]),
    ],
    note: gap ? `${counted}, some may be missing` : counted,
  };
}

/** The same as a sentence. */
export function readAloud({ time, prices, change, figures, note }: Legend): string {
  const named = (values: Legend["prices"]): string[] => values.map((pair) => pair.join(" "));
  return [time, ...named(prices), change, ...named(figures), note].join(", ");
}
