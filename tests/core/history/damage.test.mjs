// A flipped bit in the embedded store never gives a wrong bar, and each bar that it costs has a mark.
// TEST_BITS sets the number of bits, and TICKWIRE_SEED chooses other bits and prices. The layout of the file also
// depends on when the node saves, so a failure keeps its damaged data directory.
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { cpSync, mkdtempSync, readFileSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { formCluster, get, operate, startNode, temporaryFolder, until } from "../../support/js/harness.mjs";
import { TICKWIRE } from "../../support/js/programs.mjs";
import { Random } from "../../support/js/random.mjs";
import { liveRanges } from "./store-file.mjs";
import { Tape } from "./tape.mjs";

const BITS = Number(process.env.TEST_BITS ?? 200);
const LARGE_FILE_BITS = Math.ceil(BITS / 10);
const SEED = process.env.TICKWIRE_SEED ?? "1";
const FILE = "state.redb";

/** A node does not verify a larger file when it starts, so only the checks of each read protect the bars. */
const VERIFIED_BYTES_MAX = 256 << 20;
const FILLER_PREFIX = "zz/";

/** No bar expires, so only damage can remove one. */
const settings = (data) => `[store]\nkind = "embedded"\npath = "${data}"\n[bars]\nkeep_1s = "30d"\nkeep_5s = "30d"`;

const read = (node, tape) =>
  Promise.all(tape.series.map(async (series) => ({ series, response: await get(node, series.path) })));

async function publishAndSave(node, tape, ticks) {
  await formCluster([node]);
  await tape.play(ticks, (records) => node.publish(...records));
  await until("all bars", async () => {
    for (const series of tape.series) series.assertComplete(await get(node, series.path));
    return true;
  }, [node]);

  // An export first saves the bars that are only in memory.
  assert.equal((await operate(node, "store", "export")).code, 0);
}

/** A stop flags the bar in progress and the next one with `gap`. `stops` has the time of the last tick before each. */
function assertUnmarked(results, stops) {
  for (const { series, response } of results) {
    series.assertComplete(response);

    const interrupted = stops.map((time) => response.bars.findLastIndex(({ start }) => start <= time));
    const isAtStop = (index) => interrupted.includes(index) || interrupted.includes(index - 1);
    assert.deepEqual(response.bars.filter(({ gap }, index) => gap && !isAtStop(index)), [], series.path);
  }
}

/** Runs `tickwire store` on the data directory of a stopped node. */
function runOffline(node, ...command) {
  const store = ["--set", "store.kind=embedded", "--set", `store.path=${node.data}`];
  return spawnSync(TICKWIRE, ["store", ...command, ...store], { encoding: "utf8" });
}

/** Finds damage in a page that no reader has needed. */
function failsCheck(node) {
  const { status, stdout, stderr } = runOffline(node, "check");
  return status === 1 && (stdout + stderr).includes("is damaged");
}

/** Adds rows that stand for the bars of other symbols. */
function addFiller(node) {
  const value = randomBytes(530_000).toString("base64");
  const line = (_, index) => `${JSON.stringify({ key: FILLER_PREFIX + index, stamp: "1.0.0.0", value })}\n`;
  const file = join(temporaryFolder(), "filler.jsonl");
  writeFileSync(file, Array.from({ length: 270 }, line).join(""));

  assert.equal(runOffline(node, "import", "--no-verify", file).status, 0);
}

/** The `sample` is a data directory with more bars than a node keeps in memory. The newest are in the journal. */
async function createSample(node, tape, isLarge) {
  await publishAndSave(node, tape, 3601);
  assertUnmarked(await read(node, tape), []);

  const restart = tape.timeUs;
  await node.down();
  if (isLarge) addFiller(node);
  await node.up();
  for (let save = 0; save < 3; save++) await publishAndSave(node, tape, 301);
  await node.down("SIGKILL");

  const sample = temporaryFolder();
  cpSync(node.data, sample, { recursive: true });
  return { sample, stops: [restart, tape.timeUs] };
}

function copySample(sample, directory, content) {
  rmSync(directory, { recursive: true });
  cpSync(sample, directory, { recursive: true, filter: (path) => !path.endsWith(FILE) });
  writeFileSync(join(directory, FILE), content);
}

/** Starts the node, and returns the response for each series. */
async function startAndRead(node, tape) {
  try {
    await node.up();
    await formCluster([node]);
    return await read(node, tape);
  } finally {
    await node.down("SIGKILL");
  }
}

/** Each byte of the ranges is equally likely. */
function pickOffset(random, ranges) {
  let position = random.below(ranges.reduce((sum, { start, end }) => sum + end - start, 0));
  for (const { start, end } of ranges) {
    if (position < end - start) return start + position;
    position -= end - start;
  }
}

/** Returns the number of absent and outdated bars. */
function assertRightOrMarked({ series, response }) {
  const { bars, missing = [] } = response;
  assert.ok(bars, `${series.path}: ${JSON.stringify(response)}`);

  const { wrong, outdated, absent } = series.compare(bars);
  assert.ok(wrong.length === 0, `${series.path} has wrong bars: ${JSON.stringify({ missing, wrong })}`);
  for (const { start } of absent) {
    const isMarked = missing.length > 0 || bars.find((bar) => bar.start > start)?.gap;
    assert.ok(isMarked, `${series.path} lacks the bar at ${start} without a mark`);
  }

  // Damage in the journal takes entries back to an earlier save.
  for (const { served } of outdated) {
    assert.ok(missing.length > 0 || served.gap, `${series.path} has an outdated bar at ${served.start} without a mark`);
  }
  return absent.length + outdated.length;
}

async function flipBits(t, { bits, isLarge }) {
  const random = new Random(SEED);
  const tape = new Tape(["A"], random);
  const node = await startNode(t, settings);
  const { sample, stops } = await createSample(node, tape, isLarge);
  const intact = readFileSync(join(sample, FILE));
  assert.equal(intact.length > VERIFIED_BYTES_MAX, isLarge);

  const parts = Object.entries(liveRanges(intact, FILLER_PREFIX));
  const hasFoundDamage = () => readdirSync(node.data).some((name) => name.startsWith(`${FILE}.damaged-`));

  await t.test("an intact file gives all bars, with marks only where the node stopped", async () => {
    copySample(sample, node.data, intact);
    assertUnmarked(await startAndRead(node, tape), stops);
    assert.ok(!hasFoundDamage());
  });

  for (let round = 0; round < bits; round++) {
    const [part, ranges] = parts[round % parts.length];
    const offset = pickOffset(random, ranges);
    const bit = random.below(8);
    const damaged = Buffer.from(intact);
    damaged[offset] ^= 1 << bit;

    await t.test(`${part}: bit ${bit} of byte ${offset}`, async (t) => {
      copySample(sample, node.data, damaged);
      try {
        const losses = (await startAndRead(node, tape)).map(assertRightOrMarked);
        assert.ok(hasFoundDamage() || (isLarge && failsCheck(node)), "the node did not notice the damage");
        t.diagnostic(`${losses.reduce((sum, count) => sum + count)} bars are absent or outdated`);
      } catch (error) {
        const kept = mkdtempSync(join(tmpdir(), "tickwire-damaged-"));
        copySample(sample, kept, damaged);
        t.diagnostic(`the damaged data directory is in ${kept}`);
        throw error;
      }
    });
  }
}

test(`flipped bits give no wrong bar and no unmarked hole (TICKWIRE_SEED=${SEED})`, (t) =>
  flipBits(t, { bits: BITS, isLarge: false }));

test(`neither do those in a file above 256 MiB (TICKWIRE_SEED=${SEED})`, (t) =>
  flipBits(t, { bits: LARGE_FILE_BITS, isLarge: true }));
