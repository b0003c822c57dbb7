// What the clients of an edge node can read, and what it refuses.
import assert from "node:assert/strict";
import { test } from "node:test";
import { isDeepStrictEqual } from "node:util";
import grpc from "@grpc/grpc-js";
import { GrpcReflection } from "grpc-js-reflection-client";
import {
  OPERATOR_KEY, PUBLIC_KEY, finalCode, hasUplinks, joinPatiently, openLine, payloadsOf, signedToken, siteKey, startCore, startEdge,
} from "../../support/js/edge.mjs";
import { get, until } from "../../support/js/harness.mjs";
import { connect } from "../../support/js/phoenix.mjs";
import * as doors from "../../support/js/protocols.mjs";

const { ANONYMOUS, SERVER } = doors;
const CORE = `[market]\nstale_after = "1h"\n${siteKey("paris", { allow: ["*"] })}`;
const ann = { name: "ann", secret: signedToken("ann") };
const numbers = (count) => Array.from({ length: count }, (_, number) => number + 1);

/** These fields depend on the moment of a request, or on the speed of a reader. */
const MOMENTARY = new Set(["age_us", "since_us", "rate", "spread_bp", "n"]);
const lasting = (value) => JSON.parse(JSON.stringify(value ?? null, (key, field) => (MOMENTARY.has(key) ? undefined : field)));

const quote = (symbol, bid) => ({ symbol, bid: String(bid), ask: String(bid + 2) });

async function startSite(t, core, { delay, ...options } = {}) {
  const line = await openLine(t, core, delay);
  return { line, edge: await startEdge(t, line, { settings: OPERATOR_KEY + PUBLIC_KEY, ...options }) };
}

/** Waits until `read` returns the same at both nodes, and this contains `text`. */
function agree(what, [core, edge], read, text) {
  return until(what, async () => {
    const [expected, actual] = (await Promise.all([read(core), read(edge)])).map(lasting);
    if (isDeepStrictEqual(actual, expected) && JSON.stringify(actual).includes(text)) return true;
    throw new Error(`expected ${text}; the core has ${JSON.stringify(expected)}, and the edge node ${JSON.stringify(actual)}`);
  }, [edge]);
}

let MarketService;

async function marketClient(t, node) {
  const [address, plain] = [`127.0.0.1:${node.grpc}`, grpc.credentials.createInsecure()];
  MarketService ??= new GrpcReflection(address, plain).getDescriptorBySymbol("tickwire.v1.MarketService")
    .then((descriptor) => descriptor.getPackageObject({ keepCase: true, longs: String }).tickwire.v1.MarketService);
  const client = new (await MarketService)(address, plain);
  t.after(() => client.close());
  return client;
}

const overPhoenix = (transport) => async (t, node, name) => {
  const topic = await connect(t, node, undefined, { transport, retryMs: 60_000 }).join(name);
  return () => [topic.first, ...topic.messages];
};

/** Each reader follows a topic, and returns a function that lists its messages. The first one has the whole value. */
const READERS = {
  WebSocket: overPhoenix("websocket"),
  "long polling": overPhoenix("longpoll"),
  "event streams": async (t, node, topic) => {
    const { events } = await doors.follow(t, node, ANONYMOUS, topic);
    return () => events;
  },
  gRPC: async (t, node, topic) => {
    const messages = [];
    const call = (await marketClient(t, node)).Subscribe({ topics: [topic] });
    call.on("data", (message) => messages.push(message)).on("error", (error) => messages.push({ error: error.message }));
    t.after(() => call.cancel());
    // A silent call repeats a status.
    return () => messages.filter((message) => !message.status);
  },
};

/** For each topic, a text of its first message, and one of its last message after `publishNews`. */
const TOPICS = {
  "ticker:EURUSD": ['"110"', '"130"'],
  "trades:AAPL": ['"189.52"', '"191.25"'],
  "bars:EURUSD:1m": ['"111"', '"131"'],
  "bars:AAPL:1m:trade": ['"189.52"', '"191.25"'],
  "stats:EURUSD": ['"111"', '"131"'],
  "top:movers": ['"GBPUSD"', '"131"'],
  "top:active": ['"189.52"', '"191.25"'],
  "state:board": ["first note", "second note"],
};

/** The start of a minute in the past, in microseconds. */
const START = (Math.floor(Date.now() / 60_000) - 10) * 60e6;
const at = (seconds, record) => ({ ...record, ts: START + seconds * 1e6 });
const trade = (id, last) => ({ symbol: "AAPL", trade: id, last, last_size: "300", side: "buy" });

