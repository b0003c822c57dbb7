// The built-in page in Chromium, with shares on three nodes.
import assert from "node:assert/strict";
import { test } from "node:test";
import { CHROMIUM, chromium } from "../../../support/js/browser.mjs";
import { fileWith, restartAll, same, until } from "../../../support/js/harness.mjs";
import { KEY, NEW_YORK, calendar, get, startCluster } from "../market.mjs";

const DAY_MS = 86_400_000;
const dateIn = (days) => new Date(Date.now() + days * DAY_MS).toISOString().slice(0, 10);

/** Holidays keep this market closed whenever the test runs. */
const CLOSED = { ...NEW_YORK, holidays: [-1, 0, 1].map(dateIn) };
const MARKUP = "<img src=x onerror=alert(1)> & <b>Sons</b>";
const INSTRUMENTS = `symbol,name,exchange,currency,tick_size,splits
IBM,International Business Machines,NYSE,USD,0.01,
ACME,${MARKUP},NYSE,USD,0.005,
AAPL,Apple Inc.,NASDAQ,USD,0.01,2020-08-31 4:1
S9999,Zürich Widgets,SIX,CHF,0.05,
`;

const trade = (symbol, time, last, last_size, more = {}) => ({ symbol, trade: time, ts: `2013-10-${time}-04:00`, last, last_size, ...more });
const TRADES = [
  trade("IBM", "04T15:59:00", "100", "10"),
  trade("IBM", "07T09:30:00", "80", "1000"),
  trade("IBM", "07T16:00:30", "82", "4000", { auction: "close" }),
  trade("IBM", "07T17:15:00", "85", "7"),
  trade("ACME", "04T15:00:00", "10", "1"),
  trade("ACME", "07T15:00:00", "10.5", "20"),
];

async function importDays(node, symbol, rows, query = "") {
  const request = { method: "POST", headers: { ...KEY, "content-type": "text/csv" }, body: ["date,open,high,low,close,volume", ...rows].join("\n") };
  const answer = await fetch(node.url(`/v1/bars/${symbol}?interval=1d&price=trade${query}`), request);
  assert.ok(answer.ok, await answer.text());
}

/** The topics that the newest socket of a page has joined. Each symbol of a watchlist counts as `row:SYMBOL`. */
function watchJoins(page) {
  const topics = new Set();
  page.on("websocket", (socket) => {
    topics.clear();
    socket.on("framesent", ({ payload }) => {
      const [topic, event, { symbols = [] }] = JSON.parse(payload).slice(2);
      for (const symbol of symbols) topics[event === "remove" ? "delete" : "add"](`row:${symbol}`);
      if (topic.startsWith("$")) return;
      if (event === "phx_join") topics.add(topic);
      if (event === "phx_leave") topics.delete(topic);
    });
  });
  return topics;
}

/** Runs in the page, and collects the labels of the chart's axes. */
function recordLabels() {
  const { prototype } = CanvasRenderingContext2D;
  const { fillText } = prototype;
  window.labels = new Set();
  prototype.fillText = function (text, ...place) {
    window.labels.add(text);
    fillText.call(this, text, ...place);
  };
}

