/** One row of the grid. It creates its cells once, and then writes only changed values. */

import { delayLabel } from "@tickwire/client";
import type { ZoneOf } from "./clock";
import { compare, shownScale, subtract, withScale } from "./decimal";
import { write } from "./elements";
import { changeOf, figuresOf, lastTrade, pricesOf, type Figures } from "./figures";
import { formatAge } from "./format";
import { shownState, type Ticker } from "./quotes";
import { Sparkline, type History } from "./sparkline";
import { describeOpening } from "./status";

type Side = "bid" | "ask" | "last";

/** How long a changed price is highlighted. */
const HIGHLIGHT_MS = 280;

/** Prices and symbols with more characters get a smaller font on narrow screens. */
const LONG_TEXT = 9;

const UNKNOWN = "–";

const reducedMotion = matchMedia("(prefers-reduced-motion: reduce)");

function cell(name: string, role = "gridcell"): HTMLElement {
  const element = document.createElement("div");
  element.className = `cell ${name}`;
  element.dataset.cell = name;
  element.setAttribute("role", role);
  return element;
}

/** Writes the tooltip, or the small text beside a value. */
function annotate(element: HTMLElement, attribute: "title" | "data-note", text = ""): void {
  if (text === "") element.removeAttribute(attribute);
  else if (element.getAttribute(attribute) !== text) element.setAttribute(attribute, text);
}

