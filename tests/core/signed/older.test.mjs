// No node, edge node, store, backup or tick log of 0.6.0 gets to see a zero or negative price.
import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { test } from "node:test";
import { openLine, siteKey, startEdge } from "../../support/js/edge.mjs";
import {
  PUBLISH_KEY, TICKWIRE, describe, fileWith, formCluster, launchCluster, metric, run, same, startNode, temporaryFolder, tickwire, until,
} from "../../support/js/harness.mjs";
import { binaryOf } from "../../support/js/releases.mjs";
import { post } from "../days/cluster.mjs";
import { get, send } from "../shares/market.mjs";
import { STORES, embedded, settings } from "./cluster.mjs";

const OLD = { path: binaryOf("0.6.0") };
const NEGATIVE = { symbol: "WTI", last: "-36.98" };

const outcome = async (node, record) => (await post(node, [record])).rejected.map(({ code, error }) => `${code}: ${error}`).join() || "ok";
const runOld = (...args) => run(OLD.path, args).then(() => "ok", ({ stderr }) => stderr);

/** Stops a node, and gives it the other program with its configuration. */
async function switchTo(node, program) {
  await node.down();
  const text = readFileSync(node.config, "utf8").replace(/^signed = .*\n/m, "");
  writeFileSync(node.config, program === OLD ? text : text.replace("[market]\n", '[market]\nsigned = ["WTI"]\n'));
  node.program = program;
}

test("an older node holds signed prices off, and is shut out after the first one", async (t) => {
  const nodes = await launchCluster(3, (member, index) =>
    startNode(t, settings(index > 0 && ["WTI"]), { ...member, program: index === 0 ? OLD : undefined }));
  const [old, node] = nodes;

  await node.publish({ symbol: "WTI", last: "18.31" });
  assert.match(await outcome(node, NEGATIVE), /^signed_unsupported: .* node n1 is too old/);
  assert.match(await outcome(node, { symbol: "WTI", last: "0" }), /^signed_unsupported/);
  await same("the old price is stale", async () => (await get(old, "/v1/quotes/WTI")).status, "stale", nodes);
  const days = fileWith("WTI.csv", "date,close\n2020-04-17,18.31\n2020-04-20,-36.98\n");
  assert.match((await send(node, "import", days)).stderr, /node n1 is too old/);

  await switchTo(old, { path: TICKWIRE });
  await old.up();
  await formCluster(nodes);
  assert.equal(await outcome(node, NEGATIVE), "ok");
  await same("the price", async () => (await get(old, "/v1/quotes/WTI")).last, "-36.98", nodes);

  // The others restart too, so they must remember it.
  await switchTo(old, OLD);
  await Promise.all(nodes.slice(1).map((other) => other.down()));
  await Promise.all(nodes.slice(1).map((other) => other.up()));
  old.up().catch(() => {});
  await until("the refusal", () => nodes.some(({ log }) => log.includes("needs peers of 0.7.0 or later")), nodes);
  await same("the members", async () => (await describe(node)).members.length, 2, nodes);
});

test("an older edge node holds signed prices off, and is shut out after the first one", async (t) => {
  const nodes = await launchCluster(2, (member) => startNode(t, settings(["WTI"], siteKey("paris", { allow: ["*"] })), member));
  const edge = await startEdge(t, await openLine(t, [nodes[0]], 1));
  await edge.down();
  edge.program = OLD;
  await edge.up();
  await nodes[0].publish({ symbol: "WTI", last: "18.31" });
  await same("the link", async () => (await (await fetch(edge.url("/v1/quotes/WTI"))).json()).last, "18.31", [edge]);
  for (const node of nodes) assert.match(await outcome(node, NEGATIVE), /^signed_unsupported: .* edge node paris-1 is too old/);

  await edge.down();
  await same("a price", () => outcome(nodes[1], NEGATIVE), "ok", nodes);
  edge.up().catch(() => {});
  await until("the edge node knows why", () => edge.log.includes("upgrade the edge node"), [edge, ...nodes]);
});

for (const [name, startStore] of Object.entries(STORES)) {
  test(`0.6.0 can use ${name} and the tick log until the first signed price`, async (t) => {
    const node = await startNode(t, settings(false, '[tick_log]\npath = "DATA/ticks"', await startStore(t)), { program: OLD });
    const lastPrice = async () => (await get(node, "/v1/quotes/WTI")).last;
    for (const [program, last] of [[{ path: TICKWIRE }, "18.31"], [OLD, "18.27"]]) {
      await switchTo(node, program);
      await node.up();
      await node.publish({ symbol: "WTI", last });
    }

    await switchTo(node, { path: TICKWIRE });
    await node.up();
    assert.equal(await lastPrice(), "18.27");
    await node.publish({ symbol: "WTI", last: "0.01" });
    await until("a segment of format 1", async () => (await metric(node, "tickwire_tick_log_ticks_total")) > 0, [node]);
    await node.publish(NEGATIVE);
    await node.restart();
    assert.equal(await lastPrice(), "-36.98");
    await node.down();

    const backup = fileWith("backup.ndjson", (await tickwire(["store", "export", "--offline", "-c", node.config])).stdout);
    const empty = fileWith("empty.toml", embedded(temporaryFolder()));
    assert.match(await runOld("store", "import", backup, "-c", empty), /negative prices need Tickwire 0\.7\.0/);
    assert.equal((await tickwire(["store", "import", backup, "-c", empty])).code, 0);
    assert.match((await tickwire(["store", "compact", "--format", "1", "-c", empty])).stderr, /zero or negative prices/);

    await switchTo(node, OLD);
    assert.match(await runOld("store", "check", "-c", node.config), /has format .*0\.7\.0/);
    const target = await startNode(t, settings(false), { program: OLD });
    const replay = ["replay", `${node.data}/ticks`, "--speed", "max", "--to", target.url(""), "--key", PUBLISH_KEY];
    assert.match(await runOld(...replay), /needs a reader of format 2/);
  });
}
