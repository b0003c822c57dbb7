// The hook `rights`: a script limits the topics of tokens, and of API keys without scopes.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { keysOf } from "../../support/js/devices.mjs";
import { EXAMPLES, eventually, push, pushExample, reload, tokenOf } from "../../support/js/harness.mjs";
import { connect } from "../../support/js/phoenix.mjs";
import {
  ANONYMOUS, DTLS, SERVER, UDP, coap, device, eventStream, getPresence, getState, grpcGetQuote, grpcSubscribe, http, levelsOf, mqttPublish, mqttSubscribe,
  mqttWill, nameOf, openMqtt, overWebSocket, patchState, phoenix, reasonOf, request, startWithDoors, user, withMqtt,
} from "../../support/js/protocols.mjs";

/** The settings of the examples, without their port. */
const EXAMPLE = readFileSync(join(EXAMPLES, "tickwire.toml"), "utf8").replace(/\[listen\]\nmqtt = .*\n/, "") + keysOf("meter", "pro-meter");

const FREE = "ticker:EURUSD";
const PAID = "ticker:XAUUSD";

const get = (pathOf) => http("GET", (topic) => pathOf(nameOf(topic)));
/** Uses a door with another topic of the same symbol. */
const at = (topicOf, door) => (node, who, topic) => door(node, who, topicOf(nameOf(topic)));

/** Whether a list names the symbol. */
const listed = (pathOf) => async (node, who, topic) => {
  const answer = await request(node, who, pathOf(nameOf(topic)));
  if (!answer.ok) return (await answer.json()).code;
  return (await answer.text()).includes(nameOf(topic)) ? "ok" : "left out";
};

async function udfQuotes(node, who, topic) {
  const { code, d } = await (await request(node, who, `/udf/quotes?symbols=${nameOf(topic)}`)).json();
  return code ?? d[0].code ?? d[0].s;
}

/** Updates leave a node in order, so the free symbol shows that the other one is not coming. */
const mqttWildcard = (node, who, topic) => withMqtt(node, who, {}, async (client) => {
  await client.connection.subscribeAsync("ticker/#");
  await client.get(levelsOf(FREE));
  if (who.isPro) await client.get(levelsOf(topic));
  await node.publish({ symbol: nameOf(PAID), bid: "1", ask: "2" });
  const seen = client.on(levelsOf(FREE)).length;
  await node.publish({ symbol: nameOf(FREE), bid: "1", ask: "2" });
  await client.get(levelsOf(FREE), seen + 1);
  return client.on(levelsOf(topic)).length > 0 ? "ok" : "left out";
});

const SOCKET = ["unauthorized", "no socket: 503"];
const API = ["forbidden", "logic_unavailable"];
const LIST = ["left out", "logic_unavailable"];
const MQTT = ["0x80", "0x88"];
const COAP = ["4.03", "5.03"];

