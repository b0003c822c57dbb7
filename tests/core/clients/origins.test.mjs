// The example of the guide in Chromium, on a developer's own page at localhost, with a server at 127.0.0.1 that has no `origins`.
import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { createRequire } from "node:module";
import { after, before, describe, test } from "node:test";
import { chromium } from "playwright-core";
import { CHROMIUM } from "../../support/js/browser.mjs";
import { Server, eventually } from "../../support/js/harness.mjs";

const phoenix = readFileSync(createRequire(import.meta.url).resolve("phoenix18").replace("phoenix.cjs.js", "phoenix.mjs"), "utf8");
const guide = readFileSync(new URL("../../../docs/web-page.md", import.meta.url), "utf8");
const example = [...guide.matchAll(/^```js.*\n([^]*?)^```/gm)].map((block) => block[1]).find((code) => code.includes("new Socket("));

/** A page that runs a script, which shows a price in the title. */
const pageWith = (script) => `<title></title>
<script type="importmap">{"imports": {"phoenix": "/phoenix.mjs"}}</script>
<script>function show(bid, ask) { document.title = bid + " " + ask; }</script>
<script type="module">${script}</script>`;

describe("a developer's page in Chromium", () => {
  let server, pages, browser, script;
  before(async () => {
    server = await Server.start();
    pages = createServer((request, response) => {
      const isLibrary = request.url === "/phoenix.mjs";
      response.setHeader("content-type", isLibrary ? "text/javascript" : "text/html; charset=utf-8");
      response.end(isLibrary ? phoenix : pageWith(script));
    }).listen(0, "127.0.0.1");
    await once(pages, "listening");
    browser = await chromium.launch({ ...CHROMIUM, args: [...CHROMIUM.args, "--host-resolver-rules=MAP app.example 127.0.0.1"] });
  });
  after(async () => {
    await browser?.close();
    pages?.closeAllConnections();
    pages?.close();
    await server?.stop();
  });

  /** Opens a page of a host with a script that was written for port 4000. */
  async function open(host, code) {
    script = code.replaceAll("127.0.0.1:4000", `127.0.0.1:${server.http}`);
    const page = await browser.newPage();
    await page.goto(`http://${host}:${pages.address().port}/`);
    return page;
  }

  const shows = (page, title) => eventually(async () => (await page.title()) === title, { what: `the title ${title}`, within: 60_000, detail: () => server.log });

  const stream = `const source = new EventSource("http://127.0.0.1:4000/v1/stream?topics=ticker:EURUSD");
    source.addEventListener("snapshot", ({ data }) => { const { quote } = JSON.parse(data); show(quote.bid, quote.ask); });
    source.addEventListener("update", ({ data }) => { const { bid, ask } = JSON.parse(data); show(bid, ask); });
    source.onerror = () => show("refused", "stream");`;
  const polling = example.replace("{ Socket }", "{ LongPoll, Socket }").replace('/socket")', '/socket", { transport: LongPoll })');

  for (const [name, code] of Object.entries({ "the example of the guide": example, "long polling": polling, "an event stream": stream })) {
    test(`${name} shows prices at localhost`, async () => {
      await server.publish({ symbol: "EURUSD", bid: "1.1", ask: "1.2" });
      const page = await open("localhost", code);
      await shows(page, "1.1 1.2");
      await server.publish({ symbol: "EURUSD", bid: "1.3", ask: "1.4" });
      await shows(page, "1.3 1.4");
      await page.close();
    });
  }

  test("the example for long polling differs from that of the guide", () => assert.match(polling, /LongPoll, Socket[^]*transport: LongPoll/));

  test("a page of a public host is refused", async () => {
    const page = await open("app.example", example);
    await eventually(() => /origin_not_allowed.*app\.example/.test(server.log), { what: "the refusal", within: 60_000, detail: () => server.log });
    assert.equal(await page.title(), "");
    await shows(await open("app.example", stream), "refused stream");
  });
});
