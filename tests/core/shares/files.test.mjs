// `tickwire import` with the files of vendors, on three nodes.
import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { dirname, join } from "node:path";
import { buffer } from "node:stream/consumers";
import { test } from "node:test";
import { gzipSync } from "node:zlib";
import { fileWith, formCluster, restartAll, same, temporaryFolder } from "../../support/js/harness.mjs";
import { EQUITIES, KEY, NEW_YORK, RECORDED, calendar, get, send, startCluster, unzip } from "./market.mjs";

const HEADER = "time,open,high,low,close,volume\n";
const NEW_YEAR = Date.UTC(2024, 0, 1) / 1000;

/** Each has a file, its options, the symbol, interval and series of its bars, and these bars. */
const VENDORS = [
  ["^ACME.csv", "Date,Open,High,Low,Close,Adj Close,Volume\n1962-01-02,2.50,4,1,3,0.5,70\n1962-01-03,null,null,null,null,null,null\n", [],
    "^ACME 1d trade", ["1962-01-02T00:00 2.5 4 1 3 70"]],
  ["data.csv", "Price,Close,High,Low,Open,Volume\nTicker,US-A,US-A,US-A,US-A,US-A\nDate,,,,,\n2024-01-03 00:00:00-05:00,3,4,1,2,70\n2024-01-02 00:00:00-05:00,7,8,5,6,9\n", [],
    "US-A 1d trade", ["2024-01-02T00:00 6 8 5 7 9", "2024-01-03T00:00 2 4 1 3 70"]],
  ["EURUSD=X_1d.csv", "Date,Open,High,Low,Close,Adj Close,Volume\n2024-01-02,2,4,1,3,3,0\n", ["--symbol", "EUR/USD"],
    "EUR/USD 1d mid", ["2024-01-02T00:00 2 4 1 3"]],
  ["acme_us_d.csv", "Data,Otwarcie,Najwyzszy,Najnizszy,Zamkniecie,Wolumen\r\n2024-01-02,2,4,1,3,70\r\n", [],
    "ACME.US 1d trade", ["2024-01-02T00:00 2 4 1 3 70"]],
  ["data.txt", "<TICKER>,<PER>,<DATE>,<TIME>,<OPEN>,<HIGH>,<LOW>,<CLOSE>,<VOL>,<OPENINT>\nA.US,5,20240102,153500,6,8,5,7,9,0\nB.US,5,20240102,153500,2,4,1,3,70,0\n",
    ["--columns", "zone=Europe/Warsaw", "--times", "end", "--only", "B.US", "--symbol", "US-B"], "US-B 5m trade", ["2024-01-02T14:30 2 4 1 3 70"]],
  ["BTCUSDT-1m-2025-01.csv.gz", gzipSync("1735689600000000,2,4,1,3,0.5,1735689659999999,1.25,9,0.1,0.3,0\n"), [],
    "BTCUSDT 1m trade", ["2025-01-01T00:00 2 4 1 3 0.5 1.25"]],
  ["GBPUSD60.csv", "2024.03.12,09:00,2,4,1,3,70\r\n", ["--columns", "zone=America/New_York+7"], "GBPUSD 1h mid", ["2024-03-12T06:00 2 4 1 3"]],
  ["USDJPYM15.csv", Buffer.from("\ufeff2024.01.02 09:15,2,4,1,3,70,0\r\n", "utf16le"), ["--columns", "zone=+02:00"], "USDJPY 15m mid", ["2024-01-02T07:15 2 4 1 3"]],
  ["wti-daily.csv", "Date,Price\n2024-01-02,70.5\n", [], "WTI 1d mid", ["2024-01-02T00:00 70.5 70.5 70.5 70.5"]],
  ["equity/usa/second/us-c/20131007_trade.csv", "34200000,20100,40000,10000,30000,70\n", [], "US-C 1s trade", ["2013-10-07T13:30 2.01 4 1 3 70"]],
  ["forex/oanda/minute/nzdusd/20140501_quote.csv", "60000,2.1,4.1,1.1,3.1,0,2.3,4.3,1.3,3.3,0\n", [], "NZDUSD 1m mid", ["2014-05-01T00:01 2.2 4.2 1.2 3.2"]],
];

function folderWith(files) {
  const folder = temporaryFolder();
  for (const [name, content] of Object.entries(files)) {
    mkdirSync(dirname(join(folder, name)), { recursive: true });
    writeFileSync(join(folder, name), content);
  }
  return folder;
}

const range = (count) => Array.from({ length: count }, (_, index) => index);
/** A table with these minutes of 2024, each with the volume 1. */
const minutes = (numbers, prices = "2,4,1,3") => HEADER + numbers.map((minute) => `${NEW_YEAR + 60 * minute},${prices},1\n`).join("");
const changes = ({ added, replaced, removed, skipped }) => [added, replaced, removed, skipped];

