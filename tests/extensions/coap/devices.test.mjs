// The habits of real devices on three nodes: concurrent transfers, formats, caches, renewals and sleep.
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { after, before, describe, test } from "node:test";
import { libcoap } from "../../support/js/coap-clients.mjs";
import { NO_RESPONSE, OBSERVE, Udp, block, encode } from "../../support/js/coap-raw.mjs";
import { keysOf, secretOf } from "../../support/js/devices.mjs";
import { metric, run, temporaryFolder } from "../../support/js/harness.mjs";
import { mqttAt, send } from "../../support/js/plant.mjs";
import { AIOCOAP, aiocoap, californium } from "./drivers.mjs";
import { logged, nodeFor, reaches, startCluster, textOf, tokenOf } from "./gateways.mjs";

const JSON_FORMAT = 50;
const SENML_CBOR = 112;

const typed = (contentType, retain = false) => ({ retain, properties: { userProperties: { unit: "K" }, contentType } });

/** A device with a login. `path` and `uri` name one of its topics. */
async function openDevice(t, node, name) {
  const device = await Udp.open(t, node.coap);
  const login = await device.login(tokenOf(name));
  const path = (topic) => `/ps/device/${name}/${topic}?${login}`;
  return Object.assign(device, { login, path, uri: (at, topic) => `coap://127.0.0.1:${at.coap}${path(topic)}` });
}

function aiocoapAt(t, node) {
  const client = aiocoap({ scheme: "coap", port: node.coap });
  t.after(() => client.close());
  return client;
}

/** Runs libcoap's client, and returns the line that describes its response. */
async function askLibcoap(...args) {
  return (await run("coap-client-notls", ["-v", "6", ...args])).stdout.match(/ c:(\d\.\d\d .*)/)[1];
}

/** Checks that Zephyr takes each response: it begins with -1, and ignores the time between them. */
function assertEachIsNewer(responses) {
  const numbers = responses.map((response) => response.number("Observe"));
  const steps = numbers.map((number, index) => number - (numbers[index - 1] ?? -1));
  assert.ok(steps.every((step) => step > 0 && step < 2 ** 23), String(numbers));
}

/** A way to a port that loses all datagrams to the client while it `isAsleep`. */
async function openRadio(t, port) {
  const socket = createSocket("udp4");
  await once(socket.bind(0, "127.0.0.1"), "listening");
  t.after(() => socket.close());
  const radio = { port: socket.address().port, isAsleep: false };
  let clientPort;
  socket.on("message", (datagram, from) => {
    if (from.port !== port) clientPort = from.port;
    if (!radio.isAsleep) socket.send(datagram, from.port === port ? clientPort : port, "127.0.0.1");
  });
  return radio;
}

