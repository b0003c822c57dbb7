// Saved bars stay, and count once, wherever their symbols move.
import assert from "node:assert/strict";
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import {
  fileWith, formCluster, freePorts, get, metric, operate, readiness, restartAll, same, startNode, startNodes, tickwire, until,
} from "../../support/js/harness.mjs";
import { Random } from "../../support/js/random.mjs";
import { fill, smallDisk } from "../../support/js/small-disk.mjs";
import { blockRanges } from "../history/store-file.mjs";

const DAY = 86_400;
const FIRST = 20_000 * DAY;

const range = (from, to) => Array.from({ length: to - from }, (_, index) => from + index);
const SYMBOLS = range(0, 8).map((index) => `M${index}`);
const store = (folder) => `[store]\nkind = "embedded"\npath = "${folder}/state"\n`;
const save = async (node) => assert.equal((await operate(node, "store", "export")).code, 0);

/** Publishes a trade and a quote of each symbol in each of these seconds. */
function publish(node, seconds, price = 10) {
  const records = (symbol, ts) => [{ symbol, ts, trade: ts, last: price, last_size: 1 }, { symbol, ts, bid: price, ask: price }];
  return node.publish(...seconds.flatMap((second) => SYMBOLS.flatMap((symbol) => records(symbol, FIRST + second))));
}

/** Waits until a field has these values in the daily bars of each symbol. */
async function hasDays(node, price, field, expected) {
  for (const symbol of SYMBOLS) {
    const read = async () => (await get(node, `/v1/bars/${symbol}?interval=1d&price=${price}`)).bars.map((bar) => Number(bar[field]));
    await same(`the ${field} of ${symbol}`, read, expected, [node]);
  }
}

