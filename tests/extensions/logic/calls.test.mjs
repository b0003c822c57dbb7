// The answer of a call matches the data: with conflicts, refused changes, and nodes that freeze, crash or drain.
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import {
  GENEROUS, PUBLISH_KEY, formCluster, logged, metric, observeRows, push, same, startNode, startNodes, tokenOf, until,
} from "../../support/js/harness.mjs";
import { MqttJs } from "../../support/js/mqtt.mjs";
import { ask, connect, enter } from "../../support/js/phoenix.mjs";

const CHANNELS = `
[[channel]]
pattern = "room:*"
kind = "room"
echo = ["order", "check"]
logic = "desk"

[[channel]]
pattern = "state:*"
kind = "state"
write = "nobody"
record_bytes = "1KiB"

[[channel]]
pattern = "device:*"
kind = "topic"
join = "token"
`;

const DESK = `return { states = {"orders", "numbers"}, message = function(client, _, event, payload)
  local last = state.get("numbers", "last") or 0
  if event == "check" then
    return true, {whole = (last == 0 or state.get("orders", tostring(last)) ~= nil) and state.get("orders", tostring(last + 1)) == nil}
  end
  if state.get("orders", "closed") == true then return false, "closed" end
  state.put("numbers", "last", last + 1)
  state.put("orders", tostring(last + 1), payload.text)
  return true, {id = last + 1}
end }`;

const SUM = `return { states = {"sum"}, devices = {"meter-*"}, device = function(_, _, payload)
  state.put("sum", "total", (state.get("sum", "total") or 0) + payload.value)
end }`;

const range = (length) => [...Array(length).keys()];

/** Reads the records of a state, or applies a change to it. */
async function state(node, name, change) {
  const headers = { authorization: `Bearer ${PUBLISH_KEY}`, "content-type": "application/json" };
  const answer = await fetch(node.url(`/v1/state/${name}`), { headers, ...(change && { method: "PATCH", body: JSON.stringify(change) }) });
  assert.ok(answer.ok, await answer.clone().text());
  return (await answer.json()).state;
}

/** Waits until an assertion holds. */
const holds = (what, assertion, nodes) => until(what, () => assertion().then(() => true), nodes);

/** A client of DESK. It adds its confirmed orders to `confirmed`. */
async function trader(t, node, user, confirmed) {
  const client = connect(t, node, user);
  await enter(client, "room:desk");
  let count = 0;
  return {
    check: async () => (await ask(client, "room:desk", "check", {})).reply.whole,
    async order(text = `${user}-${count++}`) {
      const { reply, reason } = await ask(client, "room:desk", "order", { text });
      if (reply) confirmed.push([reply.id, text]);
      return reason;
    },
  };
}

/** Checks that the orders have no gap, no repetition, and all confirmed ones. Returns their number. */
async function assertOrders(node, confirmed) {
  const { last } = await state(node, "numbers");
  const orders = await state(node, "orders");
  delete orders.closed;
  assert.deepEqual(Object.keys(orders), range(last).map((index) => `${index + 1}`));
  assert.equal(new Set(Object.values(orders)).size, last);
  assert.deepEqual(confirmed.map(([id]) => [id, orders[id]]), confirmed);
  return last;
}

async function meter(t, node, name) {
  const options = { username: "x", password: tokenOf(name), clean: true, reconnectPeriod: 0 };
  const client = await MqttJs.open(`mqtt://127.0.0.1:${node.mqtt}`, name, [`device/${name}/commands/#`], options);
  t.after(() => client.connection.end(true));
  return (value) => client.publish({ topic: `device/${name}/power`, payload: JSON.stringify({ value }), qos: 1 });
}

