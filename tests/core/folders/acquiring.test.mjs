// A node gets the saved bars of its symbols from every store, and each store applies the retention.
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import {
  PUBLISH_KEY, formCluster, freePorts, get, metric, operate, same, startNode, until,
} from "../../support/js/harness.mjs";

const DAY = 86_400;
const FIRST = 20_000 * DAY;

const names = (count) => Array.from({ length: count }, (_, index) => `M${index}`);
const store = (more = "") => (folder) => `[store]\nkind = "embedded"\npath = "${folder}/state"\n${more}`;

const record = (symbol, second) => ({ symbol, ts: FIRST + second, trade: second, last: 10, last_size: 1 });
const trade = (node, symbols, second) => node.publish(...symbols.map((symbol) => record(symbol, second)));

async function save(node) {
  const { code, stdout } = await operate(node, "store", "export");
  assert.equal(code, 0);
  return stdout;
}

/** The seconds after the first day at which the bars of a chart begin. */
async function starts(node, symbol, interval) {
  const { bars = [] } = await (await fetch(node.url(`/v1/bars/${symbol}?interval=${interval}`))).json();
  return bars.map(({ start }) => start / 1e6 - FIRST);
}

describe("bars in stores", { concurrency: 4 }, () => {
  test("a chart has its newest day as soon as the node is ready", async (t) => {
    const node = await startNode(t, store(), { set: { "store.load_timeout": "60s" } });
    await formCluster([node]);
    for (const day of [0, DAY]) await trade(node, names(1_000), day);
    await same("both days", () => starts(node, "M999", "1d"), [0, DAY], [node]);

    await node.restart();
    const first = await until("a chart without a mark", async () => {
      const response = await fetch(node.url("/v1/bars/M999?interval=1d&price=trade"));
      const { bars = [], missing = [] } = await response.json();
      return response.status !== 503 && missing.length === 0 && bars;
    }, [node]);
    assert.deepEqual(first.map(({ start }) => start / 1e6 - FIRST), [0, DAY]);
  });

  test("the bars of a quiet symbol outlast store.keep, and a command deletes them", async (t) => {
    const node = await startNode(t, store('keep = "5s"\n'));
    await formCluster([node]);
    for (const second of [0, 60, DAY]) await trade(node, ["A"], second);
    await until("the symbol is quiet", async () => (await save(node)).includes("quiet/trade A "), [node]);
    assert.deepEqual(await starts(node, "A", "1m"), [0, 60, DAY]);

    const headers = { authorization: `Bearer ${PUBLISH_KEY}` };
    assert.equal((await fetch(node.url("/v1/quotes/A"), { method: "DELETE", headers })).status, 200);
    await same("no bars", () => starts(node, "A", "1m"), [], [node]);
  });

  test("trades that are sent again after store.keep count once", async (t) => {
    const node = await startNode(t, store('keep = "5s"\n'));
    await formCluster([node]);
    const records = (symbol, seconds) => seconds.map((second) => record(symbol, second));
    const saved = [0, 60, DAY, DAY + 60];
    await node.publish(...records("A", saved), ...records("B", saved));
    await until("both are quiet", async () => (await save(node)).split("quiet/trade ").length === 3, [node]);

    await node.publish(...records("A", [0]));
    await node.publish(...records("B", [...saved, DAY + 120, 2 * DAY]));
    const volumes = async (symbol, interval) => {
      const { bars } = await get(node, `/v1/bars/${symbol}?interval=${interval}`);
      return bars.map(({ volume }) => Number(volume));
    };
    await same("the days with new trades", () => volumes("B", "1d"), [2, 3, 1], [node]);
    await same("their minutes", () => volumes("B", "1m"), [1, 1, 1, 1, 1, 1], [node]);
    await same("the other minutes", () => volumes("A", "1m"), [1, 1, 1, 1], [node]);
  });

  test("old bars also leave the store of a former owner", async (t) => {
    const symbols = names(8);
    const seeds = (await freePorts(2)).map((port) => `127.0.0.1:${port}`);
    const options = (index) => ({ name: `n${index + 1}`, mesh: seeds[index], seeds, set: { "cluster.expect": 1 } });
    // Nodes look for old bars ten times within `store.keep`.
    const start = (index) => startNode(t, store('keep = "60s"\n'), options(index));
    const former = await start(0);
    await formCluster([former]);
    // With one batch, the first save archives the first minute.
    await former.publish(...symbols.flatMap((symbol) => [0, 60, 120].map((second) => record(symbol, second))));

    const oldRows = async () => (await save(former)).split(` s ${FIRST / 60}"`).length - 1;
    await same("saved seconds", oldRows, symbols.length, [former]);

    const owner = await start(1);
    await formCluster([former, owner]);
    await until("a moved symbol", async () => await metric(owner, "tickwire_symbols") > 0, [owner]);
    for (const day of [1, 2, 3, 4]) await trade(owner, symbols, day * DAY);

    await same("no old seconds", oldRows, 0, [former]);
    for (const symbol of symbols) {
      await same("all minutes", async () => (await get(owner, `/v1/bars/${symbol}?interval=1m`)).bars.length, 7);
    }
  });
});
