import { expect, it } from "vitest";
import { merge, parseBar, pause, type Bar } from "../src/chart/bars";
import { describeBar, formatTime, readAloud } from "../src/chart/legend";
import { parseHistory, parseSymbol } from "../src/chart/udf";
import { zoneNamed } from "../src/zone";

const bar = (time: number, close = 1): Bar => ({ time, open: 1, high: 2, low: 0.5, close, count: 3, gap: false });

it("parses a history of columns", () => {
  const columns = { t: [60, 120], o: [1, 1], h: [2, 2], l: [0.5, 0.5], c: [1, 1.5], v: [3, 3] };
  expect(parseHistory({ s: "ok", ...columns })).toEqual([bar(60), bar(120, 1.5)]);
  expect(parseHistory({ s: "ok", ...columns, gap: [false, true] }).map(({ gap }) => gap)).toEqual([false, true]);
  expect(parseHistory({ s: "no_data", nextTime: 60 })).toEqual([]);
});

it("parses the digits and the intervals of a symbol", () => {
  const info = { pricescale: 100_000, supported_resolutions: ["1S", "1", "30", "60", "1D", "1W"], prices: ["trade"] };
  expect(parseSymbol(info)).toEqual({ places: 5, intervals: ["1s", "1m", "1h", "1d"], prices: ["trade"], evening: 0 });
  expect(parseSymbol({})).toEqual({ places: 0, intervals: [], prices: [], evening: 0 });
});

it("parses the bars of a channel", () => {
  const payload = { start: 60_000_000, open: "1", high: "2", low: "0.5", close: "1.5", count: 3, revision: 1, gap: true };
  expect(parseBar(payload)).toEqual({ ...bar(60, 1.5), gap: true });
  expect([{ start: 1 }, null].map(parseBar)).toEqual([null, null]);
});

it("merges lists by time, and the newer list wins", () => {
  expect(merge([bar(60), bar(120)], [bar(120, 9), bar(180)])).toEqual([bar(60), bar(120, 9), bar(180)]);
  expect(merge([bar(180)], [bar(60)])).toEqual([bar(60), bar(180)]);
});

it("leaves a few places empty for a pause", () => {
  expect(pause(bar(60), bar(120), "1m")).toEqual([]);
  expect(pause(bar(60), bar(240), "1m")).toEqual([120, 180]);
  expect(pause(bar(60), bar(600_000), "1m")).toEqual([120, 180, 240]);
  expect(pause(bar(0), bar(3 * 86_400), "1d")).toEqual([]);
});

it("describes a bar in text", () => {
  const legend = describeBar({ ...bar(1_714_555_860, 1.1), gap: true }, "1m", 2);
  expect(legend).toMatchObject({ direction: "up", change: "+10.000%", note: "3 quotes, some may be missing" });
  expect(readAloud(legend)).toBe(
    "2024-05-01 09:31 UTC, Open 1.00, High 2.00, Low 0.50, Close 1.10, +10.000%, 3 quotes, some may be missing",
  );
  expect(describeBar(bar(60, 1.081815), "1m", 5).prices[3]).toEqual(["Close", "1.08182"]);
  expect(formatTime(1_714_555_861, "1s", zoneNamed("America/New_York"))).toBe("2024-05-01 05:31:01 EDT");
  expect(formatTime(1_714_521_600, "1d", zoneNamed("America/New_York"))).toBe("2024-05-01");
});
