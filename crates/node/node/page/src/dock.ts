/** The place of the chart in the page: opens and closes it, and keeps the address and the focus right. */

import { DEFAULT_INTERVAL, readSelection, withSelection, type Selection } from "./address";
import type { Ladder } from "./book/ladder";
import { INTERVALS, PRICES } from "./chart/choices";
import type { ChartPanel, PanelButtons, PanelElements, PanelSource } from "./chart/panel";
import { write } from "./elements";
import type { Ticker } from "./quotes";
import { RadioButtons } from "./radio";

/** The windows that have room for a chart and the rows, as in `styles/chart.css`. On others, it covers the rows. */
const ROOMY = "(min-width: 1000px) and (min-height: 540px), (min-width: 700px) and (min-height: 900px)";

export interface DockElements extends PanelElements {
  readonly title: HTMLElement;
  readonly instrument: HTMLElement;
  readonly intervals: HTMLElement;
  readonly prices: HTMLElement;
  readonly book: HTMLElement;
  readonly close: HTMLButtonElement;
}

export class Dock {
  readonly #elements: DockElements;
  readonly #source: PanelSource;
  readonly #changed: (symbol: string | null) => void;
  readonly #buttons: PanelButtons;
  #panel: Promise<ChartPanel> | null = null;
  #ladder: Ladder | null = null;
  #selection: Selection | null = null;
  /** What the adjusted prices of the chart depend on. */
  #adjustment: string | null = null;
  /** The symbol that the chart reads, once that is known: the selected one, or its delayed copy. */
  #readable: string | undefined;

  /** Calls `changed` when another symbol is shown, and with `null` when the chart is closed. */
  constructor(elements: DockElements, source: PanelSource, changed: (symbol: string | null) => void) {
    this.#elements = elements;
    this.#source = source;
    this.#changed = changed;
    const prices = { name: "price", values: PRICES, labels: { mid: "Mid", trade: "Trades" } };
    this.#buttons = {
      intervals: new RadioButtons(elements.intervals, { name: "interval", values: INTERVALS }, (interval) => this.#choose({ interval })),
      prices: new RadioButtons(elements.prices, prices, (price) => this.#choose({ price })),
    };
    elements.close.addEventListener("click", () => this.close());
    addEventListener("popstate", () => this.followAddress());
  }

  get isOpen(): boolean {
    return this.#selection !== null;
  }

  /** The symbol whose chart is open. */
  get symbol(): string | null {
    return this.#selection?.symbol ?? null;
  }

  /** Opens the chart of a symbol with the interval and the price of the last one, and moves the focus to it. */
  open(symbol: string): void {
    const selection = { interval: DEFAULT_INTERVAL, price: null, ...this.#selection, symbol };
    const address = withSelection(location.href, selection);
    // The browser's button "Back" closes the chart.
    if (this.#selection === null) history.pushState({ opened: true }, "", address);
    else history.replaceState(history.state, "", address);
    this.#show(selection);
    this.#elements.section.focus({ preventScroll: true });
  }

  close(): void {
    if (this.#selection === null) return;
    const { opened } = (history.state ?? {}) as { opened?: boolean };
    this.#show(null);
    if (opened === true) history.back();
    else history.replaceState({ closed: true }, "", withSelection(location.href, null));
  }

  /**
   * Shows a first chart if there is room for it, unless the address names one, or the user has closed it before a
   * reload. The address and the focus stay as they are.
   */
  suggest(symbol: string): void {
    const { closed } = (history.state ?? {}) as { closed?: boolean };
    if (this.isOpen || closed || !matchMedia(ROOMY).matches) return;
    this.#show({ symbol, interval: DEFAULT_INTERVAL, price: null });
  }

  /** Shows the chart that the address names. */
  followAddress(): void {
    this.#show(readSelection(location.search));
  }

  /** Draws with the colours of the current theme. */
  recolour(): void {
    void this.#panel?.then((panel) => panel.recolour());
  }

  /** Reads and draws the candles again. */
  reload(): void {
    void this.#panel?.then((panel) => panel.reload());
  }

  /** Shows the instrument of a symbol, if its chart is open. */
  describe({ symbol, copy, instrument, stats }: Ticker): void {
    if (symbol !== this.symbol) return;
    const before = this.#readable;
    this.#readable = copy ?? symbol;
    if (before !== undefined && before !== this.#readable) void this.#draw(this.#selection);
    const { name, exchange, currency, tickSize, splits = [] } = instrument;
    const hasSplits = splits.length > 0;
    const text = [name, exchange, currency, tickSize && `tick ${tickSize}`, hasSplits && "adjusted for splits"].filter(Boolean).join(" · ");
    write(this.#elements.instrument, text);
    // A split can be added, or its day can begin, while the chart is open.
    const adjustment = hasSplits ? [splits, stats.day?.date].join() : "";
    if (adjustment !== (this.#adjustment ?? adjustment)) this.reload();
    this.#adjustment = adjustment;
  }

  #choose(change: Partial<Selection>): void {
    if (this.#selection === null) return;
    const selection = { ...this.#selection, ...change };
    history.replaceState(history.state, "", withSelection(location.href, selection));
    this.#show(selection);
  }

  #show(selection: Selection | null): void {
    const before = this.#selection;
    if (before?.symbol === selection?.symbol && before?.interval === selection?.interval && before?.price === selection?.price) return;
    this.#selection = selection;
    this.#elements.section.hidden = selection === null;
    document.documentElement.toggleAttribute("data-chart", selection !== null);
    this.#elements.title.textContent = selection?.symbol ?? "";
    this.#buttons.intervals.mark(selection?.interval);
    void this.#draw(selection);
    if (before?.symbol === selection?.symbol) return;
    // The panel offers them again if the symbol has trades.
    this.#buttons.prices.offer([]);
    this.#elements.instrument.textContent = "";
    this.#adjustment = null;
    this.#readable = undefined;
    this.#changed(selection?.symbol ?? null);
  }

  async #draw(selection: Selection | null): Promise<void> {
    if (selection === null && this.#panel === null) return;
    const { status } = this.#elements;
    try {
      this.#panel ??= this.#load();
      const panel = await this.#panel;
      // An address can name a symbol that has no row yet. If this request fails, the row corrects the chart later.
      const [listing] = selection && !this.#readable ? await this.#source.catalog.named([selection.symbol]).catch(() => []) : [];
      // Another one may have been selected while the library was loading.
      if (selection !== this.#selection) return;
      this.#ladder?.follow(this.symbol);
      if (selection === null) return panel.close();
      // The labels come from the row, which has the name of the original.
      if (listing?.copy === selection.symbol) return this.#choose({ symbol: listing.symbol });
      this.#readable ??= listing?.copy ?? selection.symbol;
      await panel.show({ ...selection, symbol: this.#readable });
    } catch {
      this.#panel = null;
      status.hidden = false;
      status.textContent = "The chart could not be loaded. Reload the page.";
    }
  }

  async #load(): Promise<ChartPanel> {
    const [{ ChartPanel }, { Ladder }] = await Promise.all([import("./chart/panel"), import("./book/ladder")]);
    this.#ladder ??= new Ladder(this.#elements.book, this.#source.client);
    return new ChartPanel(this.#elements, this.#buttons, this.#source);
  }
}
