// The hooks `join`, `message` and `leave`, and the states that scripts trust.
import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { isDeepStrictEqual } from "node:util";
import { WebSocket } from "ws";
import { keysOf } from "../../support/js/devices.mjs";
import { EXAMPLES, channel, eventually, fileWith, logic, push, pushExample, reload, tokenOf } from "../../support/js/harness.mjs";
import { connect } from "../../support/js/phoenix.mjs";
import {
  ANONYMOUS, SERVER, UDP, broadcast, coap, device, eventStream, follow, getState, getTopic, grpcChangeState, grpcSubscribe, mqttPublish, mqttSubscribe,
  mqttWill, openCoap, openMqtt, patchState, phoenix, reasonOf, recordsOf, startWithDoors, user,
} from "../../support/js/protocols.mjs";

/** The settings of the examples, without their port. */
const EXAMPLE = readFileSync(join(EXAMPLES, "tickwire.toml"), "utf8").replace(/\[listen\]\nmqtt = .*\n/, "");

/** A hook for scripts that need none. */
const TIMER = 'every = "1h", timer = function() end';
const numbers = (count) => Array.from({ length: count }, (_, number) => number);

/** Waits until `read` returns the expected value. */
async function becomes(read, expected) {
  let last;
  await eventually(async () => isDeepStrictEqual((last = await read()), expected), { what: JSON.stringify(expected), detail: () => JSON.stringify(last) });
}

/** Joins a room without a library, which would round large numbers. `texts` gets all messages. */
async function joinAsText(t, node, name, topic) {
  const socket = new WebSocket(node.socket(`/socket/websocket?vsn=2.0.0&token=${tokenOf(name)}`));
  t.after(() => socket.terminate());
  const texts = [];
  socket.on("message", (data) => texts.push(String(data)));
  await once(socket, "open");
  const send = (event, json) => socket.send(`["1","1","${topic}","${event}",${json}]`);
  send("phx_join", "{}");
  await eventually(() => texts[0]?.includes('"ok"'), { what: "the reply to the join", detail: () => texts });
  return { texts, send };
}

