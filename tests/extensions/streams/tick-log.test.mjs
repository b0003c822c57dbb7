// The tick log of real nodes: crashes, damage, full disks, retention and moves.
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { appendFileSync, readFileSync, readdirSync, rmSync, statSync, utimesSync, writeFileSync } from "node:fs";
import { test } from "node:test";
import { PUBLISH_KEY, TICKWIRE, eventually, metric, run, startNode, startNodes } from "../../support/js/harness.mjs";
import { fill, smallDisk } from "../../support/js/small-disk.mjs";
import { exportLogs, query, report } from "./exported.mjs";
import { receiver } from "./receiver.mjs";

const logIn = (folder, more = "") => `[tick_log]\npath = "${folder}/ticks"\n${more}\n`;
const segments = (node) => readdirSync(`${node.data}/ticks`).filter((name) => name.endsWith(".ticks")).toSorted().map((name) => `${node.data}/ticks/${name}`);
const range = (first, count) => Array.from({ length: count }, (_, index) => first + index);
const quotes = (first, count, symbol = "A") => range(first, count).map((bid) => ({ symbol, bid: `${bid}` }));
/** Quotes that take 60 bytes each, because their ids cannot be compressed. */
const bulky = (first, count) => quotes(first, count).map((quote) => ({ ...quote, id: randomBytes(60).toString("base64") }));
const reaches = (node, name, value, labels) =>
  eventually(async () => (await metric(node, `tickwire_tick_log_${name}`, labels)) === value, { what: `${name} is ${value}`, detail: () => node.log });
const logs = (node, pattern) => eventually(() => pattern.test(node.log), { what: `the log has ${pattern}`, detail: () => node.log });
const bids = async (target) => (await query(target, "SELECT bid FROM 'quotes/*/*.parquet' ORDER BY epoch_us, seq")).flat();
const gaps = (exported) => exported.gaps.map(({ position, ticks, cause }) => [position, ticks, cause]);

/** Publishes quotes, and waits until the log has synced them. */
async function publishSynced(node, batch) {
  const before = await metric(node, "tickwire_tick_log_ticks_total");
  await node.publish(...batch);
  await reaches(node, "ticks_total", before + batch.length);
}

test("a node that is killed under load keeps its synced ticks without a hole", async (t) => {
  const node = await startNode(t, (data) => logIn(data));
  const publishing = (async () => {
    for (let first = 1; ; first += 100) await node.publish(...quotes(first, 100));
  })().catch(() => {});
  const synced = await eventually(async () => {
    const ticks = await metric(node, "tickwire_tick_log_ticks_total");
    return ticks >= 2_000 && ticks;
  });
  await node.down("SIGKILL");
  await publishing;
  await node.up();
  await node.publish({ symbol: "A", bid: "0.5" });
  await node.down();
  const exported = await exportLogs(`${node.data}/ticks`);
  assert.ok(exported.quotes > synced);
  assert.deepEqual(exported.gaps, []);
  assert.deepEqual(await bids(exported.target), [...range(1, exported.quotes - 1), 0.5]);
});

test("a torn end is cut off, and a damaged block costs only its own ticks", async (t) => {
  const node = await startNode(t, (data) => logIn(data));
  await publishSynced(node, quotes(1, 10));
  const [segment] = segments(node);
  const second = statSync(segment).size;
  await publishSynced(node, quotes(11, 10));
  await publishSynced(node, quotes(21, 10));
  await node.down("SIGKILL");
  const bytes = readFileSync(segment);
  bytes[second + 50] ^= 1;
  writeFileSync(segment, bytes);
  appendFileSync(segment, bytes.subarray(second, second + 45));
  await node.up();
  assert.equal(await metric(node, "tickwire_tick_log_cut_bytes_total"), 45);
  await logs(node, /incomplete block/);
  await publishSynced(node, quotes(31, 10));
  const exported = await exportLogs(`${node.data}/ticks`);
  assert.deepEqual([exported.code, gaps(exported)], [1, [[10, 10, "damaged"]]]);
  assert.deepEqual(await bids(exported.target), [...range(1, 10), ...range(21, 20)]);
  const played = await report("replay", `${node.data}/ticks`, "--to", node.url(""), "--key", PUBLISH_KEY, "--speed", "max");
  assert.deepEqual([played.code, played.accepted], [1, 30]);
  assert.match(played.problems[0], /10 ticks from position 10 are missing: damaged/);
});

