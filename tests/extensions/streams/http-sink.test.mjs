// An HTTP sink of a real node, with a receiver that fails on command.
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { readFileSync, readdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import {
  PUBLISH_KEY, TICKWIRE, eventually, fetchAdmin, formCluster, metric, observeRows, requestReload, restartAll, rewind, run, startNode, startNodes, temporaryFolder,
} from "../../support/js/harness.mjs";
import { receiver } from "./receiver.mjs";
import { FILES } from "./secrets.mjs";

const sink = (settings) => `[[sink]]\nkind = "http"\nevery = "20ms"\n${settings}\n`;
const withLog = (sinks, more = "") => (data) => `[tick_log]\npath = "${data}/ticks"\n${more}\n${sinks}`;
const range = (from, to) => Array.from({ length: to - from + 1 }, (_, index) => from + index);
const publish = (node, bids) => node.publish(...bids.map((bid) => ({ symbol: "EURUSD", bid })));
const logs = (node, pattern) => eventually(() => pattern.test(node.log), { what: `the log has ${pattern}`, detail: () => node.log });
const cluster = async (node) => (await fetchAdmin(node, "/cluster")).text();
const check = (node) => run(TICKWIRE, ["check", "--read-only", "--url", node.url(), "--admin", `http://127.0.0.1:${node.admin}`, "--key", PUBLISH_KEY]);

/** Waits until the first sink's status fits, and returns it. A sink can pause for 10 s after each failure. */
function until(node, fits) {
  return eventually(async () => JSON.parse(await cluster(node)).sinks.slice(0, 1).find(fits), { what: String(fits), within: 60_000, detail: () => node.log });
}

/** The present size of the tick log. Its metric shows only the size after the last retention. */
async function logBytes(node) {
  return (await observeRows(node, "streams")).find((row) => row.stream === "log").bytes;
}

async function reload(node, change) {
  const before = await metric(node, "tickwire_config_reloads_total", { outcome: "ok" });
  requestReload(node, change);
  await eventually(async () => (await metric(node, "tickwire_config_reloads_total", { outcome: "ok" })) > before, { detail: () => node.log });
}

test("rows outlast a receiver that is down or answers 500, 429 and 401, and no secret is shown", async (t) => {
  const db = await receiver(t);
  const secrets = temporaryFolder();
  writeFileSync(join(secrets, "url"), `${db.url}/write?password=url-s3cret&token={batch}\n`);
  writeFileSync(join(secrets, "headers"), "X-Key: old-s3cret\n");
  writeFileSync(join(secrets, "password"), "basic-s3cret\n");
  const files = `url_file = "${secrets}/url"\nheaders_file = "${secrets}/headers"\nusername = "ann"\npassword_file = "${secrets}/password"`;
  const node = await startNode(t, withLog(sink(files)));
  const basic = Buffer.from("ann:basic-s3cret").toString("base64");
  const echo = (request) => JSON.stringify([request.url, request.headers.authorization, request.headers["x-key"]]);
  let shown = "";
  const fails = async (state, message) => {
    await until(node, (status) => status.state === state && message.test(status.last_error.message));
    shown += await cluster(node);
  };
  await fails("retrying", /cannot connect to 127.0.0.1/);
  await assert.rejects(check(node), { code: 1, stderr: /the sink quotes does not work: cannot connect/ });
  await publish(node, [1, 2, 3]);
  await until(node, (status) => status.lag_ticks === 3);
  db.answer = (request) => [500, echo(request)];
  await db.up();
  // A reload ends the pause.
  await reload(node, String);
  await fails("retrying", /answered 500 Internal Server Error: .*password=\*\*\*/);
  await publish(node, [4]);
  const denied = (request) => (request.headers["x-key"] === "new-s3cret" ? [200] : [401, echo(request)]);
  let limited;
  db.answer = (request) => {
    limited = request;
    db.answer = denied;
    return [429, "", { "retry-after": "1" }];
  };
  await fails("blocked", /answered 401/);
  assert.ok(db.requests[db.requests.indexOf(limited) + 1].at - limited.at >= 990, "Retry-After is respected");
  await eventually(async () => (await metric(node, "tickwire_sink_blocked")) === 1 && (await metric(node, "tickwire_sink_lag_ticks")) === 4);
  const failed = [...db.requests];
  writeFileSync(join(secrets, "headers"), "X-Key: new-s3cret\n");
  await reload(node, String);
  await until(node, (status) => status.state === "ok" && status.lag_ticks === 0);

  assert.deepEqual(db.bids(), [1, 2, 3, 4]);
  assert.equal(new Set(failed.map((request) => request.url + request.lines)).size, 1, "each attempt has the same rows and token");
  assert.equal(failed[0].url, `/write?password=url-s3cret&token=${failed[0].headers["idempotency-key"]}`);
  assert.equal(failed[0].headers.authorization, `Basic ${basic}`);
  assert.match((await check(node)).stdout, /ok {2}sink +quotes reaches its receiver/);
  assert.match(node.log, /sink_unavailable[^]*sink_denied[^]*sink works again/);
  shown += node.log + (await (await fetch(`http://127.0.0.1:${node.admin}/metrics`)).text());
  shown += (await run(TICKWIRE, ["config", "print", "-c", node.config])).stdout;
  assert.doesNotMatch(shown, new RegExp(`s3cret|${basic}`));
});

test("a wrong schema stops the sink, and single refused rows go to a file", async (t) => {
  const db = await (await receiver(t)).up();
  db.answer = () => [400, "no such column"];
  const node = await startNode(t, withLog(sink(`url = "${db.url}"\nformat = "line"\ntable = "fx"`)));
  await publish(node, range(1, 40));
  const blocked = await until(node, (status) => status.state === "blocked");
  assert.deepEqual([blocked.last_error.code, blocked.refused, blocked.cursor], ["all_rows_refused", 0, 0]);

  const repaired = ({ lines }) => (lines.some((line) => /bid=(1|17),/.test(line)) ? [422, "bad price"] : [lines.length > 10 ? 413 : 204]);
  // A repair in the middle of a batch would change the order of its rows.
  db.answer = ({ lines }) => {
    if (lines.length === 40) db.answer = repaired;
    return [400, "no such column"];
  };
  await until(node, (status) => status.lag_ticks === 0);
  const bid = (line) => Number(line.match(/^fx,symbol=EURUSD bid=(\d+),/)[1]);
  assert.deepEqual(db.accepted.map(bid), [...range(2, 16), ...range(18, 40)]);
  const refused = readFileSync(join(node.data, "ticks/refused/quotes.ndjson"), "utf8").trim().split("\n").map((line) => JSON.parse(line));
  assert.deepEqual(refused.map(({ row }) => bid(row)), [1, 17]);
  assert.match(refused[1].error, /422.*bad price/);
  assert.equal(await metric(node, "tickwire_sink_refused_rows_total", { sink: "quotes" }), 2);
  assert.match(node.log, /a refused row of EURUSD is kept in/);
});

test("a kill repeats the batch on its way, a drain keeps unsent rows, and a damaged cursor loses none", async (t) => {
  const db = await (await receiver(t)).up();
  const node = await startNode(t, withLog(sink(`url = "${db.url}/?token={batch}"`)));
  await publish(node, [1]);
  await until(node, (status) => status.cursor === 1);
  db.answer = () => undefined;
  await publish(node, [2, 3]);
  const open = await eventually(() => db.requests[1]);
  await publish(node, [4]);
  await until(node, (status) => status.lag_ticks === 3);
  await node.down("SIGKILL");
  node.args.push("--set", "drain.deadline=10s");
  db.answer = () => [200];
  await node.up();
  await until(node, (status) => status.cursor === 4);
  assert.deepEqual([db.requests[2].url, db.requests[2].lines], [open.url, open.lines]);
  assert.deepEqual(db.bids(), [1, 2, 3, 4]);

  db.answer = () => [503];
  await publish(node, [5, 6]);
  assert.equal(await node.down(), 0);
  await logs(node, /has not sent everything.*unsent_ticks\W+2/);
  db.answer = () => [200];
  await node.up();
  await publish(node, [7]);
  assert.equal(await node.down(), 0);
  await logs(node, /sink has sent everything/);
  assert.deepEqual(db.bids(), range(1, 7));

  const ticks = join(node.data, "ticks");
  writeFileSync(join(ticks, readdirSync(ticks, { recursive: true }).find((name) => name.endsWith("quotes.cursor"))), "damaged");
  await node.up();
  await until(node, (status) => status.rows === 7);
  assert.match(node.log, /quotes.cursor is damaged/);
  assert.deepEqual(db.bids(), [...range(1, 7), ...range(1, 7)]);
});

test("ticks that the retention has removed are reported, and the others arrive", async (t) => {
  const db = await (await receiver(t)).up();
  db.answer = () => [503];
  const node = await startNode(t, withLog(sink(`url = "${db.url}"`), 'bytes = "1MiB"'));
  await publish(node, [1]);
  await eventually(() => db.requests.length > 0);
  let total = 1;
  // Random ids cannot be compressed.
  const quote = () => ({ symbol: "EURUSD", bid: ++total, id: randomBytes(96).toString("base64") });
  while (total < 20_000) {
    await node.publish(...Array.from({ length: 2_000 }, quote));
    await until(node, (status) => status.lag_ticks === total);
  }
  // The retention runs once a second. It must not remove further segments while the sink reads them.
  await eventually(async () => (await metric(node, "tickwire_tick_log_segments_removed_total", { limit: "bytes" })) > 1);
  await eventually(async () => (await logBytes(node)) <= 1 << 20);
  db.answer = () => [200];
  await reload(node, String);
  const { lost } = await until(node, (status) => status.lag_ticks === 0);
  assert.ok(lost > 0 && lost < total - 1, `${lost} of ${total}`);
  assert.deepEqual(db.bids(), [1, ...range(lost + 2, total)]);
  assert.equal(await metric(node, "tickwire_sink_lost_total", { cause: "expired" }), lost);
  assert.match(node.log, /rows were gone before the sink could send them/);
});

test("a reload adds, changes and removes a sink", async (t) => {
  const db = await (await receiver(t)).up();
  const node = await startNode(t, withLog(""));
  const settings = sink(`url = "${db.url}/first"`);
  await publish(node, [1]);
  await reload(node, (toml) => toml + settings);
  await until(node, (status) => status.cursor === 1);
  db.answer = ({ url }) => [url === "/first" ? 404 : 200];
  await publish(node, [2]);
  await until(node, (status) => status.last_error?.code === "sink_misconfigured");
  await eventually(async () => (await metric(node, "tickwire_sink_blocked")) === 1);
  await reload(node, (toml) => toml.replace(settings, ""));
  await logs(node, /sink was removed.*unsent_ticks\W+1/);
  assert.equal(await metric(node, "tickwire_sink_blocked"), 0);
  await reload(node, (toml) => toml + settings);
  await until(node, (status) => status.state === "blocked");
  await reload(node, (toml) => toml.replace("/first", "/second"));
  await until(node, (status) => status.cursor === 2);
  assert.deepEqual(db.bids(), [1, 2]);
});

test("latest values need no tick log, and skip the values of an outage", async (t) => {
  const db = await (await receiver(t)).up();
  db.answer = () => [503];
  const node = await startNode(t, sink(`url = "${db.url}"\nwhat = "latest"\nsymbols = ["EUR*"]`));
  await node.publish({ symbol: "EURUSD", last: "1.50" }, { symbol: "GBPUSD", bid: "9" });
  await until(node, (status) => status.state === "retrying");
  await publish(node, [1, 2, 3]);
  db.answer = ({ lines }) => [JSON.parse(lines[0]).seq === 4 ? 200 : 503];
  await until(node, (status) => status.rows > 0);
  const { symbol, bid, last } = JSON.parse(db.accepted[0]);
  assert.deepEqual([symbol, bid, last], ["EURUSD", "3", "1.50"]);
  assert.doesNotMatch(db.requests.flatMap(({ lines }) => lines).join(), /GBPUSD/);
});

test("with TLS, rows only go to a trusted receiver, which sees the node's certificate", async (t) => {
  const [ca, cert, key] = [FILES.ca, FILES.server.cert, FILES.server.key].map((file) => readFileSync(file));
  const db = await (await receiver(t, { ca, cert, key, requestCert: true })).up();
  const tls = `tls = { ca = "${FILES.otherCa}", cert = "${FILES.client.cert}", key = "${FILES.client.key}" }`;
  const node = await startNode(t, withLog(sink(`url = "${db.url}"\n${tls}`)));
  await publish(node, [1]);
  await until(node, (status) => /certificate/.test(status.last_error?.message));
  assert.deepEqual(db.requests, []);
  await reload(node, (toml) => toml.replace(FILES.otherCa, FILES.ca));
  await until(node, (status) => status.cursor === 1);
  assert.deepEqual(db.bids(), [1]);
});

test("wrong settings are explained without their secrets", async () => {
  const file = join(temporaryFolder(), "tickwire.toml");
  writeFileSync(file, sink(`url = "http://ann:s3cret@127.0.0.1/"`) + sink(`symbols = ["*USD"]`) + sink(`name = "../a"\nwhat = "bars"\nurl = "s3cret"`));
  const { code, stderr } = await run(TICKWIRE, ["config", "check", "-c", file]).catch((error) => error);
  assert.equal(code, 2);
  const problems = [/sink\[0\].url.*url_file/, /sink\[0\].what.*tick_log.path/, /sink\[1\].url.*is missing/, /sink\[1\].symbols/, /sink\[1\].name.*earlier/];
  for (const problem of [...problems, /sink\[2\].name.*not a valid name/, /sink\[2\].url.*not valid/]) assert.match(stderr, problem);
  assert.doesNotMatch(stderr, /s3cret/);
});

test("settings that cannot work are refused with their cause", async () => {
  const file = join(temporaryFolder(), "tickwire.toml");
  const broker = (entry, kind, keys) => `[[${entry}]]\nkind = "${kind}"\nservers = ["127.0.0.1:1"]\n${keys}\n`;
  const cases = [
    [sink(`name = "a"\nwhat = "latest"\nurl = "http://127.0.0.1/hook/q7ZkP2mXw9LbT4nVc8RyH3sD"`), /sink\[0\].url.*random token/],
    [sink(`name = "b"\nwhat = "latest"\ninterval = "5m"`), /sink\[1\].interval.*only applies with what = "bars"/],
    [sink(`name = "c"\nwhat = "bars"\ninterval = "1M"`), /sink\[2\].interval.*is not one of/],
    [broker("sink", "nats", `name = "d"\nwhat = "latest"\ntopic = "out.*"`), /sink\[3\].topic.*wildcard/],
    [broker("sink", "kafka", `name = "e"\nwhat = "latest"\ntopic = "q.{symbol}"`), /sink\[4\].topic.*not a topic of Kafka/],
    [broker("sink", "kafka", `what = "latest"\ntopic = "q"`) + broker("feed", "kafka", `topics = ["q"]`), /feed\[0\].topics.*topic of a \[\[sink/],
    [broker("feed", "nats", `topics = ["quotes.>"]`), /feed\[1\].topics.*is a subject/],
    [`[[feed]]\nkind = "rabbitmq"\nservers = ["amqp://127.0.0.1:1"]\ntopics = ["q"]\n`, /feed\[2\].servers.*leave out the scheme/],
  ];
  writeFileSync(file, cases.map(([toml]) => toml).join(""));
  const { stderr } = await run(TICKWIRE, ["config", "check", "-c", file]).catch((error) => error);
  for (const [, problem] of cases) assert.match(stderr, problem);
  assert.doesNotMatch(stderr, /q7ZkP2/);
});

test("a client that publishes under the name of a partition gets another name, and its repeats are dropped", async (t) => {
  const db = await (await receiver(t)).up();
  const node = await startNode(t, withLog(sink(`url = "${db.url}"`)));
  const publisher = "stream/0123456789abcdef";
  await node.publish(...[1, 1, 2].map((pseq) => ({ symbol: "EURUSD", bid: pseq, publisher, pseq })));
  await until(node, (status) => status.cursor >= 2);
  assert.deepEqual(db.accepted.map((line) => JSON.parse(line).publisher), [`client/${publisher}`, `client/${publisher}`]);
});

const withStore = (sinks) => (data) => `[store]\nkind = "embedded"\npath = "${data}/store"\n${sinks}`;
/** One record for each minute, from a midnight last week on. */
const minutes = (from, to, fields) => range(from, to).map((minute) => ({ symbol: "A", ts: WEEK_AGO + 60 * minute, ...fields(minute) }));
const WEEK_AGO = (Math.floor(Date.now() / 86_400_000) - 7) * 86_400;
const barsOf = (db, symbol) => new Set(db.rows().filter((row) => row.symbol === symbol).map(({ start }) => start)).size;

test("bars that leave the memory before they are sent come from the store, also after a rewind", async (t) => {
  const db = await (await receiver(t)).up();
  // Only a reload starts a round.
  const node = await startNode(t, withStore(sink(`url = "${db.url}"\nwhat = "bars"`).replace("20ms", "1h")));
  await formCluster([node]);
  await node.publish(...minutes(0, 0, () => ({ symbol: "KNOWN", bid: 1, ask: 2 })));
  const sent = (counts) => eventually(async () => {
    await reload(node, String);
    return assert.deepEqual(["KNOWN", "A", "TRADED"].map((symbol) => barsOf(db, symbol)), counts) ?? true;
  });
  await sent([1, 0, 0]);
  await node.publish(...minutes(1, 999, () => ({ symbol: "KNOWN", bid: 1, ask: 2 })));
  await node.publish(...minutes(0, 4_999, () => ({ bid: 1, ask: 2 })));
  await node.publish(...minutes(0, 1_999, (trade) => ({ symbol: "TRADED", trade, last: 1, last_size: 1 })));
  // The memory keeps bars until the second save. A slower node makes the test easier, and does not break it.
  await sleep(3_000);
  await sent([1_000, 5_000, 2_000]);
  assert.equal(await metric(node, "tickwire_sink_lost_total"), 0);
  db.accepted.length = 0;
  await rewind(node, "sink", "bars", new Date((WEEK_AGO + 6_000) * 1_000).toISOString());
  await sent([900, 4_900, 1_900]);
});

test("without a store, bars that leave the memory are counted, and the first bar after a restart has a gap", async (t) => {
  const db = await (await receiver(t)).up();
  const node = await startNode(t, sink(`url = "${db.url}"\nwhat = "bars"`));
  await until(node, ({ state }) => state === "ok");
  await node.publish(...minutes(0, 1_439, () => ({ bid: 1, ask: 2 })));
  await until(node, ({ lost }) => lost + barsOf(db, "A") >= 1_436 && lost <= 720);
  await restartAll([node], "SIGKILL");
  await node.publish(...minutes(0, 1, (trade) => ({ trade, last: 1, last_size: 10 })));
  const gaps = () => db.rows().filter(({ series }) => series === "trade").map(({ gap }) => gap);
  await eventually(() => gaps().length === 2);
  assert.deepEqual(gaps(), [true, false]);
});

test("a rewind moves the cursors of all nodes", async (t) => {
  const db = await (await receiver(t)).up();
  const [node] = await startNodes(t, 2, withLog(sink(`url = "${db.url}"`)));
  const arrive = async (bids) => {
    await eventually(() => db.accepted.length >= 20 * bids.length);
    assert.deepEqual(db.bids().sort(), bids.flatMap((bid) => Array(20).fill(bid)));
    return db.accepted.splice(0);
  };
  let second;
  for (const bid of [1, 2]) {
    await node.publish(...range(1, 20).map((number) => ({ symbol: `S${number}`, bid })));
    second = Math.min(...(await arrive([bid])).map((line) => JSON.parse(line).accepted_us));
  }
  assert.match((await rewind(node, "sink", "quotes", new Date(second / 1_000).toISOString())).stdout, /n1 +ok.*\nn2 +ok/);
  await arrive([2]);
  await rewind(node, "sink", "quotes", "oldest");
  await arrive([1, 2]);
  await assert.rejects(rewind(node, "sink", "other", "oldest"), { code: 1, stdout: /not_rewound.*no sink/ });
  await assert.rejects(rewind(node, "sink", "quotes", "100"), { stderr: /time zone/ });
});

test("points beyond the retention of InfluxDB are counted, and block nothing", async (t) => {
  const db = await (await receiver(t)).up();
  db.answer = ({ lines }) => [400, `{"error":"partial write: points beyond retention policy dropped=${lines.length}"}`];
  const node = await startNode(t, sink(`url = "${db.url}"\nwhat = "bars"\nformat = "line"`));
  await node.publish(...minutes(0, 149, () => ({ bid: 1, ask: 2 })));
  const { rows, last_error } = await until(node, ({ state, refused }) => state === "ok" && refused === 150);
  assert.equal(rows, 0);
  assert.match(last_error.message, /older than its retention/);
});
