// What the web page shows first, on a desktop and on a phone.
import assert from "node:assert/strict";
import { after, test } from "node:test";
import { CHROMIUM, chromium } from "../../support/js/browser.mjs";
import { same, startNode, until } from "../../support/js/harness.mjs";

/** @typedef {import("playwright-core").Page} Page */

const DESKTOP = { viewport: { width: 1440, height: 900 } };
const PHONE = { viewport: { width: 390, height: 844 }, hasTouch: true };
/** Noon of yesterday in seconds, so that no test meets the start of a day. */
const NOON = (Math.floor(Date.now() / 86_400_000) - 0.5) * 86_400;
const OPTION = "JTWY240119C00150000";

const browser = await chromium.launch(CHROMIUM);
after(() => browser.close());

/** @type {(symbol: string, last: string, minute: number) => object} */
const trade = (symbol, last, minute) => ({ symbol, trade: true, last, last_size: "500", ts: NOON + minute * 60 });

/** @type {(page: Page, expected: string) => Promise<unknown>} */
const hasHeadline = (page, expected) =>
  same("the headline", async () => (await page.getByTestId("headline").innerText()).replace(/\s+/g, " "), expected);

/** @type {(page: Page, symbol: string) => Promise<unknown>} */
const hasChart = (page, symbol) => page.locator(`.chart:has(h2:text-is("${symbol}")) [data-bars]`).waitFor();

test("the first screen", async (t) => {
  const node = await startNode(t, '[market]\nstale_after = "10m"');
  // ACME opens far below its previous close, and then rises all day.
  const rise = Array.from({ length: 10 }, (_, quarter) => trade("ACME", `8${quarter}.25`, 15 * quarter));
  const others = ["JTWY", OPTION, ...Array.from({ length: 30 }, (_, number) => `S${number + 10}`)];
  await node.publish(trade("ACME", "100", -1440), ...rise, ...others.map((symbol) => trade(symbol, "64296.37", 0)));
  await node.publish(
    { symbol: "EURUSD", bid: "1.10001", ask: "1.10003", ts: NOON - 86_400 },
    { symbol: "EURUSD", bid: "1.10551", ask: "1.10554", ts: NOON },
  );

  /** @type {(t: import("node:test").TestContext, device: object, path?: string) => Promise<Page>} */
  const open = async (t, device, path = "/") => {
    const page = await browser.newPage(device);
    const errors = [];
    page.on("pageerror", (error) => errors.push(error));
    t.after(async () => {
      await page.close();
      assert.deepEqual(errors, []);
    });
    await page.goto(node.url(path));
    await page.getByTestId("row-ACME").waitFor({ state: "attached" });
    return page;
  };

  await t.test("a desktop opens with the chart of the first row, until the user closes it", async (t) => {
    const page = await open(t, DESKTOP);
    await hasChart(page, "ACME");
    assert.equal(page.url(), node.url("/"));
    assert.equal(await page.evaluate(() => document.activeElement.tagName), "BODY");

    await page.getByTestId("chart-close").click();
    await page.reload();
    await page.getByTestId("row-ACME").waitFor();
    assert.ok(await page.getByTestId("chart").isHidden());
  });

  await t.test("the headline has the change as an amount, and the figures of the day", async (t) => {
    const day = `Day ${new Date(NOON * 1000).toISOString().slice(0, 10)}`;
    const page = await open(t, PHONE, "/?symbol=EURUSD");
    const range = "Open 1.10553 High 1.10553 Low 1.10553 Prev. close 1.10002";
    await hasHeadline(page, `1.10553 +0.00551 +0.50% ${range} Bid 1.10551 Ask 1.10554 ${day}`);

    await page.setViewportSize(DESKTOP.viewport);
    await page.getByTestId("row-ACME").click();
    const figures = (high, volume) => `Open 80.25 High ${high} Low 80.25 Prev. close 100.00 Volume ${volume} ${day}`;
    await hasHeadline(page, `89.25 −10.75 −10.75% ${figures("89.25", "5K")}`);

    await page.getByTestId("filter").fill("other");
    await page.getByTestId("row-ACME").waitFor({ state: "hidden" });
    await node.publish(trade("ACME", "90.5", 136));
    await hasHeadline(page, `90.50 −9.50 −9.50% ${figures("90.50", "5.5K")}`);
  });

  await t.test("the trend covers the day, and agrees with the change", async (t) => {
    const page = await open(t, PHONE);
    const read = () => page.getByTestId("row-ACME").evaluate((row) => {
      const path = row.querySelector(".spark-line").getAttribute("d") ?? "";
      const depths = path.split("L").map((point) => Number(point.split(" ")[1]));
      const [line, change] = [".spark", ".change"].map((part) => getComputedStyle(row.querySelector(part)).color);
      const ends = depths.at(-1) < depths[0] ? "higher" : "lower";
      return [row.querySelector(".change").textContent, ends, line === change, depths.length > 10];
    });
    await node.publish(trade("ACME", "95", 137));
    await same("a fall since the previous close", read, ["−5.00%", "lower", true, true]);
    await node.publish(trade("ACME", "101", 138));
    await same("a rise", read, ["+1.00%", "higher", true, true]);
  });

  await t.test("a phone shows at least 14 rows, and loads the chart only for a tap", async (t) => {
    const page = await open(t, PHONE);
    await page.getByTestId("row-S10").getByText("64296.37").waitFor();
    const { y, height } = await page.locator("[data-symbol]").nth(13).boundingBox();
    assert.ok(y + height <= PHONE.viewport.height, `the 14th row ends at ${y + height} px`);
    assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), PHONE.viewport.width);

    const hasLibrary = () => page.evaluate(() => performance.getEntries().some(({ name }) => name.includes("/panel-")));
    assert.equal(await hasLibrary(), false);
    await page.getByTestId("row-ACME").tap();
    await hasChart(page, "ACME");
    assert.ok(await hasLibrary());
    await page.goBack();
    await page.getByTestId("row-ACME").waitFor();
  });

  await t.test("a finger reaches the search and the settings of a phone", async (t) => {
    const page = await open(t, PHONE);
    for (const target of [".search", ".more", "#tabs button", "#watched", "#rows .row", "#rows .star"]) {
      const { width, height } = await page.locator(target).first().boundingBox();
      assert.ok(width >= 40 && height >= 44, `${target} has ${width} × ${height} px`);
    }

    await page.getByRole("button", { name: "Settings" }).tap();
    await page.getByTestId("rate").selectOption("250ms");
    await page.getByTestId("account").tap();
    await until("the focus", () => page.getByTestId("token").evaluate((field) => field === document.activeElement));
    assert.ok(await page.getByTestId("rate").isHidden());

    await page.locator(".search").tap();
    await page.keyboard.type("eur");
    await same("the rows", () => page.locator("#rows .name:visible").allTextContents(), ["EURUSD"]);
  });

  await t.test("no letter of a symbol is clipped", async (t) => {
    const page = await open(t, { ...PHONE, deviceScaleFactor: 2 });
    for (const symbol of ["JTWY", OPTION]) {
      const row = page.getByTestId(`row-${symbol}`);
      await row.getByText("64296.37").waitFor();
      const shown = await row.locator(".symbol").screenshot();
      await row.locator(".name").evaluate(({ style }) => (style.overflow = "visible"));
      assert.ok(shown.equals(await row.locator(".symbol").screenshot()), symbol);
      assert.ok(await row.locator(".name").evaluate((name) => name.scrollWidth <= name.clientWidth), symbol);
    }
  });
});
