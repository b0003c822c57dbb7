// A mock of OKX that plays recorded quotes in a loop, each with a trade and a book. Without TICKWIRE_DATA, it plays generated ones.
//
// Recorded prices repeat, so each gets four more digits with the number of its step. They tell the age of any price that a reader shows.
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";
import { Hop } from "../../support/js/hop.mjs";
import { MockVenue, message } from "../venues/mock.mjs";

const STEP_MS = 200;
const STEPS = 1500;
/** None of them has a pause of 5 s. */
const RECORDINGS = { "BTC-USD": "cm-btcusd_perp", "BTC-USDT": "spot-btcusdt", "ETH-SWAP": "usdm-ethusdt", "ETH-USDT": "spot-ethusdt" };

export const SYMBOLS = Object.keys(RECORDINGS);

/** The last bid and ask of each step. A step without a quote stays empty. */
function readSteps(recording) {
  if (!process.env.TICKWIRE_DATA) return Array.from({ length: STEPS }, (_, step) => [100 + (step % 7), 101 + (step % 7)]);
  const text = String(gunzipSync(readFileSync(join(process.env.TICKWIRE_DATA, "binance-raw", `${recording}_20240808.jsonl.gz`))));
  const quotes = [...text.matchAll(/^(\d{13})\d+ .*@bookTicker.*"b":"([\d.]+)".*"a":"([\d.]+)"/gm)];
  const steps = [];
  for (const [, time, bid, ask] of quotes) steps[Math.floor((time - quotes[0][1]) / STEP_MS)] = [Number(bid), Number(ask)];
  return steps;
}

export class Exchange {
  /** Everything that the exchange sends passes this hop. */
  link = new Hop();
  #subscriptions = new Map();
  #steps = Object.values(RECORDINGS).map(readSteps);
  #playedAt = [];
  #books = new Map();
  #venue;

  static async start(t, clockOffsetMs) {
    const exchange = new Exchange();
    const venue = await MockVenue.start(t);
    venue.url = `ws://127.0.0.1:${await exchange.link.relay(t, Number(new URL(venue.url).port))}/`;
    venue.timer = setInterval(() => exchange.#play(String(Date.now() + clockOffsetMs)), STEP_MS);
    exchange.#venue = venue;
    return exchange;
  }

  get feed() {
    return this.#venue.feed(JSON.stringify(SYMBOLS), "books = true");
  }

  /** The hop of one channel of one symbol. Subscribing again does not avoid it. */
  subscription(channel, symbol) {
    const key = `${channel} ${symbol}`;
    if (!this.#subscriptions.has(key)) this.#subscriptions.set(key, new Hop());
    return this.#subscriptions.get(key);
  }

  /** When the exchange had this price. */
  timeOf(price) {
    return this.#playedAt[Number(Number(price).toFixed(6).slice(-4))];
  }

  #play(ts) {
    const step = this.#playedAt.push(Date.now()) - 1;
    for (const [index, symbol] of SYMBOLS.entries()) {
      const prices = this.#steps[index][step % STEPS];
      if (!prices) continue;
      const [bid, ask] = prices.map((price) => price.toFixed(2) + String(step).padStart(4, "0"));
      const publish = (channel, record) => this.subscription(channel, symbol).pass(() => this.#venue.publish(message(channel, symbol, record)));
      publish("tickers", { bidPx: bid, bidSz: "1", askPx: ask, askSz: "1", ts });
      publish("trades", { tradeId: String(step), px: bid, sz: "1", side: "sell", ts });
      this.#moveBook(symbol, { bid, ask, seqId: step + 1, ts });
    }
  }

  #moveBook(symbol, top) {
    const before = this.#books.get(symbol);
    this.#books.set(symbol, top);
    const levels = (side) => [...(before ? [[before[side], "0"]] : []), [top[side], "1"]];
    const record = { bids: levels("bid"), asks: levels("ask"), seqId: top.seqId, prevSeqId: before?.seqId ?? -1, checksum: 0, ts: top.ts };
    const change = { arg: { channel: "books", instId: symbol }, action: before ? "update" : "snapshot", data: [record] };
    this.subscription("books", symbol).pass(() => this.#venue.changeBook(change));
  }
}
