// The programs of the READMEs as apps that Vite builds, in Chromium, with three nodes.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { gzipSync } from "node:zlib";
import { CHROMIUM, chromium } from "../../support/js/browser.mjs";
import { eventually, startNode, startNodes } from "../../support/js/harness.mjs";
import { buildApp, checkTypes, serveApp, writeApp } from "./apps.mjs";
import { blocksOf } from "./project.mjs";
import { blockWebSockets } from "./proxies.mjs";

const own = (name) => readFileSync(new URL(`app/${name}`, import.meta.url), "utf8");
const until = (what, check) => eventually(check, { what, within: 30_000 });

/** All programs of the package's README as one app. */
function buildReadme(name, node) {
  const programs = blocksOf("clients/typescript/README.md", /^tsx? test$/).join("\n").replace("https://quotes.example", node.url(""));
  return buildApp(name, programs + own("render.tsx"), `<script>${own("chart-stand-in.js")}</script>`);
}

async function open(t, browser, app) {
  const url = await serveApp(t, app);
  const page = await browser.newPage();
  const seen = { sent: [], sockets: 0, logs: [], errors: [] };
  page.on("websocket", (socket) => {
    seen.sockets += 1;
    socket.on("framesent", ({ payload }) => seen.sent.push(JSON.parse(payload)));
  });
  page.on("console", (message) => seen.logs.push(message.text())).on("pageerror", (error) => seen.errors.push(error));
  await page.goto(url);
  return { page, seen };
}

