// Trading halts on real nodes: each way of publishing them, each reader, and changes of the owner.
import assert from "node:assert/strict";
import { test } from "node:test";
import { PATIENT, offer, publish } from "../../support/js/books.mjs";
import { joinPatiently, openLine, siteKey, startEdge } from "../../support/js/edge.mjs";
import { PUBLISH_KEY, fileWith, formCluster, get, metric, restartAll, same, startNodes, tickwire, until } from "../../support/js/harness.mjs";
import { connect } from "../../support/js/phoenix.mjs";
import { ANONYMOUS, SERVER, follow, openGrpc, openMqtt, request } from "../../support/js/protocols.mjs";
import { startReceiver } from "../../support/js/sink-receiver.mjs";
import { calendar, startCluster } from "../shares/market.mjs";
import { watch } from "../watchlists/table.mjs";

const REASON = 'T1, "news" <b>';
const halt = (symbol, reason, more) => ({ symbol, status: "halted", reason, ...more });
const resume = (symbol, more) => ({ symbol, status: "trading", ...more });
/** The state and the reason of the halt in any message that has a status. */
const shown = (message) => [message.state ?? message.status ?? "ok", message.halt?.reason];
const latest = async (node, symbol) => shown(await get(node, `/v1/quotes/${symbol}`));
const LIVE = ["ok", undefined];

async function grpcAt(t, node, who) {
  const { client, metadata } = await openGrpc(node, who, "MarketService");
  t.after(() => client.close());
  return { client, metadata };
}

test("every format halts and resumes a symbol through every node, and adds no row to a sink", async (t) => {
  const receiver = Object.assign(await startReceiver(t), { isUp: true });
  const sink = `[[sink]]\nkind = "http"\nevery = "20ms"\nurl = "${receiver.url}"\n`;
  const nodes = await startNodes(t, 3, (data) => `${PATIENT}[tick_log]\npath = "${data}/ticks"\n${sink}`);
  const csv = (record) => `${Object.keys(record)}\n${Object.values(record).map((cell) => `"${cell.replaceAll('"', '""')}"`)}\n`;
  const post = (type, write) => async (node, record) => {
    const answer = await request(node, SERVER, "/v1/quotes", { method: "POST", headers: { "content-type": type }, body: write(record) });
    return (await answer.json()).accepted === 1;
  };
  const ways = {
    JSON: post("application/json", JSON.stringify),
    NDJSON: post("application/x-ndjson", JSON.stringify),
    CSV: post("text/csv", csv),
    FILE: async (node, record) => (await tickwire(["publish", "--url", node.url(), "--key", PUBLISH_KEY, "--file", fileWith("halts.csv", csv(record))])).code === 0,
    GRPC: async (node, record) => {
      const { client, metadata } = await grpcAt(t, node, SERVER);
      return new Promise((done) => client.Publish(metadata, (_, answer) => done(answer?.accepted === "1")).end({ quotes: [record] }));
    },
  };
  for (const [symbol, send] of Object.entries(ways)) {
    for (const node of nodes) {
      for (const [record, expected] of [
        [{ symbol, status: "HALTED", bid: "1" }, ["stale", ""]],
        [halt(symbol, REASON), ["stale", REASON]],
        [{ symbol, status: "open", bid: "2" }, ["stale", REASON]],
        [resume(symbol, node === nodes[0] && { bid: "3" }), LIVE],
      ]) {
        await until(`${JSON.stringify(record)} is accepted`, () => send(node, record));
        await same(JSON.stringify(record), () => latest(nodes[0], symbol), expected);
      }
    }
    await publish(nodes[0], { symbol, bid: "9" });
    await until("the last row", () => receiver.rows.some((row) => row.symbol === symbol && Number(row.bid) === 9));
  }
  assert.deepEqual(receiver.rows.filter((row) => !row.bid), []);

  const ts = Date.now() - 60_000;
  await publish(nodes[0], halt("JSON", "LUDP", { ts }));
  assert.deepEqual(await offer(nodes[1], resume("JSON", { ts: ts - 1 }), { symbol: "JSON", status: "paused" }), ["out_of_order", "missing_field"]);
  await same("the time of the halt", async () => (await get(nodes[2], "/v1/quotes/JSON")).halt, { reason: "LUDP", since_us: ts * 1_000 });
});

