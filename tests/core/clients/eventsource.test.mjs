// EventSource and fetch in Chromium, on a page that the server does not serve itself.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer, request } from "node:http";
import { after, before, describe, test } from "node:test";
import { chromium } from "playwright-core";
import { CHROMIUM } from "../../support/js/browser.mjs";
import { PUBLISH_KEY, Server, eventually, mint } from "../../support/js/harness.mjs";
import { Proxy } from "./proxy.mjs";

/** Serves an empty page, and passes requests below /v1 on for a client with the address of its query, as a load balancer does. */
async function pageServer(target) {
  const server = createServer((asked, answer) => {
    if (!asked.url.startsWith("/v1")) return answer.setHeader("content-type", "text/html").end("<title>a page</title>");
    const headers = { ...asked.headers, "x-forwarded-for": "203.0.113.1" };
    const passed = request({ port: target.http, host: "127.0.0.1", path: asked.url, headers }, (got) => {
      answer.writeHead(got.statusCode, got.headers).flushHeaders();
      got.pipe(answer);
    });
    passed.on("error", () => answer.destroy()).end();
    answer.on("close", () => passed.destroy());
  }).listen(0, "127.0.0.1");
  await once(server, "listening");
  return server;
}

describe("a page of another origin in Chromium", () => {
  let server, proxy, pages, browser, page, origin;
  before(async () => {
    // The port of the page is known only after the server has its own, so the rule allows every port of this host.
    server = await Server.start(`
[[socket]]
path = "/socket"
origins = ["//localhost"]

[[channel]]
pattern = "ticker:B"
kind = "ticker"
join = "token"

[limits]
trusted_proxies = ["127.0.0.0/8"]
connections_per_address = 1
`);
    proxy = await Proxy.to(server.http);
    pages = await pageServer(server);
    origin = `http://localhost:${pages.address().port}`;
    browser = await chromium.launch(CHROMIUM);
    page = await browser.newPage();
    await page.goto(origin);
    await page.evaluate(() => {
      window.follow = (name, url) => {
        const source = new EventSource(url);
        const seen = { events: [], errors: 0 };
        for (const kind of ["snapshot", "update", "close"]) {
          source.addEventListener(kind, ({ data }) => seen.events.push({ kind, ...JSON.parse(data) }));
        }
        source.onerror = () => { seen.errors += 1; };
        window[name] = { source, seen };
      };
      window.read = (url, options) => fetch(url, options).then(async (answer) => ({ status: answer.status, body: await answer.json() }), String);
    });
  });
  after(async () => {
    await browser?.close();
    pages?.closeAllConnections();
    pages?.close();
    await proxy?.stop();
    await server?.stop();
  });

  const events = (name) => page.evaluate((name) => window[name].seen.events, name);
  const last = async (name) => (await events(name)).at(-1);

  test("EventSource gets updates, resumes after a lost connection, and comes back after a restart", async () => {
    await server.publish({ symbol: "A", bid: "1", ask: "9" });
    await page.evaluate((url) => window.follow("direct", url), proxy.url("/v1/stream?topics=ticker:A"));
    await eventually(async () => (await last("direct"))?.quote.bid === "1", { what: "a snapshot" });
    await server.publish({ symbol: "A", bid: "2", ask: "9" });
    await eventually(async () => (await last("direct")).bid === "2", { what: "an update" });
    proxy.cut();
    await server.publish({ symbol: "A", bid: "3", ask: "9" });
    const resumed = await eventually(async () => (await events("direct")).filter(({ kind }) => kind === "snapshot")[1], { what: "a second snapshot" });
    assert.deepEqual([resumed.recovered, resumed.missed.map(({ bid }) => bid)], [true, ["3"]]);
    await server.restart();
    await server.publish({ symbol: "A", bid: "4", ask: "9" });
    await eventually(async () => {
      const { quote, bid } = await last("direct");
      return (quote?.bid ?? bid) === "4";
    }, { what: "the price after the restart" });
    await page.evaluate(() => window.direct.source.close());
  });

  test("fetch can read with a token, but not write", async () => {
    const token = mint({ sub: "anna", exp: Date.now() / 1000 + 3600, allow: ["ticker:A"] });
    const read = (path, options) => page.evaluate(([url, options]) => window.read(url, options), [server.url(path), options]);
    const headers = { authorization: `Bearer ${token}`, "last-event-id": "x/1", "content-type": "application/json" };
    assert.equal((await read("/v1/quotes/A", { headers })).status, 200);
    const refused = await read("/v1/quotes/B", { headers });
    assert.deepEqual([refused.status, refused.body.code], [403, "forbidden"], "the page must be able to read the code");
    const write = { method: "POST", body: '{"symbol":"A","bid":"7"}', headers: { ...headers, authorization: `Bearer ${PUBLISH_KEY}` } };
    assert.match(String(await read("/v1/quotes", write)), /TypeError/);
    assert.notEqual((await read("/v1/quotes/A", {})).body.bid, "7");
  });

  test("EventSource comes back after a temporary refusal", async () => {
    const follow = (name) => page.evaluate(([name, url]) => window.follow(name, url), [name, `${origin}/v1/stream?topics=ticker:A`]);
    await follow("first");
    await eventually(async () => (await events("first")).length > 0, { what: "a snapshot" });
    // The address may have only one connection.
    await follow("second");
    await eventually(async () => (await last("second"))?.reason === "connections_per_address", { what: "the reason of the refusal" });
    await page.evaluate(() => window.first.source.close());
    await eventually(async () => (await last("second")).kind === "snapshot", { what: "a snapshot after the refusal" });
    await page.evaluate(() => window.second.source.close());
  });
});
