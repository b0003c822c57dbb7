/**
 * The bars of a chart: a part of the history without holes, which grows and moves as the user scrolls, and the newest
 * bars, which arrive live.
 */

import { merge, type Bar } from "./bars";

/** The most bars that are loaded. Beyond that, those at the other end are removed. */
export const LOADED_MAX = 10_000;

/** How many of the newest bars are kept while the user looks at older ones. */
const LIVE_MAX = 500;

/** What to draw after a change: nothing, the newest bar, or all bars. `behind`: bars are missing before the newest ones. */
export type Change = "none" | "newest" | "all" | "behind";

export class BarHistory {
  /** The loaded bars, oldest first. */
  bars: readonly Bar[];
  /** Whether the server may have bars before the loaded ones. */
  hasOlder = true;
  /** Whether bars are missing between the loaded ones and the newest. */
  hasNewer: boolean;
  private live: readonly Bar[] = [];

  constructor(bars: readonly Bar[], hasNewer: boolean) {
    this.bars = bars;
    this.hasNewer = hasNewer;
    if (!hasNewer) this.live = bars.slice(-LIVE_MAX);
  }

  /** The newest bar of the symbol, even if it is not among the loaded ones. It is unknown until the first change. */
  get newest(): Bar | undefined {
    return this.hasNewer ? this.live.at(-1) : this.bars.at(-1);
  }

  /** Adds the bars directly before the loaded ones. An empty list means that there are none. */
  addOlder(older: readonly Bar[]): void {
    this.hasOlder = older.length > 0;
    this.bars = merge(older, this.bars);
    if (this.bars.length <= LOADED_MAX) return;
    this.bars = this.bars.slice(0, LOADED_MAX);
    this.hasNewer = true;
  }

  /** Adds all bars between the loaded ones and the time `to`. */
  addNewer(newer: readonly Bar[], to: number): void {
    const first = this.live[0];
    this.hasNewer = first === undefined || to < first.time;
    this.bars = merge(this.bars, this.hasNewer ? newer : [...newer, ...this.live]);
    this.removeOldest();
  }

  /** Applies new or changed bars, which follow each other without a hole. */
  apply(changed: readonly Bar[]): Change {
    const first = changed[0];
    const newest = this.bars.at(-1);
    if (first === undefined) return "none";
    this.keepLive(changed, first);
    if (this.hasNewer) {
      const loaded = changed.filter((bar) => newest !== undefined && bar.time <= newest.time);
      if (loaded.length > 0) this.bars = merge(this.bars, loaded);
      return loaded.length > 0 ? "all" : "none";
    }
    // After a long interruption, the newest bars do not reach back to the loaded ones.
    if (changed.length > 1 && newest !== undefined && first.time > newest.time) {
      this.hasNewer = true;
      return "behind";
    }
    const isNewest = changed.length === 1 && newest !== undefined && first.time >= newest.time;
    if (isNewest) this.bars = [...(first.time === newest.time ? this.bars.slice(0, -1) : this.bars), first];
    else this.bars = merge(this.bars, changed);
    return this.removeOldest() || !isNewest ? "all" : "newest";
  }

  private keepLive(changed: readonly Bar[], first: Bar): void {
    const [oldest, newest] = [this.live[0], this.live.at(-1)];
    const follows = newest !== undefined && (changed.length === 1 || first.time <= newest.time);
    if (!follows) this.live = changed;
    // A late quote can change a bar that is much older.
    else if (changed.length > 1 || first.time >= oldest!.time) this.live = merge(this.live, changed).slice(-LIVE_MAX);
  }

  private removeOldest(): boolean {
    // Removing many at once is cheaper than removing one with each new bar.
    if (this.bars.length <= LOADED_MAX * 1.1) return false;
    this.bars = this.bars.slice(-LOADED_MAX);
    this.hasOlder = true;
    return true;
  }
}
