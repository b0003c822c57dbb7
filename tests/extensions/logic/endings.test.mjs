// Rights that end, at every door of three nodes: a disconnect, a withdrawn key, and a narrower token.
import assert from "node:assert/strict";
import { test } from "node:test";
import { nodeCoap } from "../../support/js/coap-clients.mjs";
import { keysOf, secretOf } from "../../support/js/devices.mjs";
import { TOKEN_SECRET, eventually, push, reloadAll } from "../../support/js/harness.mjs";
import { connect } from "../../support/js/phoenix.mjs";
import { SERVER, device, eventStream, openGrpc, openMqtt, startWithDoors, user } from "../../support/js/protocols.mjs";
import {
  DISCONNECTED, KEY_DOORS, News, READERS, SETTINGS, SITE_DOORS, TOKEN_DOORS, WITHDRAWN, assertEnded, disconnect, gets, grpcEndingOf, has, publish,
} from "../../support/js/readers.mjs";

const key = (name, ...lines) => `${keysOf(name)}${lines.join("\n")}\n`;
const expiresIn = (days) => `expires = "${new Date(Date.now() + days * 86_400_000).toISOString()}"`;
const PUBLISH = 'scopes = ["publish"]';
const site = (...allow) => `scopes = ["edge"]\nallow = ${JSON.stringify(allow)}`;

/** For each key, its entry before and after the reload. */
const KEYS = {
  removed: [key("removed"), ""],
  replaced: [key("replaced"), key("replaced").replace(secretOf("replaced"), secretOf("another"))],
  demoted: [key("demoted", 'scopes = ["publish", "devices"]'), key("demoted", PUBLISH)],
  shortened: [key("shortened", expiresIn(2)), key("shortened", expiresIn(1))],
  narrowed: [key("narrowed", site("ticker:*")), key("narrowed", site("ticker:OTHER"))],
  feed: [key("feed", PUBLISH), ""],
  kept: [key("kept", PUBLISH), key("kept", PUBLISH)],
  extended: [key("extended", expiresIn(1)), key("extended", expiresIn(2))],
};
const [BEFORE, AFTER] = [0, 1].map((index) => Object.values(KEYS).map((entries) => entries[index]).join(""));

async function disconnects(t, nodes, who, doors, selector) {
  const news = await News.start(t, nodes[0], who.name.toUpperCase());
  const [readers, others] = await Promise.all([news.open(nodes, who, doors), news.open(nodes, user(`${who.name}2`), TOKEN_DOORS)]);
  await news.reaches([...readers, ...others]);
  await disconnect(nodes[0], selector);
  await assertEnded(readers, DISCONNECTED);
  await news.reaches(others, readers);
  // The credential stays valid.
  await news.reaches(await news.open(nodes, who, doors));
}

/** Opens a stream of quotes, and returns it when its first one has arrived. */
async function openPublisher(t, node, who, method) {
  const { client, metadata } = await openGrpc(node, who, "MarketService");
  const call = method === "Publish" ? client.Publish(metadata, () => {}) : client[method](metadata).on("error", () => {}).resume();
  t.after(() => call.cancel());
  let ending;
  call.on("status", (result) => { ending = grpcEndingOf(result); });
  const symbol = `${who.name}.${method}`.toUpperCase();
  const witness = await READERS["event stream"](t, node, SERVER, `ticker:${symbol}`);
  // A busy node can reject a quote.
  const send = (bid) => eventually(() => {
    if (has(witness, bid)) return true;
    call.write({ quotes: [{ symbol, bid, ask: "9" }] });
    return false;
  }, { what: `${symbol} gets ${bid}`, within: 30_000, detail: () => ending ?? "open", stop: () => ending });
  await send("1.0625");
  return { door: "gRPC", label: `${who.name}, ${method}`, ending: () => ending, send };
}

