// A node that was away during a disconnect applies it when it is back, and only once.
import { execFileSync } from "node:child_process";
import { describe, test } from "node:test";
import { formCluster } from "../../support/js/harness.mjs";
import { enterOwnNetwork } from "../../support/js/own-network.mjs";
import { startWithDoors, user } from "../../support/js/protocols.mjs";
import { DISCONNECTED, News, SETTINGS, SITE_DOORS, assertEnded, disconnect } from "../../support/js/readers.mjs";

const skip = enterOwnNetwork();

async function whileFrozen(nodes, act) {
  nodes[2].process.kill("SIGSTOP");
  await formCluster(nodes.slice(0, 2));
  await act();
  nodes[2].process.kill("SIGCONT");
}

const rule = (words) => execFileSync("ip", ["rule", ...words.split(" ")]);

async function whileSplit(nodes, act) {
  const rules = nodes.flatMap(({ mesh }) => ["sport", "dport"].map((side) => `priority 1 ${side} ${mesh.split(":")[1]} blackhole`));
  for (const words of rules) rule(`add ${words}`);
  await Promise.all(nodes.map((node) => formCluster([node])));
  await act();
  for (const words of rules) rule(`delete ${words}`);
}

async function catchesUp(t, whileAway) {
  const nodes = await startWithDoors(t, SETTINGS, SETTINGS, SETTINGS);
  const news = await News.start(t, nodes[0], "EURUSD");
  const open = (name) => news.open([nodes[2]], user(name), SITE_DOORS);
  const ann = await open("ann");
  const bob = await news.open([nodes[2]], user("bob"), ["WebSocket"]);
  await disconnect(nodes[0], { user: "bob" });
  await assertEnded(bob, DISCONNECTED);
  const bobAgain = await open("bob");

  await whileAway(nodes, () => disconnect(nodes[0], { user: "ann" }));
  await formCluster(nodes);
  await assertEnded(ann, DISCONNECTED);
  await news.reaches([...bobAgain, ...await open("ann")], ann);
}

describe("a node applies only the disconnects that it has missed", { concurrency: true }, () => {
  test("after it was frozen", (t) => catchesUp(t, whileFrozen));

  test("after it was cut off", { skip }, (t) => {
    // The rule for local addresses must come after those of the split.
    rule("add priority 2 lookup local");
    rule("delete priority 0");
    return catchesUp(t, whileSplit);
  });
});