/** Each way to read quotes, with its answers to a client without the right, and to a client that comes before the script. */
const DOORS = [
  ["WebSocket", phoenix("websocket"), ...SOCKET],
  ["WebSocket: bars", at((symbol) => `bars:${symbol}:1m`, phoenix("websocket")), ...SOCKET],
  ["WebSocket: statistics", at((symbol) => `stats:${symbol}`, phoenix("websocket")), ...SOCKET],
  ["WebSocket: trades", at((symbol) => `trades:${symbol}`, phoenix("websocket")), ...SOCKET],
  ["long polling", phoenix("longpoll"), "unauthorized", "no socket: 500"],
  ["event stream", eventStream, ...API],
  ["event stream: bars", at((symbol) => `bars:${symbol}:1m`, eventStream), ...API],
  ["event stream: statistics", at((symbol) => `stats:${symbol}`, eventStream), ...API],
  ["event stream: trades", at((symbol) => `trades:${symbol}`, eventStream), ...API],
  ["gRPC: Subscribe", grpcSubscribe, ...API],
  ["gRPC: Subscribe to bars", at((symbol) => `bars:${symbol}:1m`, grpcSubscribe), ...API],
  ["gRPC: GetQuote", grpcGetQuote, ...API],
  ["/v1/quotes/SYMBOL", get((symbol) => `/v1/quotes/${symbol}`), ...API],
  ["/v1/topics", get((symbol) => `/v1/topics/ticker:${symbol}`), ...API],
  ["/v1/quotes", listed(() => "/v1/quotes"), ...LIST],
  ["/v1/quotes?symbols", get((symbol) => `/v1/quotes?symbols=${symbol}`), ...API],
  ["/v1/symbols?query", listed(() => "/v1/symbols?query=USD"), ...LIST],
  ["/v1/symbols?names", listed((symbol) => `/v1/symbols?names=${symbol}`), ...LIST],
  ["/v1/bars", get((symbol) => `/v1/bars/${symbol}`), ...API],
  ["/v1/trades", get((symbol) => `/v1/trades/${symbol}`), ...API],
  ["/udf/symbols", get((symbol) => `/udf/symbols?symbol=${symbol}`), ...API],
  ["/udf/history", get((symbol) => `/udf/history?symbol=${symbol}&resolution=1&to=4000000000&countback=5`), ...API],
  ["/udf/adjusted", get((symbol) => `/udf/adjusted/history?symbol=${symbol}&resolution=1`), ...API],
  ["/udf/search", listed(() => "/udf/search?query=USD"), ...LIST],
  ["/udf/quotes", udfQuotes, ...API],
  ["MQTT", mqttSubscribe(), ...MQTT],
  ["MQTT: trades", at((symbol) => `$trades/${symbol}`, mqttSubscribe()), ...MQTT],
  ["MQTT: statistics", at((symbol) => `$stats/${symbol}`, mqttSubscribe()), ...MQTT],
  ["MQTT: ticker/#", mqttWildcard, "left out", "0x88"],
  ["MQTT over WebSocket", mqttSubscribe("", overWebSocket), ...MQTT],
  ["CoAP: get", coap(UDP, "GET"), ...COAP],
  ["CoAP: trades", at((symbol) => `$trades/${symbol}`, coap(UDP, "GET")), ...COAP],
  ["CoAP: observe", coap(UDP, "OBSERVE"), ...COAP],
];

const pro = (who) => ({ ...who, isPro: true });

/** Changes a plan, and waits until the script on each node has it. */
async function setPlan(nodes, who, plan) {
  assert.equal(await patchState(nodes[0], SERVER, "state:plans", { put: { [who.name]: plan } }), "ok");
  const expected = plan === "pro" ? "ok" : "forbidden";
  for (const node of nodes) await eventually(async () => (await eventStream(node, who, PAID)) === expected, { what: `the plan ${plan} at ${node.name}` });
}