async function publishHistory(node) {
  await node.publish(at(0, quote("EURUSD", 100)), at(0, quote("GBPUSD", 200)), at(0, trade(1, "187.20")));
  await node.publish(at(60, quote("EURUSD", 110)), at(60, quote("GBPUSD", 190)), at(60, trade(2, "189.52")));
  assert.equal(await doors.patchState(node, SERVER, "state:board", { put: { one: "first note" } }), "ok");
}

async function publishNews(node) {
  await node.publish(at(70, quote("EURUSD", 130)), at(70, trade(3, "191.25")));
  assert.equal(await doors.patchState(node, SERVER, "state:board", { put: { two: "second note" } }), "ok");
}

async function servesTheValuesOfTheCore(t, core) {
  await publishHistory(core[0]);
  const nodes = [core[1], (await startSite(t, core)).edge];
  const edge = nodes[1];

  await t.test("over HTTP and UDF", () => Promise.all(Object.entries({
    "/v1/quotes": '"GBPUSD"',
    "/v1/quotes?limit=1&after=AAPL": '"EURUSD"',
    "/v1/quotes/EURUSD": '"change":"10"',
    "/v1/quotes/AAPL": '"189.52"',
    "/v1/quotes/UNKNOWN": '"status":404',
    "/v1/symbols?query=usd": '"GBPUSD"',
    "/v1/trades/AAPL": '"187.20"',
    "/v1/trades/AAPL?from=2000-01-01": '"187.20"',
    "/v1/bars/EURUSD?interval=1m": '"111"',
    "/v1/bars/AAPL?interval=1m&price=trade": '"volume":"300"',
    "/v1/state/board": "first note",
    "/udf/config": "supported_resolutions",
    "/udf/symbols?symbol=EURUSD": "pricescale",
    "/udf/search?query=gbp&limit=10": '"GBPUSD"',
    "/udf/history?symbol=EURUSD&resolution=1&to=4000000000&countback=10": '"c":[101,111]',
    "/udf/quotes?symbols=EURUSD,AAPL": '"lp":111',
  }).map(([path, text]) => agree(path, nodes, (node) => get(node, path), text))));

  await t.test("as a single quote over gRPC", async (t) => {
    const read = async (node) => {
      const client = await marketClient(t, node);
      return new Promise((resolve) => client.GetQuote({ symbol: "GBPUSD" }, (error, answer) => resolve(answer ?? error.message)));
    };
    await agree("GetQuote", nodes, read, '"190"');
  });

  await t.test("on its page", async () => {
    const [expected, actual] = await Promise.all(nodes.map(async (node) => (await fetch(node.url("/"))).text()));
    assert.equal(actual, expected);
    const [, script] = actual.match(/<script[^>]* src="([^"]+)"/);
    const answer = await fetch(new URL(script, edge.url("/")));
    assert.equal(answer.status, 200);
    assert.match(answer.headers.get("content-type"), /javascript/);
    await answer.body.cancel();
  });

  const ways = Object.entries(READERS);
  const forAllTopics = (check) => Promise.all(Object.entries(TOPICS).map(check));
  for (const [way, open] of ways) {
    await t.test(`in the first message over ${way}`, (t) => forAllTopics(([topic, [text]]) => {
      const read = async (node) => {
        const messages = await open(t, node, topic);
        return until(`the first message of ${topic}`, () => messages()[0]);
      };
      return agree(topic, nodes, read, text);
    }));
  }

  await t.test("in later messages, over each of these", async (t) => {
    const checks = await Promise.all(ways.map(([way, open]) => forAllTopics(async ([topic, [, text]]) => {
      const readers = await Promise.all(nodes.map((node) => open(t, node, topic)));
      await until(`the first message of ${topic}`, () => readers.every((messages) => messages().length > 0));
      return () => agree(`${topic} over ${way}`, nodes, (node) => readers[nodes.indexOf(node)]().at(-1), text);
    })));
    await publishNews(core[2]);
    await Promise.all(checks.flat().map((check) => check()));
  });
}

const positionOf = ({ epoch, seq }) => ({ epoch, seq });

/** Joins a topic with a new client, which then leaves. Returns the reply. */
async function visit(t, node, topic, since) {
  const client = connect(t, node);
  const { first } = await joinPatiently(client, topic, since && { since: positionOf(since) });
  client.close();
  return first;
}

