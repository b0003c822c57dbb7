// MQTT clients in several languages exchange messages with each other, with Phoenix clients and with other nodes, and follow quotes.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { connect as connectHttp2 } from "node:http2";
import { connect } from "node:net";
import { join } from "node:path";
import { after, before, describe, test } from "node:test";
import { Server, eventually, freePorts, mint, observeRows, startNodes } from "../../support/js/harness.mjs";
import { MqttJs } from "../../support/js/mqtt.mjs";
import { PhoenixClient, libraries } from "../../support/js/phoenix.mjs";
import { mqttClients } from "./adapters/mqtt.mjs";
import { missing, python } from "./clients.mjs";

const DEVICES_KEY = "a-key-for-the-tests-that-send-commands";
const CONFIG = `
[[auth.key]]
name = "backend"
secret = "${DEVICES_KEY}"
scopes = ["devices"]

[mqtt]
websocket = true

[auth.anonymous]
read = true
write = true

[[channel]]
pattern = "ticker:*"
kind = "ticker"

[[channel]]
pattern = "user:late-*"
kind = "topic"
join = "token"
write = "token"
offline_messages = 2

[[channel]]
pattern = "user:nobody"
kind = "topic"
join = "token"
write = "token"
offline_messages = 0

[[channel]]
pattern = "*"
kind = "topic"
join = "anyone"
write = "anyone"
`;

const address = (server) => `mqtt://127.0.0.1:${server.mqtt}`;

let server;
/** Exchanges messages with the client under test. */
let peer;
before(async () => {
  server = await Server.start(CONFIG, [], true);
  peer = await MqttJs.open(address(server), "peer", ["to-peer/#"]);
});
after(async () => {
  await peer?.close();
  await server?.stop();
});

let bid = 0;
async function publishQuote() {
  bid += 1;
  await server.publish({ symbol: "EURUSD", bid: String(bid), ask: "1000" });
  return String(bid);
}

for (const [i, [name, { missing: skip, open }]] of Object.entries(mqttClients).entries()) {
  if (skip) {
    test(name, { skip });
    continue;
  }
  describe(name, () => {
    const id = `client-${i}`;
    let client;
    let current;
    before(async () => {
      await peer.publish({ topic: `${id}/state`, payload: "on", qos: 1, retain: true });
      current = await publishQuote();
      client = await open(server, id, [`${id}/in`, `${id}/state`, "ticker/EURUSD"]);
    });
    after(() => client?.close());

    test("receives messages with their payload and QoS", async () => {
      const topic = `${id}/in`;
      const sent = [0, 1].map((qos) => ({ topic, payload: `{"grüße": ${qos}}`, qos, retain: false }));
      for (const message of sent) await peer.publish(message);
      assert.deepEqual(await client.get(topic, 2), sent);
    });

    test("publishes with QoS 1", async () => {
      const message = { topic: `to-peer/${id}`, payload: "grüße", qos: 1, retain: false };
      await client.publish(message);
      assert.deepEqual(await peer.get(message.topic), [message]);
    });

    test("receives a retained message when it subscribes", async () => {
      assert.deepEqual(await client.get(`${id}/state`), [{ topic: `${id}/state`, payload: "on", qos: 1, retain: true }]);
    });

    test("receives the current quote of a ticker and then the next one", async () => {
      await client.get("ticker/EURUSD");
      const next = await publishQuote();
      const quotes = await client.get("ticker/EURUSD", 2);
      assert.deepEqual(quotes.map(({ payload, retain }) => [JSON.parse(payload).bid, retain]), [[current, true], [next, false]]);
    });
  });
}

test("a wildcard selects the tickers, also new ones", async () => {
  const bid = await publishQuote();
  const client = await MqttJs.open(address(server), "all-tickers", ["ticker/#"]);
  assert.equal(JSON.parse((await client.get("ticker/EURUSD"))[0].payload).bid, bid);
  await server.publish({ symbol: "NEW/1", bid: "1", ask: "2" });
  assert.equal(JSON.parse((await client.get("ticker/NEW/1"))[0].payload).ask, "2");
  await client.connection.unsubscribeAsync("ticker/#");
  const before = client.received.length;
  await publishQuote();
  await peer.publish({ topic: "to-peer/later", payload: "", qos: 1 });
  assert.equal(client.received.length, before);
  await client.close();
});

