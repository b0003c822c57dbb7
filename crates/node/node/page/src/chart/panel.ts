/**
 * The chart of one symbol: loads its bars, follows the newest one, and handles the keyboard. This module and the chart
 * library are loaded when the first chart opens.
 */

import type { Tickwire } from "@tickwire/client";
import { DEFAULT_INTERVAL, type Selection } from "../address";
import { isFromServer, type CatalogReader } from "../catalog";
import { exchangeZone, type ZoneOf } from "../clock";
import { isShortcut } from "../keys";
import type { RadioButtons } from "../radio";
import type { Zone } from "../zone";
import { PRICES, SECONDS, type Bar, type Interval, type Price } from "./bars";
import { Candles } from "./candles";
import { BarHistory } from "./history";
import { describeBar, readAloud, type Legend } from "./legend";
import { endOfSplits, followBars } from "./live";
import { Tape } from "./tape";
import { seriesName, Udf, type SymbolInfo } from "./udf";
import type { Drawn } from "./volume";
import { firstWholeMinute, readDayStart, startOf, tradingDays, UTC_DAYS, vwaps, type DayOf, type DayStart } from "./vwap";
import { Warning } from "./warning";

/** The number of bars that are loaded at once. */
const PAGE_BARS = 500;

/** The longest range, in bars, in which the end of a pause is searched at once. */
const RANGE_MAX = 4000;

/** A time after all bars, in seconds. The clocks of publishers may be ahead. */
const FUTURE = 4_102_444_800;

/** How long to wait before a failed request is repeated. */
const RETRY_MS = 5000;

/** How long to collect reasons for a reload. An import comes in many parts. */
const RELOAD_MS = 300;

/** Splits make old prices small. Below this price, the legend has two more digits for them. */
const SMALL_PRICE = 10;

/** How many bars Page Up and Page Down skip. */
const SKIPPED = 10;

export interface PanelElements {
  readonly section: HTMLElement;
  readonly plot: HTMLElement;
  readonly newest: HTMLButtonElement;
  readonly legend: HTMLElement;
  readonly status: HTMLElement;
  readonly tape: HTMLElement;
  readonly warning: HTMLElement;
}

export interface PanelButtons {
  readonly intervals: RadioButtons<Interval>;
  readonly prices: RadioButtons<Price>;
}

export interface PanelSource {
  readonly client: Tickwire;
  readonly catalog: CatalogReader;
  readonly zoneOf: ZoneOf;
}

/** The chart that is shown. A new symbol, interval or price starts a new one. */
interface Shown {
  readonly selection: Selection;
  /** The name of its bars in requests. */
  readonly name: string;
  readonly price: Price;
  readonly interval: Interval;
  readonly info: SymbolInfo;
  readonly zone: Zone;
  readonly dayOf: DayOf;
  /** A time after the last split. */
  readonly adjustedUntil: number;
  readonly history: BarHistory;
  readonly signal: AbortSignal;
}

export class ChartPanel {
  private readonly elements: PanelElements;
  private readonly source: PanelSource;
  private readonly udf: Udf;
  private readonly buttons: PanelButtons;
  private readonly candles: Candles;
  private readonly tape: Tape;
  private readonly warning: Warning;
  /** The trades before the loaded bars, and the minute for which they were requested last. */
  private dayStart: DayStart | null = null;
  private dayStartWanted: number | null = null;
  private vwaps: Drawn["vwaps"] = [];
  private selection: Selection | null = null;
  private shown: Shown | null = null;
  private running = new AbortController();
  private isLoading = false;
  /** The bar that the pointer or the keyboard has selected. */
  private selected: Bar | null = null;
  private framePending = false;
  private reloadTimer: ReturnType<typeof setTimeout> | undefined;
  /** Whether the chart may change to longer candles if it has none. That ends when the user chooses some. */
  private mayLengthen = false;