test("the examples words.luau and scores.luau guard rooms on three nodes", async (t) => {
  // With a history, a member gets all messages after its join, also those of other nodes.
  const settings = EXAMPLE.replace('logic = "words"', 'logic = "words"\nhistory = 1');
  const nodes = await startWithDoors(t, settings, settings, settings);
  const [first, second, third] = nodes;
  await Promise.all(["plans", "words", "scores"].map((name, index) => pushExample(nodes[index], name)));

  await t.test("members on all nodes get the masked text, and nothing that was refused", async (t) => {
    const readers = await Promise.all(nodes.map((node) => connect(t, node, "bob").join("room:masks")));
    const ann = connect(t, first, "ann");
    await ann.join("room:masks");
    const shout = (payload) => reasonOf(ann.push("room:masks", "shout", payload));
    assert.equal(await shout({ body: "x".repeat(281) }), "too_long");
    assert.equal(await shout({ text: "spam" }), "no_body");
    assert.equal(await reasonOf(ann.push("room:masks", "whisper", { body: "spam" })), "unhandled event");
    assert.equal(await shout({ body: "Spam, no scampi: größer", tags: [], more: {}, none: null }), "ok");
    const masked = { event: "shout", payload: { body: "***, no scampi: größer", tags: [], more: {}, none: null } };
    for (const reader of readers) await becomes(() => reader.messages, [masked]);
    const late = await connect(t, third, "cat").join("room:masks");
    assert.deepEqual(late.first.history.map(({ payload }) => payload), [masked.payload]);
  });

  await t.test("the messages of devices are masked too", async (t) => {
    const reader = await connect(t, third, "bob").join("room:devices");
    assert.equal(await mqttPublish()(first, user("ann"), "room:devices", { body: "MQTT spam" }), "ok");
    assert.equal(await coap(UDP, "POST")(second, user("ann"), "room:devices", { body: "CoAP scam" }), "ok");
    await becomes(() => reader.of("shout"), [{ body: "MQTT ***" }, { body: "CoAP ***" }]);
  });

  await t.test("the messages of each sender keep their order, also between refused ones", async (t) => {
    const reader = await connect(t, third, "bob").join("room:order");
    const socket = connect(t, first, "ann");
    await socket.join("room:order");
    const mqtt = await openMqtt(second, user("cat"));
    t.after(() => mqtt.close());
    const isRefused = (number) => number % 5 === 2;
    const payloadOf = (from, number) => ({ from, number, body: isRefused(number) ? null : "spam" });
    const publish = (number) => mqtt.publish({ topic: "room/order", payload: JSON.stringify(payloadOf("MQTT", number)), qos: 1 });
    const senders = {
      MQTT: (number) => publish(number).then(() => "ok", ({ code }) => (code === 0x87 ? "no_body" : code)),
      socket: (number) => reasonOf(socket.push("room:order", "shout", payloadOf("socket", number))),
    };
    await Promise.all(Object.entries(senders).map(async ([sender, send]) => {
      const answers = await Promise.all(numbers(50).map(send));
      assert.deepEqual(answers, numbers(50).map((number) => (isRefused(number) ? "no_body" : "ok")));
      const accepted = numbers(50).filter((number) => !isRefused(number));
      await becomes(() => reader.of("shout").filter(({ from }) => from === sender).map(({ number }) => number), accepted);
    }));
  });

  await t.test("the last messages of a client that leaves at once still arrive", async (t) => {
    const reader = await connect(t, third, "bob").join("room:last");
    const { send } = await joinAsText(t, first, "ann", "room:last");
    for (const number of numbers(10)) send("shout", JSON.stringify({ number, body: "bye" }));
    send("phx_leave", "{}");
    await becomes(() => reader.of("shout").map(({ number }) => number), numbers(10));
  });

  await t.test("numbers that the script does not change keep their text", async (t) => {
    const reader = await joinAsText(t, second, "bob", "room:ids");
    const sender = await joinAsText(t, first, "ann", "room:ids");
    sender.send("shout", '{"id":9007199254740993123,"body":"spam","order":{"ids":[1234567890123456789],"price":1.10}}');
    const text = await eventually(() => reader.texts.find((it) => it.includes('"shout"')), { what: "the message" });
    for (const part of ['"id":9007199254740993123', '"body":"***"', '"order":{"ids":[1234567890123456789],"price":1.10}']) assert.ok(text.includes(part), text);
  });

  await t.test("the best score wins when two nodes raise it at once", async (t) => {
    const board = await connect(t, third, "bob").join("state:scores");
    const players = [first, second].map((node) => connect(t, node, "ann"));
    await Promise.all(players.map((player) => player.join("room:game")));
    for (const round of numbers(10)) {
      const points = players.map((_, index) => 10 * round + 1 + ((round + index) % 2));
      const replies = await Promise.all(players.map((player, index) => player.push("room:game", "score", { points: points[index] })));
      assert.deepEqual(replies, points.map((it) => ({ points: it })));
      await becomes(() => board.of("change").at(-1)?.put.ann, Math.max(...points));
    }
    await players[0].push("room:game", "score", { points: 5 });
    await players[0].push("room:game", "score", { points: 1_000 });
    await becomes(() => board.of("change").at(-1).put.ann, 1_000);
    const seen = board.of("change").map(({ put }) => put.ann);
    assert.deepEqual(seen, seen.toSorted((a, b) => a - b));
  });

  await t.test("no way lets a client change the scores or the plans", async () => {
    const sockets = [phoenix("websocket", "change"), phoenix("longpoll", "change")];
    const doors = [...sockets, patchState, grpcChangeState, broadcast, mqttPublish(), mqttWill, coap(UDP, "POST")];
    await patchState(first, SERVER, "state:plans", { put: { ann: "pro" } });
    await eventually(async () => (await eventStream(second, user("ann"), "ticker:XAUUSD")) === "ok", { what: "the rights to all topics" });
    for (const name of ["scores", "plans"]) {
      const attempts = doors.flatMap((door) => [user("ann"), ANONYMOUS].map((who) => door(second, who, `state:${name}`, { put: { eve: "pro" } })));
      const answers = await Promise.all(attempts);
      assert.ok(!answers.includes("ok"), answers.join());
      assert.equal((await recordsOf(second, name)).eve, undefined);
    }
  });

  await t.test("no way lets a client read the plans", async () => {
    const doors = [phoenix("websocket"), phoenix("longpoll"), eventStream, getState, grpcSubscribe, mqttSubscribe(), coap(UDP, "GET")];
    const answers = await Promise.all(doors.flatMap((door) => [user("ann"), ANONYMOUS].map((who) => door(second, who, "state:plans"))));
    assert.ok(!answers.includes("ok"), answers.join());
  });

  // The scripts on the other nodes would trust the change, and so would this node after the next reload.
  await t.test("a reload does not let clients change a state that a script uses", async () => {
    await reload(second, 'pattern = "state:scores"\nkind = "state"\nwrite = "nobody"', 'pattern = "state:scores"\nkind = "state"\nwrite = "token"');
    assert.notEqual(await phoenix("websocket", "change")(second, user("eve"), "state:scores", { put: { eve: 1_000_000 } }), "ok");
  });

  await t.test("a reload that opens publishing does not let clients change such a state", async () => {
    await reload(third, "[auth]\n", '[auth]\npublish = "open"\n');
    for (const door of [patchState, grpcChangeState]) assert.notEqual(await door(third, ANONYMOUS, "state:plans", { put: { eve: "pro" } }), "ok");
  });

  await t.test("a reload does not let clients read a private state", async () => {
    await reload(first, 'pattern = "state:plans"\nkind = "state"\njoin = "nobody"', 'pattern = "state:plans"\nkind = "state"\njoin = "anyone"');
    assert.notEqual(await getState(first, ANONYMOUS, "state:plans"), "ok");
  });
});

