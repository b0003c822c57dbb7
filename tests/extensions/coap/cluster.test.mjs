// CoAP devices in a cluster of three nodes, beside MQTT and Phoenix clients, while nodes drain and crash.
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { libcoap } from "../../support/js/coap-clients.mjs";
import { Udp } from "../../support/js/coap-raw.mjs";
import { command } from "../../support/js/devices.mjs";
import { eventually, formCluster, metric, temporaryFolder } from "../../support/js/harness.mjs";
import { PhoenixClient, libraries } from "../../support/js/phoenix.mjs";
import { launchValkey } from "../../support/js/valkey.mjs";
import { coapSockets, follow, logged, nodeFor, openMqtt, publishQuote, reaches, startCluster, tickwire, tokenOf, viewRows } from "./gateways.mjs";

const stopAll = (nodes = []) => Promise.all(nodes.map((node) => node.stop()));

/** A device that has logged in at a node. */
async function openDevice(t, node, name) {
  const device = await Udp.open(t, node.coap);
  return Object.assign(device, { token: await device.login(tokenOf(name)) });
}

async function mqttFor(t, node, id, filters, password) {
  const client = await openMqtt(node, id, filters, password);
  t.after(() => client.connection.endAsync(true));
  return client;
}

function phoenixFor(t, node, user) {
  const client = new PhoenixClient(libraries["phoenix.js 1.8"](), { url: node.socket(), params: { token: tokenOf(user) } });
  t.after(() => client.close());
  return client;
}

const listed = async (node) => (await tickwire(node, "device", "list")).split("\n");

/** Waits for an event that has all these texts. */
function reported(events, ...texts) {
  const isMeant = (event) => texts.every((text) => JSON.stringify(event).includes(`"${text}"`));
  return eventually(() => events.find(isMeant), { what: `an event with ${texts}`, within: 30_000, detail: () => JSON.stringify(events) });
}

