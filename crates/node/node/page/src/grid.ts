/**
 * The grid of quotes. It keeps the rows in order, repaints changed rows, and handles the keyboard.
 *
 * Rows are repainted at most ten times per second, even if updates arrive faster.
 */

import type { ZoneOf } from "./clock";
import { showHeadline } from "./headline";
import { isShortcut } from "./keys";
import type { Ticker } from "./quotes";
import { Row } from "./row";
import { Viewport } from "./viewport";
import type { Watchlist } from "./watchlist";

/** The shortest time between two repaints. Nobody can read faster changes, and the page would need several times the processor time. */
const PAINT_MS = 100;

/** The number of rows that Page Up and Page Down skip. */
const PAGE_ROWS = 10;

export interface GridHost {
  /** The user has selected a row. */
  open(symbol: string): void;
  /** Other rows are in the window. */
  scrolled(): void;
  readonly zoneOf: ZoneOf;
  /** Shows the figures of the symbol whose chart is open. */
  readonly headline: HTMLElement;
}

export class Grid {
  readonly #rows = new Map<string, Row>();
  readonly #tickers: ReadonlyMap<string, Ticker>;
  readonly #body: HTMLElement;
  readonly #watchlist: Watchlist;
  readonly #host: GridHost;
  readonly #viewport: Viewport;
  readonly #dirty = new Set<Row>();
  /** Rows with a highlighted price. */
  readonly #highlighted = new Set<Row>();
  #paintPending = false;
  #paintedAtMs = Number.NEGATIVE_INFINITY;
  /** The rows that are not hidden, from the top. */
  #shown: readonly Row[] = [];
  #focusable: Row | null = null;
  #wasFocused = false;
  /** The symbol whose chart is open. Its row may appear later. */
  #openSymbol: string | null = null;

