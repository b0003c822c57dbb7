/**
 * A time axis in any zone. The library knows only UTC. Shifted candles would overlap when the clocks go back, so they
 * keep their times, and only the marks and labels are shifted.
 */

import { defaultHorzScaleBehavior } from "lightweight-charts";
import type { InternalHorzScaleItem, LocalizationOptions, Mutable, TickMark, Time, TimeScalePoint } from "lightweight-charts";
import { UTC } from "../zone";

export class ZonedAxis extends defaultHorzScaleBehavior() {
  zone = UTC;

  override cacheKey(item: InternalHorzScaleItem): number {
    return super.cacheKey(this.shift(item));
  }

  override formatHorzItem(item: InternalHorzScaleItem): string {
    return super.formatHorzItem(this.shift(item));
  }

  override formatTickmark(mark: TickMark, options: LocalizationOptions<Time>): string {
    return super.formatTickmark({ ...mark, time: this.shift(mark.time) }, options);
  }

  /** The weight of a point says whether an hour, a day or a month begins with it. */
  override fillWeightsForPoints(points: readonly Mutable<TimeScalePoint>[], start: number): void {
    const first = Math.max(0, start - 1);
    const shifted = points.slice(first).map((point) => ({ ...point, time: this.shift(point.time) }));
    super.fillWeightsForPoints(shifted, start - first);
    for (const [index, { timeWeight }] of shifted.entries()) points[first + index]!.timeWeight = timeWeight;
  }

  private shift(item: InternalHorzScaleItem): InternalHorzScaleItem {
    return this.convertHorzItemToInternal(this.zone.shift(this.key(item)) as Time);
  }
}
