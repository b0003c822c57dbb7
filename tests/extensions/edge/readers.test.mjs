// The readers at a site: disconnects and rooms, also across cuts of the line.
import assert from "node:assert/strict";
import { test } from "node:test";
import { keysOf } from "../../support/js/devices.mjs";
import { OPERATOR_KEY, PUBLIC_KEY, finalCode, hasUplinks, joinPatiently, openLine, signedToken, siteKey, startCore, startEdge } from "../../support/js/edge.mjs";
import { GENEROUS, channel, eventually, freePorts, push, reload, until } from "../../support/js/harness.mjs";
import { connect } from "../../support/js/phoenix.mjs";
import { SERVER, broadcast, device, eventStream, getTopic, grpcListen, phoenix } from "../../support/js/protocols.mjs";
import { DISCONNECTED, News, READERS, SETTINGS, SITE_DOORS, WITHDRAWN, assertEnded, disconnect, gets } from "../../support/js/readers.mjs";

const CORE = GENEROUS + channel("room:news-guarded", "room", 'logic = "open"') + SETTINGS + siteKey("paris", { allow: ["*", "room:news-*"] });
const user = (name) => ({ name, secret: signedToken(name) });

async function startSite(t, core, name) {
  const line = await openLine(t, core, 10);
  const [coap] = await freePorts(1);
  const settings = OPERATOR_KEY + PUBLIC_KEY + keysOf("meter");
  const edge = await startEdge(t, line, { name, settings, args: ["--set", `listen.coap=127.0.0.1:${coap}`] });
  await hasUplinks(edge, 2);
  return { line, edge: Object.assign(edge, { coap }) };
}

/** The links end before `act`, so that the line cannot deliver its effects later. */
async function whileCut({ line, edge }, act) {
  line.cut();
  line.reset();
  await hasUplinks(edge, 0);
  await act();
  line.mend();
  await hasUplinks(edge, 2);
}

async function endsReaders(t, core) {
  const { edge } = await startSite(t, core, "linked");
  const news = await News.start(t, core[0], "LINKED");
  const [ann, bob, eve, meter] = await Promise.all([user("ann"), user("bob"), user("eve"), device("meter")].map((who) => news.open([edge], who, SITE_DOORS)));
  await news.reaches([...ann, ...bob, ...eve, ...meter]);
  await disconnect(core[1], { user: "ann" });
  await disconnect(core[2], { id: "users_socket:bob" });
  await reload(edge, keysOf("meter"), "");
  await Promise.all([assertEnded([...ann, ...bob], DISCONNECTED), assertEnded(meter, WITHDRAWN)]);
  await news.reaches(eve, [...ann, ...bob, ...meter]);
}

async function catchesUp(t, core) {
  const site = await startSite(t, core, "cut");
  const news = await News.start(t, core[0], "CUT");
  const open = (name) => news.open([site.edge], user(name), SITE_DOORS);
  const returned = [];
  // In each round, the site returns to other nodes, and the users of the earlier rounds must stay.
  for (const [index, name] of ["fay", "gus", "hal"].entries()) {
    const readers = await open(name);
    await news.reaches(readers);
    site.line.targets = core.toSpliced(index, 1).map(({ grpc }) => grpc);
    await whileCut(site, () => disconnect(core[0], { user: name }));
    await assertEnded(readers, DISCONNECTED);
    returned.push(...await open(name));
    await news.reaches(returned, readers);
  }
}

async function servesRooms(t, core) {
  await push(core[0], "open", "return { edge = true, join = function() return true end }");
  const site = await startSite(t, core, "rooms");
  const { edge } = site;
  const ida = user("ida");
  const room = "room:news-1";

  await t.test("but none with a guard, and none that only * allows", async () => {
    for (const door of [phoenix("websocket"), eventStream, grpcListen, getTopic]) {
      for (const topic of ["room:lobby", "room:news-guarded"]) assert.equal(await finalCode(door, edge, ida, topic), "not_at_edge", topic);
    }
  });

  await t.test("at every door, with the messages of all nodes", async (t) => {
    const readers = await Promise.all(SITE_DOORS.map(async (door) => ({ label: door, ...await READERS[door](t, edge, ida, room) })));
    for (const node of core) {
      await node.broadcast(room, "shout", { body: `from-${node.name}` });
      await Promise.all(readers.map((reader) => gets(reader, `from-${node.name}`)));
    }
    for (const reader of readers) assert.deepEqual(JSON.stringify(reader.seen()).match(/from-n\d/g), ["from-n1", "from-n2", "from-n3"], reader.label);
  });

  await t.test("only for reading", async () => {
    assert.equal(await finalCode(phoenix("websocket"), edge, ida, room), "ok");
    assert.equal(await finalCode(phoenix("websocket", "shout"), edge, ida, room, {}), "not_at_edge");
    assert.equal(await finalCode(broadcast, edge, SERVER, room, {}), "not_at_edge");
  });

  await t.test("and interrupts their readers after a cut", async (t) => {
    const joined = await joinPatiently(connect(t, edge), room);
    const [stream, call] = await Promise.all(["event stream", "gRPC"].map((door) => READERS[door](t, edge, ida, room)));
    await whileCut(site, () => core[0].broadcast(room, "shout", { body: "missed" }));
    await eventually(() => joined.errors > 0 && stream.ending() && call.ending(), { what: "interrupted readers" });
    assert.equal(stream.ending(), "close messages_missed");
    assert.match(call.ending(), / messages_missed$/);
    await until("a new join", () => joined.joins.length > 1 && joined.channel.isJoined(), [edge]);
    await core[1].broadcast(room, "shout", { body: "after the cut" });
    await eventually(() => joined.of("shout").at(-1)?.body === "after the cut", { what: "a message after the cut" });
  });
}

test("a site", { concurrency: true }, async (t) => {
  const core = await startCore(t, 3, CORE, { mqtt: true });
  await Promise.all([
    t.test("ends all readers of a disconnected user and of a removed key", (t) => endsReaders(t, core)),
    t.test("applies the disconnects that it has missed in a cut, and each only once", (t) => catchesUp(t, core)),
    t.test("serves the rooms that its key names", { concurrency: 1 }, (t) => servesRooms(t, core)),
  ]);
});
