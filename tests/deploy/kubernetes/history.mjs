// Gives a cluster live and imported bars, and checks that it still has each of them.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { mkdtempSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { eventually } from "../../support/js/eventually.mjs";
import { ask } from "./clients.mjs";

/** Enough for each node to own some. */
const symbolsOf = (prefix) => Array.from({ length: 12 }, (_, index) => `${prefix}${index}`);

export class History {
  /** The number of one-minute bars of each symbol. The first closes at 1, the second at 2, and so on. */
  #counts = new Map();

  constructor(service) {
    this.service = service;
  }

  /** Publishes a quote for each of the last minutes, for new symbols. Returns the number of quotes. */
  async publish(prefix, minutes) {
    const first = (Math.floor(Date.now() / 60_000) - minutes) * 60;
    const symbols = symbolsOf(prefix);
    for (const symbol of symbols) {
      const quotes = Array.from({ length: minutes }, (_, minute) => ({ symbol, bid: minute + 0.5, ask: minute + 1.5, ts: first + 60 * minute }));
      const report = await ask(this.service, "/v1/quotes", quotes);
      assert.equal(report.accepted, minutes, JSON.stringify(report));
      this.#counts.set(symbol, minutes);
    }
    return minutes * symbols.length;
  }

  /** Imports an hour of bars for new symbols, from files that it writes below `folder`. */
  async import(prefix, folder, adminKey) {
    const files = mkdtempSync(join(folder, "bars-"));
    const rows = Array.from({ length: 60 }, (_, minute) => [new Date(Date.UTC(2024, 4, 2, 14, minute)).toISOString(), ...Array(5).fill(minute + 1)]);
    for (const symbol of symbolsOf(prefix)) {
      writeFileSync(join(files, `${symbol}.csv`), `symbol,time,open,high,low,close,volume\n${rows.map((row) => `${symbol},${row}\n`).join("")}`);
      this.#counts.set(symbol, rows.length);
    }
    const { address, ca } = this.service;
    await promisify(execFile)(process.env.TICKWIRE_BIN, ["import", files, `--url=https://${address}`, `--ca=${ca}`, `--key=${adminKey}`]);
  }

  async assertWhole() {
    for (const [symbol, count] of this.#counts) {
      await eventually(async () => {
        const { bars, missing } = await ask(this.service, `/v1/bars/${symbol}?interval=1m&limit=10000`);
        const wrong = bars.find(({ close }, index) => Number(close) !== index + 1);
        return assert.deepEqual([bars.length, missing, wrong], [count, undefined, undefined]) ?? true;
      }, { what: `${symbol} has all its bars`, within: 60_000 });
    }
  }
}
