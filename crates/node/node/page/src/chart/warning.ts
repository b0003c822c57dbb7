/** The warning on a chart whose prices are not live. On a phone, the chart covers the header and the rows that say so too. */

import type { Live, LiveState, Tickwire } from "@tickwire/client";

/** A refused topic does not count, because the chart then polls its bars and has no trades. */
function isBehind({ status, error }: LiveState<unknown>): boolean {
  return status === "stale" || (status === "offline" && error === undefined);
}

export class Warning {
  readonly #element: HTMLElement;
  readonly #client: Tickwire;
  #leaves: (() => void)[] = [];

  constructor(element: HTMLElement, client: Tickwire) {
    this.#element = element;
    this.#client = client;
  }

  /** Shows the status of a symbol, or none. */
  follow(symbol: string | null, bars?: Live<unknown>): void {
    for (const leave of this.#leaves.splice(0)) leave();
    if (symbol === null) return;
    const ticker = this.#client.ticker(symbol, { maxRate: "1s" });
    const stats = this.#client.stats(symbol);
    // They recover later than the ticker.
    const drawn = [this.#client.trades(symbol, { maxRate: "1s" }), bars ?? ticker];
    const show = (): void => {
      const { status, error } = drawn.map((live) => live.get()).find(isBehind) ?? ticker.get();
      const quiet = stats.get().value?.session?.open === false || ticker.get().value?.halt ? "" : "no new prices";
      const stale = error?.code === "connection_late" ? "connection delayed" : quiet;
      const text = { live: "", stale, connecting: "connecting", offline: "connection lost", refused: "no live prices" }[status];
      // Screen readers announce every write.
      if (this.#element.textContent !== text) this.#element.textContent = text;
    };
    this.#leaves = [ticker, stats, ...drawn].map((live) => live.subscribe(show));
  }
}
