// What a delayed copy shares with its original, and what is kept apart.
import assert from "node:assert/strict";
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { describe, test } from "node:test";
import { openLine, siteKey, startEdge } from "../../support/js/edge.mjs";
import {
  GENEROUS, PUBLISH_KEY, channel, fileWith, formCluster, operate, push, same, startNode, startNodes, temporaryFolder, tickwire, until,
} from "../../support/js/harness.mjs";
import { startReceiver } from "../../support/js/sink-receiver.mjs";
import { openMqtt, openPhoenix, request } from "../permissions/clients.mjs";
import { NEW_YORK, calendar } from "../shares/market.mjs";
import { ENTITLEMENTS, INSTRUMENTS, RULES, brokerSettings, call, customer, visit } from "./broker.mjs";

const start = (t, delay, more = "") => startNode(t, (data) => brokerSettings(data, delay) + more, ENTITLEMENTS);
const get = (node, path) => call(node, undefined, path);
const trade = (symbol, last, more) => ({ symbol, last, last_size: 1, trade: last, ...more });
const shows = (node, symbol, last) => same(`${last} for ${symbol}`, async () => (await get(node, `/v1/quotes/DELAYED.${symbol}`)).last, last, [node]);
const SYMBOLS = Array.from({ length: 24 }, (_, index) => `S${index}`);

