/** The order book beside the chart, with asks above bids. It is hidden until its symbol has levels. */

import type { Tickwire } from "@tickwire/client";
import { write } from "../elements";
import { isOverLimit } from "../session";
import { describeSpread, growScales, NO_SCALES, parseView, stepsFor, withTotals, type Cells, type View } from "./view";

/** The levels on each side. */
const DEPTH = 20;

/** People cannot read a faster ladder. */
const MAX_RATE = "250ms";

/** The height of a level, and that of the titles and the spread together, as in `styles/chart.css`. */
const LEVEL_PX = 20;
const OTHER_ROWS_PX = 48;

/** Shows the levels of a side. Empty rows keep the spread in its place. */
function drawSide(body: HTMLTableSectionElement, levels: readonly (Cells | undefined)[], largest: number): void {
  while (body.rows.length > levels.length) body.deleteRow(-1);
  for (const [index, cells] of levels.entries()) {
    const row = body.rows[index] ?? body.insertRow();
    for (const column of [0, 1, 2]) write(row.cells[column] ?? row.insertCell(), cells?.[column] ?? "");
    row.classList.toggle("unused", cells === undefined);
    row.style.setProperty("--depth", `${cells === undefined ? 0 : (100 * Number(cells[2])) / largest}%`);
  }
}

export class Ladder {
  private readonly element: HTMLElement;
  private readonly client: Tickwire;
  private readonly step: HTMLSelectElement;
  private leave: (() => void) | null = null;
  private symbol: string | null = null;
  private view: View | null = null;
  private isGrouped = false;
  private scales = NO_SCALES;
  /** The most characters that each column has had. */
  private widths: number[] = [];
  /** Why the channel has no current view. */
  private interruption: "offline" | "loading" | "delayed" | null = null;
  private framePending = false;

  constructor(element: HTMLElement, client: Tickwire) {
    this.element = element;
    this.client = client;
    this.step = this.part("select");
    this.step.addEventListener("change", () => this.join());
    new ResizeObserver(() => this.draw()).observe(this.part(".levels"));
  }

  /** Shows the book of a symbol, or none. */
  follow(symbol: string | null): void {
    if (symbol === this.symbol) return;
    this.symbol = symbol;
    this.view = null;
    this.widths = [];
    this.offerSteps([]);
    this.join();
  }

  private part<T extends HTMLElement>(selector: string): T {
    const part = this.element.querySelector<T>(selector);
    if (part === null) throw new TypeError(`the ladder has no ${selector}`);
    return part;
  }

  private join(): void {
    const { symbol } = this;
    this.leave?.();
    this.interrupt("loading");
    if (symbol === null) return;
    let isFirst = true;
    this.leave = this.client.book(symbol, { depth: DEPTH, step: this.step.value, maxRate: MAX_RATE }).subscribe(({ value, status, error }) => {
      if (status === "connecting") return;
      if (status === "offline" || isOverLimit(error)) return this.interrupt("offline");
      const view = status === "refused" ? null : parseView(value);
      if (isFirst) this.scales = NO_SCALES;
      isFirst = false;
      if (view !== null) return this.show(view, error?.code === "connection_late");
      this.view = null;
      this.draw();
    });
  }

  private interrupt(why: "offline" | "loading"): void {
    this.interruption = why;
    this.draw();
  }

  private show(view: View, isLate: boolean): void {
    const [price] = view.bids[0] ?? view.asks[0] ?? [];
    if (price === undefined && this.view === null) return;
    const scales = growScales(this.scales, view);
    const hasNewDigits = this.view === null || scales.price > this.scales.price;
    this.isGrouped = this.step.value !== "";
    if (price !== undefined && hasNewDigits && !this.isGrouped) this.offerSteps(stepsFor(price, scales.price));
    this.scales = scales;
    this.view = view;
    this.interruption = isLate ? "delayed" : null;
    this.draw();
  }

  private offerSteps(steps: readonly string[]): void {
    this.step.replaceChildren(new Option("All prices", ""), ...steps.map((step) => new Option(`By ${step}`, step)));
  }

  /** Draws in the next frame, so that a slow or hidden page skips views. */
  private draw(): void {
    if (this.framePending) return;
    this.framePending = true;
    requestAnimationFrame(() => {
      this.framePending = false;
      this.drawView();
    });
  }

  private drawView(): void {
    const { view } = this;
    this.element.hidden = view === null;
    if (view === null) return;
    const stale = this.interruption ?? view.stale;
    this.element.dataset.live = String(stale === null);
    write(this.part(".state"), stale ?? "");
    write(this.part(".book-spread"), describeSpread(view, this.scales.price, this.isGrouped));
    this.part(".crossed").hidden = !view.crossed;
    this.part(".incomplete").hidden = !view.incomplete;
    this.drawLevels(view);
  }

  /** Draws the best levels that fit. The bars of both sides have the same scale. */
  private drawLevels(view: View): void {
    const fitting = Math.floor((this.part(".levels").clientHeight - OTHER_ROWS_PX) / LEVEL_PX / 2);
    const depth = Math.max(1, Math.min(DEPTH, fitting));
    const asks = withTotals(view.asks.slice(0, depth), this.scales);
    const bids = withTotals(view.bids.slice(0, depth), this.scales);
    const all = [...asks, ...bids];
    const largest = Math.max(...all.map((cells) => Number(cells[2])));
    const padded = (side: Cells[]): (Cells | undefined)[] => Array.from({ length: depth }, (_, index) => side[index]);
    drawSide(this.part(".asks"), padded(asks).reverse(), largest);
    drawSide(this.part(".bids"), padded(bids), largest);
    for (const [column, title] of this.element.querySelectorAll("th").entries()) {
      this.widths[column] = Math.max(this.widths[column] ?? 0, ...all.map((cells) => cells[column]?.length ?? 0));
      title.style.width = `${this.widths[column]}ch`;
    }
  }
}