  constructor(elements: PanelElements, buttons: PanelButtons, source: PanelSource) {
    this.elements = elements;
    this.buttons = buttons;
    this.tape = new Tape(elements.tape, source.client, () => this.offerTrades());
    this.warning = new Warning(elements.warning, source.client);
    this.source = source;
    this.udf = new Udf(source.client);
    this.candles = new Candles(elements.plot, {
      pointed: (time) => this.select(time === null ? null : (this.bars[this.indexAt(time)] ?? null)),
      scrolled: () => {
        elements.newest.hidden = this.isAtNewest;
        void this.loadMore();
      },
    });
    elements.newest.addEventListener("click", () => {
      // The button disappears, and the focus would be lost with it.
      elements.plot.focus({ preventScroll: true });
      void this.goToNewest();
    });
    // This comes after the handlers of the document, so that a focused row gets the keys that both have.
    addEventListener("keydown", (event) => {
      if (!elements.section.hidden && isShortcut(event)) this.onKey(event);
    });
    elements.plot.addEventListener("focus", () => this.announce());
    elements.plot.addEventListener("blur", () => this.candles.clearPointer());
  }

  /**
   * Shows a symbol. Another interval or price of the same symbol shows the same time. Failed requests are repeated until another
   * symbol is shown.
   */
  async show(selection: Selection): Promise<void> {
    const isSameSymbol = this.shown?.selection.symbol === selection.symbol;
    const to = isSameSymbol ? this.visibleUntil : FUTURE;
    this.mayLengthen = !isSameSymbol && selection.interval === DEFAULT_INTERVAL;
    this.stop();
    this.tape.follow(selection.symbol);
    this.warning.follow(selection.symbol);
    this.report("Loading…");
    await this.load(selection, to);
  }

  /** Reads the bars again soon. The chart keeps its place and its zoom. */
  reload(): void {
    this.reloadTimer ??= setTimeout(() => {
      this.abort();
      if (this.selection !== null) void this.load(this.selection, this.visibleUntil);
    }, RELOAD_MS);
  }

  private async load(selection: Selection, to: number): Promise<void> {
    const { signal } = this.running;
    this.selection = selection;
    while (!signal.aborted) {
      try {
        await this.start(selection, to, signal);
        return;
      } catch (error) {
        if (signal.aborted) return;
        this.report(isFromServer(error) ? error.message : "The server cannot be reached. Trying again…");
        await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
      }
    }
  }

  /** Ends all requests and updates. */
  close(): void {
    this.stop();
    this.tape.follow(null);
    this.warning.follow(null);
  }

  private abort(): void {
    this.running.abort();
    this.running = new AbortController();
    clearTimeout(this.reloadTimer);
    this.reloadTimer = undefined;
  }

  private stop(): void {
    this.abort();
    this.selection = null;
    this.shown = null;
    this.selected = null;
    this.elements.legend.replaceChildren();
    delete this.elements.plot.dataset.bars;
    this.elements.newest.hidden = true;
    this.candles.clear();
    this.candles.markPrice(undefined);
  }

  recolour(): void {
    this.candles.recolour();
  }

  private get bars(): readonly Bar[] {
    return this.shown?.history.bars ?? [];
  }

  private get isAtNewest(): boolean {
    return this.shown?.history.hasNewer !== true && this.candles.isAtEnd;
  }

  /** The end of the last visible bar, unless the chart follows the newest one. */
  private get visibleUntil(): number {
    const end = this.isAtNewest ? null : this.candles.visibleEnd;
    return this.shown === null || end === null ? FUTURE : end + SECONDS[this.shown.interval];
  }

