// The README's option chain in Chromium, with the recorded options of GOOG on three nodes.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { CHROMIUM, chromium } from "../../support/js/browser.mjs";
import { fileWith, same, startNodes } from "../../support/js/harness.mjs";
import { MARKETS, RECORDED } from "../days/cluster.mjs";
import { buildApp, checkTypes, serveApp } from "./apps.mjs";
import { blocksOf } from "./project.mjs";

/** The recording is from 2015, so its dates move into the next century. */
function recordedOptions() {
  const [, , ...lines] = readFileSync(join(MARKETS, "goog-options-20151223.csv"), "utf8").trim().split(/\r?\n/);
  return lines.map((line) => {
    const [recorded, strike, right, , , , close] = line.split(",");
    const expiry = recorded.replace(/^20/, "21");
    return { symbol: `GOOG${expiry}${right}${strike}`, expiry, strike, right, close };
  });
}

test("the recipe shows the chain of GOOG for one expiry, and follows its prices", RECORDED, async (t) => {
  const options = recordedOptions();
  const rows = options.map(({ symbol, expiry, strike, right }) => [symbol, "GOOG", expiry, strike, right, 100]);
  const future = "FUTURE,GOOG,21160115,,,100";
  const file = fileWith("instruments.csv", ["symbol,underlying,expiry,strike,right,multiplier", future, ...rows].join("\n"));
  const [writer, node] = await startNodes(t, 3, `[market]\nstale_after = "10m"\ninstruments = "${file}"`);
  const hasPrice = ({ close }) => Number(close) > 0;
  await writer.publish(...options.filter(hasPrice).map(({ symbol, close }) => ({ symbol, last: close })));

  const [recipe] = blocksOf("clients/typescript/README.md", /^ts chain$/);
  const program = recipe.replace("https://quotes.example", node.url("")).replace("2027-03-19", "2116-01-15");
  const app = await buildApp("chain", program);
  await checkTypes(app);
  const browser = await chromium.launch(CHROMIUM);
  t.after(() => browser.close());
  const page = await browser.newPage();
  await page.goto(await serveApp(t, app));

  const chain = options.filter(({ expiry }) => expiry === "21160115");
  const strikes = [...new Set(chain.map(({ strike }) => strike))].sort((one, other) => one - other);
  const priceOf = (strike, right) => chain.filter(hasPrice).find((it) => it.strike === strike && it.right === right)?.close ?? "";
  const shown = () => page.evaluate('[...document.querySelectorAll("tr")].map((tr) => [...tr.cells].map((td) => td.textContent))');
  assert.ok(strikes.length > 100 && chain.length < options.length / 2);
  await same("the chain", shown, strikes.map((strike) => [priceOf(strike, "C"), strike, priceOf(strike, "P")]));

  await writer.publish({ symbol: `GOOG21160115P${strikes[0]}`, last: "12.345" });
  await same("the new price", () => page.locator("tr:first-child td:last-child.live").textContent(), "12.345");
});
