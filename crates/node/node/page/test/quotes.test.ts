import type { TickerChange } from "@tickwire/client";
import { describe, expect, it } from "vitest";
import { changeOf, figuresOf } from "../src/figures";
import type { Listing } from "../src/protocol";
import { shownState, tickerFromListing, withChange, withListing, type Ticker } from "../src/quotes";

const listing: Listing = {
  symbol: "EURUSD",
  position: { epoch: "a", seq: 4 },
  quote: { bid: "1.0", ask: "1.2" },
  state: "ok",
  ageMs: 300,
  simulated: false,
  stats: {},
  instrument: {},
};

function change(seq: number | null, more: Partial<TickerChange> = {}): TickerChange {
  const quote = seq === null ? null : { symbol: "EURUSD", epoch: "a", seq, bid: `1.${seq}`, ask: `2.${seq}` };
  return { quote, isStale: false, received: 0, merged: 0, lost: 0, ...more };
}

/** A ticker at `seq` 5 of epoch `a`. */
function joined(): Ticker {
  return withChange(tickerFromListing(listing, 1000), change(5), 1000);
}

describe("messages", () => {
  it("applies an update", () => {
    const ticker = withChange(joined(), change(6, { ageMs: 0 }), 2000);
    expect(ticker).toMatchObject({ quote: { bid: "1.6", ask: "2.6" }, position: { epoch: "a", seq: 6 }, acceptedAtMs: 2000 });
  });

  it("marks the old price as stale if the server has none", () => {
    const ticker = withChange(joined(), change(null), 0);
    expect(ticker).toMatchObject({ position: null, quote: { bid: "1.5" } });
    expect(shownState(ticker)).toBe("stale");
    expect(shownState(withChange(ticker, change(1), 0))).toBe("ok");
  });

  it("accepts the first update of a symbol without quotes", () => {
    const empty = tickerFromListing({ ...listing, quote: {}, position: null, ageMs: null }, 0);
    const waiting = withChange(empty, change(null), 0);
    expect(shownState(waiting)).toBe("ok");
    expect(withChange(waiting, change(1), 50)).toMatchObject({ position: { seq: 1 }, acceptedAtMs: 50 });
  });

  it("does not take the price in a snapshot for a new one", () => {
    expect(withChange(joined(), change(5), 9000).acceptedAtMs).toBe(1000);
    expect(withChange(joined(), change(6, { ageMs: 7000 }), 9000).acceptedAtMs).toBe(2000);
  });
});

describe("other values", () => {
  it("shows the state that the server sent", () => {
    const stale = withChange(joined(), change(5, { isStale: true }), 0);
    expect([stale.state, withChange(stale, change(5), 0).state]).toEqual(["stale", "ok"]);
  });

  it("computes the change from the first mid price", () => {
    const ticker = joined();
    expect(ticker.firstMid).toBeCloseTo(1.1);
    expect(figuresOf(ticker, 1).percent).toBe("+81.82%");
    expect(figuresOf(tickerFromListing({ ...listing, quote: {} }, 0), 1).percent).toBeUndefined();
  });

  it("computes the change from the price 24 hours ago if the server has it", () => {
    const stats = { rolling: { open: "1.0", high: "3", low: "1" } };
    const ticker = withListing(joined(), { ...listing, stats }, 0);
    expect(figuresOf(ticker, 1)).toMatchObject({ percent: "+100.00%", high: "3.0", period: "last 24 h" });
    expect(changeOf(ticker).explanation).toBe("Last 24 hours: open 1.0, high 3, low 1");
    expect(changeOf(joined()).explanation).toBe("Since this page was opened");
  });

  it("updates the age only from a list with the same quote", () => {
    const at = (seq: number): Listing => ({ ...listing, position: { epoch: "a", seq }, ageMs: 700 });
    expect(withListing(joined(), at(5), 10_000).acceptedAtMs).toBe(9300);
    expect(withListing(joined(), at(4), 10_000).acceptedAtMs).toBe(1000);
  });

  it("keeps the age from the list after the first join", () => {
    const quote = { symbol: "EURUSD", epoch: "a", seq: 4, bid: "1.0", ask: "1.2" };
    expect(withChange(tickerFromListing(listing, 1000), change(4, { quote }), 1500).acceptedAtMs).toBe(700);
  });
});