  /** Loads the bars before `to`, and follows the newest ones. */
  private async start(selection: Selection, to: number, signal: AbortSignal): Promise<void> {
    const { symbol, interval } = selection;
    const [known, [listing]] = await Promise.all([this.udf.symbol(symbol, signal), this.source.catalog.named([symbol])]);
    // Unless an imported past decides, trades come first, because only they have a volume.
    const prices = known.prices.length === 0 && this.tape.hasTrades ? (["trade"] as const) : known.prices;
    const price = [selection.price, known.defaultPrice ?? "trade" as const].find((price) => price !== null && prices.includes(price)) ?? "mid";
    const name = seriesName(symbol, price);
    // A reload must reach back to the first visible bar.
    const count = Math.min(RANGE_MAX, Math.max(PAGE_BARS, this.indexAt(to - 1) + 1));
    const [info, found] = await Promise.all([price === "mid" ? known : this.udf.symbol(name, signal), this.udf.bars(name, interval, to, count, signal)]);
    // Short bars are not kept for years.
    const isOlder = to < FUTURE && found.length > 0;
    const bars = to === FUTURE || isOlder ? found : await this.udf.bars(name, interval, FUTURE, PAGE_BARS, signal);
    const shortest = bars.length === 0 ? await this.shortestInterval(name, signal) : null;
    if (signal.aborted) return;
    const longer = shortest !== null && SECONDS[shortest] > SECONDS[interval] ? shortest : null;
    if (longer !== null && this.mayLengthen) return this.buttons.intervals.choose(longer);
    const stats = listing?.stats ?? {};
    const zone = this.source.zoneOf(stats);
    const dayOf = tradingDays(exchangeZone(stats), info.evening);
    const adjustedUntil = endOfSplits(listing?.instrument.splits ?? [], Date.now() / 1000);
    this.buttons.prices.offer(prices.includes("trade") ? prices : []);
    this.tape.setFormat(zone, listing?.instrument.tickSize);
    this.begin({ selection, name, price, interval, info, zone, dayOf, adjustedUntil, history: new BarHistory(bars, isOlder), signal });
    if (longer !== null) this.report(`No candles of ${interval}. Choose ${longer}.`);
  }

  /** The shortest of the lasting intervals that has bars. An imported history often has only days. */
  private async shortestInterval(name: string, signal: AbortSignal): Promise<Interval | null> {
    let shortest: Interval | null = null;
    for (const interval of ["1d", "1h", "15m", "5m", "1m"] as const) {
      if ((await this.udf.bars(name, interval, FUTURE, 1, signal)).length === 0) break;
      shortest = interval;
    }
    return shortest;
  }

  /** Draws a new or reloaded chart. */
  private begin(shown: Shown): void {
    const { price, interval, info, history } = shown;
    const isSame = this.shown?.price === price && this.shown.info.places === info.places;
    this.shown = shown;
    this.isLoading = false;
    this.dayStart = null;
    this.dayStartWanted = null;
    this.buttons.intervals.offer(info.intervals);
    this.buttons.prices.mark(price);
    this.elements.section.dataset.price = price;
    if (!isSame) this.candles.begin(interval, price, info.places);
    this.draw(history.bars.length === 0 ? `No candles yet. The first one appears with the next ${price === "mid" ? "quote" : "trade"}.` : "");
    this.candles.setZone(shown.zone);
    this.follow(shown);
  }

  private follow({ selection: { symbol }, name, interval, price, adjustedUntil, signal }: Shown): void {
    const feed = {
      client: this.source.client,
      newest: () => this.udf.bars(name, interval, FUTURE, SKIPPED, signal),
      range: (from: number, to: number) => this.udf.range(name, interval, from, to, signal),
    };
    const events = { changed: (bars: readonly Bar[]) => this.apply(bars), outdated: () => this.reload() };
    signal.addEventListener("abort", followBars(feed, { symbol, interval, price, adjustedUntil }, events));
    this.warning.follow(symbol, this.source.client.bars(symbol, interval, { price }));
    // An empty chart gets no push if another price or interval is imported.
    setTimeout(() => {
      if (!signal.aborted && this.bars.length === 0) this.reload();
    }, RETRY_MS);
  }

  /** Offers the candles of trades, if the first trade of the symbol came after the chart was opened. An empty chart changes to them. */
  private offerTrades(): void {
    const { shown } = this;
    if (shown?.price !== "mid") return;
    if (this.bars.length === 0) void this.show(shown.selection);
    else this.buttons.prices.offer(PRICES);
  }

  /** Draws all bars. */
  private draw(message = "", keepsPlace?: boolean): void {
    this.candles.show(this.withVwaps(), keepsPlace);
    this.candles.markPrice(this.shown?.history.newest);
    this.elements.newest.hidden = this.isAtNewest;
    this.report(message);
    this.describe();
  }

