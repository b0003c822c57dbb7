// Tests the page's use of the client package against a fake node.

import { Tickwire, type TickerChange } from "@tickwire/client";
import { afterEach, beforeEach, describe, expect, it, vi } from "vitest";
import { WebSocket } from "ws";
import { tickerFromListing, withChange, type Ticker } from "../src/quotes";
import type { Bar } from "../src/chart/bars";
import { followBars } from "../src/chart/live";
import { Session, type Connection } from "../src/session";
import { MockNode } from "./mock.mjs";

const SYMBOL = "EURUSD";
const WITHIN = { timeout: 10_000, interval: 10 };

let node: MockNode;
let client: Tickwire;
let session: Session;
let leave: () => void;
let ticker: Ticker;
let connection: Connection;
let rejoins: { recovered: boolean; missed: number }[];
let total: { received: number; conflated: number; lost: number };

function apply(change: TickerChange): void {
  ticker = withChange(ticker, change, 0);
  total.received += change.received;
  total.conflated += change.merged;
  total.lost += change.lost;
  if (change.recovered !== undefined) rejoins.push({ recovered: change.recovered, missed: change.received });
}

beforeEach(async () => {
  node = new MockNode();
  node.publish(SYMBOL, { bid: "1.0", ask: "1.2" });
  const port = await node.listen();
  const nothing = { symbol: SYMBOL, position: null, quote: {}, state: null, ageMs: null, simulated: false, stats: {}, instrument: {} };
  ticker = tickerFromListing(nothing, 0);
  connection = "connecting";
  rejoins = [];
  total = { received: 0, conflated: 0, lost: 0 };
  client = new Tickwire(`http://127.0.0.1:${port}`, { token: "secret", transport: WebSocket });
  session = new Session(client, { connection: (state) => (connection = state), interrupted: () => {} });
  leave = client.ticker(SYMBOL).each(apply);
  await vi.waitFor(() => expect(ticker.position).not.toBeNull(), WITHIN);
});

afterEach(async () => {
  client.close();
  await node.close();
});

function publish(count: number): void {
  for (let i = 0; i < count; i += 1) node.publish(SYMBOL, { bid: `1.${i}`, ask: `2.${i}` });
}

it("receives a snapshot and then updates", async () => {
  expect(node.seen).toEqual([{ symbol: SYMBOL, params: {} }]);
  expect(rejoins).toEqual([]);
  expect(connection).toBe("connected");
  publish(5);
  await vi.waitFor(() => expect(ticker.position).toEqual({ epoch: "e1", seq: 6 }), WITHIN);
  expect(total).toEqual({ received: 5, conflated: 0, lost: 0 });
});

it("resumes from the last applied update after a lost connection", async () => {
  publish(2);
  await vi.waitFor(() => expect(ticker.position?.seq).toBe(3), WITHIN);
  session.drop();
  await vi.waitFor(() => expect(connection).toBe("reconnecting"), WITHIN);
  publish(7);
  await vi.waitFor(() => expect(rejoins).toHaveLength(1), WITHIN);
  expect(node.seen.at(-1)?.params).toEqual({ since: { epoch: "e1", seq: 3 } });
  expect(rejoins[0]).toEqual({ recovered: true, missed: 7 });
  expect(total).toEqual({ received: 9, conflated: 0, lost: 0 });
});

it("receives a snapshot if the epoch has changed", async () => {
  session.drop();
  await vi.waitFor(() => expect(connection).toBe("reconnecting"), WITHIN);
  node.reopen(SYMBOL);
  publish(2);
  await vi.waitFor(() => expect(rejoins).toHaveLength(1), WITHIN);
  expect(rejoins[0]).toEqual({ recovered: false, missed: 0 });
  expect(ticker.position).toEqual({ epoch: "e1'", seq: 2 });
});

it("loses no updates when the rate changes", async () => {
  leave();
  client.ticker(SYMBOL, { maxRate: "100ms" }).each(apply);
  publish(20);
  await vi.waitFor(() => expect(rejoins).toHaveLength(1), WITHIN);
  publish(20);
  await vi.waitFor(() => expect(ticker.position?.seq).toBe(41), WITHIN);
  expect(node.seen.at(-1)?.params).toMatchObject({ max_rate: "100ms", since: { epoch: "e1" } });
  expect(total).toMatchObject({ received: 40, lost: 0 });
  expect(total.conflated).toBeGreaterThan(0);
});

it("receives feed states and epoch changes on a joined channel", async () => {
  node.mark(SYMBOL, "stale");
  await vi.waitFor(() => expect(ticker.state).toBe("stale"), WITHIN);
  node.mark(SYMBOL, "ok");
  node.reopen(SYMBOL);
  publish(1);
  await vi.waitFor(() => expect(ticker).toMatchObject({ state: "ok", position: { epoch: "e1'", seq: 1 } }), WITHIN);
  expect(total.lost).toBe(0);
});

describe("bars", () => {
  const bar = (start: number, close: string) => ({ start: start * 1_000_000, open: "1", high: "2", low: "1", close, count: 1 });
  let seen: (readonly [number, number])[];
  let polls: number;
  let stop: () => void;

  const outdated = vi.fn();

  function follow(adjustedUntil = 0): void {
    outdated.mockClear();
    seen = [];
    polls = 0;
    const newest = async (): Promise<Bar[]> => {
      polls += 1;
      return [{ time: 60, open: 1, high: 2, low: 1, close: 7, count: 1, gap: false }];
    };
    const source = { client, newest, range: newest };
    const changed = (bars: readonly Bar[]) => seen.push(...bars.map(({ time, close }) => [time, close] as const));
    stop = followBars(source, { symbol: SYMBOL, interval: "1m", price: "mid", adjustedUntil }, { changed, outdated });
  }

  afterEach(() => stop());

  it("follows the open bar and complete bars, also after a lost connection", async () => {
    const topic = `bars:${SYMBOL}:1m:mid`;
    node.publishBar(topic, "bar", bar(60, "1.5"));
    follow();
    await vi.waitFor(() => expect(seen).toEqual([[60, 1.5]]), WITHIN);
    node.publishBar(topic, "bar_update", bar(120, "1.6"));
    await vi.waitFor(() => expect(seen.at(-1)).toEqual([120, 1.6]), WITHIN);
    session.drop();
    await vi.waitFor(() => expect(connection).toBe("reconnecting"), WITHIN);
    node.publishBar(topic, "bar", bar(120, "1.7"));
    await vi.waitFor(() => expect(seen.at(-1)).toEqual([120, 1.7]), WITHIN);
    expect(polls).toBe(0);
    expect(outdated).toHaveBeenCalledOnce();
  });

  it("reads the bars before a split, which the channel has not adjusted", async () => {
    const topic = `bars:${SYMBOL}:1m:mid`;
    node.publishBar(topic, "bar", bar(60, "28"));
    follow(120);
    await vi.waitFor(() => expect(seen).toEqual([[60, 7]]), WITHIN);
    node.publishBar(topic, "bar_update", bar(120, "8"));
    await vi.waitFor(() => expect(seen).toEqual([[60, 7], [120, 8]]), WITHIN);
  });

  it("asks for the newest bars if the server has no channel for them", async () => {
    follow();
    await vi.waitFor(() => expect(seen).toEqual([[60, 7]]), WITHIN);
  });
});
