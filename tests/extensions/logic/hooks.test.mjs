// The hooks that no client waits for, and their effects, on three nodes.
import assert from "node:assert/strict";
import { test } from "node:test";
import {
  EXAMPLES, GENEROUS, PUBLISH_KEY, Server, TOKEN_SECRET, fileWith, formCluster, freePorts, logic, metric, push, pushExample, startNodes, tokenOf, until,
} from "../../support/js/harness.mjs";
import { MqttJs } from "../../support/js/mqtt.mjs";
import { ask, connect, enter } from "../../support/js/phoenix.mjs";

const SETTINGS = `${GENEROUS}
[[channel]]
pattern = "ticker:*"
kind = "ticker"

[[channel]]
pattern = "room:*"
kind = "room"

[[channel]]
pattern = "state:alerts"
kind = "state"
join = "nobody"
write = "nobody"

[[channel]]
pattern = "user:*"
kind = "topic"
join = "token"

[[channel]]
pattern = "device:*"
kind = "topic"
join = "token"
`;

const sum = (numbers) => numbers.reduce((total, number) => total + number, 0);

/** The number of successful calls of a script on each node. */
const callsOf = (nodes, script) => Promise.all(nodes.map((node) => metric(node, "tickwire_logic_calls_total", { script, outcome: "ok" })));

/** Waits until all nodes run a script. */
function runs(nodes, script) {
  const shareAt = (node) => metric(node, "tickwire_logic_share", { script });
  return until(`${script} runs`, async () => sum(await Promise.all(nodes.map(shareAt))) === nodes.length, nodes);
}

/** Reads state:alerts, or applies a change to it. */
async function alerts(node, change) {
  const headers = { authorization: `Bearer ${PUBLISH_KEY}`, "content-type": "application/json" };
  const answer = await fetch(node.url("/v1/state/alerts"), { headers, ...(change && { method: "PATCH", body: JSON.stringify(change) }) });
  assert.ok(answer.ok, await answer.clone().text());
  return answer.json();
}

/** Connects a user. Returns a function that lists the payloads of the messages to this user. */
async function inbox(t, node, user) {
  const topic = await connect(t, node, user).join(`user:${user}`);
  return () => topic.of("message").map(({ payload }) => payload);
}

async function device(t, node, name) {
  const options = { username: "x", password: tokenOf(name), clean: true, reconnectPeriod: 0 };
  const client = await MqttJs.open(`mqtt://127.0.0.1:${node.mqtt}`, name, [`device/${name}/commands/#`], options);
  t.after(() => client.connection.end(true));
  client.report = (path, payload) => client.publish({ topic: `device/${name}/${path}`, payload: JSON.stringify(payload), qos: 1 });
  return client;
}

