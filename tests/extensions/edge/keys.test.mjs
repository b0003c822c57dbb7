// The key of a site, and the rules of the core at the site.
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { describe, test } from "node:test";
import { certificate } from "../../support/js/certificate.mjs";
import {
  PUBLIC_KEY, finalCode, hasUplinks, joinPatiently, observeSites, openLine, payloadsOf, secretOf, signedToken, siteKey, startCore, startEdge,
} from "../../support/js/edge.mjs";
import { Daemon, GENEROUS, PUBLISH_KEY, channel, fileWith, freePorts, logged, metric, push, readiness, reloadAll, until } from "../../support/js/harness.mjs";
import { connect } from "../../support/js/phoenix.mjs";
import * as doors from "../../support/js/protocols.mjs";

const { ANONYMOUS, SERVER, http, nameOf, phoenix } = doors;
const MARKET = '[market]\nstale_after = "1h"\n';
const user = (name, claims) => ({ name, secret: signedToken(name, claims) });
const keyOf = (site) => ({ name: site, secret: secretOf(site) });
const quotes = (bid, ...symbols) => symbols.map((symbol) => ({ symbol, bid, ask: "1000" }));
const get = async (node, path, who = ANONYMOUS) => (await doors.request(node, who, path)).json();
const hasBid = (ticker, bid) => payloadsOf(ticker).some((it) => (it.quote ?? it).bid === bid);

const as = (door, name) => (node, who, topic) => door(node, who, name.replace("SYMBOL", nameOf(topic)));
const at = (path) => http("GET", (topic) => path.replace("SYMBOL", nameOf(topic)));
const SUBSCRIPTIONS = { WebSocket: phoenix("websocket"), "long polling": phoenix("longpoll"), stream: doors.eventStream, Subscribe: doors.grpcSubscribe };

/** The ways to read each kind of topic. */
const DOORS = {
  state: { ...SUBSCRIPTIONS, GET: doors.getState },
  ticker: {
    ...SUBSCRIPTIONS,
    GetQuote: doors.grpcGetQuote,
    "trades:": as(phoenix("websocket"), "trades:SYMBOL"),
    "bars:": as(doors.grpcSubscribe, "bars:SYMBOL:1m"),
    "stats:": as(doors.eventStream, "stats:SYMBOL"),
    "/v1/quotes": at("/v1/quotes/SYMBOL"),
    "/v1/trades": at("/v1/trades/SYMBOL"),
    "/v1/bars": at("/v1/bars/SYMBOL"),
    "/udf/history": at("/udf/history?symbol=SYMBOL&resolution=1&to=4000000000&countback=1"),
  },
};

/** Sockets, and clients without credentials, get the first code. */
const DENIED = ["unauthorized", "forbidden"];

/** Checks that each way to read a topic gives one of these codes. */
async function assertDoors(node, who, topic, ...codes) {
  const wrong = [];
  for (const [name, door] of Object.entries(DOORS[topic.split(":")[0]])) {
    const code = await finalCode(door, node, who, topic);
    if (!codes.includes(code)) wrong.push(`${name}: ${code}`);
  }
  assert.deepEqual(wrong, [], `${who.name} reads ${topic} at ${node.name}, and expects ${codes}`);
}

function doorBecomes(node, who, topic, ...codes) {
  return until(`${codes} for ${who.name} on ${topic}`, async () => codes.includes(await doors.eventStream(node, who, topic)), [node]);
}

/** The symbols in the lists of a node. */
async function listed(node, who) {
  const lists = await Promise.all(["/v1/quotes", "/v1/symbols"].map((path) => get(node, path, who)));
  return [...new Set(lists.flatMap((list) => list.quotes ?? []).map(({ symbol }) => symbol))].toSorted();
}

async function startSite(t, core, site, options = {}) {
  return startEdge(t, await openLine(t, core), { site, ...options });
}

/** Waits until a node is not ready for this reason. */
async function staysUnready(edge, reason) {
  await until(`${reason} in the checks`, async () => {
    const { isReady, checks } = await readiness(edge);
    assert.ok(!isReady && reason.test(checks), checks);
    return true;
  }, [edge]);
  assert.equal(await metric(edge, "tickwire_edge_uplinks"), 0);
}

