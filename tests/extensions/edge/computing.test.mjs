// Scripts and own code at sites: with the line, during a cut, and after a restart without the line.
import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { connect as connectTcp } from "node:net";
import { dirname, join } from "node:path";
import { describe, test } from "node:test";
import { OPERATOR, OPERATOR_KEY } from "../../support/js/devices.mjs";
import { openLine, secretOf, siteKey, startCore } from "../../support/js/edge.mjs";
import {
  Daemon, EXAMPLES, GENEROUS, PUBLISH_KEY, TICKWIRE, channel, fileWith, freePorts, logged, logic, metric, push, same, temporaryFolder, tickwire, until,
} from "../../support/js/harness.mjs";
import { attempt, connect, enter } from "../../support/js/phoenix.mjs";
import { CREDENTIALS, command, cut, hasSentAll, mqttAt, mqttDevice, payloadsOf, send, startPlant, tokenOf } from "../../support/js/plant.mjs";
import { usualArgs } from "../../support/js/server.mjs";

const keyOf = (site) => siteKey(site, { allow: ["*"], publish: [`plant/${site}/*`], devices: [`${site}-*`] });

const SCRIPT_SETTINGS = [
  GENEROUS,
  '[auth]\nlogic = "plans"\nanonymous.read = false\n',
  channel("ticker:*", "ticker", 'join = "token"'),
  channel("state:plans", "state", 'join = "nobody"\nwrite = "nobody"'),
  channel("state:limits", "state", 'write = "nobody"'),
  channel("state:core-guard", "state", 'logic = "core-guard"'),
  channel("state:site-guard", "state", 'logic = "site-guard"'),
  channel("*", "topic", 'join = "token"\nwrite = "token"'),
].join("");

const PROGRAM_SETTINGS = channel("ticker:*", "ticker") + channel("app-state:*", "state") + channel("*", "topic", 'join = "token"\nwrite = "token"');

const PLANS = `return {
  edge = true,
  private = { "plans" },
  rights = function(client)
    return if state.get("plans", client.user) == "basic" then { "ticker:EURUSD" } else { "*" }
  end,
}`;

/** No topic `hall:*` crosses a line, so a subscriber at a site gets only what the script has sent there. */
const hooks = (name, edge) => `return {
  edge = ${edge},
  states = { "limits" },
  symbols = { "EURUSD" },
  devices = { "hooks-*" },
  every = "250ms",
  quote = function(quote) broadcast("hall:${name}/quote", "message", { bid = quote.bid, limit = state.get("limits", "heat") }) end,
  timer = function() broadcast("hall:${name}/timer", "message", { limit = state.get("limits", "heat") }) end,
  device = function(device, path, payload)
    if path == "heat" and payload > state.get("limits", "heat") then
      command(device, "${name}: cool " .. payload)
      broadcast("plant:hooks/${name}", "message", payload)
    end
  end,
}`;

const guard = (edge) => `return { edge = ${edge}, join = function(client) return client.user == "ann", "only_ann" end }`;

async function put(node, state, records) {
  const headers = { authorization: `Bearer ${PUBLISH_KEY}`, "content-type": "application/json" };
  const answer = await fetch(node.url(`/v1/state/${state}`), { method: "PATCH", headers, body: JSON.stringify({ put: records }) });
  assert.ok(answer.ok, await answer.text());
}

const socketOf = (t, edge, user, claims) => connect(t, edge, undefined, { params: { token: tokenOf(user, claims) }, retryMs: 600_000 });

/** Joins a topic once, and returns "ok" or the reason of the refusal. */
async function tryJoin(t, edge, user, topic, claims) {
  const client = socketOf(t, edge, user, claims);
  return client.join(topic).then(() => "ok", (error) => error.response?.reason ?? Promise.reject(error)).finally(() => client.close());
}

/** The status of a request for a quote. The script `plans` decides about it. */
async function statusOf(edge, user, symbol) {
  const answer = await fetch(edge.url(`/v1/quotes/${symbol}`), { headers: { authorization: `Bearer ${tokenOf(user)}` } });
  const { code } = await answer.json();
  return answer.ok ? "ok" : code;
}

function runs(edge, ...scripts) {
  const shares = () => Promise.all(scripts.map((script) => metric(edge, "tickwire_logic_share", { script })));
  return until(`${scripts} at the site`, async () => (await shares()).every((share) => share === 1), [edge]);
}

