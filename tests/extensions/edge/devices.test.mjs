// MQTT and CoAP devices at sites: their messages within the site, the queue for the core, and commands from the core.
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { commandsOf } from "../../support/js/backup-commands.mjs";
import { OPERATOR, OPERATOR_KEY, command as commandOnce } from "../../support/js/devices.mjs";
import { hasUplinks, siteKey, startCore } from "../../support/js/edge.mjs";
import { formCluster, metric, until } from "../../support/js/harness.mjs";
import { coapDevice, command, cut, hasSentAll, mqttAt, mqttDevice, payloadsOf, send, startPlant } from "../../support/js/plant.mjs";

/** Each test has its own site, which may send its plant's topics and speak for its devices. */
const keyOf = (site) => siteKey(site, { publish: [`plant/${site}/*`, "device/*"], devices: [`${site}-*`] });

const startCoreFor = (t, ...sites) => startCore(t, 3, OPERATOR + sites.map(keyOf).join(""), { mqtt: true });

/** The texts of the numbers from `first` to before `end`. */
const numbers = (first, end) => Array.from({ length: end - first }, (_, index) => String(first + index));

const sendAll = (client, topic, payloads) => Promise.all(payloads.map((payload) => send(client, topic, payload)));

const counted = (edge, outcome) => metric(edge, "tickwire_edge_messages_total", { outcome });

async function replyTo(node, device, payload) {
  const answer = await command(node, device, payload, "reply=true");
  assert.equal(answer.status, "replied", JSON.stringify(answer));
  return answer.reply;
}

async function devicesOf(node) {
  const answer = await fetch(node.url("/v1/devices"), { headers: { authorization: `Bearer ${OPERATOR_KEY}` } });
  return JSON.stringify(await answer.json());
}

/** A last message shows that no repeat of an earlier one is still on its way. */
async function assertArrivedOnce(edge, publisher, subscriber, topic, expected) {
  await hasSentAll(edge);
  await send(publisher, topic, "last", { qos: 2 });
  await until("the last message", () => subscriber.on(topic).at(-1)?.payload === "last", [edge]);
  assert.deepEqual(subscriber.on(topic).map(({ payload }) => payload), [...expected, "last"]);
}

async function worksWithinSite(t, edge) {
  const display = await mqttAt(t, edge, { name: "display", filters: ["plant/alone/#", "hall/#"] });
  const valve = await mqttDevice(t, edge, "alone-valve");
  const meter = await coapDevice(t, edge, "alone-meter");
  const observed = await meter.observe("hall/door");

  await send(valve, "hall/door", "open");
  assert.equal(await meter.post("plant/alone/power", "230"), "2.04");
  assert.deepEqual(await observed.payloads(), ["open"]);
  assert.deepEqual(await payloadsOf(display, "hall/door", 1), ["open"]);
  assert.deepEqual(await payloadsOf(display, "plant/alone/power", 1), ["230"]);

  assert.equal(await replyTo(edge, "alone-valve", "close"), "did close");
  const answerCommand = await meter.takeCommands();
  assert.equal((await Promise.all([replyTo(edge, "alone-meter", "reset"), answerCommand()]))[0], "did reset");
}

/** The options of `startPlant` for the smallest queue, and a message of which about 32 fill it. */
const smallQueue = (whenFull) => ({ edge: `queue_bytes = "1MiB"\nwhen_full = "${whenFull}"` });
const large = (number) => String(number).padEnd(32 << 10);