describe("calls of scripts on three nodes", { concurrency: 2 }, () => {
  test("a call changes two states completely or not at all", async (t) => {
    const nodes = await startNodes(t, 3, GENEROUS + CHANNELS);
    await push(nodes[0], "desk", DESK);
    const confirmed = [];
    const traders = await Promise.all(range(9).map((index) => trader(t, nodes[index % 3], `user${index}`, confirmed)));
    const interfere = async () => {
      for (const closed of range(20)) await state(nodes[1], "orders", { put: { closed } });
    };
    await Promise.all([interfere(), ...traders.map(async ({ order, check }, index) => {
      for (let round = 0; round < 5; round++) {
        assert.equal(await order(), undefined);
        assert.ok(await check(), "a call has seen one half of another one");
        if (index === 0) assert.equal(await order("x".repeat(2_000)), "logic_failed");
      }
    })]);
    await holds("only the confirmed orders", async () => assert.equal(await assertOrders(nodes[2], confirmed), 45));

    let isTrading = true;
    // The crash ends the channels, so the last orders get no answers.
    Promise.allSettled(traders.map(async ({ order }) => {
      while (isTrading) await order();
    }));
    await until("further orders", () => confirmed.length > 60, nodes).finally(() => { isTrading = false; });
    await nodes[0].down("SIGKILL");
    await formCluster(nodes.slice(1));
    assert.equal(await (await trader(t, nodes[1], "late", confirmed)).order(), undefined);
    await holds("whole orders after a crash", () => assertOrders(nodes[2], confirmed));
  });

  test("a sum counts each acknowledged reading of 300 devices once, also if a node drains", async (t) => {
    // The threads of scripts have a low priority. On a full machine, these calls can outlast the usual time of a drain.
    const args = ["--set", "drain.deadline=3m"];
    // With so short a wait, each machine is a busy one.
    const nodes = await startNodes(t, 3, GENEROUS.replace('"30s"', '"10ms"') + CHANNELS, { mqtt: true, args });
    await push(nodes[0], "sum", SUM);
    const meters = [];
    for (const index of range(100)) meters.push(...await Promise.all(nodes.map((node) => meter(t, node, `meter-${node.name}-${index}`))));
    await Promise.all(meters.flatMap((report) => [1, 10, 100].map(report)));
    await nodes[0].down();
    assert.deepEqual(logged(nodes[0], "the drain has no more time for the waiting calls of scripts"), []);
    await holds("the sum", async () => assert.equal((await state(nodes[1], "sum")).total, 300 * 111), nodes);
  });

  test("a sum counts the readings that arrive while a node loads its scripts", async (t) => {
    // Without a guard, a node is ready at once.
    const nodes = await startNodes(t, 3, GENEROUS + CHANNELS.replace('logic = "desk"', ""), { mqtt: true });
    await until("a script with a slow start", () => push(nodes[0], "sum", `for _ = 1, 2e6 do end ${SUM}`));
    await nodes[0].restart();
    await Promise.all([1, 10, 100].map(await meter(t, nodes[0], "meter-1")));
    await holds("the sum", async () => assert.equal((await state(nodes[1], "sum")).total, 111), nodes);
  });

  test("a timer makes up the times of a freeze once, and a short one reports them", async (t) => {
    const nodes = await startNodes(t, 3, GENEROUS + CHANNELS);
    await push(nodes[0], "runs", `return { every = "1s", states = {"runs"}, timer = function(time)
      local second = tostring(time // 1000000)
      state.put("runs", second, (state.get("runs", second) or 0) + 1)
    end }`);
    await push(nodes[0], "short", 'return { every = "500ms", timer = function() end }');
    const nodeOf = (script) => nodes.find((node) => logged(node, "singleton starts on this node").some((it) => it.singleton === `script:${script}`));
    const runsNow = (node, now = Date.now() / 1000) => until("a call", async () => Object.keys(await state(node, "runs")).some((it) => it > now), nodes);
    await until("both timers", () => nodeOf("runs") && nodeOf("short"), nodes);
    await runsNow(nodes[0]);
    const frozen = [nodeOf("runs"), nodeOf("short")];
    const others = nodes.filter((node) => !frozen.includes(node));
    for (const node of frozen) node.process.kill("SIGSTOP");
    try {
      await formCluster(others);
      await runsNow(others[0]);
      const hasReported = (node) => logged(node, "the timer of a script has skipped times").length > 0;
      await until("the report", () => others.some(hasReported), others);
      assert.ok(await metric(others.find(hasReported), "tickwire_dropped_total", { reason: "logic_timer" }) > 0);
    } finally {
      for (const node of frozen) node.process.kill("SIGCONT");
    }
    await formCluster(nodes);
    await runsNow(frozen[0]);
    const runs = Object.entries(await state(others[0], "runs"));
    assert.deepEqual(runs, runs.map((_, index) => [`${Number(runs[0][0]) + index}`, 1]));
  });

  test("each member of a frozen or crashed node gets one `leave`", async (t) => {
    const nodes = await startNodes(t, 3, GENEROUS + CHANNELS);
    await push(nodes[0], "desk", `local function note(mark)
      return function(client, topic)
        local key = client.user .. " " .. topic
        state.put("visits", key, (state.get("visits", key) or "") .. mark)
        return true
      end
    end
    return { states = {"visits"}, join = note("+"), leave = note("-") }`);
    const clients = [connect(t, nodes[0], "ann"), connect(t, nodes[0], "bob"), connect(t, nodes[1], "eve")];
    await Promise.all(clients.map((client) => enter(client, "room:1")));
    // A room can make its members join again after a fault.
    const present = /^(\+-)*\+$/;
    const gone = /^(\+-)+$/;
    const annIs = (ann) => holds("the visits", async () => {
      const visits = await state(nodes[2], "visits");
      assert.match(visits["ann room:1"], ann);
      assert.match(visits["bob room:1"], gone);
      assert.match(visits["eve room:1"], present);
    });
    nodes[0].process.kill("SIGSTOP");
    clients[1].close();
    await annIs(gone).finally(() => nodes[0].process.kill("SIGCONT"));
    // Ann is still connected, so she joins again.
    await annIs(present);
    await formCluster(nodes);
    await nodes[0].down("SIGKILL");
    await annIs(gone);
  });

  test("a node that cannot run a script of its cluster says so", async (t) => {
    const [first] = await startNodes(t, 1, GENEROUS);
    const version = await push(first, "big", 'local table = buffer.create(2000000) return { symbols = {"*"}, quote = function() return table end }');
    const small = await startNode(t, `${GENEROUS}memory = "1MiB"`, { name: "small", seeds: [first.mesh] });
    await until("the metric", async () => await metric(small, "tickwire_logic_unavailable", { script: "big" }) === 1, [small]);
    assert.equal(await metric(first, "tickwire_logic_unavailable", { script: "big" }), 0);
    await same("the logged version", () => logged(small, "a version of a script cannot run on this node")[0].script, `big@${version}`, [small]);
    const rows = await observeRows(first, "logic");
    assert.deepEqual(rows.map((row) => [row.node, row.state]).sort(), [["n1", "running"], ["small", "unavailable"]]);
  });
});