test("the page shows shares", async (t) => {
  const market = `[market]\nstale_after = "1s"\ninstruments = "${fileWith("instruments.csv", INSTRUMENTS)}"\n`;
  const nodes = await startCluster(t, market + calendar({ IBM: CLOSED, ACME: CLOSED, AAPL: CLOSED }));
  const browser = await chromium.launch(CHROMIUM);
  t.after(() => browser.close());
  const page = await browser.newPage({ viewport: { width: 1280, height: 800 }, timezoneId: "Asia/Tokyo", locale: "en-US" });
  const problems = [];
  page.on("pageerror", (error) => problems.push(String(error)));
  await page.addInitScript(recordLabels);
  const topics = watchJoins(page);
  await nodes[0].publish(...TRADES, { symbol: "EURUSD", bid: "1.1", ask: "1.2", ts: "2013-10-07T12:00:00Z" });

  const byId = (id) => page.getByTestId(id);
  const has = (locator, texts) => same(String(locator), () => locator.allTextContents(), texts, nodes);
  const cells = (symbol, selector) => byId(`row-${symbol}`).locator(selector);
  const legend = (selector) => byId("legend").locator(selector);
  const hasRows = (symbols) => has(page.locator("[data-symbol]:visible .name"), symbols);
  const hasFigures = () => has(cells("IBM", ".mark, .full-name, .last, .change, .volume"), ["closed", "International Business Machines", "82.00", "−18.00%", "5K"]);
  const hasOldest = (texts) =>
    same("the oldest candle", () => byId("plot").press("Home").then(() => legend('.time, [data-name="C"], .figure').allTextContents()), texts, nodes);

  await t.test("each node shows the name, the close, and the change and volume of the day", async () => {
    for (const node of nodes) {
      await page.goto(node.url("/"));
      await hasFigures();
    }
    assert.equal(await cells("IBM", ".last").getAttribute("data-note"), "USD");
    await has(cells("ACME", ".last"), ["10.500"]);
  });

  await t.test("a closed market is not a dead feed", async () => {
    await has(cells("EURUSD", ".mark"), ["stale"]);
    await has(byId("connection"), ["no new prices"]);
    await byId("filter").fill("business mach");
    await hasRows(["IBM"]);
    await has(byId("connection"), ["closed"]);
    assert.match(await byId("age").textContent(), /^opens \S+ 09:30 E[SD]T$/);
  });

  await t.test("a name is text, and fits on a phone", async () => {
    await page.setViewportSize({ width: 360, height: 740 });
    await page.goto(nodes[1].url("/?symbol=ACME"));
    await has(cells("ACME", ".full-name"), [MARKUP]);
    await has(byId("chart-instrument"), [`${MARKUP} · NYSE · USD · tick 0.005`]);
    assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 360);
    await page.setViewportSize({ width: 1280, height: 800 });
  });

  await t.test("the tabs rank by the trading day, and follow new trades", async () => {
    await page.goto(nodes[1].url("/"));
    await byId("tab-active").click();
    await hasRows(["IBM", "ACME"]);
    await byId("tab-movers").click();
    await hasRows(["ACME", "IBM"]);
    await nodes[2].publish(trade("ACME", "07T15:30:00", "5", "30"));
    await hasRows(["IBM", "ACME"]);
    await has(cells("ACME", ".last, .change, .volume"), ["5.000", "−50.00%", "50"]);
  });

  await t.test("times are in the exchange's or the reader's zone, and days keep their date", async () => {
    const times = page.locator('[data-symbol="IBM"] .time, #legend .time, #tape tr:first-child > :first-child');
    const hasLabel = (text) => until(`the label ${text}`, () => page.evaluate((label) => window.labels.has(label), text), nodes);
    await page.goto(nodes[2].url("/?symbol=ACME"));
    await has(times, ["17:15:00", "2013-10-07 15:30 EDT", "Time (EDT)", "15:30:00"]);
    await byId("plot").press("End");
    await hasLabel("07 Oct '13   15:30");
    await byId("zone").selectOption("reader");
    await has(times, ["06:15:00", "2013-10-08 04:30 GMT+9", "Time (GMT+9)", "04:30:00"]);
    await byId("plot").press("End");
    await hasLabel("08 Oct '13   04:30");
    await page.goto(nodes[2].url("/?symbol=ACME&interval=1d"));
    await has(times, ["06:15:00", "2013-10-07", "Time (GMT+9)", "04:30:00"]);
    await byId("zone").selectOption("exchange");
    await has(times, ["17:15:00", "2013-10-07", "Time (EDT)", "15:30:00"]);
    await byId("plot").press("End");
    await hasLabel("07 Oct '13");
  });

  await t.test("a symbol without a quote shows its imported days, adjusted and without a VWAP", async () => {
    await importDays(nodes[0], "AAPL", ["2020-08-27,500,500,500,500,100", "2020-08-28,504,504,504,504,100", "2020-08-31,129,129,129,129,900"]);
    await page.goto(nodes[1].url("/"));
    await has(cells("AAPL", ".last, .change"), ["129.00", "+2.38%"]);
    await byId("row-AAPL").click();
    await hasOldest(["2020-08-27", "125.00", "400"]);
  });

  await t.test("an open chart shows a repair that removes a day and changes another", async () => {
    await importDays(nodes[2], "AAPL", ["2020-08-28,508,508,508,508,50"], "&replace=true&from=2020-08-27");
    await hasOldest(["2020-08-28", "127.00", "200"]);
  });

  await t.test("the figures and the chart are the same after a restart", async () => {
    await restartAll(nodes);
    await page.reload();
    await hasFigures();
    await hasOldest(["2020-08-28", "127.00", "200"]);
  });

  await t.test("the chart continues imported days with the first quote", async () => {
    await nodes[0].publish({ symbol: "AAPL", bid: 130, ask: 130, ts: "2020-09-01T15:00:00Z" });
    await same("the series", async () => (await get(nodes[1], "/udf/symbols?symbol=AAPL")).prices, ["mid", "trade"]);
    await page.reload();
    await page.locator('[data-price="mid"] [data-bars="3"]').waitFor();
  });

  await t.test("an open page follows new trades after a drain", async () => {
    await nodes[0].down();
    await nodes[2].publish(trade("ACME", "07T15:45:00", "11", "50"));
    await has(cells("ACME", ".last, .change, .volume"), ["11.000", "+10.00%", "100"]);
    await hasFigures();
  });

  await t.test("of 10,000 symbols, only the visible ones are joined", async () => {
    const quote = (number, bid = "1.1") => ({ symbol: `S${String(number).padStart(4, "0")}`, bid, ask: "2.5" });
    await nodes[1].publish(...Array.from({ length: 10_000 }, (_, number) => quote(number)));
    await page.goto(nodes[2].url("/"));
    await byId("chart-close").click();
    await until("the join of the first row", () => topics.has("row:S0000"), nodes);
    await until("the leaves of the chart", () => topics.size <= 20, nodes);
    await byId("row-S0400").scrollIntoViewIfNeeded();
    await until("the joins of other rows", () => topics.has("row:S0400") && !topics.has("row:S0000"), nodes);
    await until("the leaves of all hidden rows", () => topics.size <= 25, nodes);
    assert.ok(topics.size <= 25, `${topics.size} topics`);
    await nodes[1].publish(quote(400, "1.7"));
    await has(cells("S0400", ".bid"), ["1.7"]);
    assert.match(await cells("S0400", ".time").textContent(), /^\d\d:\d\d:\d\d$/, "a quote without a time has that of its arrival");
    await byId("filter").fill("zürich");
    await hasRows(["S9999"]);
    await same("the topics", () => [...topics], ["row:S9999"], nodes);
    await byId("diagnostics").click();
    await same("the topics with diagnostics", () => [...topics], ["row:S9999", "ticker:S9999"], nodes);
    await has(byId("lost"), ["0"]);
  });

  assert.deepEqual(problems, []);
});

test("the page lists an expired contract only if its address names it", async (t) => {
  const file = fileWith("instruments.csv", "symbol,expiry\nGONE,2015-12-18\nLIVE,2127-03-21");
  const nodes = await startCluster(t, `[market]\ninstruments = "${file}"`);
  await nodes[0].publish({ symbol: "GONE", last: "1" }, { symbol: "LIVE", last: "2" });
  await same("both quotes", async () => (await get(nodes[0], "/v1/quotes")).quotes.length, 2);
  const browser = await chromium.launch(CHROMIUM);
  t.after(() => browser.close());
  const page = await browser.newPage();
  const rows = async () => (await page.locator("[data-symbol]:visible .name").allTextContents()).sort();

  await page.goto(nodes[0].url("/"));
  await same("the current contract", rows, ["LIVE"]);
  await page.goto(nodes[0].url("/?symbol=GONE"));
  await same("both contracts", rows, ["GONE", "LIVE"]);
});