test("the example plans.luau decides who reads which quotes", async (t) => {
  const nodes = await startWithDoors(t, EXAMPLE, EXAMPLE);
  const [first, second] = nodes;
  for (const symbol of [FREE, PAID].map(nameOf)) await first.publish({ symbol, bid: "1", ask: "2" }, { symbol, trade: 1, last: "1", last_size: "1" });
  const [ann, bob] = [pro(user("ann")), user("bob")];

  await t.test("before the script is there, every way tells a client with a token to try again", async () => {
    const answers = await Promise.all(DOORS.map(async ([name, door]) => [name, await door(second, ann, FREE)]));
    assert.deepEqual(answers, DOORS.map(([name, , , early]) => [name, early]));
    assert.equal((await request(second, ann, "/v1/quotes")).status, 503);
    assert.equal(await eventStream(second, device("meter"), FREE), "logic_unavailable");
  });

  await t.test("servers of the team need no script", async () => {
    const doors = [phoenix("websocket"), eventStream, grpcSubscribe, mqttSubscribe(), coap(UDP, "GET")];
    for (const door of doors) assert.equal(await door(second, SERVER, PAID), "ok");
  });

  const early = connect(t, second, "bob").join(FREE);
  await pushExample(first, "plans");
  await t.test("a socket that came too early gets in by itself", () => early);
  await setPlan(nodes, ann, "pro");
  await setPlan(nodes, device("pro-meter"), "pro");

  for (const [name, door, refusal] of DOORS) {
    await t.test(`${name} serves a paid symbol only to tokens and keys with the plan`, async () => {
      const attempts = [[ann, PAID], [bob, FREE], [bob, PAID], [pro(device("pro-meter")), PAID], [device("meter"), FREE], [device("meter"), PAID]];
      const answers = await Promise.all(attempts.map(([who, topic]) => door(second, who, topic)));
      assert.deepEqual(answers, ["ok", "ok", refusal, "ok", "ok", refusal]);
    });
  }

  await t.test("a pre-shared key of DTLS has the rights of its plan", async () => {
    const attempts = [["pro-meter", PAID], ["meter", FREE], ["meter", PAID]];
    assert.deepEqual(await Promise.all(attempts.map(([name, topic]) => coap(DTLS, "GET")(second, device(name), topic))), ["ok", "ok", "4.03"]);
  });

  await t.test("lists of all symbols need the right to all tickers", async () => {
    for (const topic of ["top:movers", "top:active"]) {
      for (const [door, refusal] of [[phoenix("websocket"), "unauthorized"], [eventStream, "forbidden"], [grpcSubscribe, "forbidden"]]) {
        assert.deepEqual([await door(second, ann, topic), await door(second, bob, topic)], ["ok", refusal]);
      }
    }
  });

  await t.test("a client without a token reads no quotes", async () => {
    // The wildcard would wait for the free symbol.
    const doors = DOORS.filter(([, door]) => door !== mqttWildcard);
    const answers = await Promise.all(doors.map(async ([name, door]) => [name, await door(second, ANONYMOUS, FREE)]));
    assert.deepEqual(answers.filter(([, answer]) => answer === "ok"), []);
  });

  await t.test("a plan gives no more than the token allows", async () => {
    const narrow = user("ann", { allow: [FREE] });
    assert.deepEqual([await eventStream(second, narrow, FREE), await eventStream(second, narrow, PAID)], ["ok", "forbidden"]);
  });

  await t.test("a plan opens neither the topics of other users nor the list of plans", async () => {
    const join = (topic) => phoenix("websocket")(second, ann, topic);
    assert.deepEqual([await join("user:ann"), await join("user:bob"), await join("state:plans")], ["ok", "unauthorized", "unauthorized"]);
  });

  await t.test("an open socket gets the rights of a new plan with its next token", async (t) => {
    const client = connect(t, second, "cat", { retryMs: 60_000 });
    const free = await client.join(FREE);
    const renew = (jti) => client.push(FREE, "access_token", { access_token: tokenOf("cat", { jti }) });
    await setPlan(nodes, user("cat"), "pro");
    assert.equal(await reasonOf(client.join(PAID)), "unauthorized");
    await renew("more");
    const paid = await client.join(PAID);
    await setPlan(nodes, user("cat"), "free");
    await renew("less");
    await eventually(() => paid.closes === 1, { what: "the end of the paid channel" });
    assert.deepEqual([free.closes, free.errors], [0, 0]);
  });

  await t.test("an MQTT session that continues after the end of its plan loses the paid symbol", async (t) => {
    const dan = user("dan");
    const options = { id: "display", clean: false, properties: { sessionExpiryInterval: 600 } };
    await setPlan(nodes, dan, "pro");
    const before = await openMqtt(first, dan, options);
    await before.connection.subscribeAsync([PAID, FREE].map(levelsOf));
    await before.close();
    await setPlan(nodes, dan, "free");
    const after = await openMqtt(second, dan, options);
    t.after(() => after.close());
    const isMarker = ({ payload }) => JSON.parse(payload).bid === "1.5";
    await eventually(async () => {
      for (const topic of [PAID, FREE]) await second.publish({ symbol: nameOf(topic), bid: "1.5", ask: "2" });
      return after.on(levelsOf(FREE)).filter(isMarker).length > 1;
    }, { what: "quotes of the free symbol" });
    assert.deepEqual(after.on(levelsOf(PAID)), []);
  });
});

const ALL_KINDS = `${keysOf("meter")}
[auth]
logic = "claims"

${[["ticker:*", "ticker"], ["room:*", "room", 'broadcast = ["shout"]\npresence = true'], ["state:*", "state"], ["doc:*", "doc"], ["*", "topic"]]
  .map(([pattern, kind, rest = ""]) => `[[channel]]\npattern = "${pattern}"\nkind = "${kind}"\njoin = "token"\n${rest}\n`).join("\n")}`;

const CLAIMS = `return { rights = function(client)
  if client.user == "meter" then return { "hall:" .. client.kind .. "/" .. client.address } end
  local topics = {}
  for _, topic in client.claims.desk.topics do table.insert(topics, topic) end
  return topics
end }`;

