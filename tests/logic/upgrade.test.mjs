// Two nodes of this version join a node of 0.4.0, which runs a timer.
import assert from "node:assert/strict";
import { join } from "node:path";
import { test } from "node:test";
import { freePorts } from "../clients/server.mjs";
import { metric } from "../streams/nodes.mjs";
import { TOOLS, temporaryFolder } from "../streams/programs.mjs";
import { GENEROUS, formCluster, logged, push, startNode, until } from "./nodes.mjs";

const OLD = { path: join(TOOLS, "../versions/0.4.0/tickwire") };
const CLOCK = 'return { every = "1s", timer = function() print("called") end }';
const calls = (node) => node.log.split("called").length - 1;

test("beside a node of 0.4.0", async (t) => {
  const seeds = (await freePorts(3)).map((port) => `127.0.0.1:${port}`);
  const settings = () => `${GENEROUS}[store]\nkind = "embedded"\npath = "${temporaryFolder()}/state"\n`;
  const start = (index, program) => startNode(t, settings(), { name: `n${index + 1}`, mesh: seeds[index], seeds, program });
  const old = await start(0, OLD);
  await push(old, "clock", CLOCK);
  await until("the first call", () => calls(old) > 0, [old]);
  const others = await Promise.all([start(1), start(2)]);
  await formCluster([old, ...others]);
  await push(others[0], "clock", `${CLOCK} -- All nodes have loaded it after the push.`);
  const before = calls(old);
  await until("further calls", () => calls(old) >= before + 3, [old, ...others]);

  await t.test("the old node gets no request that it does not know", async () => {
    assert.equal(await metric(old, "tickwire_mesh_skipped_total", { kind: "message" }), 0);
  });

  await t.test("the node that takes its timer over reports the missed times", async () => {
    old.process.kill("SIGSTOP");
    await until("a call on another node", () => others.some(calls), others).finally(() => old.process.kill("SIGKILL"));
    assert.ok(others.some((node) => logged(node, "the timer of a script has skipped times").length > 0));
  });
});
