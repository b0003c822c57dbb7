// The web page in a real browser.
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { chromium } from "playwright-core";
import { CHROMIUM } from "../../support/js/browser.mjs";
import { Server, eventually, mint, tokenOf } from "../../support/js/harness.mjs";
import { startNginx } from "./nginx.mjs";

describe("the page in Chromium", () => {
  let server, browser, page;
  const problems = [];
  before(async () => {
    server = await Server.start(`
[[feed]]
kind = "simulated"
seed = 7
`);
    browser = await chromium.launch(CHROMIUM);
    page = await browser.newPage({ viewport: { width: 1280, height: 800 } });
    page.on("pageerror", (error) => problems.push(String(error)));
    await page.goto(server.url("/"));
  });
  after(async () => {
    await browser?.close();
    await server?.stop();
  });

  const total = async () => Number(await page.getByTestId("updates").getAttribute("data-total"));
  const state = () => page.getByTestId("connection").getAttribute("data-state");
  const cell = (symbol, name) => page.getByTestId(`row-${symbol}`).locator(`[data-cell="${name}"]`).textContent();
  const symbols = async () => {
    const ids = await page.locator('[data-testid^="row-"]').evaluateAll((rows) => rows.map((row) => row.dataset.testid));
    return ids.map((id) => id.slice("row-".length));
  };

  test("prices change, and the page marks them as simulated", async () => {
    await eventually(async () => (await state()) === "live", { what: "live" });
    const all = await eventually(async () => { const list = await symbols(); return list.length > 20 && list; }, { what: "rows" });
    const before = new Map(await Promise.all(all.map(async (symbol) => [symbol, await cell(symbol, "bid")])));
    await eventually(async () => {
      for (const symbol of all) if ((await cell(symbol, "bid")) !== before.get(symbol)) return true;
    }, { what: "a price moved" });
    assert.ok(await page.getByTestId("simulated").isVisible());
  });

  const chart = () => page.getByTestId("chart");
  const legend = () => page.getByTestId("legend").textContent();
  const bars = async () => Number(await page.getByTestId("plot").getAttribute("data-bars"));
  const focused = () => page.evaluate(() => document.activeElement?.dataset.testid ?? "");

  test("a click on a symbol shows its candles, which move", async () => {
    await page.getByTestId("chart-close").click();
    await page.getByTestId("row-EURUSD").click();
    assert.equal(await page.getByTestId("chart-title").textContent(), "EURUSD");
    await page.getByTestId("interval-1s").click();
    await eventually(async () => (await bars()) >= 3, { what: "some candles" });
    const before = await legend();
    await eventually(async () => (await legend()) !== before, { what: "the newest candle moves" });
    assert.equal(new URL(page.url()).search, "?symbol=EURUSD&interval=1s");
  });

  test("the first chart has a past", async () => {
    await eventually(async () => (await (await fetch(server.url("/v1/bars/XOM?limit=500&price=trade"))).json()).bars?.length === 500, { what: "the past of the last symbol", within: 60_000 });
    const first = await browser.newPage();
    await first.goto(server.url("/?symbol=BTCUSDT"));
    await eventually(async () => Number(await first.getByTestId("plot").getAttribute("data-bars")) >= 500, { what: "500 candles of a minute" });
    await first.getByTestId("legend").locator('[data-name="VWAP"]').waitFor();
    await first.getByTestId("tape").waitFor();
    await first.getByTestId("price-mid").click();
    await first.getByTestId("legend").getByText("quote").waitFor();
    assert.ok(Number(await first.getByTestId("plot").getAttribute("data-bars")) >= 500, "the mid price has a past too");
    assert.equal(await first.getByTestId("resume").textContent(), "", "nothing was interrupted");
    await first.getByTestId("interval-1d").click();
    // Without a store, a node keeps half of the year.
    await eventually(async () => (await first.getByTestId("plot").getAttribute("data-bars")) === "183", { what: "daily candles" });
    await first.close();
  });

  test("scrolling back loads older candles", async () => {
    // More minutes than the page loads at once.
    const start = Math.floor(Date.now() / 60_000) - 600;
    const quotes = Array.from({ length: 600 }, (_, minute) => ({ symbol: "OLD", bid: 100 + (minute % 7), ask: 101 + (minute % 7), ts: (start + minute) * 60 }));
    await server.publish(...quotes);
    const old = await browser.newPage();
    await old.goto(server.url("/?symbol=OLD"));
    const plot = old.getByTestId("plot");
    const loaded = async () => Number(await plot.getAttribute("data-bars"));
    await eventually(async () => (await loaded()) === 500, { what: "the newest candles" });
    await plot.press("Home");
    await eventually(async () => (await loaded()) === 600, { what: "the older candles" });
    // Another interval shows the same time, not the newest.
    await old.getByTestId("interval-5m").click();
    await eventually(() => loaded().then((count) => count > 0 && count < 200), { what: "candles of 5 minutes" });
    await plot.focus();
    const [time] = (await plot.getAttribute("aria-valuetext")).split(" UTC");
    assert.ok(Date.parse(`${time}Z`) < Date.now() - 5 * 3_600_000, time);
    await old.getByTestId("newest").click();
    await eventually(() => old.getByTestId("newest").isHidden(), { what: "the newest candle is visible again" });
    await old.close();
  });

  test("a link opens the chart, and Back closes it", async () => {
    const link = await browser.newPage();
    await link.goto(server.url("/?symbol=GBPUSD"));
    await eventually(async () => (await link.getByTestId("legend").textContent()).includes("UTC"), { what: "the candles of the link" });
    assert.equal(await link.getByTestId("chart-title").textContent(), "GBPUSD");
    await link.close();
    await page.goBack();
    assert.ok(await chart().isHidden());
    assert.equal(new URL(page.url()).search, "");
  });

  test("the keyboard opens, reads and closes a chart", async () => {
    await page.getByTestId("filter").fill("usd");
    await page.keyboard.press("ArrowDown");
    await page.keyboard.press("ArrowDown");
    const row = await focused();
    await page.keyboard.press("Enter");
    assert.equal(await focused(), "chart");
    await eventually(async () => (await legend()).includes("UTC"), { what: "the candles of the row" });
    await page.keyboard.press("Tab");
    await page.keyboard.press("ArrowLeft");
    await page.keyboard.press("ArrowLeft");
    assert.equal(await focused(), "interval-1s");
    assert.equal(new URL(page.url()).searchParams.get("interval"), "1s");
    await eventually(async () => (await bars()) >= 3, { what: "some candles" });
    await chart().focus();
    await page.keyboard.press("End");
    assert.equal(await focused(), "plot");
    const plot = page.getByTestId("plot");
    const newest = await plot.getAttribute("aria-valuetext");
    assert.match(newest, /UTC, Open .*, High .*, Low .*, Close /);
    await page.keyboard.press("Home");
    assert.notEqual(await plot.getAttribute("aria-valuetext"), newest);
    await page.keyboard.press("Escape");
    assert.ok(await chart().isHidden());
    assert.equal(await focused(), row);
    await page.getByTestId("filter").fill("");
  });

  test("the keys of the legend work wherever the focus is", async () => {
    const keys = await browser.newPage();
    await keys.goto(server.url("/"));
    await eventually(async () => (await keys.locator("[data-symbol]").count()) >= 40, { what: "rows" });
    const focus = () => keys.evaluate(() => document.activeElement.dataset.testid);
    const clickNowhere = () => keys.getByRole("heading", { name: "Tickwire" }).click();
    await keys.keyboard.press("ArrowDown");
    assert.equal(await focus(), "row-ADAUSDT", "the keys continue from the row of the first chart");
    await keys.getByTestId("theme").click();
    await keys.keyboard.press("ArrowDown");
    assert.equal(await focus(), "row-AMZN");
    await keys.getByTestId("row-EURJPY").click();
    await keys.getByTestId("interval-5m").click();
    await keys.keyboard.press("ArrowDown");
    assert.equal(await focus(), "row-EURUSD");
    await clickNowhere();
    await keys.keyboard.press("w");
    assert.equal(await keys.getByRole("button", { name: "Watch EURUSD" }).getAttribute("aria-pressed"), "true");
    await keys.keyboard.press("Enter");
    assert.equal(await keys.getByTestId("chart-title").textContent(), "EURUSD");
    await eventually(async () => (await keys.getByTestId("legend").textContent()).includes("UTC"), { what: "candles" });
    await clickNowhere();
    await keys.keyboard.press("ArrowLeft");
    assert.equal(await focus(), "plot");
    await keys.keyboard.press("/");
    await keys.keyboard.type("w-");
    assert.equal(await keys.getByTestId("filter").inputValue(), "w-", "keys in a field are text");
    await keys.close();
  });

  test("the page notices that the browser is offline", async () => {
    await page.context().setOffline(true);
    await eventually(async () => (await state()) === "offline", { what: "offline" });
    await page.context().setOffline(false);
    await eventually(async () => (await state()) === "live", { what: "live again", within: 30_000 });
  });

  test("nginx with gzip does not make the browser load the page again", async (t) => {
    const nginx = await startNginx(t, server.http, "gzip on; gzip_proxied any;");
    const first = await fetch(nginx.url("/"));
    const tag = first.headers.get("etag");
    assert.deepEqual([first.headers.get("content-encoding"), tag.slice(0, 2)], ["gzip", "W/"]);
    const again = await fetch(nginx.url("/"), { headers: { "if-none-match": tag } });
    assert.equal(again.status, 304);
    const other = await fetch(nginx.url("/"), { headers: { "if-none-match": 'W/"other"' } });
    assert.equal(other.status, 200);
  });

  test("the watchlist survives a reload", async () => {
    await page.getByTestId("row-EURUSD").getByRole("button", { name: "Watch EURUSD" }).click();
    assert.ok(await chart().isHidden(), "the star does not open the chart");
    await page.getByTestId("row-GBPUSD").focus();
    await page.keyboard.press("w");
    await page.getByTestId("watched").click();
    await page.reload();
    await eventually(async () => (await symbols()).length > 20, { what: "rows" });
    const visible = await page.locator('[data-testid^="row-"]:visible').evaluateAll((rows) => rows.map((row) => row.dataset.symbol));
    assert.deepEqual(visible, ["EURUSD", "GBPUSD"]);
    await page.getByTestId("watched").click();
  });

  test("the page resumes after a dropped connection", async () => {
    assert.ok((await page.getByTestId("drop").isHidden()) && (await page.getByTestId("updates").isHidden()));
    await page.getByTestId("diagnostics").click();
    await eventually(async () => (await total()) > 0, { what: "counted updates" });
    await page.getByTestId("drop").click();
    await eventually(async () => (await page.getByTestId("resume").getAttribute("data-recovered")) === "true", { what: "resumed" });
    await eventually(async () => (await state()) === "live", { what: "live again" });
  });

  test("the page reconnects after a server restart", async () => {
    await server.restart();
    await eventually(async () => (await state()) === "live", { what: "live after the restart", within: 30_000 });
    await eventually(async () => (await page.getByTestId("resume").getAttribute("data-recovered")) === "false", { what: "the page shows that it has not recovered" });
    const before = await total();
    await eventually(async () => (await total()) > before, { what: "updates flow" });
  });

  test("the page applies the chosen rate and fits on a phone", async () => {
    await page.getByTestId("diagnostics").click();
    await page.getByTestId("rate").selectOption("1s");
    await eventually(async () => (await state()) === "live", { what: "live at 1 s" });
    await page.setViewportSize({ width: 390, height: 844 });
    const overflow = () => page.evaluate(() => document.documentElement.scrollWidth - window.innerWidth);
    assert.ok((await overflow()) <= 0, `${await overflow()} px wider than the phone`);
    await page.getByTestId("row-EURUSD").click();
    await eventually(async () => (await legend()).includes("UTC"), { what: "candles on the phone" });
    assert.ok((await overflow()) <= 0, `${await overflow()} px wider than the phone with a chart`);
    await page.getByTestId("chart-close").click();
    assert.ok(await chart().isHidden());
    assert.deepEqual(problems, []);
  });
});

