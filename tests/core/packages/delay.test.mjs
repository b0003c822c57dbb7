// The packages with a slow link, a slow program, a hidden tab and a lost network. tests/core/recency tests the whole way of a price.
import assert from "node:assert/strict";
import { test } from "node:test";
import { CHROMIUM, chromium } from "../../support/js/browser.mjs";
import { startNode, until } from "../../support/js/harness.mjs";
import { Hop } from "../../support/js/hop.mjs";
import { buildApp, serveApp } from "./apps.mjs";
import { client, python, reaches, script } from "./project.mjs";

const SYMBOLS = Array.from({ length: 50 }, (_, number) => `S${number}`);

/** A node with moving prices, behind a hop. */
async function start(t, symbols = ["S0"]) {
  const node = await startNode(t, '[market]\nstale_after = "10m"\n');
  const market = { node, hop: new Hop(), bid: 0 };
  const publish = (bid) => node.publish(...symbols.map((symbol) => ({ symbol, bid, ask: bid + 1, ts: Date.now() })));
  await publish(++market.bid);
  const timer = setInterval(() => publish(++market.bid).catch(() => {}), 250);
  t.after(() => clearInterval(timer));
  market.url = `http://127.0.0.1:${await market.hop.relay(t, node.http)}`;
  return market;
}

function slowReader(t, ...args) {
  const program = python(t, script("slow_reader"), ...args);
  return () => program.lines.map((line) => JSON.parse(line));
}

const oldAndLive = (quotes) => quotes.filter(({ status, age }) => status === "live" && age > 8).length;

const CASES = {
  async "a Python loop with blocking work gets the newest quotes"(t) {
    const { url } = await start(t, SYMBOLS);
    await Promise.all([0.3, 4].map(async (seconds) => {
      const quotes = slowReader(t, url, seconds, ...SYMBOLS);
      await until("20 s of work", () => quotes().length * seconds >= 20);
      assert.equal(oldAndLive(quotes()), 0);
      assert.ok(quotes().filter(({ status }) => status === "live").length > quotes().length / 2, JSON.stringify(quotes()));
    }));
  },

  async "a slow link makes values stale and older, and keeps its socket"(t) {
    const { url, hop } = await start(t);
    const tw = client(t, url);
    const ticker = tw.ticker("S0");
    const changes = [];
    ticker.each(({ quote, isStale, ageMs }) => changes.push({ status: isStale ? "stale" : "live", age: Date.now() / 1e3 - quote.ts / 1e6, reported: ageMs / 1e3 }), () => {});
    const quotes = slowReader(t, url, 0, "S0");
    const lives = [ticker, tw.tickers(["S0"]), tw.trades("S0"), tw.bars("S0", "1m"), tw.stats("S0"), tw.follow("top:movers", "movers")];
    await Promise.all([...lives.map((live) => reaches(live, "live")), until("a quote", () => quotes().length > 0)]);
    const { conn } = tw.socket;
    hop.fallBehind(30_000);
    await until("late quotes", () => [changes, quotes()].every((all) => all.at(-1).age > 18 || oldAndLive(all)));
    for (const all of [changes, quotes()]) {
      assert.equal(oldAndLive(all), 0);
      assert.ok(all.at(-1).reported > 12, JSON.stringify(all.at(-1)));
    }
    for (const live of lives) assert.deepEqual([live.get().status, live.get().error.code], ["stale", "connection_late"]);
    await reaches(tw.book("S0"), "connecting", ({ error }) => error.code === "connection_late");
    assert.equal(quotes().at(-1).code, "connection_late");
    hop.mend();
    await Promise.all([...lives.map((live) => reaches(live, "live")), until("a live quote", () => quotes().at(-1).status === "live")]);
    assert.ok(tw.socket.conn === conn && quotes().every(({ status }) => status !== "offline"));
  },

  async "a silent link is stale first, and then replaced"(t) {
    const { url, hop } = await start(t);
    const statuses = [];
    client(t, url).ticker("S0").subscribe(({ status }) => statuses.push(status));
    const quotes = slowReader(t, url, 0, "S0");
    const bothAre = (status) => until(status, () => statuses.at(-1) === status && quotes().at(-1).status === status);
    await bothAre("live");
    hop.silence();
    await bothAre("offline");
    assert.ok(statuses.includes("stale") && quotes().some(({ status }) => status === "stale"));
    hop.mend();
    await bothAre("live");
  },

  async "an update of a stale ticker claims no age"(t) {
    const node = await startNode(t, '[market]\nstale_after = "1s"\n');
    await node.publish({ symbol: "S0", bid: 1, ask: 2 });
    const ticker = client(t, node.url()).ticker("S0");
    const changes = [];
    ticker.each((change) => changes.push(change));
    await reaches(ticker, "stale");
    await node.publish({ symbol: "S0", trade: true, last: 1 });
    const { isStale, ageMs } = await until("the update", () => changes.find(({ quote }) => quote.last));
    assert.deepEqual([isStale, ageMs], [true, undefined]);
  },
};