async function withdrawsKeys(t, nodes) {
  const news = await News.start(t, nodes[0], "KEYS");
  const open = (name, doors = KEY_DOORS) => news.open(nodes, device(name), doors);
  const publishers = (name) => Promise.all(["Publish", "PublishAcked"].map((method) => openPublisher(t, nodes[1], device(name), method)));
  const cases = {
    "is removed": await open("removed"),
    "has a new secret": await open("replaced"),
    "loses a scope": await open("demoted"),
    "expires earlier": await open("shortened"),
    "has a narrower allow": await open("narrowed", SITE_DOORS),
  };
  const withdrawn = Object.values(cases).flat();
  const others = [...await open("kept"), ...await open("extended")];
  const [lostFeeds, keptFeeds] = await Promise.all(["feed", "kept"].map(publishers));
  await news.reaches([...withdrawn, ...others]);
  await reloadAll(nodes, BEFORE, AFTER);
  await Promise.all([
    ...Object.entries(cases).map(([name, readers]) => t.test(`ends the readers of a key that ${name}`, () => assertEnded(readers, WITHDRAWN))),
    t.test("ends the publishers of a key that is removed", () => assertEnded(lostFeeds, WITHDRAWN)),
  ]);
  await t.test("leaves only the other keys at work", async () => {
    await news.reaches(others, withdrawn);
    await Promise.all(keptFeeds.map((feed) => feed.send("2.0625")));
  });
}

async function narrowsSocket(t, [first, second]) {
  const client = connect(t, second, "eve", { retryMs: 600_000 });
  const names = ["ticker:LOST", "trades:LOST", "bars:LOST:1m", "stats:LOST", "top:movers", "state:lost", "room:lost", "doc:lost", "hall:lost"];
  for (const name of names) await client.join(name);
  const kept = await client.join("trades:KEPT");
  await client.push("ticker:LOST", "access_token", { access_token: user("eve", { allow: ["ticker:KEPT"] }).secret });
  const open = () => names.filter((name) => client.topics.get(name).closes === 0);
  await eventually(() => open().length === 0, { what: "closed channels", detail: open });
  await publish(first, { symbol: "KEPT", trade: 1, last: "1" });
  await eventually(() => kept.of("trades").length > 0, { what: "a trade" });
  assert.deepEqual([kept.closes, kept.errors], [0, 0]);
}

async function narrowsHocuspocus(t, [first, second]) {
  const fay = user("fay");
  const [lostNews, keptNews] = await Promise.all(["SECRET", "PUBLIC"].map((name) => News.start(t, first, name)));
  const [[lost], [kept]] = await Promise.all([lostNews, keptNews].map((news) => news.open([second], fay, ["Hocuspocus"])));
  Object.assign(fay, user("fay", { allow: ["doc:PUBLIC"] }));
  for (const { provider } of [kept, lost]) await provider.sendToken();
  await assertEnded([lost], { Hocuspocus: "authenticationFailed" });
  await lostNews.reaches(await lostNews.open([second], SERVER, ["Hocuspocus"]), [lost]);
  await keptNews.reaches([kept]);
}

/** Sends a message on `AREA/lost`, and then on `AREA/kept`. So the second one shows that the first one is not coming. */
async function sendBoth(node, area, payload) {
  const sender = await openMqtt(node, SERVER);
  for (const name of ["lost", "kept"]) await sender.publish({ topic: `${area}/${name}`, payload, qos: 1 });
  await sender.close();
}

async function narrowsMqtt(t, before, after, area, filters) {
  const options = { id: area, clean: false };
  const wide = await openMqtt(before, user("gus"), options);
  await wide.connection.subscribeAsync(filters.map((filter) => `${area}/${filter}`), { qos: 1 });
  await wide.close();
  await sendBoth(before, area, "queued");
  const narrow = await openMqtt(after, user("gus", { allow: [`${area}:kept`] }), options);
  t.after(() => narrow.close());
  await sendBoth(before, area, "new");
  await narrow.get(`${area}/kept`, 2);
  assert.deepEqual(narrow.on(`${area}/lost`), []);
}

