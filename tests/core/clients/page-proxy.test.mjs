// The web pages below the path of a proxy, with the manual's configuration of nginx.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, test } from "node:test";
import { CHROMIUM, chromium } from "../../support/js/browser.mjs";
import { PUBLISH_KEY, same, startNode, tickwire, tokenOf, until } from "../../support/js/harness.mjs";
import { startNginx } from "./nginx.mjs";

/** @typedef {import("playwright-core").Page} Page */

const guide = readFileSync(new URL("../../../docs/built-in-page.md", import.meta.url), "utf8");
const [, LOCATION] = /^```nginx\n([^]*?)^```/m.exec(guide);

/** @type {(path: string, port: number) => string} */
const location = (path, port) => LOCATION.replaceAll("/markets", path).replace(":4000", `:${port}`);

const browser = await chromium.launch(CHROMIUM);
after(() => browser.close());

/**
 * Opens a page, and records the path and status of each response. The test fails if a request leaves `base`.
 * @param {import("node:test").TestContext} t
 * @param {string} base
 */
async function open(t, base, rest = "/") {
  const page = await browser.newPage({ viewport: { width: 1440, height: 900 } });
  page.setDefaultTimeout(20_000);
  const problems = [];
  const responses = new Set();
  const check = (request) => request.url().replace(/^ws/, "http").startsWith(base) || problems.push(request.url());
  page.on("request", check).on("websocket", check).on("pageerror", (error) => problems.push(error));
  page.on("response", (response) => responses.add(`${new URL(response.url()).pathname} ${response.status()}`));
  t.after(async () => {
    await page.close();
    assert.deepEqual(problems, []);
  });
  await page.goto(base + rest);
  return { page, responses };
}

/**
 * The icon and the links to the same host can all be loaded.
 * @param {Page} page
 * @param {string} base
 */
async function assertLinksWork(page, base) {
  const links = await page.locator('link[rel="icon"], a[href]').evaluateAll((all) => all.map(({ href }) => href));
  assert.match(links[0], /\.svg$/);
  for (const link of new Set(links.filter((link) => new URL(link).host === new URL(base).host))) {
    const answer = await fetch(link);
    assert.ok(link.startsWith(`${base}/`) && answer.ok, `${link}: ${answer.status}`);
    await answer.arrayBuffer();
  }
}

test("below the path of a proxy", async (t) => {
  const node = await startNode(t, '[market]\nstale_after = "10m"');
  const withoutSockets = location("/a/b", node.http).replace("$http_upgrade", '""');
  const nginx = await startNginx(t, location("/markets", node.http) + location("/ops", node.admin) + withoutSockets);
  const markets = nginx.url("/markets");
  let price = 100;
  const trade = (symbol) => ({ symbol, trade: true, last: price, last_size: 1 });
  const publish = () => node.publish(trade("ACME"), trade("BRK/B"));
  await publish();

  /** @type {(page: Page) => Promise<void>} */
  const followsPrices = async (page) => {
    await page.locator("#plot[data-bars]").waitFor();
    price += 1;
    await publish();
    const prices = page.locator('#headline .last, #rows [aria-current] .last, #legend [data-name="C"]');
    await same("the prices", async () => (await prices.allTextContents()).map(Number), [price, price, price]);
  };

  await t.test("the page loads its files, prices and bars, and its command works", async (t) => {
    const { page, responses } = await open(t, markets);
    await followsPrices(page);
    await assertLinksWork(page, markets);
    await until("the bars of a trend", () => responses.has("/markets/v1/bars/BRK%2FB 200"));
    assert.ok(![...responses].some((response) => response.includes("longpoll")), "the WebSocket is open");

    await page.getByRole("button", { name: "Change", exact: true }).click();
    await page.locator("[aria-sort]").waitFor();

    const command = await page.locator("#example").textContent();
    assert.equal(command, `ticker:ACME --url ${markets}`);
    const { stdout, stderr } = await tickwire(["watch", ...command.split(" "), "--json", "--count", "1"]);
    assert.match(stdout, /ACME/, stderr);
  });

  await t.test("a link without the final slash opens its chart, and the address keeps the path", async (t) => {
    const { page } = await open(t, markets, "?symbol=BRK%2FB&interval=5m");
    await followsPrices(page);
    assert.equal(await page.getByTestId("chart-title").textContent(), "BRK/B");
    await page.getByTestId("row-ACME").click();
    assert.equal(page.url(), `${markets}/?symbol=ACME&interval=5m`);
  });

  await t.test("without WebSockets, the page polls", async (t) => {
    const { page, responses } = await open(t, nginx.url("/a/b"));
    await followsPrices(page);
    assert.ok(responses.has("/a/b/socket/longpoll 200"), String([...responses]));
  });

  await t.test("a token stays with the path for which it was entered", async (t) => {
    const { page } = await open(t, nginx.url(""), "/markets/");
    await page.getByTestId("account").click();
    await page.getByTestId("token").fill(tokenOf("ann"));
    await page.keyboard.press("Enter");
    await page.getByText("Sign out").waitFor();
    assert.equal(page.url(), `${markets}/`);

    await page.goto(nginx.url("/a/b/"));
    assert.equal(await page.getByTestId("account").textContent(), "Sign in");
  });

  await t.test("the admin page shows its lists, and its links work", async (t) => {
    const { page, responses } = await open(t, nginx.url("/ops"), "#nodes");
    await page.getByTestId("key").fill(PUBLISH_KEY);
    await page.keyboard.press("Enter");
    await page.getByTestId("table").locator("tbody tr").waitFor();
    assert.ok(responses.has("/ops/observe/nodes 200"), String([...responses]));
    await assertLinksWork(page, nginx.url("/ops"));
  });
});