test("a script can take the rights from the claims of a token", async (t) => {
  const [node] = await startWithDoors(t, ALL_KINDS);
  const version = await push(node, "claims", CLAIMS);
  const ann = (...topics) => user("ann", { desk: { topics } });

  await t.test("the list applies to every kind of topic, also to the client's own ones", async () => {
    const change = { put: { a: 1 } };
    const doors = [
      ["room:1", phoenix("websocket", "shout"), "unauthorized"],
      ["room:1", getPresence, "forbidden"],
      ["room:1", mqttPublish(), "0x87"],
      ["room:1", coap(UDP, "POST"), "4.03"],
      ["state:1", phoenix("websocket", "change"), "unauthorized"],
      ["state:1", getState, "forbidden"],
      ["doc:1", phoenix("websocket"), "unauthorized"],
      ["hall:1", mqttSubscribe(), "0x80"],
      ["hall:1", mqttPublish({ retain: true }), "0x87"],
      ["hall:1", mqttWill, "0x87"],
      ["user:ann", phoenix("websocket"), "unauthorized"],
      ["user:ann", eventStream, "forbidden"],
      ["user:ann", mqttSubscribe(), "0x80"],
      ["device:ann/heat", mqttSubscribe(), "0x80"],
      ["device:ann/heat", mqttPublish(), "0x87"],
      ["device:ann/heat", coap(UDP, "POST"), "4.03"],
    ];
    const attempt = async ([topic, door]) => [topic, await door(node, ann(topic), topic, change), await door(node, ann(FREE), topic, change)];
    const answers = await Promise.all(doors.map(attempt));
    assert.deepEqual(answers, doors.map(([topic, , refusal]) => [topic, "ok", refusal]));
  });

  await t.test("a wildcard of MQTT selects only the listed topics", async (t) => {
    const sender = await openMqtt(node, ann("*"));
    const reader = await openMqtt(node, ann("device:ann/open", "yard:open"));
    t.after(() => Promise.all([sender.close(), reader.close()]));
    await sender.publish({ topic: "yard/kept", payload: "1", qos: 1, retain: true });
    await reader.connection.subscribeAsync(["device/ann/#", "yard/#"], { qos: 1 });
    for (const topic of ["device/ann/closed", "yard/closed", "device/ann/open", "yard/open"]) await sender.publish({ topic, payload: "1", qos: 1 });
    await reader.get("yard/open");
    assert.deepEqual(reader.received.map(({ topic }) => topic), ["device/ann/open", "yard/open"]);
  });

  await t.test("the script sees the kind and the address of a client", async () => {
    for (const door of [phoenix("websocket"), eventStream, mqttSubscribe()]) assert.equal(await door(node, device("meter"), "hall:key/127.0.0.1"), "ok");
  });

  await t.test("an empty list allows nothing", async () => {
    assert.equal(await eventStream(node, ann(), FREE), "forbidden");
  });

  await t.test("a token for which the script fails is refused, and the log names the line", async () => {
    const doors = [phoenix("websocket"), phoenix("longpoll"), eventStream, grpcSubscribe, mqttSubscribe(), coap(UDP, "GET")];
    const answers = await Promise.all(doors.map((door, index) => door(node, user(`user-${index}`), FREE)));
    assert.deepEqual(answers, ["no socket: 403", "no socket: 403", "logic_failed", "logic_failed", "0x87", "4.01"]);
    await eventually(() => node.log.includes(`claims@${version}:4`), { what: "the place of the error", detail: () => node.log });
  });

  await t.test("a socket keeps its rights if the script fails for its new token", async (t) => {
    const client = connect(t, node, "ann", { params: { token: ann("ticker:*").secret } });
    await client.join(FREE);
    assert.equal(await reasonOf(client.push(FREE, "access_token", { access_token: tokenOf("ann") })), "logic_failed");
    await client.join(PAID);
  });

  await t.test("a reload can remove the script from the settings, and add it again", async () => {
    await reload(node, 'logic = "claims"', "# no script");
    assert.equal(await eventStream(node, ann(), FREE), "ok");
    await reload(node, "# no script", 'logic = "claims"');
    assert.equal(await eventStream(node, ann(), FREE), "forbidden");
  });
});
