// "Live" means recent, from the exchange to the screen, whichever hop is late or silent. PHASES picks phases by a pattern, such as "exchange|no fault".
import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { CHROMIUM, chromium } from "../../support/js/browser.mjs";
import { tokenOf } from "../../support/js/harness.mjs";
import { Hop } from "../../support/js/hop.mjs";
import { runnerFirst } from "../venues/feeds.mjs";
import { startCluster } from "./cluster.mjs";
import { Exchange, SYMBOLS } from "./exchange.mjs";
import { startPackage, startPage, startPython } from "./readers.mjs";

const LIVE_AGE_MAX_MS = 8000;
const LIVE_SHARE_MIN = 0.999;
const CLOCK_OFFSET_MS = 60_000;
// Well above the limit. `make test-faults` runs longer faults, which also outlast the timeouts of links and feeds.
const DELAY_MS = 1000 * Number(process.env.FAULT_SECONDS ?? 12);
// A slow consumer falls behind only gradually, and must still exceed the limit.
const SLOW_CONSUMER_MS = 30_000;
const RECOVERY_MAX_MS = 90_000;
const RECOVERED_AGE_MS = 4000;

const seconds = (ms) => `${(ms / 1000).toFixed(1)} s`;
const namesOf = (samples) => [...new Set(samples.map(({ reader, name, reason }) => `${reader}: ${name}${reason ? ` (${reason})` : ""}`))];
const oldest = (samples) => samples.reduce((worst, sample) => (sample.ageMs > worst.ageMs ? sample : worst), { ageMs: 0, name: "none" });

async function start(t) {
  const exchange = await Exchange.start(t, -CLOCK_OFFSET_MS);
  const mesh = new Hop();
  const clientLink = new Hop();
  const { nodes, ca } = await startCluster(t, mesh, exchange.feed);
  // No reader uses the node of the feed, so every price crosses a link between nodes, whichever node owns its symbol.
  const [, second, third] = await runnerFirst(nodes);
  const browser = await chromium.launch(CHROMIUM);
  t.after(() => browser.close());
  const at = async (node, clockOffsetMs) => ({ url: `https://127.0.0.1:${await clientLink.relay(t, node.http)}`, ca, token: tokenOf("ann"), symbols: SYMBOLS, clockOffsetMs });
  const readers = {
    package: await startPackage(t, browser, await at(second, CLOCK_OFFSET_MS)),
    page: await startPage(t, browser, await at(third, -CLOCK_OFFSET_MS)),
    Python: startPython(t, await at(third, CLOCK_OFFSET_MS)),
  };
  return { exchange, mesh, clientLink, readers };
}

/** The new samples of all readers. `ageMs` is not a number if no price is shown. */
async function take({ exchange, readers }) {
  const ofReader = async (reader) => (await readers[reader].take()).map((sample) => ({ ...sample, reader, ageMs: sample.at - exchange.timeOf(sample.price || NaN) }));
  return (await Promise.all(Object.keys(readers).map(ofReader))).flat();
}

/** Collects samples until all values have been live and recent for two seconds. `unwell` names those for which that has not happened in time. */
async function recover(world) {
  const deadline = Date.now() + RECOVERY_MAX_MS;
  const batches = [await take(world)];
  for (;;) {
    await sleep(2000);
    const batch = await take(world);
    batches.push(batch);
    const absent = Object.keys(world.readers).filter((reader) => !batch.some((sample) => sample.reader === reader));
    const old = batch.filter(({ isLive, ageMs }) => !(isLive && ageMs < RECOVERED_AGE_MS));
    const unwell = [...absent, ...namesOf(old)];
    if (unwell.length === 0 || Date.now() > deadline) return { samples: batches.flat(), unwell };
  }
}

/** The samples in which a price appears for the first time. */
function arrivals(samples) {
  return [...new Map(samples.toReversed().map((sample) => [`${sample.reader} ${sample.name} ${sample.price}`, sample])).values()];
}

/** The smallest share of the time for which any of these values was live. */
function liveShare(samples) {
  const polled = samples.filter(({ isPolled }) => isPolled);
  const series = [...new Set(polled.map(({ name }) => name))].map((name) => polled.filter((sample) => sample.name === name));
  return series.length === 0 ? 0 : Math.min(...series.map((all) => all.filter(({ isLive }) => isLive).length / all.length));
}

