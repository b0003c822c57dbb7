// Single prices, the figures that an exchange states, and the marks of uncertain ones.
import assert from "node:assert/strict";
import { test } from "node:test";
import { fileWith, metric, reloadAll, same } from "../../support/js/harness.mjs";
import { LAST_RELEASE, startMixedCluster } from "../../support/js/releases.mjs";
import { NEW_YORK, calendar, get, send } from "../shares/market.mjs";
import { names } from "../watchlists/table.mjs";
import { FAULTS, post, settings, shows, startCluster } from "./cluster.mjs";

const at = (day, time = "09:30") => `2024-03-${String(day).padStart(2, "0")}T${time}:00-05:00`;
let trades = 0;
const trade = (symbol, last, ts, more) => ({ symbol, trade: ++trades, last, last_size: "10", ts, ...more });
const today = (offset) => new Date(Date.now() + offset * 86_400_000).toISOString().slice(0, 10);
const HOURS = calendar({ "US.*": NEW_YORK });

test("the day with the default settings", async (t) => {
  const instruments = fileWith("instruments.csv", `symbol,splits\nUS.SPLIT,2024-03-05 4:1\nJOINED,${today(0)} 1:10\n`);
  const nodes = await startCluster(t, `instruments = "${instruments}"\n${HOURS}`);
  const [node] = nodes;

  await t.test("a symbol with one price has a day and a chart", async (each) => {
    await node.publish({ symbol: "FUND", last: "100", ts: at(4) }, { symbol: "FUND", last: "98.52", ts: at(5) });
    await shows(each, nodes, {
      FUND: { last: "98.52", close: "98.52", change_percent: "-1.48", volume: null, gap: null, status: "ok" },
    });
    await same(
      "the chart",
      async () => (await get(nodes[1], "/v1/bars/FUND?interval=1d")).bars.map((bar) => bar.close),
      ["100", "98.52"],
    );
    assert.equal((await get(nodes[2], "/udf/quotes?symbols=FUND")).d[0].v.chp, -1.48);
    await same(
      "the ranking",
      async () => (await get(nodes[2], "/v1/topics/top:movers:day")).down.map((it) => it.change_percent),
      ["-1.48"],
    );
  });

  await t.test("the closing value of an index and the evening price of a fund count for their day", async (each) => {
    const prices = (symbol, ...all) => all.map(([last, ts]) => ({ symbol, last, ts }));
    await node.publish(
      ...prices(
        "US.INDEX",
        ["99", at(4)],
        ["100", "2024-03-04T16:00:02-05:00"],
        ["105", at(4, "17:00")],
        ["101", at(5)],
      ),
    );
    await node.publish(...prices("US.FUND", ["50", at(4, "18:00")], ["52", at(5, "18:00")], ["51", at(5, "19:00")]));
    await shows(each, nodes, {
      "US.INDEX": { previous_close: "100", gap: null },
      "US.FUND": { close: "51", change_percent: "2.00", gap: null },
    });
    const closes = async (symbol) =>
      (await get(nodes[1], `/v1/bars/${symbol}?interval=1d`)).bars.map((bar) => bar.close);
    await same("the charts", () => Promise.all(["US.INDEX", "US.FUND"].map(closes)), [
      ["100", "101"],
      ["50", "51"],
    ]);
  });

  await t.test("the day is exact after thousands of cancellations", async (each) => {
    const rising = Array.from({ length: 3_000 }, (_, index) => trade("BUSTED", String(index + 1), at(5)));
    await node.publish(...rising);
    await node.publish(
      ...rising
        .slice(2)
        .reverse()
        .map(({ symbol, trade: id }) => ({ symbol, trade: id, action: "cancel" })),
    );
    await shows(each, nodes, { BUSTED: { last: "2", close: "2", high: "2", low: "1", volume: "20", gap: null } });
  });

  await t.test("a locked share and an option without a bid follow the side that is left", async (each) => {
    await node.publish(
      { symbol: "LOCKED", bid: "10", ask: "10", ts: at(4) },
      { symbol: "LOCKED", bid: "11", last: "11", ts: at(5) },
      { symbol: "CALL", bid: "1.2", ask: "1.3", ts: at(5) },
      { symbol: "CALL", ask: "0.05", ts: at(5, "10:00") },
    );
    await shows(each, nodes, { LOCKED: { change_percent: "10.00" }, CALL: { close: "0.05" } });
  });

  await t.test("a publisher learns that a well-known key or column is ignored", async () => {
    assert.match(
      String((await post(node, "symbol,last,OpenInterest\nBANK,1,3")).warnings),
      /add open_interest to market.fields/,
    );
    assert.match(
      String((await post(node, [{ symbol: "BANK", last: "1", fields: { delta: 1 } }])).warnings),
      /each named field beside the symbol/,
    );
  });

  await t.test("a refused price marks its day, its bar and the next change", async (each) => {
    await node.publish(trade("WTI", "18.27", at(4)), trade("WTI", "0.01", at(5)));
    assert.equal((await post(node, [trade("WTI", "-37.63", at(5, "14:30"))])).rejected_total, 1);
    await shows(each, nodes, { WTI: { close: "0.01", gap: true } });
    await node.publish(trade("WTI", "10.01", at(6)));
    await shows(each, nodes, { WTI: { close: "10.01", gap: true } });
    await same(
      "the marks",
      async () => (await get(node, "/v1/bars/WTI?interval=1d")).bars.map((bar) => Boolean(bar.gap)),
      [false, true, false],
    );
  });

  await t.test("missing trading days and a feed that begins at noon are marked, and a weekend is not", async (each) => {
    await node.publish(
      trade("US.LATE", "1", at(5, "12:00")),
      trade("US.OLD", "1", at(1)),
      trade("US.OLD", "2", at(6)),
      trade("US.WHOLE", "1", at(1)),
      trade("US.WHOLE", "2", at(4)),
    );
    const [old, whole] = [true, null].map((gap) => ({ previous_date: "2024-03-01", gap }));
    await shows(each, nodes, { "US.LATE": { close: "1", gap: true }, "US.OLD": old, "US.WHOLE": whole });
  });

  await t.test("before the open on the day of a split, the day has the new scale", async (each) => {
    await node.publish(trade("US.SPLIT", "500", at(4)), trade("US.SPLIT", "127", at(5, "08:00")));
    await shows(each, nodes, { "US.SPLIT": { last: "127", close: "125", volume: "40" } });
  });

  await t.test("a reverse split is no rise of the last 24 hours", async () => {
    const midnight = Date.parse(today(0)) * 1000;
    await node.publish(trade("JOINED", "1", midnight - 1), trade("JOINED", "10.1", midnight));
    await same(
      "the movers",
      async () => (await get(nodes[1], "/v1/topics/top:movers")).up.map((it) => `${it.symbol} ${it.change_percent}`),
      ["JOINED 1.00"],
    );
  });

  await t.test("an open row follows a split that is listed later", async (each) => {
    await node.publish(trade("LISTED", "100", at(4)), trade("LISTED", "51", at(5)));
    await shows(each, nodes, { LISTED: { change: "-49" } });
    await reloadAll(nodes, instruments, fileWith("instruments.csv", "symbol,splits\nLISTED,2024-03-05 2:1\n"));
    await shows(each, nodes, { LISTED: { change: "1" } });
  });
});

