// Readers of trades and bars at a site whose key loses their symbol.
import assert from "node:assert/strict";
import { test } from "node:test";
import { finalCode, joinPatiently, siteKey } from "../../support/js/edge.mjs";
import { reload, startNode, until } from "../../support/js/harness.mjs";
import { connect } from "../../support/js/phoenix.mjs";
import { mqttAt, startPlant } from "../../support/js/plant.mjs";
import { ANONYMOUS, phoenix } from "../../support/js/protocols.mjs";

test("a narrowed key of a site ends the readers of trades and bars that it no longer covers", async (t) => {
  const key = siteKey("paris", { allow: ["ticker:KEPT", "ticker:LOST"] });
  const core = await startNode(t, key);
  const edge = await startPlant(t, [core], "paris");
  const client = connect(t, edge);
  const names = ["trades:LOST", "bars:LOST:1m"];
  const [kept, ...lost] = await Promise.all(["trades:KEPT", ...names].map((name) => joinPatiently(client, name)));
  const device = await mqttAt(t, edge, { name: "display", filters: ["$trades/LOST"] });

  await reload(core, key, siteKey("paris", { allow: ["ticker:KEPT"] }));
  await until("the end of both channels", () => lost.every((topic) => topic.errors + topic.closes > 0), [edge]);
  await until("the end of the device's connection", () => !device.connection.connected, [edge]);
  for (const name of names) assert.equal(await finalCode(phoenix("websocket"), edge, ANONYMOUS, name), "unauthorized", name);

  await core.publish({ symbol: "KEPT", trade: "1", last: "7.125", last_size: "1" });
  await until("a trade that is still allowed", () => JSON.stringify([kept.joins, kept.messages]).includes("7.125"), [edge]);
});
