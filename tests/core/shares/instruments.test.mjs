// A file of instruments gives symbols their names, markets and splits.
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { test } from "node:test";
import { gzipSync } from "node:zlib";
import { fileWith, restartAll, same, tickwire, until } from "../../support/js/harness.mjs";
import { NEW_YORK, calendar, get, startCluster } from "./market.mjs";

const HOURS = { "Equity-usa-[*]": NEW_YORK, "Future-cme-[*]": { ...NEW_YORK, weekdays: "18:00-17:00" } };
const TABLE = `symbol,name,type,exchange,currency,tick_size,market,splits
AAPL,Apple Inc.,Stock,NASDAQ,USD,0.01,Equity-usa,2020-08-31 4:1; 2999-01-02 9:1
ES,"E-mini, ""S&P""",futures,CME,USD,0.25,future-cme,2020-08-31 2:3
NESN,Nestlé,Stock,SIX,CHF,,,
BAC,Bank of America,Stock,NYSE,USD,,,
A,Agilent,,,,,,
`;
const settings = (file) => `[market]\ninstruments = "${file}"\n${calendar(HOURS)}`;
const trade = (symbol, ts, last) => ({ symbol, trade: ts, ts, last, last_size: "300" });
const pick = (object, ...names) => names.map((name) => object[name]);
const closes = async (node, path) => (await get(node, `/v1/bars/${path}`)).bars?.map((bar) => pick(bar, "close", "volume", "turnover").join(" "));
const found = async (node, query) => (await get(node, `/udf/search?${query}`)).map((match) => match.symbol);

test("three nodes use a file of instruments", async (t) => {
  const file = fileWith("instruments.csv", TABLE);
  const nodes = await startCluster(t, settings(file));
  await nodes[0].publish(
    trade("AAPL", "2020-08-28T15:59:00-04:00", "499.23"),
    trade("AAPL", "2020-08-31T09:31:00-04:00", "127.58"),
    trade("ES", "2020-08-28T16:59:00-04:00", "10"),
    trade("ES", "2020-08-30T18:00:00-04:00", "15"),
    { symbol: "OFA", bid: "1", ask: "2" },
  );

  await t.test("searches find names, also without a quote", async () => {
    const splits = [{ date: "2020-08-31", ratio: "4:1" }, { date: "2999-01-02", ratio: "9:1" }];
    const apple = { name: "Apple Inc.", type: "Stock", exchange: "NASDAQ", currency: "USD", tick_size: "0.01", market: "Equity-usa", splits };
    for (const node of nodes) {
      await same("Apple", async () => (await get(node, "/v1/symbols?query=apple")).quotes.map((quote) => quote.instrument), [apple], nodes);
      await same("the bank", () => found(node, "query=bank+of+america"), ["BAC", "OFA"], nodes);
      assert.deepEqual((await get(node, "/v1/quotes")).quotes[0].instrument, apple);
      assert.deepEqual(await found(node, "query=nestle"), ["NESN"]);
      assert.deepEqual(await found(node, "type=stock&exchange=NYSE"), ["BAC"]);
      for (const query of ["query=a&limit=1", "query=agil", "names=A,AAPL,OTHER"]) {
        assert.deepEqual((await get(node, `/v1/symbols?${query}`)).unquoted, [{ symbol: "A", instrument: { name: "Agilent" } }], query);
      }
    }
  });

  await t.test("charts get the name, the tick and the hours of the market", async () => {
    const members = ["description", "type", "exchange", "currency_code", "minmov", "pricescale", "timezone"];
    for (const address of ["/udf", "/udf/adjusted"]) {
      const future = await get(nodes[1], `${address}/symbols?symbol=ES`);
      assert.deepEqual(pick(future, ...members), ['E-mini, "S&P"', "futures", "CME", "USD", 25, 100, "America/New_York"]);
      assert.deepEqual((await get(nodes[1], `${address}/config`)).symbols_types.map((type) => type.value), ["", "Stock", "futures"]);
      assert.equal((await get(nodes[1], `${address}/symbols?symbol=NESN`)).description, "Nestlé");
      assert.equal((await get(nodes[1], `${address}/symbols?symbol=OTHER`)).code, "unknown_symbol");
      assert.deepEqual(await get(nodes[1], `${address}/history?symbol=NESN&resolution=D`), { s: "no_data" });
    }
  });

  const checkSplits = async () => {
    for (const node of nodes) {
      for (const interval of ["1m", "1h", "1d"]) {
        const expect = (path, bars) => same(`${path} ${interval}`, () => closes(node, `${path}&interval=${interval}`), bars, nodes);
        await expect("AAPL?adjusted=false", ["499.23 300 149769.00", "127.58 300 38274.00"]);
        await expect("AAPL?adjusted=true", ["124.8075 1200 149769.00", "127.58 300 38274.00"]);
        // Sunday evening belongs to the day of the split.
        await expect("ES?adjusted=true", ["15 200 3000", "15 300 4500"]);
      }
      for (const path of ["history?adjusted=true&", "adjusted/history?"]) {
        assert.deepEqual(pick(await get(node, `/udf/${path}symbol=AAPL&resolution=D`), "c", "v"), [[124.8075, 127.58], [1200, 300]]);
      }
      const read = (accept) => fetch(node.url("/v1/bars/AAPL?interval=1d&adjusted=true"), { headers: { accept } });
      assert.match(await (await read("text/csv")).text(), /\n2020-08-28,(124\.8075,){4}1200,/);
      const records = Buffer.from(await (await read("application/vnd.tickwire.bars")).arrayBuffer());
      assert.deepEqual([records.readBigInt64LE(48), records.readDoubleLE(64)], [1248075n, 1200]);
    }
  };
  await t.test("past splits adjust bars by their trading day, in each format", checkSplits);

  await t.test("SIGHUP reads the file again, and an error keeps the old table", async () => {
    const reload = async (content, line) => {
      writeFileSync(file, content);
      for (const node of nodes) node.process.kill("SIGHUP");
      await until(line, () => nodes.every((node) => node.log.includes(line)), nodes);
    };
    await reload(`${TABLE}SAP,Walldorf,,,,cent,,\n`, "instruments.csv:7: tick_size");
    assert.deepEqual(await found(nodes[0], "query=walldorf,apple"), ["AAPL"]);
    await reload(gzipSync(Buffer.from(`\ufeff${TABLE}SAP,Walldorf,,,,,Equity-usa,\n`, "utf16le")), "market.instruments: changed markets");
    for (const node of nodes) assert.deepEqual(await found(node, "query=walldorf,apple"), ["AAPL", "SAP"]);
  });

  await t.test("a restart keeps the bars as traded, and applies new markets", async () => {
    await restartAll(nodes);
    await checkSplits();
    assert.equal((await get(nodes[2], "/udf/symbols?symbol=SAP")).timezone, "America/New_York");
  });
});

test("config check names unknown markets and unread columns", async () => {
  const check = (table) => tickwire(["config", "check", "-c", fileWith("node.toml", settings(fileWith("list.csv", table)))]);
  const refused = await check("symbol,market\nA,Equity-usa\nB,Equity-us\n");
  assert.notEqual(refused.code, 0);
  assert.match(refused.stderr, /list\.csv:3: the calendar has no entry "Equity-us"; did you mean Equity-usa\?/);
  const warned = await check("symbol,spilts\nA,2020-08-31 4:1\n");
  assert.equal(warned.code, 0);
  assert.match(warned.stderr, /list\.csv:1: the columns \["spilts"\] are not read/);
});
