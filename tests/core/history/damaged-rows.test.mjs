// Readers learn of a damaged row in PostgreSQL, also after a restart.
import assert from "node:assert/strict";
import { test } from "node:test";
import { formCluster, get, operate, readiness, same, startNode, until } from "../../support/js/harness.mjs";
import { startPostgres } from "../../support/js/postgres.mjs";

const FIRST = 20_000 * 86_400;

/** An ordinary update would compute the checksum again. */
const setGenerated = (kind) => `UPDATE pg_attribute SET attgenerated = '${kind}'
  WHERE attrelid = 'tickwire_state'::regclass AND attname = 'checksum'`;

test("a damaged row costs only its bars, and stays marked until an operator accepts the loss", async (t) => {
  const database = await startPostgres(t);
  const node = await startNode(t, `[store]\nkind = "postgres"\nurl = "${database.url}"\n`);
  await formCluster([node]);
  const trade = (hour) => ({ symbol: "A", last: 10, trade: hour, ts: FIRST + 3600 * hour });
  await node.publish(...[0, 1, 2, 3, 4].map(trade));

  const row = `key = 'trades/A m ${FIRST / 3600 + 1}'`;
  const count = (where) => database.sql(`SELECT count(*) FROM tickwire_state WHERE ${where}`);
  await same("the saved row", () => count(row), "1", [node]);
  await node.down();
  const flip = `UPDATE tickwire_state SET value = set_bit(value, 40, 1 - get_bit(value, 40)) WHERE ${row}`;
  await database.sql([setGenerated(""), flip, setGenerated("s")].join(";"));

  const chart = async () => {
    const { bars, missing = [] } = await get(node, "/v1/bars/A?interval=1m");
    return [bars.length, missing];
  };
  await node.up();
  await same("a marked chart", chart, [4, ["database"]], [node]);
  assert.match((await readiness(node)).checks, /\[-\] history.*damaged rows/);
  assert.equal((await operate(node, "store", "export")).code, 1);

  await until("the record of the damage", async () => await count("key = 'damage/rows'") === "1", [node]);
  await database.sql(`DELETE FROM tickwire_state WHERE ${row}`);
  assert.equal((await operate(node, "store", "export")).code, 0);

  await node.restart();
  await same("the mark after a restart", chart, [4, ["database"]], [node]);

  assert.equal((await operate(node, "cluster", "forget", "database")).code, 0);
  await same("no mark", chart, [4, []], [node]);
  await node.down();
});
