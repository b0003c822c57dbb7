// TICKWIRE_PLAIN_BIN is a build without the feature `logic`, like a program from the template.
import assert from "node:assert/strict";
import { test } from "node:test";
import { GENEROUS, formCluster, logged, metric, observeRows, push, startNodes, until } from "../../../support/js/harness.mjs";

test("a node without engines reports the scripts of its cluster", async (t) => {
  const nodes = await startNodes(t, 3, GENEROUS);
  const [first, , plain] = nodes;
  const version = await push(first, "watch", 'return { symbols = {"*"}, quote = function() end }');
  plain.program = { path: process.env.TICKWIRE_PLAIN_BIN ?? assert.fail("set TICKWIRE_PLAIN_BIN") };
  await plain.restart();
  await formCluster(nodes);

  await until("the metric", async () => await metric(plain, "tickwire_logic_unavailable", { script: "watch" }) === 1, [plain]);
  const rows = await observeRows(first, "logic");
  assert.deepEqual(rows.map((row) => [row.node, row.state]).sort(), [["n1", "running"], ["n2", "running"], ["n3", "unavailable"]]);
  assert.match(rows.find((row) => row.node === "n3").last_error, /--features logic/);
  const errors = logged(plain, "a version of a script cannot run on this node");
  assert.deepEqual(errors.map(({ script, code }) => [script, code]), [[`watch@${version}`, "logic_unsupported"]]);
});
