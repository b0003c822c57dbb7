/** Reads the past of the trading day for the lines of the rows in the window. */

import type { Tickwire } from "@tickwire/client";
import { isFromServer } from "./catalog";
import type { Grid } from "./grid";
import { paced } from "./paced";
import type { Ticker } from "./quotes";
import { History } from "./sparkline";

/** With fewer bars, a line takes shorter intervals. */
const BARS_MIN = 8;

/** A row that has not been in the window for so long has missed a part of its line. */
const ABSENCE_MS = 300_000;

/** How long to wait after a request that the server has not answered. */
const RETRY_MS = 5000;

/** Returns a function to call regularly. It reads the missing lines one at a time, to spare slow links. */
export function trendReader(client: Tickwire, tickers: ReadonlyMap<string, Ticker>, grid: Grid): () => Promise<void> {
  /** What the line of each symbol was read for, and when its row was last in the window. */
  const lines = new WeakMap<object, { readonly series: string; readonly seenAtMs: number }>();

  return paced(async () => {
    // A hidden tab paints nothing, so its lines do not grow.
    for (const symbol of document.hidden ? [] : grid.inWindow) {
      const ticker = tickers.get(symbol);
      const row = grid.row(symbol);
      if (ticker === undefined || row === undefined) continue;

      const { day } = ticker.stats;
      const series = String([ticker.copy, day?.date, day?.isTraded]);
      const known = lines.get(row);
      const now = performance.now();
      lines.set(row, { series, seenAtMs: now });
      if (known?.series === series && now - known.seenAtMs < ABSENCE_MS) continue;

      try {
        row.history = await readHistory(client, ticker);
      } catch (error) {
        if (!isFromServer(error)) {
          lines.delete(row);
          return RETRY_MS;
        }
        // Without bars, the line has only the prices that the page receives.
        row.history = new History([], 1000, now);
      }
      grid.invalidate(symbol);
    }
    return 0;
  });
}

async function readHistory(client: Tickwire, { symbol, copy, stats: { day } }: Ticker): Promise<History> {
  const read = async (interval: string): Promise<number[]> => {
    if (day === undefined) return [];
    const query = { interval, from: day.date, to: day.date, price: day.isTraded ? "trade" : "mid", limit: "120" };
    const path = `/v1/bars/${encodeURIComponent(copy ?? symbol)}`;
    const { bars } = await client.request<{ bars: { close: string }[] }>(path, query);
    return bars.map(({ close }) => Number(close));
  };

  const quarters = await read("15m");
  if (quarters.length >= BARS_MIN) return new History(quarters, 900_000, performance.now());
  const minutes = quarters.length === 0 ? [] : await read("1m");
  return new History(minutes, minutes.length >= BARS_MIN ? 60_000 : 1000, performance.now());
}
