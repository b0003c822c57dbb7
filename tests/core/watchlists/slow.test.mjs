// Clients that cannot keep up: what they count as live, and what operators see.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import http2 from "node:http2";
import { connect } from "node:net";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { EventSource } from "eventsource";
import WebSocket from "ws";
import { metric, observeRows, same, startNode, until } from "../../support/js/harness.mjs";
import { ANONYMOUS, openGrpc } from "../../support/js/protocols.mjs";
import { watchCall } from "./call.mjs";
import { narrowLink } from "./narrow.mjs";
import { names, watch, watchStream } from "./table.mjs";

const SYMBOLS = names(200);
const TOPICS = SYMBOLS.map((symbol) => `ticker:${symbol}`);
const FIELDS = ["bid", "ask", "ts"];
const NARROW = 48_000 / 8;
const AGE_MAX_MS = 8000;

/** A node whose symbols all change until the test ends. */
async function startBusyNode(t, pauseMs) {
  const node = await startNode(t, '[market]\nstale_after = "10m"');
  const publish = (step) => node.publish(...SYMBOLS.map((symbol) => {
    return { symbol, bid: `1.${10_000 + step}`, ask: `2.${10_000 + step}`, ts: Date.now() * 1000 };
  }));
  let isOver = false;
  t.after(() => (isOver = true));

  await publish(0);
  (async () => {
    for (let step = 1; !isOver; step++) await Promise.all([publish(step).catch(() => {}), sleep(pauseMs)]);
  })();
  return node;
}

/** The three ways to read a watchlist, as the manual describes them. Each has a link of its own. */
async function openLists(t, node) {
  const params = { symbols: SYMBOLS, fields: FIELDS };
  const [socket, sse, grpc] = await Promise.all([node.http, node.http, node.grpc].map((port) => narrowLink(t, port)));
  const behindLink = Object.create(node, { http: { value: socket.port } });
  return [
    { name: "socket", link: socket, ...watch(t, behindLink, params) },
    { name: "sse", link: sse, ...watchStream(t, `http://127.0.0.1:${sse.port}`, params) },
    { name: "grpc", link: grpc, ...(await watchCall(t, { grpc: grpc.port }, { add: SYMBOLS, fields: FIELDS })) },
  ];
}

/** Looks at a list ten times a second. */
async function observe(list, seconds) {
  const seen = { oldestLiveMs: 0, liveShare: 0, versions: new Map(SYMBOLS.map((symbol) => [symbol, new Set()])) };
  const looks = seconds * 10;
  for (let look = 0; look < looks; look++) {
    await sleep(100);
    for (const [symbol, row] of Object.entries(list.rows())) {
      seen.versions.get(symbol).add(row.ts);
      if (!list.isLive(row)) continue;
      seen.liveShare += 1 / (looks * SYMBOLS.length);
      seen.oldestLiveMs = Math.max(seen.oldestLiveMs, Date.now() - row.ts / 1000);
    }
  }
  return seen;
}

/** grpc-js would buffer all responses, so this uses HTTP/2 itself. */
function subscribeWithoutReading(node) {
  const session = http2.connect(`http://127.0.0.1:${node.grpc}`).on("error", () => {});
  const message = Buffer.concat(TOPICS.flatMap((topic) => [Buffer.of(0x0a, topic.length), Buffer.from(topic)]));
  const head = { ":method": "POST", ":path": "/tickwire.v1.MarketService/Subscribe", "content-type": "application/grpc" };
  const frame = Buffer.concat([Buffer.of(0, 0, 0, message.length >> 8, message.length & 255), message]);
  session.request(head).on("error", () => {}).end(frame);
  return session;
}

const liveRows = (list) => Object.values(list.rows()).filter(list.isLive).length;

test("at 48 kbit/s, every row keeps updating and no old row is live", async (t) => {
  const lists = await openLists(t, await startBusyNode(t, 100));
  await Promise.all(lists.map(async (list) => {
    await same(`live rows over ${list.name}`, () => liveRows(list), SYMBOLS.length);
    list.link.bytesPerSecond = NARROW;
    const early = await observe(list, 15);
    const late = await observe(list, 10);
    const updates = Math.min(...[...late.versions.values()].map(({ size }) => size - 1));
    const oldest = Math.max(early.oldestLiveMs, late.oldestLiveMs);
    t.diagnostic(`${list.name}: live rows up to ${oldest} ms old; in the last 10 s, at least ${updates} updates a row, `
      + `${Math.round(100 * late.liveShare)} % live`);
    assert.ok(oldest < AGE_MAX_MS && updates >= 2 && late.liveShare > 0.5, list.name);

    list.link.bytesPerSecond = 0;
    assert.ok((await observe(list, 6)).oldestLiveMs < AGE_MAX_MS, list.name);
    assert.equal(liveRows(list), 0, list.name);
    list.link.bytesPerSecond = Infinity;
    await same(`a recovery over ${list.name}`, () => liveRows(list), SYMBOLS.length);
  }));
});