async function narrowsCoap(t, before, after, area) {
  const login = async (node, who) => {
    const client = nodeCoap({ scheme: "coap", port: node.coap });
    t.after(() => client.close());
    const { payload: token } = await client.request("POST", `/login?id=${area}`, who.secret);
    return (topic) => client.observe(`/ps/${topic}?t=${token}`);
  };
  const symbol = area.toUpperCase();
  await publish(before, { symbol, bid: "1", ask: "9" });
  const wide = await login(before, user("hal"));
  const old = [await wide(`${area}/+`), await wide(`ticker/${symbol}`)];
  // A new login ends the observations, and its session keeps the messages.
  await login(before, user("hal"));
  await sendBoth(before, area, "queued");
  old.push(await (await login(before, user("hal")))(`ticker/${symbol}`));
  assert.deepEqual(old.map(({ all }) => all[0].code), ["2.05", "2.05", "2.05"]);

  const narrow = await login(after, user("hal", { allow: [`${area}:kept`] }));
  const messages = await narrow(`${area}/+`);
  const witness = await READERS.CoAP(t, before, SERVER, `ticker:${symbol}`);
  await publish(before, { symbol, bid: "2.0625", ask: "9" });
  await gets(witness, "2.0625");
  await sendBoth(before, area, "2.0625");
  await messages.until((all) => all.some(({ topic, payload }) => topic.endsWith("kept") && payload === "2.0625"));
  assert.deepEqual(messages.all.slice(1).map(({ topic, payload }) => `${topic} ${payload}`), [`${area}/kept queued`, `${area}/kept 2.0625`]);
  assert.deepEqual(old.flatMap(({ all }) => all).filter(({ payload }) => payload.includes("2.0625")), []);
}

test("three nodes", { concurrency: true }, async (t) => {
  const nodes = await startWithDoors(t, ...Array(3).fill(`[auth]\n# rights\n${BEFORE}${keysOf("meter", "pump", "valve")}${SETTINGS}`));
  const [first, second, third] = nodes;
  const locked = await startWithDoors(t, ...Array(2).fill(`[auth.anonymous]\nread = false\n${SETTINGS}`));
  await Promise.all([
    t.test("a disconnect ends all that a user has open", (t) => disconnects(t, nodes, user("ann"), TOKEN_DOORS, { user: "ann" })),
    t.test("a disconnect by id does the same", (t) => disconnects(t, [second, third, first], user("bob"), TOKEN_DOORS, { id: "users_socket:bob" })),
    t.test("a disconnect ends all that a key without scopes has open", (t) => disconnects(t, nodes, device("meter"), KEY_DOORS, { user: "meter" })),
  ]);

  await Promise.all([
    t.test("a narrower token closes the other channels of a socket", (t) => narrowsSocket(t, locked)),
    t.test("a narrower token ends a document of Hocuspocus", (t) => narrowsHocuspocus(t, locked)),
    ...Object.entries({ "its node": first, "another node": second }).flatMap(([place, node]) => [
      t.test(`an MQTT session with a narrower token at ${place} loses queued messages`, (t) => narrowsMqtt(t, first, node, `hall${node.name}`, ["lost", "kept"])),
      t.test(`an MQTT session with a narrower token at ${place} loses those of a wildcard`, (t) => narrowsMqtt(t, first, node, `yard${node.name}`, ["#"])),
      t.test(`a CoAP login with a narrower token at ${place} loses messages and observations`, (t) => narrowsCoap(t, first, node, `shed${node.name}`)),
    ]),
    t.test("a reload", (t) => withdrawsKeys(t, nodes)),
  ]);

  await t.test("with a script for rights", async (t) => {
    await push(first, "all", 'return { rights = function() return { "*" } end }');
    await reloadAll(nodes, "# rights", 'logic = "all"');
    await Promise.all([
      t.test("a disconnect ends all of a key", (t) => disconnects(t, nodes, device("pump"), KEY_DOORS, { id: "users_socket:pump" })),
      t.test("a reload ends all of a removed key", async (t) => {
        const readers = await (await News.start(t, first, "VALVE")).open(nodes, device("valve"), KEY_DOORS);
        await reloadAll(nodes, keysOf("valve"), "");
        await assertEnded(readers, WITHDRAWN);
      }),
    ]);
  });

  await t.test("a new secret of tokens ends nothing that is open", async (t) => {
    const news = await News.start(t, first, "SIGNED");
    const readers = await news.open(nodes, user("ida"), TOKEN_DOORS);
    await reloadAll(nodes, TOKEN_SECRET, TOKEN_SECRET.toUpperCase());
    for (const node of nodes) assert.equal(await eventStream(node, user("ida"), "ticker:SIGNED"), "token_invalid");
    await news.reaches(readers);
  });
});
