/** One row of the grid. It creates its cells once, and then writes only changed values. */

import { compare, shownScale, subtract, withScale } from "./decimal";
import { formatAge, formatPercent } from "./format";
import { changePercent, explainChange, middle, shownState, type Ticker } from "./quotes";
import { History, Sparkline } from "./sparkline";

type Side = "bid" | "ask";

/** How long a changed price is highlighted. */
const HIGHLIGHT_MS = 280;

/** The shortest time between two drawings of the line, which moves less than a pixel per frame. */
const DRAW_MS = 200;

/** Prices with more characters get a smaller font on narrow screens. */
const LONG_PRICE = 10;

const UNKNOWN = "–";

const reducedMotion = matchMedia("(prefers-reduced-motion: reduce)");

function cell(name: string, role = "gridcell"): HTMLElement {
  const element = document.createElement("div");
  element.className = `cell ${name}`;
  element.dataset.cell = name;
  element.setAttribute("role", role);
  return element;
}

function write(element: HTMLElement, text: string): void {
  if (element.textContent !== text) element.textContent = text;
}

export class Row {
  readonly element = document.createElement("div");
  readonly symbol: string;
  private readonly star = document.createElement("button");
  private readonly mark = document.createElement("span");
  private readonly cells = {
    bid: cell("bid"),
    ask: cell("ask"),
    spread: cell("spread"),
    change: cell("change"),
    age: cell("age"),
  };
  private readonly sparkline = new Sparkline();
  private readonly history = new History();
  private shown: Partial<Record<Side, string>> = {};
  /** When the highlight of a changed price ends. */
  private readonly highlightedUntilMs = new Map<Side, number>();
  /**
   * The largest number of decimal places in the prices of this symbol, without zeros at the end. All prices are shown
   * with it, because some exchanges always send eight places.
   */
  private priceScale = 0;
  private refusal: string | null = null;
  private drawnAtMs = Number.NEGATIVE_INFINITY;
  private lineOutdated = false;

  constructor(symbol: string) {
    this.symbol = symbol;
    const { element, cells } = this;
    element.className = "row";
    element.tabIndex = -1;
    element.dataset.testid = `row-${symbol}`;
    element.dataset.symbol = symbol;
    element.setAttribute("role", "row");

    this.star.type = "button";
    this.star.className = "star";
    this.star.tabIndex = -1;
    this.star.setAttribute("aria-label", `Watch ${symbol}`);
    const name = document.createElement("button");
    name.type = "button";
    name.className = "name";
    name.tabIndex = -1;
    name.textContent = symbol;
    name.title = "Show the candles";
    const simulated = document.createElement("span");
    simulated.className = "tag sim";
    simulated.textContent = "sim";
    simulated.title = "This price is simulated";
    this.mark.className = "tag mark";
    const head = cell("symbol", "rowheader");
    head.append(this.star, name, simulated, this.mark);

    const trend = cell("trend");
    trend.setAttribute("aria-label", "recent prices");
    trend.append(this.sparkline.element);
    element.append(head, cells.bid, cells.ask, cells.spread, cells.change, trend, cells.age);
  }

  /** Adds a price to the line. This also works in a hidden tab, where no frames are painted. */
  remember(ticker: Ticker, nowMs: number): void {
    const mid = middle(ticker.quote);
    if (mid === null) return;
    this.history.add(mid, nowMs);
    this.lineOutdated = true;
  }

  /** Sets the reason why the server refused the symbol, or `null`. */
  refuse(reason: string | null): void {
    this.refusal = reason;
  }

  /** Shows whether the user watches the symbol. */
  showWatched(watched: boolean): void {
    this.star.setAttribute("aria-pressed", String(watched));
    this.star.title = watched ? "Remove from the watchlist" : "Add to the watchlist";
  }

  /** Shows whether the chart of the symbol is open. */
  showOpen(open: boolean): void {
    if (open) this.element.setAttribute("aria-current", "true");
    else this.element.removeAttribute("aria-current");
  }