/** For each kind of topic: how it gets a number, and which numbers the reply to a join has recovered. */
const RESUMABLE = {
  ticker: {
    send: (node, symbol, number) => node.publish(quote(symbol, number)),
    missed: (reply) => reply.missed.map(({ bid }) => Number(bid)),
  },
  trades: {
    send: (node, symbol, number) => node.publish({ symbol, trade: number, last: "1" }),
    missed: (reply) => reply.trades.map((it) => Number(it.trade)),
  },
  state: {
    send: async (node, name, number) => assert.equal(await doors.patchState(node, SERVER, `state:${name}`, { put: { [number]: true } }), "ok"),
    missed: (reply) => reply.missed.flatMap(({ put }) => Object.keys(put).map(Number)),
  },
};

/** Waits until a joined topic has got this position. */
function reaches(topic, seq, nodes) {
  return until(`seq ${seq}`, () => payloadsOf(topic).some((it) => it.seq >= seq), nodes);
}

async function resumesOnBothSides(t, core, edge, kind) {
  const { send, missed } = RESUMABLE[kind];
  const name = `MOVE-${kind}`;
  const topic = `${kind}:${name}`;
  await send(core[0], name, 1);
  // Clients that stay show how far each node is.
  const staying = await Promise.all([edge, core[1]].map((node) => joinPatiently(connect(t, node), topic)));
  let reply = await visit(t, core[0], topic);
  await reaches(staying[0], reply.seq, [edge]);
  for (const [index, node] of [edge, core[1]].entries()) {
    const sent = [2 + 2 * index, 3 + 2 * index];
    const before = reply;
    for (const [count, number] of sent.entries()) {
      await send(core[2], name, number);
      await reaches(staying[index], before.seq + count + 1, [node]);
    }
    reply = await visit(t, node, topic, before);
    assert.deepEqual([reply.recovered, reply.epoch, reply.seq], [true, before.epoch, before.seq + 2], `${topic} at ${node.name}`);
    assert.deepEqual(missed(reply), sent);
  }
}

async function resumesAhead(t, core, kind) {
  const { send, missed } = RESUMABLE[kind];
  const name = `AHEAD-${kind}`;
  const topic = `${kind}:${name}`;
  await send(core[0], name, 1);
  const { edge } = await startSite(t, core, { name: `ahead-${kind}`, delay: 500 });
  const [far, near] = await Promise.all([edge, core[0]].map((node) => joinPatiently(connect(t, node), topic)));
  await reaches(far, near.first.seq, [edge]);
  const moving = connect(t, edge);
  await until("a socket", () => moving.socket.isConnected());

  // This change needs half a second to the edge node, and the client is there sooner.
  await send(core[0], name, 2);
  await reaches(near, near.first.seq + 1, core);
  // A status can follow the update, and has no position.
  const since = positionOf(payloadsOf(near).findLast((it) => it.seq !== undefined));
  const resumed = await joinPatiently(moving, topic, { since });
  assert.deepEqual([resumed.first.recovered, positionOf(resumed.first)], [true, since], JSON.stringify(resumed.first));
  assert.deepEqual(missed(resumed.first), []);
  await send(core[0], name, 3);
  await reaches(resumed, since.seq + 1, [edge]);
  assert.deepEqual(resumed.messages.filter(({ event }) => event !== "status").map(({ payload }) => [payload.seq, payload.n ?? 1]), [[since.seq + 1, 1]]);
}

async function mergesUpdates(t, core) {
  await core[0].publish(quote("MERGED", 1));
  const { edge } = await startSite(t, core, { name: "merging", edge: 'interval = "1s"' });
  const topic = await joinPatiently(connect(t, edge), "ticker:MERGED");
  await reaches(topic, 1, [edge]);
  const began = performance.now();
  let last = 1;
  while (topic.of("update").length < 3) await core[0].publish(quote("MERGED", ++last));
  await reaches(topic, last, [edge]);
  const updates = topic.of("update");
  assert.ok(updates.length <= (performance.now() - began) / 1_000 + 2, `${updates.length} updates are more than one a second`);
  let seq = 1;
  for (const update of updates) {
    seq += update.n ?? 1;
    assert.deepEqual([update.seq, update.bid], [seq, String(seq)]);
  }
  assert.equal(seq, last);
}