const DESK = `return {
  join = function(client, topic, params)
    if params.code == "wrong" then return false, "wrong_code" end
    broadcast("room:log", "join", { user = client.user, topic = topic })
    return true, { seat = params.seat, kind = client.kind, address = client.address }
  end,
  message = function(client, topic, event, payload)
    if event == "ask" then return true, { answer = payload.question.number + 1 } end
    if event == "change" then return true, { put = { [client.user] = payload.put.mine } } end
    if event == "presence_update" then return true, { mood = "checked" } end
    return true
  end,
  leave = function(client, topic)
    broadcast("room:log", "leave", { user = client.user, topic = topic })
  end,
}`;

const ROOM = ['broadcast = ["shout"]', 'echo = ["ask", "ping"]'];
const DESKS = [
  keysOf("meter"),
  channel("room:desk-*", "room", ...ROOM, "presence = true", 'logic = "desk"'),
  channel("state:desk-*", "state", 'logic = "desk"'),
  channel("room:later", "room", ...ROOM, "history = 1", "# no guard"),
  channel("room:plain", "room", ...ROOM, 'logic = "plain"'),
  channel("room:kept", "room", ...ROOM, "# guarded soon"),
  channel("room:*", "room"),
  channel("state:open", "state"),
  channel("state:lent", "state", "# open for now"),
  channel("state:shown", "state", 'write = "nobody"'),
  channel("*", "topic"),
].join("\n");

const ONLY_ANN = 'return { join = function(client) return client.user == "ann", if client.user == "ann" then nil else "not_you" end }';

