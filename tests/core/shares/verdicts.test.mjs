// Each row of a table of bars is taken, repaired or skipped, and neither its day nor its symbol is a guess.
import assert from "node:assert/strict";
import { test } from "node:test";
import { fileWith, startNodes } from "../../support/js/harness.mjs";
import { request } from "./imports.mjs";
import { NEW_YORK, calendar, get, send } from "./market.mjs";

const HEADER = "time,open,high,low,close,volume";
const CHICAGO = { exchangeTimeZone: "America/Chicago", weekdays: "17:00-16:00", earlyCloses: { "2024-01-15": "12:00" }, bankHolidays: ["2024-01-15"] };
const table = (name, ...lines) => fileWith(name, `${lines.join("\n")}\n`);
const day = (time) => `2024-01-${time},2,4,1,3,7`;

test("verdicts on rows", async (t) => {
  const instruments = table("instruments.csv", "symbol,name", "RELIANCE,Reliance");
  const hours = calendar({ "ES*": CHICAGO, "US-*": NEW_YORK });
  const [node] = await startNodes(t, 1, (data) => `[store]\nkind = "embedded"\npath = "${data}/state"\n[market]\ninstruments = "${instruments}"\n${hours}`);

  async function imported(...args) {
    const { code, stdout, stderr } = await send(node, "import", ...args, "--json");
    assert.equal(code, 0, stderr);
    return JSON.parse(stdout);
  }

  async function refused(...args) {
    const { code, stderr } = await send(node, ...args);
    assert.notEqual(code, 0, stderr);
    return stderr;
  }

  /** The days of a symbol as rows, and a mark as its date and `gap`. */
  async function days(symbol) {
    const { bars = [] } = await get(node, `/v1/bars/${symbol}?interval=1d`);
    const cells = (bar) => (bar.count === 0 && bar.gap ? "gap" : [bar.open, bar.high, bar.low, bar.close, bar.volume ?? 0].map(Number));
    return bars.map((bar) => `${new Date(bar.start / 1000).toISOString().slice(0, 10)},${cells(bar)}`);
  }

  /** Checks that the command and the route both make these days of the rows. Returns their reports. */
  async function bothGive(symbol, rows, expected, ...options) {
    const report = await imported(table(`${symbol}.csv`, HEADER, ...rows), ...options);
    const answer = await request(node, `${symbol}2?interval=1d`, rows);
    assert.deepEqual([await days(symbol), await days(`${symbol}2`)], [expected, expected], answer.detail);
    return [report, answer];
  }

  await t.test("conventions of vendors are repaired and counted", async () => {
    const cases = [["2,4,1,3,7"], ["3,4,2,1,7", "3,4,1,1,7"], ["5,4,1,3,7", "5,5,1,3,7"], ["4,3,4,4,7", "4,4,3,4,7"], ["0,4,1,3,7", "3,4,1,3,7"],
      ["0,0,0,3,7", "3,3,3,3,7"], ["2,4,0,3,7", "2,4,2,3,7"], ["2,4,1,3,-1", "2,4,1,3,0"], ["2,4,1,3", "2,4,1,3,0"]];
    const rows = [...cases.map(([cells], index) => `01/1${index}/24,${cells}`), "01/19/24,0,0,0,0,0", "Source: a vendor,all rights reserved"];
    const reports = await bothGive("GOLD", rows, cases.map((cells, index) => `2024-01-1${index},${cells.at(-1)}`));
    assert.deepEqual(reports[0].rows, { taken: 1, repaired: 8, skipped: 2 });
    for (const { warnings } of reports) {
      assert.match(warnings.join("\n"), /repaired 3 rows by widening.*line 3.*line 4.*line 5/);
      assert.match(warnings.join("\n"), /repaired 1 row by taking the missing open.*line 6/);
      assert.match(warnings.join("\n"), /skipped 1 row with a comment.*line 12/);
    }
  });

  await t.test("a download that ends within a price is refused", async () => {
    const rows = [day(16), "2024-01-17,20,40,10,3"];
    assert.match(await refused("import", fileWith("CUT.csv", [HEADER, ...rows].join("\n"))), /line 3: the row has 5 cells/);
    assert.match((await request(node, "CUT?interval=1d", rows)).detail, /Line 3: the row has 5 cells/);
  });

  await t.test("an unfinished day and a duplicate are skipped", async () => {
    const today = new Date(Date.now() + 600_000).toISOString().slice(0, 10);
    await bothGive("NOW", ["16:00,2,4,1,3,7", `${today},2,4,1,3,7`, day(17), day(17), "16-Jan-24,2,4,1,3,7"], [day(16), day(17)]);
  });

  await t.test("rows that contradict each other count as skipped", async () => {
    const report = await imported(table("TWICE.csv", HEADER, day(16), day(17), "2024-01-17,2,5,1,3,7"), "--skip-invalid");
    assert.deepEqual(report.rows, { taken: 1, repaired: 0, skipped: 2 });
    assert.match(report.warnings.join("\n"), /contradict each other/);
  });

  await t.test("a row without prices leaves a mark only on a trading day", async () => {
    await bothGive("US-NULL", [day(18), "2024-01-19,,,,,", "2024-01-20,,,,,", day(22)], [day(18), "2024-01-19,gap", day(22)]);
    assert.equal((await request(node, "US-NULL?interval=1d&replace=true", [day(18), "2024-01-19,,,,,"])).status, 200);
  });

  await t.test("the calendar gives an opening time its trading day", async () => {
    const week = [22, 23, 24, 25, 26];
    await bothGive("US-A", week.map((date) => day(`${date}T14:30:00Z`)), week.map(day), "--columns", "zone=UTC", "--times", "start");
    await bothGive("ES", ["09", 10, 11, 14, 16, 17].map((date) => day(`${date}T23:00:00Z`)), [10, 11, 12, 16, 17, 18].map(day));
  });

  await t.test("the daily files of the NSE and the BSE need no option", async () => {
    const rows = ["BETA,N3,9,9,9,9,1", "BETA,EQ,2,4,1,3,7", "A$B,EQ,2,4,1,3,7"].map((row) => `${row},15-JAN-2024,`);
    const report = await imported(table("cm15JAN2024bhav.csv", "SYMBOL,SERIES,OPEN,HIGH,LOW,CLOSE,TOTTRDQTY,TIMESTAMP,", ...rows));
    assert.deepEqual([report.rows.skipped, await days("BETA")], [2, [day(15)]]);
    const bse = ["SC_CODE,SC_NAME,OPEN,HIGH,LOW,CLOSE,NO_OF_SHRS", "500901,BETA LTD.,2,4,1,3,7"];
    await imported(table("EQ150124.CSV", ...bse));
    assert.match(await refused("import", table("bse.csv", ...bse)), /--columns date=/);
    await imported(table("bse.csv", ...bse), "--columns", "date=2024-01-16");
    assert.deepEqual(await days("500901"), [day(15), day(16)]);
  });

  await t.test("an invalid row concerns only its own symbol", async () => {
    const wide = table("data.csv", `Price${",Open,High,Low,Close,Volume".repeat(2)}`, `Ticker${",FINE".repeat(5)}${",BAD".repeat(5)}`,
      `${day(16)},2,4,1,3,7`, `${day(17)},2,1,4,3,7`, `${day(18)},2,4,1,3,7`);
    assert.match(await refused("import", wide), /line 4: high 1 is below low 4.*--skip-invalid/s);
    assert.match(await refused("import", wide, "--replace"), /line 4: high 1 is below low 4.*--replace/s);
    assert.equal((await imported(wide, "--only", "FINE", "--dry-run")).bars, 3);
    await imported(wide, "--skip-invalid");
    assert.deepEqual([await days("FINE"), await days("BAD")], [[16, 17, 18].map(day), [day(16), "2024-01-17,gap", day(18)]]);
  });

  await t.test("--skip-invalid also skips times that the node would refuse", async () => {
    const rows = [day("16T10:00:00Z"), day("16T10:01:00Z"), day("16T10:02:17Z"), "2099-01-01T00:00:00Z,2,4,1,3,7"];
    const report = await imported(table("ODD.csv", HEADER, ...rows), "--skip-invalid");
    assert.deepEqual([report.added, report.left_out.invalid], [2, 2]);
  });

  await t.test("the name of a file counts if it looks like a symbol, or is listed", async () => {
    const named = (name) => table(`${name}.csv`, HEADER, day(16), day(17));
    for (const name of ["HistoricalQuotes", "Bitcoin"]) assert.match(await refused("import", named(name)), /add --symbol/);
    for (const name of ["FIX", "Reliance"]) assert.equal((await imported(named(name))).series[0].symbol, name.toUpperCase());
  });

  await t.test("the codes in the names of files keep two shares apart", async () => {
    const report = await imported(table("SH_600001.csv", HEADER, day(16)), table("SH_600002_min.csv", HEADER, day(16)));
    assert.deepEqual(report.series.map(({ symbol }) => symbol), ["SH_600001", "SH_600002"]);
  });

  await t.test("files with a guessed symbol stop the import if their prices differ", async () => {
    const march = table("NQ_202403.csv", HEADER, day(16), day(17));
    const june = table("NQ_202406.csv", HEADER, "2024-01-17,6,8,5,7,7");
    for (const options of [[], ["--replace"], ["--skip-invalid"]]) {
      const error = await refused("import", march, june, ...options);
      assert.match(error, /202406.csv: line 2: 2024-01-17 has other prices in line 3 of .*202403.csv.*--symbol NQ/s);
    }
    assert.deepEqual(await days("NQ"), []);

    const copy = table("NQ (1).csv", HEADER, "2024-01-17,2.0,4.00,1,3,9");
    assert.equal((await imported(march, copy, "--dry-run")).series.length, 1);
    assert.equal((await imported(march, june, "--symbol", "NQ")).added, 2);
  });

  await t.test("a file of ticks loses words about its content, unless its name has no others", async () => {
    const ticks = (name) => table(name, "time,bid,ask", "2024-01-16T10:00:00Z,1,2");
    await send(node, "replay", ticks("EURUSD_Ticks.csv"));
    assert.equal((await get(node, "/v1/quotes/EURUSD")).symbol, "EURUSD");
    await send(node, "replay", ticks("my_ticks.csv"));
    assert.equal((await get(node, "/v1/quotes/MY_TICKS")).symbol, "MY_TICKS");
  });
});
