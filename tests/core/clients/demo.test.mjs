// The demo endpoint provokes behaviour that other channels never show: crashes, stops, refusals and binary messages.
import assert from "node:assert/strict";
import { after, afterEach, before, describe, test } from "node:test";
import { Server, eventually, until } from "../../support/js/harness.mjs";
import { PhoenixClient, libraries } from "../../support/js/phoenix.mjs";
import { closeAll, runBehaviours } from "./behaviours.mjs";
import { Proxy } from "./proxy.mjs";

const bytes = (...values) => new Uint8Array(values).buffer;
const numbers = (buffer) => [...new Uint8Array(buffer)];

const behaviours = [
  {
    name: "a crashed channel is joined again, and other channels are not affected",
    needs: ["push", "rejoin"],
    async run({ open, own }) {
      const [left, right] = [open(), open()];
      const [crashing, neighbour, other] = await Promise.all([left.join(`room:${own}`), left.join(`room:${own}-neighbour`), right.join(`room:${own}`)]);
      for (let i = 1; i <= 3; i++) {
        left.cast(`room:${own}`, i === 2 ? "stop_reason" : "crash");
        await eventually(() => crashing.joins.length === 1 + i, { what: `join ${1 + i}` });
        assert.deepEqual(await left.push(`room:${own}`, "echo", { i }), { i });
      }
      assert.deepEqual(await left.push(`room:${own}-neighbour`, "echo", { there: 1 }), { there: 1 });
      assert.deepEqual([neighbour.joins.length, other.joins.length], [1, 1]);
    },
  },
  {
    name: "refused and crashed joins return a reason",
    needs: [],
    async run({ open }) {
      const connection = open();
      await assert.rejects(connection.join("room:forbidden"), ({ status, response }) => status === "error" && /unauthorized/.test(JSON.stringify(response)));
      await assert.rejects(connection.join("room:crash_join"), ({ status, response }) => status === "error" && /join crashed/.test(JSON.stringify(response)));
    },
  },
  {
    name: "replies may be successful, errors, empty or late",
    needs: ["push"],
    async run({ open, own }) {
      const connection = open();
      const topic = `room:${own}`;
      await connection.join(topic);
      await assert.rejects(connection.push(topic, "echo_error", { no: "way" }), { status: "error", response: { no: "way" } });
      assert.deepEqual(await connection.push(topic, "reply_status_only", { a: 1 }), {});
      // The late reply takes only 100 ms, and a stall between the two pushes can be longer.
      await eventually(async () => {
        const [late, soon] = await Promise.all([
          connection.push(topic, "late_reply", { late: 1 }).then((reply) => ({ reply, at: performance.now() })),
          connection.push(topic, "echo", { soon: 1 }).then((reply) => ({ reply, at: performance.now() })),
        ]);
        assert.deepEqual([late.reply, soon.reply], [{ late: 1 }, { soon: 1 }]);
        assert.ok(soon.at < late.at, "the late reply must not delay the other one");
        return true;
      }, { what: "a reply overtakes the late one" });
    },
  },
  {
    name: "pushes reach only their client, broadcasts all members, both in order",
    needs: ["push", "order", "reply"],
    async run({ open, own }) {
      const [left, right] = [open(), open()];
      const topic = `room:${own}`;
      const [mine, theirs] = await Promise.all([left.join(topic), right.join(topic)]);
      await left.push(topic, "shout_reply", { to: "all" });
      left.cast(topic, "shout_from", { to: "others" });
      left.cast(topic, "push_me", { to: "me" });
      await left.push(topic, "push_n", { n: 1000 });
      await left.push(topic, "shout_n", { n: 1000 });
      await eventually(() => theirs.of("seq").length === 1000, { what: "a thousand broadcasts" });
      await eventually(() => mine.of("seq").length === 2000, { what: "a thousand pushes and a thousand broadcasts" });
      const counted = Array.from({ length: 1000 }, (_, i) => i);
      assert.deepEqual(mine.of("seq").map(({ i }) => i), [...counted, ...counted]);
      assert.deepEqual(theirs.of("seq").map(({ i }) => i), counted);
      assert.deepEqual([mine.of("shout"), mine.of("shout_from"), mine.of("pushed")], [[{ to: "all" }], [], [{ to: "me" }]]);
      assert.deepEqual([theirs.of("shout"), theirs.of("shout_from"), theirs.of("pushed")], [[{ to: "all" }], [{ to: "others" }], []]);
    },
  },
  {
    name: "a stopped channel stays closed until it is joined again",
    needs: ["push", "ends"],
    async run({ open, own }) {
      const connection = open();
      for (const [i, event] of ["stop", "stop_noreply", "stop_shutdown"].entries()) {
        const topic = await connection.join(`room:${own}`);
        if (event === "stop") assert.deepEqual(await connection.push(`room:${own}`, event, { i }), { i });
        else connection.cast(`room:${own}`, event);
        await eventually(() => topic.closes === 1, { what: `a close after ${event}` });
        assert.equal(topic.joins.length, 1);
      }
    },
  },
  {
    name: "join parameters arrive unchanged",
    needs: ["params", "reply"],
    async run({ open, own }) {
      const params = { echo_params: true, deep: { list: [1, "zwei", false] }, text: "äöü €" };
      assert.deepEqual((await open().join(`room:${own}`, params)).first, { params });
      const topic = await open().join(`room:${own}`, { push_on_join: true });
      await eventually(() => topic.of("hello").length === 1, { what: "the push right after the join" });
    },
  },
  {
    name: "a client that gives its name when it joins is present until it untracks itself",
    needs: ["presence", "push"],
    async run({ open, own }) {
      const topic = `room:${own}`;
      const [anna, seven] = [open(), open()];
      await anna.join(topic, { user_id: "anna", meta: { on: "web" } });
      await seven.join(topic, { user_id: 7 });
      const listed = async () => {
        const { anna, ...others } = await seven.push(topic, "presence_list");
        return [anna?.metas.map(({ on, away, phx_ref_prev }) => [on, away, typeof phx_ref_prev]), Object.keys(others)];
      };
      assert.deepEqual(await listed(), [[["web", undefined, "undefined"]], ["7"]]);
      await anna.push(topic, "update_meta", { away: true });
      assert.deepEqual(await listed(), [[["web", true, "string"]], ["7"]]);
      await eventually(async () => (await seven.present(topic)).anna?.metas.every(({ away }) => away), { what: "the changed metadata" });
      await anna.push(topic, "untrack");
      assert.deepEqual(await listed(), [undefined, ["7"]]);
      await eventually(async () => Object.keys(await anna.present(topic)).join() === "7", { what: "the entry is removed" });
    },
  },
  {
    name: "connection parameters arrive unchanged",
    needs: ["push"],
    async run({ open, own }) {
      const connection = open({ colour: "grün & blau", "user[id]": "7" });
      await connection.join(`room:${own}`);
      const { params, auth_token } = await connection.push(`room:${own}`, "connect_info");
      assert.deepEqual([params.colour, params["user[id]"], auth_token], ["grün & blau", "7", null]);
    },
  },
  {
    name: "binary payloads work in replies, broadcasts and pushes",
    needs: ["binary"],
    async run({ open, own }) {
      const [left, right] = [open(), open()];
      const topic = `room:${own}`;
      const [mine, theirs] = await Promise.all([left.join(topic), right.join(topic)]);
      const sent = Array.from({ length: 256 }, (_, i) => i);
      assert.deepEqual(numbers(await left.push(topic, "binary_echo", bytes(...sent))), sent);
      await assert.rejects(left.push(topic, "binary_error", bytes(1, 2)), ({ status, response }) => status === "error" && numbers(response).join() === "1,2");
      left.cast(topic, "binary_shout", bytes(0, 255, 10));
      left.cast(topic, "binary_push", bytes());
      await left.push(topic, "binary_out", { n: 3, b: 7, event: "out" });
      await eventually(() => theirs.of("binary_shout").length === 1, { what: "a binary broadcast" });
      assert.deepEqual([mine.of("binary_shout"), mine.of("binary_pushed"), mine.of("out")].map(([got]) => numbers(got)), [[0, 255, 10], [], [7, 7, 7]]);
      assert.deepEqual(numbers(theirs.of("binary_shout")[0]), [0, 255, 10]);
    },
  },
  {
    name: "a payload of five megabytes is echoed",
    needs: ["push", "big"],
    async run({ open, own }) {
      const connection = open();
      await connection.join(`room:${own}`);
      const text = "0123456789abcdef".repeat(327_680);
      assert.ok((await connection.push(`room:${own}`, "echo", { text })).text === text);
    },
  },
  {
    name: "a client reconnects after a disconnect by socket ID",
    needs: ["push", "reconnect", "reopen"],
    async run({ server, open, own }) {
      const connection = open({ socket_id: own });
      const topic = await connection.join(`room:${own}`);
      const answer = await fetch(server.url(`/demo/disconnect?id=users_socket:${own}`), { method: "POST" });
      assert.ok(answer.ok, `${answer.status}`);
      await eventually(() => topic.joins.length === 2, { what: "joined again", within: 30_000, detail: () => connection.log ?? "" });
      assert.deepEqual(await connection.push(`room:${own}`, "echo", { back: 1 }), { back: 1 });
    },
  },
];

