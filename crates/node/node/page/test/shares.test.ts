import { expect, it } from "vitest";
import { endOfSplits } from "../src/chart/live";
import { parseHistory, parseSymbol } from "../src/chart/udf";
import { tradingDays, vwaps } from "../src/chart/vwap";
import { exchangeZone } from "../src/clock";
import { figuresOf, lastTrade } from "../src/figures";
import { arrange } from "../src/lists";
import { parseListingPage, parseRanking } from "../src/protocol";
import { shownState, tickerFromListing, type Ticker } from "../src/quotes";
import { describeClosed } from "../src/status";
import { zoneNamed } from "../src/zone";

const seconds = (time: string): number => Date.parse(time) / 1000;
const day = { date: "2013-10-11", price: "trade", open: "80", high: "83", low: "79", last: "82", previous_close: "100" };
const session = { open: false, next: seconds("2013-10-14T13:30Z") * 1e6, zone: "America/New_York" };

function ticker(fields: object): Ticker {
  return tickerFromListing(parseListingPage({ quotes: [{ symbol: "IBM", age_us: 0, ...fields }] })!.quotes[0]!, 0);
}

it.each([
  ["America/New_York", "2024-11-03T05:30Z", "2024-11-03 01:30 EDT"],
  ["America/New_York", "2024-11-03T06:30Z", "2024-11-03 01:30 EST"],
  ["America/St_Johns", "2024-01-01T00:00Z", "2023-12-31 20:30 GMT-3:30"],
  ["Asia/Kathmandu", "2024-05-01T20:00Z", "2024-05-02 01:45 GMT+5:45"],
  ["No/Where", "2024-05-01T20:00Z", "2024-05-01 20:00 UTC"],
])("shows in %s the time %s as %s", (zone, time, text) => expect(zoneNamed(zone).describe(seconds(time))).toBe(text));

it.each([
  ["Australia/Sydney", "1000-1600", "2024-01-09T13:00Z"],
  ["America/Chicago", "1700-1600", "2024-01-09T23:00Z"],
  ["Asia/Shanghai", "2100-0230,0900-1500:23456", "2024-01-09T13:00Z"],
  ["UTC", "24x7", "2024-01-10T00:00Z"],
])("begins a day in %s with the sessions %s at %s", (zone, sessions, start) => {
  expect(tradingDays(zoneNamed(zone), parseSymbol({ session: sessions }).evening)(seconds("2024-01-10T02:00Z"))).toBe(seconds(start));
});

it("has no VWAP for the rest of a day after a bar without turnover", () => {
  const bars = parseHistory({ s: "ok", t: [0, 60, 120, 86_400], v: [1, 1, 1, 1], turnover: [2, null, 3, 4], trades: [] });
  expect(vwaps(bars, "1m", { until: 0, volume: 0, turnover: 0 })).toEqual([2, null, null, 4]);
});

it("takes the bars of a channel as they are only after the last split", () => {
  expect(endOfSplits(["2014-06-09", "2020-08-31", "2030-01-01"], seconds("2024-01-01"))).toBe(seconds("2020-08-31T12:00Z"));
  expect(endOfSplits([], 0)).toBe(Number.NEGATIVE_INFINITY);
});

it("counts the change from the previous close, or from the open of the first day", () => {
  const first = { ...day, previous_close: undefined };
  expect(figuresOf(ticker({ stats: { day } }), 0)).toMatchObject({ percent: "−18.00%", amount: "−18" });
  expect(figuresOf(ticker({ stats: { day: first } }), 0)).toMatchObject({ percent: "+2.50%", amount: "+2" });
});

it("rounds the figures of mid prices and adjusted closes so that they add up", () => {
  const mids = { ...day, price: "mid", high: "1.100055", last: "1.100015", previous_close: "1.100004" };
  const currency = figuresOf(ticker({ bid: "1.10001", ask: "1.10002", stats: { day: mids } }), 5);
  expect(currency).toMatchObject({ last: "1.10002", previous: "1.10000", amount: "+0.00002", high: "1.10006" });
  expect(currency).toMatchObject({ percent: "0.00%", direction: "up", volume: undefined });

  const share = figuresOf(ticker({ stats: { day: { ...day, previous_close: "92.224285714" } } }), 2);
  expect(share).toMatchObject({ last: "82.00", previous: "92.22", amount: "−10.22", direction: "down" });
});

it("shows the close of a closed market, and the newest trade of an open one", () => {
  expect([false, true].map((open) => lastTrade(ticker({ last: "85", stats: { day, session: { ...session, open } } })))).toEqual(["82", "85"]);
});

it("does not hide a dead feed behind a closed market", () => {
  const closed = ticker({ status: "stale", stats: { session } });
  const dead = ticker({ status: "stale" });
  expect([closed, dead].map(shownState)).toEqual(["closed", "stale"]);
  expect(describeClosed([closed], exchangeZone)?.age).toBe("opens 2013-10-14 09:30 EDT");
  expect(describeClosed([closed, dead], exchangeZone)).toBeNull();
});

it("arranges symbols by name, by the server's results or by a ranking", () => {
  const all = [ticker({ symbol: "C" }), ticker({ symbol: "A", age_us: null }), ticker({ symbol: "B", instrument: { name: "Big Blue" } })];
  const arranged = (view: object) => arrange(new Map(all.map((one) => [one.symbol, one])), { query: "", found: [], ranked: null, ...view });
  expect(arranged({})).toEqual(["B", "C", "A"]);
  expect(arranged({ query: "blue big", found: ["C"] })).toEqual(["C", "B"]);
  expect(arranged({ ranked: parseRanking({ up: [{ symbol: "C" }], down: [{ symbol: "A" }, { symbol: "B" }] }) })).toEqual(["C", "B", "A"]);
});
