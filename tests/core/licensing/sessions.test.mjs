// The session limit and the session records, on real nodes.
import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import WebSocket from "ws";
import {
  eventually, fileWith, formCluster, logged, metric, reload, restartAll, same, startNode, startNodes, tickwire, tokenOf, until,
} from "../../support/js/harness.mjs";
import { grpcGetQuote, levelsOf, openCoap, request, user } from "../../support/js/protocols.mjs";
import { READERS, SETTINGS } from "../../support/js/readers.mjs";
import { startReceiver } from "../../support/js/sink-receiver.mjs";

const CLAIMS = { "auth.jwt.entitlements_claim": "entitlements", "auth.jwt.sessions_claim": "sessions" };
const LOGINS = { "sessions.count": "logins" };
const LIMITED = "4409 session_limit";

const sinkTo = (url) => `[[sink]]\nkind = "http"\nwhat = "sessions"\nevery = "50ms"\nurl = "${url}"\n`;

/** Starts nodes with a limit of one, whose records go to `receiver.rows`. */
async function start(t, count, policy, set = {}) {
  const receiver = Object.assign(await startReceiver(t), { isUp: true });
  const settings = (data) => `${SETTINGS}\n[sessions]\nlimit = 1\non_limit = "${policy}"\npath = "${data}/sessions"\n${sinkTo(receiver.url)}`;
  const options = { mqtt: true, coap: true, set: { ...CLAIMS, "sessions.count": "connections", ...set } };
  const nodes = count === 1 ? [await startNode(t, settings, options)] : await startNodes(t, count, settings, options);
  const records = (event, name) => receiver.rows.filter((row) => row.event === event && (!name || row.user === name));
  return { nodes, receiver, records };
}

/** Opens a socket, and waits until a worker serves it. `ending` is set when it closes. */
function open(t, node, name, claims, token = tokenOf(name, claims)) {
  return eventually(async () => {
    const socket = new WebSocket(node.socket(`/socket/websocket?vsn=2.0.0&token=${token}`));
    t.after(() => socket.terminate());
    const closed = new Promise((resolve) => socket.on("error", () => {}).on("close", (code, reason) => resolve(socket.ending = `${code} ${reason}`)));
    await once(socket, "open");
    socket.ping();
    await Promise.race([once(socket, "pong"), closed]);
    return socket.ending?.startsWith("1006") ? undefined : socket;
  }, { what: `a socket of ${name}`, within: 60_000 });
}

const endings = (sockets, expected) => same("the endings", () => sockets.map((socket) => socket.ending ?? "open"), expected);

/** Waits until each node has ended a new excess session, so that it has also judged all earlier ones. */
function checked(t, nodes) {
  return Promise.all(nodes.map(async (node) => {
    const name = `probe-${crypto.randomUUID()}`;
    const pair = [await open(t, node, name, { sid: "a" }), await open(t, node, name, { sid: "b" })];
    await until("the end of an excess session", () => pair.some((socket) => socket.ending === LIMITED));
    pair.forEach((socket) => socket.close());
  }));
}

for (const policy of ["close_oldest", "refuse_newest"]) {
  test(`${policy}: 1,000 users connect to two nodes at once, and each keeps exactly one connection`, async (t) => {
    const { nodes, records } = await start(t, 3, policy);
    let slowest = 0;
    const pairs = await Promise.all(Array.from({ length: 1_000 }, async (_, index) => {
      const pair = await Promise.all([index, index + 1].map((at) => open(t, nodes[at % 3], `user-${index}`)));
      const connectedAt = performance.now();
      for (const socket of pair) socket.on("close", () => { slowest = Math.max(slowest, performance.now() - connectedAt); });
      return pair;
    }));
    await until("one end for each user", () => pairs.every((pair) => pair.some((socket) => socket.ending)));
    t.diagnostic(`no user had two connections for more than ${Math.round(slowest)} ms`);
    await same("the records", () => [records("start").length, records("end").length], [2_000, 1_000]);
    await checked(t, nodes);
    for (const pair of pairs) assert.deepEqual(pair.map((socket) => socket.ending ?? "open").sort(), [LIMITED, "open"]);

    const sockets = [];
    for (const node of nodes) sockets.push(await open(t, node, "professional", { sessions: 2 }));
    await endings(sockets, policy === "close_oldest" ? [LIMITED, "open", "open"] : ["open", "open", LIMITED]);
  });

  test(`${policy}: the connections of a login are one session at all nodes, and its newest ones stay`, async (t) => {
    const { nodes, records } = await start(t, 2, policy, { ...LOGINS, "sessions.connections_per_login": 2 });
    const renewed = async (socket, token) => {
      for (const [ref, event, payload] of [["1", "phx_join", {}], ["2", "access_token", { access_token: token }]]) {
        socket.send(JSON.stringify(["1", ref, "ticker:IBM", event, payload]));
        await once(socket, "message");
      }
      return token;
    };

    await Promise.all(["sid", "origin_jti", "unnamed"].map(async (name) => {
      const token = (login, jti) => tokenOf(name, name === "unnamed" ? { jti: login + jti } : { [name]: login, jti });
      const connect = (index, secret) => open(t, nodes[index], name, {}, secret);
      const first = await connect(0, token("phone", 1));
      const secret = name === "unnamed" ? await renewed(first, token("phone", 2)) : token("phone", 2);
      const sockets = [first, await connect(1, secret), await connect(0, secret)];
      await endings(sockets, [LIMITED, "open", "open"]);

      sockets.push(await connect(1, token("desktop", 1)));
      await endings(sockets, policy === "close_oldest" ? [LIMITED, LIMITED, LIMITED, "open"] : [LIMITED, "open", "open", LIMITED]);
    }));

    await until("the records", () => records("start", "sid").length === 4);
    assert.equal(new Set(records("start", "sid").map((row) => row.login)).size, 2);
  });
}

