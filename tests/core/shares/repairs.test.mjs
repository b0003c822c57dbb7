// Imported bars beside live ones: repairs, longer bars, and nodes that come and go.
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { fileWith, formCluster, operate, restartAll, same, startNode, until } from "../../support/js/harness.mjs";
import { connect } from "../../support/js/phoenix.mjs";
import { HOURS, SYMBOLS, allShow, at, flat, post, read, request, trade } from "./imports.mjs";
import { KEY, get, send, startCluster } from "./market.mjs";

const STAY = { args: ["--set", "market.attract_max=0"] };
const us = (time) => Date.parse(time) * 1000;

describe("imports", { concurrency: 3 }, () => {
  test("a symbol with imported bars outlasts store.keep", async (t) => {
    const nodes = await startCluster(t, 'keep = "60s"\n');
    await nodes[0].publish(trade("A", at("10:00"), 5));
    await post(nodes[1], "A?interval=1d", [flat("2020-01-02", 1)]);
    await sleep(6_000);
    await nodes[0].publish(trade("B", at("10:00"), 5));
    await sleep(55_000);
    await same("the other symbol is gone", async () => (await fetch(nodes[2].url("/v1/quotes/B"))).status, 404);
    assert.equal((await fetch(nodes[2].url("/v1/quotes/A"))).status, 200);
    assert.equal((await read(nodes[2], "A", "1d")).length, 2);
  });

  for (const price of ["trade", "mid"]) {
    test(`a bad ${price} price leaves all bars of a day that goes on, through a drain and a restart`, async (t) => {
      const nodes = await startCluster(t, HOURS, STAY);
      const tick = (symbol, time, value) => (price === "trade" ? trade(symbol, at(time), value) : { symbol, bid: value, ask: value, ts: at(time) });
      const publish = (...ticks) => nodes[0].publish(...ticks.flatMap((it) => SYMBOLS.map((symbol) => tick(symbol, ...it))));
      const day = (...all) => [all.slice(0, price === "trade" ? 5 : 4)];
      await publish(["10:00", 100], ["10:01", 999], ["10:02", 101]);
      await allShow(nodes, "1d", day(100, 999, 100, 101, 3));
      const client = connect(t, nodes[2], "ann");
      await client.join("bars:A:1h");

      for (const [index, symbol] of SYMBOLS.entries()) {
        const path = `${symbol}?interval=1m&price=${price}`;
        const rows = [flat(at("10:01"), 99, 5)];
        assert.deepEqual(await post(nodes[index % 3], path, rows), [0, 0, 0, 1]);
        assert.deepEqual(await post(nodes[index % 3], `${path}&replace=true`, rows), [0, 1, 0, 0]);
        for (const interval of ["5m", "15m", "1h", "1d"]) assert.deepEqual(await read(nodes[0], symbol, interval), day(100, 101, 99, 101, 7));
        assert.deepEqual(await post(nodes[index % 3], `${path}&replace=true`, rows), [0, 0, 0, 1]);
      }
      await same("the chart learns of it", () => client.topics.get("bars:A:1h").of("history"), [{ from: us(at("10:00")), to: us(at("11:00")) }]);

      await publish(["10:03", 120], ["11:00", 102]);
      await allShow(nodes, "1d", day(100, 120, 99, 102, 9));
      await nodes[1].down();
      await publish(["12:00", 130], ["12:01", 103]);
      await allShow([nodes[0], nodes[2]], "1d", day(100, 130, 99, 103, 11));
      assert.match((await request(nodes[0], "A?interval=1m", [flat(at("09:40"), 1)])).detail, /n2/);
      await nodes[1].up();
      await formCluster(nodes);
      await allShow(nodes, "1d", day(100, 130, 99, 103, 11));
      await restartAll(nodes);
      await allShow(nodes, "1d", day(100, 130, 99, 103, 11));
      await same("the day's high", async () => Number((await get(nodes[1], "/v1/quotes/A")).stats.day.high), 130);
    });
  }

  test("a missed day gives the previous close, and trades that come later do not count twice", async (t) => {
    const nodes = await startCluster(t, HOURS);
    await nodes[0].publish(trade("A", at("10:00", 2), 50), trade("A", at("10:00"), 82));
    const missed = [flat(at("09:00", 3), 1), flat(at("09:30", 3), 90, 10), flat(at("15:59", 3), 100, 20)];
    await post(nodes[1], "A?interval=1m", missed);
    assert.equal((await request(nodes[1], "A?interval=1m&check=true", missed)).outside_sessions, 1);
    await same("the change", async () => (await get(nodes[2], "/v1/quotes/A")).stats.day.change_percent, "-18.00");
    await nodes[0].publish(trade("A", at("15:59", 3), 100, 20), trade("A", at("12:00", 3), 95, 4));
    await same("the days", () => read(nodes[2], "A", "1d"), [[50, 50, 50, 50, 1], [90, 100, 90, 100, 34], [82, 82, 82, 82, 1]]);
    assert.deepEqual((await get(nodes[2], "/v1/bars/A?interval=1d")).bars.map((bar) => bar.turnover), ["50", undefined, "82"]);

    assert.deepEqual(await post(nodes[1], "A?interval=1m&price=trade&replace=true&from=2026-03-03&to=2026-03-04", []), [0, 0, 4, 0]);
    for (const interval of ["1m", "1d"]) assert.deepEqual(await read(nodes[0], "A", interval, "&limit=1"), [[50, 50, 50, 50, 1]]);
  });

  test("the day of a vendor stays, except for the figures of a repaired minute", async (t) => {
    const [one, other] = await startCluster(t, HOURS);
    await post(one, "A?interval=1d", ["2026-03-04,10,999,9,12,500", flat("1962-01-02", 7)]);
    await post(other, "A?interval=1m", [flat(at("10:00"), 999), flat(at("10:01"), 12)]);
    assert.deepEqual(await read(one, "A", "1d"), [[7, 7, 7, 7, 1], [10, 999, 9, 12, 500]]);
    await post(other, "A?interval=1m&replace=true", [flat(at("10:00"), 13), flat(at("10:01"), 11)]);
    assert.deepEqual(await read(one, "A", "1d", "&limit=1"), [[10, 13, 9, 12, 500]]);
    assert.deepEqual((await get(other, "/udf/search?query=a")).map((found) => found.symbol), ["A"]);
  });

  test("imports at all nodes at once lose nothing, and stay when two nodes retire and the third crashes", async (t) => {
    const nodes = await startCluster(t, HOURS);
    await Promise.all(SYMBOLS.flatMap((symbol) => nodes.map((node, index) => post(node, `${symbol}?interval=1m`, [flat(at(`10:0${index}`), 1 + index)]))));
    await allShow(nodes, "1d", [[1, 3, 1, 3, 3]]);
    for (const node of nodes.slice(1)) {
      await until("the node has retired", async () => (await operate(node, "cluster", "retire")).code === 0, nodes);
      await node.down();
    }
    await nodes[0].restart("SIGKILL");
    await allShow([nodes[0]], "1d", [[1, 3, 1, 3, 3]]);
  });

  test("a removed symbol loses its imports, and keeps later bars through a rolling restart", async (t) => {
    const nodes = await startCluster(t, "", STAY);
    for (const symbol of SYMBOLS) {
      await post(nodes[0], `${symbol}?interval=1d`, [flat("2020-01-02", 1)]);
      assert.ok((await fetch(nodes[1].url(`/v1/quotes/${symbol}`), { method: "DELETE", headers: KEY })).ok);
    }
    await allShow(nodes, "1d", undefined);
    for (const symbol of SYMBOLS) await post(nodes[2], `${symbol}?interval=1d`, [flat("2020-01-03", 2)]);
    // More days than the memory keeps.
    const days = Array.from({ length: 200 }, (_, index) => 1_600_000_000 + index * 86_400);
    await nodes[0].publish(...days.flatMap((ts) => SYMBOLS.map((symbol) => trade(symbol, ts, 2))));
    const closes = async () => (await Promise.all(SYMBOLS.map((symbol) => read(nodes[0], symbol, "1d", "&limit=999")))).map((bars) => bars.filter((bar) => bar[3] === 2).length);
    await same("all days", closes, SYMBOLS.map(() => 201));
    for (const node of nodes) {
      await node.restart();
      await formCluster(nodes);
    }
    await restartAll(nodes);
    await same("all days", closes, SYMBOLS.map(() => 201));
  });

  test("a table with a bad bar changes nothing, and the answer has its line", async (t) => {
    const [node] = await startCluster(t);
    for (const [time, reason] of [["2026-03-04T15:00:30Z", /multiples of 1m/], ["2099-01-01T00:00:00Z", /not finished/]]) {
      const { code, line, detail } = await request(node, "A?interval=1m", [flat(at("09:30"), 1), flat(time, 1)]);
      assert.deepEqual([code, line], ["invalid_bars", 3]);
      assert.match(detail, reason);
    }
    const rows = [flat(at("09:30"), 1)];
    assert.equal((await request(node, "A?interval=1m&replase=true", rows)).code, "invalid_params");
    assert.equal((await request(node, "A?interval=1m", rows, {})).status, 401);
    assert.equal(await read(node, "A", "1m"), undefined);
    assert.match((await request(await startNode(t, ""), "A?interval=1m", rows)).detail, /need a store/);
  });

  test("the cancellation of an unknown trade of yesterday leaves today's trade with its id", async (t) => {
    const node = await startNode(t, "");
    await node.publish({ ...trade("A", at("10:00"), 5), trade: 1 });
    const body = JSON.stringify({ symbol: "A", trade: 1, action: "cancel", ts: at("10:00", 3) });
    const answer = await fetch(node.url("/v1/quotes"), { method: "POST", headers: { ...KEY, "content-type": "application/json" }, body });
    assert.equal((await answer.json()).rejected[0].code, "unknown_trade");
  });

  test("a repair with days and minutes keeps the official close, and a trade in a removed minute leaves a gap", async (t) => {
    const [node] = await startCluster(t, HOURS);
    await node.publish(...["A", "B"].flatMap((it) => [trade(it, at("15:00"), 101, 20), { ...trade(it, at("16:00"), 102, 500), auction: "close" }]));
    for (const symbol of ["A", "B"]) await same("the day", () => read(node, symbol, "1d"), [[101, 102, 101, 102, 520]]);
    const table = (interval, ...rows) => fileWith("A.csv", ["time,open,high,low,close,volume,interval", ...rows.map((row) => `${row},${interval}`)].join("\n"));
    const files = [table("1d", "2026-03-04,101,102,101,102,520"), table("1m", flat(at("15:00"), 101, 20), flat(at("16:00"), 102, 500))];
    const repair = async (...paths) => (await send(node, "import", "--replace", "--symbol", "A", ...paths)).stderr;
    assert.match(await repair(...files), /the close of a day of A has changed/);
    assert.match(await repair(table("1m", flat(at("03:00"), 1), flat(at("23:00"), 1))), /all bars of A 1m trade are outside/);
    const odd = fileWith("A.csv", "date,open,high,low,close,volume,turnover\n2026-03-01,5,5,5,5,10,500");
    assert.match(await repair(odd, "--interval", "1d", "--dry-run"), /no trading days.*VWAP far outside/s);
    assert.deepEqual(await read(node, "A", "1d"), [[101, 102, 101, 102, 520]]);

    await post(node, `B?interval=1m&price=trade&replace=true&from=${at("15:00")}&to=${at("15:01")}`, []);
    await node.publish({ ...trade("B", at("15:00"), 100), trade: "again" });
    await same("the gap", async () => (await get(node, "/v1/bars/B?interval=1d")).bars[0].gap, true);
  });

  test("the default series has the imported past, and a repair does not guess another one", async (t) => {
    const nodes = await startCluster(t);
    await post(nodes[0], "A?interval=1d", [flat("2020-01-02", 1)]);
    await nodes[0].publish({ ...trade("A", at("10:00"), 5), bid: 4, ask: 5 }, trade("B", at("10:00"), 999));
    await same("the mid price", () => read(nodes[0], "A", "1d", "&price=mid"), [[4.5, 4.5, 4.5, 4.5]]);
    for (const node of nodes) await same("both days", () => read(node, "A", "1d"), [[1, 1, 1, 1, 1], [5, 5, 5, 5, 1]]);

    await until("the bad tick", () => read(nodes[0], "B", "1d"));
    const body = `time,open,high,low,close,lots of shares\n${flat(at("10:00"), 5)}`;
    assert.match((await send(nodes[1], "import", "--replace", "--symbol", "B", "--interval", "1m", fileWith("B.csv", body))).stderr, /choose with --price/);
    const answer = async (query) => (await fetch(nodes[1].url(`/v1/bars/B?interval=1m&${query}`), { method: "POST", headers: KEY, body })).json();
    assert.match((await answer("replace=true")).detail, /set price/);
    assert.match((await answer("check=true")).warnings[0], /lots of shares/);
    assert.equal(await read(nodes[0], "B", "1m", "&price=mid"), undefined);
  });
});
