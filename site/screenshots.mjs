// @ts-check
// Takes the screenshots of the manual from three real nodes with a simulated market. `make screenshots` runs it.
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { rmSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { CHROMIUM, chromium } from "../tests/support/js/browser.mjs";
import { ENTITLEMENTS, brokerSettings, customer } from "../tests/core/licensing/broker.mjs";
import { fileWith, launchNode } from "../tests/support/js/harness.mjs";
import { temporaryFolder } from "../tests/support/js/programs.mjs";
import { freePorts, PUBLISH_KEY, Server } from "../tests/support/js/server.mjs";

/** @typedef {Awaited<ReturnType<typeof chromium.launch>>} Browser */

const IMAGES = join(import.meta.dirname, "../docs/images");
const XTERM = join(import.meta.dirname, "node_modules/@xterm/xterm");
const BINARY = process.env.TICKWIRE_BIN ?? join(import.meta.dirname, "../target/debug/tickwire");
/** The time in which bars of one second fill the chart. */
const WARM_UP_MS = 50_000;
const TERMINAL = { cols: 120, rows: 9 };

/**
 * Reduces a screenshot to 256 colours, because every version of it stays in the history of the repository.
 * @param {string} name
 * @param {Buffer} png
 */
function save(name, png) {
  execFileSync("pngquant", ["--force", "--strip", "--nofs", "--output", join(IMAGES, name), "-"], { input: png });
}

/**
 * @param {Browser} browser
 * @param {Server} node
 */
async function capturePage(browser, node) {
  const page = await browser.newPage({ viewport: { width: 1400, height: 820 }, colorScheme: "dark", locale: "en-GB" });
  await page.goto(node.url("/?symbol=BTCUSDT&interval=1s"));
  await page.locator('.book[data-live="true"]').waitFor();
  // The rates on the page are averages over the last seconds.
  await sleep(10_000);
  save("page.png", await page.screenshot());
  await page.close();
}

/**
 * Shows the list and a chart on a phone, side by side.
 * @param {Browser} browser
 * @param {Server} node
 */
async function capturePhone(browser, node) {
  const viewport = { width: 390, height: 844 };
  const page = await browser.newPage({ viewport, colorScheme: "light", locale: "en-GB", hasTouch: true });
  await page.goto(node.url("/"));
  await page.locator(".spark-line[d]").nth(15).waitFor({ state: "attached" });
  const list = await page.screenshot();
  await page.getByTestId("row-BTCUSDT").tap();
  await page.locator('.book[data-live="true"]').waitFor();
  await page.locator('#legend [data-name="VWAP"]').waitFor();
  const chart = await page.screenshot();
  await page.close();

  const sheet = await browser.newPage();
  const images = [list, chart].map((png) => `<img src="data:image/png;base64,${png.toString("base64")}">`).join("");
  const style = "display: inline-flex; gap: 16px; padding: 16px; background: #d8dce3";
  await sheet.setContent(`<main style="${style}">${images}</main>`);
  save("phone.png", await sheet.locator("main").screenshot());
  await sheet.close();
}

/**
 * Shows a customer who is entitled to NASDAQ. NYSE's feed declares all but one second of the 15 minutes, so that the script need not wait for them.
 * @param {Browser} browser
 */
async function captureLicensed(browser) {
  const nasdaq = ["AAPL,Apple", "MSFT,Microsoft", "NVDA,Nvidia"].map((share) => `${share},NASDAQ,`);
  const nyse = ["IBM,IBM", "JPM,JPMorgan Chase", "XOM,Exxon Mobil"].map((share) => `${share},NYSE,899s`);
  const shares = [...nasdaq, ...nyse];
  const instruments = fileWith("instruments.csv", ["symbol,name,exchange,feed_delay", ...shares].join("\n"));
  const node = await launchNode((/** @type {string} */ data) => brokerSettings(data, "1s", instruments), ENTITLEMENTS);
  try {
    const viewport = { width: 1400, height: 680 };
    const page = await browser.newPage({ viewport, colorScheme: "dark", locale: "en-GB" });
    for (let step = 0; step < 160; step++) {
      await node.publish(...shares.map((share, index) => {
        const last = (190 + 14 * index + Math.sin(step / 17 + index) + Math.random() / 2).toFixed(2);
        return { symbol: share.split(",")[0], trade: true, last, last_size: Math.ceil(Math.random() * 500), ts: Date.now() - (nyse.includes(share) ? 899_000 : 0) };
      }));
      if (step === 130) await page.goto(node.url(`/?symbol=IBM&interval=1s&token=${customer("NASDAQ")}`));
      await sleep(250);
    }
    await node.publish({ symbol: "NVDA", status: "halted", reason: "LUDP" });
    await page.getByText("Halted: LUDP").waitFor();
    save("licensed-prices.png", await page.screenshot());
    await page.close();
  } finally {
    await node.stop();
  }
}

/** @param {Server[]} nodes */
function startClients(nodes) {
  return nodes.flatMap((node) => Array.from({ length: 8 }, () =>
    spawn(BINARY, ["watch", "BTCUSDT", "EURUSD", "book:BTCUSDT", "--url", node.socket(), "--for", "2m"], { stdio: "ignore" })));
}

/**
 * @param {Browser} browser
 * @param {Server[]} nodes
 */
async function captureAdmin(browser, nodes) {
  const clients = startClients(nodes);
  const { admin } = /** @type {Server & { admin: number }} */ (nodes[0]);
  const page = await browser.newPage({ viewport: { width: 1440, height: 700 }, colorScheme: "dark" });
  await page.goto(`http://127.0.0.1:${admin}/`);
  await page.getByTestId("key").fill(PUBLISH_KEY);
  await page.keyboard.press("Enter");
  // The start of the clients would show as delay.
  await sleep(10_000);
  await page.getByText("All checks pass").waitFor();
  save("admin.png", await page.screenshot());
  for (const client of clients) client.kill();
  await page.close();
}

/**
 * Records `tickwire observe` on a pseudo-terminal while clients load the cluster, and replays its output in xterm.js.
 * @param {Browser} browser
 * @param {Server[]} nodes
 */
async function captureObserve(browser, nodes) {
  const clients = startClients(nodes);
  const { admin } = /** @type {Server & { admin: number }} */ (nodes[0]);
  const command = `stty cols ${TERMINAL.cols} rows ${TERMINAL.rows}; exec "$BINARY" observe --admin http://127.0.0.1:${admin}`;
  const env = { PATH: process.env.PATH, TERM: "xterm-256color", LANG: "C.UTF-8", TICKWIRE_KEY: PUBLISH_KEY, BINARY };
  const observer = spawn("script", ["--quiet", "--command", command, "/dev/null"], { env });
  const exits = [observer, ...clients].map((child) => once(child, "exit"));
  let output = "";
  observer.stdout.setEncoding("utf8").on("data", (chunk) => { output += chunk; });
  await sleep(20_000);
  const screen = output;
  for (const client of clients) client.kill();
  if (observer.exitCode !== null) throw new Error(`tickwire observe ended early: ${screen}`);
  observer.stdin.end("q");
  await Promise.all(exits);

  const page = await browser.newPage({ deviceScaleFactor: 1.5 });
  await page.setContent('<body style="background: black"><main style="display: inline-block; padding: 16px"></main>');
  await page.addStyleTag({ path: join(XTERM, "css/xterm.css") });
  await page.addScriptTag({ path: join(XTERM, "lib/xterm.js") });
  await page.evaluate(({ size, text }) => {
    const terminal = new Terminal({ ...size, fontFamily: "monospace", fontSize: 14, lineHeight: 1.2 });
    terminal.open(document.getElementsByTagName("main")[0]);
    terminal.write(text);
  }, { size: TERMINAL, text: screen });
  await page.getByText("node-3").first().waitFor();
  save("observe.png", await page.locator("main").screenshot());
}

const seeds = (await freePorts(3)).map((port) => `127.0.0.1:${port}`);
const stores = temporaryFolder();
const browser = await chromium.launch(CHROMIUM);
/** @type {Server[]} */
const nodes = [];
try {
  for (const [index, mesh] of seeds.entries()) {
    const settings = [`node.id=node-${index + 1}`, `listen.mesh=${mesh}`, "cluster.discovery=static", `cluster.seeds=${JSON.stringify(seeds)}`];
    settings.push("store.kind=embedded", `store.path=${join(stores, String(index))}`);
    nodes.push(await Server.start(index === 0 ? '[[feed]]\nkind = "simulated"\nbooks = true' : "", settings.flatMap((setting) => ["--set", setting])));
  }
  console.log(`waiting ${WARM_UP_MS / 1000} s for the chart to fill`);
  await sleep(WARM_UP_MS);
  await capturePage(browser, nodes[0]);
  await capturePhone(browser, nodes[0]);
  await captureObserve(browser, nodes);
  await captureAdmin(browser, nodes);
  await captureLicensed(browser);
} finally {
  await Promise.all([browser.close(), ...nodes.map((node) => node.stop())]);
  rmSync(stores, { recursive: true, force: true });
}
