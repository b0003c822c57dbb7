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

function trade(node, symbols, second, last = 10) {
  return node.publish(...symbols.map((symbol) => ({ symbol, ts: FIRST + second, trade: second, last, last_size: 1 })));
}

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

describe("bars in stores", { concurrency: 3 }, () => {
  test("a chart has its newest day as soon as the node is ready", async (t) => {
    const node = await startNode(t, store(), { set: { "store.load_timeout": "60s" } });
    await formCluster([node]);
    for (const day of [0, DAY]) await trade(node, names(1_000), day);
    await same("both days", () => starts(node, "M999", "1d"), [0, DAY], [node]);

    await node.restart();
    const first = await until("any bars", async () => {
      const days = await starts(node, "M999", "1d");
      return days.length > 0 && days;
    }, [node]);
    assert.deepEqual(first, [0, DAY]);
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

  test("old bars also leave the store of a former owner", async (t) => {
    const symbols = names(8);
    const seeds = (await freePorts(2)).map((port) => `127.0.0.1:${port}`);
    const options = (index) => ({ name: `n${index + 1}`, mesh: seeds[index], seeds, set: { "cluster.expect": 1 } });
    // Nodes look for old bars ten times within `store.keep`.
    const start = (index) => startNode(t, store('keep = "60s"\n'), options(index));
    const former = await start(0);
    await formCluster([former]);
    for (const second of [0, 60, 120]) await trade(former, symbols, second);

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
