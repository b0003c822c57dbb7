/** The chart in the address of the page, so that a link opens it: `?symbol=AAPL&interval=5m&price=mid`. */

import { INTERVALS, PRICES, type Interval, type Price } from "./chart/choices";

export interface Selection {
  readonly symbol: string;
  readonly interval: Interval;
  /** `null` until the user chooses one. */
  readonly price: Price | null;
}

/** The interval of a chart that was opened without one. The address leaves it out. */
export const DEFAULT_INTERVAL: Interval = "1m";

export function readSelection(search: string): Selection | null {
  const params = new URLSearchParams(search);
  const symbol = params.get("symbol") ?? "";
  const interval = INTERVALS.find((known) => known === params.get("interval")) ?? DEFAULT_INTERVAL;
  const price = PRICES.find((known) => known === params.get("price")) ?? null;
  return symbol === "" ? null : { symbol, interval, price };
}

/** The same address with another chart, or without one. Its other parameters stay. */
export function withSelection(address: string, selection: Selection | null): string {
  const url = new URL(address);
  for (const name of ["symbol", "interval", "price"]) url.searchParams.delete(name);
  if (selection !== null) {
    url.searchParams.set("symbol", selection.symbol);
    if (selection.interval !== DEFAULT_INTERVAL) url.searchParams.set("interval", selection.interval);
    if (selection.price !== null) url.searchParams.set("price", selection.price);
  }
  return url.href;
}
