// History that is missing or at risk: what operators see, and how readers learn of it.
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { appendFileSync, rmSync, statfsSync } from "node:fs";
import { describe, test } from "node:test";
import {
  PUBLISH_KEY, fileWith, formCluster, get, metric, observeText, operate, readiness, same, startNode, startNodes, temporaryFolder, tickwire, until,
} from "../../support/js/harness.mjs";
import { fill, smallDisk } from "../../support/js/small-disk.mjs";
import { SYMBOLS, allShow, flat, post } from "../shares/imports.mjs";
import { send } from "../shares/market.mjs";

const DAY = 86_400;
const FIRST = (Math.floor(Date.now() / 1000 / DAY) - 1000) * DAY;
const headers = { authorization: `Bearer ${PUBLISH_KEY}` };

const store = (folder) => `[store]\nkind = "embedded"\npath = "${folder}/state"\n`;
const range = (from, to) => Array.from({ length: to - from }, (_, index) => from + index);
const trade = (symbol, day) => ({ symbol, trade: day, last: 10, last_size: 1, ts: FIRST + day * DAY });
const read = (node, symbol = "A") => get(node, `/v1/bars/${symbol}?interval=1d&price=trade&limit=10000`);
const days = async (node) => (await read(node)).bars?.map(({ start, gap }) => ({ day: (start / 1e6 - FIRST) / DAY, gap })) ?? [];
const hasAllDays = (node, count) => same("all days", async () => (await days(node)).length, count, [node]);
const says = (node, pattern) => until(`${pattern} among the checks`, async () => pattern.test((await readiness(node)).checks), [node]);
const hasFaults = (node, count, labels) => same("the gauge", () => metric(node, "tickwire_history_fault", labels), count, [node]);
const check = (node) => operate(node, "check", "--read-only", "--within", "1m", "--url", node.url(""));
const exported = async (node, ...args) => (await operate(node, "store", "export", ...args)).stdout;
const hasAllImports = (node) => same("a copy of each symbol", async () => (await exported(node)).match(/"imports\/\w trade 1d/g)?.length, SYMBOLS.length, [node]);

async function publish(node, from, to) {
  await node.publish(...range(from, to).map((day) => trade("A", day)));
  await same("the last day", async () => (await days(node)).at(-1)?.day, to - 1, [node]);
}

function leaveFree(disk, mebibytes) {
  const { bavail, bsize } = statfsSync(disk);
  appendFileSync(`${disk}/filler`, Buffer.alloc(bavail * bsize - (mebibytes << 20)));
}

/** The settings of a store that is larger than 16 MiB. */
async function largeStore() {
  const settings = store(temporaryFolder());
  const value = randomBytes(512 << 10).toString("base64");
  const rows = range(0, 34).map((index) => `${JSON.stringify({ key: `filler/${index}`, stamp: "1.0.0.0", value })}\n`);
  const { code, stderr } = await tickwire(["store", "import", "-c", fileWith("store.toml", settings), fileWith("rows.jsonl", rows.join(""))]);
  assert.equal(code, 0, stderr);
  return settings;
}

/** Every tool of the operator shows the fault, and the node stays in the load balancer. */
async function reports(node, reason, pattern) {
  await says(node, new RegExp(`\\[-\\] history: .*${pattern.source}`));
  assert.ok((await readiness(node)).isReady);
  await hasFaults(node, 1, { reason });
  assert.match(await observeText(node, "nodes", "--json"), pattern);
  const [checked, status] = await Promise.all([check(node), operate(node, "store", "status")]);
  assert.equal(checked.code, 1);
  for (const { stdout, stderr } of [checked, status]) assert.match(stdout + stderr, pattern);
}

async function recovers(node) {
  await says(node, /\[\+\] history ok\n/);
  await hasFaults(node, 0);
  assert.match((await check(node)).stdout, /ok {2}history/);
}

describe("history", { concurrency: 3 }, () => {
  test("a disk that fills up is reported early, and its backlog is saved when space returns", async (t) => {
    const disk = await smallDisk(t, 64);
    if (!disk) return;
    const node = await startNode(t, store(disk));
    await publish(node, 0, 50);
    leaveFree(disk, 10);
    await says(node, /history ok, but the store is running out of space/);
    leaveFree(disk, 2);
    await reports(node, "store_full", /the store is full \(\d MiB free on its disk/);
    assert.equal(await metric(node, "tickwire_store_disk_bytes"), 64 << 20);
    assert.ok(await metric(node, "tickwire_store_disk_free_bytes") < 4 << 20);
    await publish(node, 50, 400);
    rmSync(`${disk}/filler`);
    await recovers(node);
    assert.equal((await operate(node, "store", "export")).code, 0);
    await node.restart("SIGKILL");
    await hasAllDays(node, 400);
    assert.deepEqual((await days(node)).slice(0, -1).filter(({ gap }) => gap), []);
  });

  test("a full store saves its backlog at a shutdown, and marks the one that a crash loses", async (t) => {
    const node = await startNode(t, `${await largeStore()}bytes = "16MiB"\n`);
    await reports(node, "store_full", /the store is full \(\d+ % of its 16 MiB/);
    await publish(node, 0, 300);
    await node.restart();
    await hasAllDays(node, 300);

    await says(node, /the store is full/);
    await publish(node, 300, 650);
    await until("the newest bars are saved", async () => {
      const row = (await exported(node, "--saved-only")).split("\n").find((line) => line.includes('"trades/ A "'));
      return JSON.parse(row).stamp.startsWith(`${(FIRST + 649 * DAY) * 1e6}.`);
    });
    const holes = async () => (await days(node)).filter(({ day }, index, all) => index > 0 && all[index - 1].day < day - 1);
    await node.restart("SIGKILL");
    await same("the mark", holes, [{ day: 648, gap: true }], [node]);
    await publish(node, 650, 900);
    await node.restart();
    await same("the mark in the archive", holes, [{ day: 648, gap: true }], [node]);
  });

  test("a journal on a completely full disk is reported, acknowledges no trade, and loses nothing when space returns", async (t) => {
    const disk = await smallDisk(t, 270);
    if (!disk) return;
    const node = await startNode(t, store(disk));
    await publish(node, 0, 50);
    await until("a journal", async () => await metric(node, "tickwire_store_unfolded_bytes") > 0);
    // Otherwise, the node could fold its journal in time.
    node.process.kill("SIGSTOP");
    fill(disk);
    node.process.kill("SIGCONT");
    // The first commits can fit into free pages of the file.
    const useUpFile = async () => {
      for (const day of range(0, 20)) await node.publish(...range(0, 500).map((index) => trade(`S${index}`, day)));
    };
    await assert.rejects(useUpFile, /not_committed/);
    await assert.rejects(publish(node, 50, 400), /not_committed/);
    await says(node, /\[-\] store: .*no space left.*\n\[-\] history: .*bars are not saved/);
    assert.ok((await readiness(node)).isReady);
    await hasFaults(node, 1, { reason: "store_behind" });
    rmSync(`${disk}/filler`);
    await recovers(node);
    await node.restart();
    await hasAllDays(node, 400);
  });

  test("an absent or lost data directory is reported, also to the readers of its symbols", async (t) => {
    const nodes = await startNodes(t, 2, store);
    const [reader, lost] = nodes;
    await until("the peer is known", async () => (await exported(reader)).includes('"node/n2"'));
    await reader.down();
    await publish(lost, 0, 3);
    await lost.down();
    await reader.up();
    await reports(reader, "directory_absent", /the data directory of n2 is offline/);
    await same("the absent node", async () => (await read(reader)).missing, ["n2"], [reader]);
    rmSync(`${lost.data}/state`, { recursive: true });
    await lost.up();
    await reports(reader, "directory_lost", /the data directory of n2 is lost/);
    await same("the lost directory", async () => (await read(reader)).missing, ["n2"], nodes);
    await operate(reader, "cluster", "forget", "n2");
    await recovers(reader);
    await same("no bars", async () => (await read(reader)).code, "unknown_symbol", nodes);
  });

  test("imported bars without memory are reported until other symbols make room", async (t) => {
    // The node needs all of this memory for itself, so its bars get only their reserved eighth.
    const node = await startNode(t, store, { set: { "limits.memory": "16MiB", "runtime.compute_threads": 1 } });
    const imported = [];
    while (!node.log.includes("the memory for bars is full")) {
      assert.ok(imported.length < 6_000, "all symbols have found room");
      const symbols = range(0, 200).map((index) => `S${imported.length + index}`);
      const rows = symbols.map((symbol) => [symbol, flat("2024-01-02", 5)]);
      const file = fileWith("days.csv", ["ticker,date,open,high,low,close,volume", ...rows].join("\n"));
      const { code, stderr } = await send(node, "import", "--interval", "1d", file);
      assert.equal(code, 0, stderr);
      imported.push(...symbols);
    }
    await reports(node, "bars_full", /the memory for bars is full/);

    // The log can be one import behind.
    const remove = (symbol) => fetch(node.url(`/v1/quotes/${symbol}`), { method: "DELETE", headers });
    for (const last = imported.slice(-420); last.length > 0; ) {
      assert.ok((await Promise.all(last.splice(0, 30).map(remove))).every((answer) => answer.ok));
    }
    await recovers(node);
  });

  test("imported bars have two copies after a retirement", async (t) => {
    const nodes = await startNodes(t, 3, store);
    const heirs = nodes.slice(0, 2);
    for (const symbol of SYMBOLS) await post(nodes[0], `${symbol}?interval=1d`, [flat("2024-01-02", 5)]);
    assert.equal((await operate(nodes[2], "cluster", "retire")).code, 0);
    await nodes[2].down();
    await formCluster(heirs);
    await allShow(heirs, "1d", [[5, 5, 5, 5, 1]]);
    for (const heir of heirs) await hasAllImports(heir);
    await recovers(heirs[0]);
  });

  test("imported bars have two copies again after a data directory is given up", async (t) => {
    const nodes = await startNodes(t, 3, store);
    const left = nodes.slice(0, 2);
    await until("the peer is known", async () => (await exported(left[0])).includes('"node/n3"'));
    for (const symbol of SYMBOLS) await post(nodes[0], `${symbol}?interval=1d`, [flat("2024-01-02", 5)]);
    await nodes[2].down();
    await says(left[0], /the data directory of n3 is offline/);
    assert.equal((await operate(left[0], "cluster", "forget", "n3")).code, 0);
    for (const node of left) await hasAllImports(node);
  });

  test("a node whose file opens slowly does not take itself for another process", async (t) => {
    const node = await startNode(t, `${await largeStore()}load_timeout = "0s"\n`);
    await says(node, /\[\+\] store ok/);
    assert.doesNotMatch(node.log, /in use by another process/);
  });
});
