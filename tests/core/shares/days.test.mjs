// Imports as a market's operator runs them: one file for each day, invalid rows, and the feed that starts afterwards.
import assert from "node:assert/strict";
import { test } from "node:test";
import { fileWith, launchCluster, logged, metric, restartAll, same, startNode, until } from "../../support/js/harness.mjs";
import { connect } from "../../support/js/phoenix.mjs";
import { LAST_RELEASE, binaryOf } from "../../support/js/releases.mjs";
import { SYMBOLS, flat, post, request } from "./imports.mjs";
import { KEY, NEW_YORK, calendar, get, send, startCluster } from "./market.mjs";

const date = (day) => `2024-01-${String(day).padStart(2, "0")}`;
const row = (symbol, day, price, volume) => [symbol, flat(date(day), price, volume)];
const table = (...rows) => fileWith("prices.csv", ["ticker,date,open,high,low,close,volume", ...rows].join("\n"));
const shown = (bars = []) => bars.map((bar) => `${Number(bar.close)}${bar.gap ? "?" : ""}`).join(" ");
const closes = async (node, symbol, more = "") => shown((await get(node, `/v1/bars/${symbol}?interval=1d${more}`)).bars);
const chart = (node, symbol) => get(node, `/udf/history?symbol=${symbol}&resolution=D&to=4000000000&countback=99`);
const tick = (symbol, price, day, value) => ({ symbol, ts: `${date(day)}T15:00:00Z`, ...(price === "mid" ? { bid: value, ask: value } : { trade: day, last: value, last_size: 1 }) });

async function importDays(node, ...args) {
  const { code, stdout, stderr } = await send(node, "import", "--interval", "1d", "--json", ...args);
  assert.equal(code, 0, stderr);
  const { added, replaced, removed, skipped } = JSON.parse(stdout);
  return [added, replaced, removed, skipped];
}

/** Imports nine daily files. Then it replaces the periods of three files, one of which lacks a day. */
async function importAndReplace(node, symbols) {
  const file = (price, ...days) => table(...days.flatMap((day) => symbols.map((symbol) => row(symbol, day, price))));
  const each = (...counts) => counts.map((count) => count * symbols.length);
  assert.deepEqual(await importDays(node, ...[9, 1, 2, 3, 4, 5, 6, 7, 8].map((day) => file(day, day))), each(9, 0, 0, 0));
  assert.deepEqual(await importDays(node, "--replace", file(80, 8), file(10, 1), file(40, 3, 4, 6)), each(0, 5, 1, 0));
  for (const symbol of symbols) assert.equal(await closes(node, symbol), "10 2 40 40 40 7 80 9");
}

