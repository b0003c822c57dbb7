// Auctions, night sessions, records without a bar, and changes of trades, on three nodes.
import assert from "node:assert/strict";
import { test } from "node:test";
import { joinPatiently, openLine, siteKey, startEdge } from "../../support/js/edge.mjs";
import { PUBLISH_KEY, formCluster, metric, restartAll, same, startNode, temporaryFolder, tickwire, until } from "../../support/js/harness.mjs";
import { connect } from "../../support/js/phoenix.mjs";
import { openGrpc } from "../../support/js/protocols.mjs";
import { EQUITIES, KEY, LEAN_CALENDAR, NEW_YORK, RECORDED, calendar, get, getOnce, send, startCluster } from "./market.mjs";

const shanghai = (weekdays) => ({ exchangeTimeZone: "Asia/Shanghai", weekdays, holidays: ["2026-03-13"] });
const CALENDAR = `${calendar({
  "NY*": { ...NEW_YORK, earlyCloses: { "2026-03-05": "13:00" } },
  EXTENDED: { ...NEW_YORK, weekdays: ["09:30-16:00", { start: "16:00", end: "20:00", state: "postmarket" }] },
  FX: { ...NEW_YORK, weekdays: "17:00-17:00" },
  LUNCH: shanghai("09:30-11:30, 13:00-15:00"),
  STEEL: shanghai("21:00-23:00, 09:00-11:30, 13:30-15:00"),
  GOLD: shanghai("21:00-02:30, 09:00-11:30, 13:30-15:00"),
})}extended_hours = true\n`;

const ny = (time, day = "04") => `2026-03-${day}T${time}-05:00`;
const cn = (time, day = "04") => `2026-03-${day}T${time}+08:00`;
const trade = (ts, last, size, auction) => ({ trade: `${ts}/${last}`, ts, last, last_size: size, auction });
const cancel = (sent) => ({ trade: sent.trade, action: "cancel" });
const sum = (numbers) => numbers.reduce((one, other) => one + Number(other), 0);
const NOON = Date.parse("2026-03-04T12:00Z");
const DAY = 86_400_000;

/** Publishes records, of which none may be refused. Returns the answer. */
async function publish(node, symbol, records) {
  const request = { method: "POST", headers: { ...KEY, "content-type": "application/json" }, body: JSON.stringify(records.map((it) => ({ symbol, ...it }))) };
  const answer = await until("an owner", async () => {
    const report = await (await fetch(node.url("/v1/quotes"), request)).json();
    return !report.rejected.some((it) => it.retryable) && report;
  });
  assert.deepEqual(answer.rejected.slice(0, 1), [], symbol);
  return answer;
}

const bars = async (node, symbol, interval, more = "") => (await get(node, `/v1/bars/${symbol}?price=trade&interval=${interval}&limit=1000${more}`)).bars ?? [];
const figures = ({ open, high, low, close, volume }) => [open, high, low, close, volume].map(Number).join(" ");
const dayOf = (bar) => `${new Date(bar.start / 1000).toISOString().slice(8, 10)}: ${figures(bar)}`;

function merged(all) {
  const priced = all.filter((bar) => bar.count > 0);
  const [high, low] = [Math.max(...priced.map((bar) => bar.high)), Math.min(...priced.map((bar) => bar.low))];
  return { open: priced[0].open, high, low, close: priced.at(-1).close, volume: sum(all.map((bar) => bar.volume)) };
}

/** Waits until all nodes have these days, and minutes that add up to them. Trades after the auction give the minutes another `close`. */
async function hasDays(nodes, symbol, expected, other = {}) {
  for (const node of nodes) {
    const days = await until(`the days of ${symbol}`, async () => {
      const found = await bars(node, symbol, "1d");
      assert.deepEqual(found.map(dayOf), expected);
      return found;
    });
    await same(`the minutes of ${symbol}`, async () => figures(merged(await bars(node, symbol, "1m"))), figures({ ...merged(days), ...other }));
  }
}

