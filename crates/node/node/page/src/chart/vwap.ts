/** The average price of a day's trades, weighted by their sizes (VWAP). */

import { UTC, type Zone } from "../zone";
import { SECONDS, type Bar, type Interval, type Traded } from "./bars";

/** The sums of a day's trades before a time. The loaded bars often begin later than the day. */
export interface DayStart extends Traded {
  readonly until: number;
}

/** Reads the bars that begin in a range. */
export type RangeReader = (interval: Interval, from: number, to: number) => Promise<readonly Bar[]>;

const NOTHING: Traded = { volume: 0, turnover: 0 };

export function startOf(interval: Interval, time: number): number {
  return time - (time % SECONDS[interval]);
}

/** Gives the start of the trading day of a time. */
export type DayOf = (time: number) => number;

/** Days that begin `evening` seconds before the midnight of a zone. */
export function tradingDays(zone: Zone, evening: number): DayOf {
  return (time) => {
    const onClock = startOf("1d", zone.shift(time) + evening) - evening;
    const offsetAt = (at: number): number => zone.shift(at) - at;
    return onClock - offsetAt(onClock - offsetAt(onClock));
  };
}

export const UTC_DAYS = tradingDays(UTC, 0);

function add(sum: Traded, { traded = NOTHING }: Bar): Traded {
  return { volume: sum.volume + traded.volume, turnover: sum.turnover + traded.turnover };
}

/** The time from which these bars continue the sums of longer ones: the first whole minute, unless all are in one minute. */
export function firstWholeMinute(bars: readonly Bar[]): number {
  const first = bars[0]?.time ?? 0;
  const next = startOf("1m", first + SECONDS["1m"] - 1);
  return next <= (bars.at(-1)?.time ?? 0) ? next : startOf("1m", first);
}

/** Adds up the trades of a day before a whole minute. */
export async function readDayStart(range: RangeReader, until: number, dayOf = UTC_DAYS): Promise<DayStart> {
  const read = (interval: Interval, from: number, to: number) => (from < to ? range(interval, from, to) : []);
  const middle = startOf("5m", until);
  const parts = await Promise.all([read("5m", dayOf(until), middle), read("1m", middle, until)]);
  return { ...parts.flat().reduce(add, NOTHING), until };
}

/** The VWAP at the end of each bar. It is `null` where the earlier trades of the day are unknown, or have no volume or turnover. */
export function vwaps(bars: readonly Bar[], interval: Interval, start: DayStart | null, dayOf = UTC_DAYS): (number | null)[] {
  const average = ({ volume, turnover }: Traded): number | null => (volume > 0 && !Number.isNaN(turnover) ? turnover / volume : null);
  // A daily bar has the whole day of its market.
  if (interval === "1d") return bars.map((bar) => average(add(NOTHING, bar)));
  if (start === null) return bars.map(() => null);
  let day = dayOf(start.until);
  let sum: Traded = start;
  return bars.map((bar) => {
    if (bar.time < start.until) return null;
    const before = day;
    day = dayOf(bar.time);
    if (day !== before) sum = NOTHING;
    sum = add(sum, bar);
    return average(sum);
  });
}