describe("devices on three nodes", { concurrency: 4 }, () => {
  let nodes;
  before(async () => { nodes = await startCluster({ "coap.ack_timeout": "200ms" }); });
  after(() => Promise.all(nodes.map((node) => node.stop())));

  for (const [where, index] of [["its node", 0], ["another node", 1]]) {
    test(`a device that has slept through all repeats gets its message after one reading at ${where}`, async (t) => {
      const device = await openDevice(t, nodes[0], `sleeper-${index}`);
      const inbox = await device.observe(device.path("in"));
      const sender = await mqttAt(t, nodes[2]);
      await send(sender, `device/sleeper-${index}/in`, "first");
      await inbox.notifications();
      device.isSilent = true;
      await send(sender, `device/sleeper-${index}/in`, "waiting");
      const repeats = () => device.messages.all.filter(({ payload }) => payload === "waiting");
      await device.messages.until(() => repeats().length >= 5);

      const awake = await Udp.open(t, nodes[index].coap);
      awake.send(encode("POST", device.path("out"), { payload: "21", confirmable: false, options: { [NO_RESPONSE]: 2 } }));
      await awake.messages.until((all) => all.some(({ payload }) => payload === "waiting"));
      // aiocoap recognises a repeat only by its number.
      assert.equal(new Set(repeats().map((repeat) => repeat.number("Observe"))).size, 1);
    });
  }

  test("concurrent uploads of aiocoap and libcoap with one login are all published whole", async (t) => {
    const { path } = await openDevice(t, nodes[0], "programs");
    const reader = await mqttAt(t, nodes[1], { filters: ["device/programs/log"] });
    const commands = libcoap("notls", { scheme: "coap", port: nodes[0].coap });
    t.after(() => commands.close());
    const clients = [aiocoapAt(t, nodes[0]), aiocoapAt(t, nodes[0]), commands, commands];
    await Promise.all(clients.map((client) => client.request("GET", path("log"))));
    const sent = [..."ABCD"].map((letter) => letter.repeat(50_000));
    const answers = await Promise.all(clients.map((client, index) => client.request("POST", path("log"), sent[index])));
    assert.deepEqual(answers.map(({ code }) => code), Array(4).fill("2.04"));
    assert.deepEqual((await reader.get("device/programs/log", 4)).map(({ payload }) => sent.indexOf(payload)).sort(), [0, 1, 2, 3]);
  });

  test("of concurrent uploads from one endpoint of aiocoap, each is published whole or refused", async (t) => {
    const { path } = await openDevice(t, nodes[0], "tasks");
    const reader = await mqttAt(t, nodes[1], { filters: ["device/tasks/#"] });
    const client = aiocoapAt(t, nodes[0]);
    for (const [topic, head] of [["different", ""], ["alike", textOf(3_000)]]) {
      const sent = [..."ABC"].map((letter) => head + letter.repeat(9_000));
      const codes = await Promise.all(sent.map(async (payload) => (await client.request("POST", path(topic), payload)).code));
      assert.ok(codes.includes("2.04") && codes.every((code) => ["2.04", "4.29"].includes(code)), String(codes));
      const confirmed = [...codes.keys()].filter((index) => codes[index] === "2.04");
      assert.deepEqual((await reader.get(`device/tasks/${topic}`, confirmed.length)).map(({ payload }) => sent.indexOf(payload)), confirmed);
    }
  });

  test("an upload ends if a refused sender continues, and the next one takes repeated blocks", async (t) => {
    const device = await openDevice(t, nodes[0], "stubborn");
    const upload = async (letter, numbers) => {
      const codes = [];
      for (const number of numbers) {
        codes.push((await device.request("PUT", `${device.path("log")}&retain=1`, letter.repeat(16), { Block1: block(number, number < 2, 0) })).code);
      }
      return codes;
    };
    assert.deepEqual(await upload("A", [0, 1]), ["2.31", "2.31"]);
    assert.deepEqual(await upload("B", [0, 1, 2]), ["4.29", "4.08", "4.08"]);
    assert.deepEqual(await upload("C", [0, 2, 1, 1, 2]), ["2.31", "4.08", "2.31", "2.31", "2.04"]);
    assert.equal((await device.request("GET", device.path("log"))).payload, "C".repeat(48));
    assert.equal((await device.request("PUT", device.path("log"), "short", { Block1: block(0, true, 0) })).code, "4.00");
  });

  test("concurrent downloads are whole, also beside a notification of their topic", async (t) => {
    const device = await openDevice(t, nodes[0], "loader");
    const sender = await mqttAt(t, nodes[1]);
    const image = textOf(5_000);
    await device.observe(device.path("image"));
    device.isSilent = true;
    await send(sender, "device/loader/image", "soon");
    await send(sender, "device/loader/image", image, { retain: true });
    const blockOf = async (number) => (await device.request("GET", device.path("image"), "", { Block2: block(number, false, 2) })).payload;
    assert.equal(await blockOf(0) + await blockOf(1), image.slice(0, 128));
    const client = aiocoapAt(t, nodes[0]);
    const answers = await Promise.all([1, 2, 3].map(() => client.request("GET", device.path("image"))));
    assert.ok(answers.every(({ payload }) => payload === image));
  });

  test("Observe numbers count notifications, and a renewal at any node brings no older retained value", async (t) => {
    const device = await openDevice(t, nodes[0], "display");
    const sender = await mqttAt(t, nodes[2]);
    await send(sender, "device/display/text", "old", { retain: true });
    const token = randomBytes(8);
    const seen = [];
    for (const node of [nodes[0], ...nodes]) {
      device.port = node.coap;
      const texts = await device.exchange("GET", device.path("text"), { token, options: OBSERVE });
      await send(sender, "device/display/text", "new");
      await texts.notifications();
      await device.ping();
      seen.push(...texts.all);
    }
    assert.deepEqual(seen.map(({ payload }) => payload), ["old", "new", "", "new", "", "new", "", "new"]);
    assertEachIsNewer(seen);
  });

  test("libcoap's Content-Format is the content type of MQTT 5, and aiocoap gets only the format that it accepts", async (t) => {
    const { uri } = await openDevice(t, nodes[0], "sensor");
    const reader = await mqttAt(t, nodes[1], { filters: ["device/sensor/out"] });
    const types = [];
    reader.connection.on("message", (topic, payload, { properties }) => types.push(properties?.contentType));
    for (const [format, payload] of [[0, "21"], [65_000, "21"], [SENML_CBOR, textOf(2_000)]]) {
      await askLibcoap("-m", "put", "-t", String(format), "-e", payload, `${uri(nodes[0], "out")}&retain=1`);
    }
    await reader.get("device/sensor/out", 3);
    assert.deepEqual(types, ["text/plain; charset=utf-8", "application/coap-payload;cf=65000", "application/senml+cbor"]);
    const read = (type) => run(AIOCOAP, ["-m", "aiocoap.cli.client", "--accept", type, uri(nodes[2], "out")]);
    assert.equal((await read("application/senml+cbor")).stdout.trim(), textOf(2_000));
    await assert.rejects(read("application/json"), /4\.06/);
  });

  test("another format ends the observation of a topic, and a filter skips it, also at the next node", async (t) => {
    const device = await openDevice(t, nodes[0], "picky");
    const observe = (topic, token) => device.exchange("GET", device.path(topic), { token, options: { ...OBSERVE, Accept: JSON_FORMAT } });
    const many = await observe("many/#");
    const { token } = (await observe("one")).all[0];
    const sender = await mqttAt(t, nodes[0]);
    // When all nodes have this message, they also have the observations.
    await send(sender, "device/picky/other", "x", { retain: true });
    device.port = nodes[1].coap;
    const one = await observe("one", token);
    for (const type of ["application/senml+cbor", "application/x-protobuf", "application/json; charset=UTF-8"]) await send(sender, "device/picky/many/a", "1", typed(type));
    await send(sender, "device/picky/many/a", "2");
    assert.deepEqual((await many.notifications(2)).map((it) => [it.payload, it.number("Content-Format")]), [["1", JSON_FORMAT], ["2", undefined]]);
    await send(sender, "device/picky/one", "3", typed("application/cbor"));
    assert.equal((await one.notifications())[0].code, "4.06");
    assert.equal(await metric(nodes[1], "tickwire_coap_dropped_total", { reason: "not_acceptable" }), 3);
    await logged(nodes[1], /accepts another format/);
  });

  test("a matching ETag gets 2.03 at each node, until the value changes", async (t) => {
    const device = await openDevice(t, nodes[0], "cache");
    const sender = await mqttAt(t, nodes[0]);
    let earlier = "4,0x01";
    for (const value of [textOf(3_000), "short"]) {
      await send(sender, "device/cache/value", value, { retain: true });
      const etag = (await device.request("GET", device.path("value"))).option("ETag");
      const option = `4,0x${etag.toString("hex")}`;
      assert.match(await askLibcoap("-O", earlier, device.uri(nodes[1], "value")), /^2\.05/);
      assert.match(await askLibcoap("-O", earlier, "-O", option, device.uri(nodes[2], "value")), /^2\.03 .*ETag.*\]$/);
      earlier = option;
    }
  });

  test("a request for a proxy gets 5.05", async (t) => {
    const own = `coap://127.0.0.1:${nodes[0].coap}`;
    assert.match(await askLibcoap("-P", own, `${own}/ps/public/a`), /^5\.05/);
    assert.equal((await (await Udp.open(t, nodes[0].coap)).request("GET", "/ps/public/a", "", { "Proxy-Scheme": "coap" })).code, "5.05");
  });

  test("aiocoap can follow each advertised link", async (t) => {
    const { login } = await openDevice(t, nodes[0], "guest");
    const client = aiocoapAt(t, nodes[1]);
    const linksOf = async (path) => (await client.request("GET", `${path}?${login}`)).payload.match(/(?<=<)[^>]+/g);
    for (const link of await linksOf("/.well-known/core")) assert.equal((await client.request("GET", `${link}?${login}`)).code, "2.05", link);
    const topics = await linksOf("/ps");
    assert.deepEqual(topics, ["/ps/device/guest/commands/%23", "/ps/user/guest"]);
    for (const link of topics) assert.equal((await client.observe(`${link}?${login}`)).lastCode(), "2.05");
  });
});

