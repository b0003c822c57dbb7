import { describe, expect, it } from "vitest";
import { changeOf } from "../src/figures";
import type { Listing, Snapshot, Update } from "../src/protocol";
import {
  applySnapshot,
  applyState,
  applyUpdate,
  tickerFromListing,
  withListing,
  shownState,
  type Ticker,
} from "../src/quotes";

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

function update(seq: number, n = 1, epoch = "a"): Update {
  return { position: { epoch, seq }, quote: { bid: `1.${seq}`, ask: `2.${seq}` }, n };
}

function snapshot(given: Partial<Snapshot>): Snapshot {
  return { position: null, quote: null, recovered: false, missed: [], state: "ok", ...given };
}

/** A ticker at `seq` 5 of epoch `a`. */
function joined(): Ticker {
  const reply = snapshot({ position: { epoch: "a", seq: 5 }, quote: { bid: "1.5", ask: "2.5" } });
  return applySnapshot(tickerFromListing(listing, 1000), reply, 1000).ticker;
}

describe("updates", () => {
  it("applies the next update", () => {
    const { ticker, tally } = applyUpdate(joined(), update(6), 2000);
    expect(ticker.quote).toEqual({ bid: "1.6", ask: "2.6" });
    expect(ticker.position).toEqual({ epoch: "a", seq: 6 });
    expect(ticker.acceptedAtMs).toBe(2000);
    expect(tally).toEqual({ received: 1, conflated: 0, lost: 0 });
  });

  it("counts a gap that n explains as conflated", () => {
    expect(applyUpdate(joined(), update(9, 4), 0).tally).toEqual({ received: 4, conflated: 3, lost: 0 });
  });

  it("counts the rest of a gap as lost", () => {
    expect(applyUpdate(joined(), update(9, 3), 0).tally).toEqual({ received: 3, conflated: 2, lost: 1 });
    expect(applyUpdate(joined(), update(9), 0).tally).toEqual({ received: 1, conflated: 0, lost: 3 });
  });

  it("ignores updates that were already applied", () => {
    const before = joined();
    for (const seq of [4, 5]) {
      const { ticker, tally } = applyUpdate(before, update(seq), 0);
      expect(ticker).toBe(before);
      expect(tally.received).toBe(0);
    }
  });

  it("counts no loss when the epoch changes", () => {
    const { ticker, tally } = applyUpdate(joined(), update(100, 1, "b"), 0);
    expect(ticker.position).toEqual({ epoch: "b", seq: 100 });
    expect(tally.lost).toBe(0);
  });
});

describe("snapshots", () => {
  it("applies all missed updates", () => {
    const reply = snapshot({ recovered: true, position: { epoch: "a", seq: 8 }, missed: [update(6), update(7), update(8)] });
    const { ticker, tally } = applySnapshot(joined(), reply, 0);
    expect(ticker.position?.seq).toBe(8);
    expect(ticker.quote?.bid).toBe("1.8");
    expect(tally).toEqual({ received: 3, conflated: 0, lost: 0 });
  });

  it("applies missed updates that were merged by max_rate", () => {
    const { tally } = applySnapshot(joined(), snapshot({ recovered: true, missed: [update(8, 3)] }), 0);
    expect(tally).toEqual({ received: 3, conflated: 2, lost: 0 });
  });

  it("replaces the quote if the join could not resume", () => {
    const reply = snapshot({ position: { epoch: "b", seq: 0 }, quote: { bid: "7", ask: "8" }, state: "stale" });
    const { ticker, tally } = applySnapshot(joined(), reply, 9000);
    expect(ticker).toMatchObject({ position: { epoch: "b", seq: 0 }, quote: { bid: "7", ask: "8" }, state: "stale" });
    expect(tally).toEqual({ received: 0, conflated: 0, lost: 0 });
  });

  it("marks the old price as stale if the server has none", () => {
    const { ticker } = applySnapshot(joined(), snapshot({}), 0);
    expect(ticker).toMatchObject({ position: null, quote: { bid: "1.5" } });
    expect(shownState(ticker)).toBe("stale");
    expect(shownState(applyUpdate(ticker, update(1, 1, "b"), 0).ticker)).toBe("ok");
  });

  it("accepts the first update of a symbol without quotes", () => {
    const empty = tickerFromListing({ ...listing, quote: {}, position: null, ageMs: null }, 0);
    const waiting = applySnapshot(empty, snapshot({}), 0).ticker;
    expect(shownState(waiting)).toBe("ok");
    expect(applyUpdate(waiting, update(1), 50).ticker).toMatchObject({ position: { seq: 1 }, acceptedAtMs: 50 });
  });
});

describe("other values", () => {
  it("keeps the state that the server sent", () => {
    const stale = applyState(joined(), "stale");
    expect(applyUpdate(stale, update(6), 0).ticker.state).toBe("stale");
    expect(applyState(stale, "ok").state).toBe("ok");
  });

  it("computes the change from the first mid price", () => {
    const ticker = joined();
    expect(ticker.firstMid).toBeCloseTo(1.1);
    expect(changeOf(ticker).percent).toBeCloseTo((2 / 1.1 - 1) * 100);
    expect(changeOf(tickerFromListing({ ...listing, quote: {} }, 0)).percent).toBeNull();
  });

  it("computes the change from the price 24 hours ago if the server has it", () => {
    const stats = { rolling: { open: "1.0", high: "3", low: "1" } };
    const ticker = withListing(joined(), { ...listing, stats }, 0);
    expect(changeOf(ticker).percent).toBeCloseTo(100);
    expect(changeOf(ticker).explanation).toBe("Last 24 hours: open 1.0, high 3, low 1");
    expect(changeOf(joined()).explanation).toBe("Since this page was opened");
  });

  it("updates the age only from a list with the same quote", () => {
    const at = (seq: number): Listing => ({ ...listing, position: { epoch: "a", seq }, ageMs: 700 });
    expect(withListing(joined(), at(5), 10_000).acceptedAtMs).toBe(9300);
    expect(withListing(joined(), at(4), 10_000).acceptedAtMs).toBe(1000);
  });

  it("keeps the age from the list after the first join", () => {
    const reply = snapshot({ position: { epoch: "a", seq: 4 }, quote: listing.quote });
    expect(applySnapshot(tickerFromListing(listing, 1000), reply, 1500).ticker.acceptedAtMs).toBe(700);
  });
});