test("with drop, a full disk gives a gap, also across a restart", async (t) => {
  const disk = await smallDisk(t);
  if (!disk) return;
  const node = await startNode(t, logIn(disk));
  await publishSynced(node, quotes(1, 10));
  fill(disk);
  await node.publish(...bulky(11, 200));
  await reaches(node, "lost_total", 200, { reason: "disk" });
  assert.equal(await metric(node, "tickwire_tick_log_failing"), 1);
  await logs(node, /No space left on device/);
  await node.restart("SIGKILL");
  await node.publish(...bulky(211, 200));
  await reaches(node, "lost_total", 200, { reason: "disk" });
  rmSync(`${disk}/filler`);
  await publishSynced(node, quotes(411, 10));
  assert.equal(await metric(node, "tickwire_tick_log_failing"), 0);
  const exported = await exportLogs(`${disk}/ticks`);
  assert.deepEqual(gaps(exported), [[10, 400, "dropped"]]);
  assert.deepEqual(await bids(exported.target), [...range(1, 10), ...range(411, 10)]);
});

test("with wait, a full disk refuses quotes and loses none", async (t) => {
  const disk = await smallDisk(t);
  if (!disk) return;
  const node = await startNode(t, logIn(disk, 'when_full = "wait"'));
  await publishSynced(node, quotes(1, 10));
  fill(disk);
  await node.publish(...bulky(11, 200));
  await reaches(node, "failing", 1);
  await assert.rejects(node.publish(...quotes(999, 1)), /429.*busy/);
  rmSync(`${disk}/filler`);
  await reaches(node, "ticks_total", 210);
  await publishSynced(node, quotes(211, 10));
  const exported = await exportLogs(`${disk}/ticks`);
  assert.deepEqual([exported.gaps, await bids(exported.target)], [[], range(1, 220)]);
  fill(disk);
  await node.publish(...bulky(221, 200));
  await reaches(node, "failing", 1);
  assert.equal(await node.down(), 0);
  await logs(node, /closes without its last ticks.*200/);
});

test("retention removes segments by size and by age, and a later export reports them", async (t) => {
  const node = await startNode(t, (data) => logIn(data, 'bytes = "1MiB"'));
  await publishSynced(node, quotes(1, 10));
  const { target } = await exportLogs(`${node.data}/ticks`);
  for (let first = 11; first < 20_000; first += 2_000) await publishSynced(node, bulky(first, 2_000));
  await reaches(node, "ticks_total", 20_010);
  await eventually(() => segments(node).reduce((sum, path) => sum + statSync(path).size, 0) <= 1 << 20, { what: "the log fits" });
  const exported = await report("export", `${node.data}/ticks`, "--to", target);
  assert.ok(exported.quotes > 5_000);
  assert.deepEqual(gaps(exported), [[10, 20_000 - exported.quotes, "expired"]]);
  node.args.push("--set", "tick_log.keep=1s");
  await node.restart();
  await eventually(() => segments(node).length === 0, { what: "all segments have expired" });
  node.args.splice(-2);
  await node.restart();
  await publishSynced(node, quotes(1, 1));
  assert.match(segments(node).join(), /0020010\.ticks$/);
});

test("a second node with the same folder does not start", async (t) => {
  const node = await startNode(t, (data) => logIn(data));
  const ports = ["http", "grpc", "admin"].flatMap((port) => ["--set", `listen.${port}=127.0.0.1:0`]);
  await assert.rejects(run(TICKWIRE, ["serve", "-c", node.config, ...ports], { timeout: 15_000 }), { code: 1, stderr: /tick log.*is in use by another process/ });
  await publishSynced(node, quotes(1, 1));
});