test("trades count in their trading days", { concurrency: true }, async (t) => {
  const nodes = await startCluster(t, CALENDAR);
  const oneByOne = async (symbol, records) => {
    for (const [index, record] of records.entries()) assert.equal((await publish(nodes[index % 3], symbol, [record])).without_bar, undefined);
  };
  const cases = [];
  const check = (name, run) => cases.push(t.test(name, run));

  const day = [
    trade(ny("09:29:58"), 11, 200, "open"), trade(ny("09:30:00"), 12, 1), trade(ny("16:00:00"), 13, 2),
    trade(ny("16:00:01"), 9, 30, "close"), trade(ny("16:00:40"), 14, 5000, "close"), trade(ny("16:01:30"), 15, 40, "close"),
  ];
  check("the largest closing auction is the close, in any order", async () => {
    for (const order of ["012345", "543210", "415032", "250413"]) {
      const records = [...order].map((index) => day[index]);
      await oneByOne(`NY${order}`, records);
      await publish(nodes[0], `NY${order}.BATCH`, records);
      for (const symbol of [`NY${order}`, `NY${order}.BATCH`]) await hasDays(nodes, symbol, ["04: 11 15 9 14 5273"]);
    }
  });

  check("corrections and cancellations choose the close again", async () => {
    const late = trade(ny("16:02:00"), 20, 7);
    await publish(nodes[0], "NY.CHANGED", [...day, late]);
    for (const [change, expected] of [
      [{ trade: day[4].trade, action: "correct", last: 16 }, "11 16 9 16 5273"],
      [{ trade: day[4].trade, action: "correct", last: 16, last_size: 35 }, "11 16 9 15 308"],
      [cancel(day[5]), "11 16 9 16 268"],
      [cancel(day[4]), "11 13 9 9 233"],
      [cancel(day[3]), "11 13 11 13 203"],
      [cancel(day[0]), "12 13 12 13 3"],
      [{ ...late, action: "correct", auction: "close" }, "12 20 12 20 10"],
    ]) {
      await publish(nodes[1], "NY.CHANGED", [change]);
      await hasDays(nodes, "NY.CHANGED", [`04: ${expected}`]);
    }
  });

  const afterHours = [trade(ny("15:00:00"), 1, 1), trade(ny("16:00:40"), 2, 10, "close"), trade(ny("16:30:00"), 3, 100)];
  for (const [name, symbol, records, expected, other] of [
    ["an early close has its auction", "NY.EARLY", [trade(ny("13:00:50", "05"), 2, 10, "close"), trade(ny("13:00:00", "05"), 1, 1)], ["05: 1 2 1 2 11"]],
    ["extended hours leave the close to the auction", "EXTENDED", afterHours, ["04: 1 3 1 2 111"], { close: 3 }],
    ["the auction is the close without a calendar", "PLAIN", afterHours, ["04: 1 3 1 2 111"], { close: 3 }],
    ["the auction before lunch is not the close", "LUNCH",
      [trade(cn("09:25:00"), 1, 1, "open"), trade(cn("11:30:02"), 2, 1000, "close"), trade(cn("12:59:00"), 3, 10, "open"), trade(cn("15:00:00"), 4, 100)], ["04: 1 4 1 4 1111"]],
    ["the end of a session belongs to one that begins then", "FX",
      [trade(ny("16:00:00"), 1, 1), trade(ny("17:00:00"), 2, 10), trade(ny("17:00:05"), 3, 100, "close")], ["04: 1 3 1 3 101", "05: 2 2 2 2 10"]],
    ["a night until 23:00 belongs to the next trading day", "STEEL",
      [trade(cn("20:59:00", "05"), 1, 1, "open"), trade(cn("15:00:00", "06"), 2, 1), trade(cn("23:00:00", "06"), 3, 1), trade(cn("10:00:00", "09"), 4, 1), trade(cn("22:00:00", "12"), 5, 1)],
      ["06: 1 2 1 2 2", "09: 3 4 3 4 2", "16: 5 5 5 5 1"]],
    ["Friday night belongs to Monday, and a night lasts into a holiday", "GOLD",
      [trade(cn("21:00:00", "06"), 1, 1), trade(cn("02:30:00", "07"), 2, 1), trade(cn("10:00:00", "09"), 9, 1), cancel(trade(cn("10:00:00", "09"), 9)), trade(cn("01:00:00", "13"), 5, 1)],
      ["09: 1 2 1 2 2", "16: 5 5 5 5 1"]],
  ]) {
    check(name, async () => {
      await oneByOne(symbol, records);
      await hasDays(nodes, symbol, expected, other);
    });
  }

  check("an id can return on the next day", async () => {
    const [first, second] = [0, 1].map((days) => ({ trade: 1, ts: NOON + days * DAY, last: 10 + days, last_size: 1 }));
    assert.equal((await publish(nodes[0], "IDS", [first, second])).duplicates, 0);
    assert.equal((await publish(nodes[1], "IDS", [first, second, { ...second, ts: second.ts + 900 }])).duplicates, 3);
    await publish(nodes[2], "IDS", [{ trade: 1, action: "correct", last: 12 }, { ...first, action: "correct", last: 9 }]);
    await hasDays(nodes, "IDS", ["04: 9 9 9 9 1", "05: 12 12 12 12 1"]);
  });
  await Promise.all(cases);
});