// With this policy, any trace of an old session would displace the new one.
test("restarts and crashes end no user's only connection, and every recorded session gets an end", async (t) => {
  const { nodes, receiver, records } = await start(t, 3, "refuse_newest");
  const names = Array.from({ length: 50 }, (_, index) => `user-${index}`);
  const reasons = () => names.map((name) => records("end", name).map((row) => row.reason).sort());
  const started = (count) => until("the recorded starts", () => names.every((name) => records("start", name).length === count));
  let sockets = await Promise.all(names.map((name) => open(t, nodes[0], name)));
  for (const [step, signal] of ["SIGTERM", "SIGTERM", "SIGTERM", "SIGKILL"].entries()) {
    await started(step + 1);
    const next = nodes[(step + 1) % 3];
    const moved = sockets.map((socket, index) => new Promise((resolve) => socket.on("close", () => resolve(open(t, next, names[index])))));
    await nodes[step % 3].restart(signal);
    sockets = await Promise.all(moved);
    await formCluster(nodes);
    await checked(t, [next]);
    assert.deepEqual(sockets.map((socket) => socket.ending).filter(Boolean), []);
  }
  await same("the ends after one crash", reasons, names.map(() => ["node_crashed", "shutdown", "shutdown", "shutdown"]));

  await started(5);
  receiver.isUp = false;
  await open(t, nodes[2], "unsent");
  await until("a logged start", () => logged(nodes[2], "session started").some((entry) => entry.user === "unsent"));
  await restartAll(nodes, "SIGKILL");
  receiver.isUp = true;
  await same("the end of the unsent session", () => records("end", "unsent").map((row) => row.reason), ["node_crashed"]);
  const ids = (event) => records(event).map((row) => row.id).sort();
  await until("one end for each start", () => assert.deepEqual(ids("end"), ids("start")) ?? true);
});

test("a node that stops delivers all records although its receiver fails at first, or else exits with an error", async (t) => {
  const { nodes: [node], receiver, records } = await start(t, 1, "close_oldest");
  const connect = async (name) => {
    await open(t, node, name);
    await request(node, user(`${name}'s stream`), "/v1/stream?topics=ticker:IBM");
  };
  Object.assign(receiver, { isUp: false, refusal: 401 });
  await connect("ann");
  const stopped = node.down();
  await until("the last records", () => logged(node, "session ended").length === 2);
  // Other sinks give up after three refusals.
  receiver.refused = 0;
  await until("further attempts", () => receiver.refused > 4);
  receiver.isUp = true;
  assert.equal(await stopped, 0);
  assert.deepEqual([records("start").length, records("end").map((row) => row.reason)], [2, ["shutdown", "shutdown"]]);

  node.args.push("--set", "drain.deadline=2s");
  await node.up();
  receiver.isUp = false;
  await connect("bob");
  assert.equal(await node.down(), 1);
  assert.match(node.log, /sessions_unsent.*records\W+4/);
});

