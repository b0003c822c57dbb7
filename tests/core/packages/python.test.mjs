// The package for Python with three real nodes: the programs of its README, its example, and python/checks.py.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { promisify } from "node:util";
import { Daemon, PUBLISH_KEY, ROOT, TICKWIRE, freePorts, mint, startNodes, temporaryFolder } from "../../support/js/harness.mjs";
import { PROJECT, blocksOf, client, load, python, reaches, script } from "./project.mjs";
import { serve, shortToken } from "./proxies.mjs";

const { WebSocketServer } = await load("ws");

/** A program as a cell of a notebook, in which an event loop runs already. */
const inNotebook = (code) => `import asyncio, tickwire\nasync def cell():\n${code.replace(/^/gm, "    ")}\nasyncio.run(cell())`;

test("the package for Python", { concurrency: 2 }, async (t) => {
  const [writer, node] = await startNodes(t, 3, '[market]\nstale_after = "10m"\n');
  const tokens = await serve(t, (_, response) => response.end(shortToken()));
  const [closed] = await freePorts(1);

  const readme = t.test("the programs of the README run", async (t) => {
    const blocks = blocksOf("clients/python/README.md", /^python test$/).map((code) => code.replace("http://127.0.0.1:4000", node.url("")));
    assert.equal(blocks.length, 8);
    const [first, tickers, trades, bars, watchlist, users, frame, publishing] = blocks;
    assert.deepEqual(await python(t, "-c", publishing).ended(), ["everything is confirmed"]);
    await reaches(client(t, writer.url()).book("ACME"), "live", ({ value }) => String(value.bids) === "189.51,200");
    await reaches(client(t, writer.url()).ticker("ACME"), "live", ({ value }) => value.bid === "189.51" && value.last === "189.52");
    await writer.publish({ symbol: "EURUSD", bid: "1.0825", ask: "1.0826" });
    const quotes = python(t, "-c", tickers);
    await quotes.until("a quote", () => quotes.lines.includes("EURUSD 1.0825 live") && quotes.errors.includes("no quote for GBPUSD"));
    for (const [code, line] of [[first, /^1.0826$[^]*^EURUSD 1.0825 live$/m], [bars, /closed at 1.08255/], [watchlist, /EURUSD 1.0825 None live\nAAPL None None stale/]]) {
      const cell = python(t, "-c", inNotebook(code));
      await cell.until(String(line), () => line.test(cell.lines.join("\n")));
    }
    const login = python(t, "-c", inNotebook(`fetch_token = lambda: "${mint({ sub: "ann", allow: ["*"], exp: Date.now() / 1000 + 600 })}"\n${users}`));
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
    // Python compiles all of ccxt at the first import, which can take half a minute on a busy machine.
    await program.until("a connection to the venue", () => venue.clients.size > 0);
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

test("the manual's programs work against the node of make run", async (t) => {
  const folder = temporaryFolder();
  const [http, grpc, admin, mesh] = await freePorts(4);
  const listen = Object.entries({ http, grpc, admin, mesh }).map(([name, port]) => [`TICKWIRE_LISTEN__${name.toUpperCase()}`, `127.0.0.1:${port}`]);
  const env = { PATH: `${PROJECT}/venv/bin:${process.env.PATH}`, XDG_RUNTIME_DIR: folder, ...Object.fromEntries(listen) };
  symlinkSync(TICKWIRE, join(folder, "server"));
  symlinkSync(`${ROOT}proto`, join(folder, "proto"));
  const isReady = async () => (await fetch(`http://127.0.0.1:${http}/v1/books/AAPL`)).ok;
  const node = new Daemon(`${ROOT}deploy/run-local`, [join(folder, "server"), "", "", "1"], isReady, { env, cwd: folder });
  t.after(() => node.kill());
  await node.up();
  const shell = (commands) => promisify(execFile)("bash", ["-ec", commands], { env, cwd: folder });
  const blockWith = (page, text) => blocksOf(page, /^(sh|python)/).find((code) => code.includes(text)).replace(/400[01]/, (port) => (port === "4000" ? http : grpc));

  writeFileSync(join(folder, "publish.py"), blockWith("clients/python/README.md", "tickwire.publisher"));
  const { stdout } = await shell(`${blockWith("clients/python/README.md", "export TICKWIRE_KEY")}python publish.py`);
  assert.equal(stdout, "everything is confirmed\n");

  await shell(blockWith("docs/api.md", "grpc_tools").replace("pip install grpcio-tools\n", ""));
  writeFileSync(join(folder, "subscribe.py"), `from tickwire import connect\n${blockWith("docs/api.md", "import grpc")}`);
  const program = python(t, join(folder, "subscribe.py"));
  await program.until("an update over gRPC", () => /^[\d.]+ [\d.]+$/.test(program.lines[0]));
});