test("a script decides on joins and messages", async (t) => {
  const [node] = await startWithDoors(t, DESKS);
  const version = await push(node, "desk", DESK);
  const log = await follow(t, node, SERVER, "room:log");
  const logOf = (topic) => log.events.filter(({ payload }) => payload?.topic === topic).map(({ event, payload }) => `${event} ${payload.user}`);

  await t.test("the reply to a join has the script's value as `logic`", async (t) => {
    const client = connect(t, node, "ann");
    const extra = { seat: 7, kind: "token", address: "127.0.0.1" };
    assert.deepEqual((await client.join("room:desk-1", { seat: 7 })).first.logic, extra);
    const { first } = await client.join("state:desk-1", { seat: 7 });
    assert.deepEqual([first.logic, first.state], [extra, {}]);
    assert.deepEqual((await connect(t, node).join("room:desk-1")).first.logic, { kind: "anonymous", address: "127.0.0.1" });
  });

  await t.test("the reply to an echo is the payload that the script returns, or else the client's", async (t) => {
    const client = connect(t, node, "ann");
    await client.join("room:desk-2");
    assert.deepEqual(await client.push("room:desk-2", "ask", { question: { number: 41 } }), { answer: 42 });
    assert.deepEqual(await client.push("room:desk-2", "ping", { a: [1] }), { a: [1] });
  });

  await t.test("the script can replace a change of a state, and an update of the presence", async (t) => {
    const client = connect(t, node, "ann");
    await Promise.all([client.join("state:desk-3"), client.join("room:desk-3")]);
    await client.push("state:desk-3", "change", { put: { mine: 1, bob: 2 } });
    assert.deepEqual(await recordsOf(node, "desk-3"), { ann: 1 });
    await client.push("room:desk-3", "presence_update", { mood: "rude" });
    await becomes(() => client.present("room:desk-3").ann?.metas.map(({ mood }) => mood), ["checked"]);
  });

  await t.test("the presence in the parameters of a join passes the guard", async (t) => {
    const client = connect(t, node, "ann");
    await client.join("room:desk-8", { presence: { mood: "rude" } });
    await becomes(() => client.present("room:desk-8").ann?.metas.map(({ mood }) => mood), ["checked"]);
  });

  await t.test("a refused client does not appear in the presence", async (t) => {
    const client = connect(t, node, "eve", { retryMs: 60_000 });
    assert.equal(await reasonOf(client.join("room:desk-4", { code: "wrong", presence: { mood: "rude" } })), "wrong_code");
    const ann = connect(t, node, "ann");
    await ann.join("room:desk-4");
    await becomes(() => Object.keys(ann.present("room:desk-4")), ["ann"]);
  });

  await t.test("a message for which the script fails is refused, and only the log has the error", async (t) => {
    const client = connect(t, node, "bug");
    await client.join("room:desk-5");
    await assert.rejects(client.push("room:desk-5", "ask", {}), { response: { reason: "logic_failed" } });
    await eventually(() => new RegExp(`desk@${version}:8\\b.*attempt to index nil`).test(node.log), { what: "the error", detail: () => node.log });
    assert.deepEqual(await client.push("room:desk-5", "ask", { question: { number: 1 } }), { answer: 2 });
  });

  await t.test("each accepted join has one `leave`, however the client goes", async (t) => {
    const topic = "state:desk-6";
    const leaver = connect(t, node, "leaver");
    const goodbyes = {
      leaver: () => leaver.join(topic).then(() => leaver.leave(topic)),
      socket: () => phoenix("websocket")(node, user("socket"), topic),
      stream: () => eventStream(node, user("stream"), topic),
      grpc: () => grpcSubscribe(node, user("grpc"), topic),
      http: () => getState(node, user("http"), topic),
    };
    assert.equal(await reasonOf(connect(t, node, "eve", { retryMs: 60_000 }).join(topic, { code: "wrong" })), "wrong_code");
    assert.equal(await phoenix("websocket")(node, user("eve", { allow: [] }), topic), "unauthorized");
    const expected = [];
    for (const [name, comeAndGo] of Object.entries(goodbyes)) {
      await comeAndGo();
      expected.push(`join ${name}`, `leave ${name}`);
      await becomes(() => logOf(topic), expected);
    }
  });

  await t.test("after a reload that adds a guard, members join again and only accepted ones stay", async (t) => {
    await push(node, "later", ONLY_ANN);
    await node.broadcast("room:later", "before", {});
    const [ann, eve] = await Promise.all(["ann", "eve"].map((name) => connect(t, node, name).join("room:later")));
    const others = await listen(t, node, "later");
    await reload(node, "# no guard", 'logic = "later"');
    await eventually(() => ann.joins.length === 2 && eve.errors > 0, { what: "new joins" });
    await node.broadcast("room:later", "secret", { is: "secret" });
    await becomes(() => ann.of("secret").length, 1);
    assert.deepEqual([eve.joins.length, eve.of("secret")], [1, []]);
    assert.deepEqual(await others.withSecret(), []);
  });

  await t.test("a client that has joined a state cannot change it after a script uses it", async (t) => {
    const eve = connect(t, node, "eve");
    await eve.join("state:lent");
    await eve.push("state:lent", "change", { put: { eve: 1 } });
    await reload(node, "# open for now", 'write = "nobody"');
    await push(node, "borrower", `return { states = { "lent" }, ${TIMER} }`);
    assert.equal(await reasonOf(eve.push("state:lent", "change", { put: { eve: 2 } })), "unauthorized");
  });

  await t.test("clients whose payloads are too deep or too large neither pause nor withdraw a version", async (t) => {
    await push(node, "plain", 'return { message = function() return false, "old" end }');
    await push(node, "plain", 'return { message = function(_, _, _, payload) string.rep(tostring(payload.odd), 100) return false, "new" end }');
    const deep = JSON.parse(`${"[".repeat(140)}${"]".repeat(140)}`);
    const large = "x".repeat(100_000);
    for (const number of numbers(12)) {
      const client = connect(t, node, `odd-${number}`);
      await client.join("room:plain");
      assert.equal(await reasonOf(client.push("room:plain", "shout", { odd: number < 6 ? large : deep })), "logic_failed");
    }
    const ann = connect(t, node, "ann");
    await ann.join("room:plain");
    assert.equal(await reasonOf(ann.push("room:plain", "shout", {})), "new");
  });

  await t.test("the session of a device keeps its room while the node lacks the guard", async (t) => {
    const resume = async () => {
      const client = await openMqtt(node, user("bob"), { id: "kept", clean: false, properties: { sessionExpiryInterval: 600 } });
      t.after(() => client.connection.end(true));
      return client;
    };
    const before = await resume();
    await before.connection.subscribeAsync("room/kept");
    await reload(node, "# guarded soon", 'logic = "soon"');
    await eventually(() => !before.connection.connected, { what: "the end of the connection" });
    const early = await resume();
    await eventually(() => !early.connection.connected, { what: "the request to come again" });
    await push(node, "soon", "return { message = function() return true end }");
    const after = await resume();
    await eventually(() => node.broadcast("room:kept", "news", {}).then(() => after.on("room/kept").length > 0), { what: "a message" });
  });

  const refusal = async (source) => {
    const { code, stderr } = await logic(node, "push", fileWith("trusting.luau", source));
    assert.notEqual(code, 0);
    return stderr;
  };

  await t.test("a push is refused if clients may change a state of the script, and prints the entry that helps", async () => {
    const entry = /\[\[channel\]\]\s+pattern = "state:open"\s+kind = "state"\s+write = "nobody"/;
    assert.match(await refusal(`return { states = { "open" }, ${TIMER} }`), entry);
    assert.match(await refusal(`return { states = { "absent" }, ${TIMER} }`), /no \[\[channel\]\] of the kind "state"/);
    assert.equal((await post(node, SERVER, "/logic/trusting", `return { states = { "open" }, ${TIMER} }`)).code, "unsafe_state");
  });

  await t.test("a push is refused if clients may read a private state", async () => {
    assert.match(await refusal(`return { private = { "shown" }, ${TIMER} }`), /it is private, and clients may read it.*join = "nobody"/s);
    await push(node, "trusting", `return { states = { "shown" }, ${TIMER} }`);
  });

  await t.test("only a key with the scope admin changes scripts, on loopback too", async () => {
    for (const who of [ANONYMOUS, user("ann", { scopes: ["admin"] }), device("meter"), { secret: "an-unknown-key-of-some-length" }]) {
      for (const [path, method] of [["/logic/desk"], [`/logic/desk/use?version=${version}`], ["/logic/later/back"], ["/logic/trusting", "DELETE"]]) {
        const { status } = await post(node, who, path, ONLY_ANN, method);
        assert.ok([401, 403].includes(status), `${who.name} at ${path}: ${status}`);
      }
    }
    assert.equal(await phoenix("websocket")(node, user("eve"), "room:desk-7"), "ok");
  });

  await t.test("a guard cannot be removed, or replaced by a script without its hooks", async () => {
    assert.equal((await post(node, SERVER, "/logic/desk", undefined, "DELETE")).code, "script_in_use");
    assert.equal((await post(node, SERVER, "/logic/desk", `return { ${TIMER} }`)).code, "invalid_script");
  });
});

