// A bad script is refused or stopped, and harms only itself.
import assert from "node:assert/strict";
import { test } from "node:test";
import { fileWith, logged, logic, metric, observeRows, push, startNode, until } from "../../support/js/harness.mjs";
import { ask, connect, enter } from "../../support/js/phoenix.mjs";

/** Each of these scripts guards the room with its name. */
const GUARDS = ["good", "bad", "other"];

const settings = (callTime) => `[logic]
call_time = "${callTime}"
cpu = 2.0

[[channel]]
pattern = "ticker:*"
kind = "ticker"

[[channel]]
pattern = "room:open"
kind = "room"
${GUARDS.map((name) => `
[[channel]]
pattern = "room:${name}"
kind = "room"
echo = ["run", "rest"]
logic = "${name}"
`).join("")}`;

/** A guard that runs `body` from its line 3 for the event `run`, and accepts the event `rest`. */
const guard = (body) => `return { message = function(client, topic, event, payload)
  if event == "rest" then return true end
  ${body}
end }`;

/** Connects a user to the room of a script. Returns a function that sends an event there. */
async function member(t, node, script, user) {
  const client = connect(t, node, user);
  await enter(client, `room:${script}`);
  return (event) => ask(client, `room:${script}`, event, {});
}

async function lastError(node, label) {
  const rows = await observeRows(node, "logic");
  return rows.find(({ script }) => script === label).last_error;
}

/** Starts a node with a ticker client and a good script. `goesOn` checks that both still work, on the same socket. */
async function startWatched(t, callTime) {
  const node = await startNode(t, settings(callTime));
  await push(node, "good", guard("return true, {is = 'good'}"));
  const client = connect(t, node, "witness");
  const ticker = await client.join("ticker:EURUSD");
  await enter(client, "room:good");
  let price = 0;
  const goesOn = async () => {
    const bid = String(++price);
    await node.publish({ symbol: "EURUSD", bid, ask: "1000" });
    assert.deepEqual(await ask(client, "room:good", "run", {}), { reply: { is: "good" } });
    await until("the quote", () => ticker.of("update").at(-1)?.bid === bid, [node]);
    assert.deepEqual([ticker.joins.length, ticker.errors], [1, 0]);
  };
  return { node, goesOn };
}

/** Tests that a call with `body` fails with a matching error, and that the next call works. */
function stops(t, { node, goesOn }, name, body, error) {
  return t.test(`${name} is stopped`, async (t) => {
    const label = `bad@${await push(node, "bad", guard(body))}`;
    const send = await member(t, node, "bad", "ann");
    const [answer] = await Promise.all([send("run"), goesOn()]);
    assert.deepEqual(answer, { reason: "logic_failed" });
    const message = await lastError(node, label);
    assert.ok(message.startsWith(`${label}:`), message);
    assert.match(message, error);
    assert.deepEqual(await send("rest"), { reply: {} });
  });
}

test("scripts that use too much time", async (t) => {
  const watched = await startWatched(t, "30ms");
  const { node, goesOn } = watched;
  const time = /:3: the call has used more than 30ms of processor time \(logic\.call_time\)/;
  await stops(t, watched, "an endless loop", "while true do end", time);
  await stops(t, watched, "an endless loop that catches its errors", "while true do pcall(function() while true do end end) end", time);
  await stops(t, watched, "a slow pattern", "string.find(string.rep('a', 30000), '.-.-.-.-b')", time);

  await t.test("an endless loop at the start is refused with the push", async () => {
    const { code, stderr } = await logic(node, "push", fileWith("start.luau", "local n = 0\nwhile true do n += 1 end"));
    assert.equal(code, 1);
    assert.match(stderr, /start\.luau:2: the start has used more than/);
    await goesOn();
  });

  await t.test("one user's slow calls pause only this user, and not for ever", async (t) => {
    const version = await push(node, "bad", guard("while client.user == 'slow' do end return true"));
    const calls = (outcome) => metric(node, "tickwire_logic_calls_total", { version, outcome });
    const [slow, quick] = await Promise.all(["slow", "quick"].map((user) => member(t, node, "bad", user)));
    const ofQuick = [];
    await until("a call that does not run", async () => {
      await Promise.all([slow("run"), slow("run")]);
      ofQuick.push(await quick("run"));
      return calls("paused");
    }, [node]);
    assert.deepEqual(ofQuick.filter(({ reason }) => reason), []);
    assert.ok(await calls("failed") >= 3, "it takes three slow calls");
    assert.deepEqual(logged(node, "a script pauses, because its calls exceed their limits"), []);
    await until("the end of the pause", async () => (await slow("rest")).reply, [node]);
  });

  await t.test("an endless loop in a quote hook pauses its script, while quotes and other scripts go on", async (t) => {
    const label = `loop@${await push(node, "loop", 'return { symbols = {"*"}, quote = function() while true do end end }')}`;
    await push(node, "relay", `return { symbols = {"MARK"}, quote = function(quote) broadcast("room:open", "seen", {bid = quote.bid}) end }`);
    const room = await connect(t, node).join("room:open");
    await until("the pause", async () => {
      await node.publish(...["A", "B", "C", "D", "E"].map((symbol) => ({ symbol, bid: "1", ask: "2" })));
      return logged(node, "a script pauses, because its calls exceed their limits").some(({ script }) => script === label);
    }, [node]);
    await goesOn();
    await node.publish({ symbol: "MARK", bid: "7", ask: "8" });
    await until("the call of the other script", () => room.of("seen").at(-1)?.bid === "7", [node]);
  });
});