/** Starts HAProxy with TLS in front of the gRPC ports. Returns its port as `grpc`, and the file of its authority. */
async function startBalancer(t, core) {
  const made = certificate("127.0.0.1");
  const [grpc, stats] = await freePorts(2);
  const config = fileWith("haproxy.cfg", `global
  maxconn 100
  nbthread 1
defaults
  mode http
  timeout connect 30s
  timeout client 1h
  timeout server 1h
frontend stats
  bind 127.0.0.1:${stats}
  monitor-uri /
listen grpc
  bind 127.0.0.1:${grpc} ssl crt ${fileWith("site.pem", made["tls.crt"] + made["tls.key"])} alpn h2
  balance roundrobin
${core.map((node) => `  server ${node.name} 127.0.0.1:${node.grpc} proto h2\n`).join("")}`);
  const env = { ...process.env, PATH: `${process.env.PATH}:/usr/sbin` };
  const haproxy = new Daemon("haproxy", ["-db", "-f", config], () => fetch(`http://127.0.0.1:${stats}/`), { env });
  t.after(() => haproxy.kill());
  await haproxy.up();
  return { grpc, ca: fileWith("ca.crt", made["ca.crt"]) };
}

const SITES = {
  paris: { allow: ["ticker:EUR*", "state:paris"] },
  oslo: {},
  rome: { allow: ["ticker:ROME"] },
  bern: { allow: ["ticker:BERN*", "state:bern"] },
  riga: { allow: ["ticker:RIGA"] },
};
const sites = (...names) => names.map((name) => siteKey(name, SITES[name])).join("");

async function refusesKeys(t, core) {
  // The core does not know this site.
  const edge = await startSite(t, core, "nowhere", { isRefused: true });
  await staysUnready(edge, /has not sent its rules yet.*(key|token)/i);
  await until("a refusal in the log of the core", () => core.some((node) => node.log.includes("link of an edge location refused")), core);
  writeFileSync(edge.keyFile, PUBLISH_KEY);
  await staysUnready(edge, /needs scopes = \["edge"\]/);
  writeFileSync(edge.keyFile, secretOf("paris"));
  await until("the node is ready with the right key", async () => (await readiness(edge)).isReady, [edge]);
  for (const node of [edge, ...core]) assert.ok(![secretOf("nowhere"), secretOf("paris"), PUBLISH_KEY].some((secret) => node.log.includes(secret)));
}

async function readsOnlyAllowed(node, who) {
  for (const topic of ["ticker:EURUSD", "state:paris"]) {
    await doorBecomes(node, who, topic, "ok");
    await assertDoors(node, who, topic, "ok");
  }
  for (const topic of ["ticker:GBPUSD", "state:other"]) await assertDoors(node, who, topic, ...DENIED);
  assert.deepEqual(await listed(node, who), ["EURUSD"]);
  assert.ok(DENIED.includes(await doors.eventStream(node, who, "top:movers")), "the movers have other symbols");
}

async function readsNothing(node, who) {
  for (const topic of ["ticker:EURUSD", "state:paris"]) await assertDoors(node, who, topic, ...DENIED);
  assert.deepEqual(await listed(node, who), []);
}

async function endsWithItsKey(t, core) {
  const edge = await startSite(t, core, "rome");
  const ticker = await joinPatiently(connect(t, edge), "ticker:ROME");
  await until("the first value", () => hasBid(ticker, "1"), [edge]);
  await hasUplinks(edge, 2);
  await reloadAll(core, sites("rome"), "# The key is withdrawn.\n");
  await hasUplinks(edge, 0);
  await until("stale", () => ticker.of("status").at(-1)?.state === "stale", [edge]);
  await core[0].publish(...quotes("2", "ROME"));
  await until("no row of the site", async () => (await observeSites(core[0])).every(({ site }) => site !== "rome"));
  assert.equal((await get(edge, "/v1/quotes/ROME")).bid, "1");

  await reloadAll(core, "# The key is withdrawn.\n", sites("rome"));
  await until("the new value, when the key is back", () => hasBid(ticker, "2") && ticker.of("status").at(-1).state === "ok", [edge]);
}

