// Watchlists as a gRPC client sees them.
import assert from "node:assert/strict";
import { test } from "node:test";
import { channel, metric, reload, same, startNode, tokenOf, until } from "../../support/js/harness.mjs";
import { calendar } from "../shares/market.mjs";
import { watchCall } from "./call.mjs";
import { names, watch } from "./table.mjs";

const CALM = '[market]\nstale_after = "10m"\n';
const DAYS = ["sunday", "monday", "tuesday", "wednesday", "thursday", "friday", "saturday"];
const ALL_DAY = [{ start: "00:00:00", end: "1.00:00:00", state: "market" }];
const HOURS = calendar({ IBM: { exchangeTimeZone: "UTC", ...Object.fromEntries(DAYS.map((day) => [day, ALL_DAY])) } });
const FAST = { fields: ["bid", "ask"], max_rate_ms: 1 };

test("a call follows changes and edits, and an invalid symbol affects only its row", async (t) => {
  const node = await startNode(t, CALM);
  await node.publish({ symbol: "A", bid: "1.10", ask: "2" }, { symbol: "B", bid: "3" });
  const list = await watchCall(t, node, { ...FAST, add: ["A", "A", "NEW", "no symbol", ""] });
  const invalid = { status: "unknown_symbol" };
  const first = { A: { bid: "1.10", ask: "2", status: "ok" }, NEW: { status: "stale" } };
  await same("whole rows", list.rows, { ...first, "no symbol": invalid, "": invalid });

  list.call.write({ remove: ["no symbol", "", "ABSENT"], add: ["B"] });
  await same("the edited list", list.rows, { ...first, B: { bid: "3", status: "ok" } });

  list.changes.length = 0;
  await node.publish({ symbol: "A", bid: "1.100", ask: "2" });
  await same("only the changed field", () => list.changes, [{ bid: "1.100" }]);

  list.call.end();
  await node.publish({ symbol: "A", ask: "2" });
  await same("a lost value, after the last request", () => list.rows().A, { ask: "2", status: "ok" });

  await node.down();
  await same("the end", () => list.ending, "shutdown");
});

test("every field equals that on a socket", async (t) => {
  const node = await startNode(t, `${CALM}fields = ["delta"]\n${HOURS}`);
  const fields = `bid ask bid_size ask_size last last_size last_ts ts crossed source epoch seq date open high low close
    volume previous_close previous_date change change_percent gap market_open halt delay delta`.split(/\s+/);
  const overSocket = watch(t, node, { symbols: ["IBM"], fields });
  const overGrpc = await watchCall(t, node, { add: ["IBM"], fields });
  const seen = new Set();

  const ts = Date.now();
  const trade = (last, time) => ({ last, last_size: "7", trade: last, ts: time });
  for (const [record, field, value] of [
    [trade("100", ts - 86_400_000), "last", "100"],
    [trade("101.50", ts), "change", "1.50"],
    [{ bid: "3", ask: "2", bid_size: "4", ask_size: "5", delta: "-0.5", ts }, "crossed", true],
    [trade("99", ts + 1), "low", "99"],
    [trade("99.5", ts + 2), "close", "99.5"],
    [{ status: "halted", reason: "" }, "halt", ""],
    [{ status: "trading" }, "halt", null],
  ]) {
    await node.publish({ symbol: "IBM", ...record });
    await same(`the field ${field}`, () => overSocket.rows().IBM?.[field], value);
    await until("equal rows", () => {
      const present = Object.entries(overSocket.rows().IBM).filter(([, cell]) => cell !== null);
      assert.deepEqual(overGrpc.rows().IBM, Object.fromEntries(present));
      return present.map(([name]) => seen.add(name));
    });
  }
  assert.deepEqual(fields.filter((field) => !seen.has(field)), ["source", "delay"]);
});

test("rows follow a reload, and the call ends with its token", async (t) => {
  const rules = channel("ticker:C", "ticker", 'join = "anyone"') + channel("ticker:*", "ticker", 'join = "token"');
  const node = await startNode(t, CALM + rules);
  await node.publish(...["A", "B", "C"].map((symbol) => ({ symbol, bid: "1" })));
  const [live, refused] = [{ bid: "1", status: "ok" }, { status: "unauthorized" }];

  const visitor = await watchCall(t, node, { ...FAST, add: ["A", "C"] });
  await same("the public symbol", visitor.rows, { A: refused, C: live });
  await reload(node, 'join = "anyone"', 'join = "token"');
  await same("the new rule", visitor.rows, { A: refused, C: refused });

  const secret = tokenOf("ann", { allow: ["ticker:A"], exp: Math.ceil(Date.now() / 1000) + 4 });
  const user = await watchCall(t, node, { ...FAST, add: ["A", "B"] }, { secret });
  await same("the allowed symbol", user.rows, { A: live, B: refused });
  await same("the end", () => user.ending, "token_expired");
});

test("a request beyond a limit ends the call with a code, and frees its rows", async (t) => {
  const node = await startNode(t, CALM);
  for (const [first, second, code] of [
    [{ fields: ["bidd"] }, {}, "invalid_params"],
    [{ fields: [] }, {}, "invalid_params"],
    [{ max_rate_ms: 60_001 }, {}, "invalid_params"],
    [{}, { fields: ["last"] }, "invalid_params"],
    [{ add: names(5000) }, { add: ["MORE"] }, "watchlist_full"],
    [{ add: names(50_000) }, {}, "watchlist_full"],
  ]) {
    const list = await watchCall(t, node, { ...FAST, ...first });
    list.call.write(second);
    await same(code, () => list.ending, code);
  }
  await same("no rows", () => metric(node, "tickwire_watchlist_rows"), 0);
});
