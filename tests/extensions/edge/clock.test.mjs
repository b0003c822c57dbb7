// The difference between the clocks of a site and the core, by which the core dates queued messages.
import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { OPERATOR } from "../../support/js/devices.mjs";
import { siteKey, startCore } from "../../support/js/edge.mjs";
import { cut, hasSentAll, mqttAt, payloadsOf, send, startPlant } from "../../support/js/plant.mjs";

test("a first heartbeat that has waited during a cut does not backdate queued messages", async (t) => {
  const delay = 200;
  const [core] = await startCore(t, 2, OPERATOR + siteKey("paris", { publish: ["plant/*"] }), { mqtt: true });
  const edge = await startPlant(t, [core], "paris", { delay });
  const [office, device] = await Promise.all([core, edge].map((node) => mqttAt(t, node)));
  // The site keeps dialling for a second uplink. The cut begins while the core's answer is on its way.
  await once(edge.line.server, "connection");
  await sleep(1.5 * delay);
  await Promise.all([cut(edge), send(office, "plant/level", "older", { retain: true })]);
  await send(device, "plant/level", "newer", { retain: true });
  await sleep(500);
  edge.line.mend();
  await hasSentAll(edge);
  assert.deepEqual(await payloadsOf(await mqttAt(t, core, { filters: ["plant/level"] }), "plant/level", 1), ["newer"]);
});
