// The built-in page for a visitor, a customer and a professional, in Chromium.
import assert from "node:assert/strict";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { CHROMIUM, chromium } from "../../support/js/browser.mjs";
import { logged, same, startNode, tokenOf, until } from "../../support/js/harness.mjs";
import { ENTITLEMENTS, brokerSettings, customer } from "./broker.mjs";
import { startNetwork } from "./network.mjs";

const PATIENT = 'stale_after = "10m"\n';

const browser = await chromium.launch(CHROMIUM);
after(() => browser.close());

async function open(t, node, query) {
  const page = await browser.newPage({ viewport: { width: 1400, height: 780 } });
  const errors = [];
  const sockets = [];
  page.on("pageerror", (error) => errors.push(error)).on("websocket", (socket) => sockets.push(socket));
  t.after(async () => {
    await page.close();
    assert.deepEqual(errors, []);
  });
  await page.goto(node.url(`/?${new URLSearchParams(query)}`));
  return Object.assign(page, { sockets });
}

const trade = (symbol, last) => ({ symbol, trade: true, last, last_size: "10" });
const shows = (page, selector, ...texts) => same(selector, () => page.locator(`${selector}:visible`).allTextContents(), texts);
const row = (symbol) => `[data-symbol="${symbol}"] :is(.name, .tag, .last)`;
const HEADLINE = "#headline :is(.last, .tag)";

test("each user gets the same screen, with the best permitted prices and their delays", async (t) => {
  const node = await startNode(t, (data) => brokerSettings(data, "1s") + PATIENT, ENTITLEMENTS);
  await node.publish(trade("AAPL", "100"), trade("IBM", "200"), trade("SAP", "300"));
  await same("the copies", async () => (await (await fetch(node.url("/v1/quotes"))).json()).quotes.length, 3);
  const copy = ["1 s delayed"];
  const users = {
    // The address may also name the copy.
    visitor: { query: { symbol: "DELAYED.IBM" }, apple: copy, ibm: copy, sap: "15 min 1 s delayed", header: "delayed prices" },
    customer: { query: { symbol: "IBM", token: customer("NASDAQ") }, apple: [], ibm: copy, sap: "15 min 1 s delayed", header: "partly delayed" },
    professional: { query: { symbol: "IBM", token: tokenOf("pro", { allow: ["ticker:*", "book:*"] }) }, apple: [], ibm: [], sap: "15 min delayed", header: "partly delayed" },
  };
  for (const [index, [name, { query, apple, ibm, sap, header }]] of Object.entries(users).entries()) {
    await t.test(name, async (t) => {
      const page = await open(t, node, query);
      const price = String(201 + index);
      await shows(page, "#rows .name", "AAPL", "IBM", "SAP");
      await node.publish(trade("IBM", price));
      await shows(page, row("AAPL"), "AAPL", ...apple, "100");
      await shows(page, row("IBM"), "IBM", ...ibm, price);
      await shows(page, '[data-symbol="SAP"] .delay', sap);
      await shows(page, "#chart-title", "IBM");
      await shows(page, HEADLINE, price, ...ibm);
      await shows(page, "#tape tbody tr:first-child td:nth-child(2)", price);
      await same("the candle's close", async () => Number(await page.locator('#legend [data-name="C"]').textContent()), Number(price));
      await until("the day's volume", async () => Number(await page.locator('[data-symbol="IBM"] .volume').textContent()) >= 10);
      await until(header, async () => {
        await node.publish(trade("AAPL", "100"));
        return (await page.getByTestId("connection").textContent()) === header;
      });

      await page.getByTestId("row-AAPL").click();
      await shows(page, HEADLINE, "100", ...apple);
      await shows(page, "#tape tbody tr:first-child td:nth-child(2)", "100");
      await page.getByTestId("tab-active").click();
      await shows(page, row("IBM"), "IBM", ...ibm, price);
      assert.equal(await page.getByTestId("ranked-late").isVisible(), name !== "professional");
      await page.getByTestId("tab-all").click();
      await page.getByTestId("filter").fill("apple");
      await shows(page, "#rows .name", "AAPL");
    });
  }
});

test("a halt shows its reason as text, in the row and above the chart", async (t) => {
  const node = await startNode(t, `[market]\n${PATIENT}`);
  await node.publish(trade("AAPL", "100"));
  const page = await open(t, node, { symbol: "AAPL" });
  for (const [record, ...labels] of [[{ status: "halted" }, "Halted"], [{ status: "halted", reason: "<b>T1</b>" }, "Halted: <b>T1</b>"], [{ status: "trading" }]]) {
    await node.publish({ symbol: "AAPL", ...record });
    await shows(page, row("AAPL"), "AAPL", ...labels, "100");
    await shows(page, HEADLINE, "100", ...labels);
  }
});

test("with a limit of one, two tabs survive a changed network, and a second login ends them until their user reconnects", async (t) => {
  const node = await startNode(t, (data) => `[market]\n${PATIENT}[sessions]\nlimit = 1\npath = "${data}/sessions"\n`);
  const network = await startNetwork(t, node);
  await node.publish(trade("AAPL", "99"));
  const login = (sid) => ({ symbol: "AAPL", token: tokenOf("ann", { sid }) });
  const first = await open(t, network, login("phone"));
  const tabs = [first, await open(t, network, login("phone"))];
  for (const tab of tabs) await shows(tab, HEADLINE, "99");

  network.change();
  await same("the ends", () => logged(node, "session ended").map(({ reason }) => reason), ["replaced", "replaced"]);
  await node.publish(trade("AAPL", "100"));
  for (const tab of tabs) await shows(tab, HEADLINE, "100");

  const second = await open(t, node, login("desktop"));
  await tabs[1].getByTestId("displaced").waitFor();
  await first.getByTestId("displaced").waitFor();
  await shows(first, "#connection", "disconnected");
  const dials = first.sockets.length;
  await first.evaluate(() => ["offline", "online", "visibilitychange"].forEach((type) => dispatchEvent(new Event(type))));
  await node.publish(trade("AAPL", "101"));
  await shows(second, HEADLINE, "101");
  // A page that reconnected by itself would have done so by then.
  await sleep(1500);
  assert.equal(first.sockets.length, dials);
  assert.equal(second.sockets.filter((socket) => !socket.isClosed()).length, 1);
  await shows(first, HEADLINE, "100");

  await first.getByTestId("reconnect").click();
  await shows(first, HEADLINE, "101");
  await first.getByTestId("displaced").waitFor({ state: "hidden" });
  await second.getByTestId("displaced").waitFor();
});
