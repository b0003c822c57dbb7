// Prints how many bytes a client keeps for each ticker that it has created and nobody uses.
import assert from "node:assert/strict";
import { setImmediate as nextTurn } from "node:timers/promises";
import { Tickwire } from "@tickwire/client";

const ROUNDS = 50;
const TICKERS = 1000;

delete globalThis.FinalizationRegistry;
const tw = new Tickwire("http://127.0.0.1");
const kept = tw.ticker("KEPT");

async function heapAfter(round) {
  for (let index = 0; index < TICKERS; index++) tw.ticker(`S${round}.${index}`);
  // Weak references hold their objects until the turn ends.
  await nextTurn();
  globalThis.gc();
  return process.memoryUsage().heapUsed;
}

const before = await heapAfter(0);
for (let round = 1; round < ROUNDS; round++) await heapAfter(round);
console.log(((await heapAfter(ROUNDS)) - before) / (ROUNDS * TICKERS));
assert.equal(tw.ticker("KEPT"), kept);
