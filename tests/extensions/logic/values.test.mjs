// Values stay what they are on their way into and out of a script: in `logic test`, and on three nodes.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { EXAMPLES, fileWith, logic, metric, push, pushExample, startNodes, tickwire, tokenOf, until } from "../../support/js/harness.mjs";
import { MqttJs } from "../../support/js/mqtt.mjs";
import { ask, connect, enter } from "../../support/js/phoenix.mjs";
import { SERVER, request } from "../../support/js/protocols.mjs";

const FLOAT = 'large_numbers = "float",';
const BYTES = 'payloads = "bytes",';

const guard = (body, { start = "", settings = "" } = {}) => `${start} return { ${settings} message = function(client, topic, event, payload) ${body} end }`;
const shout = (payload) => `{"message": [{"user": "ann"}, "room:1", "shout", ${payload}]}`;
const accepted = (json) => `{"answer":[true,${json}],"effects":[]}`;
const drawing = (length) => ({ points: Array.from({ length }, (_, index) => ({ x: index % 1000, y: index % 7 })) });

/** The lines that `logic test` prints. They stay text, because JavaScript would round large numbers. */
async function resultsOf(source, calls, limits = ["--call-time", "1s"]) {
  const args = ["logic", "test", fileWith("s.luau", source), "--calls", fileWith("calls.ndjson", calls.join("\n")), ...limits];
  const { stdout, stderr } = await tickwire(args, { maxBuffer: 64 << 20 });
  assert.notEqual(stdout, "", stderr);
  return stdout.trim().split("\n");
}

test("a drawing is converted outside of the script's time, as an argument, a record, an effect and a result", async () => {
  const json = JSON.stringify(drawing(5_000));
  const source = guard('broadcast(topic, event, state.get("s", "k")) return true, payload', { settings: 'states = {"s"},' });
  const [result] = await resultsOf(source, [`{"state.put": ["s", "k", ${json}]}`, shout(json)], ["--call-time", "20ms"]);
  assert.ok(result === `{"answer":[true,${json}],"effects":[{"broadcast":["room:1","shout",${json}]}]}`, result.slice(0, 200));
});

test("arguments are the script's memory only if it keeps them, and have a limit too", async () => {
  const limits = ["--call-time", "1s", "--memory", "1MiB"];
  const large = shout(JSON.stringify(drawing(15_000)));
  const counter = guard("calls += 1 return true, {calls, #payload.points}", { start: "local calls = 0" });
  assert.deepEqual(await resultsOf(counter, [large, large], limits), [accepted("[1,15000]"), accepted("[2,15000]")]);
  for (const body of ["kept = payload", "string.rep(event, 3e5)"]) {
    assert.match((await resultsOf(guard(`${body} return true`, { start: "local kept" }), [large], limits))[0], /the script needs more than 1024 KiB/);
  }
  const [tooLarge, next] = await resultsOf(guard("return true, 1"), [shout(`[${"[],".repeat(200_000)}1]`), shout("{}")], limits);
  assert.match(tooLarge, /the values of the call need too much memory/);
  assert.equal(next, accepted("1"));
});

test("conversions do not give a script endless time", async () => {
  for (const body of ["local t = {1} for _ = 1, 60 do t = {t, t} end return true, t", "while true do pcall(send, 'ann', {print}) end"]) {
    assert.match((await resultsOf(guard(body), [shout("{}")], ["--call-time", "1ms"]))[0], /logic\.call_time/, body);
  }
});

test("an empty list stays a list: from the start, from an earlier call, frozen and cloned", async () => {
  const start = 'local lists = {json.array(), json.decode("[]"), json.array(table.freeze({})), setmetatable(json.array(), {}), table.clone(json.array()), {}}';
  const source = guard("table.clear(payload) table.insert(lists, payload) return true, lists", { start });
  assert.equal((await resultsOf(source, [shout("[1]"), shout("{}")]))[1], accepted("[[],[],[],[],[],{},[],{}]"));
});

test("numbers keep their text as a whole payload, and in json.array", async () => {
  assert.deepEqual(await resultsOf(guard("return true, payload"), [shout("21.50")]), [accepted("21.50")]);
  assert.deepEqual(await resultsOf(guard("return true, json.array(payload)"), [shout("[1.10]")]), [accepted("[1.10]")]);
});