/** Lets eve follow a room in the ways that have no rejoin. `withSecret` returns the ways that got a message with the word "secret". */
async function listen(t, node, room) {
  const eve = user("eve");
  const stream = await follow(t, node, eve, `room:${room}`, "room:marker");
  const mqtt = await openMqtt(node, eve);
  t.after(() => mqtt.connection.end(true));
  await mqtt.connection.subscribeAsync([`room/${room}`, "room/marker"]);
  const { client, query } = await openCoap(node, eve);
  t.after(() => client.close());
  // The library hides a first response without a payload.
  const observe = async (name) => {
    const observed = client.observe(`/ps/room/${name}?${query}`);
    let isOpen = false;
    observed.then(() => { isOpen = true; }, () => {});
    await eventually(() => node.broadcast(`room:${name}`, "hello", {}).then(() => isOpen), { what: "an observation" });
    return observed;
  };
  const [observed, markers] = [await observe(room), await observe("marker")];
  const ways = {
    "event stream": { seen: () => stream.events, hasEnded: () => stream.hasEnded },
    MQTT: { seen: () => mqtt.received, hasEnded: () => !mqtt.connection.connected },
    CoAP: { seen: () => [observed.all, markers.all], hasEnded: () => markers.all.some(({ code }) => !code.startsWith("2")) },
  };
  const has = (way, word) => JSON.stringify(way.seen()).includes(word);
  return {
    async withSecret() {
      await node.broadcast("room:marker", "end", { is: "the end" });
      await eventually(() => Object.values(ways).every((way) => way.hasEnded() || has(way, "the end")), { what: "the marker" });
      return Object.keys(ways).filter((name) => has(ways[name], "secret"));
    },
  };
}

