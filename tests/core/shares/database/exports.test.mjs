// Exports of a database that all nodes share.
import { test } from "node:test";
import { startNodes } from "../../../support/js/harness.mjs";
import { launchValkey } from "../../../support/js/valkey.mjs";
import { exportAfterBurst } from "../exports.mjs";

test("the export of one node has the newest bars of all nodes", async (t) => {
  const store = await launchValkey();
  const nodes = await startNodes(t, 3, `[store]\nkind = "redis"\nurl = "${store.url}"\n[market]\nattract_max = 0\n`);
  t.after(() => store.kill());
  await exportAfterBurst(t, nodes[0]);
});