test("each protocol counts towards the limit, and tells its client", async (t) => {
  const { nodes: [node], records } = await start(t, 1, "close_oldest");
  await node.publish({ symbol: "IBM", bid: "1", ask: "2" }, { symbol: "AAPL", bid: "1", ask: "2" });
  await Promise.all([
    ["WebSocket", "websocket", LIMITED],
    ["long polling", "longpoll", "closed"],
    ["event stream", "sse", "close session_limit"],
    ["gRPC", "grpc", "RESOURCE_EXHAUSTED session_limit"],
    ["MQTT 3.1.1", "mqtt", "closed"],
    ["MQTT 5", "mqtt", "closed"],
    ["CoAP", "coap", "4.03"],
    ["y-websocket", "yjs", LIMITED],
    ["Hocuspocus", "yjs", LIMITED],
  ].map(async ([door, protocol, ending]) => {
    const reader = await READERS[door](t, node, user(door), protocol === "yjs" ? "doc:notes" : "ticker:IBM");
    await open(t, node, door);
    await same(`the end of ${door}`, reader.ending, ending);
    await same(`the record of ${door}`, () => records("end", door).map((row) => `${row.protocol} ${row.reason}`)[0], `${protocol} session_limit`);
  }));

  const watchlist = await request(node, user("watcher"), "/v1/watchlist?symbols=IBM&fields=bid");
  await open(t, node, "watcher");
  assert.match(await watchlist.text(), /event: close\ndata: {"reason":"session_limit"}\n\n$/);

  const { client, query } = await openCoap(node, user("observer"));
  t.after(() => client.close());
  for (const topic of ["ticker:IBM", "ticker:AAPL"]) await client.observe(`/ps/${levelsOf(topic)}?${query}`);
  await open(t, node, "later");
  await until("a later record", () => records("start", "later").length > 0);
  assert.equal(records("start", "observer").length, 1);
});

test("all protocols share the session of their login, and end with it", async (t) => {
  const { nodes: [node], records } = await start(t, 1, "close_oldest", { ...LOGINS, "auth.jwt.login_claim": "app.device" });
  await node.publish({ symbol: "IBM", bid: "1", ask: "2" });
  const doors = ["WebSocket", "long polling", "event stream", "gRPC", "MQTT 5", "CoAP", "y-websocket", "Hocuspocus"];
  const readers = await Promise.all(doors.map((door) => {
    const who = user("ann", { app: { device: "phone" }, jti: door });
    return READERS[door](t, node, who, doors.indexOf(door) < 6 ? "ticker:IBM" : "doc:notes");
  }));
  await checked(t, [node]);
  assert.deepEqual([readers.filter((reader) => reader.ending()), records("end", "ann")], [[], []]);

  await open(t, node, "ann", { app: { device: "desktop" } });
  await until("the end of all readers", () => readers.every((reader) => reader.ending()));
});

test("single requests for prices leave one pair of records for each user, and displace nobody", async (t) => {
  const { nodes: [node], records } = await start(t, 1, "close_oldest", { "auth.anonymous.read": false });
  await node.publish({ symbol: "IBM", bid: "1", ask: "2" });
  const read = async (name, path, claims) => (await request(node, user(name, claims), path)).status;
  const history = "history?symbol=IBM&resolution=1&from=0&to=4000000000&countback=1";
  const paths = [
    "/v1/quotes", "/v1/quotes/IBM", "/v1//quotes/IBM", "/v1/bars/IBM?interval=1m", "/v1/trades/IBM", "/v1/topics/ticker:IBM",
    `/udf/${history}`, `/udf/adjusted/${history}`, "/udf/quotes?symbols=IBM,UNKNOWN", "/v1/symbols",
  ];
  await open(t, node, paths[0]);
  for (const path of [...paths, ...paths]) assert.equal(await read(path, path), 200, path);
  await grpcGetQuote(node, user("caller"), "ticker:IBM");
  assert.equal(await read("refused", "/v1/quotes/IBM", { allow: [] }), 403);
  assert.equal(await read("refused", "/udf/quotes?symbols=IBM", { allow: [] }), 200);
  const coapPaths = ["/ps/ticker/IBM", "/ps/$top/movers"];
  for (const path of coapPaths) {
    const { client, query } = await openCoap(node, user(path));
    t.after(() => client.close());
    assert.match((await client.request("GET", `${path}?${query}`)).code, /^2\./, path);
  }
  const lastRequestUs = (Date.now() + 1) * 1_000;

  await checked(t, [node]);
  assert.equal(await node.down(), 0);
  const rows = (event) => records(event).filter((row) => row.protocol !== "websocket");
  const expected = [...paths.map((path) => `http ${path}`), ...coapPaths.map((path) => `coap_get ${path}`), "grpc_unary caller"].sort();
  for (const event of ["start", "end"]) assert.deepEqual(rows(event).map((row) => `${row.protocol} ${row.user}`).sort(), expected);
  assert.ok(rows("end").every((row) => row.end_us <= lastRequestUs));
  assert.deepEqual(records("end", paths[0]).map((row) => row.reason), ["shutdown", "shutdown"]);
});

