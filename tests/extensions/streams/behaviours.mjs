// The behaviour of feeds and sinks with every broker. Each function is one test, and creates its own topics.
import assert from "node:assert/strict";
import { PUBLISH_KEY, TICKWIRE, describe, eventually, feedsOf, metric, rewind, run, startNode, startNodes, until } from "../../support/js/harness.mjs";
import { receiver } from "./receiver.mjs";
import { FILES, PASSWORD, protectedConnection } from "./secrets.mjs";

const SYMBOLS = ["EURUSD", "GBPUSD", "USDJPY", "BTCUSDT", "ETHUSDT", "AAPL"];

export const openConnection = (broker) => `kind = "${broker.kind}"\nservers = ["${broker.server}"]`;
export const tickLog = (data) => `[tick_log]\npath = "${data}/ticks"\nwhen_full = "wait"\n`;

/** Quotes whose bids count from `first` to `last`. */
export function quotes(first, last) {
  return Array.from({ length: last - first + 1 }, (_, index) => {
    const symbol = SYMBOLS[(first + index) % SYMBOLS.length];
    return { key: symbol, id: `quote-${first + index}`, value: JSON.stringify({ symbol, bid: String(first + index), ask: "1000000" }) };
  });
}

/** Waits until the node has the newest of these quotes for each symbol. */
export async function expectNewest(node, messages) {
  const expected = Object.fromEntries(messages.map(({ key, value }) => [key, JSON.parse(value).bid]));
  await eventually(async () => {
    const { quotes } = await (await fetch(node.url("/v1/quotes"))).json();
    assert.deepEqual(Object.fromEntries(quotes.map(({ symbol, bid }) => [symbol, bid])), expected);
    return true;
  }, { what: "the newest quotes", within: 60_000, detail: () => node.log });
}

const bidsOf = (values) => values.map((value) => Number(JSON.parse(value).bid));
const ascending = (a, b) => a - b;

/** Runs the Rust test that all clients of brokers share. */
export async function keepsContract(broker, topic, ...options) {
  const TICKWIRE_CONTRACT = `${broker.kind} ${broker.server} ${topic} ${await broker.create(topic, ...options)}`;
  const command = "cargo test $(tests/features) --package tickwire-connectors --test contract --quiet broker_keeps_the_contract";
  const { stdout } = await run("bash", ["-c", command], { env: { ...process.env, TICKWIRE_CONTRACT } });
  assert.match(stdout, /ok\. 1 passed/);
}

export async function passesQuotesOn(t, broker) {
  await broker.create("in");
  const out = await broker.create("out");
  const dead = await broker.create("dead");
  const node = await startNode(t, (data) => `${tickLog(data)}
[[feed]]
${openConnection(broker)}
topics = ["in"]
start = "oldest"
ack = "logged"
dead_letters = "${dead}"

[[sink]]
${openConnection(broker)}
topic = "${out}"`);
  const bad = [{ key: "EURUSD", value: "no JSON" }, { key: "EURUSD", value: '{"bid":"x"}' }];
  await broker.send("in", [...quotes(1, 50), ...bad, ...quotes(51, 99), { key: "AAPL", value: '{"bid":"100"}' }]);
  assert.deepEqual(await broker.read("dead", 2), bad.map(({ value }) => value));
  assert.equal((await broker.read("out", 100)).map((row) => JSON.parse(row)).find(({ bid }) => bid === "100").symbol, "AAPL", "the key replaces a missing symbol");
  await run(TICKWIRE, ["check", "--url", node.url(), "--admin", `http://127.0.0.1:${node.admin}`, "--key", PUBLISH_KEY]);

  assert.equal(await node.down(), 0);
  await broker.send("in", quotes(101, 200));
  await node.up();
  const rows = await eventually(async () => {
    const all = (await broker.read("out", 200)).filter((row) => SYMBOLS.includes(JSON.parse(row).symbol));
    return all.length >= 200 && all;
  });
  for (const symbol of SYMBOLS) {
    const bids = bidsOf(rows.filter((row) => JSON.parse(row).symbol === symbol));
    assert.deepEqual(bids, bids.toSorted(ascending), `the order of ${symbol}`);
  }
  assert.deepEqual(bidsOf(rows).sort(ascending), bidsOf(quotes(1, 200).map(({ value }) => value)), "a drain repeats nothing");
  assert.equal((await broker.read("dead", 2)).length, 2);
}

