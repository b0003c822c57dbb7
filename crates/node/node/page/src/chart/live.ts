/** Follows the newest bars of a symbol. */

import type { Tickwire } from "@tickwire/client";
import { isOverLimit } from "../session";
import { parseBar, SECONDS, type Bar, type Interval, type Price } from "./bars";

/** How often to ask for the newest bars if the server has no channel for them. */
const POLL_MS = 2000;

/** The number of bars in the reply to a join. */
const REPLY_BARS = 100;

export interface BarSource {
  readonly client: Tickwire;
  /** Reads the newest bars. */
  newest(): Promise<readonly Bar[]>;
  /** Reads the bars that begin in a range. */
  range(from: number, to: number): Promise<readonly Bar[]>;
}

export interface BarEvents {
  changed(bars: readonly Bar[]): void;
  /** Any bar may have changed or been removed. */
  outdated(): void;
}

/** The bars of one length and one price. */
export interface Series {
  readonly symbol: string;
  readonly interval: Interval;
  readonly price: Price;
  /** A time after the last split. Channels have the bars as they were traded, so earlier ones are read instead. */
  readonly adjustedUntil: number;
}

/** A time at which the day of the last split has begun in every zone. Announced splits do not count before their eve. */
export function endOfSplits(dates: readonly string[], now: number): number {
  const day = SECONDS["1d"];
  return Math.max(...dates.map((date) => Date.parse(date) / 1000).filter((time) => time < now + day)) + day / 2;
}

/** Reports new and changed bars until the returned function is called. */
export function followBars(source: BarSource, { symbol, interval, price, adjustedUntil }: Series, { changed, outdated }: BarEvents): () => void {
  const live = source.client.bars(symbol, interval, { price });
  let timer: ReturnType<typeof setTimeout> | undefined;
  let ended = false;
  let isPolling = false;
  let wasInterrupted = false;
  let isReading = false;
  const unread = new Set<number>();

  const readAdjusted = async (): Promise<void> => {
    isReading = true;
    while (unread.size > 0) {
      const request = source.range(Math.min(...unread), Math.max(...unread) + 1);
      unread.clear();
      const bars = await request.catch(() => null);
      if (ended) return;
      if (bars === null) outdated();
      else changed(bars);
    }
    isReading = false;
  };

  const receive = (bars: readonly Bar[]): void => {
    if (ended) return;
    // A bar must not overtake a request, whose older answer would replace it.
    if (!isReading && bars.every(({ time }) => time >= adjustedUntil)) return changed(bars);
    for (const { time } of bars) unread.add(time);
    if (!isReading) void readAdjusted();
  };

  const poll = async (): Promise<void> => {
    // A request that fails is repeated with the next one.
    const bars = await source.newest().catch(() => []);
    if (ended) return;
    if (isPolling) changed(bars);
    timer = isPolling ? setTimeout(() => void poll(), POLL_MS) : undefined;
  };

  // The first call can have bars from an earlier chart. The newest ones are enough, and the others may be outdated.
  let limit = REPLY_BARS;
  const stopBars = live.each((bars) => receive(bars.slice(-limit).map(parseBar).filter((bar) => bar !== null)), outdated, () => {});
  limit = Infinity;
  const stopStatus = live.subscribe(({ status, error }) => {
    // The reply does not tell of an import during the interruption.
    if (wasInterrupted && (status === "live" || status === "stale")) outdated();
    const isDisplaced = isOverLimit(error);
    wasInterrupted = status === "offline" || isDisplaced || (wasInterrupted && status === "connecting");
    isPolling = error !== undefined && !isDisplaced && error.code !== "connection_late" && (status === "refused" || status === "offline");
    if (isPolling) timer ??= setTimeout(() => void poll());
  });

  return () => {
    ended = true;
    clearTimeout(timer);
    stopBars();
    stopStatus();
  };
}