test("the logs of three nodes have each quote once, also of symbols that have moved", async (t) => {
  const nodes = await startNodes(t, 3, (data) => `${logIn(data)}[market]\nattract_max = 0\n`);
  const symbols = range(0, 40).map((number) => `S${number}`);
  // With `pseq`, a round can be sent again if a node is busy.
  const round = (bid) => symbols.map((symbol) => ({ symbol, bid: `${bid}`, publisher: "test", pseq: bid }));
  const publishRound = (bid) => eventually(() => nodes[0].publish(...round(bid)).then(() => true));
  let rounds = 0;
  await publishRound(++rounds);
  const drained = nodes[2].down();
  while (nodes[2].process.exitCode === null && nodes[2].process.signalCode === null) await publishRound(++rounds);
  assert.equal(await drained, 0);
  await publishRound(++rounds);
  for (const node of nodes.slice(0, 2)) await node.down();
  const folders = nodes.map((node) => `${node.data}/ticks`);
  const { target, code } = await exportLogs(...folders);
  assert.equal(code, 0);
  const perSymbol = await query(target, `SELECT list(bid ORDER BY epoch_us, seq), count(DISTINCT filename)
    FROM read_parquet('quotes/*/*.parquet', filename = true) GROUP BY symbol`);
  assert.deepEqual(perSymbol.map(([values]) => values), symbols.map(() => range(1, rounds)));
  assert.ok(perSymbol.some(([, files]) => files > 1), "no symbol has moved");

  const copy = await startNode(t, (data) => logIn(data));
  const played = await report("replay", ...folders, "--to", copy.url(""), "--key", PUBLISH_KEY, "--speed", "max", "--keep-times");
  assert.deepEqual([played.code, played.accepted], [0, rounds * symbols.length]);
});

const sinkTo = (db) => `[[sink]]\nkind = "http"\nevery = "20ms"\nurl = "${db.url}"`;
const readiness = async (node) => (await fetch(`http://127.0.0.1:${node.admin}/readyz`)).text();

test("with wait, unsent ticks outlast their age and their size, and publishers wait for the sink", async (t) => {
  const db = await receiver(t);
  const node = await startNode(t, (data) => logIn(data, 'bytes = "1MiB"\nwhen_full = "wait"') + sinkTo(db));
  for (let first = 1; first < 15_000; first += 3_000) await publishSynced(node, bulky(first, 3_000));
  await publishSynced(node, bulky(15_001, 5_000));
  await eventually(async () => /tick log: .*sink quotes has not sent/.test(await readiness(node)));
  await node.down("SIGKILL");
  for (const segment of segments(node)) utimesSync(segment, 0, 0);
  await node.up();
  await reaches(node, "failing", 1);
  await assert.rejects(node.publish(...quotes(1, 1)), /429.*busy/);
  await db.up();
  await eventually(() => segments(node).length === 0, { what: "sent ticks expire", within: 60_000 });
  await reaches(node, "failing", 0);
  await node.publish(...quotes(20_001, 1));
  await eventually(() => db.accepted.length > 20_000);
  assert.deepEqual(db.bids(), range(1, 20_001));
});

test("a disk that is smaller than the log gives up sent ticks", async (t) => {
  const disk = await smallDisk(t);
  if (!disk) return;
  const db = await (await receiver(t)).up();
  const node = await startNode(t, logIn(disk, 'when_full = "wait"') + sinkTo(db));
  for (let first = 1; first < 36_000; first += 4_000) await publishSynced(node, bulky(first, 4_000));
  await eventually(() => db.accepted.length >= 36_000);
  assert.deepEqual(db.bids(), range(1, 36_000));
  await logs(node, /less room than tick_log.bytes/);
});