test("publishers learn of records without a bar at every node", async (t) => {
  const nodes = await startCluster(t, `${CALENDAR}[market]\nout_of_order = "accept"\n`);
  const gaps = async (symbol) => (await get(nodes[0], `/v1/bars/${symbol}?interval=1d`)).bars.map((bar) => Boolean(bar.gap && bar.revision));
  await publish(nodes[0], "MISSED", Array.from({ length: 1700 }, (_, minute) => trade(NOON + minute * 60_000, 10, 1)));
  // A publisher waits only briefly for the bars, so they must not be behind.
  const newest = async () => (await get(nodes[0], "/v1/bars/MISSED?interval=1m&limit=1")).bars?.[0].start;
  await same("the last minute", newest, (NOON + 1699 * 60_000) * 1000);
  for (const [index, node] of nodes.entries()) {
    const missed = async (...args) => (await publish(node, ...args)).without_bar;
    assert.equal(await missed("MISSED", [trade(NOON - 5 * DAY, index + 1, 1), trade(NOON - 4 * DAY, index + 1, 1), trade(NOON + DAY, index + 1, 1)]), 2);
    const sides = { bid: 1, ask: 2 };
    assert.equal(await missed("LATE", [{ ...sides, ts: NOON }, { ...sides, ts: NOON - 3 * DAY }]), 1);
    assert.equal(await missed("NY", [{ ...sides, ts: ny("12:00:00") }, { ...sides, ts: ny("17:00:00") }, { ...sides, ...trade(ny("17:00:00"), index + 1, 1) }]), 2);

    const { client, metadata } = await openGrpc(node, { secret: PUBLISH_KEY }, "MarketService");
    t.after(() => client.close());
    const quotes = ["", "close"].map((auction) => ({ symbol: "NY", trade: "true", last: "5", ts: Date.parse(ny("16:01:00")), auction }));
    const response = await new Promise((resolve) => client.Publish(metadata, (error, answer) => resolve(error ?? answer)).end({ quotes }));
    assert.equal(response.without_bar, "1");
    const call = client.Subscribe({ topics: ["trades:NY"] }, metadata);
    const first = await new Promise((resolve, reject) => call.on("data", resolve).on("error", reject));
    call.cancel();
    assert.equal(first.trades.trades.at(-1).auction, "close");
  }
  await same("the gaps", () => Promise.all(["MISSED", "LATE", "NY"].map(gaps)), [[true, false], [true], [false]]);
  await same("the metric", async () => sum(await Promise.all(nodes.map((node) => metric(node, "tickwire_quotes_without_bar_total")))), 18);
});

test("the last 2,000 trades can be cancelled, newest first", async (t) => {
  const nodes = await startCluster(t, "[trades]\nremembered_max = 2000\n");
  const trades = Array.from({ length: 2001 }, (_, index) => trade(NOON + index * 100 - (index ? 0 : 60_000), index + 1, 1));
  await publish(nodes[0], "ALL", trades);
  while (trades.length > 1) await publish(nodes[1], "ALL", trades.splice(-100).toReversed().map(cancel));
  await hasDays(nodes, "ALL", ["04: 1 1 1 1 1"]);
});

test("auctions and remembered trades outlive drains and restarts", async (t) => {
  const nodes = await startCluster(t, CALENDAR);
  const symbols = [..."ABCDEF"].map((letter) => `NY.${letter}`);
  const step = (running, records, expected) => Promise.all(symbols.map(async (symbol) => {
    await publish(running[0], symbol, records);
    await hasDays(running, symbol, [`04: ${expected}`]);
  }));
  const [wrong, low, largest] = [trade(ny("10:00:01"), 999, 1), trade(ny("15:00:00"), 1, 1), trade(ny("16:00:10"), 14, 5000, "close")];
  await step(nodes, [trade(ny("10:00:00"), 10, 1), wrong, low], "10 999 1 1 3");
  await restartAll(nodes);
  await step(nodes, [cancel(wrong), largest], "10 14 1 14 5002");
  await nodes[0].down();
  await step(nodes.slice(1), [trade(ny("16:00:20"), 13, 400, "close")], "10 14 1 14 5402");
  await nodes[1].down();
  await nodes[2].down();
  await Promise.all(nodes.map((node) => node.up()));
  await formCluster(nodes);
  await step(nodes, [largest, trade(ny("16:00:30"), 12, 30, "close")], "10 14 1 14 5432");
  await step(nodes, [cancel(low), cancel(largest)], "10 13 10 13 431");
  await restartAll(nodes);
  for (const symbol of symbols) await hasDays(nodes, symbol, ["04: 10 13 10 13 431"]);
});

