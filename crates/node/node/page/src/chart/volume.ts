/** Draws what only bars of trades have: the volume in a pane below the candles, and the VWAP as a line over them. */

import { HistogramSeries, LineSeries, type IChartApi, type ISeriesApi, type UTCTimestamp } from "lightweight-charts";
import { formatVolume } from "../format";
import type { Bar, Interval } from "./bars";
import type { Colours } from "./colours";
import type { DayOf } from "./vwap";

/** The height of the volume, compared with that of the candles. */
const HEIGHT_SHARE = 0.25;

/** The bars of a chart, and the VWAP at the end of each. */
export interface Drawn {
  readonly bars: readonly Bar[];
  readonly vwaps: readonly (number | null)[];
  readonly dayOf: DayOf;
}

export class VolumeSeries {
  private readonly chart: IChartApi;
  private readonly interval: Interval;
  private readonly columns: ISeriesApi<"Histogram">;
  private readonly line: ISeriesApi<"Line">;

  constructor(chart: IChartApi, interval: Interval) {
    this.chart = chart;
    this.interval = interval;
    const plain = { lastValueVisible: false, priceLineVisible: false };
    // The candles decide the scale. The VWAP of a whole day can be far from the last seconds.
    this.line = chart.addSeries(LineSeries, { ...plain, lineWidth: 2, crosshairMarkerVisible: false, autoscaleInfoProvider: () => null });
    const priceFormat = { type: "custom", formatter: formatVolume, minMove: 1e-8 } as const;
    this.columns = chart.addSeries(HistogramSeries, { ...plain, priceFormat }, 1);
    this.columns.priceScale().applyOptions({ scaleMargins: { top: 0.15, bottom: 0 } });
    const [candles, volume] = chart.panes();
    volume?.setStretchFactor(HEIGHT_SHARE * (candles?.getStretchFactor() ?? 1));
  }

  /** Replaces all bars. */
  show(drawn: Drawn, colours: Colours): void {
    this.line.applyOptions({ color: colours.accent });
    this.columns.setData(drawn.bars.map((bar) => this.column(bar, colours)));
    this.line.setData(drawn.bars.map((_, index) => this.point(drawn, index)));
  }

  /** Draws the last bar again. */
  update(drawn: Drawn, colours: Colours): void {
    const index = drawn.bars.length - 1;
    const newest = drawn.bars[index];
    if (newest === undefined) return;
    if (this.endsLine(drawn, index - 1)) return this.show(drawn, colours);
    this.columns.update(this.column(newest, colours));
    this.line.update(this.point(drawn, index));
  }

  /** Removes both series. The empty pane disappears with them. */
  remove(): void {
    this.chart.removeSeries(this.columns);
    this.chart.removeSeries(this.line);
  }

  private column({ time, open, close, gap, traded }: Bar, { up, down, faint }: Colours) {
    const colour = gap ? faint : close >= open ? up : down;
    return { time: time as UTCTimestamp, value: traded?.volume ?? 0, color: colour.replace(/rgb(.*)\)/, "rgba$1, 0.5)") };
  }

  private point(drawn: Drawn, index: number) {
    const time = drawn.bars[index]?.time as UTCTimestamp;
    const value = drawn.vwaps[index] ?? null;
    // The colour of a point is that of the line to the next one. The line ends with the day, and before a bar without an average.
    return value === null ? { time } : { time, value, ...(this.endsLine(drawn, index) && { color: "transparent" }) };
  }

  private endsLine({ bars, vwaps, dayOf }: Drawn, index: number): boolean {
    const [bar, next] = [bars[index], bars[index + 1]];
    if (bar === undefined || next === undefined || vwaps[index] === null) return false;
    return vwaps[index + 1] === null || (this.interval !== "1d" && dayOf(bar.time) !== dayOf(next.time));
  }
}
