import { describe, expect, it } from "vitest";
import { formatAge, formatCount, formatPercent } from "../src/format";
import { RateMeter } from "../src/meter";
import { describe as words, EMPTY_SUMMARY, isRecovered, withReply } from "../src/resume";
import { History } from "../src/sparkline";

it.each([
  [-5, "now"],
  [999, "now"],
  [1000, "1 s"],
  [59_999, "59 s"],
  [60_000, "1 min"],
  [3_600_000, "1 h"],
  [90_000_000, "1 d"],
])("formats an age of %d ms as %s", (ageMs, text) => expect(formatAge(ageMs)).toBe(text));

it.each([
  [0, "0.000%"],
  [-0.0001, "0.000%"],
  [0.0125, "+0.013%"],
  [-1.5, "−1.500%"],
])("formats %d percent as %s", (percent, text) => expect(formatPercent(percent)).toBe(text));

it("groups the digits of a count", () => {
  expect(formatCount(1234567)).toBe("1\u202f234\u202f567");
  expect(formatCount(999)).toBe("999");
});

it("averages a rate over three seconds", () => {
  const meter = new RateMeter();
  meter.add(30);
  expect(meter.tick(1000)).toBe(10);
  meter.add(30);
  expect(meter.tick(500)).toBe(30);
  expect([meter.tick(1000), meter.tick(1000), meter.tick(1000)]).toEqual([30, 20, 0]);
});

describe("a summary of joins", () => {
  it("is empty before the first reply", () => {
    expect(isRecovered(EMPTY_SUMMARY)).toBeNull();
    expect(words(EMPTY_SUMMARY)).toBe("");
  });

  it("adds the missed updates", () => {
    const round = withReply(withReply(EMPTY_SUMMARY, true, 3), true, 4);
    expect(isRecovered(round)).toBe(true);
    expect(words(round)).toBe("resumed, 7 missed");
  });

  it("is not recovered if one symbol needed a snapshot", () => {
    const round = withReply(withReply(EMPTY_SUMMARY, true, 3), false, 0);
    expect(isRecovered(round)).toBe(false);
    expect(words(round)).toBe("snapshot for 1 of 2");
    expect(words(withReply(EMPTY_SUMMARY, false, 0))).toBe("snapshot");
  });
});

describe("the line of a day", () => {
  it("begins and ends with the prices of the change, whatever lies between", () => {
    expect(new History([80, 90], 1000, 0).heights(100, 95)).toEqual([0, 28, 14, 7]);
  });

  it("keeps one price of each interval, and covers the whole day with a limited number", () => {
    const history = new History([0], 1000, 0);
    history.add(5, 999);
    expect(history.heights(0, 1)).toEqual([28, 28, 0]);

    for (let second = 1; second <= 10_000; second += 1) history.add(second, second * 1000);
    const heights = history.heights(0, 10_000);
    expect(heights.length).toBeLessThanOrEqual(130);
    expect(heights[Math.floor(heights.length / 2)]).toBeCloseTo(14, 0);
  });

  it("is in the middle if all prices are equal", () => {
    expect(new History([5], 1000, 0).heights(5, 5)).toEqual([14, 14, 14]);
  });
});
