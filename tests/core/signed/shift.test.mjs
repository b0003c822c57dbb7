// A random market is published twice: as UP, and lowered across zero as DOWN. Each answer about DOWN must be that about
// UP, lowered by the same amount.
import assert from "node:assert/strict";
import { test } from "node:test";
import { promisify } from "node:util";
import { PUBLIC_KEY, openLine, signedToken, siteKey, startEdge } from "../../support/js/edge.mjs";
import { fileWith, restartAll, same, startNode, until } from "../../support/js/harness.mjs";
import { connect } from "../../support/js/phoenix.mjs";
import { SERVER, follow, openCoap, openGrpc, withMqtt } from "../../support/js/protocols.mjs";
import { Random } from "../../support/js/random.mjs";
import { startReceiver } from "../../support/js/sink-receiver.mjs";
import { list } from "../days/cluster.mjs";
import { KEY, get, send } from "../shares/market.mjs";
import { STORES, lowered, settings, startCluster } from "./cluster.mjs";

const SHIFT = 100;
const MINUTE_US = 60_000_000;
const COLUMNS = ["symbol", "bid", "ask", "bid_size", "ask_size", "last", "last_size", "trade", "action", "ts"];
const PRICES = ["bid", "ask", "last", "price", "open", "high", "low", "close", "previous_close", "lp", "prev_close_price",
  "open_price", "high_price", "low_price", "o", "h", "l", "c"];
/** These depend on the level of prices. */
const RELATIVE = ["change_percent", "chp", "spread_bp", "volatility", "turnover", "vwap", "tv"];
/** These differ between any two symbols. */
const INCIDENTAL = ["symbol", "topic", "n", "epoch", "epoch_us", "seq", "age_us", "since_us", "accepted_us", "short_name", "description",
  "rate", "revision", "pseq", "publisher", "next"];

/** An answer without the figures that cannot be compared, and with its prices lowered. */
function shifted(value, amount, key) {
  if (key === "bids" || key === "asks") return value.map(([price, size]) => [lowered(price, amount), size]);
  if (Array.isArray(value)) return value.map((item) => shifted(item, amount, key));
  if (typeof value === "object" && value !== null) {
    const members = Object.entries(value).filter(([name]) => !RELATIVE.includes(name) && !INCIDENTAL.includes(name));
    return Object.fromEntries(members.map(([name, member]) => [name, shifted(member, amount, name)]));
  }
  if (!PRICES.includes(key) || value === null) return value;
  if (typeof value === "number") return value - amount;
  return /^-?\d/.test(value) ? lowered(value, amount) : value;
}

/** Waits until `read` gives matching answers for both symbols, and returns that for DOWN. */
function matches(what, read, nodes) {
  return until(`${what} is shifted`, async () => {
    const [up, down] = await Promise.all(["UP", "DOWN"].map(read));
    assert.match(JSON.stringify(up) ?? "", /\b(9\d|10\d)\b/, `${what} has no prices`);
    assert.deepEqual(shifted(down, 0), shifted(up, SHIFT));
    return down;
  }, nodes);
}

/** Quotes and trades of three days in steps of a quarter around 100, with corrections and cancellations. */
function marketOf(random) {
  // Each price has one spelling, because a high or a low may show either of two equal prices, such as 1.75 and 1.750.
  const price = (level) => (level / 4).toFixed(level % 3 === 0 ? 3 : 2);
  const size = () => String(1 + random.below(9));
  const records = [];
  const first = (Math.floor(Date.now() / 60_000) - 3 * 1440) * MINUTE_US;
  for (let step = 0, level = 400; step < 600; step++) {
    level = Math.max(394, Math.min(406, level + random.below(5) - 2));
    const ts = first + Math.floor(step / 4) * 28 * MINUTE_US + (step % 4) * 7_000_000;
    records.push({ bid: price(level), ask: price(level + random.below(3)), bid_size: size(), ask_size: size(), ts });
    records.push({ trade: `t${step}`, last: price(level), last_size: size(), ts: ts + 1 });

    const fate = random.below(20);
    if (fate === 0) records.push({ trade: `t${step}`, action: "correct", last: price(400), last_size: size(), ts: ts + 2 });
    else if (fate === 1) records.push({ trade: `t${step}`, action: "cancel", ts: ts + 2 });
  }

  // The last values have a negative price and a zero.
  const ts = records.at(-1).ts + 1_000_000;
  return [...records, { bid: "99.75", ask: "100.00", bid_size: "1", ask_size: "2", ts }, { trade: "end", last: "100.00", last_size: "1", ts }];
}

function bookOf(random) {
  const levels = (from, step, sizes) =>
    Array.from({ length: 12 }, (_, index) => [((from + step * index) / 4).toFixed(2), String(sizes + random.below(4))]);
  return [
    { book: "snapshot", book_seq: 1, bids: levels(403, -1, 1), asks: levels(404, 1, 1) },
    { book: "delta", book_seq: 2, bids: levels(403, -1, 0) },
    { book: "delta", book_seq: 3, bids: levels(409, -1, 0).map(([price]) => [price, "0"]), asks: levels(398, 1, 1) },
  ].map((record) => ({ ...record, ts: Date.now() * 1000 }));
}

