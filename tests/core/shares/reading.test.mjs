// Ranges of bars and trades: pages, dates and formats.
import assert from "node:assert/strict";
import { test } from "node:test";
import { formCluster, restartAll, same } from "../../support/js/harness.mjs";
import { NEW_YORK, calendar, get, startCluster } from "./market.mjs";

const MINUTE = 60_000_000;
const micros = (text) => Date.parse(text) * 1000;
const OPEN = micros("2024-12-03T09:30:00-05:00");
const MINUTES = Array.from({ length: 390 }, (_, index) => OPEN + index * MINUTE);
const SESSION = `from=${OPEN}&to=${OPEN + 390 * MINUTE}`;
const RECORDS = "application/vnd.tickwire.bars";
const trade = (symbol, ts, id = ts) => ({ symbol, trade: String(id), ts, last: "10.50", last_size: "2" });
const text = async (node, path) => (await fetch(node.url(path))).text();

/** Finds the times of the bars or trades in an answer of each format. */
const TIMES = {
  "application/json": async (answer) => {
    const { bars, trades, more, next } = await answer.json();
    assert.deepEqual([more, next ?? null], [answer.headers.has("x-tickwire-next"), answer.headers.get("x-tickwire-next")]);
    return (bars ?? trades).map((row) => row.start ?? row.ts);
  },
  "text/csv": async (answer) => (await answer.text()).split("\n").slice(1, -1).map((row) => micros(row.split(",")[0])),
  [RECORDS]: async (answer) => {
    const body = Buffer.from(await answer.arrayBuffer());
    return Array.from({ length: (body.length - 16) / 72 }, (_, index) => Number(body.readBigInt64LE(16 + 72 * index)));
  },
};

/** Reads all pages of a range, each from another node. */
async function paged(nodes, path, accept = "application/json") {
  const pages = [];
  let next;
  do {
    const answer = await fetch(nodes[pages.length % nodes.length].url(next ? `${path}&before=${next}` : path), { headers: { accept } });
    assert.equal(answer.status, 200);
    pages.unshift(await TIMES[accept](answer));
    assert.notEqual(pages[0].length, 0);
    next = answer.headers.get("x-tickwire-next");
  } while (next);
  return pages.flat();
}

