/** One row of the grid. It creates its cells once, and then writes only changed values. */

import { delayLabel } from "@tickwire/client";
import type { ZoneOf } from "./clock";
import { compare, isDecimal, shownScale, subtract, withScale } from "./decimal";
import { changeOf, lastMid, lastTrade } from "./figures";
import { formatAge, formatPercent, formatPrice, formatVolume, withSign } from "./format";
import { middle, shownState, type Ticker } from "./quotes";
import { History, Sparkline } from "./sparkline";
import { describeOpening } from "./status";

type Side = "bid" | "ask" | "last";

/** How long a changed price is highlighted. */
const HIGHLIGHT_MS = 280;

/** The shortest time between two drawings of the line, which moves less than a pixel per frame. */
const DRAW_MS = 200;

/** Prices with more characters get a smaller font on narrow screens. */
const LONG_PRICE = 10;

const MID_DIGITS = 10;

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

/** Writes the tooltip, or the small text beside a value. */
function annotate(element: HTMLElement, attribute: "title" | "data-note", text = ""): void {
  if (text === "") element.removeAttribute(attribute);
  else if (element.getAttribute(attribute) !== text) element.setAttribute(attribute, text);
}

export class Row {
  readonly element = document.createElement("div");
  readonly symbol: string;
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
  readonly #history = new History();
  #shown: Partial<Record<Side, string>> = {};
  /** When the highlight of a changed price ends. */
  readonly #highlightedUntilMs = new Map<Side, number>();
  /**
   * The largest number of decimal places in the prices of this symbol, without zeros at the end. All prices are shown
   * with it, because some exchanges always send eight places. A tick size replaces it.
   */
  #priceScale = 0;
  #refusal: string | null = null;
  #drawnAtMs = Number.NEGATIVE_INFINITY;
  #lineOutdated = false;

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
    name.className = "name";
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
    trend.setAttribute("aria-label", "recent prices");
    trend.append(this.#sparkline.element);
    element.append(head, cells.last, cells.bid, cells.ask, cells.spread, cells.change, cells.volume, trend, cells.time);
  }