const forBoth = (records) => records.flatMap((record) => [{ symbol: "UP", ...record }, { symbol: "DOWN", ...shifted(record, SHIFT) }]);
const tableOf = (records) => [COLUMNS, ...records.map((record) => COLUMNS.map((name) => record[name]))].join("\n");

async function post(node, type, body) {
  const answer = await (await fetch(node.url("/v1/quotes"), { method: "POST", headers: { ...KEY, "content-type": type }, body })).json();
  assert.deepEqual(answer.rejected, []);
}

const WAYS_IN = [
  (node, records) => node.publish(...records),
  (node, records) => post(node, "application/x-ndjson", records.map((record) => JSON.stringify(record)).join("\n")),
  (node, records) => post(node, "text/csv", tableOf(records)),
  async (node, records) => {
    const { code, stderr } = await send(node, "publish", "--file", fileWith("ticks.csv", tableOf(records)));
    assert.equal(code, 0, stderr);
  },
  async (node, records) => {
    const { client, metadata } = await openGrpc(node, SERVER, "MarketService");
    const level = ([price, size]) => ({ price, size });
    const quotes = records.map(({ bids = [], asks = [], ...record }) => ({ ...record, bids: bids.map(level), asks: asks.map(level) }));
    const answer = await promisify((done) => client.Publish(metadata, done).end({ quotes }))();
    client.close();
    assert.equal(Number(answer.accepted), records.length, JSON.stringify(answer));
  },
];

async function publishMarket(nodes, random) {
  const records = forBoth(marketOf(random));
  for (let turn = 0; records.length > 0; turn++) {
    await WAYS_IN[turn % WAYS_IN.length](nodes[random.below(3)], records.splice(0, 2 * (20 + random.below(100))));
  }

  const [snapshot, ...deltas] = bookOf(random);
  await nodes[0].publish(...forBoth([snapshot, deltas[0]]));
  await WAYS_IN.at(-1)(nodes[1], forBoth([deltas[1]]));
}

/** Imports ten days before the market. */
async function importDays(node, random) {
  const days = Array.from({ length: 10 }, (_, day) => {
    const [low, open, close, high] = Array.from({ length: 4 }, () => 97 + random.below(7)).sort((one, other) => one - other);
    return [new Date(Date.now() - (20 - day) * 86_400_000).toISOString().slice(0, 10), open, high, low, close];
  });
  const rows = (symbol, amount) => days.map(([date, ...prices]) => [symbol, date, ...prices.map((price) => price - amount), 5]);
  const table = ["symbol,date,open,high,low,close,volume", ...rows("UP", 0), ...rows("DOWN", SHIFT)].join("\n");
  const { code, stderr } = await send(node, "import", fileWith("days.csv", table));
  assert.equal(code, 0, stderr);
}

const HISTORY = [
  ...["1m", "5m", "1h", "1d"].flatMap((interval) => ["mid", "trade"].map((price) => `/v1/bars/$?interval=${interval}&price=${price}&limit=5000`)),
  `/udf/history?symbol=$&resolution=60&from=0&to=${Math.ceil(Date.now() / 1000)}`,
  "/v1/quotes/$",
  "/udf/quotes?symbols=$",
];
const LIVE = ["/v1/trades/$?limit=500", "/v1/books/$?depth=20", "/v1/books/$?depth=5&step=1", "/v1/topics/stats:$"];

async function matchAll(node, paths, prefix = "") {
  const answers = [];
  for (const path of paths) answers.push(await matches(`${path} at ${node.name}`, (symbol) => get(node, path.replace("$", prefix + symbol)), [node]));
  return answers;
}

async function binaryBars(node, symbol) {
  const headers = { ...KEY, accept: "application/vnd.tickwire.bars" };
  const body = Buffer.from(await (await fetch(node.url(`/v1/bars/${symbol}?interval=1h&price=trade`), { headers })).arrayBuffer());
  const [unit, length] = [10 ** body.readUInt32LE(8), body.readUInt32LE(12)];
  const price = (record, field) => Number(body.readBigInt64LE(16 + record * length + 8 * field)) / unit;
  return Array.from({ length: (body.length - 16) / length }, (_, at) => ({ open: price(at, 1), high: price(at, 2), low: price(at, 3), close: price(at, 4) }));
}