// nginx uses HTTP/1.0 by default, whose responses stay in the HTTP server.
for (const version of ["1.0", "1.1"]) {
  test(`an event stream over HTTP/${version} has a small backlog, after which it says that it is stale`, async (t) => {
    const node = await startBusyNode(t, 20);
    const path = `/v1/watchlist?symbols=${SYMBOLS}&fields=${FIELDS}&max_rate=0s`;
    const reader = spawn("python3", [new URL("backlog.py", import.meta.url).pathname, node.http, path, version]);
    t.after(() => reader.kill());

    await same("a late client", () => metric(node, "tickwire_clients_late", { transport: "sse" }), 1);
    reader.stdin.end();
    const bytes = Number(await text(reader.stdout));
    t.diagnostic(`${bytes} bytes`);
    assert.ok(bytes > 0 && bytes < 48_000, `${bytes} bytes`);
  });
}

test("a list that has been late keeps its interval, and recovers", async (t) => {
  const node = await startBusyNode(t, 100);
  const link = await narrowLink(t, node.grpc);
  const list = await watchCall(t, { grpc: link.port }, { add: ["S0"], fields: FIELDS, max_rate_ms: 60_000 });
  const late = () => metric(node, "tickwire_clients_late", { transport: "grpc" });
  const changes = () => list.changes.filter((row) => !row.symbol).length;
  await same("the change that begins the interval", changes, 1);

  link.bytesPerSecond = 0;
  list.call.write({ add: names(3000, "an invalid name ") });
  await same("a late client", late, 1);
  link.bytesPerSecond = Infinity;
  await same("no late client", late, 0);
  list.call.write({ add: ["S1"] });
  await until("a later row", () => list.rows().S1);
  assert.equal(changes(), 1);
});

test("the clock of an idle subscription keeps up with the time", async (t) => {
  const node = await startNode(t, "");
  const clocks = { stream: [], watchlist: [], grpc: [] };
  const paths = { stream: "/v1/stream?topics=ticker:A", watchlist: "/v1/watchlist?symbols=A&fields=bid" };
  const startedAt = performance.now();
  for (const [name, path] of Object.entries(paths)) {
    const source = new EventSource(node.url(`${path}&clock=true`));
    t.after(() => source.close());
    source.addEventListener("clock", ({ data }) => clocks[name].push(JSON.parse(data).ms));
  }
  const { client } = await openGrpc(node, ANONYMOUS, "MarketService");
  const call = client.Subscribe({ topics: ["ticker:A"], clock: true }).on("error", () => {});
  t.after(() => call.cancel());
  call.on("data", ({ clock_ms: ms }) => ms !== undefined && clocks.grpc.push(ms));

  for (const [name, steps] of Object.entries(clocks)) {
    await until(`three steps of ${name}`, () => steps.length > 2);
    const [first, ...later] = steps;
    assert.ok(first === 0 && later.every((ms) => ms > 1000), `${name}: ${steps}`);
    assert.ok(later.reduce((sum, ms) => sum + ms) < 1.01 * (performance.now() - startedAt), `${name}: ${steps}`);
  }
});

test("operators see every kind of client that has stopped reading, until it is gone", async (t) => {
  const node = await startBusyNode(t, 20);
  const stops = [];
  const stopAll = () => stops.splice(0).forEach((stop) => stop());
  t.after(stopAll);

  for (const path of [`/v1/stream?topics=${TOPICS}`, `/v1/watchlist?symbols=${SYMBOLS}&fields=${FIELDS}&max_rate=0s`]) {
    const tcp = connect(node.http, "127.0.0.1").on("error", () => {});
    tcp.write(`GET ${path} HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n`);
    stops.push(() => tcp.destroy());
  }
  const list = ["$watchlist:1", { symbols: SYMBOLS, fields: FIELDS }];
  for (const joins of [TOPICS.map((topic) => [topic, {}]), [list]]) {
    const socket = new WebSocket(`${node.socket()}/websocket?vsn=2.0.0`).on("error", () => {});
    socket.on("open", () => {
      for (const [topic, params] of joins) socket.send(JSON.stringify(["1", "1", topic, "phx_join", params]));
    });
    // By then, it has answered the first ping.
    socket.on("message", (text) => /"changed"|"update"/.test(text) && socket.pause());
    stops.push(() => socket.terminate());
  }
  const { call } = await watchCall(t, node, { add: SYMBOLS, fields: FIELDS, max_rate_ms: 20 });
  call.once("data", () => call.pause());
  const unread = subscribeWithoutReading(node);
  stops.push(() => call.cancel(), () => unread.destroy());

  const late = async () => (await observeRows(node, "late")).map((row) => `${row.transport} ${row.reads}`).sort();
  const transports = ["grpc", "socket", "sse"];
  await same("all six", late, transports.flatMap((transport) => [`${transport} topics`, `${transport} watchlist`]));
  await until("the metrics and the problem", async () => {
    for (const transport of transports) {
      assert.equal(await metric(node, "tickwire_clients_late", { transport }), 2);
      assert.ok(await metric(node, "tickwire_client_lag_seconds", { transport }) >= 2);
    }
    return /^6 clients read too slowly, up to \d+ s behind/.test((await observeRows(node, "nodes"))[0].problems);
  });

  stopAll();
  await same("no late client", late, []);
});
