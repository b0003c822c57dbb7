// The page of the admin port in a real browser.
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { chromium } from "playwright-core";
import WebSocket from "ws";
import { CHROMIUM } from "../../support/js/browser.mjs";
import { PUBLISH_KEY, Server, eventually, freePorts, mint, tokenOf } from "../../support/js/harness.mjs";

/** @param {import("playwright-core").Page} page @param {string} section @param {string} view */
async function openView(page, section, view) {
  await page.getByTestId(`section-${section}`).click();
  await page.getByTestId(`view-${view}`).click();
}

/** Opens the page, and enters the key. @param {import("playwright-core").Page} page @param {Server} server */
async function signIn(page, server) {
  await page.goto(`http://127.0.0.1:${server.admin}/`);
  await enterKey(page);
}

/** @param {import("playwright-core").Page} page */
async function enterKey(page) {
  await page.getByTestId("key").fill(PUBLISH_KEY);
  await page.getByRole("button", { name: "Show the lists" }).click();
  await page.getByTestId("sign-in").waitFor({ state: "hidden" });
}

/** Waits until an element has a text. @param {import("playwright-core").Page} page @param {string} id @param {RegExp} pattern */
function reads(page, id, pattern) {
  return eventually(async () => assert.match(await page.getByTestId(id).innerText(), pattern) ?? true, { what: id, within: 60_000 });
}

/**
 * Opens the page with the figures of an idle machine, because the real delay and memory would affect the verdict.
 * @param {import("playwright-core").Page} page @param {Server} server
 */
async function openAsIfIdle(page, server) {
  await page.route("**/observe/nodes?*", async (route) => {
    const json = await (await fetch(route.request().url(), { headers: { authorization: `Bearer ${PUBLISH_KEY}` } })).json();
    await route.fulfill({ json: { ...json, rows: json.rows.map((row) => ({ ...row, lag_p99_ms: 1, memory_used_bytes: 0 })) } });
  });
  await signIn(page, server);
}

