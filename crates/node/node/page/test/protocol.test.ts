import { expect, it } from "vitest";
import { parseListingPage, parseQuote } from "../src/protocol";

it("takes the prices and the time of a quote", () => {
  expect(parseQuote({ symbol: "X", bid: "1.10", ask: "1.20", ts: 2_000_000, epoch: "a", seq: 3 })).toEqual({ bid: "1.10", ask: "1.20", time: 2 });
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
  expect(parseListingPage(payload)).toBeNull();
});
