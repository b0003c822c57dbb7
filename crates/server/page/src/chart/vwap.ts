/** The average price of a day's trades, weighted by their sizes (VWAP). Days begin at midnight UTC. */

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
export async function readDayStart(range: RangeReader, until: number): Promise<DayStart> {
  const read = (interval: Interval, from: number, to: number) => (from < to ? range(interval, from, to) : []);
  const middle = startOf("5m", until);
  const parts = await Promise.all([read("5m", startOf("1d", until), middle), read("1m", middle, until)]);
  return { ...parts.flat().reduce(add, NOTHING), until };
}

/** The VWAP at the end of each bar. It is `null` where the earlier trades of the day are unknown, or have no volume. */
export function vwaps(bars: readonly Bar[], interval: Interval, start: DayStart | null): (number | null)[] {
  const average = ({ volume, turnover }: Traded): number | null => (volume > 0 ? turnover / volume : null);
  // A daily bar has the whole day of its market.
  if (interval === "1d") return bars.map((bar) => average(add(NOTHING, bar)));
  if (start === null) return bars.map(() => null);
  let day = startOf("1d", start.until);
  let sum: Traded = start;
  return bars.map((bar) => {
    if (bar.time < start.until) return null;
    if (startOf("1d", bar.time) !== day) sum = NOTHING;
    day = startOf("1d", bar.time);
    sum = add(sum, bar);
    return average(sum);
  });
}
