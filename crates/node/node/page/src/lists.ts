/** Decides which symbols have rows, and in which order. */

import type { Ticker } from "./quotes";

export const TABS = ["all", "movers", "active"] as const;
export type Tab = (typeof TABS)[number];

/** Whether the symbol contains one of the words of a query, or its name contains all of them. */
export function matches({ symbol, instrument }: Ticker, query: string): boolean {
  const words = query.toUpperCase().match(/[^\s,]+/g) ?? [];
  const name = instrument.name?.toUpperCase() ?? "";
  return words.every((word) => name.includes(word)) || words.some((word) => symbol.toUpperCase().includes(word));
}

export interface View {
  readonly query: string;
  /** The server's results for the query, best first. */
  readonly found: readonly string[];
  /** The symbols of a tab with a ranking. */
  readonly ranked: readonly string[] | null;
}

/** The symbols to show. Without a ranking or a search, they are sorted by name, and those without a price come last. */
export function arrange(tickers: ReadonlyMap<string, Ticker>, { query, found, ranked }: View): string[] {
  const isBlank = ({ acceptedAtMs, stats }: Ticker): number => Number(acceptedAtMs === null && stats.day === undefined);
  const matching = [...tickers.values()].filter((ticker) => matches(ticker, query));
  matching.sort((one, other) => isBlank(one) - isBlank(other) || (one.symbol < other.symbol ? -1 : 1));
  // The server lists symbols without a quote last, even the one that was typed.
  const typed = found.filter((symbol) => symbol.toUpperCase() === query.toUpperCase());
  const shown = new Set([...typed, ...found, ...matching.map(({ symbol }) => symbol)]);
  return ranked?.filter((symbol) => shown.has(symbol)) ?? [...shown];
}