  /** Adds a price to the line. This also works in a hidden tab, where no frames are painted. */
  remember(ticker: Ticker, nowMs: number): void {
    const mid = middle(ticker.quote);
    if (mid === null) return;
    this.#history.add(mid, nowMs);
    this.#lineOutdated = true;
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

  paint(ticker: Ticker, nowMs: number): void {
    const { position, stats, instrument } = ticker;
    const state = shownState(ticker);
    const volume = stats.day?.volume;
    write(this.#fullName, instrument.name ?? "");
    annotate(this.#fullName, "title", instrument.name);
    this.#paintPrices(ticker, nowMs);
    this.#paintChange(ticker);
    write(this.#cells.volume, volume === undefined ? "" : formatVolume(Number(volume)));
    annotate(this.#cells.volume, "title", volume);
    if (nowMs - this.#drawnAtMs >= DRAW_MS) this.#draw(nowMs);
    this.element.dataset.state = state;
    this.element.dataset.simulated = String(ticker.simulated);
    this.element.dataset.followed = String(position !== null);
    const halt = state === "halted" ? `Halted${ticker.halt ? `: ${ticker.halt}` : ""}` : undefined;
    write(this.#delay, delayLabel(ticker.delay));
    write(this.#mark, this.#refusal ?? halt ?? (state === "ok" ? "" : state));
    annotate(this.#mark, "title", state === "stale" ? "No prices arrive" : state === "closed" ? describeOpening(stats, this.#zoneOf) : halt);
    this.paintAge(ticker, nowMs);
  }

  /** Shows the painted price, change and labels in another place too. */
  copyFigures(target: HTMLElement): void {
    const labels = this.element.dataset.state === "halted" ? [this.#delay, this.#mark] : [this.#delay];
    const parts = [this.#cells.last, this.#cells.change, ...labels.filter((label) => label.textContent !== "")];
    target.replaceChildren(...parts.map((part) => part.cloneNode(true)));
    target.dataset.state = this.element.dataset.state;
    for (const copy of target.children) copy.removeAttribute("role");
  }

  /** Repaints the values that change without an update: the age, and the line if it was not drawn in the last frame. */
  paintAge(ticker: Ticker, nowMs: number): void {
    const { acceptedAtMs, quote, stats, delay = 0 } = ticker;
    const zone = this.#zoneOf(stats);
    const time = quote?.time ?? (acceptedAtMs === null ? undefined : (Date.now() - nowMs + acceptedAtMs) / 1000 - delay);
    const date = time === undefined ? "" : zone.date(time);
    const age = acceptedAtMs !== null && shownState(ticker) === "stale" ? `${formatAge(nowMs - acceptedAtMs + 1000 * delay)} ago` : "";
    write(this.#cells.time, time === undefined ? (stats.day?.date ?? UNKNOWN) : zone.clock(time));
    annotate(this.#cells.time, "data-note", date === zone.date(Date.now() / 1000) ? age : date);
    annotate(this.#cells.time, "title", time === undefined ? "" : zone.describe(time));
    if (this.#lineOutdated && nowMs - this.#drawnAtMs >= DRAW_MS) this.#draw(nowMs);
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

  #draw(nowMs: number): void {
    this.#sparkline.draw(this.#history);
    this.#drawnAtMs = nowMs;
    this.#lineOutdated = false;
  }

  #paintPrices(ticker: Ticker, nowMs: number): void {
    const { bid, ask } = ticker.quote ?? {};
    const { tickSize, currency } = ticker.instrument;
    const traded = lastTrade(ticker);
    const prices = [bid, ask, traded ?? bid ?? ticker.stats.day?.last].filter((price) => price !== undefined);
    this.#priceScale = tickSize === undefined ? Math.max(this.#priceScale, ...prices.map(shownScale)) : shownScale(tickSize);
    const last = traded ?? this.#roundMid(lastMid(ticker), prices);
    this.#paintPrice("bid", bid, nowMs);
    this.#paintPrice("ask", ask, nowMs);
    this.#paintPrice("last", last, nowMs);
    this.#paintSpread(bid, ask);
    annotate(this.#cells.last, "data-note", currency);
    annotate(this.#cells.last, "title", last === traded ? "" : "Mid price");
    this.element.dataset.quoted = String((bid ?? ask) !== undefined);
  }

  /** A mid price with the digits of the prices that it is made of. */
  #roundMid(mid: number | null, prices: readonly string[]): string | undefined {
    if (mid === null) return undefined;
    const places = Math.max(this.#priceScale, ...prices.map(shownScale));
    // Prices with floating-point noise have no known digits.
    const rounded = places === 0 ? String(Number(mid.toPrecision(MID_DIGITS))) : formatPrice(mid, places);
    return isDecimal(rounded) ? rounded : undefined;
  }

  #paintPrice(side: Side, price: string | undefined, nowMs: number): void {
    const before = this.#shown[side];
    const element = this.#cells[side];
    const text = price === undefined ? UNKNOWN : withScale(price, this.#priceScale);
    write(element, text);
    if (price === before && price !== undefined) return;
    element.classList.toggle("long", text.length > LONG_PRICE);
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

  /** A close that was adjusted for a split can have many more digits than the prices. */
  #roundAmount(amount: string): string {
    return Number(amount).toFixed(Math.max(this.#priceScale, Math.min(shownScale(amount), 2), shownScale(this.#shown.last ?? "0")));
  }

  #paintChange(ticker: Ticker): void {
    const { change } = this.#cells;
    const { percent, amount, explanation } = changeOf(ticker);
    // Exchanges show the amount and two places. Currencies move too little for that.
    const isListed = amount !== undefined && (ticker.stats.hours ?? ticker.instrument.name) !== undefined;
    const places = isListed ? 2 : 3;
    annotate(change, "title", explanation);
    annotate(change, "data-note", isListed ? withSign(this.#roundAmount(amount)) : "");
    write(change, percent === null ? UNKNOWN : formatPercent(percent, places));
    const shown = percent === null ? 0 : Number(percent.toFixed(places));
    const trend = shown > 0 ? "up" : shown < 0 ? "down" : "flat";
    if (change.dataset.direction !== trend) change.dataset.direction = trend;
  }
}