  paint(ticker: Ticker, nowMs: number): void {
    const { quote, position } = ticker;
    const state = shownState(ticker);
    // Without bid and ask, the last price takes their place.
    const last = quote?.bid === undefined && quote?.ask === undefined ? quote?.last : undefined;
    for (const price of [quote?.bid, quote?.ask, last]) {
      if (price !== undefined) this.priceScale = Math.max(this.priceScale, shownScale(price));
    }
    this.paintPrice("bid", quote?.bid, nowMs, last === undefined ? UNKNOWN : "last");
    this.paintPrice("ask", quote?.ask ?? last, nowMs, UNKNOWN);
    this.cells.bid.classList.toggle("label", last !== undefined);
    this.paintSpread(quote?.bid, quote?.ask);
    this.paintChange(changePercent(ticker), explainChange(ticker));
    if (nowMs - this.drawnAtMs >= DRAW_MS) this.draw(nowMs);
    this.element.dataset.state = state;
    this.element.dataset.simulated = String(ticker.simulated);
    if (position !== null) this.element.dataset.seq = String(position.seq);
    write(this.mark, this.refusal ?? (state === "ok" ? "" : state));
    this.paintAge(ticker, nowMs);
  }

  /** Repaints the values that change without an update: the age, and the line if it was not drawn in the last frame. */
  paintAge(ticker: Ticker, nowMs: number): void {
    const { acceptedAtMs } = ticker;
    write(this.cells.age, acceptedAtMs === null ? UNKNOWN : formatAge(nowMs - acceptedAtMs));
    if (this.lineOutdated && nowMs - this.drawnAtMs >= DRAW_MS) this.draw(nowMs);
  }

  /** Ends the highlights whose time is over. Returns whether others remain. */
  endHighlights(nowMs: number): boolean {
    for (const [side, untilMs] of this.highlightedUntilMs) {
      if (nowMs < untilMs) continue;
      delete this.cells[side].dataset.highlight;
      this.highlightedUntilMs.delete(side);
    }
    return this.highlightedUntilMs.size > 0;
  }

  private draw(nowMs: number): void {
    this.sparkline.draw(this.history);
    this.drawnAtMs = nowMs;
    this.lineOutdated = false;
  }

  private paintPrice(side: Side, price: string | undefined, nowMs: number, instead: string): void {
    const before = this.shown[side];
    const element = this.cells[side];
    const text = price === undefined ? instead : withScale(price, this.priceScale);
    write(element, text);
    if (price === before && price !== undefined) return;
    element.classList.toggle("long", text.length > LONG_PRICE);
    if (price === undefined) {
      delete this.shown[side];
      delete element.dataset.direction;
      return;
    }
    this.shown[side] = price;
    const order = before === undefined ? 0 : compare(price, before);
    if (order !== 0) this.highlight(side, order > 0 ? "up" : "down", nowMs);
  }

  /** Highlights a changed price. It does not fade out, because a frame for each step would double the work of the page. */
  private highlight(side: Side, direction: "up" | "down", nowMs: number): void {
    const element = this.cells[side];
    // The arrow stays.
    element.dataset.direction = direction;
    if (reducedMotion.matches) return;
    element.dataset.highlight = direction;
    this.highlightedUntilMs.set(side, nowMs + HIGHLIGHT_MS);
  }

  private paintSpread(bid: string | undefined, ask: string | undefined): void {
    const { spread } = this.cells;
    if (bid === undefined || ask === undefined) {
      write(spread, UNKNOWN);
      return;
    }
    const difference = withScale(subtract(ask, bid), this.priceScale);
    write(spread, difference);
    spread.classList.toggle("crossed", difference.startsWith("-"));
    spread.title = difference.startsWith("-") ? "Crossed: the bid is above the ask" : "";
  }

  private paintChange(percent: number | null, explanation: string): void {
    const { change } = this.cells;
    if (change.title !== explanation) change.title = explanation;
    write(change, percent === null ? UNKNOWN : formatPercent(percent));
    const shown = percent === null ? 0 : Number(percent.toFixed(3));
    const trend = shown > 0 ? "up" : shown < 0 ? "down" : "flat";
    if (change.dataset.direction !== trend) {
      change.dataset.direction = trend;
      this.element.dataset.trend = trend;
    }
  }
}