test("the will of a client is published when its connection breaks", async () => {
  const will = { topic: "to-peer/will", payload: "gone", qos: 1, retain: false };
  const client = await MqttJs.open(address(server), "broken", [], { will, reconnectPeriod: 0 });
  client.connection.stream.destroy();
  assert.deepEqual(await peer.get(will.topic), [will]);
});

for (const protocolVersion of [4, 5]) {
  test(`a session receives the messages that arrived while its client was offline, with protocol version ${protocolVersion}`, async () => {
    const topic = `offline/${protocolVersion}`;
    const first = await MqttJs.open(address(server), topic, [topic], { protocolVersion });
    await first.close();
    const sent = ["1", "2", "3"].map((payload) => ({ topic, payload, qos: 1, retain: false }));
    for (const message of sent) await peer.publish(message);
    const second = await MqttJs.open(address(server), topic, [], { protocolVersion });
    assert.deepEqual(await second.get(topic, 3), sent);
    await second.close();
  });
}

test("Phoenix and MQTT clients exchange messages", async () => {
  const phoenix = new PhoenixClient(libraries["phoenix.js 1.8"](), { url: server.socket() });
  const client = await MqttJs.open(address(server), "chat", ["chat/1/#"]);
  const chat = await phoenix.join("chat:1");
  await phoenix.push("chat:1", "message", { text: "from Phoenix" });
  assert.deepEqual(await client.get("chat/1"), [{ topic: "chat/1", payload: '{"text":"from Phoenix"}', qos: 1, retain: false }]);
  await client.publish({ topic: "chat/1", payload: '{"text":"from MQTT"}', qos: 1 });
  await eventually(() => chat.of("message").some(({ text }) => text === "from MQTT"), { what: "the message from MQTT" });
  phoenix.close();
  await client.close();
});

/** Connects with a token as the password. */
const signIn = (sub, claims, topics) => {
  const password = mint({ sub, exp: Date.now() / 1000 + 600, ...claims });
  return MqttJs.open(address(server), `of-${sub}`, topics, { username: "any", password, protocolVersion: 5 });
};

test("a command reaches its device, and the reply comes back", async () => {
  const send = async (device, query = "") => {
    const headers = { authorization: `Bearer ${DEVICES_KEY}` };
    const answer = await fetch(server.url(`/v1/devices/${device}/commands${query}`), { method: "POST", headers, body: '{"valve":"open"}' });
    return answer.json();
  };
  assert.equal((await send("meter-7")).code, "device_offline");
  const device = await signIn("meter-7", {}, ["device/meter-7/commands/#"]);
  device.connection.on("message", (topic, payload, { properties }) => {
    device.publish({ topic: properties.responseTopic, payload: `{"done":${payload}}`, qos: 1 });
  });
  assert.deepEqual(await send("meter-7"), { status: "delivered" });
  assert.deepEqual(await send("meter-7", "?reply=true"), { status: "replied", reply: { done: { valve: "open" } } });
  const other = await signIn("meter-8", {}, []);
  await assert.rejects(other.connection.subscribeAsync("device/meter-7/commands/1", { qos: 1 }));
  await Promise.all([device.close(), other.close()]);
});

test("a message to a user reaches all connections of the user, and names its sender", async () => {
  const received = { from: "ann", payload: { text: "hi", from: "eve" } };
  const ann = await signIn("ann", { publish: ["user:*"] }, []);
  const message = { topic: "user/bob", payload: JSON.stringify(received.payload), qos: 1 };
  const acknowledged = new Promise((resolve) => ann.connection.on("packetreceive", ({ cmd, reasonCode }) => cmd === "puback" && resolve(reasonCode)));
  await ann.publish({ ...message, topic: "user/nobody" });
  assert.equal(await acknowledged, 0x10, "this user is not connected, and has no queue");
  const phoenix = new PhoenixClient(libraries["phoenix.js 1.8"](), { url: server.socket(), params: { token: mint({ sub: "bob", exp: Date.now() / 1000 + 600 }) } });
  const bob = await signIn("bob", {}, ["user/bob"]);
  const inbox = await phoenix.join("user:bob");
  await ann.publish(message);
  assert.deepEqual(JSON.parse((await bob.get("user/bob"))[0].payload), received);
  await eventually(() => inbox.of("message").length > 0, { what: "the message for the Phoenix client" });
  assert.deepEqual(inbox.of("message")[0], received);
  await assert.rejects(bob.publish({ ...message, topic: "user/ann" }), "a token without publish cannot send to others");
  phoenix.close();
  await Promise.all([ann.close(), bob.close()]);
});