async function followsNarrowedList(t, core) {
  const edge = await startSite(t, core, "bern");
  const client = connect(t, edge);
  const [kept, lost, state] = await Promise.all(["ticker:BERN1", "ticker:BERN2", "state:bern"].map((topic) => joinPatiently(client, topic)));
  await until("the first values", () => hasBid(kept, "1") && hasBid(lost, "1"), [edge]);
  await reloadAll(core, sites("bern"), siteKey("bern", { allow: ["ticker:BERN1"] }));
  for (const topic of ["ticker:BERN2", "state:bern"]) {
    await doorBecomes(edge, ANONYMOUS, topic, ...DENIED);
    await assertDoors(edge, ANONYMOUS, topic, ...DENIED);
  }
  await until("the member learns that its value is not live", () => lost.errors + lost.closes > 0 || lost.of("status").at(-1)?.state === "stale", [edge]);
  assert.equal(await doors.patchState(core[0], SERVER, "state:bern", { put: { secret: 1 } }), "ok");
  await core[0].publish(...quotes("2", "BERN2"));
  await core[0].publish(...quotes("2", "BERN1"));
  await until("the ticker that is still allowed", () => hasBid(kept, "2"), [edge]);
  assert.ok(!hasBid(lost, "2"));
  assert.ok(!state.of("change").some(({ put }) => put.secret));
  assert.deepEqual(await listed(edge), ["BERN1"]);
  assert.equal(await metric(edge, "tickwire_edge_cuts_total"), 0);
}

async function linksWithTls(t, core) {
  const balancer = await startBalancer(t, core);
  const start = (name, ca, options) => startSite(t, [balancer], "riga", { name, scheme: "https", edge: `ca = "${ca}"`, ...options });
  const otherAuthority = fileWith("ca.crt", certificate("127.0.0.1")["ca.crt"]);
  const [edge, distrusting] = await Promise.all([start("riga-1", balancer.ca), start("riga-2", otherAuthority, { isRefused: true })]);
  const ticker = await joinPatiently(connect(t, edge), "ticker:RIGA");
  await core[0].publish(...quotes("2", "RIGA"));
  await until("a value through HAProxy", () => hasBid(ticker, "2"), [edge]);
  await hasUplinks(edge, 2);
  await staysUnready(distrusting, /certificate/);
}

const RULES = [
  channel("ticker:VIP", "ticker", 'join = "token"'),
  channel("ticker:*", "ticker"),
  channel("state:private", "state", 'join = "nobody"'),
  channel("state:near", "state", 'logic = "near"'),
  channel("state:far", "state", 'logic = "far"'),
  channel("state:*", "state"),
].join("");
const OPEN = `[auth.anonymous]\nread = true\n${channel("ticker:*", "ticker", 'join = "anyone"')}${channel("state:*", "state", 'join = "anyone"')}`;
const NARROW = "[topics]\nbuilt_in = []\n" + channel("ticker:EURUSD", "ticker", 'join = "token"') + channel("ticker:VIP", "ticker");
const guard = (isAtEdge) => `return { edge = ${isAtEdge}, join = function(client) return client.user == "ann", "only_ann" end }`;
const RIGHTS = 'return { edge = true, rights = function(client) return if client.user == "ann" then { "*" } else { "ticker:GBPUSD" } end }';

