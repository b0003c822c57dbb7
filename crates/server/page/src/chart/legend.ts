/** Describes a bar in text, for the line above the chart and for screen readers. */

import { formatPercent, formatVolume } from "../format";
import type { Bar, Interval } from "./bars";

/** The time of a bar in UTC, as precise as the interval needs. */
export function formatTime(time: number, interval: Interval): string {
  const [date = "", clock = ""] = new Date(time * 1000).toISOString().split("T");
  return interval === "1d" ? date : `${date} ${clock.slice(0, interval.endsWith("s") ? 8 : 5)}`;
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

/** Rounds half up, like the chart. `toFixed` alone rounds the mid price 1.081815 down. */
function formatPrice(price: number, places: number): string {
  const scale = 10 ** places;
  return (Math.round(price * scale) / scale).toFixed(places);
}

export function describeBar(bar: Bar, interval: Interval, places: number, vwap: number | null = null): Legend {
  const { open, high, low, close, count, gap, traded } = bar;
  const names = { Open: open, High: high, Low: low, Close: close };
  const change = open === 0 ? "" : formatPercent((close / open - 1) * 100);
  const counted = `${count} ${traded === undefined ? "quote" : "trade"}${count === 1 ? "" : "s"}`;
  return {
    time: formatTime(bar.time, interval),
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
  return [`${time} UTC`, ...named(prices), change, ...named(figures), note].join(", ");
}