/** Waits until the newest message of a topic has these fields. */
function shows(client, topic, fields, edge) {
  const hasFields = (payload) => Object.entries(fields).every(([name, value]) => payload[name] === value);
  return until(`${JSON.stringify(fields)} on ${topic}`, () => hasFields(JSON.parse(client.on(topic).at(-1).payload)), [edge]);
}

/** Runs `check` as a subtest with the line, during a cut, and after each kind of restart without the line. Then mends the line. */
async function inAllPhases(t, edge, check) {
  await t.test("with the line", (t) => check(t, 0));
  await cut(edge);
  await t.test("during a cut", (t) => check(t, 1));
  await edge.restart();
  await t.test("after a restart without the line", (t) => check(t, 2));
  await edge.restart("SIGKILL");
  await t.test("after kill -9 without the line", (t) => check(t, 3));
  edge.line.mend();
}

/** Starts a program of examples/elixir as the edge node of the site with the same name. */
async function startProgram(t, core, example, { edge = "", settings = "" } = {}) {
  const line = await openLine(t, core);
  const [http, grpc, admin] = await freePorts(3);
  const config = fileWith("edge.toml", `drain = { delay = "0s", spread = "500ms" }
[listen]
${Object.entries({ http, grpc, admin }).map(([name, port]) => `${name} = "127.0.0.1:${port}"`).join("\n")}
[edge]
core = ["http://127.0.0.1:${line.port}"]
key_file = "${fileWith("key", secretOf(example))}"
path = "${temporaryFolder()}"
${edge}
${CREDENTIALS}${settings}`);
  const isReady = async () => (await fetch(`http://127.0.0.1:${admin}/readyz`)).ok;
  const args = ["serve", "-c", config, ...usualArgs(`[edge]\n${CREDENTIALS}`), "--set", `node.id=${example}-1`];
  const program = new Daemon(join(dirname(TICKWIRE), "example"), args, isReady, { env: { ...process.env, EXAMPLE: example } });
  t.after(() => program.kill());
  const restart = (signal = "SIGTERM") => program.kill(signal).then(() => program.up());
  return Object.assign(await program.up(), { name: example, line, http, admin, restart, socket: () => `ws://127.0.0.1:${http}/socket` });
}

const operateSite = (edge, ...args) => tickwire([...args, "--admin", `http://127.0.0.1:${edge.admin}`], { env: { ...process.env, TICKWIRE_KEY: OPERATOR_KEY } });

/** The kinds of frames of the example `tcp_gateway`. */
const FRAME = { ok: 0, login: 2, message: 5, command: 6 };

/** A device of the example `tcp_gateway`. `ask` sends a frame and expects `ok`. `read` waits for the next frame. */
async function gatewayDevice(t, port, name) {
  const socket = connectTcp(port, "127.0.0.1").on("error", () => {});
  t.after(() => socket.destroy());
  let unread = Buffer.alloc(0);
  socket.on("data", (chunk) => { unread = Buffer.concat([unread, chunk]); });
  await once(socket, "connect");
  const read = async () => {
    await until("a frame", () => unread.length >= 3 && unread.length >= 3 + unread.readUInt16BE(1));
    const frame = unread.subarray(0, 3 + unread.readUInt16BE(1));
    unread = unread.subarray(frame.length);
    return { kind: frame[0], body: frame.subarray(3) };
  };
  const ask = async (kind, body) => {
    socket.write(Buffer.concat([Buffer.of(kind, body.length >> 8, body.length & 255), Buffer.from(body)]));
    const answer = await read();
    assert.equal(answer.kind, FRAME.ok, String(answer.body));
  };
  await ask(FRAME.login, tokenOf(name));
  /** Waits for a command, and answers it with "done". */
  const answerCommand = async () => {
    const { kind, body } = await read();
    assert.equal(kind, FRAME.command);
    await ask(FRAME.command, Buffer.concat([body.subarray(0, 8), Buffer.from("done")]));
  };
  return { ask, answerCommand };
}