export class Row {
  readonly element = document.createElement("div");
  readonly symbol: string;
  /** The prices of the day, once they have been read. */
  history: History | undefined;
  readonly #star = document.createElement("button");
  readonly #mark = document.createElement("span");
  readonly #delay = document.createElement("span");
  readonly #fullName = document.createElement("bdi");
  readonly #zoneOf: ZoneOf;
  readonly #cells = {
    last: cell("last"),
    volume: cell("volume"),
    bid: cell("bid"),
    ask: cell("ask"),
    spread: cell("spread"),
    change: cell("change"),
    time: cell("time"),
  };
  readonly #sparkline = new Sparkline();
  #shown: Partial<Record<Side, string>> = {};
  /** When the highlight of a changed price ends. */
  readonly #highlightedUntilMs = new Map<Side, number>();
  /**
   * The largest number of decimal places in the prices of this symbol, without zeros at the end. All prices are shown
   * with it, because some exchanges always send eight places. A tick size replaces it.
   */
  #priceScale = 0;
  #refusal: string | null = null;

  constructor(symbol: string, zoneOf: ZoneOf) {
    this.#zoneOf = zoneOf;
    this.symbol = symbol;
    const element = this.element;
    const cells = this.#cells;
    element.className = "row";
    element.tabIndex = -1;
    element.dataset.testid = `row-${symbol}`;
    element.dataset.symbol = symbol;
    element.setAttribute("role", "row");

    this.#star.type = "button";
    this.#star.className = "star";
    this.#star.tabIndex = -1;
    this.#star.setAttribute("aria-label", `Watch ${symbol}`);
    const name = document.createElement("button");
    name.type = "button";
    name.className = symbol.length > LONG_TEXT ? "name long" : "name";
    name.tabIndex = -1;
    name.textContent = symbol;
    name.title = "Show the candles";
    const simulated = document.createElement("span");
    simulated.className = "tag sim";
    simulated.textContent = "sim";
    simulated.title = "This price is simulated";
    this.#mark.className = "tag mark";
    this.#delay.className = "tag delay";
    const head = cell("symbol", "rowheader");
    this.#fullName.className = "full-name";
    head.append(this.#star, name, simulated, this.#delay, this.#mark, this.#fullName);

    const trend = cell("trend");
    trend.setAttribute("aria-label", "prices of the day");
    trend.append(this.#sparkline.element);
    element.append(head, cells.last, cells.bid, cells.ask, cells.spread, cells.change, cells.volume, trend, cells.time);
  }

  /** Sets the reason why the server refused the symbol, or `null`. */
  refuse(reason: string | null): void {
    this.#refusal = reason;
  }

  /** Shows whether the user watches the symbol. */
  showWatched(watched: boolean): void {
    this.#star.setAttribute("aria-pressed", String(watched));
    this.#star.title = watched ? "Remove from the watchlist" : "Add to the watchlist";
  }

  /** Shows whether the chart of the symbol is open. */
  showOpen(open: boolean): void {
    if (open) this.element.setAttribute("aria-current", "true");
    else this.element.removeAttribute("aria-current");
  }

  /** Returns the painted figures. */
  paint(ticker: Ticker, nowMs: number): Figures {
    const { position, stats, instrument } = ticker;
    const { tickSize } = instrument;
    const scales = tickSize ? [shownScale(tickSize)] : [this.#priceScale, ...pricesOf(ticker).map(shownScale)];
    this.#priceScale = Math.max(...scales);
    const figures = figuresOf(ticker, this.#priceScale);
    const { state } = figures;

    write(this.#fullName, instrument.name ?? "");
    annotate(this.#fullName, "title", instrument.name);
    this.#paintPrices(ticker, figures, nowMs);
    this.#paintChange(ticker, figures, nowMs);
    write(this.#cells.volume, figures.volume ?? "");
    annotate(this.#cells.volume, "title", stats.day?.volume);

    this.element.dataset.state = state;
    this.element.dataset.simulated = String(ticker.simulated);
    this.element.dataset.followed = String(position !== null);
    const halt = state === "halted" ? `Halted${ticker.halt ? `: ${ticker.halt}` : ""}` : undefined;
    write(this.#delay, delayLabel(ticker.delay));
    write(this.#mark, this.#refusal ?? halt ?? (state === "ok" ? "" : state));
    annotate(this.#mark, "title", state === "stale" ? "No prices arrive" : state === "closed" ? describeOpening(stats, this.#zoneOf) : halt);
    this.paintAge(ticker, nowMs);
    return figures;
  }

  /** The labels that belong beside the price wherever it is shown. The chart has its own warning for stale prices. */
  get labels(): HTMLElement[] {
    return this.element.dataset.state === "stale" ? [this.#delay] : [this.#delay, this.#mark];
  }

  /** Repaints the age, which changes without an update. */
  paintAge(ticker: Ticker, nowMs: number): void {
    const { acceptedAtMs, quote, stats, delay = 0 } = ticker;
    const zone = this.#zoneOf(stats);
    const time = quote?.time ?? (acceptedAtMs === null ? undefined : (Date.now() - nowMs + acceptedAtMs) / 1000 - delay);
    const date = time === undefined ? "" : zone.date(time);
    const age = acceptedAtMs !== null && shownState(ticker) === "stale" ? `${formatAge(nowMs - acceptedAtMs + 1000 * delay)} ago` : "";
    write(this.#cells.time, time === undefined ? (stats.day?.date ?? UNKNOWN) : zone.clock(time));
    annotate(this.#cells.time, "data-note", date === zone.date(Date.now() / 1000) ? age : date);
    annotate(this.#cells.time, "title", time === undefined ? "" : zone.describe(time));
  }

  /** Ends the highlights whose time is over. Returns whether others remain. */
  endHighlights(nowMs: number): boolean {
    for (const [side, untilMs] of this.#highlightedUntilMs) {
      if (nowMs < untilMs) continue;
      delete this.#cells[side].dataset.highlight;
      this.#highlightedUntilMs.delete(side);
    }
    return this.#highlightedUntilMs.size > 0;
  }

  #paintPrices(ticker: Ticker, figures: Figures, nowMs: number): void {
    for (const side of ["bid", "ask", "last"] as const) this.#paintPrice(side, figures[side], nowMs);
    this.#paintSpread(figures.bid, figures.ask);
    annotate(this.#cells.last, "data-note", ticker.instrument.currency);
    annotate(this.#cells.last, "title", figures.last && lastTrade(ticker) === undefined ? "Mid price" : "");
  }

  #paintPrice(side: Side, price: string | undefined, nowMs: number): void {
    const before = this.#shown[side];
    const element = this.#cells[side];
    const text = price ?? UNKNOWN;
    write(element, text);
    if (price === before && price !== undefined) return;
    element.classList.toggle("long", text.length > LONG_TEXT);
    if (price === undefined) {
      delete this.#shown[side];
      delete element.dataset.direction;
      return;
    }
    this.#shown[side] = price;
    const order = before === undefined ? 0 : compare(price, before);
    if (order !== 0) this.#highlight(side, order > 0 ? "up" : "down", nowMs);
  }

  /** Highlights a changed price. It does not fade out, because a frame for each step would double the work of the page. */
  #highlight(side: Side, direction: "up" | "down", nowMs: number): void {
    const element = this.#cells[side];
    // The arrow stays.
    element.dataset.direction = direction;
    if (reducedMotion.matches) return;
    element.dataset.highlight = direction;
    this.#highlightedUntilMs.set(side, nowMs + HIGHLIGHT_MS);
  }

  #paintSpread(bid: string | undefined, ask: string | undefined): void {
    const { spread } = this.#cells;
    if (bid === undefined || ask === undefined) {
      write(spread, UNKNOWN);
      return;
    }
    const difference = withScale(subtract(ask, bid), this.#priceScale);
    write(spread, difference);
    spread.classList.toggle("crossed", difference.startsWith("-"));
    spread.title = difference.startsWith("-") ? "Crossed: the bid is above the ask" : "";
  }

  #paintChange(ticker: Ticker, { percent, amount, direction, explanation }: Figures, nowMs: number): void {
    const { change } = this.#cells;
    write(change, percent ?? amount ?? UNKNOWN);
    annotate(change, "title", explanation);
    annotate(change, "data-note", percent && amount);
    // The change and the line take their colour from the row.
    if (this.element.dataset.trend !== direction) this.element.dataset.trend = direction;

    const { from, to } = changeOf(ticker);
    if (this.history === undefined || from === null || to === null) return;
    this.history.add(to, nowMs);
    this.#sparkline.draw(this.history.heights(from, to));
  }
}
