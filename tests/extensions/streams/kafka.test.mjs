// Feeds and sinks with a real Kafka broker.
import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { test } from "node:test";
import kafkajs from "kafkajs";
import { eventually, metric, startNode, temporaryFolder } from "../../support/js/harness.mjs";
import {
  expectNewest, keepsContract, openConnection, passesQuotesOn, quotes, readsReplacedTopicAndRewinds, startRelay, survivesOutageAndCrash, tickLog,
  usesTlsAndPasswords,
} from "./behaviours.mjs";
import { readsBooks } from "./books.mjs";
import { losesNothingInCrashes } from "./crashes.mjs";
import { Kafka } from "./kafka.mjs";
import { receiver } from "./receiver.mjs";
import { FILES, PASSWORD, protectedConnection } from "./secrets.mjs";

const kafka = await Kafka.start();
const MECHANISMS = ['mechanism = "scram-sha-256"', 'mechanism = "scram-sha-512"'];

test("the client of Kafka keeps the contract", () => keepsContract(kafka, "contract"));
test("quotes pass from Kafka to Kafka, and bad records go to the dead letters", (t) => passesQuotesOn(t, kafka));
test("book records come from Kafka, and only malformed ones are dead letters", (t) => readsBooks(t, kafka));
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
  const node = await startNode(t, `[[feed]]\n${openConnection(kafka)}\ntopics = ["transactions"]\nstart = "oldest"`);
  await eventually(async () => (await kafka.committed("transactions", "tickwire")) > 0, { what: "a commit", detail: () => node.log });
  await expectNewest(node, quotes(1, 6));
  assert.equal(await metric(node, "tickwire_feed_quotes_total"), 6);
  await eventually(async () => (await metric(node, "tickwire_feed_lag_records")) === 0, { what: "no lag" });
});

test("a topic of Kafka that was created again is read from its start, and again after a rewind", (t) => readsReplacedTopicAndRewinds(t, kafka));

test("a running feed follows a reset of its group's offsets", async (t) => {
  await kafka.create("reset");
  const { node, db, expect } = await startRelay(t, kafka, "reset");
  await kafka.send("reset", quotes(1, 10));
  await expect(quotes(1, 10));
  await eventually(async () => (await kafka.committed("reset", "tickwire")) === 10);
  await kafka.admin.setOffsets({ groupId: "tickwire", topic: "reset", partitions: [{ partition: 0, offset: "5" }] });
  await kafka.send("reset", quotes(11, 11));
  const repeated = () => db.bids().slice(10).filter((bid) => bid <= 10);
  await eventually(() => repeated().length >= 5, { within: 60_000, detail: () => node.log });
  assert.deepEqual(repeated().sort((a, b) => a - b), [6, 7, 8, 9, 10]);
});

test("tokens of OAuth come from a provider or a file, and a sink can send without LZ4", async (t) => {
  const part = (json) => Buffer.from(JSON.stringify(json)).toString("base64url");
  const token = `${part({ alg: "none" })}.${part({ sub: "tickwire", exp: Math.floor(Date.now() / 1_000) + 600 })}.`;
  const provider = await (await receiver(t, { cert: readFileSync(FILES.server.cert), key: readFileSync(FILES.server.key) })).up();
  const isKnown = ({ headers }) => headers.authorization === `Basic ${btoa(`client:${PASSWORD}`)}`;
  provider.answer = (request) => (isKnown(request) ? [200, JSON.stringify({ access_token: token, expires_in: 600 })] : [401]);
  const file = `${temporaryFolder()}/token`;
  writeFileSync(file, `${token}\n`);
  await kafka.create("oauth-in");
  await kafka.create("oauth-out", 1, "producer");
  await kafka.send("oauth-in", quotes(1, 6));
  const connection = `${protectedConnection(kafka, { username: "client" })}\nmechanism = "oauthbearer"`;
  const node = await startNode(t, (data) => `${tickLog(data)}
[[feed]]\n${connection}\ntopics = ["oauth-in"]\nstart = "oldest"\ntoken_url = "${provider.url}/token"\nscope = "kafka"\nextensions = { pool = "a" }
[[sink]]\n${connection.replace(/username.*\n.*/, `token_file = "${file}"`)}\ntopic = "oauth-out"\ncompression = "none"`);
  await expectNewest(node, quotes(1, 6));
  assert.equal((await kafka.read("oauth-out", 6)).length, 6);
  assert.ok(!node.log.includes(token) && !node.log.includes(PASSWORD));
});

test("a connected feed opens further partitions with a replaced password", async (t) => {
  const password = `${temporaryFolder()}/password`;
  writeFileSync(password, PASSWORD);
  await kafka.create("before");
  await kafka.send("before", quotes(1, 6));
  const node = await startNode(t, `[[feed]]\n${protectedConnection(kafka, { password })}\n${MECHANISMS[0]}\ntopics = ["before", "after"]\nstart = "oldest"`);
  await expectNewest(node, quotes(1, 6));
  writeFileSync(password, "the-next-password");
  await kafka.setPassword("the-next-password");
  await kafka.create("after");
  await kafka.send("after", quotes(7, 12));
  await expectNewest(node, quotes(7, 12));
});

test("a compressed backlog is unpacked in small parts", { skip: process.platform !== "linux" }, async (t) => {
  await kafka.create("packed", 1, "producer");
  // 100 MB in less than one fetch of the largest size.
  const headers = { padding: " ".repeat(50_000) };
  for (let first = 1; first < 2_000; first += 40) {
    const messages = quotes(first, first + 39).map((message) => ({ ...message, headers }));
    await kafka.producer.send({ topic: "packed", messages, compression: kafkajs.CompressionTypes.GZIP });
  }
  const node = await startNode(t, `[[feed]]\n${openConnection(kafka)}\ntopics = ["packed"]\nstart = "oldest"`);
  await expectNewest(node, quotes(1_995, 2_000));
  const status = readFileSync(`/proc/${node.process.pid}/status`, "utf8");
  const mib = (name) => Number(status.match(new RegExp(`${name}:\\s*(\\d+)`))[1]) >> 10;
  const peak = mib("VmHWM") - mib("RssFile");
  t.diagnostic(`at most ${peak} MiB`);
  assert.ok(peak < 90, `${peak} MiB`);
});

test("nodes wait for Kafka, and the partitions of a killed node move", (t) => survivesOutageAndCrash(t, kafka, [["moving", 6]]));
test("ClickHouse has each quote of Kafka once after a node, the broker and ClickHouse were killed", (t) => losesNothingInCrashes(t, kafka));