/** Calls the admin port. Returns the status, and the code of a refusal. */
async function post(node, who, path, body, method = "POST") {
  const answer = await fetch(`http://127.0.0.1:${node.admin}${path}`, { method, body, headers: who.secret && { authorization: `Bearer ${who.secret}` } });
  return { status: answer.status, code: (await answer.json()).code };
}

test("a push is refused if another node lets clients change a state of the script", async (t) => {
  const safe = (name) => channel(`state:${name}`, "state", 'write = "nobody"');
  const [careful, careless] = await startWithDoors(t, safe("*"), `[auth]\n# closed\n${safe("b")}${channel("state:*", "state")}`);
  const pushWith = (state) => post(careful, SERVER, "/logic/trusting", `return { states = { "${state}" }, ${TIMER} }`);
  assert.equal((await pushWith("a")).code, "unsafe_state");
  await reload(careless, "# closed", 'publish = "open"');
  assert.equal((await pushWith("b")).code, "unsafe_state");
  await reload(careless, 'publish = "open"', "");
  assert.equal((await pushWith("b")).status, 200);
});

test("no catch-all opens the state that has the scripts", async (t) => {
  const SCRIPTS = "\u0001\u0001logic";
  const open = (kind) => `[auth]\npublish = "open"\n${channel("*", kind, 'join = "anyone"', 'write = "anyone"')}`;
  const [node] = await startWithDoors(t, open("state"));
  await push(node, "any", `return { ${TIMER} }`);
  // The routes of states put "state:" before the name, so they cannot reach it.
  const doors = [phoenix("websocket"), phoenix("longpoll"), eventStream, getTopic, grpcSubscribe, grpcChangeState, broadcast];
  let kind = "state";
  for (const next of ["state", "doc", "room", "topic"]) {
    await reload(node, open(kind), open(next));
    kind = next;
    assert.equal(await phoenix("websocket")(node, user("eve"), `${kind}:ordinary`), "ok");
    const attempts = doors.flatMap((door) => [user("eve"), SERVER].map((who) => door(node, who, SCRIPTS, { put: { any: 1 } })));
    const answers = await Promise.all(attempts);
    assert.ok(!answers.includes("ok"), `${kind}: ${answers}`);
  }
  for (const door of [mqttSubscribe(), mqttPublish(), coap(UDP, "POST")]) assert.notEqual(await door(node, user("eve"), SCRIPTS, {}), "ok");
});

test("payloads that exceed the memory for their conversion neither pause nor withdraw a version", async (t) => {
  // The first line belongs to [logic].
  const [node] = await startWithDoors(t, `memory = "1MiB"\n${channel("room:plain", "room", ...ROOM, 'logic = "plain"')}`);
  await push(node, "plain", 'return { message = function() return false, "old" end }');
  await push(node, "plain", 'return { message = function() return false, "new" end }');
  const shout = (name, payload) => phoenix("websocket", "shout")(node, user(name), "room:plain", payload);
  // Each byte of it needs about 30 as a table.
  const odd = Array(20_000).fill([[[[[[[[]]]]]]]]);
  for (const number of numbers(12)) assert.equal(await shout(`odd-${number}`, { odd }), "logic_failed");
  assert.match(node.log, /the values of the call need too much/);
  assert.doesNotMatch(node.log, /a script pauses/);
  assert.equal(await shout("ann", {}), "new");
});