describe("devices at sites", { concurrency: true }, () => {
  test("with a core that keeps running", { concurrency: true }, async (t) => {
    const core = await startCoreFor(t, "alone", "cut40", "cut500", "kill40", "kill500", "rights", "commands", "refuse", "drop", "restored", "late", "format");
    const tests = [];
    const add = (name, body) => tests.push(t.test(name, body));

    add("messages and commands work within the site during a cut, and after a restart without the line", async (t) => {
      const edge = await startPlant(t, core, "alone");
      await cut(edge);
      await t.test("during the cut", (t) => worksWithinSite(t, edge));
      await edge.restart();
      await t.test("after the restart", (t) => worksWithinSite(t, edge));
    });

    for (const delay of [40, 500]) {
      add(`chosen topics reach the core once and in order across a cut, with ${delay} ms`, async (t) => {
        const site = `cut${delay}`;
        const topic = `plant/${site}/count`;
        const edge = await startPlant(t, core, site, { delay });
        const subscribers = await Promise.all(core.map((node) => mqttAt(t, node, { filters: [topic, `hall/${site}`] })));
        const properties = [];
        subscribers[0].connection.on("message", (_topic, _payload, packet) => properties.push(packet.properties.userProperties));
        const counter = await mqttAt(t, edge, { name: `${site}-counter` });
        const meter = await coapDevice(t, edge, `${site}-meter`);

        await send(counter, `hall/${site}`, "stays at the site");
        await sendAll(counter, topic, numbers(0, 100));
        assert.equal(await meter.post(topic, "100"), "2.04");
        await payloadsOf(subscribers[0], topic, 101, [edge]);

        // These go into the dead link. They reach the core twice: late over that link, and over the next one.
        edge.line.cut();
        await sendAll(counter, topic, numbers(101, 200));
        await hasUplinks(edge, 0);
        assert.equal(await meter.post(topic, "200"), "2.04");
        await sendAll(counter, topic, numbers(201, 300));
        assert.equal(subscribers[0].received.length, 101);
        assert.ok((await metric(edge, "tickwire_edge_queue_messages")) >= 199);

        edge.line.mend();
        await assertArrivedOnce(edge, counter, subscribers[0], topic, numbers(0, 300));
        for (const subscriber of subscribers) {
          await payloadsOf(subscriber, topic, 301);
          assert.deepEqual(subscriber.received.map(({ payload }) => payload), [...numbers(0, 300), "last"]);
        }
        const [queue, first] = properties[0].position.split("-");
        assert.deepEqual(properties.map((it) => [it.site, it.position]), properties.map((_, index) => [site, `${queue}-${Number(first) + index}`]));
      });

      add(`acknowledged messages survive kill -9 of the edge node and arrive once, with ${delay} ms`, async (t) => {
        const site = `kill${delay}`;
        const topic = `plant/${site}/count`;
        const edge = await startPlant(t, core, site, { delay });
        const subscriber = await mqttAt(t, core[1], { filters: [topic] });
        const connect = () => mqttAt(t, edge, { name: `${site}-counter` });

        // The core has the first messages, and the cut holds back its confirmation. So the site sends them again.
        subscriber.connection.once("message", () => edge.line.cut());
        const counter = await connect();
        await sendAll(counter, topic, numbers(0, 100));
        await until("the cut", () => edge.line.isCut, [edge]);
        await sendAll(counter, topic, numbers(100, 200));
        assert.equal(await (await coapDevice(t, edge, `${site}-meter`)).post(topic, "200"), "2.04");
        await edge.down("SIGKILL");
        edge.line.mend();
        await edge.up();

        // The second crash is with a working line.
        await sendAll(await connect(), topic, numbers(201, 300));
        await edge.restart("SIGKILL");
        await assertArrivedOnce(edge, await connect(), subscriber, topic, numbers(0, 300));
      });
    }

    add("a site with a restored folder sends its new messages, and no old one twice", async (t) => {
      const topic = "plant/restored/count";
      const edge = await startPlant(t, core, "restored");
      const subscriber = await mqttAt(t, core[1], { filters: [topic] });
      const connect = () => mqttAt(t, edge, { name: "restored-counter" });
      edge.line.cut();
      await sendAll(await connect(), topic, numbers(0, 5));
      const [backUp, restore] = commandsOf("The data directory of an edge node");
      await backUp({ PID: edge.process.pid, SITE: edge.path });
      await edge.down("SIGKILL");
      edge.line.mend();
      await edge.up();
      await sendAll(await connect(), topic, numbers(5, 50));
      await hasSentAll(edge);
      await edge.down("SIGKILL");
      await restore({ SITE: edge.path });
      await edge.up();
      await sendAll(await connect(), topic, numbers(50, 60));
      await assertArrivedOnce(edge, await connect(), subscriber, topic, numbers(0, 60));
    });

    add("a command that expires on the line does not reach its device", async (t) => {
      const edge = await startPlant(t, core, "late");
      const valve = await mqttDevice(t, edge, "late-valve");
      await replyTo(core[0], "late-valve", "before");
      edge.line.cut();
      const request = { method: "POST", headers: { authorization: `Bearer ${OPERATOR_KEY}` }, body: "late" };
      const answer = await fetch(core[0].url("/v1/devices/late-valve/commands?deadline=100ms"), request);
      // On a busy machine, the core can miss the site for a moment.
      assert.match((await answer.json()).code, /^(timeout|device_unreachable)$/);
      await sleep(300);
      edge.line.mend();
      await replyTo(core[0], "late-valve", "after");
      assert.deepEqual(valve.received.map(({ payload }) => payload), ["before", "after"]);
    });

    add("the format of a CoAP message reaches the core through the queue", async (t) => {
      const edge = await startPlant(t, core, "format", { edge: 'send = ["plant/*"]' });
      const subscriber = await mqttAt(t, core[2], { filters: ["plant/format/heat"] });
      const types = [];
      subscriber.connection.on("message", (topic, payload, { properties }) => types.push(properties.contentType));
      const meter = await coapDevice(t, edge, "format-meter");
      assert.equal(await meter.post("plant/format/heat", "21", { "Content-Format": 112 }), "2.04");
      await payloadsOf(subscriber, "plant/format/heat", 1, [edge]);
      assert.deepEqual(types, ["application/senml+cbor"]);
    });

    add("the site refuses topics outside of its key, and the core does not reach devices outside of devices", async (t) => {
      const edge = await startPlant(t, core, "rights", { edge: 'send = ["plant/*", "device/*"]' });
      const subscriber = await mqttAt(t, core[2], { filters: ["plant/elsewhere/#", "plant/rights/#", "device/stranger/#", "device/rights-1/heat"] });
      const own = await mqttDevice(t, edge, "rights-1");
      const stranger = await mqttDevice(t, edge, "stranger");

      await assert.rejects(send(own, "plant/elsewhere/count", "1"), { code: 0x87 });
      await assert.rejects(send(stranger, "device/stranger/heat", "2"), { code: 0x87 });
      await send(own, "device/rights-1/heat", "3");
      await send(own, "plant/rights/count", "4");
      await payloadsOf(subscriber, "plant/rights/count", 1, [edge]);
      assert.deepEqual(subscriber.received.map(({ payload }) => payload), ["3", "4"]);
      assert.equal(await counted(edge, "refused"), 2);
      await hasSentAll(edge);

      assert.equal(await replyTo(edge, "stranger", "from the site"), "did from the site");
      assert.equal((await command(core[0], "stranger", "from the core")).code, "device_offline");
      assert.deepEqual(stranger.received.map(({ payload }) => payload), ["from the site"]);
      const listed = await until("the site's device in the list", async () => (await devicesOf(core[0])).match(/.*"rights-1".*/)?.[0], [edge]);
      assert.doesNotMatch(listed, /stranger/);
    });

    add("commands from each node of the core reach the site's devices, but not during a cut", async (t) => {
      const edge = await startPlant(t, core, "commands", { delay: 500 });
      const valve = await mqttDevice(t, edge, "commands-valve");
      const answerCommand = await (await coapDevice(t, edge, "commands-meter")).takeCommands();
      const isListed = () => until("the device in the list", async () => (await devicesOf(core[0])).includes('"commands-valve"'), [edge]);
      await isListed();

      for (const node of core) {
        const replies = await Promise.all([replyTo(node, "commands-valve", node.name), replyTo(node, "commands-meter", node.name), answerCommand()]);
        assert.deepEqual(replies.slice(0, 2), [`did ${node.name}`, `did ${node.name}`]);
      }
      assert.equal((await command(core[0], "commands-absent", "open")).code, "device_offline");

      await cut(edge);
      const linksOf = (node) => metric(node, "tickwire_site_links", { site: "commands" });
      await until("the core has noticed the cut", async () => (await Promise.all(core.map(linksOf))).every((links) => links === 0), core);
      assert.equal((await commandOnce(core[0], "commands-valve", "during the cut")).code, "device_unreachable");
      edge.line.mend();
      await isListed();
      assert.equal((await command(core[0], "commands-valve", "after the cut")).status, "delivered");
      assert.deepEqual(valve.received.map(({ payload }) => payload), ["n1", "n2", "n3", "after the cut"]);
    });

    add('a full queue with when_full = "refuse" refuses new messages, counts them, and loses none', async (t) => {
      const topic = "plant/refuse/count";
      const edge = await startPlant(t, core, "refuse", smallQueue("refuse"));
      const subscriber = await mqttAt(t, core[0], { filters: [topic] });
      const counter = await mqttAt(t, edge, { name: "refuse-counter" });
      await cut(edge);

      const codes = [];
      for (let number = 0; number < 40; number++) codes.push(await send(counter, topic, large(number)).then(() => 0, (error) => error.code));
      const accepted = codes.indexOf(0x97);
      assert.ok(accepted >= 28 && accepted <= 33, `the codes are ${codes}`);
      assert.deepEqual(codes, [...Array(accepted).fill(0), ...Array(40 - accepted).fill(0x97)]);
      assert.equal(await (await coapDevice(t, edge, "refuse-meter")).post(topic, "over CoAP"), "5.03");
      assert.deepEqual([await counted(edge, "refused"), await counted(edge, "dropped")], [41 - accepted, 0]);
      await send(counter, "hall/refuse", "other topics still work");
      const older = await mqttAt(t, edge, { name: "refuse-older", protocolVersion: 4 });
      const closed = new Promise((resolve) => older.connection.once("close", () => resolve("closed")));
      assert.equal(await Promise.race([closed, send(older, topic, "MQTT 3.1.1").then(() => "acknowledged", () => closed)]), "closed");

      edge.line.mend();
      await hasSentAll(edge);
      await until("room in the queue", () => send(counter, topic, "last").then(() => true), [edge]);
      const arrived = await payloadsOf(subscriber, topic, accepted + 1, [edge]);
      assert.deepEqual(arrived.map((payload) => payload.trim()), [...numbers(0, accepted), "last"]);
    });

    add('a full queue with when_full = "drop" loses its oldest messages, and counts them', async (t) => {
      const topic = "plant/drop/count";
      const edge = await startPlant(t, core, "drop", smallQueue("drop"));
      const subscriber = await mqttAt(t, core[0], { filters: [topic] });
      const counter = await mqttAt(t, edge, { name: "drop-counter" });
      await cut(edge);

      for (let number = 0; number < 80; number++) await send(counter, topic, large(number));
      await until("a queue within its limit", async () => (await metric(edge, "tickwire_edge_queue_fill_ratio")) <= 1, [edge]);
      edge.line.mend();
      await until("the newest message", () => subscriber.received.at(-1)?.payload === large(79), [edge]);

      const dropped = await counted(edge, "dropped");
      assert.ok(dropped >= 48 && dropped <= 60, `${dropped} were dropped`);
      assert.deepEqual(subscriber.received.map(({ payload }) => payload.trim()), numbers(dropped, 80));
      assert.equal(await counted(edge, "refused"), 0);
    });

    await Promise.all(tests);
    const repeats = await Promise.all(core.map((node) => metric(node, "tickwire_site_messages_total", { outcome: "repeated" })));
    assert.ok(repeats.some((count) => count > 0), "no test has caused a repeat");
  });

  test("a site keeps its queue until all nodes of the core have started", async (t) => {
    const topic = "plant/early/count";
    const core = await startCore(t, 3, OPERATOR + keyOf("early"), { mqtt: true, args: ["--set", "cluster.expect=3", "--set", "cluster.join_timeout=1s"] });
    const edge = await startPlant(t, core, "early");
    const counter = await mqttAt(t, edge, { name: "early-counter" });
    await Promise.all(core.map((node) => node.down("SIGKILL")));
    await sendAll(counter, topic, numbers(0, 100));
    await core[0].up();
    await until("a refused link", () => core[0].log.includes("waits for the other nodes"), [core[0], edge]);
    await core[1].up();
    const subscriber = await mqttAt(t, core[1], { filters: [topic] });
    await core[2].up();
    await assertArrivedOnce(edge, counter, subscriber, topic, numbers(0, 100));
  });

  test("messages of sites with 40 ms and 500 ms arrive once and in order across a rolling restart of the core", async (t) => {
    const core = await startCoreFor(t, "roll40", "roll500");
    // Its session moves with it from node to node. Only QoS 2 makes such a move free of repeats.
    const servers = core.map((node) => ({ host: "127.0.0.1", port: node.mqtt }));
    const subscriber = await mqttAt(t, core[0], { servers, clean: false, reconnectPeriod: 50 });
    await subscriber.connection.subscribeAsync("plant/#", { qos: 2 });

    const sites = await Promise.all([40, 500].map(async (delay) => {
      const edge = await startPlant(t, core, `roll${delay}`, { delay });
      return { edge, topic: `plant/roll${delay}/count`, counter: await mqttAt(t, edge, { name: "counter" }), sent: [] };
    }));
    const timer = setInterval(() => {
      for (const { counter, topic, sent } of sites) sent.push(send(counter, topic, String(sent.length), { qos: 2 }));
    }, 50);
    t.after(() => clearInterval(timer));
    const isFlowing = () => Promise.all(sites.map(({ edge, topic, sent }) => payloadsOf(subscriber, topic, sent.length + 1, [edge])));

    for (const node of core) {
      await isFlowing();
      await node.restart();
      await formCluster(core);
    }
    await isFlowing();
    clearInterval(timer);
    for (const { edge, counter, topic, sent } of sites) {
      await Promise.all(sent);
      await assertArrivedOnce(edge, counter, subscriber, topic, numbers(0, sent.length));
    }
  });
});
