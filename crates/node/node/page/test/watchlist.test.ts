import { expect, it } from "vitest";
import { readSelection, withSelection } from "../src/address";
import { parseWatchlist, Watchlist } from "../src/watchlist";

/** A storage in memory. */
function storage(items = new Map<string, string>()): Storage {
  return { getItem: (key: string) => items.get(key) ?? null, setItem: (key: string, text: string) => items.set(key, text) } as unknown as Storage;
}

it("keeps the watchlist in the storage", () => {
  const browser = storage();
  const first = new Watchlist(browser);
  expect([first.toggle("B"), first.toggle("A"), first.toggle("B")]).toEqual([true, true, false]);
  first.only = true;
  const second = new Watchlist(browser);
  expect([second.has("A"), second.has("B"), second.only]).toEqual([true, false, true]);
});

it("works without a storage", () => {
  const list = new Watchlist(null);
  expect([list.toggle("A"), list.has("A")]).toEqual([true, true]);
});

it.each([null, "", "{", "5", "[]", '{"symbols": 7}'])("reads %j as an empty list", (text) => {
  expect(parseWatchlist(text)).toEqual({ symbols: [], only: false });
});

it("names the chart in the address, and keeps the other parameters", () => {
  const selection = { symbol: "BTC/USD", interval: "5m", price: "mid" } as const;
  const address = withSelection("http://host/?token=x", selection);
  expect(address).toBe("http://host/?token=x&symbol=BTC%2FUSD&interval=5m&price=mid");
  expect(readSelection(new URL(address).search)).toEqual(selection);
  expect(withSelection(address, null)).toBe("http://host/?token=x");
  expect(readSelection("?symbol=A&interval=7m&price=bid")).toEqual({ symbol: "A", interval: "1m", price: null });
  expect(readSelection("?interval=1m")).toBeNull();
});
