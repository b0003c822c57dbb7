// Halts, delayed copies and computed symbols in a cluster with a node of the last release.
import assert from "node:assert/strict";
import { test } from "node:test";
import { PATIENT, publish } from "../../support/js/books.mjs";
import { GENEROUS, channel, formCluster, metric, push, same, tokenOf, until } from "../../support/js/harness.mjs";
import { LAST_RELEASE, startMixedCluster } from "../../support/js/releases.mjs";

// With so many, each node owns some originals, some copies and some computed symbols.
const SYMBOLS = Array.from({ length: 24 }, (_, index) => `S${index}`);
const formula = (symbol) => `${symbol}X2 = { from = {"${symbol}"}, value = function(a) return {bid = a.bid * 2} end }`;

const settings = (data) => `${GENEROUS}${PATIENT}delay = { "*" = "1s" }
[tick_log]
path = "${data}/ticks"
[store]
kind = "embedded"
path = "${data}/state"
${channel("ticker:*", "ticker", 'join = "token"')}`;

async function shown(node, symbol) {
  const headers = { authorization: `Bearer ${tokenOf("reader")}` };
  const { bid, status, halt } = await (await fetch(node.url(`/v1/quotes/${symbol}`), { headers })).json();
  return [Number(bid), status, halt?.reason];
}

/** Waits until all nodes show each symbol, its copy and its double like this. */
async function allShow(nodes, bid, status, reason) {
  const expected = [[bid, status, reason], [bid, status, reason], [2 * bid, status, undefined]];
  for (const node of nodes) {
    for (const symbol of SYMBOLS) {
      const read = () => Promise.all([symbol, `DELAYED.${symbol}`, `${symbol}X2`].map((name) => shown(node, name)));
      await same(`${symbol} at ${node.name}`, read, expected, nodes);
    }
  }
}

test(`halts, copies and computed symbols pass between this version and ${LAST_RELEASE}`, async (t) => {
  const nodes = await startMixedCluster(t, LAST_RELEASE, settings);
  const [old, ...current] = nodes;
  const send = (node, record) => publish(node, ...SYMBOLS.map((symbol) => ({ symbol, ...record })));
  await push(old, "doubles", `return { derive = { ${SYMBOLS.map(formula)} } }`);

  await send(old, { bid: 1, ask: 9 });
  await allShow(nodes, 1, "ok");
  await until("the old node owns symbols", async () => (await metric(old, "tickwire_symbols")) > 0, nodes);

  // No node may take these labels for those of a copy and of a stale computed quote.
  const labels = { publisher: "\u0001delay/desk", pseq: 1, id: "tickwire-inputs/2/0/true/true/a" };
  await send(current[0], { bid: 2, ask: 9, ...labels });
  await allShow(nodes, 2, "ok");

  await send(current[1], { status: "halted", reason: "news" });
  await allShow(nodes, 2, "stale", "news");

  // The symbols move to the new nodes, and back.
  assert.equal(await old.down(), 0);
  await allShow(current, 2, "stale", "news");
  await old.up();
  await formCluster(nodes);
  await allShow(nodes, 2, "stale", "news");

  await send(old, { status: "trading", bid: 3, ask: 9 });
  await allShow(nodes, 3, "ok");
});