test("scripts follow quotes, devices and the clock in a cluster", async (t) => {
  const nodes = await startNodes(t, 3, SETTINGS, { mqtt: true });
  const [n1, n2, n3] = nodes;

  await t.test("alerts.luau sends one alert for a short peak, and the next one only after the price has fallen", async (t) => {
    await alerts(n1, { put: { XAUUSD: { above: "1.10", below: "1.09", user: "ann" } } });
    await pushExample(n1, "alerts");
    await runs(nodes, "alerts");
    const received = await inbox(t, n2, "ann");
    const bids = (...prices) => n3.publish(...prices.map((bid) => ({ symbol: "XAUUSD", bid, ask: "2" })));
    const isSent = (sent) => until(`sent is ${sent}`, async () => (await alerts(n1)).state.XAUUSD.sent === sent, nodes);

    await bids("1.095", "1.1000", "1.1005", "1.096");
    await isSent(true);
    // Each of these gets a call of its own.
    for (const bid of ["1.102", "1.09", "1.103"]) {
      const before = sum(await callsOf(nodes, "alerts"));
      await bids(bid);
      await until("a call", async () => sum(await callsOf(nodes, "alerts")) > before, nodes);
    }
    await bids("1.0899", "1.095");
    await isSent(false);
    await bids("1.10070");
    await until("two alerts", () => received().length >= 2, nodes);
    assert.deepEqual(received(), [{ symbol: "XAUUSD", bid: "1.1005" }, { symbol: "XAUUSD", bid: "1.10070" }]);
    assert.equal((await callsOf(nodes, "alerts")).filter(Boolean).length, 1, "only the owner of the symbol calls the script");
  });

  await t.test("heat.luau tells the operator on another node when a thermometer is too hot", async (t) => {
    await pushExample(n2, "heat");
    await runs(nodes, "heat");
    const received = await inbox(t, n1, "operator");
    await (await device(t, n3, "oven-1")).report("temperature", { celsius: 200 });
    const thermometer = await device(t, n3, "thermo-1");
    await thermometer.report("temperature", { celsius: 80 });
    await thermometer.report("battery", { celsius: 99 });
    await thermometer.report("temperature", { celsius: 80.5 });
    await thermometer.report("temperature", { celsius: 91 });
    await until("the last report", () => received().at(-1)?.celsius === 91, nodes);
    assert.deepEqual(received(), [{ device: "thermo-1", celsius: 80.5 }, { device: "thermo-1", celsius: 91 }]);
    assert.deepEqual(await callsOf(nodes, "heat"), [0, 0, 4]);
  });

  await t.test("a script commands a device and broadcasts to a room, across nodes and in order", async (t) => {
    await push(n3, "tank", `return { devices = {"level-*"}, device = function(device, path, payload)
      command("valve-1", {litres = payload.litres})
      broadcast("room:plant", "level", {device = device, litres = payload.litres})
    end }`);
    await runs(nodes, "tank");
    const rooms = await Promise.all(nodes.map((node) => connect(t, node).join("room:plant")));
    // In a room without history, a member misses the messages of a node that has not yet learnt of the join.
    await until("the joins at n2", () => n2.broadcast("room:plant", "hello", {}).then(() => rooms.every((room) => room.of("hello").length > 0)), nodes);
    const valve = await device(t, n1, "valve-1");
    const sensor = await device(t, n2, "level-1");
    const levels = [1, 2, 3, 4, 5];
    for (const litres of levels) await sensor.report("level", { litres });
    await until("all effects", () => valve.received.length >= 5 && rooms.every((room) => room.of("level").length >= 5), nodes);
    assert.deepEqual(valve.received.map(({ payload }) => JSON.parse(payload)), levels.map((litres) => ({ litres })));
    for (const room of rooms) assert.deepEqual(room.of("level"), levels.map((litres) => ({ device: "level-1", litres })));
    await until("ten applied effects", async () => (await metric(n2, "tickwire_logic_effects_total", { script: "tank", outcome: "applied" })) === 10, nodes);
  });

  await t.test("a timer runs on one node, and needs an interval with a unit", async (t) => {
    const clock = (every) => `return { every = ${every}, timer = function(time) broadcast("room:clock", "tick", {time = time}) end }`;
    const refused = await logic(n1, "push", fileWith("clock.luau", clock("1")));
    assert.equal(refused.code, 1);
    assert.match(refused.stderr, /every is 1; expected a time with a unit/);

    const rooms = await Promise.all(nodes.map((node) => connect(t, node).join("room:clock")));
    await push(n2, "clock", clock('"100ms"'));
    await runs(nodes, "clock");
    await until("ten ticks", () => rooms.every((room) => room.of("tick").length >= 10), nodes);
    assert.equal((await callsOf(nodes, "clock")).filter(Boolean).length, 1);
    const times = rooms[0].of("tick").slice(0, 10).map(({ time }) => time);
    assert.ok(times.every((time, index) => Number.isInteger(time) && time > (times[index - 1] ?? 0)), `${times}`);
  });

  await t.test("symbols that depend on themselves are refused, also through another script", async () => {
    const copy = ([symbol, input]) => `${symbol} = { from = {"${input}"}, value = function(it) return {bid = it.bid, ask = it.ask} end }`;
    const derive = (...pairs) => `return { derive = { ${pairs.map(copy).join(", ")} } }`;
    await push(n1, "forth", derive(["AAA", "BBB"]));
    await runs(nodes, "forth");
    for (const [source, message] of [
      [derive(["CCC", "CCC"]), /CCC depends on itself: CCC from CCC/],
      [derive(["CCC", "DDD"], ["DDD", "CCC"]), /CCC depends on itself: CCC from DDD from CCC/],
      [derive(["BBB", "AAA"]), /AAA depends on itself: AAA from BBB from AAA/],
      [derive(["AAA", "CCC"]), /forth@\w+ computes AAA already/],
    ]) {
      const { code, stderr } = await logic(n2, "push", fileWith("circle.luau", source));
      assert.equal(code, 1, source);
      assert.match(stderr, message);
    }
    assert.doesNotMatch((await logic(n3, "list")).stdout, /circle/);
  });

  await t.test("cross.luau computes exact prices for all nodes, and goes on with the timer after their node is killed", async (t) => {
    await pushExample(n3, "cross");
    await runs(nodes, "cross");
    const watch = (node) => connect(t, node).join("ticker:EURGBP");
    const tickers = new Map(await Promise.all(nodes.map(async (node) => [node, await watch(node)])));
    const shows = (node, bid, ask) => tickers.get(node).of("update").some((update) => update.bid === bid && update.ask === ask);
    const inputs = (node, bid, ask) => node.publish({ symbol: "EURUSD", bid, ask }, { symbol: "GBPUSD", bid: "1.26795", ask: "1.26803" });

    await inputs(n1, "1.08254", "1.08260");
    await until("the cross rate on all nodes", () => nodes.every((node) => shows(node, "0.85372", "0.85382")), nodes);
    // As floats, these would lose their last zeros.
    await inputs(n2, "1.014424", "1.26795");
    await until("the round cross rate", () => nodes.every((node) => shows(node, "0.80000", "1.00000")), nodes);

    const calls = await callsOf(nodes, "cross");
    assert.equal(calls.filter(Boolean).length, 1, `${calls}`);
    const others = nodes.filter((_, index) => calls[index] === 0);
    const ticks = sum(await callsOf(others, "clock"));
    await nodes[calls.findIndex(Boolean)].down("SIGKILL");
    await formCluster(others);
    // The owners of the inputs can change too, and refuse quotes until then.
    await until("the inputs are accepted", () => inputs(others[0], "1.1", "1.2").then(() => true), others);
    await until("the cross rate after the crash", () => others.every((node) => shows(node, "0.86749", "0.94641")), others);
    await until("the timer after the crash", async () => sum(await callsOf(others, "clock")) > ticks, others);
  });
});

