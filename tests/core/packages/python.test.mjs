// The package for Python with three real nodes: the programs of its README, its example, and python/checks.py.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { PUBLISH_KEY, ROOT, freePorts, mint, startNodes } from "../../support/js/harness.mjs";
import { blocksOf, client, load, python, reaches, script } from "./project.mjs";
import { serve, shortToken } from "./proxies.mjs";

const { WebSocketServer } = await load("ws");

/** A program as a cell of a notebook, in which an event loop runs already. */
const inNotebook = (code) => `import asyncio, os, tickwire\nKEY = os.environ["TICKWIRE_KEY"]\nasync def cell():\n${code.replace(/^/gm, "    ")}\nasyncio.run(cell())`;

test("the package for Python", { concurrency: 2 }, async (t) => {
  const [writer, node] = await startNodes(t, 3, '[market]\nstale_after = "10m"\n');
  const tokens = await serve(t, (_, response) => response.end(shortToken()));
  const [closed] = await freePorts(1);

  const readme = t.test("the programs of the README run", async (t) => {
    const blocks = blocksOf("clients/python/README.md", /^python test$/).map((code) => code.replace("http://127.0.0.1:4000", node.url("")));
    assert.equal(blocks.length, 5);
    const [tickers, trades, users, frame, publishing] = blocks;
    assert.deepEqual(await python(t, "-c", inNotebook(publishing)).ended(), ["everything is confirmed"]);
    await reaches(client(t, writer.url()).book("ACME"), "live", ({ value }) => String(value.bids) === "189.51,200");
    await reaches(client(t, writer.url()).ticker("ACME"), "live", ({ value }) => value.bid === "189.51" && value.last === "189.52");
    await writer.publish({ symbol: "EURUSD", bid: "1.0825", ask: "1.0826" });
    const quotes = python(t, "-c", tickers);
    await quotes.until("a quote", () => quotes.lines.includes("EURUSD 1.0825 live") && quotes.errors.includes("no quote for GBPUSD"));
    const login = python(t, "-c", inNotebook(`fetch_token = lambda: "${mint({ sub: "ann", exp: Date.now() / 1000 + 600 })}"\n${users}`));
    assert.deepEqual(await login.ended(), ["live", "connecting"]);
    const tape = python(t, "-c", inNotebook(trades));
    await tape.until("a trade", async () => {
      await writer.publish({ symbol: "AAPL", trade: true, last: "189.52", last_size: "1" });
      return tape.lines.includes("189.52 1 new");
    });
    assert.match(String(await python(t, "-c", inNotebook(frame)).ended()), /max +189\.52/);
  });

  const example = t.test("the example forwards a venue from ccxt", async (t) => {
    const venue = new WebSocketServer({ host: "127.0.0.1", port: 0 });
    t.after(() => venue.close());
    const common = { product_id: "BTC-USD", time: new Date().toISOString() };
    venue.on("connection", (socket) => socket.on("message", (text) => {
      const isBook = String(text).includes("level2");
      const trade = { type: "match", trade_id: 7, side: "sell", price: "97000.10", size: "0.00000012" };
      socket.send(JSON.stringify({ ...common, ...(isBook ? { type: "snapshot", bids: [["97000.1", "2"]], asks: [["97000.2", "1"]] } : trade) }));
    }));
    await new Promise((resolve) => venue.once("listening", resolve));
    const program = python(t, script("ccxt_venue"), `${ROOT}clients/python/examples/forward_ccxt.py`, writer.url(), `ws://127.0.0.1:${venue.address().port}`);
    const tw = client(t, node.url());
    const [trades, book] = [tw.trades("BTC/USD"), tw.book("BTC/USD")];
    await Promise.all([reaches(trades, "live"), reaches(book, "live")]).catch((error) => assert.fail(`${error.message} ${program.lines} ${program.errors}`));
    await reaches(trades, "live", ({ value }) => value[0]?.size === "0.00000012");
    assert.deepEqual([trades.get().value[0].trade, book.get().value.bids[0][0]], ["7", "97000.1"]);
  });

  const names = [...readFileSync(script("checks"), "utf8").matchAll(/^async def (check_\w+)/gm)].map((match) => match[1]);
  const settings = JSON.stringify({ url: node.url(), writer: writer.url(), key: PUBLISH_KEY, tokens, closed: `http://127.0.0.1:${closed}` });
  const checks = names.map((name) => t.test(name.slice("check_".length).replaceAll("_", " "), (t) => python(t, script("checks"), name, settings).ended()));
  await Promise.all([readme, example, ...checks]);
});
