// The example `portfolio`: a login by cookie and a pool for PostgreSQL, with stock phoenix.js on three nodes.
import assert from "node:assert/strict";
import { test } from "node:test";
import WebSocket from "ws";
import { formCluster, logged, metric, tokenOf, until } from "../../support/js/harness.mjs";
import { PhoenixClient, attempt, connect, libraries } from "../../support/js/phoenix.mjs";
import { startPostgres } from "../../support/js/postgres.mjs";
import { startBalancer, startExample } from "./examples.mjs";

const phoenix = libraries["phoenix.js 1.8"]();

const TOPIC = "portfolio:ann";
const PASSWORD = "a password of the tests";

const post = (node, path, headers, body = {}) =>
  fetch(node.url(path), { method: "POST", headers: { "content-type": "application/json", ...headers }, body: JSON.stringify(body) });
const positions = (node, cookie = "") => fetch(node.url("/api/positions"), { headers: { cookie } });
const buy = (client, shares, topic = TOPIC) => attempt(client, topic, "buy", { symbol: "ACME", shares });
const refused = (node, reason) => metric(node, "tickwire_refused_total", { reason });

/** Returns the cookie. */
async function logIn(node, name) {
  const response = await post(node, "/login", {}, { name, password: PASSWORD });
  assert.equal(response.status, 200, await response.text());
  return response.headers.get("set-cookie").split(";")[0];
}

/** A client whose WebSocket sends the cookie and the origin, as that of a browser does. */
function openPage(t, node, cookie, origin = node.url("")) {
  class transport extends WebSocket {
    constructor(url, protocols) { super(url, protocols, { headers: { cookie }, origin }); }
  }
  const client = new PhoenixClient(phoenix, { url: node.socket(), transport, timeout: 30_000, retryMs: 200 });
  t.after(() => client.close());
  return client;
}

/** The same with long polling, for which phoenix.js calls `fetch`. */
function openPollingPage(t, node, cookie) {
  const plain = fetch;
  const withCookie = (options) => ({ ...options, headers: { ...options.headers, cookie } });
  t.mock.method(globalThis, "fetch", (url, options) => plain(url, url.includes("/longpoll") ? withCookie(options) : options));
  return connect(t, node, undefined, { transport: "longpoll", retryMs: 200 });
}

test("the example portfolio", async (t) => {
  const database = await startPostgres(t);
  const nodes = await startExample(t, "portfolio", `[app]\ndatabase_url = "${database.url}"\n`);
  const [n1, n2, n3] = nodes;
  const hash = `crypt('${PASSWORD}', gen_salt('bf'))`;
  await database.sql(`INSERT INTO users VALUES ('ann', ${hash}, 'trader'), ('bob', ${hash}, 'viewer')`);
  const cookie = await logIn(n1, "ann");

  await t.test("routes need the cookie of a login at any node", async () => {
    assert.equal((await post(n1, "/login", {}, { name: "ann", password: "wrong" })).status, 403);
    assert.equal((await positions(n2)).status, 401);
    assert.equal((await positions(n2, "session=unknown")).status, 401);
    assert.deepEqual(await (await positions(n2, cookie)).json(), {});
    const withToken = { cookie: "session=unknown", authorization: `Bearer ${tokenOf("ann")}` };
    assert.equal((await fetch(n2.url("/api/positions"), { headers: withToken })).status, 200);
  });

  await t.test("a socket has the topics and the role of its user", async (t) => {
    const bob = openPage(t, n3, await logIn(n2, "bob"));
    await bob.join("portfolio:bob");
    assert.deepEqual(await buy(bob, 1, "portfolio:bob"), { reason: "only for traders" });
    await assert.rejects(bob.join(TOPIC), ({ response }) => response.reason === "unauthorized");
  });

  await t.test("a foreign page cannot use the cookie", async (t) => {
    const origin = "https://foreign.example";
    const page = openPage(t, n2, cookie, origin);
    assert.match((await new Promise((failed) => page.socket.onError(failed))).message, /403/);
    assert.equal((await post(n2, "/logout", { cookie, origin })).status, 403);
    assert.equal((await fetch(n2.url("/api/positions"), { headers: { cookie, origin } })).status, 401);
    assert.equal(await refused(n2, "cookies_ignored"), 1);
    for (const [destination, status] of [["script", 401], ["document", 200]]) {
      const headers = { cookie, "sec-fetch-site": "cross-site", "sec-fetch-dest": destination };
      assert.equal((await fetch(n2.url("/api/positions"), { headers })).status, status, destination);
    }
  });

  await t.test("a socket closes when its session expires", async (t) => {
    const session = await logIn(n1, "bob");
    await database.sql("UPDATE sessions SET ends = now() + interval '3 seconds' WHERE name = 'bob'");
    const bob = openPage(t, n1, session);
    await until("a refusal", () => refused(n1, "connect_refused"), [n1]);
    assert.equal(bob.socket.isConnected(), false);
  });

  await t.test("without the database, tickers flow and new sockets wait for its return", async (t) => {
    const ticker = await openPage(t, n2, cookie).join("ticker:ACME");
    await database.down();
    const joining = openPage(t, n2, cookie).join(TOPIC);
    await until("a failed hook", () => refused(n2, "connect_failed"), [n2]);
    await until("its log line", () => logged(n2, "custom code failed").some((entry) => entry.function === "connect"), [n2]);
    await n3.publish({ symbol: "ACME", last: "7" });
    await until("an update", () => ticker.messages.length > 0);
    await database.up();
    assert.deepEqual((await joining).first, {});
  });

  await t.test("both transports continue on another node after a crash", async (t) => {
    const front = await startBalancer(t, nodes);
    const pages = [openPage(t, front, cookie), openPollingPage(t, front, cookie)];
    const topics = await Promise.all(pages.map((page) => page.join(TOPIC)));
    for (const page of pages) await buy(page, 5);
    await n1.down("SIGKILL");
    await formCluster([n2, n3]);
    const watcher = await openPage(t, n3, cookie).join(TOPIC);
    await until("new joins", () => topics.every(({ joins, channel }) => joins.at(-1).ACME === 10 && channel.canPush()), nodes);
    for (const page of pages) await buy(page, 1);
    await until("the position at the third node", () => watcher.messages.at(-1)?.payload.shares === 12, nodes);
    assert.equal(await database.sql("SELECT shares FROM positions"), "12");
  });

  await t.test("a logout ends sockets, polls and event streams on other nodes", async (t) => {
    const pages = [openPage(t, n3, cookie), openPollingPage(t, n3, cookie)];
    const topics = await Promise.all(pages.map((page) => page.join(TOPIC)));
    const stream = await fetch(n3.url("/v1/stream?topics=ticker:ACME"), { headers: { cookie } });
    assert.equal((await post(n2, "/logout", { cookie })).status, 200);
    assert.match(await stream.text(), /disconnected/);
    await until("closed channels", () => topics.every(({ channel }) => !channel.canPush()));
    await until("a refusal", () => refused(n3, "connect_refused"), [n3]);
    assert.equal((await positions(n3, cookie)).status, 401);
  });
});