describe("computing at sites", { concurrency: true }, () => {
  test("the hook device runs once for a message that also goes to the core", async (t) => {
    const key = siteKey("raw", { publish: ["plant/raw/*", "device/*"], devices: ["raw-*"] });
    const core = await startCore(t, 1, GENEROUS + OPERATOR + key, { mqtt: true });
    await push(core[0], "echo", 'return { edge = true, devices = { "raw-*" }, device = function(_, _, heat) broadcast("plant:raw/heat", "message", heat) end }');
    const edge = await startPlant(t, core, "raw", { settings: GENEROUS });
    await runs(edge, "echo");
    const office = await mqttAt(t, core[0], { filters: ["plant/raw/#", "device/raw-1/#"] });
    await send(await mqttDevice(t, edge, "raw-1"), "device/raw-1/heat", 1);
    await payloadsOf(office, "device/raw-1/heat", 1, [edge]);
    await payloadsOf(office, "plant/raw/heat", 1, [edge]);
    // A second call in the core would come before this one.
    await send(office, "device/raw-1/heat", 2);
    assert.deepEqual(await payloadsOf(office, "plant/raw/heat", 2, core), ["1", "2"]);
  });

  test("scripts", { concurrency: true }, async (t) => {
    const core = await startCore(t, 3, SCRIPT_SETTINGS + OPERATOR + ["hooks", "guards", "paris"].map(keyOf).join(""), { mqtt: true });
    await core[0].publish({ symbol: "EURUSD", bid: "1.1", ask: "2" }, { symbol: "XAUUSD", bid: "2000", ask: "2001" });
    await put(core[0], "plans", { bob: "basic" });
    await put(core[0], "limits", { heat: 70 });
    await push(core[0], "plans", PLANS);
    const tests = [];
    const add = (name, body) => tests.push(t.test(name, { concurrency: 1 }, body));

    add("hooks with edge = true run at the site and read states, and others do not", async (t) => {
      await push(core[0], "in-core", hooks("in-core", false));
      const edge = await startPlant(t, core, "hooks", { edge: 'follow = ["ticker:*"]', settings: GENEROUS });
      await push(core[1], "at-site", hooks("at-site", true));
      await runs(edge, "plans", "at-site");
      const inCore = await mqttAt(t, core[2], { filters: ["plant/hooks/#", "hall/in-core/timer"] });
      await payloadsOf(inCore, "hall/in-core/timer", 1, core);

      const display = await mqttAt(t, edge, { filters: ["hall/#"] });
      await shows(display, "hall/at-site/timer", { limit: 70 }, edge);
      await put(core[0], "limits", { heat: 80 });
      await shows(display, "hall/at-site/timer", { limit: 80 }, edge);
      await core[0].publish({ symbol: "EURUSD", bid: "1.2", ask: "2" });
      await shows(display, "hall/at-site/quote", { bid: "1.2", limit: 80 }, edge);

      await inAllPhases(t, edge, async (t, phase) => {
        await runs(edge, "plans", "at-site");
        await shows(await mqttAt(t, edge, { filters: ["hall/#"] }), "hall/at-site/timer", { limit: 80 }, edge);
        const oven = await mqttDevice(t, edge, "hooks-oven");
        await send(oven, "device/hooks-oven/heat", 75);
        await send(oven, "device/hooks-oven/heat", 90 + phase);
        await until("a command", () => oven.received.length > 0, [edge]);
        assert.deepEqual(oven.received.map(({ payload }) => payload), [`at-site: cool ${90 + phase}`]);
        // Nobody acknowledges the broadcast of a script. This message is behind it in the queue, so both are on disk before a crash.
        await until("the broadcast", async () => (await metric(edge, "tickwire_edge_messages_total", { outcome: "queued" })) > (phase === 1 ? 2 : 0), [edge]);
        await send(oven, "plant/hooks/saved", phase);

        assert.equal(await tryJoin(t, edge, "bob", "state:limits"), "unauthorized");
        assert.equal(await tryJoin(t, edge, "ann", "state:limits"), "ok");
        assert.equal(await metric(edge, "tickwire_logic_share", { script: "in-core" }), 0);
      });

      assert.deepEqual(await payloadsOf(inCore, "plant/hooks/at-site", 4, [edge]), ["90", "91", "92", "93"]);
      const later = await mqttAt(t, edge, { filters: ["hall/#"] });
      await put(core[0], "limits", { heat: 85 });
      await shows(later, "hall/at-site/timer", { limit: 85 }, edge);
      await core[0].publish({ symbol: "EURUSD", bid: "1.3", ask: "2" });
      await shows(later, "hall/at-site/quote", { bid: "1.3", limit: 85 }, edge);
      assert.deepEqual([...display.received, ...later.received, ...inCore.on("plant/hooks/in-core")].filter(({ topic }) => topic.includes("in-core")), []);
    });

    add("a push refuses changes of states for a script with edge = true", async () => {
      for (const change of ['state.put("limits", "a", 1)', 'state.patch("limits", "a", { b = 1 })', 'state.drop("limits", "a")']) {
        const file = fileWith("writer.luau", `return { edge = true, states = { "limits" }, every = "1h", timer = function() ${change} end }`);
        const { code, stderr } = await logic(core[0], "push", file);
        assert.equal(code, 1, change);
        assert.match(stderr, /edge nodes cannot change states/);
      }
      assert.doesNotMatch((await logic(core[0], "list")).stdout, /writer/);
    });

    add("a guard that the site cannot run closes its topics there", async (t) => {
      const { stderr } = await logic(core[0], "push", fileWith("core-guard.luau", guard(false)));
      assert.match(stderr, /no edge = true, so edge locations refuse/);
      await push(core[0], "site-guard", guard(true));
      const edge = await startPlant(t, core, "guards", { settings: GENEROUS });
      await runs(edge, "plans", "site-guard");

      await enter(connect(t, core[0], "ann"), "state:core-guard");
      assert.equal(await tryJoin(t, edge, "ann", "state:core-guard"), "logic_unavailable");
      assert.equal(await tryJoin(t, edge, "ann", "state:site-guard"), "ok");
      assert.equal(await tryJoin(t, edge, "eve", "state:site-guard"), "only_ann");

      // The site must not keep the old version of a guard whose new one is only for the core.
      await push(core[0], "site-guard", guard(false));
      await until("the topic is closed", async () => (await tryJoin(t, edge, "ann", "state:site-guard")) === "logic_unavailable", [edge]);
    });

    add("minute.luau sends the mean of the site's readings to the core, also from a cut, and the core adds none", async (t) => {
      const source = readFileSync(join(EXAMPLES, "minute.luau"), "utf8");
      assert.match(source, /every = "1m"/);
      await push(core[0], "minute", source.replace('every = "1m"', 'every = "500ms"'));
      const edge = await startPlant(t, core, "paris", { settings: GENEROUS });
      await runs(edge, "plans", "minute");
      const office = await mqttAt(t, core[1], { filters: ["plant/paris/#", "plant/lyon/#", "device/paris-1/#"] });
      const display = await mqttAt(t, edge, { filters: ["plant/paris/minute"] });
      const devices = await Promise.all(["paris-1", "paris-2"].map((name) => mqttAt(t, edge, { name })));

      // The timer can fire between two readings, so the test adds up the values.
      const totalOf = (client) => client.received.map(({ payload }) => JSON.parse(payload))
        .reduce(([count, sum], { celsius, readings }) => [count + readings, sum + celsius * readings], [0, 0]);
      const report = (...readings) => Promise.all(readings.map((celsius, index) => send(devices[index], `device/paris-${index + 1}/temperature`, { celsius })));
      await report(20, 23);
      await until("the first value", () => totalOf(office)[0] === 2, [edge]);
      await cut(edge);
      await report(30, 31);
      await until("the value of the cut", () => totalOf(display)[0] === 4, [edge]);
      edge.line.mend();
      await hasSentAll(edge);
      await until("all values", () => totalOf(office)[0] >= 4, [edge]);

      assert.deepEqual(totalOf(office), [4, 104]);
      assert.deepEqual(office.received, display.received);
      const inCore = async (name, labels) => (await Promise.all(core.map((node) => metric(node, name, { script: "minute", ...labels })))).reduce((a, b) => a + b);
      assert.ok((await inCore("tickwire_logic_calls_total", { outcome: "ok" })) > 0);
      assert.deepEqual([await inCore("tickwire_logic_calls_total", { outcome: "failed" }), await inCore("tickwire_logic_effects_total")], [0, 0]);
    });

    await Promise.all(tests);

    // This changes the rights at all sites, so it runs last.
    await t.test("a site refuses all tokens if the script for rights has no edge = true", async (t) => {
      const edge = await startPlant(t, core, "guards", { settings: GENEROUS });
      await until("a quote", async () => (await statusOf(edge, "ann", "XAUUSD")) === "ok", [edge]);
      assert.equal(await statusOf(edge, "bob", "XAUUSD"), "forbidden");
      await push(core[0], "plans", PLANS.replace("edge = true", "edge = false"));
      await until("a refusal", async () => (await statusOf(edge, "ann", "XAUUSD")) === "logic_unavailable", [edge]);
    });
  });

  test("own code", { concurrency: true }, async (t) => {
    const sites = ["orders", "ticker", "aggregator", "tcp_gateway", "presence"];
    const core = await startCore(t, 3, PROGRAM_SETTINGS + OPERATOR + sites.map(keyOf).join(""), { mqtt: true });
    await core[0].publish({ symbol: "EURUSD", bid: "1.1", ask: "2" }, { symbol: "GBPUSD", bid: "1.3", ask: "2" });
    const tests = [];
    const add = (name, body) => tests.push(t.test(name, { concurrency: 1 }, body));

    add("a channel, a task, a singleton and a call run at the site", async (t) => {
      const edge = await startProgram(t, core, "orders", { settings: '[app]\nsum_every = "200ms"\n' });
      await inAllPhases(t, edge, async (t, phase) => {
        assert.equal(await tryJoin(t, edge, "eve", "orders:all"), "only for traders");
        const ann = socketOf(t, edge, "ann", { role: "trader" });
        await ann.join("orders:all");
        const seen = await socketOf(t, edge, "bob", { role: "trader" }).join("orders:all");
        assert.deepEqual(await attempt(ann, "orders:all", "order", { amount: 5 }), { reply: {} });
        // The count is in memory, so it includes an earlier order only before the first restart.
        const orders = phase === 1 ? 2 : 1;
        await until("the sum", () => seen.of("sum").at(-1)?.orders === orders, [edge]);
        assert.deepEqual([seen.of("order"), seen.of("sum").at(-1).by], [[{ user: "ann", amount: 5 }], "orders-1"]);
        assert.equal(await metric(edge, "tickwire_app_running", { name: "log limits" }), 1);
        const { code, stdout, stderr } = await operateSite(edge, "call", "count");
        assert.equal(code, 0, stderr);
        assert.match(stdout, new RegExp(`orders-1\\b.*\\b${orders}\\b`));
      });
    });

    add("a port takes messages for the core, and commands from the site and from the core", async (t) => {
      const [port] = await freePorts(1);
      const edge = await startProgram(t, core, "tcp_gateway", { settings: `[listen.app]\ngateway = "127.0.0.1:${port}"\n` });
      const topic = "plant/tcp_gateway/count";
      const office = await mqttAt(t, core[0], { filters: [topic] });
      const takesCommand = async (device, node, name) => {
        const [answer] = await Promise.all([command(node, name, "open", "reply=true"), device.answerCommand()]);
        assert.equal(answer.reply, "done", JSON.stringify(answer));
      };
      await inAllPhases(t, edge, async (t, phase) => {
        const device = await gatewayDevice(t, port, `tcp_gateway-${phase}`);
        await device.ask(FRAME.message, `${topic}\0${phase}`);
        await takesCommand(device, edge, `tcp_gateway-${phase}`);
      });
      assert.deepEqual(await payloadsOf(office, topic, 4, [edge]), ["0", "1", "2", "3"]);
      await takesCommand(await gatewayDevice(t, port, "tcp_gateway-4"), core[1], "tcp_gateway-4");
    });

    add("own code reads the core's quotes, also during a cut", async (t) => {
      const edge = await startProgram(t, core, "ticker", { edge: 'follow = ["ticker:GBPUSD"]' });
      const latest = async () => (await socketOf(t, edge, "ann").join("quote:GBPUSD")).first.bid;
      await same("the quote", latest, "1.3", [edge]);
      await cut(edge);
      assert.equal(await latest(), "1.3");
    });

    add("work on quotes gets the followed symbols, but cannot publish quotes", async (t) => {
      const edge = await startProgram(t, core, "aggregator", { edge: 'follow = ["ticker:EUR*"]' });
      const calls = () => metric(edge, "tickwire_app_updates_total", { outcome: "called" });
      const isCalled = async () => {
        const before = await calls();
        await until("a call", () => core[0].publish({ symbol: "EURUSD", bid: "1.1", ask: "2" }).then(async () => (await calls()) > before), [edge]);
      };
      await isCalled();
      const refusal = await until("the refusal", () => logged(edge, "work of custom code refused")[0], [edge]);
      assert.equal(refusal.code, "not_at_edge");
      await cut(edge);
      await edge.restart();
      edge.line.mend();
      await isCalled();
    });

    add("own code reads its states, but cannot change them", async (t) => {
      const writer = connect(t, core[0], "bob");
      await writer.join("app-state:floor:1");
      await writer.push("app-state:floor:1", "change", { put: { notice: { text: "from the core" } } });
      const edge = await startProgram(t, core, "presence", { edge: 'follow = ["app-state:floor:1"]' });
      await inAllPhases(t, edge, async (t) => {
        const ann = socketOf(t, edge, "ann");
        assert.deepEqual((await ann.join("floor:1")).first, { notice: { text: "from the core" } });
        assert.deepEqual(await attempt(ann, "floor:1", "notice", { text: "from the site" }), { reason: "not_at_edge" });
      });
    });

    await Promise.all(tests);
  });
});
