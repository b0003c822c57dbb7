// The recorded trades of Binance through both packages, while the cluster behind HAProxy restarts.
import assert from "node:assert/strict";
import { join } from "node:path";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { ROOT, eventually, formCluster, startNodes } from "../../support/js/harness.mjs";
import { client, python, script } from "./project.mjs";
import { loseAnswers, serve, shortToken, startHaproxy } from "./proxies.mjs";

const DATA = process.env.TICKWIRE_DATA;
const PART = 200;

/** In units of 10^-8. */
const exact = (text) => BigInt(text.split(".")[0] + (text.split(".")[1] ?? "").padEnd(8, "0"));
const sum = (texts) => texts.reduce((total, text) => total + exact(text), 0n);

test("both readers get each recorded trade once, and the volume is exact", { skip: !DATA && "TICKWIRE_DATA is not set" }, async (t) => {
  const recording = python(t, join(ROOT, "tests/core/it/trade_bars/trades.py"), join(DATA, "binance-raw"));
  // HAProxy needs two checks to notice a draining node.
  const nodes = await startNodes(t, 3, "[auth.anonymous]\nread = false\n", { args: ["--set", "drain.delay=2500ms"] });
  const url = await startHaproxy(t, nodes);
  const trades = (await recording.ended()).map((line) => JSON.parse(line.slice(line.indexOf(" ")))).sort((one, other) => one.ts - other.ts);
  assert.equal(trades.length, 66_634);
  const symbols = [...new Set(trades.map(({ symbol }) => symbol))];

  const inPython = python(t, script("read_trades"), url, await serve(t, (_, response) => response.end(shortToken())), ...symbols);
  const tw = client(t, url, { token: async () => shortToken() });
  const inTypeScript = [];
  for (const symbol of symbols) {
    tw.trades(symbol).each(({ trade, size }) => inTypeScript.push(`${symbol} ${trade} ${size}`), (gap) => inTypeScript.push(`${symbol} ${gap.reason}`), () => {});
  }
  await inPython.until("the joins", () => inPython.lines[0] === "ready" && symbols.every((symbol) => tw.trades(symbol).get().value));

  const line = await loseAnswers(t, url);
  const publisher = python(t, script("publish_trades"), line.url);
  let sent = 0;
  const sendUntil = async (end) => {
    for (; sent < end; sent += PART) {
      publisher.stdin.write(`${JSON.stringify(trades.slice(sent, sent + PART))}\n`);
      await sleep(60);
    }
  };
  for (const [index, node] of nodes.entries()) {
    await Promise.all([sendUntil((trades.length * (index + 1)) / nodes.length), node.restart().then(() => formCluster(nodes)).then(() => sleep(1500))]);
  }
  publisher.stdin.end();
  await publisher.ended();
  assert.ok(line.counts.lost >= 10, `${line.counts.lost} answers were lost`);

  await inPython.until("all trades", () => Math.min(inPython.lines.length - 1, inTypeScript.length) >= trades.length).catch((error) => t.diagnostic(error.message));
  for (const symbol of symbols) {
    const own = trades.filter((trade) => trade.symbol === symbol);
    const expected = own.map(({ trade, last_size }) => `${symbol} ${trade} ${last_size}`);
    for (const [reader, seen] of Object.entries({ Python: inPython.lines, TypeScript: inTypeScript })) {
      const ofSymbol = seen.filter((it) => it.startsWith(`${symbol} `));
      const wrong = expected.findIndex((it, index) => it !== ofSymbol[index]);
      assert.deepEqual([ofSymbol[wrong], ofSymbol.length], [expected[wrong], expected.length], `${reader} has ${ofSymbol[wrong]} for ${expected[wrong]}`);
    }
    const volume = async () => sum((await tw.history(symbol, "1d", { price: "trade" })).map((bar) => bar.volume));
    await eventually(async () => (await volume()) === sum(own.map((trade) => trade.last_size)), { what: `the volume of ${symbol}` });
  }
  t.diagnostic(`${trades.length} trades, ${line.counts.lost} of ${line.counts.answers} answers lost`);
});