/** Opens all readers of AAPL at a node. Each function returns the newest message with a status. */
async function openReaders(t, node) {
  const topic = await joinPatiently(connect(t, node), "ticker:AAPL");
  const stream = await follow(t, node, ANONYMOUS, "ticker:AAPL");
  const list = watch(t, node, { symbols: ["AAPL"], fields: ["halt"], max_rate: "0s" });
  const device = await openMqtt(node, ANONYMOUS);
  t.after(() => device.connection.end(true));
  await device.connection.subscribeAsync("ticker/AAPL");
  const { client, metadata } = await grpcAt(t, node, ANONYMOUS);
  let overGrpc;
  client.Subscribe({ topics: ["ticker:AAPL"] }, metadata).on("error", () => {}).on("data", (it) => { overGrpc = it.snapshot ?? it.status ?? overGrpc; });
  const hasStatus = (message) => message.state ?? message.status;
  const first = async (path) => (await get(node, path)).quotes[0];
  return Object.entries({
    socket: () => [topic.joins.at(-1), ...topic.messages.map(({ payload }) => payload)].findLast(hasStatus),
    "event stream": () => stream.events.findLast(hasStatus),
    watchlist: () => ({ status: list.rows().AAPL.status, halt: { reason: list.rows().AAPL.halt ?? undefined } }),
    MQTT: () => JSON.parse(device.received.at(-1).payload),
    Subscribe: () => overGrpc,
    GetQuote: () => new Promise((done) => client.GetQuote({ symbol: "AAPL" }, metadata, (_, answer) => done(answer))),
    quote: () => get(node, "/v1/quotes/AAPL"),
    topic: () => get(node, "/v1/topics/ticker:AAPL"),
    list: () => first("/v1/quotes"),
    search: () => first("/v1/symbols?names=AAPL"),
    session: async () => ({ status: (await latest(node, "AAPL"))[0], ...(await get(node, "/v1/topics/stats:AAPL")).session }),
  }).map(([name, read]) => [`${name} at ${node.name}`, read]);
}

test("a halt reaches every reader at every node and at an edge node, and counts as closed for alerts", async (t) => {
  const allDay = [{ start: "00:00:00", end: "1.00:00:00", state: "market" }];
  const week = Object.fromEntries(["sunday", "monday", "tuesday", "wednesday", "thursday", "friday", "saturday"].map((day) => [day, allDay]));
  const hours = calendar({ "*": { exchangeTimeZone: "UTC", ...week } });
  const nodes = await startNodes(t, 3, PATIENT + hours + siteKey("paris", { allow: ["*"] }), { mqtt: true });
  const edge = await startEdge(t, await openLine(t, nodes, 0), { settings: PATIENT });
  const readers = [];
  const allShow = async (expected) => {
    for (const [name, read] of readers) await same(name, async () => shown(await read()), expected);
  };
  const closed = async () => (await Promise.all(nodes.map((node) => metric(node, "tickwire_symbols_closed")))).reduce((sum, count) => sum + count);

  await publish(nodes[0], { symbol: "AAPL", bid: "1", ask: "9" }, halt("AAPL", "IPO"));
  for (const node of [...nodes, edge]) readers.push(...await openReaders(t, node));
  await allShow(["stale", "IPO"]);
  await same("one closed symbol", closed, 1);
  await publish(nodes[1], resume("AAPL"));
  await allShow(LIVE);
  await same("no closed symbol", closed, 0);
  await publish(nodes[2], halt("AAPL", REASON), { symbol: "AAPL", bid: "2", ask: "9" }, { symbol: "AAPL", last: "3", trade: "1" });
  await allShow(["stale", REASON]);
  await publish(nodes[0], resume("AAPL"), { symbol: "AAPL", bid: "4", ask: "9" });
  await allShow(LIVE);
  for (const [name, read] of readers.filter(([name]) => name.startsWith("MQTT"))) await same(`the newest bid over ${name}`, () => read().bid, "4");
});

test("halts and resumptions survive a drain, a crash and a restart, also without a quote", async (t) => {
  const nodes = await startCluster(t, PATIENT);
  const symbols = Array.from({ length: 24 }, (_, index) => `S${index}`);
  const resumed = symbols.slice(0, 8);
  const halts = symbols.map((symbol) => halt(symbol, symbol, { publisher: "exchange", pseq: 1 }));
  await publish(nodes[0], ...symbols.slice(0, 16).map((symbol) => ({ symbol, bid: "1" })), ...halts);
  await publish(nodes[0], ...resumed.map((symbol) => resume(symbol, { publisher: "exchange", pseq: 2 })));
  const expected = symbols.map((symbol) => (resumed.includes(symbol) ? LIVE : ["stale", symbol]));
  const check = async (when, running) => {
    await formCluster(running);
    const count = async () => (await Promise.all(running.map((node) => metric(node, "tickwire_symbols_closed")))).reduce((sum, own) => sum + own);
    await same(`the halts at the owners ${when}`, count, symbols.length - resumed.length, running);
    const list = watch(t, running[0], { symbols, fields: ["halt"] });
    await same(`the rows ${when}`, () => symbols.map((symbol) => list.rows()[symbol]).map((row) => [row.status, row.halt ?? undefined]), expected, running);
  };

  await nodes[2].down();
  await check("after a drain", nodes.slice(0, 2));
  await nodes[2].up();
  await check("after the node's return", nodes);
  await nodes[1].down("SIGKILL");
  await check("after a crash", [nodes[0], nodes[2]]);
  await restartAll(nodes);
  await check("after a restart", nodes);
  await publish(nodes[0], ...halts);
  for (const symbol of resumed) await same("a repeated halt changes nothing", () => latest(nodes[2], symbol), LIVE);
});
