/** Follows the views of one book. */

import type { Channel } from "phoenix";
import { parseView, type View } from "./view";

/** The levels on each side. */
export const DEPTH = 20;

/** People cannot read a faster ladder. */
const MAX_RATE = "250ms";

/** After these refusals, a later join can succeed. */
const TEMPORARY = new Set(["busy", "join timeout", "join crashed", "logic_unavailable", "owner_unreachable", "too_many_book_views"]);

export interface BookSource {
  /** A channel that is not joined yet. */
  channel(topic: string, params: object): Channel;
}

export interface BookEvents {
  changed(view: View): void;
  /** The last view is old. The channel joins again by itself. */
  interrupted(): void;
  /** The reader may not see this book, or the topic is not a book. Nothing follows. */
  ended(): void;
}

/** Reports views until the returned function is called. An empty step means single prices. */
export function followBook(source: BookSource, { symbol, step }: { symbol: string; step: string }, events: BookEvents): () => void {
  // With the depth in the name, the page does not appear among the members of a room `book:SYMBOL`.
  const channel = source.channel(`book:${symbol}@${DEPTH}${step && `@${step}`}`, { max_rate: MAX_RATE });
  let hasLeft = false;
  const leave = (): void => {
    if (hasLeft) return;
    hasLeft = true;
    channel.leave();
  };
  const end = (): void => {
    if (!hasLeft) events.ended();
    leave();
  };
  const interrupt = (): void => {
    if (!hasLeft) events.interrupted();
  };
  const receive = (payload: unknown): void => {
    if (hasLeft || channel.state !== "joined") return;
    const view = parseView(payload);
    if (view === null) end();
    else events.changed(view);
  };
  channel.on("book", receive);
  channel.onError(interrupt);
  channel.onClose(end);
  channel
    .join()
    .receive("ok", receive)
    .receive("timeout", interrupt)
    .receive("error", (reply?: { reason?: unknown }) => (TEMPORARY.has(String(reply?.reason)) ? interrupt() : end()));
  return leave;
}
