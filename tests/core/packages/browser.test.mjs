// The programs of the READMEs as apps that Vite builds, in Chromium, with three nodes.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { gzipSync } from "node:zlib";
import { CHROMIUM, chromium } from "../../support/js/browser.mjs";
import { ROOT, eventually, run, startNode, startNodes } from "../../support/js/harness.mjs";
import { buildApp, serveApp } from "./apps.mjs";
import { blocksOf } from "./project.mjs";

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
    assert.ok(bytes < 14 * 1024, `${bytes} bytes`);
  });

  const app = await buildReadme("react", node);
  const { page, seen } = await open(t, browser, app);
  const count = (event, topic) => seen.sent.filter((message) => message[3] === event && message[2] === topic).length;

  await t.test("the programs have no errors of types", async () => {
    const flags = ["--noEmit", "--strict", "--jsx", "react-jsx", "--module", "nodenext", "--target", "es2022", "--types", ""];
    await run(join(ROOT, "clients/typescript/node_modules/.bin/tsc"), [...flags, "main.tsx"], { cwd: app.root }).catch((error) => assert.fail(error.stdout));
  });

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

  await t.test("the other programs print prices and trades", () => {
    assert.ok(seen.logs.includes("1.10 1.20 live") && seen.logs.includes("103 3 new"), seen.logs.join("\n"));
    assert.deepEqual(seen.errors, []);
  });
});
