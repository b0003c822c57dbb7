// Stock clients read each kind of topic on three nodes: MQTT and CoAP with `$`, HTTP, gRPC, and event streams that resume.
import assert from "node:assert/strict";
import { test } from "node:test";
import { eventually, formCluster, reload, until } from "../../support/js/harness.mjs";
import {
  SERVER, TCP, UDP, coap, follow, followAfter, mqttSubscribe, openCoap, openMqtt, patchState, request, startWithDoors, user,
} from "../../support/js/protocols.mjs";
import { READERS, SETTINGS, gets, has } from "../../support/js/readers.mjs";

const ann = user("ann");
const DEVICES = ["MQTT 3.1.1", "MQTT 5", "CoAP", "CoAP over TCP"];
const TOPICS = ["trades:AAPL", "bars:AAPL:1m", "stats:AAPL", "top:movers", "state:board"];
const numbers = (count, first = 1) => Array.from({ length: count }, (_, index) => first + index);
/** These members appear as time passes, or for a slow reader. */
const MOMENTARY = new Set(["spread_bp", "volatility", "n"]);
const membersOf = (payload) => Object.keys(payload).filter((name) => !MOMENTARY.has(name)).toSorted();
const read = async (node, path) => (await request(node, ann, `/v1/topics/${path}`)).json();
const put = (node, name, records) => until("a change", async () => (await patchState(node, SERVER, `state:${name}`, { put: records })) === "ok");

/** Brings a price into all `TOPICS`. */
async function publish(node, price) {
  await node.publish({ symbol: "AAPL", bid: price, ask: price }, { symbol: "AAPL", trade: price, last: price, last_size: "1" });
  await put(node, "board", { price });
}

async function readsWithDollar(t, [first, second, third]) {
  for (const price of ["100", "110.25"]) await publish(first, price);
  const topics = await Promise.all(TOPICS.map(async (topic) => {
    await gets(await READERS.WebSocket(t, second, ann, topic), "110.25");
    const socket = await READERS.WebSocket(t, second, ann, topic);
    const open = async (door, index) => ({ label: `${door}, ${topic}`, ...await READERS[door](t, [second, third][index % 2], ann, `$${topic}`) });
    const readers = await Promise.all(DEVICES.map(open));
    for (const reader of readers) {
      await gets(reader, "110.25");
      assert.deepEqual(membersOf(reader.seen()[0]), membersOf(socket.seen()[0]), reader.label);
    }
    for (const open of [UDP, TCP]) assert.equal(await coap(open, "GET")(third, ann, `$${topic}`), "ok");
    return { socket, readers };
  }));
  await publish(first, "120.25");
  const newsOf = (reader) => reader.seen().find((payload) => JSON.stringify(payload).includes("120.25"));
  for (const { socket, readers } of topics) {
    await gets(socket, "120.25");
    for (const reader of readers) {
      await gets(reader, "120.25");
      assert.deepEqual(membersOf(newsOf(reader)), membersOf(newsOf(socket)), reader.label);
      if (reader.received) assert.deepEqual(reader.received.slice(0, 2).map(({ retain }) => retain), [true, false], reader.label);
    }
  }
}

async function keepsPlainNames(t, [first, second]) {
  const sender = await openMqtt(first, ann);
  t.after(() => sender.close());
  for (const [prefix, rest] of [["stats", "cpu"], ["bars", "open"], ["top", "movers"]]) {
    const readers = await Promise.all(DEVICES.map((door) => READERS[door](t, second, ann, `${prefix}:${rest}`)));
    await sender.publish({ topic: `${prefix}/${rest}`, payload: '{"load":7}', qos: 1 });
    for (const reader of readers) {
      await gets(reader, "load");
      assert.deepEqual(reader.seen(), [{ load: 7 }]);
    }
  }
}

async function readsEventsOfCluster(t, [first, second]) {
  const grpc = await READERS.gRPC(t, second, SERVER, "events:cluster");
  const devices = await Promise.all(DEVICES.map((door) => READERS[door](t, second, SERVER, "$events:cluster")));
  await reload(first, "[market]", "[market]");
  await gets(grpc, "config_reloaded");
  const { json } = grpc.seen().find(({ event }) => event?.name === "config_reloaded").event;
  assert.equal(JSON.parse(json).node, "n1");
  for (const reader of devices) await gets(reader, JSON.stringify(JSON.parse(json)));
  assert.deepEqual(await Promise.all([mqttSubscribe(), coap(UDP, "OBSERVE")].map((door) => door(second, ann, "$events:cluster"))), ["0x80", "4.03"]);
}

