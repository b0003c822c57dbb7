/** Sorts the rows by a column. A slow watchlist has the fields of that column, also for the rows out of view. */

import type { Tickwire } from "@tickwire/client";
import { watchlist } from "@tickwire/client/watchlist";
import { percentChange } from "./format";

const COLUMNS = {
  symbol: [],
  last: ["close", "last"],
  bid: ["bid"],
  ask: ["ask"],
  spread: ["bid", "ask"],
  change: ["close", "previous_close", "open"],
  volume: ["volume"],
} as const;

type Column = keyof typeof COLUMNS;
type Figures = Partial<Record<(typeof COLUMNS)[Column][number], string>>;

/** A longer list is sorted less often, which keeps 500 busy symbols below 1 kB/s. */
const SHORT_LIST_MAX = 100;

/** The number by which a row is sorted, or `NaN`. */
export function sortKey(column: Exclude<Column, "symbol">, row: Figures = {}): number {
  const base = Number(row.previous_close ?? row.open);
  if (column === "change") return percentChange(base, Number(row.close)) ?? Number.NaN;
  if (column === "spread") return Number(row.ask) - Number(row.bid);
  return Number(row.close ?? row[column]);
}

export class Sorting {
  readonly #client: Tickwire;
  readonly #changed: () => void;
  #header: HTMLElement | undefined;
  /** The column and the symbols that are watched, as one text. */
  #watched = "";
  #leave: (() => void) | undefined;
  #keys = new Map<string, number>();

  constructor(client: Tickwire, changed: () => void) {
    this.#client = client;
    this.#changed = changed;
  }

  /** Sorts by the column of a header, then reverses the order, and then returns to the list's own order. */
  toggle(header: HTMLElement): void {
    const orders = header.dataset.column === "symbol" ? [null, "ascending", "descending"] : [null, "descending", "ascending"];
    const order = orders[orders.indexOf(header.ariaSort) + 1];
    this.#header?.removeAttribute("aria-sort");
    this.#header = order ? header : undefined;
    header.ariaSort = order ?? null;
    this.#changed();
  }

  /** Returns the symbols in the chosen order, and calls `changed` when their values change. Those without a value come last. */
  arrange(symbols: readonly string[]): readonly string[] {
    const column = this.#header?.dataset.column as Column | undefined;
    const sign = this.#header?.ariaSort === "ascending" ? 1 : -1;
    const byName = symbols.toSorted();
    this.#watch(column, byName);
    if (column === undefined) return symbols;
    if (column === "symbol") return sign > 0 ? byName : byName.reverse();
    const place = (symbol: string): number => sign * (this.#keys.get(symbol) ?? sign * Number.MAX_VALUE);
    return byName.sort((one, other) => place(one) - place(other));
  }

  #watch(column: Column | undefined, symbols: readonly string[]): void {
    const watched = String([column, symbols]);
    if (watched === this.#watched) return;
    this.#watched = watched;
    this.#leave?.();
    this.#leave = undefined;
    if (column === undefined || column === "symbol") return;
    const maxRate = symbols.length > SHORT_LIST_MAX ? "15s" : "3s";
    this.#leave = watchlist(this.#client, symbols, COLUMNS[column], { maxRate }).subscribe(({ value = {} }) => {
      const keys = Object.entries(value).map(([symbol, row]) => [symbol, sortKey(column, row.value)] as const);
      // The old order stays until the first values arrive.
      if (Object.values(value).every(({ status }) => status === "connecting")) return;
      this.#keys = new Map(keys.filter(([, key]) => Number.isFinite(key)));
      this.#changed();
    });
  }
}