/** @param {string[]} variants each is added to the settings of one more feed that must work */
export async function usesTlsAndPasswords(t, broker, variants = []) {
  const out = await broker.create("private-out");
  const refused = { password: { password: FILES.wrongPassword }, authority: { ca: FILES.otherCa }, rights: { username: "visitor" } };
  for (const name of ["good", ...Object.keys(refused), ...variants.map((_, index) => `variant-${index}`)]) await broker.create(name);
  const feed = (name, connection, more = "") => `[[feed]]\nname = "${name}"\ntopics = ["${name}"]\nstart = "oldest"\n${more}\n${connection}\n`;
  const sink = (name, connection) => `[[sink]]\nname = "${name}"\ntopic = "${out}"\n${connection}\n`;
  const node = await startNode(t, (data) => [
    tickLog(data),
    feed("good", protectedConnection(broker)),
    sink("good", protectedConnection(broker)),
    ...variants.map((variant, index) => feed(`variant-${index}`, protectedConnection(broker), variant)),
    ...Object.entries(refused).flatMap(([name, wrong]) => [feed, sink].map((entry) => entry(name, protectedConnection(broker, wrong)))),
  ].join("\n"));
  const isRefused = ({ name }) => name in refused;
  const waitFor = (what, check) => eventually(async () => check(await describe(node)), { what, within: 40_000, detail: () => node.log });
  await waitFor("the feeds with the right secrets read", ({ feeds }) => feeds.every((feed) => isRefused(feed) || feed.state === "reading"));
  await broker.send("good", quotes(1, 20));
  assert.equal((await broker.read("private-out", 20)).length, 20);
  const { feeds, sinks } = await waitFor("the others are refused", (status) => {
    const hasReasons = status.feeds.filter(isRefused).every(({ last_error }) => last_error);
    return hasReasons && status.sinks.filter(isRefused).every(({ last_error }) => last_error?.code === "sink_denied") && status;
  });
  const reasons = Object.fromEntries(feeds.map(({ name, last_error }) => [name, last_error]));
  assert.match(reasons.password, /authentication|authorization violation|ACCESS.REFUSED/i);
  assert.match(reasons.authority, /UnknownIssuer/);
  assert.match(reasons.rights, /authorization|permissions violation|ACCESS.REFUSED/i);
  assert.deepEqual(sinks.filter(isRefused).map(({ rows }) => rows), [0, 0, 0]);
  const { stdout: settings } = await run(TICKWIRE, ["config", "print", "-c", node.config]);
  assert.ok(![node.log, settings, JSON.stringify([feeds, sinks])].some((text) => text.includes(PASSWORD)));
}

/** @param {[string, ...unknown[]][]} topics the arguments of `create` for each topic that the feed reads */
export async function survivesOutageAndCrash(t, broker, topics) {
  for (const topic of topics) await broker.create(...topic);
  const names = topics.map(([name]) => name);
  const send = (messages) => Promise.all(names.map((name, index) => {
    return broker.send(name, messages.filter(({ key }) => SYMBOLS.indexOf(key) % names.length === index));
  }));
  await send(quotes(1, 60));
  await broker.kill();
  const nodes = await startNodes(t, 3, `[[feed]]\n${openConnection(broker)}\ntopics = ${JSON.stringify(names)}\nstart = "oldest"`);
  await eventually(async () => {
    const [{ state, last_error }] = await feedsOf(nodes[0]);
    return state === "connecting" && last_error.includes(broker.server);
  }, { what: "the status names the broker" });

  await broker.up();
  await expectNewest(nodes[0], quotes(1, 60));
  const reader = await busiestReader(nodes);
  await reader.down("SIGKILL");
  await send(quotes(61, 120));
  const others = nodes.filter((node) => node !== reader);
  await expectNewest(others[0], quotes(61, 120));
  const partitions = topics.reduce((sum, [, count]) => sum + (Number(count) || 1), 0);
  await eventually(async () => (await partitionsRead(others)) === partitions, { what: "each partition has one reader" });
}