describe("three nodes", () => {
  let nodes;
  before(async () => { nodes = await startCluster(); });
  after(() => stopAll(nodes));

  test("a message goes from libcoap to an MQTT client and to phoenix.js at the other nodes, and back", async (t) => {
    const device = libcoap("notls", { scheme: "coap", port: nodes[0].coap });
    t.after(() => device.close());
    const { payload: token } = await device.request("POST", "/login?id=tests", tokenOf("sensor"));
    const targets = await device.observe(`/ps/hall/target?t=${token}`);
    const mqtt = await mqttFor(t, nodes[1], "display", ["hall/temperature"]);
    const phoenix = phoenixFor(t, nodes[2], "ann");
    const temperatures = await phoenix.join("hall:temperature");
    await phoenix.join("hall:target");

    assert.equal((await device.request("POST", `/ps/hall/temperature?t=${token}`, '{"celsius":21.5}')).code, "2.04");
    assert.equal((await mqtt.get("hall/temperature"))[0].payload, '{"celsius":21.5}');
    await eventually(() => temperatures.of("message").length > 0, { what: "the message at phoenix.js" });
    assert.deepEqual(temperatures.of("message"), [{ celsius: 21.5 }]);

    await mqtt.publish({ topic: "hall/target", payload: '{"celsius":19}', qos: 1 });
    await phoenix.push("hall:target", "message", { celsius: 20 });
    assert.deepEqual(await targets.payloads(2), ['{"celsius":19}', '{"celsius":20}']);
  });

  test("a device observes a ticker whose quotes come to other nodes", async (t) => {
    const device = await Udp.open(t, nodes[0].coap);
    await publishQuote(nodes[1], "EURUSD", "1");
    const quotes = await device.observe(`/ps/ticker/EURUSD?${await device.login(tokenOf("board"))}`);
    await publishQuote(nodes[2], "EURUSD", "2");
    await quotes.until((all) => all.at(-1).payload.includes('"bid":"2"'));
  });

  test("a device talks in a room with phoenix.js at another node", async (t) => {
    const device = await openDevice(t, nodes[0], "bell");
    const heard = await device.observe(`/ps/room/porch?${device.token}`);
    const phoenix = phoenixFor(t, nodes[2], "ida");
    const porch = await phoenix.join("room:porch");
    assert.equal((await device.request("POST", `/ps/room/porch?event=whisper&${device.token}`, '{"body":"ring"}')).code, "2.04");
    await eventually(() => porch.of("whisper").length > 0, { what: "the message at phoenix.js" });
    assert.deepEqual(porch.of("whisper"), [{ body: "ring" }]);

    phoenix.cast("room:porch", "shout", { body: "come in" });
    assert.deepEqual((await heard.payloads(2)).map((text) => JSON.parse(text).body), ["ring", "come in"]);
    assert.equal(JSON.parse((await device.request("GET", `/ps/room/porch?${device.token}`)).payload).body, "come in");
    assert.equal((await device.request("POST", `/ps/room/porch?event=other&${device.token}`, "{}")).code, "4.03");
  });

  test("users exchange messages between CoAP, MQTT and Phoenix", async (t) => {
    const bob = await openDevice(t, nodes[0], "bob");
    const inbox = await bob.observe(`/ps/user/bob?${bob.token}`);
    const cleo = await openDevice(t, nodes[1], "cleo");
    const dan = await mqttFor(t, nodes[1], "dan", ["user/dan"], tokenOf("dan"));
    const eve = phoenixFor(t, nodes[2], "eve");
    const atEve = await eve.join("user:eve");

    assert.equal((await cleo.request("POST", `/ps/user/bob?${cleo.token}`, "hello")).code, "2.04");
    await dan.publish({ topic: "user/bob", payload: "hello", qos: 1 });
    await eve.push("user:eve", "send", { to: "bob", payload: "hello" });
    assert.deepEqual((await inbox.payloads(3)).map((text) => JSON.parse(text)), ["cleo", "dan", "eve"].map((from) => ({ from, payload: "hello" })));

    for (const user of ["dan", "eve"]) assert.equal((await bob.request("POST", `/ps/user/${user}?${bob.token}`, "thanks")).code, "2.04");
    assert.deepEqual(JSON.parse((await dan.get("user/dan"))[0].payload), { from: "bob", payload: "thanks" });
    await eventually(() => atEve.of("message").length > 0, { what: "the message at phoenix.js" });
    assert.deepEqual(atEve.of("message"), [{ from: "bob", payload: "thanks" }]);
  });

  test("a message to an absent user without a queue gets 4.04, and is counted and logged", async (t) => {
    const sender = await openDevice(t, nodes[0], "fay");
    const { code, payload } = await sender.request("POST", `/ps/user/nobody?${sender.token}`, "hello");
    assert.equal(code, "4.04");
    assert.match(payload, /^coap_offline: /);
    assert.equal(await metric(nodes[0], "tickwire_mqtt_dropped_total", { reason: "offline" }), 1);
    await logged(nodes[0], /user.nobody/);
  });

  test("with offline_messages, so many messages wait until the user observes at another node", async (t) => {
    const sender = await openDevice(t, nodes[0], "gus");
    const codes = [];
    for (const text of ["one", "two", "three"]) codes.push((await sender.request("POST", `/ps/user/late-hal?${sender.token}`, text)).code);
    assert.deepEqual(codes, ["2.04", "2.04", "5.03"]);
    const hal = await openDevice(t, nodes[2], "late-hal");
    const inbox = await hal.observe(`/ps/user/late-hal?${hal.token}`);
    assert.deepEqual((await inbox.payloads(2)).map((text) => JSON.parse(text).payload), ["one", "two"]);
  });

  test("a token with another secret is refused, before and after a request with the right one", async (t) => {
    const device = await openDevice(t, nodes[0], "lock");
    const forged = device.token.slice(0, -1) + (device.token.endsWith("A") ? "B" : "A");
    const codes = [];
    for (const token of [forged, forged, device.token, forged, device.token]) codes.push((await device.request("POST", `/ps/device/lock/out?${token}`, "open")).code);
    assert.deepEqual(codes, ["4.01", "4.01", "2.04", "4.01", "2.04"]);
  });

  test("a token is valid at each node and from each port, until a logout at another node", async (t) => {
    const device = await openDevice(t, nodes[0], "walker");
    const inbox = await device.observe(`/ps/device/walker/in?${device.token}`);
    const others = await Promise.all(nodes.map((node) => Udp.open(t, node.coap)));
    const codes = () => Promise.all(others.map(async (other) => (await other.request("POST", `/ps/device/walker/out?${device.token}`, "here")).code));
    assert.deepEqual(await codes(), ["2.04", "2.04", "2.04"]);
    assert.equal((await others[1].request("DELETE", `/login?${device.token}`)).code, "2.02");
    assert.deepEqual(await codes(), ["4.01", "4.01", "4.01"]);
    await eventually(async () => !(await listed(nodes[2])).includes("walker"), { what: "the device has left the list" });
    await (await mqttFor(t, nodes[1], "sender")).publish({ topic: "device/walker/in", payload: "too late", qos: 1 });
    await device.ping();
    assert.deepEqual(inbox.all.slice(1).filter(({ code }) => code === "2.05"), []);
  });

  test("a command, its device and its reply use three different nodes", async (t) => {
    const device = await openDevice(t, nodes[0], "valve");
    const commands = await device.observe(`/ps/device/valve/commands/#?${device.token}`);
    const answer = command(nodes[1], "valve", '{"open":true}', "reply=true");
    const [{ topic, payload }] = await commands.notifications();
    assert.equal(payload, '{"open":true}');
    const other = await Udp.open(t, nodes[2].coap);
    assert.equal((await other.request("POST", `/ps/${topic.replace("/commands/", "/replies/")}?${device.token}`, "opened")).code, "2.04");
    const { status, reply } = await answer;
    assert.deepEqual({ status, reply }, { status: "replied", reply: "opened" });
  });

  test("operators see a device at other nodes: in the list, among the sockets, and in events:devices", async (t) => {
    const events = await follow(t, nodes[1], "events:devices");
    const device = await openDevice(t, nodes[0], "pump");
    await device.observe(`/ps/device/pump/commands/#?${device.token}`);
    await reported(events, "connected", "pump");
    assert.ok((await listed(nodes[2])).includes("pump"));
    const rows = (await coapSockets(nodes[2])).filter(({ user }) => user === "pump");
    assert.deepEqual(rows.map(({ node, address, joins }) => ({ node, address, joins })), [
      { node: "n1", address: `127.0.0.1:${device.socket.address().port}`, joins: 1 },
    ]);
    await device.request("DELETE", `/login?${device.token}`);
    await reported(events, "disconnected", "pump");
  });

  test("operators see a device and its ticker among the users and the topics", async (t) => {
    await publishQuote(nodes[1], "USDCHF", "1");
    const device = await openDevice(t, nodes[0], "sign");
    await device.observe(`/ps/ticker/USDCHF?${device.token}`);
    const rows = (view) => viewRows(nodes[2], view);
    const { sockets, joins } = (await rows("users")).find(({ user }) => user === "sign");
    assert.deepEqual({ sockets, joins }, { sockets: 1, joins: 1 });
    assert.equal((await rows("topics")).find(({ topic }) => topic === "ticker:USDCHF").subscribers, 1);
  });

  test("a drain ends observations with 5.03, and the device gets the waiting messages at another node", async (t) => {
    const device = await openDevice(t, nodes[0], "mover");
    const path = `/ps/device/mover/in?${device.token}`;
    const first = await device.observe(path);
    const sender = await mqttFor(t, nodes[2], "sender");
    device.isSilent = true;
    await sender.publish({ topic: "device/mover/in", payload: "not acknowledged", qos: 1 });
    assert.equal(await nodes[0].down(), 0);
    await first.until((all) => all.at(-1).code === "5.03");
    await sender.publish({ topic: "device/mover/in", payload: "after the drain", qos: 1 });
    Object.assign(device, { port: nodes[1].coap, isSilent: false });
    assert.deepEqual(await (await device.observe(path)).payloads(2), ["not acknowledged", "after the drain"]);
  });
});

