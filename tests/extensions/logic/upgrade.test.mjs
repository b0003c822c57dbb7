// Two nodes of this version join a node of the last release, which runs a timer.
import assert from "node:assert/strict";
import { test } from "node:test";
import { GENEROUS, formCluster, freePorts, logged, metric, push, startNode, temporaryFolder, until } from "../../support/js/harness.mjs";
import { LAST_RELEASE, binaryOf } from "../../support/js/releases.mjs";

const CLOCK = 'return { every = "1s", timer = function() print("called") end }';
const calls = (node) => node.log.split("called").length - 1;
const hasSkipped = (node) => logged(node, "the timer of a script has skipped times").length > 0;

test(`a timer moves from a frozen node of ${LAST_RELEASE}, and skips no times`, async (t) => {
  const seeds = (await freePorts(3)).map((port) => `127.0.0.1:${port}`);
  const settings = () => `${GENEROUS}[store]\nkind = "embedded"\npath = "${temporaryFolder()}/state"\n`;
  const start = (index, program) => startNode(t, settings(), { name: `n${index + 1}`, mesh: seeds[index], seeds, program });
  const old = await start(0, { path: binaryOf(LAST_RELEASE) });
  await push(old, "clock", CLOCK);
  await until("the first call", () => calls(old) > 0, [old]);
  const others = await Promise.all([start(1), start(2)]);
  await formCluster([old, ...others]);
  await push(others[0], "clock", `${CLOCK} -- All nodes have loaded it after the push.`);
  const before = calls(old);
  await until("further calls", () => calls(old) >= before + 3, [old, ...others]);
  assert.equal(await metric(old, "tickwire_mesh_skipped_total", { kind: "message" }), 0, "the old node got a request that it does not know");

  old.process.kill("SIGSTOP");
  await until("a call on another node", () => others.some(calls), others).finally(() => old.process.kill("SIGKILL"));
  assert.ok(!others.some(hasSkipped));
});
