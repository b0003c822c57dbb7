// The page of the admin port in a real browser.
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { chromium } from "playwright-core";
import WebSocket from "ws";
import { CHROMIUM } from "../../support/js/browser.mjs";
import { PUBLISH_KEY, Server, eventually, freePorts, mint } from "../../support/js/harness.mjs";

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
    await page.goto(`http://127.0.0.1:${server.admin}/`);
  });
  after(async () => {
    client?.terminate();
    await browser?.close();
    await server?.stop();
  });

  const table = () => page.getByTestId("table").innerText();
  const shows = (text) => eventually(async () => (await table()).includes(text), { what: text });

  test("the nodes come first, with a summary", async () => {
    await shows("ready");
    assert.match(await page.getByTestId("summary").textContent(), /^1 node · 1 socket · /);
  });

  test("each list opens by its key", async () => {
    const titles = { 2: "Address", 3: "User", 4: "Reason", 5: "Topic", 6: "Thread", 7: "Queue", 8: "Part", 9: "Feed", 0: "Event", 1: "Node" };
    for (const [key, title] of Object.entries(titles)) {
      await page.keyboard.press(key);
      await shows(title);
    }
  });

  test("a topic shows its messages as they pass", async () => {
    await page.getByTestId("view-topics").click();
    await shows("ticker:EURUSD");
    await page.keyboard.press("ArrowDown");
    await page.keyboard.press("Enter");
    await eventually(async () => (await page.getByTestId("messages").innerText()).includes("ticker:EURUSD update {"), { what: "a message" });
    await page.keyboard.press("Escape");
    assert.ok(await page.getByTestId("detail").isHidden());
  });

  test("text from clients stays text, and a socket is disconnected after a question", async () => {
    await page.getByTestId("view-sockets").click();
    await shows("<b>ann</b>");
    assert.equal(await page.locator("td b").count(), 0);
    const closed = new Promise((resolve) => client.once("close", resolve));
    await page.getByTestId("table").locator("td", { hasText: "ann" }).first().click();
    await page.getByTestId("disconnect").click();
    await page.getByTestId("yes").click();
    await closed;
    await page.getByTestId("view-closed").click();
    await shows("disconnected");
  });

  test("the filter and a click on a title change the rows", async () => {
    await page.getByTestId("view-queues").click();
    await shows("bars");
    await page.keyboard.press("/");
    await page.keyboard.type("no such queue");
    await eventually(() => page.getByTestId("none").isVisible(), { what: "nothing matches" });
    await page.keyboard.press("Escape");
    await shows("bars");
    await page.getByRole("button", { name: "Queue" }).click();
    await eventually(() => page.locator("th[aria-sort]", { hasText: "Queue" }).isVisible(), { what: "sorted by name" });
  });

  test("the page causes no errors", () => assert.deepEqual(problems, []));

  test("where a key is needed, the page shows only the nodes until it gets one", async () => {
    const other = await browser.newPage();
    // As a node answers on another address than loopback.
    await other.route("**/observe/**", (route) => {
      const key = route.request().headers().authorization;
      if (key === `Bearer ${PUBLISH_KEY}`) return route.continue();
      return route.fulfill({ status: 401, json: { detail: "This request needs an API key." } });
    });
    await other.goto(`http://127.0.0.1:${server.admin}/`);
    await other.getByTestId("sign-in").waitFor();
    await eventually(async () => (await other.getByTestId("table").innerText()).includes("ready"), { what: "the nodes" });
    await other.getByTestId("key").fill("wrong");
    await other.keyboard.press("Enter");
    await eventually(async () => (await other.getByTestId("sign-in").innerText()).includes("needs an API key"), { what: "the refusal" });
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
    await page.goto(`http://127.0.0.1:${nodes[0].admin}/`);
  });
  after(async () => {
    await browser?.close();
    for (const node of nodes) await node.stop();
  });

  const shows = (id, pattern) => eventually(async () => pattern.test(await page.getByTestId(id).innerText()), { what: `${pattern}`, within: 60_000 });

  test("a node that was killed stays in the list as lost, and its event says so", async () => {
    await shows("summary", /^3 nodes/);
    await page.getByTestId("view-events").click();
    // The first node reports a change only if it has looked at the whole cluster before. An event of its own shows such a look.
    await eventually(async () => {
      await fetch(`http://127.0.0.1:${nodes[0].http}/v1/quotes`, { method: "POST", headers: { authorization: "Bearer wrong" } });
      return /refused\s+n1/.test(await page.getByTestId("table").innerText());
    }, { what: "an event of the first node", within: 60_000 });
    await nodes[2].down("SIGKILL");
    await shows("table", /node_left\s+n3\s+1\s+lost/);
    await page.getByTestId("view-nodes").click();
    await shows("table", /n3\s+lost/);
    await shows("summary", /^2 of 3 nodes/);
    await shows("problems", /n3: lost \d+ s ago/);
    assert.equal(await page.locator("tr.attention", { hasText: "n3" }).count(), 1);
  });

  test("if the node of the page ends, its values are marked as old, and a link leads to another node", async () => {
    await nodes[0].down("SIGKILL");
    await shows("outage", /does not answer/);
    await page.getByRole("link", { name: "n2" }).click();
    await shows("table", /n1\s+lost/);
    assert.ok(await page.getByTestId("outage").isHidden());
  });
});
