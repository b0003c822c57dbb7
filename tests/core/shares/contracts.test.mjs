// Chains, and what happens to a contract after its expiry, on three nodes.
import assert from "node:assert/strict";
import { renameSync } from "node:fs";
import { test } from "node:test";
import { fileWith, same, startNodes, tokenOf } from "../../support/js/harness.mjs";
import { getOnce, startCluster } from "./market.mjs";

const HEADER = "symbol,underlying,expiry,strike,right";
const OPTIONS = [
  "C1000,GOOG,2127-03-21,1000,C", "P95,GOOG,2127-03-21,95,P", "C95,GOOG,2127-03-21,95,C", "LATER,GOOG,2127-04-18,5,C",
  "GONE,GOOG,2015-12-24,740,C", "OTHER,BRK/B,2127-03-21,95,C",
];

const symbolsIn = (entries) => entries.map(({ symbol }) => symbol);

test("a chain has the current contracts of its underlying in order", async (t) => {
  const file = fileWith("instruments.csv", [HEADER, ...OPTIONS].join("\n"));
  const [, node] = await startCluster(t, `[market]\ninstruments = "${file}"`);
  const chain = async (path) => symbolsIn((await getOnce(node, `/v1/chains/${path}`)).contracts);

  assert.deepEqual(await getOnce(node, "/v1/chains/goog?expiry=18-Apr-2127"), {
    contracts: [{ symbol: "LATER", instrument: { underlying: "GOOG", expiry: "2127-04-18", strike: "5", right: "call" } }],
    expiries: ["2127-03-21", "2127-04-18"],
  });
  assert.deepEqual(await chain("GOOG"), ["C95", "P95", "C1000", "LATER"]);
  assert.deepEqual(await chain("GOOG?expiry=2015-12-24"), []);
  assert.deepEqual(await chain("GOOG?expiry=2015-12-24&expired=true"), ["GONE"]);
  assert.deepEqual(await chain("BRK/B"), ["OTHER"]);
  assert.deepEqual(await chain("NONE"), []);
  assert.equal((await getOnce(node, "/v1/chains/GOOG?expiry=03/04/2127")).code, "invalid_params");
});

test("a user with delayed prices gets the names of the copies, as in a search", async (t) => {
  const file = fileWith("instruments.csv", [HEADER, ...OPTIONS].join("\n"));
  const settings = (data) => `[auth.anonymous]
read = false
[market]\ninstruments = "${file}"\ndelay = { "*" = "15m" }\n[tick_log]\npath = "${data}/ticks"`;
  const [node] = await startNodes(t, 1, settings);
  const secret = tokenOf("ann", { allow: ["ticker:C95", "ticker:DELAYED.C95", "ticker:DELAYED.P95"] });
  const response = await fetch(node.url("/v1/chains/GOOG"), { headers: { authorization: `Bearer ${secret}` } });

  const { contracts, expiries } = await response.json();
  assert.deepEqual(contracts.map(({ symbol, delay }) => [symbol, delay]), [["C95", undefined], ["DELAYED.P95", 900]]);
  assert.deepEqual(expiries, ["2127-03-21"]);
});

test("a contract that expires leaves searches and rankings, and keeps its history", async (t) => {
  const table = (expiry) => `${HEADER}\nESZ,ES,${expiry},,\nESH,ES,2127-03-21,,`;
  const file = fileWith("instruments.csv", table("2126-12-20"));
  const nodes = await startCluster(t, `[market]\nstale_after = "10m"\ninstruments = "${file}"`);
  const trade = (symbol, last, ts) => ({ symbol, trade: last, last, last_size: "1", ts });
  for (const [last, ts] of [["100", Date.now() - 86_400_000], ["105", Date.now() - 1], ["110", Date.now()]]) {
    await nodes[0].publish(trade("ESZ", last, ts), trade("ESH", last, ts));
  }

  const lists = async (node) => {
    const [found, movers, active, udf] = await Promise.all(
      ["/v1/symbols?query=ES", "/v1/topics/top:movers", "/v1/topics/top:active", "/udf/search?query=ES"].map((path) => getOnce(node, path)),
    );
    return [[...found.quotes, ...(found.unquoted ?? [])], movers.up, active.symbols, udf].map((list) => symbolsIn(list).sort().join());
  };
  for (const node of nodes) await same("both contracts", () => lists(node), Array(4).fill("ESH,ESZ"));
  const bars = await getOnce(nodes[1], "/v1/bars/ESZ?interval=1d");

  renameSync(fileWith("next.csv", table("2025-12-19")), file);
  for (const node of nodes) await same("only the current one", () => lists(node), Array(4).fill("ESH"));

  const node = nodes[2];
  assert.ok(bars.bars.length >= 2);
  assert.deepEqual(await getOnce(node, "/v1/bars/ESZ?interval=1d"), bars);
  assert.equal((await getOnce(node, "/v1/quotes/ESZ")).last, "110");
  for (const query of ["query=ESZ&expired=true", "names=ESZ"]) {
    assert.deepEqual(symbolsIn((await getOnce(node, `/v1/symbols?${query}`)).quotes), ["ESZ"]);
  }
  const { expired, expiration_date: seconds } = await getOnce(node, "/udf/symbols?symbol=ESZ");
  assert.deepEqual([expired, seconds], [true, Date.parse("2025-12-19T12:00Z") / 1000]);
});
