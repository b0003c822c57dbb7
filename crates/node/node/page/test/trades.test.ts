import { expect, it } from "vitest";
import { parseBar, type Bar } from "../src/chart/bars";
import { describeBar, readAloud } from "../src/chart/legend";
import { parseHistory } from "../src/chart/udf";
import { firstWholeMinute, readDayStart, vwaps } from "../src/chart/vwap";

const DAY = 86_400;

function bar(time: number, price = 2, volume = 1): Bar {
  const traded = { volume, turnover: price * volume };
  return { time, open: price, high: price, low: price, close: price, count: 3, gap: false, traded };
}

it("parses bars of trades from a channel and from the history", () => {
  const prices = { open: "2", high: "2", low: "2", close: "2" };
  expect(parseBar({ start: 60_000_000, ...prices, count: 2, trades: 3, volume: "1.5", turnover: "3.0" })).toEqual(bar(60, 2, 1.5));
  const columns = { t: [60], o: [2], h: [2], l: [2], c: [2], v: [1.5], turnover: [3], trades: [3] };
  expect(parseHistory({ s: "ok", ...columns })).toEqual([bar(60, 2, 1.5)]);
});

it("describes the volume and the VWAP of a bar", () => {
  expect(readAloud(describeBar(bar(60, 2, 41_250_000), "1m", 2, 1.5))).toMatch(/, Volume 41.25M, VWAP 1.50, 3 trades$/);
});

it("continues the VWAP from the earlier trades of the day, and starts again at midnight", () => {
  const bars = [bar(DAY - 180, 9), bar(DAY - 120, 4), bar(DAY - 60, 8, 2), bar(DAY, 7, 0), bar(DAY + 60, 3)];
  expect(vwaps(bars, "1m", { until: DAY - 120, volume: 1, turnover: 2 })).toEqual([null, 3, 5.5, null, 3]);
  expect(vwaps(bars, "1m", null)).toEqual([null, null, null, null, null]);
  expect(vwaps([bar(0, 4), bar(DAY, 6)], "1d", null)).toEqual([4, 6]);
});

it("adds up the day before the loaded bars without a hole or an overlap", async () => {
  expect([firstWholeMinute([bar(61), bar(125)]), firstWholeMinute([bar(61), bar(119)]), firstWholeMinute([bar(60)])]).toEqual([120, 60, 60]);
  const asked: unknown[] = [];
  const start = await readDayStart(async (...range) => (asked.push(range), [bar(range[1], 3, 2)]), DAY + 720);
  expect(asked).toEqual([["5m", DAY, DAY + 600], ["1m", DAY + 600, DAY + 720]]);
  expect(start).toEqual({ until: DAY + 720, volume: 4, turnover: 12 });
});
