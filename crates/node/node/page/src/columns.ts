/** Shows the labels and columns that depend on all symbols. */

import { findElement } from "./elements";
import { lastTrade } from "./figures";
import type { Ticker } from "./quotes";

/** A symbol with trades has a last price and a volume, and so will a share that has no prices yet. */
function needsLast(ticker: Ticker): boolean {
  return (lastTrade(ticker) ?? ticker.instrument.currency) !== undefined || ticker.acceptedAtMs === null;
}

export function showColumns(tickers: ReadonlyMap<string, Ticker>): void {
  const all = [...tickers.values()];
  const simulated = all.filter((ticker) => ticker.simulated).length;
  const isMixed = simulated > 0 && simulated < all.length;
  const badge = findElement("simulated");
  badge.hidden = simulated === 0;
  badge.textContent = isMixed ? "partly simulated" : "simulated";

  const { dataset } = findElement("grid");
  dataset.mixed = String(isMixed);
  // Columns without any value are left out.
  dataset.quoted = String(all.some(({ quote }) => (quote?.bid ?? quote?.ask) !== undefined));
  dataset.traded = String(all.some(needsLast));
}