test("print takes every value", async () => {
  const lines = {
    "0/0, 1/0, -1/0, nil, print, decimal('1.10'), 'a'": "nan inf -inf null function 1.10 a",
    "{x = 0/0}, {1, a = 2}, {[5] = true}": '{"x":nan} {1:1,"a":2} {5:true}',
    "table.unpack(table.create(20, 1))": Array(20).fill(1).join(" "),
    "table.create(100, string.rep('x', 1e5))": '["'.padEnd(4_096, "x"),
    itself: "[".repeat(128),
  };
  const body = `local itself = {} itself[1] = itself ${Object.keys(lines).map((values) => `print(${values})`).join(" ")} return true`;
  const [result] = await resultsOf(guard(body), [shout("{}")]);
  assert.deepEqual(JSON.parse(result), { answer: [true], effects: Object.values(lines).map((line) => ({ log: [line] })) });
});

test("large numbers can be floats, and still leave with their digits", async () => {
  const body = 'return true, {type(payload.x) == "number" and payload.x > 1000, payload.x, json.encode(payload.x)}';
  for (const x of ["9007199254740993", "123456789012345678901234567890"]) {
    assert.deepEqual(await resultsOf(guard(body, { settings: FLOAT }), [shout(`{"x": ${x}}`)]), [accepted(`[true,${x},"${x}"]`)]);
    assert.deepEqual(await resultsOf(guard(body), [shout(`{"x": ${x}}`)]), [accepted(`[false,${x},"${x}"]`)]);
  }
});

test("two ids with the same float are not mixed up", async () => {
  const ids = "[1234567890123456789,1234567890123456788]";
  const after = async (change) => (await resultsOf(guard(`${change} return true, payload`, { settings: FLOAT }), [shout(ids)]))[0];
  assert.equal(await after(""), accepted(ids));
  assert.match(await after("table.remove(payload, 1)"), /stands for several numbers/);
});

test("a script for bytes fails where JSON would change them", async () => {
  const calls = [shout('{"base64": "/wA="}')];
  const settings = `${BYTES} states = {"s"},`;
  assert.deepEqual(await resultsOf(guard("return true, payload:reverse()", { settings }), calls), [accepted('{"base64":"AP8="}')]);
  for (const effect of ['send("ann", payload)', "broadcast(topic, event, {payload})", 'state.put("s", payload, 1)']) {
    assert.match((await resultsOf(guard(`${effect} return true`, { settings }), calls))[0], /not UTF-8/, effect);
  }
});

test("logic test gives a script the first of two equal keys, and binary payloads, as a node does", async () => {
  assert.deepEqual(await resultsOf(guard("return true, payload.a"), [shout('{"a": 1, "a": 2}')]), [accepted("1")]);
  assert.deepEqual(await resultsOf(guard("return true, {payload:byte(1, 2)}"), [shout('{"base64": "/wA="}')]), [accepted("[255,0]")]);
});

/** Connects a device. `bytes` gets the payloads of its messages in hex. */
async function device(t, node, name, topics = []) {
  const client = await MqttJs.open(`mqtt://127.0.0.1:${node.mqtt}`, name, topics, { username: "x", password: tokenOf(name), clean: true, reconnectPeriod: 0 });
  t.after(() => client.connection.end(true));
  const bytes = [];
  client.connection.on("message", (_, payload) => bytes.push(payload.toString("hex")));
  return { bytes, send: (topic, hex) => client.publish({ topic, payload: Buffer.from(hex, "hex"), qos: 1 }) };
}

