// A site that has no rules yet, a core node that is full, and a message that needs several parts.
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { OPERATOR } from "../../support/js/devices.mjs";
import { OPERATOR_KEY, joinPatiently, openLine, siteKey, startCore, startEdge } from "../../support/js/edge.mjs";
import { metric, readiness, until } from "../../support/js/harness.mjs";
import { connect } from "../../support/js/phoenix.mjs";
import { CREDENTIALS, hasSentAll, mqttAt, payloadsOf, send, startPlant } from "../../support/js/plant.mjs";

const KEYS = OPERATOR + siteKey("paris", { allow: ["ticker:*"], publish: ["plant/paris/*"] });

describe("shortages", { concurrency: 2 }, () => {
  test("a site takes no message until it has the rules of the core", async (t) => {
    const core = await startCore(t, 1, KEYS, { mqtt: true });
    const office = await mqttAt(t, core[0], { filters: ["plant/#"] });
    const line = await openLine(t, core);
    line.cut();
    const edge = await startEdge(t, line, { settings: CREDENTIALS + OPERATOR_KEY, isRefused: true });
    await until("the start", () => edge.log.includes('"message":"ready"'), [edge]);
    await assert.rejects(send(await mqttAt(t, edge, { name: "oven" }), "plant/paris/heat", 1), /Not authorized/);
    line.mend();
    await until("the rules", async () => (await readiness(edge)).isReady && edge.log.includes("the rules of the core cluster apply"), [edge]);
    await send(await mqttAt(t, edge, { name: "oven" }), "plant/paris/heat", 2);
    assert.deepEqual(await payloadsOf(office, "plant/paris/heat", 1, [edge]), ["2"]);
  });

  test("a full node of the core does not stop the queue", async (t) => {
    const core = await startCore(t, 2, (index) => KEYS + (index ? "[mqtt]\nqueued_messages = 1000\nsession_messages = 1000\n" : ""), { mqtt: true });
    const edge = await startPlant(t, [core[0]], "paris");
    const away = await mqttAt(t, core[1], { filters: ["other/#"], clean: false, properties: { sessionExpiryInterval: 3600 } });
    away.connection.end(true);
    const office = await mqttAt(t, core[0], { filters: ["plant/#"] });
    await mqttAt(t, core[1], { filters: ["plant/#"] });
    const filler = await mqttAt(t, core[1]);
    await until("a full node", async () => {
      const results = await Promise.allSettled(Array.from({ length: 250 }, () => send(filler, "other/a", "x")));
      return results.every(({ status }) => status === "rejected");
    }, core);

    await send(await mqttAt(t, edge), "plant/paris/heat", 1);
    await until("a refusal", async () => (await metric(edge, "tickwire_edge_messages_total", { outcome: "refused_by_core" })) === 1, [edge]);
    const copies = await payloadsOf(office, "plant/paris/heat", 1, core);
    assert.ok(copies.length <= 4, `${copies.length} copies`);
  });

  test("a large message reaches the core whole", async (t) => {
    const core = await startCore(t, 1, KEYS, { mqtt: true });
    const edge = await startPlant(t, core, "paris");
    const office = await mqttAt(t, core[0], { filters: ["plant/#"] });
    const image = "0123456789".repeat(30_000);
    await send(await mqttAt(t, edge), "plant/paris/image", image);
    await hasSentAll(edge);
    assert.deepEqual(await payloadsOf(office, "plant/paris/image", 1, core), [image]);
  });

  test("the key of a site that publishes leaves the topics of trades to the clients", async (t) => {
    const core = await startCore(t, 1, KEYS);
    await core[0].publish({ symbol: "EURUSD", bid: "1.1", ask: "1.2" });
    const edge = await startPlant(t, core, "paris");
    for (const node of [core[0], edge]) {
      const trades = await joinPatiently(connect(t, node), "trades:EURUSD");
      assert.deepEqual(trades.joins[0].trades, []);
    }
  });
});
