/** Draws bars as candles with Lightweight Charts. */

import {
  CandlestickSeries,
  ColorType,
  createChartEx,
  CrosshairMode,
  LineStyle,
  MismatchDirection,
  type CandlestickData,
  type IChartApi,
  type IPriceLine,
  type ISeriesApi,
  type Time,
  type UTCTimestamp,
  type WhitespaceData,
} from "lightweight-charts";
import { UTC, type Zone } from "../zone";
import { ZonedAxis } from "./axis";
import { pause, type Bar, type Interval, type Price } from "./bars";
import { readColours, type Colours } from "./colours";
import { VolumeSeries, type Drawn } from "./volume";
import { UTC_DAYS } from "./vwap";

/** More bars are loaded when fewer than this are left before or after the visible ones. */
const AHEAD = 50;

/** The width of a candle and its margin when a chart opens, in pixels. */
const CANDLE_WIDTH = 8;
const WIDTH_MIN = 1;
const WIDTH_MAX = 60;

/** The empty places to the right of the newest candle. */
const RIGHT_PLACES = 4;

const NOTHING: Drawn = { bars: [], vwaps: [], dayOf: UTC_DAYS };

type Item = CandlestickData<UTCTimestamp> | WhitespaceData<UTCTimestamp>;

export interface CandlesEvents {
  /** The pointer is at the bar of this time, or has left the chart. */
  pointed(time: number | null): void;
  /** The visible part has changed. */
  scrolled(): void;
}

export class Candles {
  private readonly axis = new ZonedAxis();
  private readonly chart: IChartApi;
  private readonly series: ISeriesApi<"Candlestick">;
  /** The newest price. The line of the library would have the colour of the inside of a candle, which is not visible. */
  private readonly price: IPriceLine;
  private colours: Colours = readColours();
  private drawn = NOTHING;
  private volume: VolumeSeries | null = null;
  private newest: Bar | undefined;
  private interval: Interval = "1m";
  /** The place to which the chart scrolls in the next frame. Until then, the library still reports the one before. */
  private next: number | null = null;

  constructor(element: HTMLElement, events: CandlesEvents) {
    this.chart = createChartEx<Time, ZonedAxis>(element, this.axis, {
      autoSize: true,
      // The page shows the notice of the library below the chart. The library's own logo needs a style that the page forbids.
      layout: { attributionLogo: false, fontFamily: getComputedStyle(document.body).fontFamily },
      crosshair: { mode: CrosshairMode.Magnet },
      // On a phone, this gesture scrolls to the order book.
      handleScroll: { vertTouchDrag: false },
      timeScale: { rightOffset: RIGHT_PLACES, barSpacing: CANDLE_WIDTH, minBarSpacing: WIDTH_MIN },
    });
    this.series = this.chart.addSeries(CandlestickSeries, { lastValueVisible: false, priceLineVisible: false });
    this.price = this.series.createPriceLine({ price: 0, lineWidth: 1, lineStyle: LineStyle.Dotted, lineVisible: false });
    this.recolour();
    this.chart.timeScale().subscribeVisibleLogicalRangeChange(() => {
      if (this.bars.length > 0) events.scrolled();
    });
    this.chart.subscribeCrosshairMove(({ time }) => events.pointed(typeof time === "number" ? time : null));
  }

  /** Starts a new chart. */
  begin(interval: Interval, price: Price, places: number): void {
    this.volume?.remove();
    this.volume = price === "trade" ? new VolumeSeries(this.chart, interval) : null;
    this.interval = interval;
    this.series.applyOptions({ priceFormat: { type: "price", precision: places, minMove: 10 ** -places } });
    this.series.priceScale().applyOptions({ autoScale: true });
    this.chart.applyOptions({ timeScale: { timeVisible: interval !== "1d", secondsVisible: interval.endsWith("s") } });
    this.clear();
  }

  /** Sets the zone of the time axis. Days keep their dates. */
  setZone(zone: Zone): void {
    const wanted = this.interval === "1d" ? UTC : zone;
    if (wanted === this.axis.zone) return;
    const { drawn, place } = this;
    const scale = this.chart.timeScale();
    const { barSpacing } = scale.options();
    // The library places the marks only for new times.
    this.clear();
    this.axis.zone = wanted;
    this.show(drawn);
    scale.applyOptions({ barSpacing });
    this.scrollTo(place);
  }

  clear(): void {
    this.show(NOTHING);
  }

  /** Whether the last bar is visible. */
  get isAtEnd(): boolean {
    return this.bars.length === 0 || this.place > -1;
  }

  /** The time of the last visible bar. */
  get visibleEnd(): number | null {
    const end = this.series.dataByIndex(Math.floor(this.indexOfNewest() + this.place), MismatchDirection.NearestLeft);
    return typeof end?.time === "number" ? end.time : null;
  }

  /** Whether the visible part is close to the first and to the last bar. */
  get edges(): { readonly start: boolean; readonly end: boolean } {
    const scale = this.chart.timeScale();
    const visible = scale.width() / scale.options().barSpacing;
    const start = this.indexOfNewest() + this.place - visible;
    return { start: start < AHEAD, end: this.place > -AHEAD };
  }

