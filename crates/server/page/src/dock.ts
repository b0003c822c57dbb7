/** The place of the chart in the page: opens and closes it, and keeps the address and the focus right. */

import { DEFAULT_INTERVAL, readSelection, withSelection, type Selection } from "./address";
import { INTERVALS, PRICES } from "./chart/bars";
import type { ChartPanel, PanelButtons, PanelElements, PanelSource } from "./chart/panel";
import { RadioButtons } from "./radio";

export interface DockElements extends PanelElements {
  readonly title: HTMLElement;
  readonly intervals: HTMLElement;
  readonly prices: HTMLElement;
  readonly close: HTMLButtonElement;
}

export class Dock {
  private readonly elements: DockElements;
  private readonly source: PanelSource;
  private readonly changed: (symbol: string | null) => void;
  private readonly buttons: PanelButtons;
  private panel: Promise<ChartPanel> | null = null;
  private selection: Selection | null = null;

  /** Calls `changed` when another symbol is shown, and with `null` when the chart is closed. */
  constructor(elements: DockElements, source: PanelSource, changed: (symbol: string | null) => void) {
    this.elements = elements;
    this.source = source;
    this.changed = changed;
    const prices = { name: "price", values: PRICES, labels: { mid: "Mid", trade: "Trades" } };
    this.buttons = {
      intervals: new RadioButtons(elements.intervals, { name: "interval", values: INTERVALS }, (interval) => this.choose({ interval })),
      prices: new RadioButtons(elements.prices, prices, (price) => this.choose({ price })),
    };
    elements.close.addEventListener("click", () => this.close());
    addEventListener("popstate", () => this.followAddress());
  }

  get isOpen(): boolean {
    return this.selection !== null;
  }

  /** The symbol whose chart is open. */
  get symbol(): string | null {
    return this.selection?.symbol ?? null;
  }

  /** Opens the chart of a symbol with the interval and the price of the last one, and moves the focus to it. */
  open(symbol: string): void {
    const selection = { interval: DEFAULT_INTERVAL, price: null, ...this.selection, symbol };
    const address = withSelection(location.href, selection);
    // The browser's button "Back" closes the chart.
    if (this.selection === null) history.pushState({ opened: true }, "", address);
    else history.replaceState(history.state, "", address);
    this.show(selection);
    this.elements.section.focus({ preventScroll: true });
  }

  close(): void {
    if (this.selection === null) return;
    const { opened } = (history.state ?? {}) as { opened?: boolean };
    this.show(null);
    if (opened === true) history.back();
    else history.replaceState(null, "", withSelection(location.href, null));
  }

  /** Shows the chart that the address names. */
  followAddress(): void {
    this.show(readSelection(location.search));
  }

  /** Draws with the colours of the current theme. */
  recolour(): void {
    void this.panel?.then((panel) => panel.recolour());
  }

  private choose(change: Partial<Selection>): void {
    if (this.selection === null) return;
    const selection = { ...this.selection, ...change };
    history.replaceState(history.state, "", withSelection(location.href, selection));
    this.show(selection);
  }

  private show(selection: Selection | null): void {
    const before = this.selection;
    if (before?.symbol === selection?.symbol && before?.interval === selection?.interval && before?.price === selection?.price) return;
    this.selection = selection;
    this.elements.section.hidden = selection === null;
    document.documentElement.toggleAttribute("data-chart", selection !== null);
    this.elements.title.textContent = selection?.symbol ?? "";
    this.buttons.intervals.mark(selection?.interval);
    // The panel offers them again if the symbol has trades.
    if (before?.symbol !== selection?.symbol) this.buttons.prices.offer([]);
    void this.draw(selection);
    if (before?.symbol !== selection?.symbol) this.changed(selection?.symbol ?? null);
  }

  private async draw(selection: Selection | null): Promise<void> {
    if (selection === null && this.panel === null) return;
    const { status } = this.elements;
    try {
      this.panel ??= this.load();
      const panel = await this.panel;
      // Another one may have been selected while the library was loading.
      if (selection !== this.selection) return;
      if (selection === null) panel.close();
      else await panel.show(selection);
    } catch {
      this.panel = null;
      status.hidden = false;
      status.textContent = "The chart could not be loaded. Reload the page.";
    }
  }

  private async load(): Promise<ChartPanel> {
    const { ChartPanel } = await import("./chart/panel");
    return new ChartPanel(this.elements, this.buttons, this.source);
  }
}
