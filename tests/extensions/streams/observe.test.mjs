// What an operator sees of a cluster whose broker and receiver are down.
import assert from "node:assert/strict";
import { test } from "node:test";
import { eventually, freePorts, observeText, startNodes } from "../../support/js/harness.mjs";

test("observe shows the feeds, tick logs and sinks of all nodes", async (t) => {
  const [closed] = await freePorts(1);
  const nodes = await startNodes(t, 3, (data) => `
[tick_log]
path = "${data}/ticks"
[[feed]]
kind = "nats"
servers = ["127.0.0.1:${closed}"]
topics = ["quotes"]
[[sink]]
kind = "http"
url = "http://127.0.0.1:${closed}/"
`);
  for (let index = 0; index < 20; index++) await nodes[0].publish({ symbol: `S${index}`, bid: "1", ask: "2" });
  const observe = (...flags) => observeText(nodes[1], "streams", ...flags);
  let rows;
  const of = (name) => rows.filter(({ stream }) => stream === name);
  const sum = (name, column) => of(name).reduce((total, row) => total + row[column], 0);
  await eventually(async () => {
    ({ rows } = JSON.parse(await observe("--json")));
    return sum("sink quotes", "waiting") === 20 && sum("sink quotes", "lag_s") > 0 && [...of("feed nats"), ...of("sink quotes")].every((row) => row.last_error);
  }, { what: "all ticks wait for the sink", detail: () => JSON.stringify(rows) });
  for (const [name, state] of [["feed nats", "connecting"], ["log", "ok"], ["sink quotes", "retrying"]]) {
    assert.deepEqual(of(name).map((row) => `${row.node} ${row.state}`).sort(), ["n1", "n2", "n3"].map((node) => `${node} ${state}`));
  }
  assert.deepEqual([sum("log", "cursor"), sum("sink quotes", "cursor")], [20, 0]);
  assert.match(await observeText(nodes[1], "feeds"), /nats +nats +connecting/);
  assert.match(await observe(), /STREAM +NODE +STATE +LAG +WAITING +CURSOR +LAST ERROR.*sink quotes +n3 +retrying .*sink_unavailable/s);
});
