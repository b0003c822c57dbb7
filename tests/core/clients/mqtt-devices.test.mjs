// What MQTT devices receive from the server itself: wills, occupancy and initial values.
import assert from "node:assert/strict";
import { test } from "node:test";
import { OPERATOR, keysOf, secretOf } from "../../support/js/devices.mjs";
import { channel, metric, reload, startNode, until } from "../../support/js/harness.mjs";
import { connect } from "../../support/js/phoenix.mjs";
import { mqttAt, payloadsOf } from "../../support/js/plant.mjs";
import { SERVER, patchState } from "../../support/js/protocols.mjs";

const start = (t, settings) => startNode(t, OPERATOR + settings, { mqtt: true });

test("a device whose key is revoked leaves no will", async (t) => {
  const node = await start(t, keysOf("revoked", "kept"));
  const reader = await mqttAt(t, node, { filters: ["device/+/will"] });
  const open = (name) => mqttAt(t, node, { password: secretOf(name), will: { topic: `device/${name}/will`, payload: name, qos: 1 } });
  const [revoked, kept] = await Promise.all(["revoked", "kept"].map(open));
  await reload(node, keysOf("revoked"), "");
  await until("the end of the connection", () => !revoked.connection.connected, [node]);
  kept.connection.stream.destroy();
  await payloadsOf(reader, "device/kept/will", 1, [node]);
  assert.deepEqual(reader.received.map(({ payload }) => payload), ["kept"]);
});

test("a device without names of events can tell occupied from vacated", async (t) => {
  const node = await start(t, channel("room:*", "room", "presence = true") + channel("occupancy:*", "occupancy"));
  const topic = "$occupancy/room:lobby";
  const device = await mqttAt(t, node, { filters: [topic], protocolVersion: 4 });
  const reports = (occupied) => until(`occupied is ${occupied}`, () => JSON.parse(device.on(topic).at(-1).payload).occupied === occupied, [node]);
  const member = connect(t, node, "ann");
  await member.join("room:lobby");
  await reports(true);
  member.close();
  await reports(false);
});

test("an initial value above the client's maximum packet size is dropped and counted", async (t) => {
  const node = await start(t, channel("state:*", "state"));
  assert.equal(await patchState(node, SERVER, "state:board", { put: { large: "x".repeat(1_000) } }), "ok");
  const device = await mqttAt(t, node, { filters: ["$state/board"], properties: { maximumPacketSize: 500 } });
  await until("the drop", async () => (await metric(node, "tickwire_mqtt_dropped_total", { reason: "packet_too_large" })) === 1, [node]);
  assert.equal(await patchState(node, SERVER, "state:board", { put: { small: 1 } }), "ok");
  const payloads = await payloadsOf(device, "$state/board", 1, [node]);
  assert.deepEqual(payloads.map((payload) => JSON.parse(payload).put), [{ small: 1 }]);
});