test("messages wait for a user who is not connected, as many as the channel says", async () => {
  const phoenix = (sub, publish) => new PhoenixClient(libraries["phoenix.js 1.8"](), {
    url: server.socket(), params: { token: mint({ sub, publish, exp: Date.now() / 1000 + 600 }) },
  });
  const [ann, mqtt] = [phoenix("ann", ["user:*"]), await signIn("eve", { publish: ["user:*"] }, [])];
  await ann.join("user:ann");
  for (const user of ["late-bob", "late-carl"]) {
    await mqtt.publish({ topic: `user/${user}`, payload: "1", qos: 1 });
    await mqtt.publish({ topic: `user/${user}`, payload: "2", qos: 1 });
  }
  await assert.rejects(mqtt.publish({ topic: "user/late-bob", payload: "3", qos: 1 }), "the queue is full");
  const expected = [1, 2].map((payload) => ({ from: "eve", payload }));
  const bob = phoenix("late-bob");
  const inbox = await bob.join("user:late-bob");
  await eventually(() => inbox.of("message").length === 2, { what: "the messages for the Phoenix client" });
  assert.deepEqual(inbox.of("message"), expected);
  const carl = await signIn("late-carl", {}, ["user/late-carl"]);
  assert.deepEqual((await carl.get("user/late-carl", 2)).map(({ payload }) => JSON.parse(payload)), expected);
  assert.deepEqual(await ann.push("user:ann", "send", { to: "late-dora", payload: { text: "hi" } }), { kept: true });
  assert.deepEqual(await ann.push("user:ann", "send", { to: "late-bob", payload: 3 }), {});
  await eventually(() => inbox.of("message").length === 3, { what: "the message from another Phoenix client" });
  assert.deepEqual(inbox.of("message")[2], { from: "ann", payload: 3 });
  await assert.rejects(ann.push("user:ann", "send", { to: "nobody", payload: 3 }), /"offline"/);
  await assert.rejects(bob.push("user:late-bob", "send", { to: "ann", payload: 3 }), /"unauthorized"/, "a token without publish");
  bob.close();
  ann.close();
  await Promise.all([mqtt.close(), carl.close()]);
});

test("a message reaches the subscribers on another node", async (t) => {
  const nodes = await startNodes(t, 2, CONFIG, { mqtt: true });
  const [publisher, subscriber] = await Promise.all(nodes.map((node, i) => MqttJs.open(address(node), `node-${i}`, ["far/away"].slice(0, i))));
  // The nodes may still be connecting.
  await eventually(async () => {
    await publisher.publish({ topic: "far/away", payload: "hello", qos: 1 });
    return subscriber.received.length > 0;
  }, { what: "a message from the other node", detail: () => nodes.map(({ log }) => log).join("\n") });
  assert.deepEqual(subscriber.received[0], { topic: "far/away", payload: "hello", qos: 1, retain: false });
  await Promise.all([publisher.close(), subscriber.close()]);
});

test("Paho is told that a symbol is invalid, and stays connected", { skip: missing([python]) }, async (t) => {
  const client = await mqttClients["paho-mqtt (Python)"].open(server, "wrong-symbol", ["ticker/EUR USD", "wrong-symbol/in"]);
  t.after(() => client.close());
  assert.match(client.log, /subscribed: Topic filter invalid, Granted QoS 1/);
  await peer.publish({ topic: "wrong-symbol/in", payload: "still here", qos: 1 });
  await client.get("wrong-symbol/in");
});

/** Runs a server program with a configuration file until the test ends, and waits until it listens on a port. */
async function runListening(t, [command, ...args], configuration, port) {
  const file = join(server.folder, `${command}-${port}.conf`);
  writeFileSync(file, configuration);
  const program = spawn(command, [...args, file], { stdio: ["ignore", "ignore", "pipe"] });
  const exited = once(program, "exit");
  t.after(() => program.kill() && exited);
  let log = "";
  program.stderr.on("data", (chunk) => { log += chunk; });
  await eventually(async () => {
    const probe = connect(port, "127.0.0.1");
    await once(probe, "connect");
    return probe.destroy();
  }, { what: `${command} listens`, detail: () => log });
}