test("in Chromium", async (t) => {
  const [writer, node] = await startNodes(t, 3, '[market]\nstale_after = "10m"\n');
  const browser = await chromium.launch(CHROMIUM);
  t.after(() => browser.close());
  const minute = Math.floor(Date.now() / 60_000) * 60_000;
  const trade = (id, last, minutesAgo, more) => ({ symbol: "AAPL", trade: id, last, last_size: "3", ts: minute - minutesAgo * 60_000, ...more });
  await writer.publish({ symbol: "EURUSD", bid: "1.10", ask: "1.20" }, { symbol: "GBPUSD", bid: "1.30", ask: "1.40" }, trade(1, "100", 3), trade(2, "101", 2));

  await t.test("the example of the project's README shows a price", async (t) => {
    const app = await buildApp("first", blocksOf("README.md", /^js package$/)[0].replace("http://127.0.0.1:4000", node.url("")));
    const { page } = await open(t, browser, app);
    await until("the price", async () => (await page.title()) === "1.10 1.20 live");
    const bytes = gzipSync(app.scripts.join(""), { level: 9 }).length;
    t.diagnostic(`${bytes} bytes with phoenix.js and gzip`);
    assert.ok(bytes < 24 * 1024, `${bytes} bytes`);
  });

  const app = await buildReadme("react", node);
  const { page, seen } = await open(t, browser, app);
  const count = (event, topic) => seen.sent.filter((message) => message[3] === event && message[2] === topic).length;

  await t.test("the programs have no errors of types", () => checkTypes(app));

  await t.test("100 components on one symbol make one join, and leave it", async () => {
    const shows = (bid) => until(bid, async () => (await page.locator("span.live", { hasText: bid }).count()) === 100);
    await shows("1.30");
    await writer.publish({ symbol: "GBPUSD", bid: "1.31", ask: "1.40" });
    await shows("1.31");
    await page.evaluate("unmount()");
    await until("the leave", () => count("phx_leave", "ticker:GBPUSD") === 1);
    assert.deepEqual([count("phx_join", "ticker:GBPUSD"), seen.sockets], [1, 1]);
  });

  await t.test("the chart has live bars, also after a revision and in another interval", async () => {
    const shows = (...closes) => until(`the closes ${closes}`, async () => String(await page.evaluate("chart.bars.map((bar) => bar.close)")) === String(closes));
    await shows(100, 101);
    await writer.publish(trade(3, "102", 1));
    await shows(100, 101, 102);
    assert.equal(await page.evaluate("chart.resets"), 0);
    await writer.publish(trade(1, "99", 3, { action: "correct", ts: undefined }));
    await shows(99, 101, 102);
    await page.evaluate('chart.setResolution("5S")');
    await writer.publish(trade(4, "103", 0));
    await shows(99, 101, 102, 103);
    assert.deepEqual(await page.evaluate("chart.faults"), []);
    assert.equal(count("phx_join", "bars:AAPL:5s:trade"), 1);
  });

  await t.test("components and the chart follow a logout and a login", async (t) => {
    const locked = await startNode(t, '[auth.anonymous]\nread = false\n[market]\nstale_after = "10m"\n');
    await locked.publish({ symbol: "GBPUSD", bid: "1.30", ask: "1.40" }, trade(1, "100", 3), trade(2, "101", 2));
    const { page } = await open(t, browser, await buildReadme("locked", locked));
    const screen = () => page.evaluate('`${document.querySelector("span")?.outerHTML} ${chart.bars.map((bar) => bar.close)}`');
    const shows = (text) => until(text, async () => (await screen()) === text);
    await shows('<span class="live">1.30</span> 100,101');
    await page.evaluate("onLogout()");
    await shows('<span class="refused">…</span> ');
    await page.evaluate("onLogin()");
    await shows('<span class="live">1.30</span> 100,101');
    await until("both resets", () => page.evaluate("chart.resets === 2"));
    assert.deepEqual(await page.evaluate("chart.faults"), []);
  });

  await t.test("the manual's watchlist fills a table in React, on a network that blocks WebSockets", async (t) => {
    const { url } = await blockWebSockets(t, node);
    const start = `import { Tickwire } from "@tickwire/client";\nconst tw = new Tickwire("${url}");\n`;
    const app = await buildApp("watchlist", start + blocksOf("docs/watchlists.md", /^jsx/)[0] + own("table.tsx"));
    await checkTypes(app);
    const { page, seen } = await open(t, browser, app);
    const shows = (selector, text) => until(text, async () => (await page.locator(selector).allTextContents()).join().includes(text));
    await shows("tr.stale > *", "MSFT");
    await writer.publish(trade(1, "200", 24 * 60, { symbol: "MSFT" }), trade(2, "210.00", 0, { symbol: "MSFT" }));
    await shows("tr.live > *", "MSFT,210.00,5.00 %,3");
    // The hook skips its subscription until a symbol is chosen.
    for (const text of ["connecting none", "live 210.00", "connecting none"]) {
      await shows("button", text);
      await page.click("button");
    }
    assert.deepEqual(seen.errors, []);
  });

  await t.test("the recipe for Lightweight Charts draws late trades", async (t) => {
    const recipe = blocksOf("clients/typescript/README.md", /^ts chart$/)[0].replace("https://quotes.example", node.url("")).replace("AAPL", "LATE");
    const app = await buildApp("chart", `${recipe}Object.assign(globalThis, { series });`);
    await checkTypes(app);
    const late = (...values) => trade(...values, { symbol: "LATE" });
    await writer.publish(late(1, "10", 3), late(2, "12", 1));
    const { page, seen } = await open(t, browser, app);
    const shows = (highs) => until(highs, async () => String(await page.evaluate("series.data().map((candle) => candle.high)")) === highs);
    await shows("10,12");
    await writer.publish(late(3, "15", 3), late(4, "11", 2), late(5, "13", 0));
    await shows("15,11,12,13");
    assert.deepEqual([seen.errors, seen.logs.filter((line) => line.includes("Error"))], [[], []]);
  });

  await t.test("the other programs print prices and trades", () => {
    assert.ok(seen.logs.includes("1.10 1.20 live") && seen.logs.includes("103 3 new"), seen.logs.join("\n"));
    assert.deepEqual(seen.errors, []);
  });
});

test("strict types and watchlists reject unknown fields, and the usual types accept them", () => checkTypes(writeApp("types", own("types.ts"))));
