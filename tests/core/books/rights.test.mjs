// Books have a right of their own.
import assert from "node:assert/strict";
import { test } from "node:test";
import { PATIENT, delta, publish, shows, snapshot } from "../../support/js/books.mjs";
import { PUBLIC_KEY, finalCode, openLine, signedToken, siteKey, startEdge } from "../../support/js/edge.mjs";
import { GENEROUS, channel, push, reload, startNode, tokenOf, until } from "../../support/js/harness.mjs";
import { connect } from "../../support/js/phoenix.mjs";
import {
  ANONYMOUS, UDP, coap, eventStream, getTopic, grpcSubscribe, http, mqttSubscribe, openMqtt, phoenix, request, startWithDoors, user,
} from "../../support/js/protocols.mjs";

const socket = phoenix("websocket");
const getBook = http("GET", (topic) => `/v1/books/${topic.slice("book:".length).replace("@", "?depth=")}`);
const observe = (node, who, topic) => coap(UDP, "OBSERVE")(node, who, `$${topic}`);

/** Each door with its refusal of a token. */
const DOORS = [
  [socket, "unauthorized"], [mqttSubscribe("$"), "0x80"], ...[getBook, getTopic, eventStream, grpcSubscribe].map((door) => [door, "forbidden"]),
];

test("the right to a book", async (t) => {
  const settings = `[books]\njoin = "token"\n${channel("ticker:L", "ticker", 'join = "token"')}${siteKey("paris", { allow: ["ticker:*", "book:A"] })}`;
  const nodes = await startWithDoors(t, settings, settings, settings);
  const [node] = nodes;
  const site = await startEdge(t, await openLine(t, [node], 1), { settings: PUBLIC_KEY });

  await t.test("a token must cover the ticker and the book", async () => {
    for (const [door, refusal] of [...DOORS, [observe, "4.03"]]) {
      const codeWith = (...allow) => finalCode(door, node, user("ann", { allow }), "book:L@5");
      assert.deepEqual([await codeWith("ticker:L", "book:L"), await codeWith("ticker:*", "book:B"), await codeWith("book:*")], ["ok", refusal, refusal]);
    }
    const answer = await request(node, user("ann", { allow: ["book:*"] }), "/v1/books/L");
    assert.match((await answer.json()).detail, /ticker:L/);
  });

  await t.test("a renewed token without the book closes only that topic", async (t) => {
    const client = connect(t, node, "ann");
    const [kept, lost] = await Promise.all(["book:A@5", "book:B@5"].map((name) => client.join(name)));
    await client.push("book:A@5", "access_token", { access_token: tokenOf("ann", { allow: ["ticker:*", "book:A"] }) });
    await until("the topic is closed", () => lost.closes + lost.errors > 0);
    assert.equal(kept.closes + kept.errors, 0);
  });

  await t.test("the key of a site must cover the book", async () => {
    const ann = { secret: signedToken("ann", { allow: ["*"] }) };
    for (const [door, refusal] of DOORS) {
      assert.deepEqual([await finalCode(door, site, ann, "book:A@5"), await finalCode(door, site, ann, "book:B@5")], ["ok", refusal]);
    }
  });

  await t.test("books.join of the core applies at its sites, also after a reload", async () => {
    for (const place of [node, site]) {
      for (const door of [socket, getBook]) assert.equal(await door(place, ANONYMOUS, "book:A"), "unauthorized");
      assert.equal(await finalCode(socket, place, ANONYMOUS, "ticker:A"), "ok");
    }
    await reload(node, 'join = "token"', 'join = "anyone"');
    for (const place of [node, site]) await until("anyone may join", async () => (await socket(place, ANONYMOUS, "book:A")) === "ok");
  });
});

test("the answer of the hook `rights` must cover the book", async (t) => {
  const node = await startNode(t, `${GENEROUS}[auth]\nlogic = "plans"\nanonymous.read = false\n`, { mqtt: true });
  await push(node, "plans", 'return { rights = function() return { "ticker:*", "book:A" } end }');
  for (const [door, refusal] of DOORS) {
    assert.deepEqual([await finalCode(door, node, user("ann"), "book:A@5"), await finalCode(door, node, user("ann"), "book:B@5")], ["ok", refusal]);
  }
});

test("the rule for all topics of devices leaves the prefix to books", async (t) => {
  const node = await startNode(t, `${PATIENT}${siteKey("paris", { allow: ["*"] })}`, { mqtt: true });
  const site = await startEdge(t, await openLine(t, [node], 1));
  const views = await connect(t, node, "ann").join("book:42");
  for (const place of [node, site]) {
    await publish(node, snapshot("42", 1));
    const device = await openMqtt(place, ANONYMOUS);
    t.after(() => device.connection.end(true));
    await device.connection.subscribeAsync("$book/42");
    const view = () => JSON.parse(device.received.at(-1).payload);
    await shows(view, { book_seq: 1 });
    await publish(node, delta("42", 2));
    await shows(view, { book_seq: 2 });
    assert.equal(await finalCode(getBook, place, ANONYMOUS, "book:42"), "ok");
  }
  assert.equal(views.first.symbol, "42");
});