test("late values", { concurrency: true }, (t) => Promise.all(Object.entries(CASES).map(([name, run]) => t.test(name, run))));

const reactApp = (url) => `
import { Tickwire } from "@tickwire/client";
import { useLive } from "@tickwire/client/react";
import { createRoot } from "react-dom/client";

const tw = new Tickwire("${url}");
globalThis.prices = tw.tickers(["S0"]);
function Price() {
  const { value, status } = useLive(prices);
  return value?.S0.value?.bid + " " + status;
}
createRoot(document.getElementById("app")).render(<Price />);`;

test("late values in Chromium", async (t) => {
  const market = await start(t);
  const browser = await chromium.launch(CHROMIUM);
  t.after(() => browser.close());
  const app = await serveApp(t, await buildApp("delay", reactApp(market.url)));
  const open = async (t, url, options) => {
    const page = await browser.newPage(options);
    t.after(() => page.close());
    t.after(() => market.hop.mend());
    await page.goto(url);
    return page;
  };
  const isLiveAbove = (page, bid) => until(`a live price above ${bid}`, async () => /(\d+) live/.exec(await page.evaluate("app.textContent"))[1] > bid);

  await t.test("a hidden tab renders without frames and timers", async (t) => {
    const page = await open(t, app);
    await isLiveAbove(page, 0);
    await page.evaluate('Object.defineProperty(document, "hidden", { value: true }); requestAnimationFrame = setTimeout = () => 1');
    await isLiveAbove(page, market.bid + 20);
  });

  await t.test("the browser's offline takes effect at once", async (t) => {
    const page = await open(t, app);
    await isLiveAbove(page, 0);
    market.hop.silence();
    assert.equal(await page.evaluate('dispatchEvent(new Event("offline")); prices.get().status'), "offline");
    market.hop.mend();
    await page.evaluate('dispatchEvent(new Event("online"))');
    await isLiveAbove(page, market.bid);
  });

  await t.test("a device that wakes from sleep has no live prices until the server responds", async (t) => {
    const page = await open(t, app);
    await isLiveAbove(page, 0);
    assert.equal(await page.evaluate("const before = Date.now; Date.now = () => before() + 3_600_000; prices.get().status"), "stale");
    await isLiveAbove(page, market.bid);
  });

  await t.test("the built-in page shows an outage on the chart of a phone, and above its rows", async (t) => {
    const page = await open(t, `${market.url}/?symbol=S0`, { viewport: { width: 390, height: 740 } });
    const texts = () => page.evaluate(() => [document.querySelector("#chart-warning").textContent, getComputedStyle(document.querySelector(".head"), "::after").content]);
    const shows = (pattern) => until(String(pattern), async () => pattern.test(await texts()));
    await page.waitForSelector("#plot[data-bars]");
    await shows(/^,none$/);
    market.hop.silence();
    await shows(/^connection delayed,"Connection delayed/);
    await shows(/^connection lost,"Connection lost/);
    market.hop.mend();
    await shows(/^,none$/);
  });
});