test("scripts that are invalid, too large or curious", async (t) => {
  const watched = await startWatched(t, "1s");
  const { node, goesOn } = watched;

  await t.test("a syntax error is refused with file and line, and the running version stays", async () => {
    const file = fileWith("good.luau", "-- a comment\nreturn {\n  message = function() retrun true end,\n}\n");
    const { code, stdout, stderr } = await logic(node, "push", file);
    assert.deepEqual([code, stdout], [1, ""]);
    assert.ok(stderr.includes(`${file}:3: `), stderr);
    await goesOn();
  });

  await t.test("bytecode is refused", async () => {
    // How files of Luau and of Lua 5.4 begin.
    for (const bytes of [[6, 3, 0, 0, 1, 1, 0, 0, 1, 2, 0], [0x1b, 0x4c, 0x75, 0x61, 0x54, 0, 0x19, 0x93]]) {
      const { code, stderr } = await logic(node, "push", fileWith("good.luau", Buffer.from(bytes)));
      assert.equal(code, 1);
      assert.match(stderr, /bytecode is not accepted/);
    }
    await goesOn();
  });

  await t.test("source that is nested too deeply is refused", async () => {
    const { code, stderr } = await logic(node, "push", fileWith("deep.luau", `return ${"(".repeat(100_000)}1${")".repeat(100_000)}`));
    assert.equal(code, 1);
    assert.match(stderr, /deep\.luau:1: /);
    await goesOn();
  });

  const memory = /more than 4096 KiB of memory \(logic\.memory\)/;
  const effects = /more than 1000 effects/;
  await stops(t, watched, "deep recursion", "local function f() return 1 + f() end f()", /stack overflow|logic\.memory/);
  await stops(t, watched, "deep recursion through the library", "local function f() string.gsub('a', 'a', f) end f()", /stack overflow/);
  await stops(t, watched, "a search that would take too long", "string.rep('a', 1e6):find(string.rep('a', 5e5) .. 'b', 1, true)", /could take too long/);
  await stops(t, watched, "a huge string", "local text = 'x' for _ = 1, 40 do text ..= text end", memory);
  await stops(t, watched, "a huge table", "local list = {} while true do table.insert(list, table.create(100, 0)) end", memory);
  await stops(t, watched, "a huge payload", "return true, {body = string.rep('x', 9e5)}", /the result has more than \d+ bytes/);
  await stops(t, watched, "a flood of log lines in one call", "while true do log('flood') end", effects);

  await t.test("a call can have 1,000 effects, and one with more has none", async (t) => {
    await push(node, "bad", guard(`local name = client.user
      for number = 1, (if name == "modest" then 1000 else 1001) do pcall(broadcast, "room:open", name, {number = number}) end
      return true`));
    const room = await connect(t, node).join("room:open");
    assert.deepEqual(await (await member(t, node, "bad", "greedy"))("run"), { reason: "logic_failed" });
    assert.deepEqual(await (await member(t, node, "bad", "modest"))("run"), { reply: {} });
    await until("the last effect", () => room.of("modest").at(-1)?.number === 1000, [node]);
    assert.deepEqual([room.of("modest").length, room.of("greedy").length], [1000, 0]);
    await goesOn();
  });

  await t.test("a flood of log lines in many calls is dropped and counted", async (t) => {
    const version = await push(node, "bad", guard("for _ = 1, 1000 do log('flood') end return true"));
    const count = (outcome) => metric(node, "tickwire_logic_effects_total", { version, outcome });
    const send = await member(t, node, "bad", "ann");
    for (let call = 0; call < 5; call++) assert.deepEqual(await send("run"), { reply: {} });
    await until("all lines are counted", async () => (await count("applied")) + (await count("dropped")) === 5000, [node]);
    assert.ok(await count("dropped") > await count("applied"));
    await goesOn();
  });

  await t.test("a script has no way to files, the system or other code", async (t) => {
    const names = ["io", "os", "require", "package", "debug", "load", "loadstring", "loadfile", "dofile", "getfenv", "setfenv", "_G", "string.dump"];
    await push(node, "bad", guard(`return true, {${names.map((name) => `["${name}"] = type(${name})`)}, math = type(math)}`));
    const { reply } = await (await member(t, node, "bad", "ann"))("run");
    assert.deepEqual(reply, { ...Object.fromEntries(names.map((name) => [name, "nil"])), math: "table" });
  });

  await t.test("a script cannot see or change the globals and libraries of another one", async (t) => {
    await push(node, "bad", guard(`pcall(function() secret = "bad" end)
      pcall(function() string.upper = string.lower end)
      pcall(function() getmetatable("").__index = {upper = string.lower} end)
      pcall(rawset, math, "pi", 3)
      return true, {secret = secret}`));
    await push(node, "other", guard(`return true, {secret = type(secret), upper = string.upper("a") .. ("b"):upper(), pi = math.pi}`));
    const [bad, other] = await Promise.all(["bad", "other"].map((script) => member(t, node, script, "ann")));
    assert.deepEqual(await bad("run"), { reply: { secret: "bad" } });
    assert.deepEqual(await other("run"), { reply: { secret: "nil", upper: "AB", pi: Math.PI } });
  });
});