describe("the admin page in Chromium", () => {
  let server, browser, page, client;
  const problems = [];
  before(async () => {
    server = await Server.start(`
[[feed]]
kind = "simulated"
seed = 7
`);
    const token = mint({ sub: "<b>ann</b>", exp: Date.now() / 1000 + 600 });
    client = new WebSocket(`${server.socket()}/websocket?vsn=2.0.0&token=${token}`);
    await new Promise((open) => client.once("open", open));
    client.send(JSON.stringify(["1", "1", "ticker:EURUSD", "phx_join", {}]));
    browser = await chromium.launch(CHROMIUM);
    page = await browser.newPage({ viewport: { width: 1280, height: 900 } });
    page.on("pageerror", (error) => problems.push(String(error)));
    page.on("console", (message) => { if (message.type() === "error") problems.push(message.text()); });
    await signIn(page, server);
  });
  after(async () => {
    client?.terminate();
    await browser?.close();
    await server?.stop();
  });

  const table = () => page.getByTestId("table").innerText();
  const shows = (text) => eventually(async () => (await table()).includes(text), { what: text });

  test("the overview comes first, with the nodes", async () => {
    await shows("ready");
    await reads(page, "tile-feeds", /OK\s+1 of 1 up/);
    await reads(page, "tile-prices", /[1-9]\d* of \d+ symbols live/);
    assert.match(await page.getByTestId("summary").textContent(), /^1 node · 1 socket · /);
  });

  test("a tile leads to its details, and the browser's back button returns", async () => {
    await reads(page, "tile-history", /Memory only/);
    await page.getByTestId("tile-history").click();
    await shows("Oldest unsaved change");
    await page.goBack();
    await page.getByTestId("tile-feeds").click();
    await shows("simulated");
  });

  test("the overview withdraws its verdict when it cannot check", async (t) => {
    const other = await browser.newPage();
    t.after(() => other.close());
    await openAsIfIdle(other, server);
    await reads(other, "verdict", /All checks pass/);
    await other.route("**/observe/feeds?*", (route) => route.abort());
    await reads(other, "verdict", /no result/);
    await reads(other, "tile-feeds", /Unknown/);
    await other.route("**/observe/**", (route) => route.abort());
    await reads(other, "verdict", /unknown/);
    assert.equal(await other.locator("[data-level=ok]").count(), 0);
  });

  test("a phone reaches every view without scrolling sideways", async (t) => {
    const phone = await browser.newPage({ viewport: { width: 360, height: 740 } });
    t.after(() => phone.close());
    await signIn(phone, server);
    const views = new Set();
    for (const section of await phone.locator("#sections a").all()) {
      await section.click();
      await section.and(phone.locator("[aria-current=true]")).waitFor();
      const links = await phone.locator("nav a:visible").evaluateAll((all) => all.map((link) => [link.hash, link.getBoundingClientRect().right]));
      for (const [view, right] of links) if (right <= 360) views.add(view);
      assert.equal(await phone.locator("html").evaluate((html) => html.scrollWidth), 360);
    }
    assert.equal(views.size, 17);
  });

  test("each list opens by its key", async () => {
    const titles = { 2: "Address", 3: "User", 4: "Reason", 5: "Topic", 6: "Thread", 7: "Queue", 8: "Part", 9: "Feed", 0: "Event", 1: "Node" };
    for (const [key, title] of Object.entries(titles)) {
      await page.keyboard.press(key);
      await shows(title);
    }
  });

  test("a topic shows its messages as they pass", async () => {
    await openView(page, "clients", "topics");
    await shows("ticker:EURUSD");
    await page.keyboard.press("ArrowDown");
    await page.keyboard.press("Enter");
    await eventually(async () => (await page.getByTestId("messages").innerText()).includes("ticker:EURUSD update {"), { what: "a message" });
    await page.keyboard.press("Escape");
    assert.ok(await page.getByTestId("detail").isHidden());
  });

  test("text from clients stays text, and a socket is disconnected after a question", async () => {
    await openView(page, "clients", "sockets");
    await shows("<b>ann</b>");
    assert.equal(await page.locator("td b").count(), 0);
    const closed = new Promise((resolve) => client.once("close", resolve));
    await page.getByTestId("table").locator("td", { hasText: "ann" }).first().click();
    await page.getByTestId("disconnect").click();
    await page.getByTestId("yes").click();
    await closed;
    await openView(page, "clients", "closed");
    await shows("disconnected");
  });

  test("the filter and a click on a title change the rows", async () => {
    await openView(page, "runtime", "queues");
    await shows("bars");
    await page.keyboard.press("/");
    await page.keyboard.type("no such queue");
    await eventually(() => page.getByTestId("none").isVisible(), { what: "nothing matches" });
    await page.keyboard.press("Escape");
    await shows("bars");
    await page.getByRole("button", { name: "Queue" }).click();
    await eventually(() => page.locator("th[aria-sort]", { hasText: "Queue" }).isVisible(), { what: "sorted by name" });
  });

  test("a node whose only client has a watchlist does not look idle", async (t) => {
    const reader = new WebSocket(`${server.socket()}/websocket?vsn=2.0.0&token=${tokenOf("bob")}`);
    t.after(() => reader.terminate());
    await new Promise((open) => reader.once("open", open));
    reader.send(JSON.stringify(["1", "1", "$watchlist:main", "phx_join", { symbols: ["EURUSD", "GBPUSD"], fields: ["bid", "ts"] }]));
    await page.keyboard.press("o");
    await reads(page, "tile-clients", /[1-9]\d* updates\/s\s+1 socket\s+2 watchlist rows/);
  });

  test("a watchlist that is not read is a problem, which leads to its client", async (t) => {
    const reader = new WebSocket(`${server.socket()}/websocket?vsn=2.0.0&token=${tokenOf("carol")}`);
    t.after(() => reader.terminate());
    await new Promise((open) => reader.once("open", open));
    // It stops after the first ping, and the long names fill its window.
    reader.once("ping", () => setImmediate(() => {
      reader.pause();
      for (let step = 0; step < 5; step++) {
        const symbols = Array.from({ length: 100 }, (_, index) => `${step} ${index}`.padEnd(100, "x"));
        setTimeout(() => reader.send(JSON.stringify(["1", "2", "$watchlist:1", "add", { symbols }])), 300 * step);
      }
    }));
    reader.send(JSON.stringify(["1", "1", "$watchlist:1", "phx_join", { fields: ["bid"] }]));

    await page.keyboard.press("o");
    await page.getByText(/1 client reads too slowly, up to \d+ s behind/).click();
    await shows("carol");
    await shows("watchlist");
  });

  test("the page causes no errors", () => assert.deepEqual(problems, []));

  test("the page shows nothing of the cluster until it gets the key", async () => {
    const other = await browser.newPage();
    await other.goto(`http://127.0.0.1:${server.admin}`);
    await other.getByTestId("sign-in").waitFor();
    await reads(other, "verdict", /need an API key/);
    assert.equal(await other.getByTestId("table").locator("tbody tr").count(), 0);
    await other.getByTestId("key").fill("wrong");
    await other.keyboard.press("Enter");
    await eventually(async () => (await other.getByTestId("sign-in").innerText()).includes("unknown API key"), { what: "the refusal" });
    await other.getByTestId("key").fill(PUBLISH_KEY);
    await other.keyboard.press("Enter");
    await eventually(() => other.getByTestId("sign-in").isHidden(), { what: "the lists" });
    await other.close();
  });
});

