import { describe, expect, it } from "vitest";
import { describeSpread, growScales, NO_SCALES, parseView, stepsFor, withTotals, type View } from "../src/book/view";

const PAYLOAD = { bids: [["99.50", "0.1"], ["99", "0.2000"]], asks: [["100", "3"]], status: "ok" };
const view = (changes: object = {}): View => parseView({ ...PAYLOAD, ...changes }) as View;

describe("a view", () => {
  it("has exact totals, and the same places in each column", () => {
    expect(withTotals(view().bids, growScales(NO_SCALES, view()))).toEqual([["99.5", "0.1", "0.1"], ["99.0", "0.2", "0.3"]]);
    expect(withTotals([["2", "9007199254740993"], ["1", "0.01"]], NO_SCALES)[1]?.[2]).toBe("9007199254740993.01");
  });

  it("keeps the places of earlier views", () => {
    expect(growScales({ price: 3, size: 0 }, view())).toEqual({ price: 3, size: 1 });
  });

  it("is stale unless the server says ok", () => {
    expect(view().stale).toBeNull();
    expect(view({ status: "stale", reason: "gap" }).stale).toBe("stale: updates lost");
    expect(view({ status: "new", reason: "new" }).stale).toBe("stale");
  });

  it("is refused as a whole if a level is malformed", () => {
    for (const bids of [null, [null], [["1"]], [["1e3", "1"]], [[1, 1]]]) expect(view({ bids })).toBeNull();
  });

  it("has a spread only between two sides that do not cross", () => {
    expect(describeSpread(view(), 2, false)).toBe("Spread 0.50");
    expect(describeSpread(view(), 1, true)).toBe("Spread ≤ 0.5");
    for (const changes of [{ asks: [] }, { crossed: true }]) expect(describeSpread(view(changes), 1, true)).toBe("");
  });

  it("can be grouped up to a hundredth of its price, and at least by ten ticks", () => {
    expect(stepsFor("250.25", 2)).toEqual(["0.02", "0.05", "0.1", "0.2", "0.5", "1", "2"]);
    expect(stepsFor("0.00000081", 8)).toEqual(["0.00000002", "0.00000005", "0.0000001"]);
    expect(stepsFor("2500", 0)).toEqual(["2", "5", "10", "20"]);
  });
});
