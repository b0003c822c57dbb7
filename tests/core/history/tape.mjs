// Generates trades and quotes, and computes the bars that they must give.
import { isDeepStrictEqual } from "node:util";

const SECONDS = { "1s": 1, "5s": 5, "1m": 60, "5m": 300, "15m": 900, "1h": 3600, "1d": 86_400 };
const FIRST_SECOND = 20_000 * SECONDS["1d"];
const RECORDS_PER_REQUEST = 500;

/** A tick is a trade and a quote of each symbol. Every fifth minute has two ticks, so a day has 576. */
export class Tape {
  #ticks = 0;
  /** The time of the latest tick. */
  timeUs;

  constructor(symbols, random, intervals = Object.keys(SECONDS)) {
    this.symbols = symbols;
    this.random = random;
    this.series = symbols.flatMap((symbol) =>
      ["trade", "mid"].flatMap((price) => intervals.map((interval) => new Series(symbol, price, interval))));
  }

  /** Passes the records of the next ticks to `publish`, in batches. */
  async play(ticks, publish) {
    const records = Array.from({ length: ticks }, () => this.#tick()).flat();
    while (records.length > 0) await publish(records.splice(0, RECORDS_PER_REQUEST));
  }

  #tick() {
    const tick = this.#ticks++;
    const ts = FIRST_SECOND + 300 * Math.floor(tick / 2) + 30 * (tick % 2);
    this.timeUs = ts * 1e6;

    return this.symbols.flatMap((symbol) => {
      // Whole numbers keep the sums exact.
      const prices = { trade: 1000 + this.random.below(9000), mid: 1000 + this.random.below(9000) };
      const size = 1 + this.random.below(100);
      for (const series of this.series) {
        if (series.symbol === symbol) series.add(ts, prices[series.price], size);
      }

      return [
        { symbol, ts, trade: tick, last: prices.trade, last_size: size },
        { symbol, ts, bid: prices.mid - 1, ask: prices.mid + 1 },
      ];
    });
  }
}

/** The expected bars of one symbol, price and interval. */
class Series {
  /** For the start of each bar, its state after each tick. */
  #states = new Map();

  constructor(symbol, price, interval) {
    Object.assign(this, { symbol, price, interval });
    this.path = `/v1/bars/${symbol}?price=${price}&interval=${interval}&limit=10000`;
  }

  add(second, price, size) {
    const start = (second - second % SECONDS[this.interval]) * 1e6;
    const states = this.#states.get(start) ?? [];
    const bar = { start, open: price, high: price, low: price, count: 0, ...states.at(-1) };
    states.push(bar);
    this.#states.set(start, states);

    bar.high = Math.max(bar.high, price);
    bar.low = Math.min(bar.low, price);
    bar.close = price;
    bar.count += 1;
    if (this.price === "trade") {
      bar.trades = bar.count;
      bar.volume = (bar.volume ?? 0) + size;
      bar.turnover = (bar.turnover ?? 0) + price * size;
    }
  }

  /**
   * Returns the differences from the served bars. A bar is `outdated` if it is exactly as it was after an earlier
   * tick. Any other deviation is `wrong`, and so is a duplicate.
   */
  compare(bars) {
    const unseen = new Map(this.#states);
    const wrong = [];
    const outdated = [];
    for (const served of bars) {
      const states = unseen.get(served.start) ?? [];
      unseen.delete(served.start);

      const expected = states.at(-1);
      if (!isDeepStrictEqual(figuresOf(served), states[served.count - 1])) wrong.push({ served, expected });
      else if (served.count < expected.count) outdated.push({ served, expected });
    }

    return { wrong, outdated, absent: Array.from(unseen.values(), (states) => states.at(-1)) };
  }

  /** Fails unless a response has exactly the expected bars, and names no node as missing. */
  assertComplete(response) {
    if (!response.bars) throw new Error(`${this.path}: ${JSON.stringify(response)}`);

    const findings = { ...this.compare(response.bars), missing: response.missing ?? [] };
    const report = Object.entries(findings)
      .filter(([, list]) => list.length > 0)
      .map(([kind, list]) => `${list.length} ${kind}, first ${JSON.stringify(list[0])}`);
    if (report.length > 0) throw new Error(`${this.path}: ${report.join("; ")}`);
  }
}

function figuresOf({ gap, revision, ...figures }) {
  return Object.fromEntries(Object.entries(figures).map(([name, value]) => [name, Number(value)]));
}