/** Starts Mosquitto as a bridge to a node, and returns one of its clients. */
async function behindBridge(t, node, settings, topics) {
  const [port] = await freePorts(1);
  const configuration = `listener ${port} 127.0.0.1
allow_anonymous true
connection bridge-${port}
address 127.0.0.1:${node.mqtt}
${settings}
`;
  await runListening(t, ["mosquitto", "-c"], configuration, port);
  const client = await MqttJs.open(`mqtt://127.0.0.1:${port}`, "behind-bridge", topics);
  t.after(() => client.connection.end(true));
  return client;
}

for (const version of ["mqttv31", "mqttv311", "mqttv50"]) {
  test(`Mosquitto as a bridge with ${version} passes messages on in both directions, without an echo`, { skip: missing(["mosquitto"]) }, async (t) => {
    const site = `to-peer/${version}`;
    await peer.publish({ topic: `${site}/first`, payload: "1", qos: 1, retain: true });
    const client = await behindBridge(t, server, `bridge_protocol_version ${version}\ntopic ${site}/# both 1`, [`${site}/#`]);
    await client.get(`${site}/first`);
    await client.publish({ topic: `${site}/up`, payload: "2", qos: 1 });
    await peer.get(`${site}/up`);
    // An echo would arrive before this message.
    await peer.publish({ topic: `${site}/down`, payload: "3", qos: 1, retain: true });
    await client.get(`${site}/down`);
    assert.deepEqual([client.on(`${site}/up`).length, peer.on(`${site}/up`).length], [1, 1]);
    await client.connection.subscribeAsync(`${site}/down`);
    assert.equal((await client.get(`${site}/down`, 2))[1].retain, true, "Mosquitto has retained it too");
  });
}

test("Mosquitto as a bridge follows quotes without the right to publish", { skip: missing(["mosquitto"]) }, async (t) => {
  const node = await Server.start("", [], true);
  t.after(() => node.stop());
  const client = await behindBridge(t, node, "topic ticker/# in", ["ticker/#"]);
  await node.publish({ symbol: "EURUSD", bid: "1", ask: "2" });
  assert.equal(JSON.parse((await client.get("ticker/EURUSD"))[0].payload).ask, "2");
});

/** The answer of gRPC's health service. */
async function checkHealth(port) {
  const session = connectHttp2(`http://127.0.0.1:${port}`);
  const call = session.request({ ":method": "POST", ":path": "/grpc.health.v1.Health/Check", "content-type": "application/grpc", te: "trailers" });
  const [answer] = await once(call.end(Buffer.alloc(5)), "data");
  session.destroy();
  return [...answer];
}

// HAProxy connects from 127.0.0.3. A node that does not trust this address takes it for that of the client, as with a balancer that preserves addresses.
for (const [option, trusted, seen] of [["send-proxy", "127.0.0.3", "127.0.0.1"], ["send-proxy-v2", "127.0.0.3", "127.0.0.1"], ["send-proxy-v2", "10.0.0.1", "127.0.0.3"]]) {
  test(`all ports work behind HAProxy with ${option} if ${trusted} is trusted`, { skip: missing(["haproxy"]) }, async (t) => {
    const node = await Server.start(`[mqtt]\nproxy_protocol = true\n[limits]\ntrusted_proxies = ["${trusted}"]`, [], true);
    t.after(() => node.stop());
    const [http, grpc, admin, mqtt] = await freePorts(4);
    const listeners = Object.entries({ http, grpc, admin, mqtt }).map(([name, port]) =>
      `listen ${name}\n  bind 127.0.0.1:${port}\n  server node 127.0.0.1:${node[name]} source 127.0.0.3 ${option}\n`);
    const defaults = "global\n  maxconn 100\ndefaults\n  mode tcp\n  timeout connect 30s\n  timeout client 1m\n  timeout server 1m\n";
    await runListening(t, ["haproxy", "-db", "-f"], defaults + listeners.join(""), mqtt);
    assert.equal((await fetch(`http://127.0.0.1:${admin}/readyz`)).status, 200);
    assert.deepEqual(await checkHealth(grpc), [0, 0, 0, 0, 2, 8, 1]);
    const device = await MqttJs.open(`mqtt://127.0.0.1:${mqtt}`, "device", ["ticker/EURUSD"]);
    const phoenix = new PhoenixClient(libraries["phoenix.js 1.8"](), { url: `ws://127.0.0.1:${http}/socket` });
    t.after(() => {
      phoenix.close();
      device.connection.end(true);
    });
    await phoenix.join("ticker:EURUSD");
    const sockets = await observeRows(node, "sockets");
    assert.deepEqual(sockets.map(({ address }) => address.split(":")[0]), [seen, seen]);
  });
}
