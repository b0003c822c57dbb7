import { expect, it } from "vitest";
import { parseFeedState, parseListingPage, parseSnapshot, parseUpdate } from "../src/protocol";

it("parses an update, with 1 as default for n", () => {
  const payload = { symbol: "X", bid: "1.10", ask: "1.20", ts: 2_000_000, epoch: "a", seq: 3 };
  expect(parseUpdate(payload)).toEqual({ position: { epoch: "a", seq: 3 }, quote: { bid: "1.10", ask: "1.20", time: 2 }, n: 1 });
  expect(parseUpdate({ ...payload, n: 7 })?.n).toBe(7);
});

it("parses a join reply with a status string or object", () => {
  const reply = { quote: null, epoch: "a", seq: 0, recovered: true, missed: [{ epoch: "a", seq: 1, bid: "2" }, 5] };
  expect(parseSnapshot({ ...reply, status: "stale" })).toMatchObject({ recovered: true, quote: null, state: "stale" });
  expect(parseSnapshot({ ...reply, status: { state: "ok", since_us: 1 } })?.state).toBe("ok");
  expect(parseSnapshot(reply)?.missed).toHaveLength(1);
});

it("parses a list and skips invalid items", () => {
  const page = parseListingPage({
    quotes: [
      { symbol: "A", bid: "1", epoch: "a", seq: 1, age_us: 2500, status: "ok", source: "simulated" },
      { bid: "1" },
      { symbol: "B", bid: 1.5, status: "unheard-of" },
    ],
    next: "B",
  });
  expect(page?.next).toBe("B");
  expect(page?.quotes).toMatchObject([
    { symbol: "A", quote: { bid: "1" }, ageMs: 2.5, simulated: true },
    // A price as a number has lost digits of the publisher.
    { symbol: "B", quote: {}, state: null, simulated: false },
  ]);
});

it("parses the statistics of a symbol", () => {
  const parsed = (stats: unknown) => parseListingPage({ quotes: [{ symbol: "A", stats }], next: null })?.quotes[0]?.stats;
  const stats = { open: "1.0", high: "1.2", low: "0.9", change: "0.1", change_percent: "10", updates: 7 };
  expect(parsed(stats)).toEqual({ rolling: { open: "1.0", high: "1.2", low: "0.9" }, gap: false });
  expect(parsed({ ...stats, gap: true })?.gap).toBe(true);
  expect(parsed({ ...stats, open: 1 })).toEqual({ gap: false });
  expect(parsed(undefined)).toEqual({ gap: false });
});

it.each([null, undefined, 5, "x", [], {}])("rejects %j", (payload) => {
  expect(parseUpdate(payload)).toBeNull();
  expect(parseListingPage(payload)).toBeNull();
  expect(parseFeedState(payload)).toBeNull();
});
