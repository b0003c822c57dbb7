// The views of a book at each door of a cluster and of a site.
import assert from "node:assert/strict";
import { test } from "node:test";
import { ASKS, BIDS, PATIENT, delta, newestOf, offer, publish, read, shows, snapshot } from "../../support/js/books.mjs";
import { joinPatiently, openLine, siteKey, startEdge } from "../../support/js/edge.mjs";
import { metric, until } from "../../support/js/harness.mjs";
import { connect } from "../../support/js/phoenix.mjs";
import { ANONYMOUS, follow, getTopic, openCoap, openGrpc, openMqtt, phoenix, startWithDoors } from "../../support/js/protocols.mjs";

const SETTINGS = `${PATIENT}[books]\nlevels = 150\nmemory = "1MiB"\n${siteKey("paris", { allow: ["*"] })}`;

async function overGrpc(t, node, topic) {
  const { client, metadata } = await openGrpc(node, ANONYMOUS, "MarketService");
  let book;
  const call = client.Subscribe({ topics: [topic] }, metadata).on("error", () => {}).on("data", (response) => { book = response.book ?? book; });
  t.after(() => { call.cancel(); client.close(); });
  return () => ({ ...book, book_seq: Number(book.book_seq), bids: book.bids.map(({ price, size }) => [price, size]) });
}

/** Follows a book through several doors. Each function returns the newest view. */
async function followAtDoors(t, node, symbol) {
  const topic = `book:${symbol}@5`;
  const socket = newestOf(await joinPatiently(connect(t, node), topic));
  const stream = await follow(t, node, ANONYMOUS, topic);
  const device = await openMqtt(node, ANONYMOUS);
  t.after(() => device.connection.end(true));
  await device.connection.subscribeAsync(`$book/${symbol}@5`);
  return { socket, stream: () => stream.events.at(-1), mqtt: () => JSON.parse(device.received.at(-1).payload), grpc: await overGrpc(t, node, topic) };
}

const allShow = (doors, members) => Promise.all(Object.values(doors).map((door) => shows(door, members)));

const deep = (symbol) => ({ symbol, book: "snapshot", bids: Array.from({ length: 200 }, (_, index) => [String(200 - index), "1"]), asks: [] });

test("views in a cluster", async (t) => {
  const nodes = await startWithDoors(t, SETTINGS, SETTINGS, SETTINGS);
  const [writer, reader] = nodes;

  await t.test("a join before the first record gets the book later", async (t) => {
    const view = newestOf(await connect(t, reader).join("book:HK:5"));
    assert.deepEqual(await shows(view, { reason: "no_book" }), { symbol: "HK:5", bids: [], asks: [], status: "stale", reason: "no_book" });
    await publish(writer, snapshot("HK:5", 7));
    assert.deepEqual(await shows(view, { status: "ok", book_seq: 7, bids: BIDS, asks: ASKS }), await read(reader, "HK:5"));
  });

  await t.test("a name or a query chooses depth and step", async (t) => {
    await publish(writer, snapshot("A", 1), deep("DEEP"));
    const client = connect(t, reader);
    const grouped = await shows(newestOf(await client.join("book:A@20@1")), { status: "ok", bids: [["100", "3.5"], ["99", "4"]], asks: [["101", "0.3"]] });
    assert.deepEqual(await read(reader, "A", "?step=1"), grouped);
    for (const [name, depth] of [["book:DEEP", 20], ["book:DEEP@100", 100]]) {
      await shows(newestOf(await client.join(name)), { bids: deep("DEEP").bids.slice(0, depth) });
    }
    const whole = await read(reader, "DEEP", "?depth=5000");
    assert.deepEqual([whole.bids.length, whole.incomplete], [150, true]);
    for (const door of [phoenix("websocket"), getTopic]) assert.equal(await door(reader, ANONYMOUS, "book:A@7"), "invalid_params");
    for (const query of ["?depth=0", "?depth=5001", "?step=3"]) assert.equal((await read(reader, "A", query)).code, "invalid_params");
  });

  await t.test("each door gets live and stale views", async (t) => {
    await publish(writer, snapshot("B/C", 1));
    const { client } = await openCoap(reader, ANONYMOUS);
    t.after(() => client.close());
    const observed = await client.observe("/ps/$book/B/C@5");
    const doors = { ...await followAtDoors(t, reader, "B/C"), coap: () => JSON.parse(observed.all.at(-1).payload) };
    await allShow(doors, { status: "ok", symbol: "B/C", book_seq: 1, bids: BIDS });
    await publish(writer, { symbol: "B/C", book: "stale" });
    await allShow(doors, { status: "stale", reason: "source", bids: BIDS });
    await publish(writer, snapshot("B/C", 1), delta("B/C", 2));
    await allShow(doors, { status: "ok", book_seq: 2, bids: BIDS.with(0, ["100.40", "2"]) });
  });

  await t.test("max_rate holds live views back, but not a stale one", async (t) => {
    await publish(writer, snapshot("D", 1));
    const fast = newestOf(await connect(t, reader).join("book:D"));
    const [slow, slowest] = await Promise.all(["1s", "1m"].map((max_rate) => connect(t, reader).join("book:D", { max_rate })));
    for (const seq of [2, 3, 4, 5]) {
      await publish(writer, delta("D", seq));
      await shows(fast, { book_seq: seq });
    }
    await shows(newestOf(slow), { book_seq: 5 });
    await offer(writer, delta("D", 7));
    const began = performance.now();
    await shows(newestOf(slowest), { reason: "gap", book_seq: 5 });
    assert.ok(performance.now() - began < 30_000);
    assert.equal(slowest.of("book").filter((view) => view.status === "ok").length, 1);
  });

  await t.test("a cut line makes the views at a site stale", async (t) => {
    const line = await openLine(t, nodes, 5);
    const site = await startEdge(t, line);
    await publish(writer, snapshot("E", 1));
    const doors = await followAtDoors(t, site, "E");
    await publish(writer, snapshot("E", 2));
    await allShow(doors, { status: "ok", book_seq: 2 });
    assert.deepEqual(await read(site, "E", "?depth=5&step=0.5"), await read(reader, "E", "?depth=5&step=0.5"));
    assert.equal((await read(site, "E", "?depth=500")).code, "not_at_edge");
    line.cut();
    await allShow(doors, { status: "stale", reason: "unreachable", book_seq: 2, bids: BIDS });
    await publish(writer, delta("E", 3));
    line.mend();
    await allShow([doors.socket, doors.mqtt], { status: "ok", book_seq: 3 });
    await shows(doors.stream, { reason: "messages_missed" });
  });

  await t.test("a view ends with its last reader", async (t) => {
    const follows = (count) => until(`${count} views`, async () => (await metric(writer, "tickwire_book_views")) === count);
    await follows(0);
    const clients = [connect(t, writer), connect(t, writer)];
    for (const client of clients) await client.join("book:A");
    await follows(1);
    for (const client of clients) await client.leave("book:A");
    await follows(0);
  });

  await t.test("books beyond books.memory are refused", async () => {
    let number = 0;
    const offerMore = () => offer(writer, ...Array.from({ length: 50 }, () => deep(`M${number++}`)));
    while (!(await offerMore()).includes("books_full")) assert.ok(number < 2_000);
    assert.equal((await read(reader, "A")).status, "ok");
  });
});