describe("three nodes with a shared store", () => {
  let store;
  let nodes;
  before(async () => {
    store = await launchValkey();
    nodes = await startCluster({ "store.kind": "redis", "store.url": store.url, "coap.silent_after": "3s" });
  });
  after(async () => {
    await stopAll(nodes);
    await store?.kill();
  });

  test("a silent device leaves the list and is reported, and its next request brings its messages", async (t) => {
    const [devices, cluster] = await Promise.all(["events:devices", "events:cluster"].map((topic) => follow(t, nodes[1], topic)));
    const device = await openDevice(t, nodes[0], "sleeper");
    const inbox = await device.observe(`/ps/device/sleeper/in?${device.token}`);
    device.isSilent = true;
    await reported(devices, "disconnected", "sleeper");
    await reported(cluster, "device_gone", "n1", "silent");
    assert.ok(!(await listed(nodes[2])).includes("sleeper"));
    assert.equal((await command(nodes[2], "sleeper", "{}")).code, "device_offline");
    await reaches(nodes[0], "tickwire_coap_clients", 0);

    await (await mqttFor(t, nodes[1], "sender")).publish({ topic: "device/sleeper/in", payload: "wake up", qos: 1 });
    Object.assign(device, { port: nodes[2].coap, isSilent: false });
    assert.equal((await device.request("POST", `/ps/device/sleeper/out?${device.token}`, "awake")).code, "2.04");
    assert.deepEqual(await inbox.payloads(), ["wake up"]);
  });

  test("after kill -9, one request at another node continues the observation with the waiting messages", async (t) => {
    const device = await openDevice(t, nodes[0], "survivor");
    const inbox = await device.observe(`/ps/device/survivor/in?${device.token}`);
    const sender = await mqttFor(t, nodes[2], "sender");
    device.isSilent = true;
    for (const payload of ["one", "two"]) await sender.publish({ topic: "device/survivor/in", payload, qos: 1 });
    await nodes[0].down("SIGKILL");
    await formCluster(nodes.slice(1));
    await sender.publish({ topic: "device/survivor/in", payload: "three", qos: 1 });

    const seen = inbox.all.length;
    Object.assign(device, { port: nodes[1].coap, isSilent: false });
    assert.equal((await device.request("POST", `/ps/device/survivor/out?${device.token}`, "here")).code, "2.04");
    // After a crash, messages can come twice or out of order.
    const received = () => [...new Set(inbox.all.slice(seen).map(({ payload }) => payload))].sort();
    await inbox.until(() => received().length >= 3);
    assert.deepEqual(received(), ["one", "three", "two"]);
  });
});

test("with the embedded store, a token, an observation and its messages survive kill -9, and a logout stays", async (t) => {
  const node = await nodeFor(t, { "store.kind": "embedded", "store.path": temporaryFolder() });
  const leaver = await openDevice(t, node, "leaver");
  assert.equal((await leaver.request("DELETE", `/login?${leaver.token}`)).code, "2.02");
  const device = await openDevice(t, node, "stayer");
  const inbox = await device.observe(`/ps/device/stayer/in?${device.token}`);
  const sender = await mqttFor(t, node, "sender");
  device.isSilent = true;
  for (const payload of ["one", "two"]) await sender.publish({ topic: "device/stayer/in", payload, qos: 1 });
  await node.restart("SIGKILL");

  const seen = inbox.all.length;
  device.isSilent = false;
  assert.equal((await device.request("POST", `/ps/device/stayer/out?${device.token}`, "here")).code, "2.04");
  await inbox.until((all) => all.at(-1).payload === "two");
  assert.deepEqual(inbox.all.slice(seen).map(({ payload }) => payload), ["one", "two"]);
  assert.equal((await leaver.request("POST", `/ps/device/leaver/out?${leaver.token}`, "here")).code, "4.01");
});