describe("the admin page of a cluster in Chromium", () => {
  const nodes = [];
  let browser, page;
  before(async () => {
    const ports = await freePorts(3);
    const seeds = JSON.stringify(ports.map((port) => `127.0.0.1:${port}`));
    for (const [index, port] of ports.entries()) {
      const settings = `[node]\nid = "n${index + 1}"\n[cluster]\ndiscovery = "static"\nseeds = ${seeds}\n`;
      nodes.push(await Server.start(settings, ["--set", `listen.mesh=127.0.0.1:${port}`]));
    }
    browser = await chromium.launch(CHROMIUM);
    page = await browser.newPage();
    await signIn(page, nodes[0]);
  });
  after(async () => {
    await browser?.close();
    for (const node of nodes) await node.stop();
  });

  const shows = (id, pattern) => reads(page, id, pattern);

  test("a node that was killed stays in the list as lost, and its event says so", async () => {
    await shows("summary", /^3 nodes/);
    await openView(page, "cluster", "events");
    // The first node reports a change only if it has looked at the whole cluster before. An event of its own shows such a look.
    await eventually(async () => {
      await fetch(`http://127.0.0.1:${nodes[0].http}/v1/quotes`, { method: "POST", headers: { authorization: "Bearer wrong" } });
      return /refused\s+n1/.test(await page.getByTestId("table").innerText());
    }, { what: "an event of the first node", within: 60_000 });
    await nodes[2].down("SIGKILL");
    await shows("table", /node_left\s+n3\s+1\s+lost/);
    await openView(page, "cluster", "nodes");
    await shows("table", /n3\s+lost/);
    await shows("summary", /^2 of 3 nodes/);
    await shows("problems", /n3: lost \d+ s ago/);
    assert.equal(await page.locator("tr.attention", { hasText: "n3" }).count(), 1);
  });

  test("the overview names the lost node, and links to the list of nodes", async () => {
    await page.getByTestId("section-overview").click();
    await shows("verdict", /^\d+ problem/);
    await shows("tile-nodes", /Problem\s+2 of 3 nodes/);
    await page.getByRole("link", { name: "n3: lost" }).click();
    await page.waitForURL(/#nodes$/);
  });

  test("if the node of the page ends, its values are marked as old, and a link leads to another node", async () => {
    await nodes[0].down("SIGKILL");
    await shows("outage", /does not answer/);
    await page.getByTestId("outage").getByRole("link", { name: "n2" }).click();
    await enterKey(page);
    await shows("table", /n1\s+lost/);
    assert.ok(await page.getByTestId("outage").isHidden());
  });
});
