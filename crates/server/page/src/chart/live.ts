/** Follows the newest bars of a symbol. */

import type { Channel } from "phoenix";
import { parseBar, parseBars, type Bar, type Interval, type Price } from "./bars";

/** How often to ask for the newest bars if the server has no channel for them. */
const POLL_MS = 2000;

export interface BarSource {
  /** A channel that is not joined yet. */
  channel(topic: string, params: object): Channel;
  /** Reads the newest bars. */
  newest(): Promise<readonly Bar[]>;
}

/** The bars of one length and one price. */
export interface Series {
  readonly symbol: string;
  readonly interval: Interval;
  readonly price: Price;
}

/**
 * Calls `changed` with new and changed bars until the returned function is called. The reply to each join has the newest
 * bars, so nothing is missed after a reconnect.
 */
export function followBars(
  source: BarSource,
  { symbol, interval, price }: Series,
  changed: (bars: readonly Bar[]) => void,
): () => void {
  const channel = source.channel(`bars:${symbol}:${interval}:${price}`, {});
  let timer: ReturnType<typeof setTimeout> | undefined;
  let ended = false;

  const poll = async (): Promise<void> => {
    // A request that fails is repeated with the next one.
    const bars = await source.newest().catch(() => []);
    if (ended) return;
    changed(bars);
    timer = setTimeout(() => void poll(), POLL_MS);
  };

  for (const event of ["bar_update", "bar"]) {
    channel.on(event, (payload: unknown) => {
      const bar = parseBar(payload);
      if (bar !== null && !ended) changed([bar]);
    });
  }
  channel
    .join()
    .receive("ok", (reply: unknown) => {
      if (!ended) changed(parseBars(reply));
    })
    .receive("error", () => {
      channel.leave();
      if (!ended && timer === undefined) void poll();
    });

  return () => {
    ended = true;
    clearTimeout(timer);
    channel.leave();
  };
}
