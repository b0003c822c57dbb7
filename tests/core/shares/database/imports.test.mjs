// Imported bars in a database that all nodes share.
import { test } from "node:test";
import { restartAll, startNodes } from "../../../support/js/harness.mjs";
import { launchValkey } from "../../../support/js/valkey.mjs";
import { HOURS, SYMBOLS, allShow, at, flat, post, trade } from "../imports.mjs";

test("nodes with one database show imports after all have crashed", async (t) => {
  const store = await launchValkey();
  const nodes = await startNodes(t, 3, `[store]\nkind = "redis"\nurl = "${store.url}"\n${HOURS}`);
  t.after(() => store.kill());
  for (const symbol of SYMBOLS) await post(nodes[1], `${symbol}?interval=1m`, [flat(at("10:00"), 5)]);
  await restartAll(nodes, "SIGKILL");
  await allShow(nodes, "1d", [[5, 5, 5, 5, 1]]);
  await nodes[0].publish(...SYMBOLS.map((symbol) => trade(symbol, at("10:01"), 6)));
  await allShow(nodes, "1d", [[5, 6, 5, 6, 2]]);
});
