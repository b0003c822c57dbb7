// Feeds and sinks with a real Kafka broker.
import assert from "node:assert/strict";
import { test } from "node:test";
import { eventually } from "../clients/eventually.mjs";
import { expectNewest, keepsContract, openConnection, passesQuotesOn, quotes, survivesOutageAndCrash, usesTlsAndPasswords } from "./behaviours.mjs";
import { losesNothingInCrashes } from "./crashes.mjs";
import { Kafka } from "./kafka.mjs";
import { metric, startNode } from "./nodes.mjs";

const kafka = await Kafka.start();
const MECHANISMS = ['mechanism = "scram-sha-256"', 'mechanism = "scram-sha-512"'];

test("the client of Kafka keeps the contract", () => keepsContract(kafka, "contract"));
test("quotes pass from Kafka to Kafka, and bad records go to the dead letters", (t) => passesQuotesOn(t, kafka));
test("Kafka is reached with TLS and a password, and wrong ones are reported", (t) => usesTlsAndPasswords(t, kafka, MECHANISMS));

test("aborted transactions are not read, and leave no lag", async (t) => {
  await kafka.create("transactions");
  const producer = kafka.client.producer({ transactionalId: "tests", idempotent: true, maxInFlightRequests: 1 });
  await producer.connect();
  t.after(() => producer.disconnect());
  for (const [messages, end] of [[quotes(1, 6), "commit"], [quotes(7, 12), "abort"]]) {
    const transaction = await producer.transaction();
    await transaction.send({ topic: "transactions", messages });
    await transaction[end]();
  }
  const node = await startNode(t, () => `[[feed]]\n${openConnection(kafka)}\ntopics = ["transactions"]\nstart = "oldest"`);
  await eventually(async () => (await kafka.committed("transactions", "tickwire")) > 0, { what: "a commit", detail: () => node.log });
  await expectNewest(node, quotes(1, 6));
  assert.equal(await metric(node, "tickwire_feed_quotes_total"), 6);
  await eventually(async () => (await metric(node, "tickwire_feed_lag_records")) === 0, { what: "no lag" });
});

test("nodes wait for Kafka, and the partitions of a killed node move", (t) => survivesOutageAndCrash(t, kafka, [["moving", 6]]));
test("ClickHouse has each quote of Kafka once after a node, the broker and ClickHouse were killed", (t) => losesNothingInCrashes(t, kafka));
