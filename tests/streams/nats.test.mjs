// Feeds and sinks with a real NATS server.
import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { test } from "node:test";
import { eventually } from "../clients/eventually.mjs";
import { expectNewest, keepsContract, openConnection, passesQuotesOn, quotes, survivesOutageAndCrash, usesTlsAndPasswords } from "./behaviours.mjs";
import { Nats } from "./nats.mjs";
import { feedsOf, metric, startNode } from "./nodes.mjs";

const nats = await Nats.start();

test("the client of NATS keeps the contract", () => keepsContract(nats, "contract"));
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

test("messages that NATS removes while a slow feed reads are counted", async (t) => {
  await nats.create("short");
  await nats.send("short", quotes(1, 3_000));
  const node = await startNode(t, () => `[[feed]]\n${openConnection(nats)}\ntopics = ["short"]\nstart = "oldest"\nrate = 1`);
  await eventually(async () => (await metric(node, "tickwire_feed_quotes_total")) > 0, { what: "the first quote", detail: () => node.log });
  await nats.streams.purge("short", { keep: 6 });
  writeFileSync(node.config, readFileSync(node.config, "utf8").replace("rate = 1", ""));
  node.process.kill("SIGHUP");
  await expectNewest(node, quotes(2_995, 3_000));
  const counts = () => Promise.all(["quotes", "expired"].map((name) => metric(node, `tickwire_feed_${name}_total`)));
  await eventually(() => counts().then(([read, expired]) => expired > 0 && read + expired === 3_000), { what: "each message is read or counted" });
});