  /** Replaces all bars. At the end, the chart follows new bars. Elsewhere, and with `keepsPlace`, the same bars stay visible. */
  show(drawn: Drawn, keepsPlace = !this.isAtEnd): void {
    const { bars } = drawn;
    const scale = this.chart.timeScale();
    const isFirst = this.bars.length === 0;
    const visible = scale.getVisibleRange()?.from ?? (this.bars[0]?.time as UTCTimestamp | undefined);
    // How far the right edge of the chart is from a visible bar.
    const distance = this.indexOfNewest() + this.place - this.indexAt(visible);
    this.drawn = drawn;
    this.series.setData(bars.flatMap((bar, index) => this.items(bars[index - 1], bar)));
    this.volume?.show(drawn, this.colours);
    if (isFirst) {
      scale.applyOptions({ barSpacing: CANDLE_WIDTH });
      this.scrollToEnd();
    } else if (keepsPlace && bars.length > 0) {
      this.scrollTo(this.indexAt(visible) + distance - this.indexOfNewest());
    }
  }

  scrollToEnd(): void {
    this.scrollTo(RIGHT_PLACES);
  }

  /** Draws the last bar, which follows or replaces `before`. */
  update(drawn: Drawn, before: Bar): void {
    const newest = drawn.bars.at(-1);
    this.drawn = drawn;
    if (newest === undefined) return;
    for (const item of this.items(newest.time === before.time ? undefined : before, newest)) this.series.update(item);
    this.volume?.update(drawn, this.colours);
  }

  /** Puts the crosshair on a bar, and scrolls to it if it is outside of the visible part. */
  point(bar: Bar): void {
    const scale = this.chart.timeScale();
    const time = bar.time as UTCTimestamp;
    const x = scale.timeToCoordinate(time);
    const newest = this.bars.at(-1);
    if (newest !== undefined && (x === null || x < 0 || x > scale.width())) {
      this.scrollTo(this.indexAt(time) - this.indexOfNewest() + Math.floor(scale.width() / scale.options().barSpacing / 2));
    }
    this.chart.setCrosshairPosition(bar.close, time, this.series);
  }

  clearPointer(): void {
    this.chart.clearCrosshairPosition();
  }

  /** Makes the candles wider or narrower. */
  zoom(factor: number): void {
    const scale = this.chart.timeScale();
    const width = scale.options().barSpacing * factor;
    scale.applyOptions({ barSpacing: Math.min(WIDTH_MAX, Math.max(WIDTH_MIN, width)) });
  }

  /** Reads the colours again, after a change of the theme. */
  recolour(): void {
    this.colours = readColours();
    const { surface, line, edge, soft, up, down, accent } = this.colours;
    const crosshair = { color: soft, labelBackgroundColor: accent };
    this.chart.applyOptions({
      layout: { background: { type: ColorType.Solid, color: surface }, textColor: soft, panes: { separatorColor: edge } },
      grid: { vertLines: { color: line }, horzLines: { color: line } },
      crosshair: { vertLine: crosshair, horzLine: crosshair },
      timeScale: { borderColor: edge },
      rightPriceScale: { borderColor: edge },
    });
    // Rising candles are hollow, so that the direction does not depend on colours.
    this.series.applyOptions({
      upColor: surface,
      downColor: down,
      borderUpColor: up,
      borderDownColor: down,
      wickUpColor: up,
      wickDownColor: down,
    });
    if (this.bars.length > 0) this.show(this.drawn);
    this.markPrice(this.newest);
  }

  /** Draws a line at the newest price. */
  markPrice(newest: Bar | undefined): void {
    this.newest = newest;
    const isVisible = newest !== undefined;
    const { up, down, surface } = this.colours;
    const color = isVisible && newest.close < newest.open ? down : up;
    const label = { axisLabelVisible: isVisible, axisLabelColor: color, axisLabelTextColor: surface };
    this.price.applyOptions({ price: newest?.close ?? 0, color, lineVisible: isVisible, ...label });
  }

  private get bars(): readonly Bar[] {
    return this.drawn.bars;
  }

  /** The number of places between the newest bar and the right edge of the chart, negative if the bar is not visible. */
  private get place(): number {
    return this.next ?? this.chart.timeScale().scrollPosition();
  }

  private scrollTo(place: number): void {
    this.next = place;
    this.chart.timeScale().scrollToPosition(place, false);
    // The library has asked for its frame before, so it has scrolled by then.
    requestAnimationFrame(() => (this.next = null));
  }

  private indexAt(time: Time | undefined): number {
    return time === undefined ? 0 : (this.chart.timeScale().timeToIndex(time, true) ?? 0);
  }

  private indexOfNewest(): number {
    return this.indexAt(this.bars.at(-1)?.time as UTCTimestamp | undefined);
  }

  /** A bar with the empty places before it. */
  private items(before: Bar | undefined, bar: Bar): Item[] {
    const empty = before === undefined ? [] : pause(before, bar, this.interval);
    const { time, open, high, low, close } = bar;
    const candle = { time: time as UTCTimestamp, open, high, low, close };
    // Bars with missing quotes are grey.
    const { faint, surface } = this.colours;
    const grey = { color: close >= open ? surface : faint, borderColor: faint, wickColor: faint };
    return [...empty.map((time) => ({ time: time as UTCTimestamp })), bar.gap ? { ...candle, ...grey } : candle];
  }
}
