// Messages for absent users wait on nodes without gateways, and reach the user at any node and over any protocol.
import assert from "node:assert/strict";
import { test } from "node:test";
import { channel, formCluster, launchCluster, restartAll, startNode, startNodes, tokenOf, until } from "../../support/js/harness.mjs";
import { connect } from "../../support/js/phoenix.mjs";
import { openMqtt, request, user } from "../../support/js/protocols.mjs";
import { READERS } from "../../support/js/readers.mjs";
import { LAST_RELEASE, startMixedCluster } from "../../support/js/releases.mjs";

const USERS = channel("user:*", "topic", 'join = "token"', 'write = "token"');
const withStore = (data) => `[store]\nkind = "embedded"\npath = "${data}/store"\n${USERS}`;
const DOORS = ["WebSocket", "long polling", "event stream", "gRPC"];
const nameAt = (door) => door.replace(" ", "-");

/** Returns a function that sends a message to a user, and resolves to the reply. */
async function senderAt(t, node) {
  const client = connect(t, node, undefined, { params: { token: tokenOf("sender", { publish: ["user:*"] }) } });
  await client.join("user:sender");
  return (to, payload) => client.push("user:sender", "send", { to, payload });
}

/** Connects a user, and checks that exactly these alerts arrive before one that is sent afterwards. */
async function assertInbox(t, node, door, name, expected) {
  const reader = await READERS[door](t, node, user(name), `user:${name}`);
  const send = await senderAt(t, node);
  assert.deepEqual(await send(name, "alert-live"), {});

  // A message of gRPC has its JSON as bytes.
  const asText = (_key, value) => (value?.type === "Buffer" ? Buffer.from(value.data).toString() : value);
  const alerts = () => JSON.stringify(reader.seen(), asText).match(/alert-\w+/g) ?? [];
  await until(`the last alert over ${door}`, () => alerts().includes("alert-live"), [node]);
  assert.deepEqual(alerts(), [...expected, "alert-live"], door);
}

async function queueForEachDoor(t, node) {
  const send = await senderAt(t, node);
  for (const door of DOORS) {
    for (const alert of ["alert-1", "alert-2"]) assert.deepEqual(await send(nameAt(door), alert), { kept: true });
  }
}

test("queued messages arrive once, at another node and after a restart of all nodes", async (t) => {
  const nodes = await startNodes(t, 3, withStore);
  await queueForEachDoor(t, nodes[0]);
  await Promise.all(DOORS.map((door) => assertInbox(t, nodes[1], door, nameAt(door), ["alert-1", "alert-2"])));

  await (await senderAt(t, nodes[0]))("ann", "alert-3");
  await restartAll(nodes);
  await assertInbox(t, nodes[2], "event stream", "ann", ["alert-3"]);
  await Promise.all(DOORS.map((door) => assertInbox(t, nodes[0], door, nameAt(door), [])));
});

test("a single node saves queued messages, and a request that cannot carry them leaves them queued", async (t) => {
  const node = await startNode(t, withStore);
  await queueForEachDoor(t, node);
  await node.restart("SIGKILL");

  const name = nameAt("event stream");
  const status = async (path, options) => (await request(node, user(name), path, options)).status;
  assert.equal(await status(`/v1/stream?topics=user:${name}`, { method: "HEAD" }), 200);
  assert.equal(await status(`/v1/stream?topics=user:${name},user:sender`), 403);
  assert.equal(await status(`/v1/topics/user:${name}`), 200);
  await Promise.all(DOORS.map((door) => assertInbox(t, node, door, nameAt(door), ["alert-1", "alert-2"])));
});

test("beside a node of the last release, a node that stops hands its queued messages to one that shares them", async (t) => {
  const [older, first, second] = await startMixedCluster(t, LAST_RELEASE, `${USERS}offline_messages = 100\n`);
  await queueForEachDoor(t, first);
  assert.equal(await first.down(), 0);
  await formCluster([older, second]);
  await Promise.all(DOORS.map((door) => assertInbox(t, second, door, nameAt(door), ["alert-1", "alert-2"])));
});

test("a node without gateways leaves the sessions of devices to the nodes that have them", async (t) => {
  const start = (member, index) => startNode(t, '[topics]\nbuilt_in = ["market", "devices"]\n', { ...member, mqtt: index > 0 });
  const [, leaving, staying] = await launchCluster(3, start);
  const ann = user("ann", { publish: ["hall:*"] });
  const open = async (node, id) => {
    const client = await openMqtt(node, ann, { id, protocolVersion: 4, clean: false });
    t.after(() => client.connection.end(true));
    return client;
  };
  const displays = ["first", "second"];
  for (const id of displays) await (await open(leaving, id)).connection.subscribeAsync("hall/1", { qos: 1 });

  assert.equal(await leaving.down(), 0);
  await (await open(staying, "sensor")).publish({ topic: "hall/1", payload: "21", qos: 1 });
  for (const id of displays) assert.equal((await (await open(staying, id)).get("hall/1"))[0].payload, "21");
});

test("a client of MQTT 3.1.1 gets no acknowledgement for a message that the node does not keep", async (t) => {
  const node = await startNode(t, `${USERS}offline_messages = 1\n`, { mqtt: true });
  const sender = user("sender", { publish: ["user:*"] });
  const publish = async (topic, payload, qos) => {
    const { connection } = await openMqtt(node, sender, { protocolVersion: 4 });
    t.after(() => connection.end(true));
    return new Promise((resolve) => {
      connection.once("close", () => resolve("closed"));
      connection.publish(topic, payload, { qos }, (error) => resolve(error ? "closed" : "acknowledged"));
    });
  };

  for (const qos of [1, 2]) {
    assert.equal(await publish(`user/ann${qos}`, "1", qos), "acknowledged");
    assert.equal(await publish(`user/ann${qos}`, "2", qos), "closed", "the queue is full");
    assert.equal(await publish("user/bob", Buffer.of(0xff), qos), "closed", "it is not text");
    assert.equal(await publish("hall/1", "1", qos), "closed", "the token does not permit it");
  }
  assert.equal(await publish("$SYS/broker/connection/bridge/state", "1", 1), "acknowledged");
});
