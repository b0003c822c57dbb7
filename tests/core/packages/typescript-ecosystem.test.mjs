// The package for TypeScript with Vue, Jest and CommonJS.
import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { CHROMIUM, chromium } from "../../support/js/browser.mjs";
import { ROOT, run, same, startNode } from "../../support/js/harness.mjs";
import { buildApp, checkTypes, serveApp } from "./apps.mjs";
import { PROJECT, blocksOf, client, installProject, load, reaches } from "./project.mjs";

const { tableEntries } = await load("@tickwire/client");
const { watchlist } = await load("@tickwire/client/watchlist");

const JEST = ["jest@30.5.2", "jest-environment-jsdom@30.5.2", "react@19.3.1", "ws@8.23.0"];

const own = (name) => readFileSync(new URL(`app/${name}`, import.meta.url), "utf8");
const quote = (symbol, bid) => ({ symbol, bid, ask: "9" });

test("in TypeScript's ecosystem", async (t) => {
  const node = await startNode(t, '[market]\nstale_after = "10m"\n');
  await node.publish(quote("ACME", "1"), quote("600519", "2"), quote("7203", "3"));
  await node.publish({ symbol: "ACME", trade: true, last: "5", last_size: "1" });

  await t.test("numeric symbols keep their order in every kind of table", async (t) => {
    const tw = client(t, node.url(""));
    const symbols = ["ACME", "600519", "7203"];
    const list = watchlist(tw, symbols, ["bid"]);
    const shown = (live) => tableEntries(live.get().value).map(([symbol, row]) => `${symbol}=${row.value.bid}`);
    assert.deepEqual(tableEntries(undefined), []);

    for (const live of [list, tw.tickers(symbols), tw.tickers([...symbols, "7203"], { maxRate: "20ms" })]) {
      const { value } = await reaches(live, "live");
      assert.deepEqual(shown(live), ["ACME=1", "600519=2", "7203=3"]);
      assert.deepEqual(structuredClone(value), value);
    }

    list.set(["600519", "ACME", "7203"]);
    assert.deepEqual(shown(list), ["600519=2", "ACME=1", "7203=3"]);
  });

  await t.test("a Vue app keeps the client and all that it returns in reactive state", async (t) => {
    await installProject("vue", "vue@3.5.49");
    const source = blocksOf("clients/typescript/README.md", /^ts vue$/)[0] + own("vue.ts");
    const app = await buildApp("vue", source.replace("https://quotes.example", node.url("")));
    const browser = await chromium.launch(CHROMIUM);
    t.after(() => browser.close());
    const page = await browser.newPage();
    const errors = [];
    page.on("pageerror", (error) => errors.push(error.message));
    const shows = (text) => same(text, async () => errors[0] ?? page.locator("#app").textContent(), text);

    await page.goto(await serveApp(t, app));
    assert.deepEqual(errors, []);
    await shows("1 5 ACME unknown_symbol ACME=1 600519=2 7203=3");
    await page.evaluate('store.symbol = "7203"; store.list.remove(["600519"]); tw.value.setToken(null)');
    await shows("3 5 ACME unknown_symbol ACME=1 7203=3");
    assert.equal(await page.evaluate("isProxy(store.socket)"), false);
    await page.evaluate("tw.value.close()");
    await checkTypes(app);
  });

  await t.test("Jest loads the package without configuration, and ends by itself", async () => {
    const root = await installProject("jest", ...JEST);
    writeFileSync(join(root, "node.test.js"), own("jest.cjs"));
    writeFileSync(join(root, "jsdom.test.js"), `/** @jest-environment jsdom */\n${own("jest.cjs")}`);

    const options = { cwd: root, env: { ...process.env, NODE_URL: node.url("") }, timeout: 120_000 };
    const flags = ["--json", "--runInBand", "--testTimeout=60000", "--cacheDirectory=node_modules/.cache"];
    const { stdout } = await run("node_modules/.bin/jest", flags, options);
    assert.equal(JSON.parse(stdout).numPassedTests, 6);
  });

  const skip = !process.features.require_module && "this Node.js cannot require ES modules";
  await t.test("require and import give the same classes in Node.js", { skip }, async () => {
    const program = `const { Tickwire } = require("@tickwire/client");
      import("@tickwire/client").then((imported) => console.log(imported.Tickwire === Tickwire));`;
    const { stdout } = await run(process.execPath, ["--input-type=commonjs", "-e", program], { cwd: PROJECT });
    assert.equal(stdout, "true\n");
  });

  await t.test("a client forgets the tickers that nobody uses, without a FinalizationRegistry", async () => {
    const flags = ["--expose-gc", "--input-type=module", "-e", own("forgetting.mjs")];
    const { stdout } = await run(process.execPath, flags, { cwd: PROJECT });
    assert.ok(Number(stdout) < 20, `${stdout} bytes remain for each ticker`);
  });

  await t.test("the archive has both licences", () => {
    for (const name of ["LICENSE-APACHE", "LICENSE-MIT"]) {
      const packed = readFileSync(join(PROJECT, "node_modules/@tickwire/client", name), "utf8");
      assert.equal(packed, readFileSync(join(ROOT, name), "utf8"));
    }
  });
});