describe("the page in Chromium, with published quotes", () => {
  let browser;
  before(async () => { browser = await chromium.launch(CHROMIUM); });
  after(() => browser?.close());

  /** Starts a server and opens an empty tab. Both end with the test, which fails if a script of the page does. */
  async function start(t, config = "") {
    const server = await Server.start(config);
    const page = await browser.newPage();
    const problems = [];
    page.on("pageerror", (error) => problems.push(String(error)));
    t.after(async () => {
      await page.close();
      await server.stop();
      assert.deepEqual(problems, []);
    });
    return { server, page };
  }

  const quote = (symbol, bid = "1.1") => ({ symbol, bid, ask: "2.5" });
  const rows = (page) => page.locator("[data-symbol]:visible").evaluateAll((shown) => shown.map((row) => row.dataset.symbol));
  const hasRows = (page, expected) => eventually(async () => String(await rows(page)) === String(expected), { what: `the rows ${expected}`, within: 30_000 });
  const hasState = (page, expected) => page.locator(`#connection[data-state="${expected}"]`).waitFor();
  const hasBid = (page, symbol, bid) => page.getByTestId(`row-${symbol}`).locator('[data-cell="bid"]', { hasText: bid }).waitFor();

  test("prices that have stopped are not live, and the page says for how long", async (t) => {
    const { server, page } = await start(t);
    await page.goto(server.url("/"));
    await hasState(page, "connected");
    await server.publish(quote("A"));
    await hasState(page, "quiet");
    assert.equal(await page.getByTestId("connection").textContent(), "no new prices");
    await page.reload();
    await hasState(page, "quiet");
    assert.ok(Number(/^for (\d+) s$/.exec(await page.getByTestId("age").textContent())[1]) >= 5, "the age counts from the quote");
    await eventually(async () => {
      await server.publish(quote("A", "1.2"));
      return /^prices [\d.]+ s old$/.test(await page.getByTestId("age").textContent());
    }, { what: "the age of live prices" });
    await hasState(page, "live");
  });

  test("there are movers on the first day of a server", async (t) => {
    const { server, page } = await start(t);
    const ts = Date.now();
    await server.publish(...[quote("A"), quote("B"), quote("C"), quote("A", "1.0"), quote("C", "1.5")].map((one) => ({ ...one, ts })));
    await page.goto(server.url("/"));
    await page.getByTestId("tab-movers").click();
    await hasRows(page, ["C", "A"]);
  });

  test("the search finds the last of 20,000 symbols, which can be watched", async (t) => {
    const { server, page } = await start(t);
    const names = Array.from({ length: 20_000 }, (_, number) => `S${String(number).padStart(5, "0")}`);
    for (const at of [0, 10_000]) await server.publish(...names.slice(at, at + 10_000).map((name) => quote(name)));
    await page.goto(server.url("/"));
    await page.getByTestId("truncated").waitFor();
    await page.getByTestId("filter").fill("s1");
    await hasRows(page, names.slice(10_000, 10_100));
    assert.match(await page.getByTestId("truncated").textContent(), /More symbols match/);
    await page.getByTestId("filter").fill("19999");
    await hasRows(page, ["S19999"]);
    await page.getByTestId("row-S10000").waitFor({ state: "detached" });
    await server.publish(quote("S19999", "1.7"));
    await hasBid(page, "S19999", "1.7");
    await page.getByRole("button", { name: "Watch S19999" }).click();
    await page.getByTestId("watched").click();
    await page.reload();
    await hasRows(page, ["S19999"]);
  });

  test("without anonymous reading, the page asks for a token", async (t) => {
    const { server, page } = await start(t, "[auth.anonymous]\nread = false");
    await server.publish(...Array.from({ length: 600 }, (_, number) => quote(`A${number}`)), quote("ZINC"));
    const signIn = async (token) => {
      await page.getByTestId("token").fill(token);
      await page.keyboard.press("Enter");
    };
    await page.goto(server.url("/"));
    await hasState(page, "signed-out");
    await signIn("not.a.token");
    await page.getByText("The token was refused").waitFor();
    await signIn(`Bearer ${mint({ sub: "ann", allow: ["ticker:ZINC"], exp: Date.now() / 1000 + 600 })}`);
    await hasRows(page, ["ZINC"]);
    assert.equal(new URL(page.url()).search, "", "the token is not in the address");
    await server.publish(quote("ZINC", "1.7"));
    await hasBid(page, "ZINC", "1.7");
    await page.getByTestId("row-ZINC").click();
    await page.getByTestId("legend").getByText("UTC").waitFor();
    await page.getByTestId("account").click();
    await hasState(page, "signed-out");
    assert.ok(await page.getByTestId("token").isVisible());
  });

  const figure = (page, name, value) => page.getByTestId("legend").locator(`[data-name="${name}"]`).getByText(value, { exact: true }).waitFor();
  const tape = (page) => page.getByTestId("tape").locator("tbody tr").evaluateAll((shown) => shown.map((row) => `${row.dataset.side} ${row.cells[1].textContent} ${row.cells[2].textContent}`));
  const hasTape = (page, expected) => eventually(async () => String(await tape(page)) === String(expected), { what: `the trades ${expected}` });
  /** Noon of yesterday in seconds, so that no test meets the start of a minute or a day. */
  const noon = (Math.floor(Date.now() / 86_400_000) - 0.5) * 86_400;

  test("a symbol with only trades has a price, volume, VWAP and its last trades", async (t) => {
    const { server, page } = await start(t);
    const trade = (id, last, last_size, side) => ({ symbol: "ACME", trade: id, last, last_size, side, ts: noon + id });
    await server.publish(trade(1, "10.00", "1", "buy"), trade(2, "10.25", "3", "sell"));
    await page.goto(server.url("/"));
    await page.getByTestId("row-ACME").getByText("10.25").click();
    await figure(page, "Volume", "4");
    await figure(page, "VWAP", "10.19");
    await hasTape(page, ["sell 10.25 3", "buy 10.00 1"]);
    assert.ok(await page.getByTestId("price-mid").isHidden());
    await server.publish(trade(3, "12.00", "4", "buy"), { ...trade(1, "11.00", "2"), action: "correct" }, { symbol: "ACME", trade: 2, action: "cancel" });
    await hasTape(page, ["buy 12 4", "buy 11 2"]);
    await figure(page, "Volume", "6");
    await figure(page, "VWAP", "11.67");
    await page.setViewportSize({ width: 390, height: 844 });
    await eventually(() => page.evaluate(() => document.documentElement.scrollWidth <= window.innerWidth), { what: "the chart fits on a phone" });
    assert.ok(await page.getByTestId("tape").isVisible());
  });

  const tradeAt = (symbol, last, second) => ({ symbol, trade: `t${second}`, last, last_size: "1", ts: noon + second });

  test("a new symbol appears, although the page polls nothing", async (t) => {
    const { server, page } = await start(t);
    await page.clock.install();
    await page.goto(server.url("/"));
    await page.getByTestId("empty").waitFor();
    const requests = [];
    page.on("request", (request) => requests.push(new URL(request.url()).pathname));
    await page.clock.runFor(6000);
    await server.publish(quote("A"));
    await hasRows(page, ["A"]);
    assert.deepEqual(requests.filter((path) => path === "/v1/quotes"), ["/v1/quotes"]);
    await server.publish(quote("B"));
    await hasRows(page, ["A", "B"]);
    assert.deepEqual(await (await fetch(server.url("/v1/topics/$symbols:count"))).json(), { count: 2 });
  });

  test("the number of symbols needs a grant for all tickers", async (t) => {
    const server = await Server.start("[auth.anonymous]\nread = false");
    t.after(() => server.stop());
    const count = (allow) => fetch(server.url("/v1/topics/$symbols:count"), { headers: { authorization: `Bearer ${tokenOf("ann", { allow })}` } });
    assert.deepEqual([(await count(["ticker:*"])).status, (await count(["ticker:A"])).status], [200, 403]);
  });

  test("the keyboard sorts by a column, and rows out of view move up", async (t) => {
    const { server, page } = await start(t);
    const names = Array.from({ length: 60 }, (_, number) => `S${number + 10}`);
    await server.publish({ symbol: "BLANK", bid: "1" }, ...names.flatMap((name, number) => [tradeAt(name, "30", 0), tradeAt(name, String(number + 1), 1)]));
    await page.goto(server.url("/"));
    const sortsTo = async (name, order, expected) => {
      await page.getByRole("button", { name, exact: true }).press("Enter");
      await hasRows(page, expected);
      assert.equal(await page.getByRole("columnheader", { name }).getAttribute("aria-sort"), order);
      assert.equal(await page.locator("[aria-sort]").count(), order === null ? 0 : 1);
    };
    await sortsTo("Last", "descending", [...names.toReversed(), "BLANK"]);
    await sortsTo("Symbol", "ascending", ["BLANK", ...names]);
    await sortsTo("Change", "descending", [...names.toReversed(), "BLANK"]);
    await server.publish(tradeAt("S10", "100", 2));
    await hasRows(page, ["S10", ...names.slice(1).reverse(), "BLANK"]);
    await sortsTo("Change", "ascending", [...names.slice(1), "S10", "BLANK"]);
    await sortsTo("Change", null, ["BLANK", ...names]);
  });

  test("the ladder shows a book with its state, and only to readers with the right", async (t) => {
    const { server, page } = await start(t, '[market]\nstale_after = "10m"');
    const book = page.getByTestId("book");
    const lines = async () => (await book.locator("tbody tr:visible").allInnerTexts()).map((text) => text.trim().replace(/\s+/g, " "));
    const hasLines = (...expected) => eventually(async () => String(await lines()) === String(expected), { what: `the ladder ${expected}` });
    const isGrey = (state) => page.locator('#book[data-live="false"]').getByText(state).waitFor();
    const snapshot = { symbol: "ACME", book: "snapshot", bids: [["99.5", "0.1"], ["99.25", "0.2"]], asks: [["100.25", "4"], ["102", "1"]] };
    const replies = [];
    page.on("websocket", (socket) => socket.on("framereceived", ({ payload }) => replies.push(payload)));
    const isHiddenAfter = async (reason) => {
      await eventually(() => replies.some((reply) => reply.includes("book:ACME") && reply.includes(reason)), { what: reason });
      await page.getByTestId("legend").getByText("UTC").waitFor();
      assert.ok((await book.isHidden()) && (await page.getByTestId("problem").isHidden()));
    };

    await server.publish(quote("ACME"));
    await page.goto(server.url("/?symbol=ACME"));
    await isHiddenAfter("no_book");
    await server.publish(snapshot);
    await hasLines("102.00 1.0 5.0", "100.25 4.0 4.0", "Spread 0.75", "99.50 0.1 0.1", "99.25 0.2 0.3");
    await book.getByLabel("Grouping").selectOption("0.5");
    await hasLines("102.0 1.0 5.0", "100.5 4.0 4.0", "Spread ≤ 1.0", "99.5 0.1 0.1", "99.0 0.2 0.3");
    await server.publish({ symbol: "ACME", book: "stale" });
    await isGrey("stale: source lost");
    await page.setViewportSize({ width: 390, height: 844 });
    await server.publish({ ...snapshot, bids: [["101", "2"]], partial: true });
    await hasLines("102.0 1.0 5.0", "100.5 4.0 4.0", "crossed incomplete", "101.0 2.0 2.0");
    await eventually(() => page.evaluate(() => document.documentElement.scrollWidth <= window.innerWidth), { what: "the ladder fits on a phone" });
    await server.down("SIGKILL");
    await isGrey("offline");
    await server.up();
    await isGrey("no book");
    await server.publish(quote("ACME"), snapshot);
    await page.locator('#book[data-live="true"]').waitFor();

    server.args.push("--set", "books.join=token");
    await server.restart();
    await server.publish(quote("ACME"), snapshot);
    await page.goto(server.url(`/?symbol=ACME&token=${mint({ sub: "ann", allow: ["ticker:ACME"], exp: Date.now() / 1000 + 600 })}`));
    await isHiddenAfter("unauthorized");
  });

  test("an empty chart shows the first trade of its symbol", async (t) => {
    const { server, page } = await start(t);
    await server.publish({ symbol: "ACME", bid: "10" });
    await page.goto(server.url("/?symbol=ACME"));
    await page.getByText("No candles yet").waitFor();
    await server.publish({ symbol: "ACME", trade: 1, last: "10.5", last_size: "7" });
    await figure(page, "Volume", "7");
    assert.equal(await page.getByTestId("price-trade").getAttribute("aria-checked"), "true");
  });

  test("the VWAP includes the trades of the day before the loaded candles", async (t) => {
    const { server, page } = await start(t);
    const trade = (minute) => ({ symbol: "ACME", trade: minute, last: minute < 100 ? "40.25" : "10.25", last_size: 1, ts: noon + minute * 60 });
    await server.publish(...Array.from({ length: 600 }, (_, minute) => trade(minute)));
    await page.goto(server.url("/?symbol=ACME"));
    await figure(page, "VWAP", "15.25");
    assert.equal(await page.getByTestId("plot").getAttribute("data-bars"), "500");
  });

  test("the user chooses between the mid price and trades, and the link keeps the choice", async (t) => {
    const { server, page } = await start(t);
    await server.publish(quote("ACME"), quote("EURUSD"));
    await page.goto(server.url("/?symbol=ACME"));
    await page.getByTestId("legend").getByText("1 quote").waitFor();
    assert.ok(await page.getByTestId("price-trade").isHidden());
    await server.publish({ symbol: "ACME", trade: 1, last: "2.5", last_size: "7" });
    await eventually(async () => (await fetch(server.url("/v1/bars/ACME?price=trade"))).ok, { what: "a bar of the trade" });
    await page.getByTestId("price-trade").click();
    await figure(page, "Volume", "7");
    await page.getByTestId("price-mid").click();
    await page.reload();
    await page.getByTestId("legend").getByText("1 quote").waitFor();
    assert.equal(await page.getByTestId("price-mid").getAttribute("aria-checked"), "true");
    await page.getByTestId("price-mid").press("ArrowRight");
    await figure(page, "Volume", "7");
    await page.getByTestId("row-EURUSD").click();
    await page.getByTestId("legend").getByText("1 quote").waitFor();
    assert.ok((await page.getByTestId("tape").isHidden()) && (await page.getByTestId("price-trade").isHidden()));
  });

  test("symbols with ^, = and & have rows, charts and links", async (t) => {
    const { server, page } = await start(t);
    const names = ["EURUSD=X", "M&M", "^GSPC"];
    await server.publish(...names.map((name) => quote(name)));
    await page.goto(server.url("/"));
    for (const name of names) {
      await page.getByTestId("filter").fill(name.toLowerCase());
      await hasRows(page, [name]);
      await page.getByTestId(`row-${name}`).click();
      await page.reload();
      await page.getByTestId("legend").getByText("UTC").waitFor();
      assert.equal(await page.getByTestId("chart-title").textContent(), name);
      await server.publish(quote(name, "1.7"));
      await hasBid(page, name, "1.7");
      await page.getByTestId("legend").getByText("2.1").first().waitFor();
      const read = async (path) => (await fetch(server.url(path + encodeURIComponent(name)))).json();
      assert.equal((await read("/udf/search?query="))[0].symbol, name);
      assert.equal((await read("/udf/quotes?symbols=")).d[0].v.bid, 1.7);
      assert.equal((await read("/v1/symbols?names=")).quotes[0].symbol, name);
    }
  });
});
