/** The bars of one series. After a long absence, the missing ones are fetched. */

import { guarded, type TickwireError } from "./error.js";
import type { Http, Query } from "./http.js";
import type { Live } from "./live.js";
import { Topic } from "./topic.js";
import type { Bar, Price } from "./wire.js";

/** Its value begins with the newest 100 bars, oldest first, and grows to 1,000. */
export interface BarsLive extends Live<readonly Bar[]> {
  /**
   * Reports the known bars, and then new and changed ones, oldest first. Each replaces the bar with the same `start`.
   * `onReset` says that any earlier bar may have changed, as after an import.
   */
  each(onBars: (bars: readonly Bar[]) => void, onReset?: () => void, onError?: (error: TickwireError) => void): () => void;
}

interface BarsPage {
  readonly symbol: string;
  readonly interval: string;
  readonly price: Price;
  readonly bars: readonly Bar[];
  readonly complete?: boolean;
  readonly delay?: number;
  readonly next?: string | number;
  readonly missing?: readonly string[];
}

const KEPT_MAX = 1000;
const PAGE_MAX = 10_000;

/** Reads the newest `limit` bars of a range, page by page. `missing` has the absent nodes that may have further ones. */
export async function readBars(http: Http, symbol: string, query: Query, limit: number): Promise<{ bars: Bar[]; missing: readonly string[] }> {
  let bars: Bar[] = [];
  let missing: string[] = [];
  const isLabelled = query.allow_delayed;
  while (bars.length < limit) {
    const page = await http.get<BarsPage>(`/v1/bars/${encodeURIComponent(symbol)}`, { ...query, limit: Math.min(limit - bars.length, PAGE_MAX) });
    const { delay } = page;
    bars = [...(isLabelled && delay ? page.bars.map((bar) => ({ ...bar, delay })) : page.bars), ...bars];
    missing = [...new Set([...(page.missing ?? []), ...missing])];
    if (page.next === undefined) break;
    // All pages must come from the same version of the symbol.
    symbol = page.symbol;
    query = { ...query, before: page.next, price: page.price, allow_delayed: undefined };
  }
  return { bars, missing };
}

function merge(older: readonly Bar[], newer: readonly Bar[]): Bar[] {
  return [...new Map([...older, ...newer].map((bar) => [bar.start, bar])).values()].sort((one, other) => one.start - other.start);
}

export class BarsTopic extends Topic<readonly Bar[], [onBars: (bars: readonly Bar[]) => void, onReset: (() => void) | undefined]> {
  protected override readonly replyField = "bars";
  protected readonly events = ["bar_update", "bar", "history"];
  #series: BarsPage | undefined;
  /** Bars that start before this time have closed. */
  #openFrom = 0;
  /** The start of the first bar that must be fetched, and the later bars that wait for it. */
  #hole: { readonly from: number; waiting: readonly Bar[] } | undefined;

  override live(rateMs: number): BarsLive {
    return {
      ...super.live(rateMs),
      each: (onBars, onReset, onError) => {
        if (this.#series && this.state.value) guarded(onBars, this.value ?? []);
        return this.listen([onBars, onReset], rateMs, onError);
      },
    };
  }

  protected override reset(): void {
    this.#series = undefined;
    this.#hole = undefined;
  }

  /** The reply names another symbol, and so replaces all bars. */
  protected override changeVersion(): void {}

  protected receive(event: string, payload: Bar & BarsPage & { from: number; to: number }): void {
    if (event === "reply") return this.#resume(payload);
    if (event === "history") return this.#reload(payload.from, payload.to);
    this.#openFrom = Math.max(this.#openFrom, payload.start + (event === "bar" ? 1 : 0));
    this.#apply([payload], this.value?.[0]?.start);
  }

  #resume(reply: BarsPage): void {
    const before = this.#series;
    this.#series = reply;
    this.#openFrom = (reply.bars.at(-1)?.start ?? 0) + (reply.complete ? 1 : 0);
    if (!before || before.price !== reply.price || before.symbol !== reply.symbol) {
      this.value = [];
      this.#hole = undefined;
      if (before) this.emit(([, onReset]) => onReset?.());
    }
    const [first] = reply.bars;
    const newest = this.#hole?.waiting.at(-1) ?? this.value?.at(-1);
    if (first && newest && first.start > newest.start) this.#fetchFrom(newest.start);
    // The known bars were withheld from listeners that began while the user was changing.
    if (this.value?.length && !this.state.value) this.emit(([onBars]) => onBars(this.value!));
    this.#apply(reply.bars);
  }

  #reload(from: number, to: number): void {
    const oldest = this.value?.[0]?.start ?? from;
    this.value = this.value?.filter((bar) => bar.start < from || bar.start >= to);
    this.emit(([, onReset]) => onReset?.());
    if (to > oldest) this.#fetchFrom(Math.max(from, oldest));
  }

  #fetchFrom(from: number): void {
    this.#hole = { from: Math.min(from, this.#hole?.from ?? from), waiting: this.#hole?.waiting ?? [] };
    void this.catchUp(() => !this.#hole, async () => {
      const hole = this.#hole!;
      const { symbol, interval, price } = this.#series!;
      const { bars, missing } = await readBars(this.connection.http, symbol, { interval, price, from: hole.from }, Infinity).catch((error: TickwireError) => {
        if (error.code === "unknown_symbol") return { bars: [], missing: [] };
        throw error;
      });
      if (hole !== this.#hole) return;
      this.#hole = undefined;
      // The channel sends each later change of its bars, so they win.
      const all = merge(bars, hole.waiting);
      if (missing.length > 0 && all[0]) all[0] = { ...all[0], gap: true };
      this.#apply(all);
    });
  }

  /** Bars before `oldest` are only reported. A late change of a much older bar would leave a hole in the list. */
  #apply(bars: readonly Bar[], oldest = -Infinity): void {
    if (this.#hole) {
      this.#hole.waiting = merge(this.#hole.waiting, bars);
      return;
    }
    const known = this.value ?? [];
    const byStart = new Map(known.map((bar) => [bar.start, bar]));
    const marked = bars.map((bar) => ({ ...bar, complete: bar.start < this.#openFrom }));
    const changed = marked.filter((bar) => JSON.stringify(bar) !== JSON.stringify(byStart.get(bar.start)));
    if (changed.length === 0) return;
    this.value = merge(known, changed.filter((bar) => bar.start >= oldest)).slice(-KEPT_MAX);
    this.emit(([onBars]) => onBars(changed));
  }
}