  /** Computes the VWAP of the loaded bars, and asks for the earlier trades of their first day if these have changed. */
  private withVwaps(): Drawn {
    const { shown, bars } = this;
    const hasTrades = shown?.price === "trade" && bars.length > 0;
    const until = firstWholeMinute(bars);
    // The bars after these sums are no longer loaded.
    if (this.dayStart !== null && this.dayStart.until < startOf("1m", bars[0]?.time ?? 0)) this.dayStart = null;
    if (hasTrades && shown.interval !== "1d" && until !== this.dayStartWanted) void this.loadDayStart(shown, until);
    this.vwaps = hasTrades ? vwaps(bars, shown.interval, this.dayStart, shown.dayOf) : [];
    return { bars, vwaps: this.vwaps, dayOf: shown?.dayOf ?? UTC_DAYS };
  }

  private async loadDayStart({ name, dayOf, signal }: Shown, until: number): Promise<void> {
    this.dayStartWanted = until;
    const start = await readDayStart((interval, from, to) => this.udf.range(name, interval, from, to, signal), until, dayOf).catch(() => null);
    if (signal.aborted || this.dayStartWanted !== until) return;
    if (start === null) {
      // The next change of a bar repeats the request.
      this.dayStartWanted = null;
      return;
    }
    this.dayStart = start;
    this.draw();
  }

  private apply(changed: readonly Bar[]): void {
    const { shown } = this;
    const before = this.bars.at(-1);
    if (shown === null) return;
    const wasAtNewest = this.isAtNewest;
    const change = shown.history.apply(changed);
    if (change === "behind" && wasAtNewest) {
      void this.loadNewest();
      return;
    }
    if (change === "all") this.draw();
    else if (change === "newest" && before !== undefined) this.candles.update(this.withVwaps(), before);
    this.candles.markPrice(shown.history.newest);
    this.describe();
    // Newer bars are loaded up to the live ones, so the first of these may start it.
    if (shown.history.hasNewer) void this.loadMore();
  }

  /** Replaces the loaded bars by the newest ones. */
  private async loadNewest(): Promise<void> {
    const { shown } = this;
    if (shown === null) return;
    const { name, interval, signal } = shown;
    // If this fails, the next change loads the missing bars.
    const bars = await this.udf.bars(name, interval, FUTURE, PAGE_BARS, signal).catch(() => []);
    if (signal.aborted || bars.length === 0) return;
    this.shown = { ...shown, history: new BarHistory(bars, false) };
    this.draw();
  }

  private async goToNewest(): Promise<void> {
    this.candles.clearPointer();
    this.select(null);
    if (this.shown?.history.hasNewer === true) await this.loadNewest();
    this.candles.scrollToEnd();
  }

  /** Loads bars until there are enough before and after the visible ones. */
  private async loadMore(): Promise<void> {
    const { shown } = this;
    if (shown === null || this.isLoading) return;
    this.isLoading = true;
    try {
      while (this.shown === shown) {
        const { start, end } = this.candles.edges;
        if (start && shown.history.hasOlder) await this.loadOlder(shown);
        else if (end && shown.history.hasNewer && shown.history.newest !== undefined) await this.loadNewer(shown);
        else break;
      }
    } catch {
      // The next movement of the chart repeats the request.
    }
    if (!shown.signal.aborted) this.isLoading = false;
  }

  private async loadOlder(shown: Shown): Promise<void> {
    const { name, interval, history, signal } = shown;
    const oldest = history.bars[0]?.time ?? 0;
    const older = await this.udf.bars(name, interval, oldest, PAGE_BARS, signal);
    if (this.shown !== shown) return;
    history.addOlder(older);
    if (older.length > 0) this.draw();
  }

  private async loadNewer(shown: Shown): Promise<void> {
    const { name, interval, history, signal } = shown;
    const length = SECONDS[interval];
    let to = (history.bars.at(-1)?.time ?? 0) + 1 + PAGE_BARS * length;
    let newer = await this.udf.range(name, interval, to - PAGE_BARS * length, to, signal);
    while (newer.length === 0 && to <= (history.newest?.time ?? 0)) {
      // Pauses can be long. Bars of an hour show where they end.
      const longer = Math.max(length, SECONDS["1h"]);
      const since = to - (to % longer);
      const end = since + RANGE_MAX * longer;
      const [next] = await this.udf.range(name, longer === length ? interval : "1h", since, end, signal);
      const from = Math.max(to, next?.time ?? end);
      to = from + Math.max(PAGE_BARS * length, SECONDS["1h"]);
      newer = await this.udf.range(name, interval, from, to, signal);
    }
    if (this.shown !== shown) return;
    history.addNewer(newer, to);
    this.draw("", true);
  }