test("three nodes serve ranges", async (t) => {
  const hours = calendar({ IBM: NEW_YORK, BHP: { exchangeTimeZone: "Australia/Sydney", weekdays: "10:00-16:00" } });
  const nodes = await startCluster(t, `[trades]\nremembered_min = 5000\nremembered_max = 5000\n${hours}`);
  // Sydney opens before midnight in UTC.
  const sydney = ["02T15:59", "03T10:00", "03T15:59", "04T10:00"].map((time) => micros(`2024-12-${time}:00+11:00`));
  const busy = Array.from({ length: 5100 }, (_, index) => OPEN + index * 1000);
  const times = { IBM: MINUTES, BHP: sydney, RARE: [MINUTES[0], MINUTES[10], MINUTES[25]], BUSY: busy };
  for (const [symbol, all] of Object.entries(times)) {
    await nodes[0].publish(...all.map((ts) => trade(symbol, ts)));
    const count = async () => (await get(nodes[0], `/v1/bars/${symbol}?limit=1000`)).bars?.reduce((sum, bar) => sum + bar.trades, 0);
    await same(`the bars of ${symbol}`, count, all.length, nodes);
  }

  await t.test("a range of bars says that there is more, and pages in each format", async () => {
    const first = await get(nodes[1], `/v1/bars/IBM?${SESSION}`);
    assert.deepEqual([first.more, first.bars.map((bar) => bar.start)], [true, MINUTES.slice(-100)]);
    for (const format of Object.keys(TIMES)) assert.deepEqual(await paged(nodes, `/v1/bars/IBM?${SESSION}&limit=130`, format), MINUTES);
  });

  await t.test("filled pages leave no interval out", async () => {
    for (const limit of [1, 4, 13, 26]) assert.deepEqual(await paged(nodes, `/v1/bars/RARE?fill=true&limit=${limit}`), MINUTES.slice(0, 26));
  });

  await t.test("a date is a whole day in the zone of the market", async () => {
    for (const date of ["2024-12-03", "20241203", "03.12.2024"]) {
      const range = `from=${date}&to=${date}`;
      for (const kind of ["bars", "trades"]) assert.deepEqual(await paged(nodes, `/v1/${kind}/BHP?${range}`), sydney.slice(1, 3));
      for (const symbol of ["BHP", "IBM", "RARE"]) assert.deepEqual(await paged(nodes, `/v1/bars/${symbol}?interval=1d&${range}`), [micros("2024-12-03")]);
    }
    assert.deepEqual(await paged(nodes, "/v1/bars/BHP?from=0001-01-01&to=9999-12-31"), sydney);
    for (const date of ["03/12/2024", "2024-02-30"]) assert.equal((await get(nodes[0], `/v1/bars/BHP?from=${date}`)).code, "invalid_params");
  });

  const busyRange = `/v1/trades/BUSY?from=${busy[200]}&to=${busy[5000]}`;
  await t.test("a range of trades pages, and says if trades are forgotten", async () => {
    assert.deepEqual(await paged(nodes, busyRange), busy.slice(200, 5000));
    for (const format of ["application/json", "text/csv"]) assert.deepEqual(await paged(nodes, `${busyRange}&limit=1200`, format), busy.slice(200, 5000));
    await same("forgotten trades", async () => (await get(nodes[1], `/v1/trades/BUSY?to=${busy[200]}`)).forgotten, true, nodes);
    for (const path of [busyRange, `/v1/trades/IBM?${SESSION}`]) assert.equal((await get(nodes[2], path)).forgotten, false);
    const { epoch } = await get(nodes[0], "/v1/trades/BUSY");
    assert.deepEqual(await paged(nodes, `${busyRange}&since=${epoch}/4990&limit=4`, "text/csv"), busy.slice(4990, 5000));
  });

  await t.test("a list of quotes has only the named symbols", async () => {
    for (const node of nodes) {
      const read = async (query) => {
        const { quotes, ...rest } = await get(node, `/v1/quotes?symbols=RARE,OTHER,IBM,IBM${query}`);
        return [quotes.map((quote) => quote.symbol), rest];
      };
      assert.deepEqual(await read(""), [["IBM", "RARE"], { next: null, unknown: ["OTHER"] }]);
      assert.deepEqual(await read("&limit=1"), [["IBM"], { next: "IBM" }]);
      assert.deepEqual(await read("&after=OTHER"), [["RARE"], { next: null }]);
    }
  });

  await t.test("a symbol with only trades has binary bars", async () => {
    assert.deepEqual(await paged(nodes, "/v1/bars/BHP?interval=1m", RECORDS), sydney);
  });

  await t.test("bars come as CSV", async () => {
    const table = await text(nodes[1], "/v1/bars/IBM?format=csv&limit=1");
    assert.equal(table, "start,open,high,low,close,volume,turnover,trades,gap\n2024-12-03T20:59:00Z,10.50,10.50,10.50,10.50,2,21.00,1,false\n");
  });

  await t.test("the id of a trade cannot become a formula", async () => {
    const cells = { "=1+1": "'=1+1", "@A1": "'@A1", "+1": "'+1", "-1": "'-1", "a-1": "a-1", "a;=1": `"a;'=1"`, 'a",b': '"a"",b"' };
    await nodes[0].publish(...Object.keys(cells).map((id) => ({ ...trade("TEXT", OPEN, id), auction: "close" })));
    const rows = Object.values(cells).map((cell) => `2024-12-03T14:30:00.000000Z,${cell},10.50,2,,all,new,close\n`);
    assert.equal(await text(nodes[2], "/v1/trades/TEXT?format=csv"), `ts,trade,price,size,side,effect,action,auction\n${rows.join("")}`);
  });

  await t.test("pages stay the same after a drain and a restart", async () => {
    await nodes[0].restart();
    await formCluster(nodes);
    await same("the trades", () => paged(nodes, `${busyRange}&limit=2000`), busy.slice(200, 5000), nodes);
    await restartAll(nodes);
    await same("the bars", () => paged(nodes, `/v1/bars/IBM?${SESSION}`), MINUTES, nodes);
  });
});