test("on three nodes with the channels of the examples", async (t) => {
  const example = readFileSync(join(EXAMPLES, "tickwire.toml"), "utf8");
  const settings = `[topics]\nbuilt_in = ["market", "devices"]\n[logic]\ncall_time = "20ms"\ncpu = 2.0\nwait = "30s"\n${example.slice(example.indexOf("[[channel]]"))}`;
  const nodes = await startNodes(t, 3, settings, { mqtt: true });
  const [n1, n2, n3] = nodes;

  await t.test("a guard that returns true lets a drawing of 5,000 points pass", async (t) => {
    await push(n1, "words", guard("return true"));
    const ann = connect(t, n2, "ann");
    await enter(ann, "room:1");
    const room = await enter(connect(t, n3, "bob"), "room:1");
    // In a room without history, a member misses the messages of a node that has not yet learnt of the join.
    await until("the join at n2", () => n2.broadcast("room:1", "hello", {}).then(() => room.of("hello").length > 0), nodes);
    assert.deepEqual(await ask(ann, "room:1", "shout", drawing(5_000)), { reply: {} });
    await until("the drawing", () => room.of("shout").length > 0, nodes);
    assert.deepEqual(room.of("shout"), [drawing(5_000)]);
  });

  await t.test("a limit holds for a large number, and a push without the setting warns", async (t) => {
    const body = 'return not (type(payload.x) == "number" and payload.x > 1000), "too_much"';
    assert.match((await logic(n1, "push", fileWith("words.luau", guard(body)))).stderr, /large_numbers = "float"/);
    await push(n1, "words", guard(body, { settings: FLOAT }));
    const ann = connect(t, n2, "ann");
    await enter(ann, "room:1");
    assert.deepEqual(await ask(ann, "room:1", "shout", { x: 2 ** 60 }), { reason: "too_much" });
  });

  // 12, 1 and a space, "", null, and bytes that are not text.
  const PAYLOADS = ["3132", "3120", "2222", "6e756c6c", "ff00"];

  await t.test("the hook device gets bytes that are valid JSON as bytes", async (t) => {
    await push(n1, "mirror", `return { ${BYTES} devices = {"meter"}, device = function(_, _, payload) command("valve", buffer.fromstring(payload)) end }`);
    const valve = await device(t, n2, "valve", ["device/valve/commands/#"]);
    const meter = await device(t, n3, "meter");
    for (const hex of PAYLOADS) await meter.send("device/meter/raw", hex);
    await until("all commands", () => valve.bytes.length >= PAYLOADS.length, nodes);
    assert.deepEqual(valve.bytes, PAYLOADS);
  });

  await t.test("so does the guard of a room", async (t) => {
    await push(n1, "words", guard('return true, payload .. "\\255"', { settings: BYTES }));
    const member = await device(t, n2, "member", ["room/2"]);
    const sender = await device(t, n3, "sender");
    for (const hex of PAYLOADS) await sender.send("room/2", hex);
    await until("all messages", () => member.bytes.length >= PAYLOADS.length, nodes);
    assert.deepEqual(member.bytes, PAYLOADS.map((hex) => `${hex}ff`));
  });

  await t.test("alerts.luau reaches present and absent users, also with + or # in their names", async (t) => {
    const users = { A: "ann+x@example.com", B: "bob", C: "cy+x@example.com", D: "dee#7" };
    const put = Object.fromEntries(Object.entries(users).map(([symbol, user]) => [symbol, { above: "2", below: "1", user }]));
    assert.ok((await request(n1, SERVER, "/v1/state/alerts", { method: "PATCH", body: JSON.stringify({ put }) })).ok);
    await pushExample(n1, "alerts");
    const inboxOf = (user) => connect(t, n2, user).join(`user:${user}`);
    const present = await inboxOf(users.A);
    const overMqtt = await device(t, n3, users.A, ["user/+"]);
    await n3.publish(...Object.keys(users).map((symbol) => ({ symbol, bid: "3", ask: "4" })));
    const effects = async (labels) => (await Promise.all(nodes.map((node) => metric(node, "tickwire_logic_effects_total", { script: "alerts", ...labels }))))
      .reduce((sum, count) => sum + count);
    await until("a change and a message for each user", async () => (await effects()) === 8, nodes);
    assert.equal(await effects({ outcome: "applied" }), 8);
    for (const [symbol, user] of Object.entries(users)) {
      const inbox = user === users.A ? present : await inboxOf(user);
      await until(`the alert of ${user}`, () => inbox.of("message").length > 0, nodes);
      assert.deepEqual(inbox.of("message"), [{ from: null, payload: { symbol, bid: "3" } }]);
    }
    const alert = { from: null, payload: { symbol: "A", bid: "3" } };
    await until("the alert over MQTT", () => overMqtt.bytes.length > 0, nodes);
    assert.deepEqual(overMqtt.bytes.map((hex) => JSON.parse(Buffer.from(hex, "hex"))), [alert]);
  });
});