test("an abandoned long-polling session keeps nobody out, and its client learns the code at any node", async (t) => {
  const { nodes, records } = await start(t, 2, "refuse_newest");
  const poll = async (node, token, options) => (await fetch(node.url(`/socket/longpoll?vsn=2.0.0&token=${token}`), options)).json();
  const { token } = await poll(nodes[0], tokenOf("ann"));
  await open(t, nodes[1], "ann");
  await same("the ended session", () => records("end").map((row) => row.protocol), ["longpoll"]);
  for (const node of nodes) {
    for (const options of [{}, { method: "POST", body: '[null,"1","phoenix","heartbeat",{}]' }]) {
      await same("the answer", () => poll(node, token, options), { status: 403, reason: "session_limit" });
    }
  }
});

test("the log and the sink have the same records, and follow a renewed token and a changed role", async (t) => {
  const { nodes: [node], records } = await start(t, 1, "close_oldest");
  const name = 'ann "the\nbroker"';
  const before = Date.now();
  const first = await open(t, node, name, { entitlements: ["CME", "NASDAQ"], sessions: 2 });
  const second = await open(t, node, name, { sessions: 2 });
  first.send(JSON.stringify(["1", "1", "ticker:IBM", "phx_join", {}]));
  await once(first, "message");
  first.send(JSON.stringify(["1", "2", "ticker:IBM", "access_token", { access_token: tokenOf(name, { entitlements: ["CME"] }) }]));
  await endings([first, second], [LIMITED, "open"]);
  second.close();
  const expected = [["CME,NASDAQ", "entitlements_changed"], ["CME", "session_limit"], ["", "client_close"]];
  await same("the ends", () => records("end").map((row) => [row.entitlements, row.reason]), expected);

  const { event: _, ...row } = records("end")[0];
  assert.deepEqual([row.user, row.protocol, row.address, row.node], [name, "websocket", "127.0.0.1", "n1"]);
  assert.ok(before * 1_000 <= row.start_us && row.start_us <= row.end_us && row.end_us <= Date.now() * 1_000);
  const entry = await until("the logged end", () => logged(node, "session ended")[0]);
  assert.deepEqual({ ...entry, ...row }, entry);

  await reload(node, "[sessions]", '[[auth.role]]\nname = "pro"\nentitlements = ["NYSE"]\n[sessions]');
  const sockets = [await open(t, node, "bob", { roles: ["pro"], entitlements: ["CME"] }), await open(t, node, "eve")];
  await reload(node, '["NYSE"]', '["LSE"]');
  await same("the starts", () => records("start", "bob").map((row) => row.entitlements), ["CME,NYSE", "CME,LSE"]);
  assert.deepEqual(records("end").slice(expected.length).map((row) => [row.user, row.reason]), [["bob", "entitlements_changed"]]);
  await endings(sockets, ["open", "open"]);
});

test("sessions are neither limited nor recorded by default, and a reload sets a limit for new connections", async (t) => {
  const node = await startNode(t, '[sessions]\ncount = "connections"\n');
  const earlier = [await open(t, node, "ann"), await open(t, node, "ann")];
  assert.equal(await metric(node, "tickwire_user_sessions"), 0);
  await reload(node, "[sessions]", "[sessions]\nlimit = 1");
  await checked(t, [node]);
  await endings(earlier, ["open", "open"]);
  assert.deepEqual(logged(node, "session started"), []);
});

test("a sink of sessions that cannot work is refused with the cause", async () => {
  const file = fileWith("tickwire.toml", `${sinkTo("http://127.0.0.1:1/")}format = "line"\nsymbols = ["IBM"]\n`);
  const output = JSON.stringify(await tickwire(["config", "check", "-c", file]));
  for (const cause of [/set sessions\.path/, /is not possible for sessions/, /does not apply to sessions/]) assert.match(output, cause);
});

test("tickwire watch ends at the session limit instead of reconnecting", async (t) => {
  const { nodes: [node], records } = await start(t, 1, "close_oldest");
  const watch = tickwire(["watch", "IBM", "--url", node.url(""), "--token", tokenOf("ann")]);
  await until("the session", () => records("start").length === 1);
  await open(t, node, "ann");
  const { code, stderr } = await watch;
  assert.notEqual(code, 0);
  assert.match(stderr, /session_limit/);
  assert.doesNotMatch(stderr, /reconnecting/);
});
