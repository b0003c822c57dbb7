// Values and messages that have waited: for the line, for a slow subscriber, for a device, or for the other nodes.
import assert from "node:assert/strict";
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { OPERATOR, OPERATOR_KEY } from "../../support/js/devices.mjs";
import { hasUplinks, joinPatiently, siteKey, startCore } from "../../support/js/edge.mjs";
import { get, metric, until } from "../../support/js/harness.mjs";
import { connect } from "../../support/js/phoenix.mjs";
import { coapDevice, command, cut, hasSentAll, mqttAt, payloadsOf, send, startPlant } from "../../support/js/plant.mjs";
import { SERVER, patchState } from "../../support/js/protocols.mjs";

const KEYS = OPERATOR + siteKey("paris", { allow: ["ticker:*", "state:*"], publish: ["plant/*", "device/*"], devices: ["paris-*"] });
const PRICES = `[market]\nstale_after = "1h"\n${OPERATOR}${siteKey("paris", { allow: ["ticker:*", "state:*"] })}`;

/** What happens to a message of an MQTT 3.1.1 device: "acknowledged" or "closed". */
async function sendWithOldVersion(t, edge, name, payload) {
  const device = await mqttAt(t, edge, { name, protocolVersion: 4 });
  const closed = new Promise((resolve) => device.connection.once("close", () => resolve("closed")));
  return Promise.race([closed, send(device, `device/${name}/heat`, payload).then(() => "acknowledged", () => closed)]);
}