describe("the core", { concurrency: true }, () => {
  test("checks the key of a site", { concurrency: true }, async (t) => {
    const core = await startCore(t, 3, MARKET + sites(...Object.keys(SITES)));
    await core[0].publish(...quotes("1", "EURUSD", "GBPUSD", "ROME", "BERN1", "BERN2"));
    await Promise.all([
      t.test("a wrong key and a key without the scope get no link, and the right one needs no restart", (t) => refusesKeys(t, core)),
      t.test("a site reads only the topics of allow", async (t) => readsOnlyAllowed(await startSite(t, core, "paris"), ANONYMOUS)),
      t.test("a site without allow reads nothing", async (t) => readsNothing(await startSite(t, core, "oslo"), ANONYMOUS)),
      t.test("allow also limits the key on the other ports of the core", async (t) => {
        const [locked] = await startCore(t, 1, `[auth.anonymous]\nread = false\n${MARKET}${sites("paris", "oslo")}`);
        await locked.publish(...quotes("1", "EURUSD", "GBPUSD"));
        await readsOnlyAllowed(locked, keyOf("paris"));
        await readsNothing(locked, keyOf("oslo"));
      }),
      t.test("the key cannot write on the other ports of the core", async () => {
        const writes = [http("POST", () => "/v1/quotes", () => quotes("9", "EURUSD")), doors.patchState, doors.grpcChangeState, phoenix("websocket", "change")];
        const codes = await Promise.all(writes.map((door) => door(core[2], keyOf("paris"), "state:paris", { put: { note: 1 } })));
        codes.push(await doors.grpcPublish("Publish")(core[2], keyOf("paris"), "EURUSD"));
        assert.deepEqual(codes, ["forbidden", "forbidden", "forbidden", "unauthorized", "forbidden"]);
      }),
      t.test("a key that a reload withdraws ends both links", (t) => endsWithItsKey(t, core)),
      t.test("a reload narrows allow on the open link", (t) => followsNarrowedList(t, core)),
      t.test("a link passes HAProxy with TLS, if ca has signed its certificate", (t) => linksWithTls(t, core)),
    ]);
  });

  test("gives its rules to the sites", { concurrency: 1 }, async (t) => {
    const core = await startCore(t, 3, `${GENEROUS}${MARKET}[auth]\nanonymous.read = true\n# rights\n${RULES}${siteKey("paris", { allow: ["*"] })}`);
    await core[0].publish(...quotes("1", "EURUSD", "GBPUSD", "VIP"));
    await Promise.all([push(core[0], "near", guard(true)), push(core[1], "far", guard(false)), push(core[2], "plans", RIGHTS)]);
    const start = ([name, settings]) => startSite(t, core, "paris", { name, settings: GENEROUS + PUBLIC_KEY + settings });
    const [plain, open, narrow] = await Promise.all(Object.entries({ plain: "", open: OPEN, narrow: NARROW }).map(start));
    const atBoth = (check) => Promise.all([plain, open].map(check));
    const [ann, bob] = [user("ann"), user("bob")];

    await t.test("those of channels, which a site cannot widen", () => atBoth(async (edge) => {
      await assertDoors(edge, ANONYMOUS, "ticker:EURUSD", "ok");
      await assertDoors(edge, ann, "ticker:VIP", "ok");
      await assertDoors(edge, ANONYMOUS, "ticker:VIP", ...DENIED);
      await assertDoors(edge, user("eve", { allow: ["ticker:EURUSD"] }), "ticker:VIP", ...DENIED);
      await assertDoors(edge, ann, "state:private", ...DENIED);
      assert.deepEqual(await listed(edge), ["EURUSD", "GBPUSD"]);
    }));

    await t.test("a site can narrow them", async () => {
      await assertDoors(narrow, ann, "ticker:EURUSD", "ok");
      for (const topic of ["ticker:EURUSD", "ticker:VIP"]) await assertDoors(narrow, ANONYMOUS, topic, ...DENIED);
      assert.equal(await phoenix("websocket")(narrow, ann, "ticker:GBPUSD"), "unmatched topic");
    });

    await t.test("a guard with edge = true runs at the site, and any other guard refuses", () => atBoth(async (edge) => {
      await doorBecomes(edge, ann, "state:near", "ok");
      await assertDoors(edge, ann, "state:near", "ok");
      await assertDoors(edge, bob, "state:near", "only_ann", "logic_refused");
      await assertDoors(edge, ann, "state:far", "logic_unavailable");
    }));

    await t.test("the script for rights, after a reload", async () => {
      await reloadAll(core, "# rights", 'logic = "plans"');
      await atBoth(async (edge) => {
        await doorBecomes(edge, bob, "ticker:VIP", "forbidden");
        await assertDoors(edge, bob, "ticker:VIP", ...DENIED);
        await assertDoors(edge, ann, "ticker:VIP", "ok");
      });
    });

    await t.test("those for anonymous clients, after a reload", async () => {
      await reloadAll(core, "anonymous.read = true", "anonymous.read = false");
      await atBoth(async (edge) => {
        await doorBecomes(edge, ANONYMOUS, "ticker:EURUSD", ...DENIED);
        for (const topic of ["ticker:EURUSD", "state:board"]) await assertDoors(edge, ANONYMOUS, topic, ...DENIED, "no socket: 403");
        assert.deepEqual(await listed(edge), []);
        await assertDoors(edge, ann, "ticker:EURUSD", "ok");
        await assertDoors(edge, bob, "ticker:GBPUSD", "ok");
      });
    });
  });

  test("keeps a link beyond limits.max_connection_age", async (t) => {
    const core = await startCore(t, 3, `[limits]\nmax_connection_age = "2s"\n${MARKET}${sites("paris")}`);
    const edge = await startSite(t, core, "paris");
    const ticker = await joinPatiently(connect(t, edge), "ticker:EURUSD");
    const stream = await doors.follow(t, core[0], ANONYMOUS, "ticker:EURUSD");
    await until("the limit ends an event stream", () => stream.events.at(-1)?.reason === "max_connection_age", core);
    await until("two links of a much higher age", async () => (await observeSites(core[0])).filter((row) => row.age_s >= 12).length === 2, [edge]);
    await core[0].publish(...quotes("2", "EURUSD"));
    await until("a value", () => hasBid(ticker, "2"), [edge]);
    assert.equal(logged(edge, "linked to the core cluster").length, 1);
  });
});