describe("saved bars", { concurrency: 2 }, () => {
  test("a takeover keeps the closed days and the open day that the node saved before a move", async (t) => {
    const seeds = (await freePorts(2)).map((port) => `127.0.0.1:${port}`);
    const start = (index) => startNode(t, store, { name: `n${index + 1}`, mesh: seeds[index], seeds, set: { "cluster.expect": 1 } });
    const survivor = await start(0);
    await formCluster([survivor]);
    await publish(survivor, [...range(0, 5).map((day) => day * DAY), ...range(5 * DAY, 5 * DAY + 30)]);
    await hasDays(survivor, "trade", "volume", [1, 1, 1, 1, 1, 30]);
    await hasDays(survivor, "mid", "count", [1, 1, 1, 1, 1, 30]);
    await save(survivor);
    // A second later, a day of the past is saved as complete. The later quotes must count nevertheless.
    await sleep(1500);

    const lost = await start(1);
    await formCluster([survivor, lost]);
    await until("a moved symbol", async () => await metric(lost, "tickwire_symbols") > 0, [lost]);
    await lost.down("SIGKILL");
    await formCluster([survivor]);

    await publish(survivor, range(5 * DAY + 600, 5 * DAY + 603), 11);
    await hasDays(survivor, "trade", "volume", [1, 1, 1, 1, 1, 33]);
    await publish(survivor, [6 * DAY], 12);
    await hasDays(survivor, "trade", "volume", [1, 1, 1, 1, 1, 33, 1]);
    await save(survivor);
    await publish(survivor, [7 * DAY, 8 * DAY], 12);
    await hasDays(survivor, "trade", "volume", [1, 1, 1, 1, 1, 33, 1, 1, 1]);
    await save(survivor);

    await restartAll([survivor]);
    await hasDays(survivor, "trade", "volume", [1, 1, 1, 1, 1, 33, 1, 1, 1]);
    await hasDays(survivor, "mid", "open", [10, 10, 10, 10, 10, 10, 12, 12, 12]);
    await hasDays(survivor, "mid", "close", [10, 10, 10, 10, 10, 11, 12, 12, 12]);
  });

  test("quotes count once after a restart of the cluster and a rolling restart", async (t) => {
    const nodes = await startNodes(t, 2, store);
    await publish(nodes[0], range(0, 10));
    await hasDays(nodes[0], "mid", "count", [10]);
    await Promise.all(nodes.map(save));
    await restartAll(nodes);
    await publish(nodes[0], range(20, 30));
    await hasDays(nodes[0], "mid", "count", [20]);

    for (const node of nodes) {
      await save(node);
      await node.restart();
      await formCluster(nodes);
    }
    await hasDays(nodes[0], "mid", "count", [20]);
    await hasDays(nodes[0], "trade", "volume", [20]);
  });

  test("a flipped bit costs only some bars, and readers and exports learn of it", async (t) => {
    const node = await startNode(t, store);
    await formCluster([node]);
    const read = (limit) => get(node, `/v1/bars/A?interval=1m&price=trade&limit=${limit}`);
    // Regular prices would shrink to a single page.
    const random = new Random("1");
    const price = () => ({ last: 1 + random.below(1e6), last_size: 1 + random.below(1e4) });
    for (const part of range(0, 6)) {
      const trade = (minute) => ({ symbol: "A", trade: minute, ...price(), ts: FIRST + 60 * minute });
      await node.publish(...range(500 * part, 500 * (part + 1)).map(trade));
    }
    await same("all minutes", async () => (await read(3000)).bars.length, 3000, [node]);
    const closes = new Map((await read(3000)).bars.map(({ start, close }) => [start, close]));
    await until("all hours are archived", async () => {
      const lines = (await operate(node, "store", "export", "--saved-only")).stdout.split("\n");
      const hours = lines.filter((line) => line.includes('"trades/A m '));
      return hours.length === 50;
    }, [node]);
    // Until its next save, the head has a second copy of them.
    await node.publish({ symbol: "A", trade: 3000, last: closes.values().toArray().at(-1), last_size: 1, ts: FIRST + 60 * 2999 });
    await node.down();

    const file = `${node.data}/state/state.redb`;
    const content = readFileSync(file);
    content[blockRanges(content, "trades/A m ").at(-3).start + 90] ^= 16;
    writeFileSync(file, content);

    const rescue = await tickwire(["store", "export", "--offline", "-c", fileWith("store.toml", store(node.data))]);
    assert.equal(rescue.code, 1);
    assert.match(rescue.stderr, /not complete.*is damaged/);
    assert.match(rescue.stdout, /"trades\/A m /);

    await node.up();
    await formCluster([node]);
    await same("the mark on bars from memory", async () => (await read(10)).missing, ["n1"], [node]);
    const { bars, missing } = await until("most bars", () => read(3000).then((all) => all.bars.length > 2000 && all), [node]);
    assert.deepEqual(missing, ["n1"]);
    assert.ok(bars.length < 3000 && bars.every(({ start, close }) => closes.get(start) === close));
    assert.match((await readiness(node)).checks, /\[-\] history/);

    assert.equal((await operate(node, "cluster", "forget", "n1")).code, 0);
    await same("no mark", async () => (await read(3000)).missing ?? [], [], [node]);
  });

  test("a compaction reports the size, and warns of damage", async (t) => {
    const node = await startNode(t, store);
    await formCluster([node]);
    await publish(node, range(0, 100));
    await node.down();
    const compact = () => tickwire(["store", "compact", "-c", fileWith("store.toml", store(node.data))]);

    const intact = await compact();
    assert.equal(intact.code, 0, intact.stderr);
    assert.match(intact.stdout, /MiB before, .* MiB now/);

    const file = `${node.data}/state/state.redb`;
    const content = readFileSync(file);
    content[blockRanges(content, "")[0].start + 20] ^= 16;
    writeFileSync(file, content);
    assert.match((await compact()).stderr, /was damaged/);
  });

  test("a deleted data directory is written again", async (t) => {
    const node = await startNode(t, store);
    await formCluster([node]);
    await publish(node, [0, DAY, 2 * DAY]);
    await hasDays(node, "trade", "volume", [1, 1, 1]);
    await save(node);

    rmSync(`${node.data}/state`, { recursive: true, maxRetries: 3 });
    await restartAll([node]);
    await hasDays(node, "trade", "volume", [1, 1, 1]);
  });

  test("a shutdown that loses bars on a full disk exits with 1", async (t) => {
    const disk = await smallDisk(t, 64);
    if (!disk) return;
    const node = await startNode(t, store(disk));
    await formCluster([node]);
    fill(disk);
    await until("a full store", async () => (await readiness(node)).checks.includes("[-] history"), [node]);
    await assert.rejects(publish(node, range(0, 5).map((day) => day * DAY)), /not_committed/);
    await hasDays(node, "trade", "volume", [1, 1, 1, 1, 1]);

    assert.equal(await node.down(), 1);
    await until("the reason", () => node.log.includes("stopped without saving all its data"), [node]);
  });
});