let server;
before(async () => { server = await Server.startFile("config/demo.toml"); });
after(async () => { await server?.stop(); });

runBehaviours(behaviours, () => ({ server }));

describe("transports", () => {
  const connections = [];
  afterEach(() => closeAll(connections));
  const phoenix = (library, options) => {
    const connection = new PhoenixClient(libraries[library](), { url: server.socket(), ...options });
    connections.push(connection);
    return connection;
  };

  test("a WebSocket is closed only if its heartbeats stop", async () => {
    const url = server.socket("/socket_fast");
    const [lively, idle] = [400, 60_000].map((heartbeatIntervalMs) => phoenix("phoenix.js 1.8", { url, heartbeatIntervalMs }));
    const [kept, lost] = await Promise.all([lively.join("room:lively"), idle.join("room:idle")]);
    // After a stall of 400 ms, the library itself closes the lively socket.
    await until("a lively socket outlasts two idle ones", async () => {
      const [keptJoins, lostJoins] = [kept.joins.length, lost.joins.length];
      await eventually(() => lost.joins.length >= lostJoins + 2, { what: "two idle timeouts" });
      assert.equal(kept.joins.length, keptJoins);
      return true;
    });
  });

  test("a long-polling client joins again after its session token expires", async () => {
    const connection = phoenix("phoenix.js 1.8", { url: server.socket("/socket_fast"), transport: "longpoll" });
    const topic = await connection.join("room:poll");
    await eventually(() => topic.joins.length >= 3, { what: "two tokens expired", within: 40_000 });
    assert.deepEqual(await until("an echo", () => connection.push("room:poll", "echo", { still: 1 })), { still: 1 });
  });

  for (const transport of ["websocket", "longpoll"]) {
    test(`authToken arrives over ${transport}`, async () => {
      const authToken = "opaque-to-the-server";
      const connection = phoenix("phoenix.js 1.8", { transport, authToken, params: { token: "another" } });
      await connection.join("room:auth");
      const { auth_token, params } = await connection.push("room:auth", "connect_info");
      assert.equal(auth_token, authToken);
      assert.equal(params.token, "another");
    });
  }

  for (const [library, transport] of [["phoenix.js 1.4", "longpoll"], ["phoenix.js 1.8", "longpoll"], ["phoenix.js 1.8", "websocket"]]) {
    test(`${library} connects over ${transport} to a URL that ends in a slash, with nested parameters`, async () => {
      const params = { user: { id: 7, tags: ["a", "b"] }, "list[]": "c" };
      const connection = phoenix(library, { url: server.socket("/socket/"), transport, params });
      await connection.join("room:nested");
      const seen = (await connection.push("room:nested", "connect_info")).params;
      assert.deepEqual([seen.user, seen.list], [{ id: "7", tags: { 0: "a", 1: "b" } }, ["c"]]);
      assert.equal(seen["user[id]"], "7");
    });
  }

  test("compression is negotiated and used if the mount enables it", async () => {
    const text = "compress me ".repeat(20_000);
    for (const [path, extension] of [["/socket_compress", "permessage-deflate"], ["/socket", ""]]) {
      const connection = phoenix("phoenix.js 1.8", { url: server.socket(path) });
      await connection.join("room:deflate");
      assert.equal(connection.socket.conn.extensions, extension);
      assert.equal((await connection.push("room:deflate", "echo", { text })).text, text);
    }
  });

  for (const library of ["phoenix.js 1.7", "phoenix.js 1.8"]) {
    test(`${library} falls back to long polling if upgrades are refused, and reconnects after a restart`, async () => {
      const proxy = await Proxy.to(server.http, { refuseUpgrades: true });
      try {
        const stored = new Map();
        const sessionStorage = { getItem: (key) => stored.get(key) ?? null, setItem: (key, value) => stored.set(key, value) };
        const connection = phoenix(library, { url: proxy.socket(), longPollFallbackMs: 1_000, sessionStorage });
        const topic = await connection.join("room:fallback");
        assert.ok(proxy.refused > 0, "the client must have tried a WebSocket first");
        assert.deepEqual(await connection.push("room:fallback", "echo", { by: "poll" }), { by: "poll" });
        await server.restart();
        await eventually(() => topic.joins.length >= 2, { what: "joined again", within: 30_000 });
        assert.deepEqual(await connection.push("room:fallback", "echo", { by: "poll" }), { by: "poll" });
        await closeAll(connections);
      } finally {
        await proxy.stop();
      }
    });
  }
});
