// Three nodes send to ClickHouse's engine while symbols move. Then the statements of docs/analytics.md run there and in DuckDB.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { PYTHON, TICKWIRE, eventually, metric, rewind, run, startNode, startNodes, temporaryFolder } from "../../support/js/harness.mjs";
import { openConnection, tickLog } from "./behaviours.mjs";
import { startClickHouse } from "./clickhouse.mjs";
import { Nats } from "./nats.mjs";

const PAGE = readFileSync(new URL("../../../docs/analytics.md", import.meta.url), "utf8");
const START_US = Date.parse("2026-03-04T14:30:00Z") * 1000;
const SYMBOLS = Array.from({ length: 30 }, (_, index) => `S${index}`);
const LONGEST = "123456789012345678.123456789012345678";
const AWKWARD = 'a"b\\\n, =é';

/** The blocks of one language in a section of the page. */
function blocks(section, language) {
  const text = PAGE.split(/^## /m).find((part) => part.startsWith(section));
  return [...text.matchAll(new RegExp(`\`\`\`${language}\\n([^]*?)\`\`\``, "g"))].map((match) => match[1]).join("\n");
}

const statements = (section) => blocks(section, "sql").replace(/^--.*\n/gm, "").split(";").map((sql) => sql.trim()).filter(Boolean);
const at = (seconds) => START_US + seconds * 1e6;
const trade = (id, seconds, last, size, more) => ({ symbol: "BTCUSDT", trade: id, ts: at(seconds), last, last_size: size, ...more });

const BEFORE_MOVE = [
  { symbol: "BTCUSDT", ts: at(0), bid: "99", ask: "101" },
  trade("a", 1, "101", "1"),
  trade("b", 2, "500", "1"),
  trade("c", 3, "700", "9"),
  { symbol: "BTCUSDT", ts: at(10), bid: "98", ask: "102" },
  { symbol: "BTCUSDT", ts: at(11), last: "100" },
];
const AFTER_MOVE = [
  trade("b", 20, "97", "3", { action: "correct" }),
  trade("c", 21, undefined, undefined, { action: "cancel" }),
  { symbol: "BTCUSDT", ts: at(60), bid: "199", ask: "201" },
  trade(AWKWARD, 61, "202", "2"),
  { symbol: "ES=F^&/.:", bid: LONGEST, publisher: AWKWARD, pseq: 7 },
];

/** The results of the three queries, without their minutes. */
const EXPECTED = [
  [{ spread_bp: 300 }, { spread_bp: 100 }],
  [{ volume: 4, vwap: 98 }, { volume: 2, vwap: 202 }],
  [{ trade: "a", from_mid: 1 }, { trade: "b", from_mid: -3 }, { trade: AWKWARD, from_mid: 2 }],
];
const withoutMinutes = (results) => JSON.parse(JSON.stringify(results, (key, value) => (key === "minute" ? undefined : value)));

/** Exports the logs of the nodes, and returns the results of the queries among the statements. */
async function askDuckDb(nodes, sql) {
  const cwd = temporaryFolder();
  await run(TICKWIRE, ["export", ...nodes.map((node) => `${node.data}/ticks`), "--to", cwd]);
  const script = `import duckdb, json, sys
results = [duckdb.sql(sql).to_arrow_table().to_pylist() if sql.startswith("SELECT") else duckdb.execute(sql) for sql in sys.argv[1:]]
print(json.dumps([result for result in results if isinstance(result, list)], default=str))`;
  return JSON.parse((await run(PYTHON, ["-c", script, ...sql], { cwd })).stdout);
}

test("the tables have each row once after a move and an outage, and the queries of the page work", async (t) => {
  const clickhouse = await startClickHouse(t);
  for (const sql of statements("ClickHouse").filter((sql) => sql.startsWith("CREATE"))) await clickhouse.query(sql);
  // Repeats must stay visible.
  await clickhouse.query("SYSTEM STOP MERGES quotes");
  const sinks = blocks("ClickHouse", "toml").replaceAll("http://clickhouse:8123", clickhouse.url);
  const nodes = await startNodes(t, 3, (data) => `[tick_log]\npath = "${data}/ticks"\n${sinks}`);
  const detail = () => nodes.map((node) => node.log).join("\n");
  let rounds = 0;
  const publishRound = (node) => node.publish(...SYMBOLS.map((symbol) => ({ symbol, bid: rounds + 1 }))).then(() => rounds++);
  const count = async (from) => Number((await clickhouse.query(`SELECT count() AS count FROM ${from}`))[0].count);

  await nodes[0].publish(...BEFORE_MOVE);
  await publishRound(nodes[0]);
  await eventually(async () => (await count("trades")) === 3, { what: "the first trades", detail });
  const sentTrades = async () => Promise.all(nodes.map((node) => metric(node, "tickwire_sink_rows_total", { sink: "trades" })));
  const owner = await eventually(async () => nodes[(await sentTrades()).indexOf(3)]);
  const other = nodes.find((node) => node !== owner);
  let isDrained = false;
  const drained = owner.down().then(() => { isDrained = true; });
  while (!isDrained && rounds < 100) await publishRound(other);
  await drained;
  assert.doesNotMatch(owner.log, /has not sent/);
  await eventually(async () => (await count("quotes")) === 3 + rounds * SYMBOLS.length, { what: "the quotes of the move", detail });

  await clickhouse.kill();
  await other.publish(...AFTER_MOVE);
  await publishRound(other);
  await eventually(() => /sink_unavailable/.test(other.log), { what: "the outage is noticed", detail });
  await clickhouse.up();
  const total = 5 + rounds * SYMBOLS.length;
  await eventually(async () => (await count("quotes FINAL")) === total && (await count("trades FINAL")) === 6, { what: "all rows", within: 60_000, detail });

  await t.test("each symbol has its quotes once, in the order of their stamps", async () => {
    assert.equal(await count("quotes"), total);
    const ordered = "arrayMap(it -> toInt32(it.3), arraySort(groupArray((epoch_us, seq, bid))))";
    const rows = await clickhouse.query(`SELECT ${ordered} AS bids FROM quotes WHERE symbol LIKE 'S%' GROUP BY symbol`);
    assert.deepEqual(rows, SYMBOLS.map(() => ({ bids: Array.from({ length: rounds }, (_, round) => round + 1) })));
  });

  await t.test("texts and digits arrive as they were sent", async () => {
    const rows = await clickhouse.query("SELECT symbol, toString(bid) AS bid, publisher FROM quotes WHERE pseq = 7");
    assert.deepEqual(rows, [{ symbol: "ES=F^&/.:", bid: LONGEST, publisher: AWKWARD }]);
  });

  await t.test("bars are whole after the move, and follow corrections", async () => {
    const sql = "SELECT series, toFloat64(close) AS close, toInt32(count) AS count, volume FROM bars FINAL WHERE symbol = 'BTCUSDT' ORDER BY series, start";
    // The quote with only a last price repeats the mid price.
    const expected = [["mid", 100, 3, 0], ["mid", 200, 1, 0], ["trade", 97, 2, 4], ["trade", 202, 1, 2]];
    await eventually(async () => assert.deepEqual((await clickhouse.query(sql)).map(Object.values), expected) ?? true, { within: 60_000 });
  });

  await t.test("ClickHouse", async () => {
    const queries = statements("ClickHouse").filter((sql) => sql.startsWith("SELECT"));
    assert.deepEqual(withoutMinutes(await Promise.all(queries.map(clickhouse.query))), EXPECTED);
  });

  await t.test("DuckDB", async () => {
    assert.deepEqual(withoutMinutes(await askDuckDb(nodes, statements("DuckDB"))), EXPECTED);
  });
});

test("the same tables count each quote and trade once, from brokers and from other publishers", async (t) => {
  const clickhouse = await startClickHouse(t);
  for (const sql of statements("ClickHouse").filter((sql) => sql.startsWith("CREATE"))) await clickhouse.query(sql);
  const nats = await Nats.start();
  await nats.create("in");
  const records = (symbol) => [1, 2, 3].flatMap((bid) => [{ symbol, bid, ts: at(0) }, trade(bid, 0, "1", "1", { symbol })]);
  const twice = { symbol: "A", bid: 4, ts: at(1), id: "sent-twice" };
  const correction = trade(1, 5, "1", "10", { symbol: "A", action: "correct" });
  await nats.send("in", [...records("A"), twice, twice, correction, correction].map((record) => ({ key: "A", value: JSON.stringify(record) })));
  const sinks = blocks("ClickHouse", "toml").replaceAll("http://clickhouse:8123", clickhouse.url);
  const node = await startNode(t, (data) => `${tickLog(data)}${sinks}\n[[feed]]\n${openConnection(nats)}\ntopics = ["in"]\nstart = "oldest"`);
  await node.publish(...records("B"));
  await eventually(async () => (await metric(node, "tickwire_tick_log_ticks_total")) === 16);
  await rewind(node, "feed", "nats", "oldest");
  await eventually(async () => (await metric(node, "tickwire_tick_log_ticks_total")) === 26);
  await node.down();
  const sums = (quotes) => `SELECT (SELECT sum(bid) FROM ${quotes})::INT AS bids, (SELECT sum(size) FROM valid_trades)::INT AS volume`;
  assert.deepEqual(await clickhouse.query(sums("quotes FINAL")), [{ bids: 16, volume: 15 }]);
  assert.deepEqual((await askDuckDb([node], [...statements("DuckDB"), sums("quotes")])).at(-1), [{ bids: 16, volume: 15 }]);
});

test("a row that breaks a constraint of ClickHouse is set aside, and the others arrive", async (t) => {
  const clickhouse = await startClickHouse(t);
  await clickhouse.query("CREATE TABLE small (bid Float64, CONSTRAINT is_small CHECK bid < 10) ENGINE = Memory");
  const sink = `[[sink]]\nkind = "http"\nurl = "${clickhouse.url}/?query=INSERT INTO small FORMAT JSONEachRow"`;
  const node = await startNode(t, (data) => `[tick_log]\npath = "${data}/ticks"\n${sink}`);
  await node.publish(...[1, 50, 2].map((bid) => ({ symbol: "A", bid })));
  await eventually(async () => (await metric(node, "tickwire_sink_refused_rows_total")) === 1, { what: "the refused row", detail: () => node.log });
  assert.deepEqual(await clickhouse.query("SELECT bid FROM small ORDER BY bid"), [{ bid: 1 }, { bid: 2 }]);
});
