import type { LiveState } from "@tickwire/client";
import { expect, it, vi } from "vitest";
import { paced } from "../src/paced";
import { parseListingPage, type Fields } from "../src/protocol";
import { tickerFromListing } from "../src/quotes";
import { needsListing, withRow } from "../src/rows";

const QUOTE = { epoch: "a", seq: 1, bid: "1.0", ask: "1.2" };
const listed = tickerFromListing(parseListingPage({ quotes: [{ symbol: "A", age_us: 0, ...QUOTE }] })!.quotes[0]!, 1000);
const row = (status: LiveState<Fields>["status"], seq: number): LiveState<Fields> => ({ status, value: { ...QUOTE, seq }, error: undefined });

it.each([
  ["comes into view", undefined, row("live", 1), 1000],
  ["has the next quote", row("live", 1), row("live", 2), 9000],
  ["has a quote from a stale feed", row("stale", 1), row("stale", 2), 1000],
  ["recovers", row("stale", 2), row("live", 2), 9000],
  ["returns after a reconnect", row("offline", 1), row("live", 1), 1000],
])("dates the price of a row that %s", (_, before, next, acceptedAtMs) => {
  expect(withRow(listed, next, before, 9000).acceptedAtMs).toBe(acceptedAtMs);
});

it("reads a listing again when the market closes, but not for each quote", () => {
  const next = { ...listed, quote: { bid: "1.1" } };
  expect(needsListing(listed, next, {}, false)).toBe(false);
  expect(needsListing(listed, next, { market_open: false }, false)).toBe(true);
});

it("merges the requests during a pause into one", async () => {
  vi.useFakeTimers();
  const task = vi.fn(async () => 1000);
  const request = paced(task);
  for (let count = 0; count < 5; count += 1) void request();
  await vi.runAllTimersAsync();
  vi.useRealTimers();
  expect(task).toHaveBeenCalledTimes(2);
});