  private select(bar: Bar | null): void {
    this.selected = bar;
    this.describe();
  }

  /** Describes the bar in the next frame, because updates can arrive faster. */
  private describe(): void {
    if (this.framePending) return;
    this.framePending = true;
    requestAnimationFrame(() => {
      this.framePending = false;
      this.writeLegend();
    });
  }

  /** Writes the selected or newest bar above the chart. */
  private writeLegend(): void {
    const { shown } = this;
    const bar = this.current();
    if (shown === null || bar === undefined) return this.elements.legend.replaceChildren();
    const { time, prices, change, direction, figures, note } = this.legendOf(shown, bar);
    const part = (name: string, text: string): HTMLElement => {
      const element = document.createElement("span");
      element.className = name;
      element.textContent = text;
      return element;
    };
    const labelled = prices.map(([name, price]) => {
      const element = part("price", price);
      element.dataset.name = name.charAt(0);
      return element;
    });
    const traded = figures.map(([name, value]) => {
      const element = part("figure", value);
      element.dataset.name = name;
      if (name === "VWAP") element.title = "The average price of the day's trades, weighted by their sizes";
      return element;
    });
    const changed = part("move", change);
    changed.dataset.direction = direction;
    this.elements.legend.replaceChildren(part("time", time), ...labelled, changed, ...traded, part("quotes", note));
    this.elements.plot.dataset.bars = String(this.bars.length);
  }

  private legendOf({ interval, info, zone, adjustedUntil }: Shown, bar: Bar): Legend {
    const places = info.places + (bar.time < adjustedUntil && bar.close < SMALL_PRICE ? 2 : 0);
    return describeBar(bar, interval, places, this.vwaps[this.bars.lastIndexOf(bar)], zone);
  }

  private current(): Bar | undefined {
    const { selected } = this;
    // The selected bar may have changed since.
    const bar = selected === null ? undefined : this.bars.find((bar) => bar.time === selected.time);
    return bar ?? this.shown?.history.newest;
  }

  /** The place of the bar at a time, or of the last one before it. */
  private indexAt(time: number): number {
    return this.bars.filter((bar) => bar.time <= time).length - 1;
  }

  /** The place of the selected bar, or of the last visible one. */
  private selectedIndex(): number {
    return this.indexAt(this.selected?.time ?? this.candles.visibleEnd ?? Number.POSITIVE_INFINITY);
  }

  /** Gives the selected bar to screen readers. Without a key press, they would read every update. */
  private announce(): void {
    const { shown } = this;
    const index = this.selectedIndex();
    const bar = this.bars[index];
    if (shown === null || bar === undefined) return;
    const { plot } = this.elements;
    plot.setAttribute("aria-valuemax", String(this.bars.length));
    plot.setAttribute("aria-valuenow", String(index + 1));
    plot.setAttribute("aria-valuetext", readAloud(this.legendOf(shown, bar)));
  }

  private onKey(event: KeyboardEvent): void {
    const zoom = { "+": 1.25, "=": 1.25, "-": 0.8 }[event.key];
    if (zoom !== undefined) this.candles.zoom(zoom);
    if (event.key === "End" && this.shown?.history.hasNewer === true) {
      event.preventDefault();
      void this.goToNewest();
      return;
    }
    const at = this.selectedIndex();
    const target = {
      ArrowLeft: at - 1,
      ArrowRight: at + 1,
      PageUp: at - SKIPPED,
      PageDown: at + SKIPPED,
      Home: 0,
      End: this.bars.length - 1,
    }[event.key];
    if (target === undefined && zoom === undefined) return;
    event.preventDefault();
    const next = target === undefined ? undefined : this.bars[Math.max(0, Math.min(target, this.bars.length - 1))];
    if (next === undefined) return;
    this.elements.plot.focus({ preventScroll: true });
    this.candles.point(next);
    this.select(next);
    this.announce();
  }

  private report(text: string): void {
    this.elements.status.textContent = text;
    this.elements.status.hidden = text === "";
  }
}