async function imported(node, ...args) {
  const { code, stdout, stderr } = await send(node, "import", ...args, "--json");
  assert.equal(code, 0, stderr);
  return JSON.parse(stdout);
}

async function refused(node, ...args) {
  const { code, stderr } = await send(node, "import", ...args);
  assert.equal(code, 1, stderr);
  return stderr;
}

/** All bars of a series such as `AAPL 1d trade`, each as its time and its numbers. */
async function bars(node, series, to) {
  const [symbol, interval, price] = series.split(" ");
  const page = (await get(node, `/v1/bars/${encodeURIComponent(symbol)}?interval=${interval}&price=${price}&limit=1000${to ? `&to=${to}` : ""}`)).bars ?? [];
  const numbers = (bar) => [bar.open, bar.high, bar.low, bar.close, bar.volume, bar.turnover].filter(Boolean).map(Number);
  const earlier = page.length === 1000 ? await bars(node, series, page[0].start) : [];
  return [...earlier, ...page.map((bar) => [new Date(bar.start / 1000).toISOString().slice(0, 16), ...numbers(bar)].join(" "))];
}

const volume = async (node, symbol) => (await bars(node, `${symbol} 1d trade`)).reduce((sum, bar) => sum + Number(bar.split(" ")[5]), 0);

/** A proxy that accepts 2,000 bytes. It answers the requests that change bars with these statuses, and forwards them for 200. */
async function proxy(t, node, statuses) {
  const server = createServer(async (request, response) => {
    const body = await buffer(request);
    const isChange = request.method === "POST" && !request.url.includes("check=true");
    const status = body.length > 2_000 ? 413 : (isChange && statuses.shift()) || 200;
    const answer = status === 200 && await fetch(node.url(request.url), { method: "POST", headers: { ...KEY, "content-type": "text/csv" }, body });
    response.writeHead(answer ? answer.status : status).end(answer ? await answer.text() : "");
  }).listen(0, "127.0.0.1");
  await once(server, "listening");
  t.after(() => server.close());
  return { url: () => `http://127.0.0.1:${server.address().port}` };
}

