// Corrections and cancellations of trades that a single node has accepted before it crashed.
import assert from "node:assert/strict";
import { test } from "node:test";
import { formCluster, operate, restartAll, same, startNode } from "../../support/js/harness.mjs";
import { at, read, trade } from "./imports.mjs";
import { get } from "./market.mjs";

test("bad trades from before a crash leave the day's high and low, also after a second crash", async (t) => {
  const node = await startNode(t, (data) => `[store]\nkind = "embedded"\npath = "${data}/state"\n`);
  await formCluster([node]);
  const crash = async () => {
    // A crash can lose the bars of the last seconds. An export waits until they are saved.
    assert.equal((await operate(node, "store", "export")).code, 0);
    await restartAll([node], "SIGKILL");
  };
  const shows = async (...bar) => {
    for (const interval of ["1m", "1d"]) await same(interval, () => read(node, "A", interval), [bar], [node]);
  };
  const badPrices = { 10: 999, 20: 1 };
  const trades = Array.from({ length: 60 }, (_, index) => trade("A", Date.parse(at("10:00")) + 300 * index, badPrices[index] ?? 100));
  await node.publish(...trades.slice(0, 50));
  await shows(100, 999, 1, 100, 50);

  await crash();
  const cancellation = { symbol: "A", trade: trades[10].trade, action: "cancel" };
  await node.publish(cancellation);
  await shows(100, 100, 1, 100, 49);
  await node.publish(...trades);
  await shows(100, 100, 1, 100, 59);

  await crash();
  await node.publish(cancellation, { symbol: "A", trade: trades[20].trade, action: "correct", last: 99 });
  await shows(100, 100, 99, 100, 59);
  assert.equal((await get(node, "/v1/trades/A?limit=100")).trades.length, 62);
});