describe("delayed copies", { concurrency: 3 }, () => {
  test("a delay that cannot work or protects nothing is refused with its cause", async () => {
    const log = `[auth.anonymous]\nread = true\n[tick_log]\npath = "${temporaryFolder()}"\n`;
    const listed = `instruments = "${fileWith("instruments.csv", INSTRUMENTS)}"`;
    for (const [delay, more, message] of [
      ['{ "*" = "15m" }', RULES, /needs tick_log.path/],
      ['{ "*" = "15m" }', log, /clients without a token can read ticker:\* live/],
      ['{ "A*" = "15m" }', log + channel("ticker:AAPL", "ticker", 'join = "anyone"') + RULES, /can read ticker:AAPL live/],
      ['{ "*" = "15m" }', `${log}keep = "10m"\n${RULES}`, /tick_log.keep/],
      ['{ "*" = "15" }', log + RULES, /such as "15m"/],
      ['{ "*USD" = "15m" }', log + RULES, /names no live symbols/],
      ['{}\nexchange_delay = { NYSE = "15m" }', log + RULES, /needs market.instruments/],
      [`{}\nexchange_delay = { NYSE = "15m" }\n${listed}`, log, /can read ticker:IBM live/],
      ['"15m"', log + RULES, /for example { "\*" = "15m" }/],
    ]) {
      const { code, stderr } = await tickwire(["config", "check", "-c", fileWith("tickwire.toml", `[market]\ndelay = ${delay}\n${more}`)]);
      assert.notEqual(code, 0);
      assert.match(stderr, message);
    }
    const misplaced = fileWith("tickwire.toml", `[market]\ndelay = { NYSE = "15m" }\n${listed}\n${log}${RULES}`);
    assert.match((await tickwire(["config", "check", "-c", misplaced])).stderr, /NYSE is an exchange; move it to market.exchange_delay/);
  });

  test("each user finds the best permitted price of an instrument, labelled with its delay", async (t) => {
    const node = await start(t, "1s", 'stale_after = "10m"');
    await node.publish(...["AAPL", "BTCUSD", "IBM", "SAP"].map((symbol) => trade(symbol, "7")));
    for (const symbol of ["AAPL", "IBM", "SAP"]) await shows(node, symbol, "7");
    const listed = async (token, path) => (await call(node, token, path)).quotes.map(({ symbol, delay }) => `${symbol} ${delay ?? "live"}`);
    assert.deepEqual(await listed(undefined, "/v1/quotes"), ["DELAYED.AAPL 1", "DELAYED.IBM 1", "DELAYED.SAP 901"]);
    assert.deepEqual(await listed(customer("NASDAQ", "EUROPE"), "/v1/quotes"), ["AAPL live", "DELAYED.IBM 1", "SAP 900"]);
    assert.deepEqual(await listed(undefined, "/v1/symbols?query=apple"), ["DELAYED.AAPL 1"]);
    assert.deepEqual(await listed(customer("NASDAQ"), "/v1/symbols?query=aapl"), ["AAPL live"]);
    for (const path of ["bars/X", "trades/X", "topics/ticker:X", "topics/stats:X", "topics/trades:X", "topics/bars:X:1m"]) {
      await same(path, async () => (await get(node, `/v1/${path.replace("X", "DELAYED.IBM")}`)).delay, 1);
    }
    const { data_status, delay, description } = await get(node, "/udf/symbols?symbol=DELAYED.AAPL");
    assert.deepEqual([data_status, delay, description], ["delayed_streaming", 1, "Apple"]);
    assert.deepEqual((await get(node, "/udf/allow_delayed/search?query=apple")).map(({ ticker }) => ticker), ["AAPL"]);
    const ranked = async (list) => (await call(node, PUBLISH_KEY, `/v1/topics/${list}`)).symbols.map(({ symbol }) => symbol).sort();
    await same("the delayed ranking", () => ranked("top:active:delayed"), ["DELAYED.AAPL", "DELAYED.IBM", "DELAYED.SAP"]);
    await same("the live ranking", () => ranked("top:active"), ["AAPL", "IBM", "SAP"]);

    const screen = visit(t, node, customer("NASDAQ"));
    const socket = await openPhoenix(screen);
    await socket.push("$watchlist:1", "phx_join", { symbols: ["AAPL", "IBM"], fields: ["last"] });
    const has = (...rows) => until(rows.join(), () => rows.every((row) => screen.received.includes(row)));
    await has('[0,"AAPL","7","ok",null]', '[1,"IBM","7","ok",1]');
    await socket.push("$watchlist:1", "access_token", { access_token: customer("NYSE") });
    await has('[0,"AAPL","7","ok",1]', "[1,0,0,null]");
  });

  test("a copy has the calendar, the auctions and the corrections of its original", async (t) => {
    const node = await start(t, "1s", calendar({ IBM: NEW_YORK }));
    await formCluster([node]);
    const at = (time) => ({ ts: `2026-03-04T${time}-05:00` });
    await node.publish(
      trade("IBM", "1", at("08:00:00")), trade("IBM", "10", at("10:00:00")), trade("IBM", "99", at("10:00:01")), trade("IBM", "2", at("10:00:02")),
      trade("IBM", "11", { ...at("16:01:00"), auction: "close" }),
    );
    await node.publish({ symbol: "IBM", trade: "99", action: "correct", last: "12" }, { symbol: "IBM", trade: "2", action: "cancel" });
    const day = async () => (await get(node, "/v1/bars/DELAYED.IBM?interval=1d")).bars.map((bar) => [bar.open, bar.high, bar.low, bar.close, bar.volume]);
    await same("the day", day, [["10", "12", "10", "11", "3"]], [node]);
  });

  test("a copy repeats a halt after the delay, and resumes even if that tick is lost", async (t) => {
    const node = await start(t, "2s");
    const reason = async () => (await get(node, "/v1/quotes/DELAYED.IBM")).halt?.reason;
    const sent = Date.now();
    await node.publish(trade("IBM", "1"), { symbol: "IBM", status: "halted", reason: "LUDP" });
    await same("the halt", reason, "LUDP", [node]);
    assert.ok(Date.now() - sent >= 2_000);
    await node.publish({ symbol: "IBM", status: "trading" });
    await node.down();
    rmSync(`${node.data}/ticks`, { recursive: true });
    await node.up();
    await same("the resumption", reason, undefined, [node]);
  });

  test("an import reaches the copy only up to its delay", async (t) => {
    const node = await start(t, "15m");
    const row = (minutes) => `${new Date((Math.floor(Date.now() / 60_000) - minutes) * 60_000).toISOString()},${Array(5).fill(minutes)}\n`;
    const table = { method: "POST", type: "text/csv", body: `time,open,high,low,close,volume\n${[31, 30, 2].map(row).join("")}` };
    assert.match((await call(node, PUBLISH_KEY, "/v1/bars/IBM?interval=1m", table)).warnings.join(), /too recent for DELAYED.IBM/);
    const closes = async (interval) => (await get(node, `/v1/bars/DELAYED.IBM?interval=${interval}`)).bars.map((bar) => bar.close);
    assert.deepEqual(await closes("1m"), ["31", "30"]);
    assert.equal((await closes("1d")).at(-1), "30");
    await assert.rejects(call(node, PUBLISH_KEY, "/v1/bars/DELAYED.IBM?interval=1m", table), /import_refused/);
  });

  test("publishers cannot use the prefix, and a removal takes the copy with its waiting ticks", async (t) => {
    const node = await start(t, "3s");
    await assert.rejects(node.publish(trade("DELAYED.IBM", "1")), /reserved_symbol/);
    await node.publish(trade("IBM", "1"));
    await shows(node, "IBM", "1");
    await node.publish(trade("IBM", "2"));
    await call(node, PUBLISH_KEY, "/v1/quotes/IBM", { method: "DELETE" });
    await node.publish(trade("AAPL", "3"));
    await shows(node, "AAPL", "3");
    await assert.rejects(get(node, "/v1/quotes/DELAYED.IBM"), /unknown_symbol/);
  });

  test("without the setting, the prefix has no meaning", async (t) => {
    const node = await startNode(t, "");
    await node.publish(trade("IBM", "1"), trade("DELAYED.IBM", "2"));
    assert.deepEqual((await get(node, "/v1/quotes")).quotes.map(({ last, delay }) => [last, delay]), [["2", undefined], ["1", undefined]]);
  });

  test("sinks and scripts get copies only if their pattern names them", async (t) => {
    const patterns = ["*", "DELAYED.*"];
    const sinks = await Promise.all(["trades", "latest"].flatMap((what) => patterns.map(async (symbols) =>
      Object.assign(await startReceiver(t), { isUp: true, what, symbols }))));
    const table = ({ url, what, symbols }, index) => `[[sink]]\nname = "s${index}"\nkind = "http"\nurl = "${url}"\nwhat = "${what}"\nsymbols = ["${symbols}"]\n`;
    const node = await start(t, "1s", GENEROUS + channel("state:*", "state", 'write = "nobody"') + sinks.map(table).join(""));
    for (const [index, symbols] of patterns.entries()) {
      await push(node, `s${index}`, `return { symbols = { "${symbols}" }, states = { "s${index}" }, quote = function(it) state.put("s${index}", it.symbol, true) end }`);
    }
    for (const symbol of ["AAPL", "IBM"]) {
      await node.publish(trade(symbol, "1", { bid: 1, ask: 2 }));
      await shows(node, symbol, "1");
    }
    const expected = (symbols) => ["AAPL", "IBM"].map((symbol) => symbols.replace("*", symbol));
    for (const { rows, what, symbols } of sinks) await same(what, () => [...new Set(rows.map((row) => row.symbol))].sort(), expected(symbols), [node]);
    for (const [index, symbols] of patterns.entries()) {
      await same("the script", async () => Object.keys((await call(node, PUBLISH_KEY, `/v1/state/s${index}`)).state).sort(), expected(symbols), [node]);
    }
  });

  test("anonymous clients of an edge node lose their live prices when the core turns a delay on", async (t) => {
    const core = await startNode(t, siteKey("paris", { allow: ["*"] }));
    const edge = await startEdge(t, await openLine(t, [core], 1));
    await core.publish(trade("IBM", "101.125"));
    const readers = [1, 2, 3].map(() => visit(t, edge));
    await (await openPhoenix(readers[0])).join("ticker:IBM");
    await request(readers[1], "GET", "/v1/stream?topics=ticker:IBM", { isStream: true });
    await (await openMqtt(readers[2])).subscribe("ticker/IBM");
    await until("the live price", () => readers.every(({ received }) => received.includes("101.125")), [edge]);
    writeFileSync(core.config, readFileSync(core.config, "utf8") + brokerSettings(core.data, "1s"));
    core.args.push("--set", "store.kind=embedded");
    await core.restart();
    for (const last of ["102.375", "103.625"]) {
      await core.publish(trade("IBM", last));
      await shows(edge, "IBM", last);
    }
    assert.deepEqual(readers.map(({ received }) => received.includes("103.625")), [false, false, false]);
  });

  test("a node that retires leaves no waiting tick behind", async (t) => {
    const [leaving, heir] = await startNodes(t, 2, (data) => brokerSettings(data, "5s"));
    await heir.publish(...SYMBOLS.map((symbol) => trade(symbol, "1")));
    await until("the retirement", async () => (await operate(leaving, "cluster", "retire")).code === 0, [leaving]);
    await leaving.stop();
    for (const symbol of SYMBOLS) await shows(heir, symbol, "1");
  });
});
