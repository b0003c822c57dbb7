// The price of oil in April 2020, and a calendar spread of futures, on three nodes.
import assert from "node:assert/strict";
import { join } from "node:path";
import { test } from "node:test";
import { CHROMIUM, chromium } from "../../support/js/browser.mjs";
import { GENEROUS, fileWith, formCluster, observeText, push, restartAll, run, same, tickwire, until } from "../../support/js/harness.mjs";
import { MARKETS, RECORDED } from "../days/cluster.mjs";
import { get, send } from "../shares/market.mjs";
import { startCluster } from "./cluster.mjs";

test("the daily prices of WTI import whole, and the chart shows the negative one", RECORDED, async (t) => {
  const nodes = await startCluster(t, ["WTI"]);
  const file = join(MARKETS, "wti-daily.csv");

  const refused = await send(nodes[0], "import", file, "--symbol", "OIL");
  assert.equal(refused.code, 1);
  assert.match(refused.stderr, /"-36\.98" is below zero; .* market\.signed/);

  const { code, stdout, stderr } = await send(nodes[0], "import", file, "--json");
  assert.equal(code, 0, stderr);
  assert.equal(JSON.parse(stdout).added, 10_226);
  await restartAll(nodes);
  const closes = async () => (await get(nodes[1], "/v1/bars/WTI?interval=1d&from=2020-04-17&to=2020-04-22")).bars.map((bar) => bar.close);
  await same("the closes", async () => (await closes()).slice(0, 3), ["18.31", "-36.98", "8.91"], nodes);

  const browser = await chromium.launch(CHROMIUM);
  t.after(() => browser.close());
  const page = await browser.newPage({ viewport: { width: 1280, height: 800 }, locale: "en-US" });
  await page.goto(nodes[2].url("/?symbol=WTI&interval=1d"));
  const legend = () => page.getByTestId("legend").locator('.time, [data-name="C"]').allTextContents();
  await until("the chart", async () => (await legend())[0], nodes);

  // The keyboard moves through the candles, and loads older ones.
  const plot = page.getByTestId("plot");
  await until("20 April 2020", async () => {
    for (let step = 0; step < 50; step++) {
      const [date] = await legend();
      if (date === "2020-04-20") return true;
      await plot.press(date > "2020-06-01" ? "PageUp" : date > "2020-04-20" ? "ArrowLeft" : "ArrowRight");
    }
    return false;
  }, nodes);
  assert.deepEqual(await legend(), ["2020-04-20", "-36.98"]);
  if (process.env.SCREENSHOT) await page.screenshot({ path: process.env.SCREENSHOT });
});

const SPREAD = `return { derive = { ["ESH4-ESZ3"] = {
  from = { "ESH4", "ESZ3" },
  value = function(far, near) return { bid = far.bid - near.ask, ask = far.ask - near.bid } end,
} } }`;

/** The opening and closing bid and ask of each minute of a contract, as quotes. */
async function quotesOf(symbol, month, offset) {
  const { stdout } = await run("python3", ["-c", "import sys, zipfile; print(zipfile.ZipFile(sys.argv[1]).read(sys.argv[2]).decode())",
    join(MARKETS, "es-quotes-20131008.zip"), `20131008_es_minute_quote_${month}.csv`]);
  const midnight = Date.parse("2013-10-08T00:00:00Z");
  return stdout.trim().split(/\r?\n/).flatMap((line) => {
    const [time, bid, , , lastBid, , ask, , , lastAsk] = line.split(",");
    const ts = (second) => (midnight + Number(time) + (second + offset) * 1000) * 1000;
    return [{ symbol, bid, ask, ts: ts(1) }, { symbol, bid: lastBid, ask: lastAsk, ts: ts(50) }].filter((quote) => quote.bid && quote.ask);
  });
}

/** The bars of the spread's mid price by their start. Quarters and eighths are exact as floats. */
function expectedBars(quotes, lengthUs) {
  const bars = new Map();
  const newest = {};
  for (const quote of quotes) {
    newest[quote.symbol] = (Number(quote.bid) + Number(quote.ask)) / 2;
    if (!newest.ESH4 || !newest.ESZ3) continue;

    const mid = newest.ESH4 - newest.ESZ3;
    const start = quote.ts - (quote.ts % lengthUs);
    const [open, high, low] = bars.get(start) ?? [mid, mid, mid];
    bars.set(start, [open, Math.max(high, mid), Math.min(low, mid), mid]);
  }
  return bars;
}

