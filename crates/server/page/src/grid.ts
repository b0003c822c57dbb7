/**
 * The grid of quotes. It keeps the rows in order, repaints changed rows, filters them, and handles the keyboard.
 *
 * Rows are repainted at most ten times per second, even if updates arrive faster.
 */

import { isShortcut } from "./keys";
import type { Ticker } from "./quotes";
import { Row } from "./row";
import type { Watchlist } from "./watchlist";

/** The shortest time between two repaints. Nobody can read faster changes, and the page would need several times the processor time. */
const PAINT_MS = 100;

/** The number of rows that Page Up and Page Down skip. */
const PAGE_ROWS = 10;

export class Grid {
  private readonly rows = new Map<string, Row>();
  private readonly tickers: ReadonlyMap<string, Ticker>;
  private readonly body: HTMLElement;
  private readonly watchlist: Watchlist;
  private readonly open: (symbol: string) => void;
  private readonly dirty = new Set<Row>();
  /** Rows with a highlighted price. */
  private readonly highlighted = new Set<Row>();
  private paintPending = false;
  private paintedAtMs = Number.NEGATIVE_INFINITY;
  private terms: readonly string[] = [];
  private focusable: Row | null = null;
  private wasFocused = false;
  /** The symbol whose chart is open. Its row may appear later. */
  private openSymbol: string | null = null;

  /** Calls `open` when the user selects a row. */
  constructor(
    body: HTMLElement,
    tickers: ReadonlyMap<string, Ticker>,
    watchlist: Watchlist,
    open: (symbol: string) => void,
  ) {
    this.body = body;
    this.tickers = tickers;
    this.watchlist = watchlist;
    this.open = open;
    body.addEventListener("click", (event) => this.onClick(event));
    document.addEventListener("keydown", (event) => {
      if (isShortcut(event)) this.onKey(event);
    });
    body.addEventListener("focusin", (event) => {
      const row = this.rowAt(event.target);
      if (row === undefined) return;
      this.makeFocusable(row);
      this.wasFocused = true;
    });
  }

  add(symbol: string): Row {
    const row = new Row(symbol);
    row.showWatched(this.watchlist.has(symbol));
    this.rows.set(symbol, row);
    const next = [...this.body.children].find((other) => ((other as HTMLElement).dataset.symbol ?? "") > symbol);
    this.body.insertBefore(row.element, next ?? null);
    row.element.hidden = !this.matches(symbol);
    if (this.focusable === null) this.makeFocusable(row);
    if (symbol === this.openSymbol) this.markOpen(symbol);
    return row;
  }

  remove(symbol: string): void {
    const row = this.rows.get(symbol);
    if (row === undefined) return;
    row.element.remove();
    this.rows.delete(symbol);
    if (this.focusable === row) this.focusable = null;
  }

  row(symbol: string): Row | undefined {
    return this.rows.get(symbol);
  }

  /** Repaints the row of a symbol soon. */
  invalidate(symbol: string): void {
    const row = this.rows.get(symbol);
    if (row === undefined) return;
    this.dirty.add(row);
    this.schedulePaint();
  }

  /** Updates all ages, which change without new data. */
  paintAges(nowMs: number): void {
    for (const row of this.rows.values()) {
      const ticker = this.tickers.get(row.symbol);
      if (ticker !== undefined && !row.element.hidden) row.paintAge(ticker, nowMs);
    }
  }

  /** When the newest price of the rows that are shown was accepted. `null` without one. */
  newestPriceAtMs(): number | null {
    const shown = [...this.rows.values()].filter((row) => !row.element.hidden);
    const times = shown.flatMap((row) => this.tickers.get(row.symbol)?.acceptedAtMs ?? []);
    return times.length === 0 ? null : Math.max(...times);
  }

  /** Marks the row of the symbol whose chart is open. The focus returns to it. */
  markOpen(symbol: string | null): void {
    this.openSymbol = symbol;
    for (const row of this.rows.values()) row.showOpen(row.symbol === symbol);
    const row = this.rows.get(symbol ?? "");
    if (row === undefined) return;
    this.makeFocusable(row);
    this.revealOpen();
  }

