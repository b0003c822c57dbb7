// A table means the same in a request, in `publish` and in `replay`.
import assert from "node:assert/strict";
import { test } from "node:test";
import { PUBLISH_KEY, fileWith, restartAll, same, tickwire } from "../../support/js/harness.mjs";
import { KEY, NEW_YORK, calendar, get, send, startCluster } from "./market.mjs";

const OPEN = Date.parse("2024-01-02T14:30:00Z");
const ENVIRONMENT = { env: { ...process.env, TICKWIRE_KEY: PUBLISH_KEY } };
const lines = (...rows) => `${rows.join("\n")}\n`;
const printed = ({ stdout, stderr }) => stdout + stderr;
const flag = (columns) => (columns ? ["--columns", columns] : []);

test("tables on three nodes", async (t) => {
  const nodes = await startCluster(t, calendar({ "*": NEW_YORK }));

  async function post(body, query = "", type = "text/csv") {
    const response = await fetch(nodes[0].url(`/v1/quotes${query}`), { method: "POST", headers: { ...KEY, "content-type": type }, body });
    return response.json();
  }
  const publish = (path, ...args) => tickwire(["publish", "--url", nodes[1].url(""), "--file", path, ...args], ENVIRONMENT);
  const replay = (path, ...args) => send(nodes[2], "replay", path, "--keep-times", "--speed", "max", ...args);

  // Each sends a file, and returns all that the user sees.
  const entrances = {
    HTTP: async (name, text, columns) => JSON.stringify(await post(text, `?${new URLSearchParams({ file_name: name, ...(columns && { columns }) })}`)),
    PUBLISH: async (name, text, columns) => printed(await publish(fileWith(name, text), ...flag(columns))),
    REPLAY: async (name, text, columns) => printed(await replay(fileWith(name, text), ...flag(columns))),
  };
  let count = 0;
  async function everywhere(fact, check) {
    for (const [name, enter] of Object.entries(entrances)) await t.test(`${fact} (${name})`, () => check(enter, `${name}${++count}`));
  }

  const trades = async (symbol) => ((await get(nodes[1], `/v1/trades/${symbol}`)).trades ?? []).map(({ price, size }) => `${size}@${price}`).toSorted();
  async function hasDay(symbol, expected) {
    const read = async () => (await get(nodes[0], `/v1/bars/${symbol}?interval=1d&price=trade`)).bars?.map((bar) => [bar.open, bar.close, bar.volume].map(Number));
    assert.notDeepEqual(await trades(symbol), [], `${symbol} has no trades`);
    await same(`the day of ${symbol}`, read, [expected]);
  }

  await t.test("trades of Alpaca, Polygon and Databento have their volume in a body, once", async () => {
    const layouts = {
      ALPACA: ["symbol,timestamp,exchange,price,size,id,conditions,tape", (size) => `ALPACA,2024-01-02T14:30:00Z,V,10,${size},51,@,C`],
      POLYGON: ["ticker,conditions,correction,exchange,id,price,sip_timestamp,size,tape", (size) => `POLYGON,"12,37",0,4,1,10,${OPEN}000000,${size},3`],
      DATABENTO: ["ts_recv,action,side,price,size,symbol", (size) => `${OPEN}000000,T,B,10000000000,${size},DATABENTO`],
    };
    for (const [symbol, [header, row]] of Object.entries(layouts)) {
      const body = lines(header, row(200), row(100));
      await post(body);
      assert.equal((await post(body)).duplicates, 2, symbol);
      await hasDay(symbol, [10, 10, 300]);
    }
  });

  await t.test("equal trades of the tape in separate requests all count", async () => {
    for (const [id, query] of ["", "", "?as=file", "?as=file"].entries()) await post(lines("symbol,time,price,size,id,tape", `EQUAL,${OPEN},10,5,${id},C`), query);
    await hasDay("EQUAL", [10, 10, 20]);
  });

  await t.test("a body keeps its meaning, and the answer names the parameter for that of files", async () => {
    const body = lines("symbol,time,price,size", `PLAIN,${OPEN},10,5`);
    assert.match((await post(body)).warnings.join(), /no volume.*as=file/);
    assert.deepEqual(await trades("PLAIN"), []);
    assert.deepEqual(await post(body, "?as=file"), { accepted: 1, duplicates: 0, rejected: [], rejected_total: 0 });
    assert.deepEqual(await trades("PLAIN"), ["5@10"]);
    for (const other of ["symbol,bid\nONE,1\nTotal,7", "symbol,time,bid\nTWO,34200000,1", "<TICKER>,<BID>,<ASK>\nTHREE,1,"]) {
      assert.match((await post(other)).warnings.join(), /as=file/, other);
    }
  });

  await t.test("parameters name the symbol, the columns and the zone", async () => {
    await post("2024-01-02 16:30,1,2", "?symbol=NAMED&columns=time,bid,ask&zone=+02:00");
    assert.equal((await get(nodes[2], "/v1/quotes/NAMED")).ts, OPEN * 1000);
    assert.match((await post("symbol,time,bid\nNAMED,2024-01-02 16:30,1")).warnings.join(), /zone=/);
    assert.match((await post("bid,ask\n1,2")).detail, /as=file/);
    assert.match((await post("x", "?zone=New_York")).detail, /zone=New_York is not a time zone/);
    assert.match((await post("bid,ask\n1,2", "?as=file")).detail, /add the parameter symbol/);
  });

  await t.test("JSON with size or trade_id gets a warning", async () => {
    const record = { symbol: "KEYS", last: 1, size: 2, trade_id: 3 };
    for (const [body, type] of [[record, "json"], [[{ ...record, nested: {} }], "json"], [record, "x-ndjson"]]) {
      assert.match((await post(JSON.stringify(body), "", `application/${type}`)).warnings.join(), /size.*last_size.*trade_id/);
    }
    assert.equal((await post(JSON.stringify({ ...record, last_size: 2, trade: 3 }), "", "application/json")).warnings, undefined);
    assert.match((await publish(fileWith("keys.json", JSON.stringify(record)))).stderr, /last_size/);
  });

  await t.test("an array that is sent as NDJSON is named, and no part of it is accepted", async () => {
    const answer = await post('[\n{"symbol":"LIST","bid":1},\n{"symbol":"LIST","bid":2}\n]', "", "application/x-ndjson");
    assert.equal(answer.accepted, 0);
    assert.match(answer.rejected[0].error, /JSON array.*application\/json/);
  });

  await everywhere("ids of instruments keep them apart", async (enter, symbol) => {
    for (const [at, name] of ["product_id", "instrument_id", "InstrumentID"].entries()) {
      await enter("matches.csv", lines(`trade_id,size,price,${name},time`, `1,1,600,${symbol}A${at},${OPEN}`, `2,5,2,${symbol}B${at},${OPEN}`));
      assert.deepEqual([await trades(`${symbol}A${at}`), await trades(`${symbol}B${at}`)], [["1@600"], ["5@2"]]);
    }
  });

  await everywhere("a running volume is refused, or counts by its steps", async (enter, symbol) => {
    const text = lines("time,price,volume", ...Array.from({ length: 60 }, (_, row) => `${OPEN + row},10,${1_000_000 + 100 * row}`));
    assert.match(await enter(`${symbol}.csv`, text), /running total.*volume=total/);
    await enter(`${symbol}.csv`, text, "volume=total");
    await hasDay(symbol, [10, 10, 5900]);
  });

  await everywhere("a running volume begins again after a night, also if it rises", async (enter, symbol) => {
    await enter(`${symbol}.csv`, lines("time,price,volume", `${OPEN - 86_400_000},10,1000`, `${OPEN},10,1200`), "volume=total");
    await hasDay(symbol, [10, 10, 1200]);
  });

  await everywhere("an offset in a time of day gets a warning", async (enter, symbol) => {
    assert.match(await enter(`${symbol}-2024-01-02.csv`, lines("time,price,size", "09:30:00+02:00,10,5"), "zone=UTC"), /offset in a time without a date/);
  });

  await everywhere("a last row of sums is no symbol", async (enter, symbol) => {
    for (const sums of [",Total,,10,5", ",TOTAL,,10,5", "2,Total,,10,5"]) {
      const seen = await enter("sums.csv", lines(",symbol,time,price,size", `1,${symbol},${OPEN},10,5`, sums));
      assert.match(seen, /accepted\W+1\b/);
      assert.doesNotMatch(seen, /error|has no time/);
    }
  });

  await everywhere("times of day get the zone, and the date in the name", async (enter, symbol) => {
    for (const [name, zone] of [[`${symbol}A`, "America/New_York"], [`${symbol}B`, "-05:00"]]) {
      await enter(`${name}_2024-01-02.csv`, lines("time,price,size", "09:30:00,10,5"), `zone=${zone}`);
      assert.equal((await get(nodes[0], `/v1/trades/${name}`)).trades?.[0].ts, OPEN * 1000);
    }
    assert.match(await enter(`${symbol}_2024-01-02.csv`, lines("time,bid", "09:30:00,10")), /no time zone/);
    assert.match(await enter(`${symbol}_2024-01.csv`, lines("time,bid", "09:30:00,10"), "zone=UTC"), /no date|without a date/);
  });

  await everywhere("unread columns are named", async (enter, symbol) => {
    assert.match(await enter(`${symbol}.csv`, lines("time,price,size,correction,conditions", `${OPEN},10,5,1,M`)), /not read: correction, conditions/);
  });

  await everywhere("names in two languages are read", async (enter, symbol) => {
    const header = ["trade_id", "side", "size", "price", "created_time"].map((name) => `${name}/\xbc\xdb\xb8\xf1`).join();
    await enter(`${symbol}.csv`, Buffer.from(lines(header, `470000001,buy,0.01,42900.1,${OPEN}`), "latin1"));
    assert.deepEqual(await trades(symbol), ["0.01@42900.1"]);
  });

  await everywhere("the proposed columns read the file", async (enter, symbol) => {
    const kraken = lines(`${OPEN / 1000},90.54,1.1`, `${OPEN / 1000},90.55,7`);
    const okx = lines(`470000001,buy,1.1,90.54,${OPEN}`, `470000002,sell,7,90.55,${OPEN}`);
    for (const [name, text] of [[`${symbol}A`, kraken], [`${symbol}B`, okx]]) {
      const [, columns] = (await enter(`${name}.csv`, text)).match(/for example (?:--)?columns[ =]([a-z_,-]+)/);
      await enter(`${name}.csv`, text, columns);
      assert.deepEqual(await trades(name), ["1.1@90.54", "7@90.55"], columns);
    }
  });

  await everywhere("the times of CTP are read", async (enter, symbol) => {
    await enter("ticks.csv", lines("TradingDay,InstrumentID,LastPrice,UpdateTime,UpdateMillisec", `20240103,${symbol},3900,22:30:00,500`), "zone=Asia/Shanghai");
    assert.equal((await get(nodes[0], `/v1/quotes/${symbol}`)).ts, (OPEN + 500) * 1000);
  });

  await everywhere("a cell can have a line break, and a bad row has its line", async (enter, symbol) => {
    const seen = await enter(`${symbol}.csv`, lines("time,note,price,size", `${OPEN},"two\r\nlines",10,5`, "", `${OPEN},,oops,6`, `${OPEN},,11,7`));
    assert.match(seen, /(line\W+|csv:)5\b/);
    assert.deepEqual(await trades(symbol), ["5@10", "7@11"]);
  });

  await everywhere("a table of bars is sent to import", async (enter, symbol) => {
    assert.match(await enter(`${symbol}.csv`, lines("Date,Open,High,Low,Close", "2024-01-02,1,2,1,2")), /tickwire import/);
  });

  // Before the open, a notice, the opening auction, a trade, the closing auction, and a notice.
  const lean = lines("30000000,90000,1,P,2000,0", "34200100,95000,2,Q,4000000,0", "34210000,100000,500,N,40,0", "40000000,110000,30,D,1,0", "57660000,120000,700,N,80,0", "57661000,130000,4,Q,1000000,0");
  const sendLean = (enter, symbol) => enter(`20240102_${symbol}_Trade_Tick.csv`, lean, "zone=America/New_York");

  await everywhere("the auctions of Lean make the day, and trades without a bar are counted", async (enter, symbol) => {
    assert.match(await sendLean(enter, symbol), /"without_bar":1\b|\b1 accepted record reached no bar/);
    await hasDay(symbol, [10, 12, 1230]);
  });

  await t.test("a replay over gRPC counts trades without a bar", async () => {
    const path = fileWith("20240102_grpc_Trade_Tick.csv", lean);
    const to = `grpc://127.0.0.1:${nodes[0].grpc}`;
    const { stdout } = await tickwire(["replay", path, "--to", to, "--keep-times", "--speed", "max", "--json", ...flag("zone=America/New_York")], ENVIRONMENT);
    assert.equal(JSON.parse(stdout).without_bar, 1);
  });

  await t.test("a file counts once through all entrances, also after a restart", async () => {
    for (const enter of Object.values(entrances)) await sendLean(enter, "ONCE");
    assert.equal((await trades("ONCE")).length, 6);
    await restartAll(nodes);
    for (const enter of Object.values(entrances)) await sendLean(enter, "ONCE");
    await hasDay("ONCE", [10, 12, 1230]);
  });
});