async function disturb(hops, begin, durationMs) {
  hops.forEach(begin);
  await sleep(durationMs);
  for (const hop of hops) hop.mend();
}

function phasesOf({ exchange, mesh, clientLink, readers }) {
  // It ends soon after the first data with the whole delay has arrived.
  const delay = (hops, slowdown = 4) => () => disturb(hops, (hop) => hop.fallBehind(DELAY_MS, slowdown), (DELAY_MS * slowdown) / (slowdown - 1) + 2000);
  const silence = (...hops) => () => disturb(hops, (hop) => hop.silence(), DELAY_MS);
  const block = (ms, durationMs = ms) => async () => {
    await Promise.all(Object.values(readers).map((reader) => reader.block({ ms, until: Date.now() + durationMs - ms / 2 })));
    await sleep(durationMs);
  };
  const [books, tickers, trades] = ["books", "tickers", "trades"].map((channel, index) => exchange.subscription(channel, SYMBOLS[index]));
  // `deliversLate`: old prices must reach a reader during the fault. Elsewhere, the nodes may withhold them.
  return [
    { name: "no fault", run: () => sleep(DELAY_MS), isCalm: true },
    { name: "exchange: delay", run: delay([exchange.link]), deliversLate: true },
    { name: "exchange: silence", run: silence(exchange.link) },
    { name: "subscription: delay", run: delay([books, tickers, trades]), deliversLate: true },
    { name: "subscription: silence", run: silence(books, tickers, trades) },
    // Nodes would take longer pauses between their heartbeats for silence.
    { name: "link between nodes: delay", run: delay([mesh], 1.7) },
    { name: "link between nodes: silence", run: silence(mesh) },
    { name: "client's link: delay", run: delay([clientLink]), deliversLate: true },
    { name: "client's link: silence", run: silence(clientLink) },
    { name: "consumer: delay", run: block(400, SLOW_CONSUMER_MS), deliversLate: true },
    { name: "consumer: silence", run: block(DELAY_MS) },
  ];
}

async function check(t, world, { run, isCalm, deliversLate }) {
  await run();
  const endedAt = Date.now();
  const { samples, unwell } = await recover(world);
  const figures = Object.keys(world.readers).map((reader) => {
    const own = samples.filter((sample) => sample.reader === reader);
    const worst = oldest(own.filter(({ isLive }) => isLive));
    const arrivalMs = oldest(arrivals(own.filter(({ at }) => at < endedAt))).ageMs;
    const share = liveShare(own);
    t.diagnostic(`${reader}: oldest live price ${seconds(worst.ageMs)} (${worst.name}), oldest on arrival ${seconds(arrivalMs)}, live ${(100 * share).toFixed(2)} % of the time`);
    return { arrivalMs, share };
  });
  const wrong = samples.filter(({ isLive, ageMs }) => isLive && ageMs > LIVE_AGE_MAX_MS);
  const notLive = samples.filter(({ isLive }) => !isLive);
  const afterEnd = wrong.filter(({ at }) => at >= endedAt).length;
  assert.ok(wrong.length === 0, `${wrong.length} samples were old and live, ${afterEnd} of them after the fault: ${namesOf(wrong)}`);
  assert.deepEqual(unwell, [], "these values have not recovered");
  if (isCalm) assert.ok(figures.every(({ share }) => share >= LIVE_SHARE_MIN), `not live without a fault: ${namesOf(notLive)}`);
  else assert.ok(notLive.length > 0, "the fault has reached no reader");
  if (deliversLate) assert.ok(figures.some(({ arrivalMs }) => arrivalMs > LIVE_AGE_MAX_MS), "no late price has arrived");
}

test("no price that is more than 8 s old is shown as live", async (t) => {
  t.diagnostic(process.env.TICKWIRE_DATA ? "recorded quotes" : "generated quotes, because TICKWIRE_DATA is not set");
  const world = await start(t);
  assert.deepEqual((await recover(world)).unwell, [], "these values have never been live");
  const chosen = new RegExp(process.env.PHASES ?? "");
  for (const phase of phasesOf(world)) await t.test(phase.name, { skip: !chosen.test(phase.name) }, (t) => check(t, world, phase));
});
