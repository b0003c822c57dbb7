/**
 * Counts the updates of some symbols, and shows whether they resume after a reconnect. A watchlist has neither counts nor
 * resumption, so this joins their tickers. It is loaded when the user opens "Diagnostics".
 */

import type { TickerChange, Tickwire } from "@tickwire/client";
import { formatCount } from "./format";
import { RateMeter } from "./meter";
import { describe, EMPTY_SUMMARY, isRecovered, withReply } from "./resume";

export class Diagnostics {
  readonly #client: Tickwire;
  readonly #find: (id: string) => HTMLElement;
  readonly #leaves = new Map<string, () => void>();
  readonly #meter = new RateMeter();
  readonly #totals = { updates: 0, conflated: 0, lost: 0 };
  /** The symbols that have not joined again since a reconnect. A new rate also makes a ticker resume, but interrupts nothing. */
  #interrupted = new Set<string>();
  #rejoins = EMPTY_SUMMARY;
  #maxRate = "";
  #shownAtMs = performance.now();

  constructor(client: Tickwire, find: (id: string) => HTMLElement) {
    this.#client = client;
    this.#find = find;
    client.socket.onOpen(() => {
      this.#interrupted = new Set(this.#leaves.keys());
      this.#rejoins = EMPTY_SUMMARY;
      this.#showRejoins();
    });
    setInterval(() => this.#showTotals(), 1000);
  }

  /** Joins these symbols, and leaves all others. */
  follow(symbols: readonly string[], maxRate: string): void {
    for (const [symbol, leave] of this.#leaves) {
      if (symbols.includes(symbol) && maxRate === this.#maxRate) continue;
      leave();
      this.#leaves.delete(symbol);
    }
    this.#maxRate = maxRate;
    for (const symbol of symbols) {
      if (this.#leaves.has(symbol)) continue;
      // The row of the symbol already shows any error.
      this.#leaves.set(symbol, this.#client.ticker(symbol, { maxRate }).each((change) => this.#count(symbol, change), () => {}));
    }
  }

  #count(symbol: string, { received, merged, lost, recovered }: TickerChange): void {
    this.#totals.updates += received;
    this.#totals.conflated += merged;
    this.#totals.lost += lost;
    this.#meter.add(received);
    if (recovered === undefined || !this.#interrupted.delete(symbol)) return;
    this.#rejoins = withReply(this.#rejoins, recovered, received);
    this.#showRejoins();
  }

  #showRejoins(): void {
    const element = this.#find("resume");
    element.textContent = describe(this.#rejoins);
    element.dataset.recovered = String(isRecovered(this.#rejoins) ?? "");
  }

  #showTotals(): void {
    const now = performance.now();
    const rate = this.#meter.tick(now - this.#shownAtMs);
    this.#shownAtMs = now;
    for (const [id, total] of Object.entries(this.#totals)) {
      const element = this.#find(id);
      element.textContent = formatCount(id === "updates" ? rate : total);
      element.dataset.total = String(total);
    }
    this.#find("lost").classList.toggle("bad", this.#totals.lost > 0);
  }
}