async function refusesWrites(t, core, edge) {
  const change = { put: { note: 1 } };
  const cases = {
    "a room over WebSocket": [doors.phoenix("websocket"), ann, "room:lobby"],
    "a room over long polling": [doors.phoenix("longpoll"), ann, "room:lobby"],
    "a room as an event stream": [doors.eventStream, ann, "room:lobby"],
    "a room over gRPC": [doors.grpcSubscribe, ann, "room:lobby"],
    "a broadcast": [doors.broadcast, SERVER, "room:lobby", {}],
    "a document": [doors.phoenix("websocket"), ann, "doc:notes"],
    "the presence of a room": [doors.getPresence, ann, "room:lobby"],
    "the presence of a ticker": [doors.getPresence, ann, "ticker:EURUSD"],
    "a change over WebSocket": [doors.phoenix("websocket", "change"), ann, "state:refused", change],
    "a change over long polling": [doors.phoenix("longpoll", "change"), ann, "state:refused", change],
    "a change over HTTP": [doors.patchState, SERVER, "state:refused", change],
    "a change over gRPC": [doors.grpcChangeState, SERVER, "state:refused", change],
    "quotes over HTTP": [doors.http("POST", () => "/v1/quotes"), SERVER, "", quote("REFUSED", 1)],
    "quotes over Publish": [doors.grpcPublish("Publish"), SERVER, "REFUSED"],
    "quotes over PublishAcked": [doors.grpcPublish("PublishAcked"), SERVER, "REFUSED"],
    "the removal of a symbol": [doors.http("DELETE", () => "/v1/quotes/EURUSD"), SERVER],
    "the refresh of a symbol": [doors.http("POST", () => "/v1/cache/EURUSD/refresh"), SERVER],
  };
  for (const [name, [door, ...args]] of Object.entries(cases)) {
    await t.test(name, async () => assert.equal(await finalCode(door, edge, ...args), "not_at_edge"));
  }
  assert.deepEqual(await doors.recordsOf(core[0], "refused"), {});
  for (const node of [core[0], edge]) assert.equal((await get(node, "/v1/quotes/REFUSED")).status, 404);
}

async function sendsEachUpdateOnce(t, core) {
  await core[0].publish(quote("SHARED", 1));
  // Both lines carry the same updates and heartbeats in the same time.
  const sites = await Promise.all([1, 40].map(async (clients) => {
    const { line, edge } = await startSite(t, core, { name: `clients-${clients}` });
    await hasUplinks(edge, 2);
    const join = () => joinPatiently(connect(t, edge), "ticker:SHARED");
    const topics = [await join()];
    await reaches(topics[0], 1, [edge]);
    return { line, edge, clients, join, topics };
  }));
  const bytes = () => sites.map(({ line }) => line.bytes.toSite + line.bytes.toCore);
  const before = bytes();
  for (const { clients, join, topics } of sites) topics.push(...await Promise.all(numbers(clients - 1).map(join)));
  for (const number of numbers(100)) await core[0].publish(quote("SHARED", number + 1));
  await Promise.all(sites.flatMap(({ edge, topics }) => topics.map((topic) => reaches(topic, 101, [edge]))));
  const [one, many] = bytes().map((count, index) => count - before[index]);
  assert.ok(many < 2 * one, `${one} bytes for one client, and ${many} for 40`);
}

async function disconnectsUsers(t, core, edge) {
  const clients = [["bob", "websocket"], ["bob", "longpoll"], ["eve", "websocket"]];
  const [socket, poll, other] = await Promise.all(clients.map(([user, transport]) =>
    joinPatiently(connect(t, edge, undefined, { transport, params: { token: signedToken(user) } }), "ticker:EURUSD")));
  const disconnect = doors.http("POST", () => "/v1/disconnect");
  // Only one of these nodes has the active uplink.
  for (const node of [...core, edge]) {
    const joins = [socket, poll].map((topic) => topic.joins.length);
    assert.equal(await disconnect(node, SERVER, "", { user: "bob" }), "ok");
    await until(`new joins after a disconnect at ${node.name}`, () => socket.joins.length > joins[0] && poll.joins.length > joins[1], [edge]);
  }
  assert.equal(other.joins.length, 1);
}

test("an edge node", { concurrency: true }, async (t) => {
  const core = await startCore(t, 3, CORE);
  // The lists of all symbols must not change during this test.
  await t.test("serves the values of the core", { concurrency: 1 }, (t) => servesTheValuesOfTheCore(t, core));
  const { edge } = await startSite(t, core, { name: "paris-2" });
  await Promise.all([
    ...Object.keys(RESUMABLE).flatMap((kind) => [
      t.test(`lets a client of ${kind}: come from the core and return with since`, (t) => resumesOnBothSides(t, core, edge, kind)),
      t.test(`resumes a client of ${kind}: that is ahead of it`, (t) => resumesAhead(t, core, kind)),
    ]),
    t.test("gets merged updates with an interval, and n adds up", (t) => mergesUpdates(t, core)),
    t.test("refuses with not_at_edge", (t) => refusesWrites(t, core, edge)),
    t.test("needs no more bytes on the line for 40 clients than for one", (t) => sendsEachUpdateOnce(t, core)),
    t.test("closes the sockets of a user who is disconnected at any node", (t) => disconnectsUsers(t, core, edge)),
  ]);
});
