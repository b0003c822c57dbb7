// Books from recordings of Binance equal the venue's own best prices. TICKWIRE_WHOLE_RECORDINGS=1 plays more than their beginnings.
import assert from "node:assert/strict";
import { createReadStream } from "node:fs";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { test } from "node:test";
import { createGunzip } from "node:zlib";
import { metric, startNodes, until } from "../../support/js/harness.mjs";
import { MockBinance } from "./binance-mock.mjs";
import { OLD_CLOCK } from "./recordings.mjs";

const IS_WHOLE = Boolean(process.env.TICKWIRE_WHOLE_RECORDINGS);
const DELTAS_MAX = IS_WHOLE ? Infinity : 350;
const BEST_PRICES = IS_WHOLE ? 4_714 : 193;
const RECORDINGS = {
  "CM:BTC": ["cm-btcusd_perp_20240808", "cm-btcusd_perp_20240809"],
  "SPOT:BTC": ["spot-btcusdt_20240808", "spot-btcusdt_20240809"],
  "SPOT:ETH": ["spot-ethusdt_20240808"],
  "USDM:BTC": ["usdm-btcusdt_20240808"],
  "USDM:ETH": ["usdm-ethusdt_20240808"],
};
const skip = !process.env.TICKWIRE_DATA && "TICKWIRE_DATA does not name the recorded data";

async function* messages(files) {
  for (const file of files) {
    const input = createReadStream(join(process.env.TICKWIRE_DATA, `binance-raw/${file}.jsonl.gz`)).pipe(createGunzip());
    for await (const line of createInterface({ input })) yield JSON.parse(line.slice(line.indexOf(" ")));
  }
}

/** The recorded `snapshot`, the `deltas` after it, and the `tickers` by their numbers. */
async function readRecording(symbol) {
  const deltas = [];
  const tickers = new Map();
  let snapshot;
  for await (const message of messages(RECORDINGS[symbol])) {
    if (message.lastUpdateId) snapshot ??= message;
    if (message.stream?.includes("@bookTicker")) tickers.set(message.data.u, message.data);
    if (message.stream?.includes("@depth")) deltas.push(message.data);
    if (deltas.length === DELTAS_MAX) break;
  }
  return { instrument: deltas[0].s, symbol, snapshot, tickers, deltas: deltas.filter(({ u }) => u > snapshot.lastUpdateId) };
}

const recordings = skip ? [] : await Promise.all(Object.keys(RECORDINGS).map(readRecording));

/** Three nodes: one runs the feeds, one is read, and the third owns some of the books. */
async function startScene(t) {
  const venues = await Promise.all(recordings.map(async (recording) => Object.assign(await MockBinance.start(t, recording), recording)));
  const feeds = venues.map((venue) => venue.feed + OLD_CLOCK).join("");
  const [runner, ...others] = await startNodes(t, 3, (_data, index) => `[market]\nattract_max = 0\n${index === 0 ? feeds : ""}`);
  const owner = await until("a book at another node", async () => {
    const counts = await Promise.all(others.map((node) => metric(node, "tickwire_books")));
    return others.find((_, index) => counts[index] > 0);
  }, others);
  const reader = others.find((node) => node !== owner);
  for (const venue of venues) {
    await venue.view(reader);
    venue.staleReasons = [];
  }
  return { venues, runner, owner, reader };
}

/** Plays all venues, and waits after each delta whose best prices are recorded. Returns how many were compared. */
async function play({ venues, reader }, { isDropped = () => false, onEqual = () => {} }) {
  let equal = 0;
  await Promise.all(venues.map(async (venue) => {
    for (const [index, delta] of venue.deltas.entries()) {
      venue.apply(delta);
      if (isDropped(index + 1)) continue;
      venue.send(delta);
      if (isDropped(index)) await venue.view(reader);
      const ticker = venue.tickers.get(delta.u);
      if (!ticker) continue;
      venue.send(ticker, "bookTicker");
      const { bids, asks } = await venue.view(reader);
      assert.deepEqual([...bids[0], ...asks[0]].map(Number), [ticker.b, ticker.B, ticker.a, ticker.A].map(Number));
      onEqual(++equal);
    }
  }));
  return equal;
}

function sum(venues, count) {
  return venues.reduce((total, venue) => total + count(venue), 0);
}

for (const [ending, signal] of [["drained", "SIGTERM"], ["killed", "SIGKILL"]]) {
  test(`another node has the recorded best prices while an owner is ${ending}`, { skip }, async (t) => {
    const scene = await startScene(t);
    const { venues, runner, owner, reader } = scene;
    const equal = await play(scene, { onEqual: (count) => count === Math.floor(BEST_PRICES / 4) && owner.process.kill(signal) });
    assert.equal(equal, BEST_PRICES);
    t.diagnostic(`${equal} equal, ${sum(venues, (it) => it.staleReasons.length)} stale views, ${sum(venues, (it) => it.requests.length)} snapshots`);
    await until("the end of the owner", () => owner.process.exitCode !== null || owner.process.signalCode);
    for (const venue of venues) {
      venue.send(venue.next([]));
      await venue.view(reader);
    }
    assert.equal(await metric(runner, "tickwire_feed_bad_input_total"), 0);
    const losses = venues.flatMap((it) => it.staleReasons).filter((reason) => reason === "no_book" || reason === "gap");
    if (ending === "drained") assert.deepEqual(losses, []);
    // Only the whole recordings move far enough for further snapshots.
    if (!IS_WHOLE) assert.equal(sum(venues, (it) => it.requests.length), venues.length);
  });
}

test("without every 100th delta, no wrong view says ok", { skip }, async (t) => {
  const scene = await startScene(t);
  const { venues, runner } = scene;
  const isDropped = (count) => count % 100 === 0;
  const equal = await play(scene, { isDropped });
  const dropped = sum(venues, (it) => Math.floor((it.deltas.length - 1) / 100));
  const stale = sum(venues, (it) => it.staleReasons.length);
  const gaps = await metric(runner, "tickwire_feed_bad_input_total", { reason: "book_gap" });
  t.diagnostic(`${equal} equal, ${dropped} dropped, ${gaps} gaps, ${stale} stale views`);
  // A further snapshot can cover a gap before the feed reaches it.
  if (!IS_WHOLE) assert.equal(gaps, dropped);
  assert.ok(stale > 0);
  const unsent = sum(venues, (it) => it.deltas.filter(({ u }, index) => isDropped(index + 1) && it.tickers.has(u)).length);
  assert.equal(equal, BEST_PRICES - unsent);
});
