/** Follows the ranking of a tab: the movers, or the most active symbols. */

import type { Tickwire } from "@tickwire/client";
import type { Tab } from "./lists";
import { COPY_PREFIX, parseRanking } from "./protocol";
import { isOverLimit } from "./session";

export interface Ranking {
  readonly symbols: readonly string[];
  /** What to say if there are no symbols. */
  readonly note: string;
  /** Whether the order comes from delayed prices. */
  readonly isDelayed?: boolean;
}

/**
 * Calls `changed` with each new order, until the returned function is called. A user who may not read the real-time
 * ranking gets that of the delayed copies.
 */
export function followRanking(client: Tickwire, tab: Tab, changed: (ranking: Ranking) => void): () => void {
  const note = tab === "movers" ? "No symbol has moved today." : "No symbol has trades today.";
  // On a server's first day, no symbol has a previous close. Then the movers are those of 24 hours.
  const topics = tab === "movers" ? ["top:movers:day", "top:movers"] : ["top:active:day"];
  const leaves: (() => void)[] = [];

  const follow = (isDelayed: boolean): void => {
    const lists: string[][] = [];
    let hasFallenBack = false;
    for (const [index, topic] of topics.entries()) {
      const leave = client.follow(isDelayed ? `${topic}:delayed` : topic, tab).subscribe(({ value, status, error }) => {
        if (hasFallenBack || isOverLimit(error)) return;
        hasFallenBack = !isDelayed && error?.code === "unauthorized";
        if (hasFallenBack) return follow(true);
        if (status === "refused") return changed({ symbols: [], note: `The server refused this list: ${error?.code}` });
        if (value === undefined) return;

        lists[index] = parseRanking(value).map((symbol) => (isDelayed ? symbol.replace(COPY_PREFIX, "") : symbol));
        const [ofDay, rolling = []] = lists;
        if (ofDay !== undefined) changed({ symbols: ofDay.length > 0 ? ofDay : rolling, note, isDelayed });
      });
      leaves.push(leave);
    }
  };

  follow(false);
  return () => leaves.forEach((leave) => leave());
}
