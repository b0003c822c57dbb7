/** The table of the last trades beside the chart. It is hidden for symbols without trades. */

import type { Tickwire, Trade } from "@tickwire/client";
import { shownScale, withScale } from "../decimal";
import { UTC, type Zone } from "../zone";

/** People cannot read a faster table. */
const MAX_RATE = "250ms";

export class Tape {
  private readonly element: HTMLElement;
  private readonly body: HTMLElement;
  private readonly client: Tickwire;
  private readonly appeared: () => void;
  private leave: (() => void) | null = null;
  private symbol: string | null = null;
  private trades: readonly Trade[] = [];
  private zone = UTC;
  private tickSize = "1";

  /** Calls `appeared` with the first trades of a symbol. */
  constructor(element: HTMLElement, client: Tickwire, appeared: () => void) {
    this.element = element;
    this.body = element.querySelector("table")?.createTBody() ?? element;
    this.client = client;
    this.appeared = appeared;
  }

  get hasTrades(): boolean {
    return this.trades.length > 0;
  }

  /** Shows the trades of a symbol, or none. */
  follow(symbol: string | null): void {
    if (symbol === this.symbol) return;
    this.symbol = symbol;
    this.leave?.();
    this.leave = null;
    this.show([]);
    if (symbol === null) return;
    this.leave = this.client.trades(symbol, { maxRate: MAX_RATE }).subscribe(({ value }) => {
      if (value !== undefined && value !== this.trades) this.show(value);
    });
  }

  /** Sets the zone of the times, and the tick size, whose digits all prices get. */
  setFormat(zone: Zone, tickSize = "1"): void {
    this.zone = zone;
    this.tickSize = tickSize;
    this.show(this.trades);
  }

  private show(trades: readonly Trade[]): void {
    const isFirst = this.trades.length === 0 && trades.length > 0;
    this.trades = trades;
    this.element.hidden = trades.length === 0;
    // All numbers of a column have the same places, so that their points are in line.
    const places = (name: "price" | "size"): number => Math.max(0, ...trades.map((trade) => shownScale(trade[name] ?? "0")));
    const scales = { price: Math.max(places("price"), shownScale(this.tickSize)), size: places("size") };
    const row = ({ ts, price, size, side, action }: Trade): HTMLElement => {
      const element = document.createElement("tr");
      const time = this.zone.clock(ts / 1e6);
      for (const text of [time, withScale(price, scales.price), size === undefined ? "–" : withScale(size, scales.size)]) {
        element.insertCell().textContent = text;
      }
      if (side !== undefined) element.dataset.side = side;
      element.dataset.action = action;
      element.title = [this.zone.date(ts / 1e6), side ?? [], action === "correct" ? "corrected" : []].flat().join(", ");
      return element;
    };
    this.element.querySelector("th")?.replaceChildren(`Time (${this.zone.label((trades[0]?.ts ?? 0) / 1e6)})`);
    this.body.replaceChildren(...trades.map(row));
    if (isFirst) this.appeared();
  }
}