test("the figures that a publisher states", async (t) => {
  const nodes = await startCluster(t, HOURS);
  const [node] = nodes;
  const stated = { previous_close: "19", day_open: "19.1", day_high: "19.5", day_low: "18.9", day_volume: "313119" };
  const day = { previous_close: "19", previous_date: null, open: "19.1", high: "19.6", low: "18.9", volume: "313129" };

  await t.test("they replace the derived ones, and later trades continue them", async (each) => {
    await node.publish(
      trade("US.BANK", "20", at(4)),
      trade("US.BANK", "19.19", at(5, "12:00"), stated),
      trade("US.NOON", "19.19", at(5, "12:00"), stated),
    );
    const first = { change_percent: "1.00", volume: "313119", gap: null };
    await shows(each, nodes, { "US.BANK": first, "US.NOON": first });
    await node.publish(trade("US.BANK", "19.6", at(5, "12:01")));
    await shows(each, nodes, { "US.BANK": day });
    assert.equal((await get(nodes[1], "/udf/quotes?symbols=US.BANK")).d[0].v.volume, 313_129);
  });

  await t.test("a statement or a snapshot that arrives after newer trades does not undo them", async (each) => {
    await node.publish(
      trade("SLOW", "100", at(5)),
      trade("SLOW", "105", at(5, "09:32")),
      trade("SLOW", "101", at(5, "09:33")),
    );
    await node.publish({ symbol: "SLOW", day_high: "100", day_volume: "50", ts: at(5, "09:31") });
    await post(node, [{ symbol: "SLOW", bid: "99", ask: "101", last: "90", ts: at(5, "09:29") }]);
    await shows(each, nodes, { SLOW: { open: "100", high: "105", low: "100", volume: "70" } });
  });

  await t.test("a snapshot without volume repeats an old last price", async (each) => {
    const snapshot = (day_volume, time) => ({
      symbol: "US.SNAP",
      bid: "12",
      ask: "13",
      last: "10",
      day_volume,
      ts: at(5, time),
    });
    await node.publish(snapshot("0"));
    await shows(each, nodes, { "US.SNAP": { low: "12.5", close: "12.5" } });
    await node.publish(snapshot("5", "09:31"));
    await shows(each, nodes, { "US.SNAP": { close: "10", volume: "5" } });
  });

  await t.test("an import corrects the previous close of a feed of snapshots", async (each) => {
    const snapshot = (last, day) => ({ symbol: "QUOTED", bid: "1", ask: "99", last, ts: at(day) });
    await node.publish(snapshot("40", 4), snapshot("44", 5));
    await shows(each, nodes, { QUOTED: { change: "4" } });
    const closes = fileWith("closes.csv", "date,close\n2024-03-01,39\n2024-03-04,41\n");
    const { code, stderr } = await send(node, "import", "--symbol", "QUOTED", "--price", "mid", "--replace", closes);
    assert.equal(code, 0, stderr);
    await shows(each, nodes, { QUOTED: { close: "44", change: "3" } });
  });

  await t.test("in the evening, only a new previous close is that of the next day", async (each) => {
    const evening = (previous_close, time) => ({ symbol: "US.FUTURE", previous_close, ts: at(1, time) });
    await node.publish(
      trade("US.FUTURE", "71", at(1), { previous_close: "70" }),
      evening("70", "16:10"),
      evening("71.2", "17:00"),
    );
    await shows(each, nodes, { "US.FUTURE": { change: "1" } });
    await node.publish(trade("US.FUTURE", "72", at(4)));
    await shows(each, nodes, { "US.FUTURE": { previous_close: "71.2" } });
  });

  await t.test("an invalid figure is rejected, and only makes the ticker stale", async (each) => {
    const invalid = [{ day_high: "1", day_low: "2" }, { previous_close: "-1" }, { day_volume: "many" }];
    const { rejected } = await post(
      node,
      invalid.map((more) => trade("US.BANK", "30", at(5, "12:02"), more)),
    );
    assert.deepEqual(
      rejected.map(({ code }) => code),
      invalid.map(() => "invalid_field"),
    );
    await shows(each, nodes, { "US.BANK": { ...day, last: "19.6", status: "stale" } });
  });

  await t.test("a rolling figure and the volume of a trade are not those of the day", async (each) => {
    await post(node, `symbol,trade_id,price,volume,high_24h,ts\nROLLING,1,5,7,99,${at(5)}`);
    await node.publish({ ...trade("ROLLING", "5", at(5)), last_size: "3", high: "99", volume: "900" });
    await shows(each, nodes, { ROLLING: { high: "5", volume: "10" } });
  });

  await t.test("they outlast a crash, and a settlement counts for the next day only", async (each) => {
    await node.publish({ symbol: "US.BANK", previous_close: "19.55", ts: at(6, "08:00") });
    await shows(each, nodes, { "US.BANK": day });
    for (const fault of ["a drain", "a crash"]) await FAULTS[fault](nodes);
    await node.publish(trade("US.BANK", "20", at(6)));
    await shows(each, nodes, { "US.BANK": { previous_close: "19.55", high: "20", volume: "10" } });
    await node.publish(trade("US.BANK", "21", at(7)));
    await shows(each, nodes, { "US.BANK": { previous_close: "20", previous_date: "2024-03-06", gap: null } });
  });
});