describe("waiting", { concurrency: 4 }, () => {
  test("slow subscribers on two nodes get a whole backlog, and its retained message replaces no newer one", async (t) => {
    const core = await startCore(t, 3, `${KEYS}[mqtt]\nsession_bytes = "32KiB"\n`, { mqtt: true });
    const edge = await startPlant(t, [core[0]], "paris");
    const readers = await Promise.all([core[0], core[2]].map((node) => mqttAt(t, node, { filters: ["plant/count"], properties: { receiveMaximum: 5 } })));
    for (const { connection } of readers) connection.handleMessage = (_packet, done) => setTimeout(done, 1);
    const device = await mqttAt(t, edge);
    const office = await mqttAt(t, core[1]);
    await send(office, "plant/kept/level", "older", { retain: true });
    edge.line.cut();
    await sleep(1_000);
    await send(device, "plant/kept/mode", "older", { retain: true });
    await hasUplinks(edge, 0);
    await send(office, "plant/kept/mode", "newer", { retain: true });
    await send(device, "plant/kept/level", "newer", { retain: true });
    const backlog = Array.from({ length: 800 }, (_, number) => String(number).padEnd(800));
    await Promise.all(backlog.map((payload) => send(device, "plant/count", payload)));
    edge.line.mend();
    await hasSentAll(edge);

    await t.test("the backlog", async () => {
      for (const reader of readers) {
        await until("the last message", () => reader.received.at(-1)?.payload === backlog.at(-1), core);
        assert.deepEqual(reader.received.map(({ payload }) => Number(payload)), backlog.map(Number));
      }
    });
    await t.test("the retained messages", async (t) => {
      const late = await mqttAt(t, core[2], { filters: ["plant/kept/#"] });
      for (const topic of ["plant/kept/mode", "plant/kept/level"]) assert.deepEqual(await payloadsOf(late, topic, 1), ["newer"], topic);
    });
  });

  test("a slow subscriber gets a whole burst from a publisher that does not wait", async (t) => {
    const [node] = await startCore(t, 1, OPERATOR, { mqtt: true });
    const reader = await mqttAt(t, node, { filters: ["burst"] });
    reader.connection.handleMessage = (_packet, done) => setTimeout(done, 1);
    const writer = await mqttAt(t, node);
    await Promise.all(Array.from({ length: 2_500 }, (_, number) => send(writer, "burst", String(number).padEnd(800))));
    await until("the last message", () => Number(reader.received.at(-1)?.payload) === 2_499, [node]);
    assert.equal(reader.received.length, 2_500);
  });

  test("a cut marks prices for MQTT, CoAP and UDF, and states", async (t) => {
    const [core] = await startCore(t, 1, PRICES);
    await core.publish({ symbol: "EURUSD", bid: "1.1", ask: "1.2" });
    await patchState(core, SERVER, "state:board", { put: { open: true } });
    const edge = await startPlant(t, [core], "paris");
    const board = await joinPatiently(connect(t, edge), "state:board");
    const display = await mqttAt(t, edge, { filters: ["ticker/EURUSD"] });
    await payloadsOf(display, "ticker/EURUSD", 1);
    const meter = await coapDevice(t, edge, "meter");
    const observed = await meter.observe("ticker/EURUSD");
    const firstOverMqtt = async () => (await payloadsOf(await mqttAt(t, edge, { filters: ["ticker/EURUSD"] }), "ticker/EURUSD", 1))[0];
    const read = async () => [
      JSON.parse(await firstOverMqtt()), JSON.parse(await meter.get("ticker/EURUSD")), (await get(edge, "/udf/quotes?symbols=EURUSD")).d[0].v, await get(edge, "/v1/state/board"),
    ].map(({ status }) => status);
    const areTold = (expected) => until(`all subscribers have ${expected}`, () => {
      const quotes = [display.received, observed.all].map((all) => JSON.parse(all.at(-1).payload));
      return quotes.every(({ bid, status }) => bid === "1.1" && status === expected) && board.of("status").at(-1)?.state === expected;
    }, [edge]);

    await cut(edge);
    assert.deepEqual(await read(), Array(4).fill("stale"));
    await areTold("stale");
    edge.line.mend();
    await areTold("ok");
    assert.deepEqual(await read(), Array(4).fill(undefined));
  });

  test("a site keeps its last price when the core returns without it, but not when the core removes it", async (t) => {
    const [core] = await startCore(t, 1, PRICES);
    const edge = await startPlant(t, [core], "paris", { edge: 'follow = ["ticker:*"]' });
    const shows = async (symbol, bid) => {
      await core.publish({ symbol, bid, ask: "9" });
      await until(`${symbol} at ${bid}`, () => get(edge, `/v1/quotes/${symbol}`).then((quote) => quote.bid === bid && quote.status === "ok"), [edge]);
    };
    await shows("EURUSD", "1");
    await core.restart();
    await shows("GBPUSD", "2");
    const { bid, status } = await get(edge, "/v1/quotes/EURUSD");
    assert.deepEqual([bid, status], ["1", "stale"]);
    await shows("EURUSD", "3");
    await fetch(core.url("/v1/quotes/EURUSD"), { method: "DELETE", headers: { "x-api-key": OPERATOR_KEY } });
    await until("the removal", async () => (await fetch(edge.url("/v1/quotes/EURUSD"))).status === 404, [edge]);
  });

  test("a site knows the limits of its key without the line, and the core checks them again", async (t) => {
    const [core] = await startCore(t, 1, `${KEYS}[mqtt]\npacket_bytes = "4KiB"\n`, { mqtt: true });
    const edge = await startPlant(t, [core], "paris", { settings: '[mqtt]\npacket_bytes = "4MiB"\n' });
    await t.test("a message that can never cross the line is not acknowledged", async (t) => {
      assert.equal(await sendWithOldVersion(t, edge, "paris-1", "x".repeat(3 << 20)), "closed");
      assert.equal(await metric(edge, "tickwire_mqtt_dropped_total", { reason: "refused" }), 1);
    });
    assert.equal(await sendWithOldVersion(t, edge, "stranger", "1"), "closed");
    await until("the saved limits", () => existsSync(join(edge.path, "limits")), [edge]);
    await core.down();
    await edge.restart();
    assert.equal(await sendWithOldVersion(t, edge, "stranger", "1"), "closed");
    const device = await mqttAt(t, edge, { name: "paris-1" });
    await assert.rejects(send(device, "plant/image", "x".repeat(5_000)), { code: 0x97 });

    for (const topic of ["device/paris-1/heat", "plant/heat"]) await send(device, topic, "2");
    writeFileSync(core.config, readFileSync(core.config, "utf8").replace("paris-*", "other-*").replace("plant/*", "other/*"));
    await core.up();
    await until("two refusals", async () => (await metric(edge, "tickwire_edge_messages_total", { outcome: "refused_by_core" })) === 2, [edge]);
  });

  test("a CoAP device does not get a lost command again after its deadline", async (t) => {
    const edge = await startPlant(t, await startCore(t, 1, KEYS, { mqtt: true }), "paris");
    const { udp, observe } = await coapDevice(t, edge, "paris-valve");
    await observe("device/paris-valve/commands/#");
    assert.equal((await command(edge, "paris-valve", "before")).status, "delivered");
    udp.isSilent = true;
    const request = { method: "POST", headers: { "x-api-key": OPERATOR_KEY }, body: "late" };
    assert.equal((await fetch(edge.url("/v1/devices/paris-valve/commands?deadline=500ms"), request)).status, 504);
    await udp.ping();
    udp.isSilent = false;
    const seen = udp.messages.all.length;
    assert.equal((await command(edge, "paris-valve", "after")).status, "delivered");
    assert.deepEqual(udp.messages.all.slice(seen).filter(({ payload }) => payload === "late"), []);
  });

  test("a join to a room waits until its node has found the others", async (t) => {
    const rooms = '[[channel]]\npattern = "room:*"\nkind = "room"\nhistory = 10\n';
    const core = await startCore(t, 2, rooms, { args: ["--set", "cluster.expect=2", "--set", "cluster.join_timeout=1s"] });
    const member = await joinPatiently(connect(t, core[0]), "room:lobby");
    await core[0].broadcast("room:lobby", "new_msg", { text: "old" });
    await until("the message", () => member.of("new_msg").length === 1, core);
    await core[1].down();
    core[0].process.kill("SIGSTOP");
    let joining;
    try {
      await core[1].up();
      joining = joinPatiently(connect(t, core[1]), "room:lobby");
      await sleep(500);
    } finally {
      core[0].process.kill("SIGCONT");
    }
    const room = await joining;
    assert.deepEqual([room.first.history.map(({ payload }) => payload.text), room.of("new_msg")], [["old"], []]);
  });

  test("a link with a long heartbeat is silent, and stays", async (t) => {
    const core = await startCore(t, 1, KEYS);
    const edge = await startPlant(t, core, "paris", { edge: 'heartbeat = "1m"' });
    let last = {};
    await until("six seconds without a byte", () => {
      const bytes = edge.line.bytes.toCore + edge.line.bytes.toSite;
      if (bytes !== last.bytes) last = { bytes, at: Date.now() };
      return Date.now() - last.at > 6_000;
    }, [edge]);
    assert.deepEqual([await metric(edge, "tickwire_edge_cuts_total"), await metric(core[0], "tickwire_site_links")], [0, 1]);
  });
});
