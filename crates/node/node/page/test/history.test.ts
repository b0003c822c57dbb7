import { expect, it } from "vitest";
import type { Bar } from "../src/chart/bars";
import { BarHistory, LOADED_MAX } from "../src/chart/history";

const bar = (time: number, close = 1): Bar => ({ time, open: 1, high: 2, low: 0.5, close, count: 3, gap: false });
const bars = (from: number, to: number): Bar[] => Array.from({ length: to - from }, (_, index) => bar(from + index));
const times = ({ bars }: BarHistory): number[] => bars.map(({ time }) => time);

it("follows the newest bar", () => {
  const history = new BarHistory(bars(1, 4), false);
  expect(history.apply([bar(3, 9)])).toBe("newest");
  expect(history.apply([bar(4)])).toBe("newest");
  expect(times(history)).toEqual([1, 2, 3, 4]);
  expect(history.bars[2]?.close).toBe(9);
  expect(history.apply([bar(2, 5)])).toBe("all");
  expect(history.apply(bars(3, 7))).toBe("all");
  expect(times(history)).toEqual([1, 2, 3, 4, 5, 6]);
  expect(history.apply([])).toBe("none");
});

it("is behind if the newest bars do not reach back to it", () => {
  const history = new BarHistory(bars(1, 4), false);
  expect(history.apply(bars(6, 9))).toBe("behind");
  history.addNewer(bars(4, 6), 6);
  expect([history.hasNewer, history.bars.length]).toEqual([false, 8]);
});

it("has no hole between older bars and the newest", () => {
  const history = new BarHistory(bars(1, 4), true);
  expect(history.newest).toBeUndefined();
  expect(history.apply(bars(20, 23))).toBe("none");
  expect(history.apply([bar(23)])).toBe("none");
  expect(history.apply([bar(2, 7)])).toBe("all");
  expect(history.newest?.time).toBe(23);
  history.addNewer(bars(4, 10), 10);
  expect([history.hasNewer, history.bars.length]).toEqual([true, 9]);
  history.addNewer(bars(10, 21), 21);
  expect(history.hasNewer).toBe(false);
  expect(times(history)).toEqual(bars(1, 24).map(({ time }) => time));
});

it("forgets the newest bars of before a long interruption", () => {
  const history = new BarHistory(bars(1, 4), true);
  history.apply(bars(20, 23));
  history.apply(bars(40, 43));
  history.addNewer(bars(4, 30), 30);
  expect(history.hasNewer).toBe(true);
});

it("ends at the first bar of the server", () => {
  const history = new BarHistory(bars(5, 8), false);
  history.addOlder(bars(1, 5));
  expect([history.hasOlder, history.bars.length]).toEqual([true, 7]);
  history.addOlder([]);
  expect(history.hasOlder).toBe(false);
});

it("removes bars at the other end if there are too many", () => {
  const history = new BarHistory(bars(LOADED_MAX, 2 * LOADED_MAX), false);
  history.addOlder(bars(LOADED_MAX - 10, LOADED_MAX));
  expect([history.bars.length, history.hasNewer]).toEqual([LOADED_MAX, true]);
  expect(history.newest?.time).toBe(2 * LOADED_MAX - 1);
  history.addOlder([]);
  history.addNewer(bars(2 * LOADED_MAX - 10, 3 * LOADED_MAX), 3 * LOADED_MAX);
  expect([history.bars.length, history.hasOlder, history.hasNewer]).toEqual([LOADED_MAX, true, false]);
});
