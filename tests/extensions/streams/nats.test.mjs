// Feeds and sinks with a real NATS server.
import assert from "node:assert/strict";
import { cpSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { test } from "node:test";
import { eventually, feedsOf, metric, rewind, same, startNode, temporaryFolder } from "../../support/js/harness.mjs";
import {
  expectNewest, keepsContract, keepsOrderWhenFull, openConnection, passesQuotesOn, quotes, readsReplacedTopicAndRewinds, startRelay,
  survivesOutageAndCrash, tickLog, usesTlsAndPasswords,
} from "./behaviours.mjs";
import { readsBooks } from "./books.mjs";
import { Nats, creds } from "./nats.mjs";

const nats = await Nats.start();

test("the client of NATS keeps the contract", () => keepsContract(nats, "contract"));
test("quotes pass from NATS to NATS, and bad records go to the dead letters", (t) => passesQuotesOn(t, nats));
test("book records come from NATS, and only malformed ones are dead letters", (t) => readsBooks(t, nats));
test("NATS is reached with TLS and a password, and wrong ones are reported", async (t) => usesTlsAndPasswords(t, await Nats.start(true)));
test("nodes wait for NATS, and the stream of a killed node moves", (t) => survivesOutageAndCrash(t, nats, [["moving"]]));

test("a feed continues after a restart of NATS, and reads a stream that was created again from its start", async (t) => {
  await nats.create("again");
  await nats.send("again", quotes(1, 30));
  const node = await startNode(t, `[[feed]]\n${openConnection(nats)}\ntopics = ["again"]\nstart = "oldest"`);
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
  const node = await startNode(t, `[[feed]]\n${openConnection(nats)}\ntopics = ["work"]`);
  assert.match(await eventually(async () => (await feedsOf(node))[0].last_error), /retention `limits`/);
});

test("messages that NATS removes while a slow feed reads are counted", async (t) => {
  await nats.create("short");
  await nats.send("short", quotes(1, 3_000));
  const node = await startNode(t, `[[feed]]\n${openConnection(nats)}\ntopics = ["short"]\nstart = "oldest"\nrate = 1`);
  await eventually(async () => (await metric(node, "tickwire_feed_quotes_total")) > 0, { what: "the first quote", detail: () => node.log });
  await nats.streams.purge("short", { keep: 6 });
  writeFileSync(node.config, readFileSync(node.config, "utf8").replace("rate = 1", ""));
  node.process.kill("SIGHUP");
  await expectNewest(node, quotes(2_995, 3_000));
  const counts = () => Promise.all(["quotes", "expired"].map((name) => metric(node, `tickwire_feed_${name}_total`)));
  await eventually(() => counts().then(([read, expired]) => expired > 0 && read + expired === 3_000), { what: "each message is read or counted" });
});

test("a stream of NATS that was created again is read from its start, and again after a rewind", (t) => readsReplacedTopicAndRewinds(t, nats));

test("new messages are read once after NATS was restored from a copy", async (t) => {
  const own = await Nats.start();
  const copy = temporaryFolder();
  await own.create("restored");
  const { node, db, expect } = await startRelay(t, own, "restored");
  const pass = (messages) => own.send("restored", messages).then(() => expect(messages));
  await pass(quotes(1, 10));
  cpSync(own.daemon.folder, copy, { recursive: true });
  await pass(quotes(11, 50));
  await own.kill();
  rmSync(own.daemon.folder, { recursive: true });
  cpSync(copy, own.daemon.folder, { recursive: true });
  await own.up();
  await pass(quotes(51, 80));
  await expectNewest(node, quotes(51, 80));
  assert.equal(new Set(db.rows().map(({ publisher, pseq }) => `${publisher}/${pseq}`)).size, 80);
  assert.equal(await metric(node, "tickwire_feed_replaced_total"), 1);
});

test("a feed and a sink log in with a creds file that was replaced, and a filter leaves records out", async (t) => {
  const own = await Nats.startWithOperator();
  const file = `${temporaryFolder()}/user.creds`;
  writeFileSync(file, creds());
  await own.create("in");
  const out = await own.create("out");
  await own.send("in", [{ key: "A", value: '{"e":"depthUpdate"}' }, ...quotes(1, 6)]);
  const connection = `${openConnection(own)}\ncreds_file = "${file}"`;
  const node = await startNode(t, (data) => `${tickLog(data)}[[sink]]\n${connection}\ntopic = "${out}"
[[feed]]\n${connection}\ntopics = ["in"]\nstart = "oldest"\nfilter = { symbol = "*USDT|AAPL" }`);
  await eventually(async () => /authorization violation/.test((await feedsOf(node))[0].last_error), { detail: () => node.log });
  writeFileSync(file, creds(own.account));
  assert.deepEqual((await own.read("out", 3)).map((row) => JSON.parse(row).symbol).sort(), ["AAPL", "BTCUSDT", "ETHUSDT"]);
  await same("the filtered records", () => metric(node, "tickwire_feed_filtered_total"), 4, [node]);
  assert.equal(await metric(node, "tickwire_feed_dead_letters_total"), 0);
});

test("a sink of bars continues after the rows that a full stream has taken", async (t) => {
  const topic = await nats.create("bounded", { max_msgs: 50, discard: "new" });
  const node = await startNode(t, `[[sink]]\n${openConnection(nats)}\ntopic = "${topic}"\nwhat = "bars"\nevery = "20ms"`);
  const bids = Array.from({ length: 120 }, (_, index) => index + 1);
  await node.publish(...bids.map((bid) => ({ symbol: "A", bid, ask: bid, ts: 1_700_000_000 + 60 * bid })));
  await eventually(() => /sink_unavailable/.test(node.log));
  await nats.streams.update("bounded", { max_msgs: -1 });
  await eventually(async () => (await metric(node, "tickwire_sink_rows_total")) >= 120);
  assert.deepEqual((await nats.read("bounded", 120)).map((row) => Number(JSON.parse(row).close)), bids);
});

test("a sink keeps the order of each symbol while a stream is full", async (t) => {
  const topic = await nats.create("ordered", { discard: "new" });
  // NATS can exceed its limit by a few bytes, and then removes its oldest messages.
  const padding = Array(600).fill({ key: "padding", value: "" });
  await nats.send("ordered", padding);
  const makeRoom = async () => {
    const { state } = await nats.streams.info("ordered");
    await nats.streams.update("ordered", { max_bytes: state.bytes + 5_000 });
    return state.last_seq - padding.length;
  };
  await makeRoom();
  await keepsOrderWhenFull(t, nats, topic, async (count) => {
    await eventually(async () => (await makeRoom()) >= count, { what: "all rows", within: 60_000 });
    const read = async (_, index) => (await nats.streams.getMessage("ordered", { seq: padding.length + index + 1 })).string();
    return Promise.all(Array.from({ length: count }, read));
  });
});

test("a point of the line protocol has the time of its quote, and a repeat has the same time and key", async (t) => {
  await nats.create("points");
  const { node, db } = await startRelay(t, nats, "points", 'format = "line"\ntime = "ts"');
  await nats.send("points", Array.from({ length: 100 }, () => ({ key: "A", value: '{"bid":1,"ts":1700000000123}' })));
  await eventually(() => db.accepted.length === 100);
  await rewind(node, "feed", "nats", "oldest");
  await eventually(() => db.accepted.length === 200);
  for (const identity of [/key=\S+/, / 1700000000123\d{6}$/]) assert.equal(new Set(db.accepted.map((line) => line.match(identity)[0])).size, 100);
});