test("daily files on three nodes", async (t) => {
  const nodes = await startCluster(t, calendar({ NY: NEW_YORK, CU2405: { exchangeTimeZone: "Asia/Shanghai", weekdays: "09:00-15:00" } }));
  const [first, second, third] = nodes;
  const today = async (symbol) => {
    const { previous_close, change, gap } = (await get(third, `/v1/quotes/${symbol}`)).stats?.day ?? {};
    return [Number(previous_close), Number(change), gap];
  };

  await t.test("all files of a symbol take one request, and each replaces only its own period", async () => {
    await importAndReplace(first, SYMBOLS);
    const requests = () => logged(first, "imported bars").length;
    await until("the log", () => requests() >= 2 * SYMBOLS.length);
    assert.equal(requests(), 2 * SYMBOLS.length);
  });

  await t.test("a node takes many small imports at once", async () => {
    const answers = await Promise.all(Array.from({ length: 30 }, (_, day) => request(second, `MANY${day % 10}?interval=1d`, [flat(date(day + 1), day + 1)])));
    assert.deepEqual(answers.filter((answer) => answer.added !== 1), []);
    for (let index = 0; index < 10; index++) assert.equal(await closes(third, `MANY${index}`), `${index + 1} ${index + 11} ${index + 21}`);
  });

  await t.test("of two files that overlap, the first wins, or the last with --replace", async () => {
    const files = [table(...[1, 2, 3].map((day) => row("TWO", day, 1))), table(...[2, 4].map((day) => row("TWO", day, 2)))];
    assert.deepEqual(await importDays(first, ...files), [4, 0, 0, 1]);
    assert.equal(await closes(second, "TWO"), "1 1 1 2");
    await importDays(first, "--replace", ...files);
    assert.equal(await closes(second, "TWO"), "1 2 2");
    for (const query of ["keep=1..2", "replace=true&keep=3..4,1..2"]) {
      assert.match((await request(first, `TWO?interval=1d&${query}`, [flat(date(1), 9)])).detail, /^keep needs/);
    }
  });

  await t.test("a repeated row counts once, and rows that contradict each other are invalid", async () => {
    const file = table(...[[1, 1], [2, 2], [3, 3], [1, 1], [2, 9]].map((it) => row("TWICE", ...it)));
    assert.match((await send(first, "import", file)).stderr, /line 6: 2024-01-02 occurs twice.*--skip-invalid/s);
    await importDays(first, file, "--skip-invalid");
    assert.equal(await closes(second, "TWICE"), "1 1? 3");
  });

  await t.test("a day without volume stays with the other days of its stock", async () => {
    await importDays(first, table(row("QUIET", 1, 1)));
    await importDays(second, table(row("QUIET", 2, 2, 0)));
    assert.equal(await closes(third, "QUIET"), "1 2");
    await importDays(second, table(row("QUIET", 3, 3, -1)));
    assert.equal(await closes(third, "QUIET", "&price=trade"), "1 2 3");
  });

  await t.test("the default chart has all days of a stock whose first file had no volume", async () => {
    await importDays(first, table(row("LISTED", 1, 1, 0)));
    await importDays(second, table(row("LISTED", 2, 2), row("LISTED", 3, 3)));
    await same("the days", () => closes(third, "LISTED"), "1 2 3");
    assert.deepEqual((await chart(third, "LISTED")).c, [1, 2, 3]);
  });

  for (const [price, other, volume] of [["trade", "mid", 1], ["mid", "trade", 0]]) {
    await t.test(`a skipped day of ${price} prices is marked, and is no previous close until an import mends it`, async () => {
      const symbol = `SKIP${volume}`;
      await importDays(first, table(row(symbol, 1, 10, volume)));
      const invalid = (day) => table(row("VALID", day, 1), row(symbol, day, -1, volume));
      for (const day of [1, 2, 2]) await importDays(second, "--skip-invalid", invalid(day));
      await first.publish(tick(symbol, price, 3, 30));
      await same("the days", () => closes(third, symbol), "10 10? 30");
      assert.deepEqual((await chart(first, symbol)).gap, [false, true, false]);
      assert.equal(shown((await connect(t, second, "ann").join(`bars:${symbol}:1d`)).first.bars), "10 10? 30");
      await same("no previous close", () => today(symbol), [NaN, NaN, true]);

      assert.deepEqual(await importDays(third, table(row(symbol, 2, 20, volume))), [1, 0, 0, 0]);
      assert.equal(await closes(first, symbol), "10 20 30");
      await same("the previous close", () => today(symbol), [20, 10, undefined]);
    });

    await t.test(`imported ${price} prices stay in the default chart when a feed of ${other} prices starts`, async () => {
      const symbol = `PAST${volume}`;
      const join = (node) => connect(t, node, "ann").join(`bars:${symbol}:1d`);
      await importDays(first, table(row(symbol, 1, 10, volume), row(symbol, 2, 20, volume)));
      const open = await join(second);
      await first.publish(tick(symbol, other, 3, 30));
      await until("the open chart goes on", () => open.of("bar_update").some((bar) => Number(bar.close) === 30));
      for (const node of nodes) {
        await same("the days", () => closes(node, symbol), "10 20 30");
        assert.equal(shown((await join(node)).first.bars), "10 20 30");
      }
      assert.equal(await closes(third, symbol, "&limit=2"), "20 30");
      assert.equal(await closes(third, symbol, `&limit=1&to=${date(1)}`), "10");
      assert.equal(await closes(third, symbol, `&price=${other}`), "30");
      const { ticker, default_price } = await get(third, `/udf/symbols?symbol=${symbol}`);
      assert.equal(default_price, other);
      for (const name of [symbol, ticker, `${symbol}@${other}`]) assert.deepEqual((await chart(third, name)).c, [10, 20, 30]);
      await same("the change", () => today(symbol), [20, 10, undefined]);

      await first.publish(tick(symbol, price, 3, 31));
      await same("the imported series goes on", () => closes(third, symbol), "10 20 31");
      assert.equal((await get(third, `/udf/symbols?symbol=${symbol}`)).default_price, price);
    });
  }

  await t.test("a skipped minute marks its day without lending it a price, and a closed day gets no mark", async () => {
    const minute = (day, time, price) => ["NY", flat(`${date(day)}T${time}:00Z`, price, 0)];
    await send(first, "import", "--skip-invalid", "--interval", "1m", table(minute(3, "15:00", 1), minute(4, "15:00", -1), minute(4, "15:01", 5), minute(4, "15:02", 5)));
    await importDays(first, "--skip-invalid", table(row("NY", 8, 8, 0), row("NY", 6, -1, 0), row("NY", 5, -1, 0)));
    assert.equal(await closes(second, "NY"), "1 5? 5? 8");
    assert.deepEqual((await chart(second, "NY")).l, [1, 5, 5, 8]);
    for (const day of [4, 5]) await post(first, "NY?interval=1m", [minute(day, "15:00", 6)[1]]);
    assert.equal(await closes(second, "NY"), "1 5 6 8");
  });

  await t.test("the VWAP of a kline has the digits of its prices", async () => {
    const start = (Math.floor(Date.now() / 60_000) - 10) * 60;
    const body = `time,open,high,low,close,volume,turnover\n${start},0.00001231,0.00001239,0.00001231,0.00001239,1000000.00000000,12.34500000`;
    const answer = await fetch(first.url("/v1/bars/COIN?interval=1m"), { method: "POST", headers: KEY, body });
    await first.publish({ symbol: "COIN", bid: 1, ask: 1 });
    await same("the VWAP", async () => (await get(second, "/v1/quotes/COIN")).stats?.traded?.vwap, "0.000012345000");
    assert.equal((await answer.json()).warnings, undefined);
  });

  await t.test("CTP's snapshot half a second after the close ends the day", async () => {
    const snapshots = ["10,100,14:59:59,0", "11,101,14:59:59,500", "12,103,15:00:00,0", "13,107,15:00:00,500", "99,115,15:00:01,0"];
    const body = ["TradingDay,InstrumentID,LastPrice,Volume,UpdateTime,UpdateMillisec", ...snapshots.map((it) => `20240103,CU2405,${it}`)].join("\n");
    await send(first, "replay", fileWith("ticks.csv", body), "--keep-times", "--speed", "max", "--columns", "zone=Asia/Shanghai,volume=total");
    await same("the day", async () => (await get(second, "/v1/bars/CU2405?interval=1d")).bars?.map((bar) => [bar.close, bar.volume]), [["13", "7"]]);
  });

  await t.test("shared commits and marks outlast a crash", async () => {
    await restartAll(nodes, "SIGKILL");
    await same("the mark", () => closes(first, "TWICE"), "1 1? 3");
    for (let index = 0; index < 10; index++) await same("the days", () => closes(third, `MANY${index}`), `${index + 1} ${index + 11} ${index + 21}`);
  });
});

test("daily files and marks work beside a node of the last release", async (t) => {
  const store = (data) => `[store]\nkind = "embedded"\npath = "${data}/state"\n`;
  const [old, current] = await launchCluster(2, (member, index) => startNode(t, store, { ...member, program: index === 0 ? { path: binaryOf(LAST_RELEASE) } : undefined }));
  await importAndReplace(old, ["X", "Y"]);
  await importAndReplace(current, SYMBOLS);
  await importDays(current, "--skip-invalid", table(...SYMBOLS.flatMap((symbol) => [row(symbol, 11, 11), row(symbol, 10, -1)])));
  for (const symbol of SYMBOLS) assert.equal(await closes(old, symbol, "&limit=3"), "9 9? 11");

  const withInvalidRow = table(row("X", 10, 1), row("X", 11, -1), row("X", 12, 1));
  const { stderr } = await send(old, "import", "--skip-invalid", withInvalidRow);
  assert.equal(await metric(old, "tickwire_mesh_skipped_total", { kind: "message" }), 0);
  assert.doesNotMatch(stderr, /cannot mark skipped bars/);
  await same("the mark", () => closes(old, "X", "&limit=3"), "1 1? 1");
});