test("examples/logic/tickwire.toml takes all examples without a warning about its settings", async (t) => {
  const [http, grpc, admin, mqtt] = await freePorts(4);
  // Only the ports and the credentials differ, and the limits for a busy machine.
  const ports = Object.entries({ http, grpc, admin, mqtt }).map(([name, port]) => `listen.${name}=127.0.0.1:${port}`);
  const credentials = [`auth.key=[{name = "tests", secret = "${PUBLISH_KEY}", scopes = ["publish", "admin"]}]`, `auth.jwt.hs256_secret=${TOKEN_SECRET}`];
  const args = [...ports, ...credentials, "logic.call_time=1s", "logic.cpu=2.0"].flatMap((setting) => ["--set", setting]);
  const node = Object.assign(new Server(), { name: "node", http, admin, config: `${EXAMPLES}tickwire.toml`, args });
  t.after(() => node.down("SIGKILL"));
  await node.up();

  for (const name of ["plans", "words", "scores", "alerts", "cross", "heat", "tank", "minute"]) {
    const { code, stderr } = await logic(node, "push", `${EXAMPLES}${name}.luau`);
    assert.equal(code, 0, stderr);
    assert.doesNotMatch(stderr, /\[\[channel\]\]|\[auth\]|large_numbers/, name);
  }
  const ann = connect(t, node, "ann");
  await enter(ann, "room:1");
  const room = await enter(connect(t, node, "bob"), "room:1");
  assert.deepEqual(await ask(ann, "room:1", "shout", { body: "no spam" }), { reply: {} });
  await until("the message", () => room.of("shout").length > 0, [node]);
  assert.deepEqual(room.of("shout"), [{ body: "no ***" }]);
});
