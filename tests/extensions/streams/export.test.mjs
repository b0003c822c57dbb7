// The Parquet files of a tick log in three engines, and the replay of the log.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { PUBLISH_KEY, PYTHON, TICKWIRE, run, startNode, temporaryFolder } from "../../support/js/harness.mjs";
import { exportLogs, query, report } from "./exported.mjs";

const TS = 1_700_000_000_000_001;
const RECORDS = [
  { symbol: "EURUSD", bid: "1.08253", ask: "1.08260", bid_size: "1000000", ask_size: "0.5", ts: TS, id: 'é"\n' },
  { symbol: "AAPL", last: "190.10", last_size: "3", ts: TS, publisher: "feed", pseq: 7 },
  { symbol: "EURUSD", bid: "0", ask: "0", ts: TS + 1 },
  { symbol: "ES=F", last: "4500.25", last_size: "2", trade: "t1", side: "buy", ts: TS },
  { symbol: "ES=F", last: "4500.5", trade: "t1", action: "correct", effect: "volume" },
  { symbol: "ES=F", trade: "t1", action: "cancel" },
];
const QUOTES = [
  ["AAPL", TS, null, null, null, 190.1, 1, 7, null],
  ["EURUSD", TS, 1.08253, 1.0826, 0.5, null, 1, null, 'é"\n'],
  ["EURUSD", TS + 1, null, null, null, null, 2, null, null],
];
const TRADES = [
  ["ES=F", TS, "t1", 4500.25, 2, "buy", "all", "new", 1],
  ["ES=F", TS, "t1", 4500.5, 2, "buy", "volume", "correct", 2],
  ["ES=F", TS, "t1", 4500.5, 2, "buy", "volume", "cancel", 3],
];
const QUOTE_COLUMNS = "bid, ask, ask_size, last, seq, pseq, id";
const TRADE_COLUMNS = "trade, price, size, side, effect, action, seq";

const READ_WITH_ENGINES = `
import chdb, duckdb, json, pandas, sys
def rows(table, columns):
    files = f"{table}/*/*.parquet"
    frame = pandas.read_parquet(table)
    frame["ts"] = frame["ts"].astype("int64")
    clickhouse = f"SELECT symbol, toUnixTimestamp64Micro(ts), {columns} FROM file('{files}') SETTINGS output_format_json_quote_64bit_integers = 0"
    return {
        "duckdb": duckdb.sql(f"SELECT symbol, epoch_us(ts), {columns} FROM '{files}'").fetchall(),
        "pandas": json.loads(frame[["symbol", "ts", *columns.split(", ")]].to_json(orient="values")),
        "clickhouse": json.loads(chdb.query(clickhouse, "JSONCompact").data())["data"],
    }
print(json.dumps({"quotes": rows("quotes", sys.argv[1]), "trades": rows("trades", sys.argv[2])}))`;

const startLogging = (t) => startNode(t, (data) => `[tick_log]\npath = "${data}/ticks"\n`);

async function recordedLog(t) {
  const node = await startLogging(t);
  await node.publish(...RECORDS);
  await node.down();
  return `${node.data}/ticks`;
}

test("DuckDB, pandas and ClickHouse read the same rows", async (t) => {
  const log = await recordedLog(t);
  const { target, quotes, trades, code } = await exportLogs(log);
  assert.deepEqual([code, quotes, trades], [0, 3, 3]);
  const { stdout } = await run(PYTHON, ["-c", READ_WITH_ENGINES, QUOTE_COLUMNS, TRADE_COLUMNS], { cwd: target });
  const inAll = (rows) => ({ duckdb: rows, pandas: rows, clickhouse: rows });
  assert.deepEqual(JSON.parse(stdout), { quotes: inAll(QUOTES), trades: inAll(TRADES) });
  assert.deepEqual((await report("export", log, "--to", target)).files, []);

  const page = readFileSync(new URL("../../../docs/tick-log.md", import.meta.url), "utf8");
  const documented = [...page.split("## Parquet")[1].matchAll(/^\| (`[^|]*) \| (both|quotes) \|/gm)].flatMap(([, names]) => names.replaceAll("`", "").split(", "));
  const columns = await query(target, "SELECT column_name FROM (DESCRIBE FROM 'quotes/*/*.parquet')");
  assert.deepEqual(columns.flat().toSorted(), documented.toSorted());
});

for (const protocol of ["http", "grpc"]) {
  test(`a replay over ${protocol} gives another node the same quotes and trades`, async (t) => {
    const [log, copy] = await Promise.all([recordedLog(t), startLogging(t)]);
    const played = await report("replay", log, "--to", `${protocol}://127.0.0.1:${copy[protocol]}`, "--key", PUBLISH_KEY, "--keep-times");
    assert.deepEqual([played.code, played.accepted], [0, RECORDS.length]);
    await copy.down();
    const { target } = await exportLogs(`${copy.data}/ticks`);
    const rows = (table, columns) => query(target, `SELECT symbol, epoch_us(ts), ${columns} FROM '${table}/*/*.parquet'`);
    assert.deepEqual(await rows("quotes", QUOTE_COLUMNS), QUOTES.map((row) => [...row.slice(0, -2), null, null]));
    assert.deepEqual(await rows("trades", TRADE_COLUMNS), TRADES);
  });
}

test("a URL as the target is wrong usage", async () => {
  const cwd = temporaryFolder();
  await assert.rejects(run(TICKWIRE, ["export", cwd, "--to", "s3://bucket/history"], { cwd }), { code: 2, stderr: /is a URL.*rclone/ });
});

test("a folder without a log is wrong usage", async () => {
  await assert.rejects(run(TICKWIRE, ["export", temporaryFolder(), "--to", temporaryFolder()]), { code: 2, stderr: /is not the directory of a tick log/ });
});
