// Feeds and sinks with a real NATS server.
import assert from "node:assert/strict";
import { test } from "node:test";
import { eventually } from "../clients/eventually.mjs";
import { expectNewest, keepsContract, openConnection, passesQuotesOn, quotes, survivesOutageAndCrash, usesTlsAndPasswords } from "./behaviours.mjs";
import { Nats } from "./nats.mjs";
import { feedsOf, metric, startNode } from "./nodes.mjs";

const nats = await Nats.start();

test("the client of NATS keeps the contract", (t) => keepsContract(t, nats, "contract"));
test("quotes pass from NATS to NATS, and bad records go to the dead letters", (t) => passesQuotesOn(t, nats));
test("NATS is reached with TLS and a password, and wrong ones are reported", async (t) => usesTlsAndPasswords(t, await Nats.start(true)));
test("nodes wait for NATS, and the stream of a killed node moves", (t) => survivesOutageAndCrash(t, nats, [["moving"]]));

test("a feed continues after a restart of NATS, and reads a stream that was created again from its start", async (t) => {
  await nats.create("again");
  await nats.send("again", quotes(1, 30));
  const node = await startNode(t, () => `[[feed]]\n${openConnection(nats)}\ntopics = ["again"]\nstart = "oldest"`);
  await eventually(async () => (await feedsOf(node))[0].partitions[0].committed === 31, { what: "the commit", detail: () => node.log });
  await nats.kill();
  await nats.up();
  await nats.send("again", quotes(31, 36));
  await expectNewest(node, quotes(31, 36));
  await eventually(async () => (await metric(node, "tickwire_feed_quotes_total")) === 36, { what: "no quote is read twice" });
  await nats.streams.delete("again");
  await nats.create("again");
  await nats.send("again", quotes(37, 42));
  await expectNewest(node, quotes(37, 42));
});

test("a work queue of NATS is refused", async (t) => {
  await nats.create("work", { retention: "workqueue" });
  const node = await startNode(t, () => `[[feed]]\n${openConnection(nats)}\ntopics = ["work"]`);
  assert.match(await eventually(async () => (await feedsOf(node))[0].last_error), /retention `limits`/);
});