async function readsEventsOverGrpc(t, [first, second]) {
  const [room, hall] = await Promise.all(["room:lobby", "hall:heat"].map((topic) => READERS.gRPC(t, second, ann, topic)));
  const eventsOf = (reader, name) => reader.seen().map(({ event }) => event).filter((event) => event?.name === name);
  await first.broadcast("room:lobby", "shout", { body: "hello" });
  await gets(room, "hello");
  assert.deepEqual(eventsOf(room, "shout").map(({ json }) => JSON.parse(json)), [{ body: "hello" }]);

  const sender = await openMqtt(first, ann);
  t.after(() => sender.close());
  const bytes = Buffer.of(0xff, 0, 1);
  for (const payload of [bytes, '{"celsius":21}']) await sender.publish({ topic: "hall/heat", payload, qos: 1 });
  await gets(hall, "celsius");
  assert.deepEqual(eventsOf(hall, "message").map(({ json, binary }) => json || binary), [bytes, '{"celsius":21}']);
}

async function readsJoinReplies(t, [first, second]) {
  await first.publish(...numbers(3).map((trade) => ({ symbol: "IBM", trade, last: "7" })));
  await put(first, "shelf", { books: 3 });
  await first.broadcast("room:porch", "shout", { body: "ring" });
  for (const [topic, text] of [["trades:IBM", '"7"'], ["bars:IBM:1m", '"7"'], ["state:shelf", "books"], ["room:porch", "ring"]]) {
    await eventually(async () => {
      const socket = await READERS.WebSocket(t, second, ann, topic);
      assert.deepEqual(await read(second, topic), socket.seen()[0]);
      return has(socket, text);
    }, { what: `the join reply of ${topic}` });
  }
  assert.deepEqual((await read(second, "trades:IBM?limit=2")).trades.map(({ trade }) => trade), ["2", "3"]);
}

/** Each symbol gets `count` trades between two streams. The last event of the first stream is one of a ticker. */
async function resumesTrades(t, before, after, symbols, count) {
  const ticker = `${symbols[0]}.QUOTED`;
  const topics = [...symbols.map((symbol) => `trades:${symbol}`), `ticker:${ticker}`];
  const send = (ids) => before.publish(...symbols.flatMap((symbol) => ids.map((trade) => ({ symbol, trade, last: "1" }))));
  const idsOf = ({ events }, symbol) => events.filter(({ topic }) => topic === `trades:${symbol}`).flatMap(({ trades = [] }) => trades.map(({ trade }) => Number(trade)));
  const arrives = (stream, id) => until(`the trade ${id}`, () => symbols.every((symbol) => idsOf(stream, symbol).includes(id)));
  await send([1]);
  const old = await follow(t, before, ann, ...topics);
  await send([2]);
  await arrives(old, 2);
  await before.publish({ symbol: ticker, bid: "1.5", ask: "2" });
  await until("the quote", () => old.events.some((event) => (event.quote ?? event).bid === "1.5"));
  const { lastId } = old;
  await send(numbers(count, 3));
  const resumed = await followAfter(t, after, ann, topics, lastId);
  await send([count + 3]);
  await arrives(resumed, count + 3);
  for (const symbol of symbols) {
    const ids = idsOf(resumed, symbol);
    assert.deepEqual(ids, numbers(count + 1, 3), `${symbol} has ${ids.length} of ${count + 1} trades, from ${ids[0]} on`);
  }
}

async function observesStateAfterCrash(t, [first, second, third]) {
  await put(second, "valves", { north: "open" });
  const { client, query } = await openCoap(first, ann);
  t.after(() => client.close());
  const observed = await client.observe(`/ps/$state/valves?${query}`);
  assert.equal(observed.all[0].code, "2.05");
  await put(second, "valves", { south: "open" });
  await observed.notifications();
  await first.down("SIGKILL");
  await formCluster([second, third]);
  await put(third, "valves", { north: "shut" });
  const seen = observed.all.length;
  client.port = second.coap;
  assert.equal((await client.request("GET", `/login?${query}`)).code, "2.05");
  const { payload } = await observed.until((all) => all[seen]);
  assert.deepEqual(JSON.parse(payload).state, { north: "shut", south: "open" });
}

test("three nodes", { concurrency: true }, async (t) => {
  const nodes = await startWithDoors(t, SETTINGS, SETTINGS, SETTINGS);
  const [first, second, third] = nodes;
  // Further symbols would change the movers.
  await t.test("MQTT and CoAP get the join reply of $PREFIX/REST, and then its events", (t) => readsWithDollar(t, nodes));
  await Promise.all([
    t.test("names without $ carry the messages of devices", (t) => keepsPlainNames(t, nodes)),
    t.test("operators read events:cluster over gRPC, MQTT and CoAP", (t) => readsEventsOfCluster(t, nodes)),
    t.test("gRPC serves rooms and messages", (t) => readsEventsOverGrpc(t, nodes)),
    t.test("GET /v1/topics returns the join reply", (t) => readsJoinReplies(t, nodes)),
    t.test("an event stream of several topics resumes its trades", (t) => resumesTrades(t, first, first, ["A", "B"], 200)),
    t.test("it also resumes at another node", (t) => resumesTrades(t, second, third, ["C", "D"], 200)),
    t.test("it resumes 100 topics of trades", (t) => resumesTrades(t, third, first, numbers(100).map((number) => `S${number}`), 2)),
  ]);
  await t.test("a CoAP observer whose node crashes gets the whole state from the next one", (t) => observesStateAfterCrash(t, nodes));
});