  constructor(body: HTMLElement, tickers: ReadonlyMap<string, Ticker>, watchlist: Watchlist, host: GridHost) {
    this.#body = body;
    this.#tickers = tickers;
    this.#watchlist = watchlist;
    this.#host = host;
    this.#viewport = new Viewport(() => host.scrolled());
    body.addEventListener("click", (event) => this.#onClick(event));
    document.addEventListener("keydown", (event) => {
      if (isShortcut(event)) this.#onKey(event);
    });
    body.addEventListener("focusin", (event) => {
      const row = this.#rowAt(event.target);
      if (row === undefined) return;
      this.#makeFocusable(row);
      this.#wasFocused = true;
    });
  }

  /** The symbols whose rows are in the window. */
  get inWindow(): ReadonlySet<string> {
    return this.#viewport.symbols;
  }

  /** The symbol of the top row. */
  get first(): string | undefined {
    return this.#shown[0]?.symbol;
  }

  /** Adds a row, which is hidden until `show` names it. */
  add(symbol: string): Row {
    const row = new Row(symbol, this.#host.zoneOf);
    row.showWatched(this.#watchlist.has(symbol));
    this.#rows.set(symbol, row);
    row.element.hidden = true;
    this.#body.append(row.element);
    this.#viewport.add(row.element);
    if (this.#focusable === null) this.#makeFocusable(row);
    if (symbol === this.#openSymbol) this.markOpen(symbol);
    return row;
  }

  remove(symbol: string): void {
    const row = this.#rows.get(symbol);
    if (row === undefined) return;
    this.#viewport.remove(row.element);
    row.element.remove();
    this.#rows.delete(symbol);
    if (this.#focusable === row) this.#focusable = null;
  }

  row(symbol: string): Row | undefined {
    return this.#rows.get(symbol);
  }

  /** Repaints the row of a symbol soon. */
  invalidate(symbol: string): void {
    const row = this.#rows.get(symbol);
    if (row === undefined) return;
    this.#dirty.add(row);
    this.#schedulePaint();
  }

  /** Updates the ages in the window, which change without new data. */
  paintAges(nowMs: number): void {
    for (const symbol of this.inWindow) {
      const ticker = this.#tickers.get(symbol);
      if (ticker !== undefined) this.#rows.get(symbol)?.paintAge(ticker, nowMs);
    }
  }

  /** Marks the row of the symbol whose chart is open. The focus returns to it. */
  markOpen(symbol: string | null): void {
    this.#openSymbol = symbol;
    showHeadline(this.#host.headline);
    for (const row of this.#rows.values()) row.showOpen(row.symbol === symbol);
    const row = this.#rows.get(symbol ?? "");
    if (row === undefined) return;
    this.invalidate(row.symbol);
    this.#makeFocusable(row);
    this.revealOpen();
  }

  /** Scrolls to the row of the symbol whose chart is open, because the chart may cover it. */
  revealOpen(): void {
    this.#rows.get(this.#openSymbol ?? "")?.element.scrollIntoView({ block: "nearest" });
  }

  /** Shows only these symbols in this order, and only watched ones if the user wants that. Returns their number. */
  show(symbols: readonly string[]): number {
    const watchlist = this.#watchlist;
    this.#shown = symbols.filter((symbol) => !watchlist.only || watchlist.has(symbol)).flatMap((symbol) => this.#rows.get(symbol) ?? []);
    this.#sort();
    const shown = new Set(this.#shown);
    for (const row of this.#rows.values()) {
      const hidden = !shown.has(row);
      if (row.element.hidden === hidden) continue;
      row.element.hidden = hidden;
      // Hidden rows are not repainted, so this row is out of date.
      if (!hidden) this.invalidate(row.symbol);
    }
    if (!this.#hasPlace || this.#focusable?.element.hidden !== false) {
      const first = this.#shown[0];
      if (first !== undefined) this.#makeFocusable(first);
    }
    return shown.size;
  }

  focus(): void {
    this.#focusable?.element.focus();
  }

  /** Whether the user has chosen a row, from which the arrow keys continue. */
  get #hasPlace(): boolean {
    return this.#wasFocused || this.#openSymbol !== null;
  }

  #rowAt(target: EventTarget | null): Row | undefined {
    const element = target instanceof Element ? target.closest<HTMLElement>("[data-symbol]") : null;
    return this.#rows.get(element?.dataset.symbol ?? "");
  }

  #toggleWatched(row: Row): void {
    row.showWatched(this.#watchlist.toggle(row.symbol));
  }

  #onClick(event: MouseEvent): void {
    const row = this.#rowAt(event.target);
    if (row === undefined) return;
    if ((event.target as Element).closest(".star") !== null) {
      this.#toggleWatched(row);
      // Otherwise Enter would press the star again.
      row.element.focus();
    } else if (!hasSelectionIn(row.element)) {
      // A click at the end of a selection of text does not open a chart. Text in other rows may be selected.
      this.#host.open(row.symbol);
    }
  }

  /** Moves the rows that are out of order. A row loses the focus when it moves, and gets it back. */
  #sort(): void {
    const focused = this.#rowAt(document.activeElement);
    let next = this.#body.firstElementChild;
    for (const { element } of this.#shown) {
      if (element === next) next = element.nextElementSibling;
      else this.#body.insertBefore(element, next);
    }
    focused?.element.focus({ preventScroll: true });
  }

  #schedulePaint(): void {
    if (this.#paintPending) return;
    this.#paintPending = true;
    const wait = Math.max(0, this.#paintedAtMs + PAINT_MS - performance.now());
    setTimeout(() => requestAnimationFrame(() => this.#paint()), wait);
  }

  #paint(): void {
    const now = performance.now();
    this.#paintPending = false;
    this.#paintedAtMs = now;
    for (const row of this.#dirty) {
      const ticker = this.#tickers.get(row.symbol);
      const isOpen = row.symbol === this.#openSymbol;
      if (ticker === undefined || (row.element.hidden && !isOpen)) continue;
      const figures = row.paint(ticker, now);
      if (isOpen) showHeadline(this.#host.headline, figures, row.labels);
      this.#highlighted.add(row);
    }
    this.#dirty.clear();
    for (const row of this.#highlighted) {
      if (!row.endHighlights(now)) this.#highlighted.delete(row);
    }
    if (this.#highlighted.size > 0) this.#schedulePaint();
  }

  /** Only one row is in the tab order. The arrow keys select which one. */
  #makeFocusable(row: Row): void {
    if (this.#focusable !== null) this.#focusable.element.tabIndex = -1;
    row.element.tabIndex = 0;
    this.#focusable = row;
  }

  #onKey(event: KeyboardEvent): void {
    const focusable = this.#focusable;
    if (focusable === null || focusable.element.hidden) return;
    const isControl = event.target instanceof HTMLButtonElement || event.target instanceof HTMLAnchorElement;
    if (event.key === "Enter" && !isControl) this.#host.open(focusable.symbol);
    if (event.key === "w") this.#toggleWatched(focusable);
    const rows = this.#shown;
    const at = this.#hasPlace ? rows.indexOf(focusable) : -1;
    // An open chart has the same keys for its candles.
    const hasJumps = this.#openSymbol === null || this.#rowAt(event.target) !== undefined;
    const jumps = { PageDown: at + PAGE_ROWS, PageUp: at - PAGE_ROWS, Home: 0, End: rows.length - 1 };
    const targets: Partial<Record<string, number>> = { ArrowDown: at + 1, ArrowUp: at - 1, ...(hasJumps && jumps) };
    const target = targets[event.key];
    if (target === undefined) return;
    event.preventDefault();
    rows[Math.max(0, Math.min(target, rows.length - 1))]?.element.focus();
  }
}

function hasSelectionIn(element: Element): boolean {
  const selection = getSelection();
  return selection !== null && !selection.isCollapsed && element.contains(selection.focusNode);
}