test("the bars of the ES calendar spread equal an independent computation after a crash and a restart", RECORDED, async (t) => {
  const nodes = await startCluster(t, ["ESH4-*"], GENEROUS);
  await push(nodes[0], "spread", SPREAD);
  const quotes = [...(await quotesOf("ESZ3", 201312, 0)), ...(await quotesOf("ESH4", 201403, 1))].sort((one, other) => one.ts - other.ts);

  const play = async (node, some) => {
    for (let at = 0; at < some.length; at += 200) await node.publish(...some.slice(at, at + 200));
    await same("the spread follows", async () => (await get(node, "/v1/quotes/ESH4-ESZ3")).ts, some.at(-1).ts, nodes);
  };
  const differences = async (interval, lengthUs, gapsMax) => {
    const { bars } = await get(nodes[1], `/v1/bars/ESH4-ESZ3?interval=${interval}&limit=5000`);
    const expected = [...expectedBars(quotes, lengthUs)];
    assert.ok(expected.filter(([, prices]) => prices[1] < 0).length > 0.9 * expected.length, "the spread is negative");

    // A bar with a gap stands for itself, and for the bars that are missing before it.
    const shownFor = (start) => bars.find((bar) => bar.start >= start) ?? {};
    const unmarked = expected.filter(([start]) => !shownFor(start).gap);
    const isWrong = ([start, prices]) => {
      const bar = shownFor(start);
      return bar.start !== start || String([bar.open, bar.high, bar.low, bar.close].map(Number)) !== String(prices);
    };
    const starts = new Set(expected.map(([start]) => start));
    const extra = bars.filter((bar) => !starts.has(bar.start));
    return { wrong: unmarked.filter(isWrong), extra, hasFewGaps: expected.length - unmarked.length <= gapsMax };
  };
  const exact = { wrong: [], extra: [], hasFewGaps: true };

  // Each node crashes once, so the one that computes and the owners are among them.
  const parts = [0, 1, 2, 3].map((part) => quotes.slice((part * quotes.length) >> 2, ((part + 1) * quotes.length) >> 2));
  for (const [index, node] of nodes.entries()) {
    // Hours pass in a moment here, so an export makes the nodes save. The crash then costs the last minutes at most.
    await play(node, parts[index].slice(0, -10));
    for (const each of nodes) assert.equal((await tickwire(["store", "export", "-c", each.config])).code, 0);
    await play(node, parts[index].slice(-10));
    await node.down("SIGKILL");
    await formCluster(nodes.filter((other) => other !== node));
    await node.up();
    await formCluster(nodes);
  }
  await play(nodes[0], parts[3]);
  await restartAll(nodes);

  await same("the minutes", () => differences("1m", 60_000_000, 30), exact, nodes);
  await same("the hours", () => differences("1h", 3_600_000_000, 9), exact, nodes);
});

test("a formula's negative price needs the setting", async (t) => {
  const [node] = await startCluster(t, ["OTHER"], GENEROUS);
  await push(node, "spread", SPREAD);
  await node.publish({ symbol: "ESZ3", bid: "1667.5", ask: "1667.75" }, { symbol: "ESH4", bid: "1660", ask: "1661" });
  const script = fileWith("spread.luau", SPREAD);
  const quotes = fileWith("quotes.csv", "symbol,ts,bid,ask\nESZ3,2013-10-08T00:00:00Z,1667.5,1667.75\nESH4,2013-10-08T00:00:01Z,1660,1661\n");

  await until("the failure", async () => /market\.signed/.test(await observeText(node, "logic")), [node]);
  const offline = await tickwire(["logic", "test", script, "--quotes", quotes, "--signed", "ESH4-*", "--call-time", "1s"]);
  assert.match(offline.stdout, /"bid":"-7\.75"/, offline.stderr);
});