/** A node that reads a topic from its newest record on, and sends the rows to `db`. `expect` waits for exactly these further bids. */
export async function startRelay(t, broker, topic, sink = "") {
  const db = await (await receiver(t)).up();
  const node = await startNode(t, (data) => `${tickLog(data)}[[feed]]\n${openConnection(broker)}\ntopics = ["${topic}"]
[[sink]]\nkind = "http"\nevery = "20ms"\nurl = "${db.url}"\n${sink}`);
  await eventually(() => node.log.includes("feed reads a partition"), { within: 60_000, detail: () => node.log });
  let seen = 0;
  const expect = async (messages) => {
    await eventually(() => db.accepted.length >= seen + messages.length, { what: "the rows", within: 60_000, detail: () => node.log });
    assert.deepEqual(bidsOf(db.accepted.slice(seen)).sort(ascending), bidsOf(messages.map(({ value }) => value)));
    seen += messages.length;
  };
  return { node, db, expect };
}

export async function readsReplacedTopicAndRewinds(t, broker) {
  await broker.create("replaced");
  const { node, db, expect } = await startRelay(t, broker, "replaced");
  await broker.send("replaced", quotes(1, 20));
  await expect(quotes(1, 20));
  await node.down();
  await broker.remove("replaced");
  await broker.create("replaced");
  await broker.send("replaced", quotes(21, 70));
  await node.up();
  await expect(quotes(21, 70));
  await expectNewest(node, quotes(21, 70));
  assert.equal(await metric(node, "tickwire_feed_replaced_total"), 1);
  await eventually(() => rewind(node, "feed", broker.kind, "oldest"));
  await expect(quotes(21, 70));
  await broker.remove("replaced");
  await broker.create("replaced");
  await broker.send("replaced", quotes(71, 150));
  await expect(quotes(71, 150));
  assert.equal(new Set(db.rows().map(({ publisher, pseq }) => `${publisher}/${pseq}`)).size, 150, "each record has one identity");
}

export async function partitionsRead(nodes) {
  const counts = await Promise.all(nodes.map((node) => metric(node, "tickwire_feed_partitions")));
  return counts.reduce((sum, count) => sum + count);
}

/** The node with the most partitions, once all nodes have reached the broker. */
export function busiestReader(nodes) {
  return eventually(async () => {
    const feeds = await Promise.all(nodes.map(async (node) => (await feedsOf(node))[0]));
    const counts = feeds.map(({ partitions }) => partitions.length);
    const isSettled = feeds.every(({ state }) => state === "reading" || state === "standby") && Math.max(...counts) > 0;
    return isSettled && nodes[counts.indexOf(Math.max(...counts))];
  }, { what: "all nodes have reached the broker", within: 40_000, detail: () => nodes[0].log });
}

/** `topic` has room for a part of the rows. `read` makes room, and returns this many rows in the order in which they were stored. */
export async function keepsOrderWhenFull(t, broker, topic, read) {
  const node = await startNode(t, (data) => `${tickLog(data)}[[sink]]\n${openConnection(broker)}\ntopic = "${topic}"`);
  // A short row can fit where a long one did not.
  const quoteOf = (_, index) => ({ symbol: index % 4 ? "BUSY" : "QUIET", bid: index + 1, id: String(index).padEnd(index % 3 ? 0 : 120, "x") });
  const sent = Array.from({ length: 300 }, quoteOf);
  await node.publish(...sent);
  await until("a full broker", () => /sink_unavailable/.test(node.log), [node]);
  const stored = (await read(sent.length)).map((row) => JSON.parse(row));
  for (const symbol of ["BUSY", "QUIET"]) {
    const bids = (rows) => rows.filter((row) => row.symbol === symbol).map(({ bid }) => Number(bid));
    assert.deepEqual(bids(stored), bids(sent));
  }
}
