/**
 * The chart of one symbol: loads its bars, follows the newest one, and handles the keyboard. This module and the chart
 * library are loaded when the first chart opens.
 */

import type { Channel } from "phoenix";
import { isShortcut } from "../keys";
import { SECONDS, type Bar, type Interval } from "./bars";
import { Candles } from "./candles";
import { BarHistory } from "./history";
import { describeBar, readAloud } from "./legend";
import { followBars } from "./live";
import { Udf, UdfError, type SymbolInfo } from "./udf";

/** The number of bars that are loaded at once. */
const PAGE_BARS = 500;

/** The longest range, in bars, in which the end of a pause is searched at once. */
const RANGE_MAX = 4000;

/** A time after all bars, in seconds. The clocks of publishers may be ahead. */
const FUTURE = 4_102_444_800;

/** How long to wait before a failed request is repeated. */
const RETRY_MS = 5000;

/** How many bars Page Up and Page Down skip. */
const SKIPPED = 10;

export interface PanelElements {
  readonly section: HTMLElement;
  readonly plot: HTMLElement;
  readonly newest: HTMLButtonElement;
  readonly legend: HTMLElement;
  readonly status: HTMLElement;
  readonly intervals: HTMLElement;
}

export interface PanelSource {
  readonly token: string | null;
  channel(topic: string, params: object): Channel;
}

/** The chart that is shown. A new symbol or interval starts a new one. */
interface Shown {
  readonly symbol: string;
  readonly interval: Interval;
  readonly info: SymbolInfo;
  readonly history: BarHistory;
  readonly signal: AbortSignal;
}

export class ChartPanel {
  private readonly elements: PanelElements;
  private readonly source: PanelSource;
  private readonly udf: Udf;
  private readonly candles: Candles;
  private shown: Shown | null = null;
  private running = new AbortController();
  private isLoading = false;
  /** The bar that the pointer or the keyboard has selected. */
  private selected: Bar | null = null;
  private framePending = false;

  constructor(elements: PanelElements, source: PanelSource) {
    this.elements = elements;
    this.source = source;
    this.udf = new Udf(source.token);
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
   * Shows a symbol. Another interval of the same symbol shows the same time. Failed requests are repeated until another
   * symbol is shown.
   */
  async show(symbol: string, interval: Interval): Promise<void> {
    const { shown } = this;
    const end = shown?.symbol === symbol && !this.isAtNewest ? this.candles.visibleEnd : null;
    const to = shown === null || end === null ? FUTURE : end + SECONDS[shown.interval];
    this.stop();
    const { signal } = this.running;
    this.report("Loading…");
    while (!signal.aborted) {
      try {
        await this.start(symbol, interval, to, signal);
        return;
      } catch (error) {
        if (signal.aborted) return;
        this.report(error instanceof UdfError ? error.message : "The server cannot be reached. Trying again…");
        await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
      }
    }
  }

  /** Ends all requests and updates. */
  stop(): void {
    this.running.abort();
    this.running = new AbortController();
    this.shown = null;
    this.selected = null;
    this.isLoading = false;
    this.elements.legend.replaceChildren();
    this.elements.newest.hidden = true;
    this.candles.show([]);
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

  /** Loads the bars before `to`, and follows the newest ones. */
  private async start(symbol: string, interval: Interval, to: number, signal: AbortSignal): Promise<void> {
    const newest = (count: number): Promise<Bar[]> => this.udf.bars(symbol, interval, FUTURE, count, signal);
    const [info, found] = await Promise.all([
      this.udf.symbol(symbol, signal),
      to < FUTURE ? this.udf.bars(symbol, interval, to, PAGE_BARS, signal) : newest(PAGE_BARS),
    ]);
    // Short bars are not kept for years.
    const isOlder = to < FUTURE && found.length > 0;
    const bars = to === FUTURE || isOlder ? found : await newest(PAGE_BARS);
    if (signal.aborted) return;
    this.shown = { symbol, interval, info, history: new BarHistory(bars, isOlder), signal };
    for (const button of this.elements.intervals.querySelectorAll<HTMLButtonElement>("button")) {
      button.hidden = !info.intervals.includes(button.value as Interval);
    }
    this.candles.begin(interval, info.places);
    this.draw(bars.length === 0 ? "No candles yet. The first one appears with the next quote." : "");
    const { source } = this;
    const feed = {
      channel: (topic: string, params: object) => source.channel(topic, params),
      newest: () => newest(SKIPPED),
    };
    signal.addEventListener("abort", followBars(feed, symbol, interval, (changed) => this.apply(changed)));
  }

  /** Draws all bars. */
  private draw(message = "", keepsPlace?: boolean): void {
    this.candles.show(this.bars, keepsPlace);
    this.candles.markPrice(this.shown?.history.newest);
    this.elements.newest.hidden = this.isAtNewest;
    this.report(message);
    this.describe();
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
    else if (change === "newest" && before !== undefined) this.candles.update(this.bars, before);
    this.candles.markPrice(shown.history.newest);
    this.describe();
    // Newer bars are loaded up to the live ones, so the first of these may start it.
    if (shown.history.hasNewer) void this.loadMore();
  }

  /** Replaces the loaded bars by the newest ones. */
  private async loadNewest(): Promise<void> {
    const { shown } = this;
    if (shown === null) return;
    const { symbol, interval, signal } = shown;
    // If this fails, the next change loads the missing bars.
    const bars = await this.udf.bars(symbol, interval, FUTURE, PAGE_BARS, signal).catch(() => []);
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
    const { symbol, interval, history, signal } = shown;
    const oldest = history.bars[0]?.time ?? 0;
    const older = await this.udf.bars(symbol, interval, oldest, PAGE_BARS, signal);
    if (this.shown !== shown) return;
    history.addOlder(older);
    if (older.length > 0) this.draw();
  }

  private async loadNewer(shown: Shown): Promise<void> {
    const { symbol, interval, history, signal } = shown;
    const length = SECONDS[interval];
    let to = (history.bars.at(-1)?.time ?? 0) + 1 + PAGE_BARS * length;
    let newer = await this.udf.range(symbol, interval, to - PAGE_BARS * length, to, signal);
    while (newer.length === 0 && to <= (history.newest?.time ?? 0)) {
      // Pauses can be long. Bars of an hour show where they end.
      const longer = Math.max(length, SECONDS["1h"]);
      const since = to - (to % longer);
      const end = since + RANGE_MAX * longer;
      const [next] = await this.udf.range(symbol, longer === length ? interval : "1h", since, end, signal);
      const from = Math.max(to, next?.time ?? end);
      to = from + Math.max(PAGE_BARS * length, SECONDS["1h"]);
      newer = await this.udf.range(symbol, interval, from, to, signal);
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
    if (shown === null || bar === undefined) return;
    const { time, prices, change, direction, note } = describeBar(bar, shown.interval, shown.info.places);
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
    const changed = part("move", change);
    changed.dataset.direction = direction;
    this.elements.legend.replaceChildren(part("time", `${time} UTC`), ...labelled, changed, part("quotes", note));
    this.elements.plot.dataset.bars = String(this.bars.length);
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
    plot.setAttribute("aria-valuetext", readAloud(describeBar(bar, shown.interval, shown.info.places)));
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
