// Feeds and sinks with a real RabbitMQ.
import assert from "node:assert/strict";
import { test } from "node:test";
import { eventually, feedsOf, metric, startNode } from "../../support/js/harness.mjs";
import {
  expectNewest, keepsContract, keepsOrderWhenFull, openConnection, passesQuotesOn, quotes, readsReplacedTopicAndRewinds, survivesOutageAndCrash,
  usesTlsAndPasswords,
} from "./behaviours.mjs";
import { readsBooks } from "./books.mjs";
import { RabbitMq } from "./rabbitmq.mjs";

const rabbit = await RabbitMq.start();

for (const type of ["stream", "classic", "quorum"]) {
  test(`the client of RabbitMQ keeps the contract with a ${type} queue`, () => keepsContract(rabbit, `contract-${type}`, type));
}
test("quotes pass from RabbitMQ to RabbitMQ, and bad records go to the dead letters", (t) => passesQuotesOn(t, rabbit));
test("book records come from RabbitMQ, and only malformed ones are dead letters", (t) => readsBooks(t, rabbit));
test("RabbitMQ is reached with TLS and a password, and wrong ones are reported", (t) => usesTlsAndPasswords(t, rabbit));
test("nodes wait for RabbitMQ, and the queues of a killed node move", (t) => {
  return survivesOutageAndCrash(t, rabbit, [["moving-stream", "stream"], ["moving-queue", "quorum"]]);
});

test("a stream of RabbitMQ reports its lag and its removed messages, and gives them a time", async (t) => {
  const limits = { "x-queue-type": "stream", "x-stream-max-segment-size-bytes": 20_000, "x-max-length-bytes": 60_000 };
  await rabbit.channel.assertQueue("short", { durable: true, arguments: limits });
  await rabbit.channel.bindQueue("short", "amq.topic", "short.*");
  const feed = `[[feed]]\n${openConnection(rabbit)}\ntopics = ["short"]\nstart = "oldest"\n`;
  const node = await startNode(t, feed);
  await rabbit.send("short", quotes(1, 6));
  await eventually(async () => (await feedsOf(node))[0].partitions[0].committed === 6, { what: "the commit", detail: () => node.log });
  assert.doesNotMatch(node.log, /without a time/);
  await node.down();
  for (let first = 7; first < 2_000; first += 100) await rabbit.send("short", quotes(first, first + 99));
  await node.up();
  await expectNewest(node, quotes(2_001, 2_006));
  const counts = () => Promise.all(["quotes", "expired"].map((name) => metric(node, `tickwire_feed_${name}_total`)));
  // The broker can use one offset of each segment for itself.
  const areAll = ([read, expired]) => expired > 0 && read + expired >= 2_000 && read + expired <= 2_050;
  await eventually(() => counts().then(areAll), { what: "each message is read or counted" });
  await eventually(async () => (await feedsOf(node))[0].partitions[0].lag_records === 0, { what: "no lag" });

  await rabbit.create("slow");
  for (const first of [1, 101]) await rabbit.send("slow", quotes(first, first + 99));
  const slow = await startNode(t, `${feed.replace("short", "slow")}rate = 1`);
  await eventually(async () => (await metric(slow, "tickwire_feed_lag_records")) > 0, { what: "a lag", detail: () => slow.log });
});

test("a sink continues after the rows that a full queue has taken", async (t) => {
  await rabbit.channel.assertQueue("bounded", { durable: true, arguments: { "x-max-length": 50, "x-overflow": "reject-publish" } });
  const node = await startNode(t, (data) => `[tick_log]\npath = "${data}/ticks"\n[[sink]]\n${openConnection(rabbit)}\ntopic = "bounded"`);
  await node.publish(...Array.from({ length: 200 }, (_, index) => ({ symbol: "A", bid: index + 1 })));
  await eventually(async () => (await metric(node, "tickwire_sink_rows_total")) === 50, { what: "a full queue", detail: () => node.log });
  const bids = [];
  await rabbit.channel.consume("bounded", ({ content }) => bids.push(Number(JSON.parse(content).bid)), { noAck: true });
  await eventually(() => new Set(bids).size === 200, { what: "all rows", within: 60_000, detail: () => node.log });
  assert.equal(bids.length, 200);
});

test("a sink keeps the order of each symbol while a queue is full", async (t) => {
  await rabbit.channel.assertQueue("ordered", { durable: true, arguments: { "x-max-length-bytes": 3_000, "x-overflow": "reject-publish" } });
  await keepsOrderWhenFull(t, rabbit, "ordered", async (count) => {
    const channel = await rabbit.client.createChannel();
    const rows = [];
    await channel.prefetch(1);
    await channel.consume("ordered", (message) => {
      rows.push(String(message.content));
      setTimeout(() => channel.ack(message), 2);
    });
    await eventually(() => rows.length >= count, { what: "all rows", within: 60_000 });
    return rows;
  });
});

test("a dead letter waits until a queue is bound to its routing key", async (t) => {
  await rabbit.create("faulty");
  await rabbit.send("faulty", [{ key: "A", value: "no JSON" }]);
  const node = await startNode(t, `[[feed]]\n${openConnection(rabbit)}\ntopics = ["faulty"]\nstart = "oldest"\ndead_letters = "amq.topic/unbound.{symbol}"`);
  await eventually(async () => (await feedsOf(node))[0].last_error?.includes("no queue is bound"), { what: "the cause", detail: () => node.log });
  await rabbit.create("unbound");
  assert.deepEqual(await rabbit.read("unbound", 1), ["no JSON"]);
});

test("a stream of RabbitMQ that was created again is read from its start, and again after a rewind", (t) => readsReplacedTopicAndRewinds(t, rabbit));

test("restarts of a blocked feed do not use up the delivery limit of later messages", async (t) => {
  await rabbit.channel.assertQueue("limited", { durable: true, arguments: { "x-queue-type": "quorum", "x-delivery-limit": 2 } });
  await rabbit.channel.bindQueue("limited", "amq.topic", "limited.*");
  // The second bad message blocks the feed after the queue has dropped the first one.
  const bad = { key: "A", value: "no JSON" };
  await rabbit.send("limited", [...quotes(1, 1), bad, bad, ...quotes(2, 301)]);
  const node = await startNode(t, `[[feed]]\n${openConnection(rabbit)}\ntopics = ["limited"]\ndead_letters = "amq.topic/letters.{symbol}"`);
  for (let restarts = 0; restarts < 3; restarts++) {
    await eventually(async () => (await feedsOf(node))[0].state === "blocked", { detail: () => node.log });
    await node.restart("SIGKILL");
  }
  await rabbit.create("letters");
  await eventually(async () => (await metric(node, "tickwire_feed_quotes_total")) === 300, { detail: () => node.log });
  assert.match(node.log, /x-delivery-limit/);
});