  /** Scrolls to the row of the symbol whose chart is open, because the chart may cover it. */
  revealOpen(): void {
    this.rows.get(this.openSymbol ?? "")?.element.scrollIntoView({ block: "nearest" });
  }

  /** Shows only symbols that contain one of the words in `text`, and only watched ones if the user wants that. Returns their number. */
  filter(text: string): number {
    this.terms = text.toUpperCase().split(/[\s,]+/).filter((term) => term !== "");
    let shown = 0;
    for (const row of this.rows.values()) {
      const hidden = !this.matches(row.symbol);
      if (!hidden) shown += 1;
      if (row.element.hidden === hidden) continue;
      row.element.hidden = hidden;
      // Hidden rows are not repainted, so this row is out of date.
      if (!hidden) this.invalidate(row.symbol);
    }
    if (!this.hasPlace || this.focusable?.element.hidden !== false) {
      const first = this.visible()[0];
      if (first !== undefined) this.makeFocusable(first);
    }
    return shown;
  }

  focus(): void {
    this.focusable?.element.focus();
  }

  /** Whether the user has chosen a row, from which the arrow keys continue. */
  private get hasPlace(): boolean {
    return this.wasFocused || this.openSymbol !== null;
  }

  private rowAt(target: EventTarget | null): Row | undefined {
    const element = target instanceof Element ? target.closest<HTMLElement>("[data-symbol]") : null;
    return this.rows.get(element?.dataset.symbol ?? "");
  }

  private toggleWatched(row: Row): void {
    row.showWatched(this.watchlist.toggle(row.symbol));
  }

  private onClick(event: MouseEvent): void {
    const row = this.rowAt(event.target);
    if (row === undefined) return;
    if ((event.target as Element).closest(".star") !== null) {
      this.toggleWatched(row);
      // Otherwise Enter would press the star again.
      row.element.focus();
    } else if (!hasSelectionIn(row.element)) {
      // A click at the end of a selection of text does not open a chart. Text in other rows may be selected.
      this.open(row.symbol);
    }
  }

  private matches(symbol: string): boolean {
    if (this.watchlist.only && !this.watchlist.has(symbol)) return false;
    const name = symbol.toUpperCase();
    return this.terms.length === 0 || this.terms.some((term) => name.includes(term));
  }

  private visible(): Row[] {
    return [...this.body.children].flatMap((element) => {
      const { hidden, dataset } = element as HTMLElement;
      const row = hidden ? undefined : this.rows.get(dataset.symbol ?? "");
      return row === undefined ? [] : [row];
    });
  }

  private schedulePaint(): void {
    if (this.paintPending) return;
    this.paintPending = true;
    const wait = Math.max(0, this.paintedAtMs + PAINT_MS - performance.now());
    setTimeout(() => requestAnimationFrame(() => this.paint()), wait);
  }

  private paint(): void {
    const now = performance.now();
    this.paintPending = false;
    this.paintedAtMs = now;
    for (const row of this.dirty) {
      const ticker = this.tickers.get(row.symbol);
      if (ticker === undefined || row.element.hidden) continue;
      row.paint(ticker, now);
      this.highlighted.add(row);
    }
    this.dirty.clear();
    for (const row of this.highlighted) {
      if (!row.endHighlights(now)) this.highlighted.delete(row);
    }
    if (this.highlighted.size > 0) this.schedulePaint();
  }

  /** Only one row is in the tab order. The arrow keys select which one. */
  private makeFocusable(row: Row): void {
    if (this.focusable !== null) this.focusable.element.tabIndex = -1;
    row.element.tabIndex = 0;
    this.focusable = row;
  }

  private onKey(event: KeyboardEvent): void {
    const { focusable } = this;
    if (focusable === null || focusable.element.hidden) return;
    const isControl = event.target instanceof HTMLButtonElement || event.target instanceof HTMLAnchorElement;
    if (event.key === "Enter" && !isControl) this.open(focusable.symbol);
    if (event.key === "w") this.toggleWatched(focusable);
    const rows = this.visible();
    const at = this.hasPlace ? rows.indexOf(focusable) : -1;
    // An open chart has the same keys for its candles.
    const hasJumps = this.openSymbol === null || this.rowAt(event.target) !== undefined;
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