const READERS = {
  "phoenix.js": (t, node, symbol) => connect(t, node, "ann").join(`ticker:${symbol}`).then((topic) => topic.first),
  async "an event stream"(t, node, symbol) {
    const { events } = await follow(t, node, SERVER, `ticker:${symbol}`);
    return until("a snapshot", () => events[0]);
  },
  "a watchlist"(t, node, symbol) {
    const { rows } = list(t, node, [symbol], ["bid", "ask", "last", "open", "high", "low", "close", "previous_close", "change"]);
    return until("a row", () => rows()[symbol]?.change && rows()[symbol]);
  },
  async gRPC(t, node, symbol) {
    const { client, metadata } = await openGrpc(node, SERVER, "MarketService");
    t.after(() => client.close());
    return JSON.parse(JSON.stringify(await promisify((done) => client.GetQuote({ symbol }, metadata, done))()));
  },
  MQTT: (_, node, symbol) => withMqtt(node, SERVER, {}, async (client) => {
    await client.connection.subscribeAsync(`ticker/${symbol}`);
    return JSON.parse((await until("a quote", () => client.on(`ticker/${symbol}`)[0])).payload);
  }),
  async CoAP(_, node, symbol) {
    const { client, query } = await openCoap(node, SERVER);
    return JSON.parse((await client.request("GET", `/ps/ticker/${symbol}?${query}`)).payload);
  },
  "binary bars": (_, node, symbol) => binaryBars(node, symbol),
};

for (const [seed, [name, startStore]] of Object.entries(STORES).entries()) {
  test(`a market that is lowered across zero, with ${name}`, async (t) => {
    const random = new Random(seed + 1);
    const receiver = Object.assign(await startReceiver(t), { isUp: true });
    const sink = (what) => `[[sink]]\nname = "${what}"\nkind = "http"\nwhat = "${what}"\nurl = "${receiver.url}"\nsymbols = ["UP", "DOWN"]\n`;
    const more = `delay = { "*" = "1s" }\n[auth.anonymous]\nread = false\n[tick_log]\npath = "DATA/ticks"\n${sink("quotes")}${sink("trades")}${siteKey("paris", { allow: ["*"] })}`;
    const nodes = await startCluster(t, ["DOWN"], more, await startStore(t), { mqtt: true, coap: true });
    await importDays(nodes[0], random);
    await publishMarket(nodes, random);

    await t.test("each node answers", async () => {
      for (const node of nodes) await matchAll(node, [...HISTORY, ...LIVE]);
      const { bids, asks } = await get(nodes[0], "/v1/books/DOWN?depth=3");
      assert.deepEqual(asks.map(([price]) => price), ["-0.50", "-0.25", "0.00"]);
      assert.ok(bids.every(([price]) => Number(price) < -0.5));
    });

    await t.test("figures without a meaning are absent", async () => {
      const { bars } = await get(nodes[0], "/v1/bars/DOWN?interval=1m&price=trade&limit=5000");
      const touchesZero = bars.filter((bar) => Number(bar.low) <= 0);
      assert.ok(touchesZero.length > 10 && touchesZero.every((bar) => !("turnover" in bar)));
      assert.ok(bars.some((bar) => "turnover" in bar));

      const stats = await get(nodes[0], "/v1/topics/stats:DOWN");
      assert.doesNotMatch(JSON.stringify(stats), /volatility|spread_bp|vwap/);
      for (const { previous_close, open, change, change_percent } of [stats, stats.traded, stats.day]) {
        assert.deepEqual([typeof change, change_percent !== undefined], ["string", Number(previous_close ?? open) > 0]);
      }
    });

    for (const [protocol, read] of Object.entries(READERS)) {
      await t.test(protocol, (each) => matches(protocol, (symbol) => read(each, nodes[1], symbol), nodes));
    }

    await t.test("the delayed copy", () => matchAll(nodes[2], HISTORY, "DELAYED."));

    await t.test("an edge node", async (each) => {
      const edge = await startEdge(each, await openLine(each, nodes, 1), { settings: PUBLIC_KEY });
      const headers = { authorization: `Bearer ${signedToken("ann")}` };
      for (const path of [...HISTORY, "/v1/trades/$?limit=500"]) {
        await matches(path, async (symbol) => (await fetch(edge.url(path.replace("$", symbol)), { headers })).json(), [edge]);
      }
    });

    await t.test("sinks", async () => {
      const order = (one, other) => one.ts - other.ts || one.epoch_us - other.epoch_us || one.seq - other.seq;
      const rowsOf = (symbol) => receiver.rows.filter((row) => row.symbol === symbol && row.action !== "correct" && row.action !== "cancel");
      await until("all rows", () => rowsOf("DOWN").length >= 1202);
      await matches("the rows", (symbol) => rowsOf(symbol).sort(order).sort((one, other) => ("trade" in one) - ("trade" in other)), nodes);
    });

    await t.test("the store, after a restart of all nodes", async () => {
      const before = await matchAll(nodes[0], HISTORY);
      await restartAll(nodes);
      const barsOf = (answers) => answers.slice(0, 8).map(({ bars }) => bars.map(({ start, open, high, low, close }) => [start, open, high, low, close]));
      await same("the same bars", async () => barsOf(await matchAll(nodes[1], HISTORY)), barsOf(before), nodes);
    });

    await t.test("a replay of the tick logs", async (each) => {
      const fresh = await startNode(each, settings(["DOWN"]));
      const { code, stderr } = await send(fresh, "replay", "--speed", "max", "--keep-times", ...nodes.map(({ data }) => `${data}/ticks`));
      assert.equal(code, 0, stderr);
      await matchAll(fresh, HISTORY);
    });
  });
}