test("a chart has all trades while its symbol moves to another node", async (t) => {
  const nodes = await startCluster(t, CALENDAR);
  const symbols = Array.from({ length: 30 }, (_, index) => `NY.${index}`);
  for (const symbol of symbols) await publish(nodes[0], symbol, [trade(ny("10:00:00"), 10, 1), trade(ny("15:00:00"), 12, 2)]);
  for (const symbol of symbols) await hasDays(nodes, symbol, ["04: 10 12 10 12 3"]);
  let isMoving = true;
  const watch = async (symbol) => {
    while (isMoving) {
      const asked = Date.now();
      const { bars: days = [] } = await getOnce(nodes[0], `/v1/bars/${symbol}?price=trade&interval=1d&limit=1000`);
      const { stats } = await getOnce(nodes[0], `/v1/quotes/${symbol}`);
      // The new owner waits only briefly for the bars, which a stalled machine can exceed.
      if (Date.now() - asked >= 500) return;
      assert.deepEqual(days.map(dayOf), ["04: 10 12 10 12 3"], symbol);
      assert.equal(stats?.day?.volume, "3", symbol);
    }
  };
  await Promise.all([...symbols.map(watch), nodes[1].down().finally(() => (isMoving = false))]);
});

test("a site shows an opening auction, whose bars stay until the session begins", async (t) => {
  const hour = Math.floor(Date.now() / 3_600_000);
  const sessions = [hour - 3, hour + 3].map((start) => [start % 24, (start % 24) + 1].map((it) => `${String(it).padStart(2, "0")}:00`).join("-"));
  const hours = { exchangeTimeZone: "UTC", weekdays: sessions, saturday: sessions, sunday: sessions };
  const core = await startNode(t, calendar({ A: hours }) + siteKey("paris", { allow: ["ticker:*"] }));
  const site = await startEdge(t, await openLine(t, [core], 0));
  await publish(core, "A", [trade(Date.now(), 2, 10, "open"), trade((hour - 3) * 3_600_000, 1, 1)]);
  await same("the hours", async () => (await bars(core, "A", "1h")).map((bar) => bar.start / 3_600_000_000 - hour), [-3, 3]);
  const { first } = await joinPatiently(connect(t, site), "trades:A");
  assert.deepEqual(first.trades.map((it) => it.auction), ["open", undefined]);
});

test("the replay of a tick log has the auctions", async (t) => {
  const log = `${temporaryFolder()}/ticks`;
  const [node, http, grpc] = await Promise.all([`[tick_log]\npath = "${log}"\n`, "", ""].map((settings) => startNode(t, settings)));
  const marks = ["open", undefined, "close", undefined];
  for (const [index, mark] of marks.entries()) await publish(node, "A", [{ ...trade(NOON + index, 1, 1, mark?.toUpperCase()), bid: 1 }]);
  await node.down();
  for (const [protocol, copy] of Object.entries({ http, grpc })) {
    const { code, stderr } = await tickwire(["replay", log, "--to", `${protocol}://127.0.0.1:${copy[protocol]}`, "--key", PUBLISH_KEY, "--keep-times"]);
    assert.equal(code, 0, stderr);
    assert.deepEqual((await get(copy, "/v1/trades/A")).trades.map((it) => it.auction), marks);
  }
});

test("recorded trades of IBM give the official closes", RECORDED, async (t) => {
  const nodes = await startCluster(t, `[bars]\ncalendar = "${LEAN_CALENDAR}"\nmarkets = { "*" = "Equity-usa" }\n`);
  const { code, stderr } = await send(nodes[0], "replay", `${EQUITIES}/ibm`, "--keep-times", "--columns", "zone=America/New_York", "--speed", "max");
  assert.equal(code, 0, stderr);
  const check = async (node) => {
    await same("the closes", async () => (await bars(node, "IBM", "1d")).map((bar) => Number(bar.close)), [182.01, 178.72, 181.32, 184.77, 186.16]);
    for (const day of await bars(node, "IBM", "1d")) {
      const minutes = () => bars(node, "IBM", "1m", `&from=${day.start}&to=${day.start + DAY * 1000}`);
      await same("the minutes", async () => figures(merged(await minutes())), figures(day));
    }
  };
  await Promise.all(nodes.map(check));
  await restartAll(nodes);
  await Promise.all(nodes.map(check));
});