test("Observe numbers and formats continue from the store after kill -9", async (t) => {
  const node = await nodeFor(t, { "store.kind": "embedded", "store.path": temporaryFolder() });
  const device = await openDevice(t, node, "stayer");
  const inbox = await device.observe(device.path("in"));
  const sender = await mqttAt(t, node);
  device.isSilent = true;
  for (const payload of ["one", "two"]) await send(sender, "device/stayer/in", payload, typed("application/senml+cbor", true));
  const [first] = await inbox.notifications();
  assert.equal(first.number("Observe") - inbox.all[0].number("Observe"), 1, "the time does not count");
  await node.restart("SIGKILL");
  device.isSilent = false;
  const retained = await device.request("GET", device.path("in"));
  const waiting = await inbox.until((all) => all.find(({ payload }) => payload === "two"));
  assert.deepEqual([retained, waiting].map((it) => it.number("Content-Format")), [SENML_CBOR, SENML_CBOR]);
  assertEachIsNewer(inbox.all);
});

test("a device that wakes on its DTLS connection gets its message", async (t) => {
  const node = await nodeFor(t, { "coap.ack_timeout": "50ms" }, keysOf("meter"));
  const radio = await openRadio(t, node.coaps);
  const client = californium({ scheme: "coaps", port: radio.port, key: { name: "meter", secret: secretOf("meter") } });
  t.after(() => client.close());
  const inbox = await client.observe("/ps/device/meter/in");
  radio.isAsleep = true;
  await send(await mqttAt(t, node), "device/meter/in", "waiting");
  await reaches(node, "tickwire_coap_gone_total", 1, { reason: "no_ack" });
  radio.isAsleep = false;
  assert.equal((await client.request("POST", "/ps/device/meter/out", "21")).code, "2.04");
  assert.deepEqual(await inbox.payloads(), ["waiting"]);
});