test("tickwire import", async (t) => {
  const nodes = await startCluster(t, calendar({ "US-*": NEW_YORK, AAPL: NEW_YORK }));
  const [first, second, third] = nodes;
  const stored = new Map();

  for (const [index, [name, content, options, series, expected]] of VENDORS.entries()) {
    await t.test(`${name} gives ${series}, and a repeat at another node changes nothing`, async () => {
      const file = join(folderWith({ [name]: content }), name);
      assert.deepEqual(changes(await imported(nodes[index % 3], file, ...options)), [expected.length, 0, 0, 0]);
      assert.deepEqual(changes(await imported(nodes[(index + 1) % 3], file, ...options)), [0, 0, 0, expected.length]);
      assert.deepEqual(await bars(nodes[(index + 2) % 3], series), expected);
      stored.set(series, expected);
    });
  }

  await t.test("5,849 days of AAPL come back equal", RECORDED, async () => {
    const file = join(EQUITIES, "daily/aapl.zip");
    const expected = unzip(readFileSync(file)).trim().split("\n").map((line) => {
      const [time, ...numbers] = line.split(",");
      return [time.replace(/(....)(..)(..) /, "$1-$2-$3T"), ...numbers.map((number, column) => number / (column < 4 ? 10_000 : 1))].join(" ");
    });
    assert.equal((await imported(first, file, "--symbol", "AAPL", "--interval", "1d")).added, 5_849);
    assert.deepEqual(await bars(second, "AAPL 1d trade"), expected);
    stored.set("AAPL 1d trade", expected);
  });

  await t.test("a dry run names adjusted prices and rows without prices, and changes nothing", async () => {
    const { stdout, stderr } = await send(first, "import", fileWith("DRY.csv", VENDORS[0][1].replaceAll("1962", "2024")), "--dry-run");
    assert.match(stdout, /^DRY 1d trade: 1 bar from 2024-01-02 to 2024-01-02\nchecked 1 bar/);
    assert.match(stderr, /"Adj Close".*for splits.*1 row without prices/s);
    assert.deepEqual(await bars(first, "DRY 1d trade"), []);
  });

  await t.test("a bad row in the last file is named, and no file is imported", async () => {
    for (const [row, reason] of [
      [`${NEW_YEAR - 60},50,4,1,3,1`, /open 50 is far outside of low 1 and high 4/],
      [`${NEW_YEAR},2,4,1,4,1`, /occurs twice, also in line 2/],
      [`${NEW_YEAR - 90},2,4,1,3,1`, /1m/],
    ]) {
      const error = await refused(second, folderWith({ "GOOD.csv": minutes(range(9)), "WRONG.csv": minutes(range(9)) + row }));
      assert.match(error, /WRONG.csv: line 11: .*nothing was imported/s);
      assert.match(error, reason);
    }
    assert.deepEqual(await bars(first, "GOOD 1m trade"), []);
    const report = await imported(first, fileWith("WRONG.csv", `${minutes(range(9))}${NEW_YEAR - 60},50,4,1,3,1`), "--skip-invalid");
    assert.deepEqual([report.added, report.left_out.invalid], [9, 1]);
  });

  await t.test("the symbols of one table stay apart", async () => {
    const file = fileWith("data.csv", `symbol,${HEADER}ONE,2024-01-02,2,4,1,3,1\nTWO,2024-01-02,2,4,1,3,10\nONE,2024-01-03,2,4,1,3,2\n`);
    assert.match(await refused(first, file, "--symbol", "ONE"), /both "ONE" and "TWO"/);
    await imported(first, file);
    assert.deepEqual([await volume(third, "ONE"), await volume(third, "TWO")], [3, 10]);
  });

  await t.test("minutes outside of the sessions are counted", async () => {
    const { stdout, stderr } = await send(first, "import", fileWith("US-D.csv", minutes(range(1_440))));
    assert.match(stdout, /added 390,/);
    assert.match(stderr, /left out 1050 bars outside of the market's sessions/);
  });

  await t.test("a table that is larger than the buffers can have the newest row first", async () => {
    const prices = [2, 4, 1, 3].map((price) => `${price}00000000.123456789012345678`).join(",");
    assert.equal((await imported(third, fileWith("LONG.csv", minutes(range(60_000).toReversed(), prices)))).added, 60_000);
    assert.equal(await volume(first, "LONG"), 60_000);
  });

  await t.test("an import waits for a busy node, says where it broke off, and can be completed", async (subtest) => {
    const file = fileWith("PARTS.csv", minutes(range(200)));
    const error = await refused(await proxy(subtest, first, [429, 200, 503, 200, 500]), file);
    assert.match(error, /stopped after 100 of 200 bars.*not confirmed: PARTS 1m trade from 2024-01-01T01:40:00Z on/s);
    assert.deepEqual(changes(await imported(second, file)), [100, 0, 0, 100]);
  });

  await t.test("a replacement removes old bars between its parts, but not between its files", async (subtest) => {
    await imported(first, fileWith("HOLES.csv", minutes(range(500))));
    const kept = range(200).filter((minute) => minute % 50 !== 49);
    const folder = folderWith({ "HOLES-1.csv": minutes(kept, "6,8,5,7"), "HOLES-2.csv": minutes([400, 401], "6,8,5,7") });
    assert.deepEqual(changes(await imported(await proxy(subtest, second, []), folder, "--replace")), [0, 198, 3, 0]);
    assert.deepEqual(await bars(third, "HOLES 1d trade"), ["2024-01-01T00:00 6 8 1 3 497"]);
  });

  await t.test("--from and --until select the rows and the range, which an empty table removes", async () => {
    const days = (dates, size) => fileWith("US-E.csv", HEADER + dates.map((day) => `2024-01-${day},2,4,1,3,${size}\n`).join(""));
    await imported(first, days([22, 23, 24, 25], 1));
    const options = ["--replace", "--from", "2024-01-23", "--until", "2024-01-24"];
    assert.deepEqual(changes(await imported(second, days([22, 23, 25], 10), ...options)), [0, 1, 1, 0]);
    assert.equal(await volume(third, "US-E"), 12);
    assert.match(await refused(first, "/dev/null", ...options), /found no bars/);
    await imported(first, "/dev/null", ...options, "--symbol", "US-E", "--interval", "1d", "--price", "trade");
    assert.equal(await volume(third, "US-E"), 2);
  });

  await t.test("the CSV of a node can be imported again", async () => {
    const csv = async (symbol, interval) => (await fetch(first.url(`/v1/bars/${symbol}?interval=${interval}&format=csv`), { headers: KEY })).text();
    for (const [symbol, interval] of [["US-A", "1d"], ["BTCUSDT", "1m"], ["GBPUSD", "1h"]]) {
      const original = await csv(symbol, interval);
      await imported(second, fileWith(`${symbol}.2_${interval}.csv`, original));
      assert.equal(await csv(`${symbol}.2`, interval), original);
    }
  });

  await t.test("imported bars outlast a drain and a restart", async () => {
    assert.ok(stored.size >= VENDORS.length);
    const check = (node) => Promise.all([...stored].map(([series, expected]) => same(series, () => bars(node, series), expected, nodes)));
    await third.down("SIGTERM");
    await formCluster([first, second]);
    await check(second);
    await third.up();
    await formCluster(nodes);
    await check(third);
    await restartAll(nodes);
    await check(first);
  });
});