test("days, stated figures, named fields and signs beside a node of the last release", async (t) => {
  const nodes = await startMixedCluster(t, LAST_RELEASE, settings('fields = ["open_interest"]\nsigned = ["S*"]'));
  const [old, ...current] = nodes;
  const symbols = names(30);
  const all = (row) => Object.fromEntries(symbols.map((symbol) => [symbol, row]));

  await current[0].publish(...symbols.flatMap((symbol) => [trade(symbol, "100", at(4)), trade(symbol, "90", at(5))]));
  await shows(t, nodes, all({ last: "90", change: "-10", volume: "10", status: "ok" }));
  await current[1].publish(...symbols.map((symbol) => ({ symbol, previous_close: "99", open_interest: "5", ts: at(5) })));
  await shows(t, nodes, all({ change: "-9", open_interest: "5" }));
  assert.equal(await metric(old, "tickwire_mesh_skipped_total", { kind: "message" }), 0);

  // The symbols of a new node move to the old one and back, and then the old one leaves.
  await FAULTS["a drain"](nodes);
  await old.publish(...symbols.map((symbol) => trade(symbol, "-5", at(5, "10:00"))));
  await old.down();
  await current[0].publish(...symbols.map((symbol) => trade(symbol, "92", at(5, "11:00"))));
  const day = { last: "92", low: "-5", change: "-7", volume: "30", open_interest: "5", gap: null, status: "ok" };
  await shows(t, current, all(day));
});
