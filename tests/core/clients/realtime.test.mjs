// supabase's realtime clients: broadcasts inside another event, acknowledgements on request, and protocol version 1 with a join_ref.
import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { after, before, describe, test } from "node:test";
import { isDeepStrictEqual } from "node:util";
import WebSocket from "ws";
import { Server, eventually } from "../../support/js/harness.mjs";
import { DriverClient } from "./adapters/driver.mjs";
import { realtimePython } from "./clients.mjs";

const { RealtimeClient } = createRequire(import.meta.url)("@supabase/realtime-js");

/** A client on one topic. */
class Member {
  states = [];
  received = [];
  /** The joins and leaves that the library reported. */
  moves = [];

  /** @param {string} [key] its presence key */
  constructor(server, name, broadcast, key) {
    this.client = new RealtimeClient(server.socket(), {
      params: { apikey: "anon" },
      transport: WebSocket,
      // In version 2, this client sends broadcasts in a binary frame that Phoenix does not have.
      vsn: "1.0.0",
      timeout: 5_000,
      reconnectAfterMs: () => 50,
    });
    this.channel = this.client.channel(name, { config: { broadcast, ...(key && { presence: { key } }) } });
    this.channel.on("broadcast", { event: "shout" }, ({ payload }) => this.received.push(payload));
    if (key) {
      for (const event of ["join", "leave"]) this.channel.on("presence", { event }, ({ key }) => this.moves.push(`${key} ${event}s`));
    }
    this.channel.subscribe((state) => this.states.push(state));
  }

  subscribed(times = 1) {
    const count = () => this.states.filter((state) => state === "SUBSCRIBED").length >= times;
    return eventually(count, { what: `subscribed ${times} times`, within: 40_000, detail: () => String(this.states) });
  }

  send(payload) {
    return this.channel.send({ type: "broadcast", event: "shout", payload });
  }

  /** Waits until the presence list has exactly these entries: the metadata by key. */
  sees(expected) {
    const present = () => Object.entries(this.channel.presenceState()).map(([key, metas]) => [key, metas.map(({ presence_ref, ...own }) => own)]);
    const agrees = () => isDeepStrictEqual(Object.fromEntries(present()), expected);
    return eventually(agrees, { what: `sees ${JSON.stringify(expected)}`, detail: () => JSON.stringify(present()) });
  }
}

describe("supabase's realtime", () => {
  let server;
  let members;
  before(async () => {
    server = await Server.startFile("config/demo.toml");
    members = [
      new Member(server, "talk", { ack: true, self: true }),
      new Member(server, "talk", { ack: true, self: false }),
      new Member(server, "talk", { ack: false, self: false }),
    ];
    await Promise.all(members.map((member) => member.subscribed()));
  });
  after(async () => {
    for (const { client } of members ?? []) client.disconnect();
    await server?.stop();
  });

  test("broadcasts reach the other clients, and on request also the sender; acknowledgements are optional", async () => {
    const [echoing, acknowledged, silent] = members;
    assert.equal(await echoing.send({ from: "echoing" }), "ok");
    assert.equal(await acknowledged.send({ from: "acknowledged" }), "ok");
    assert.equal(await silent.send({ from: "silent" }), "ok", "without acknowledgements the library must report success");
    const received = (member) => member.received.map(({ from }) => from).sort();
    await eventually(() => members.every((member) => member.received.length >= 2), { what: "the broadcasts of the others" });
    await eventually(() => echoing.received.length === 3, { what: "its own broadcast" });
    assert.deepEqual(members.map(received), [["acknowledged", "echoing", "silent"], ["echoing", "silent"], ["acknowledged", "echoing"]]);
  });

  test("a heartbeat is answered", async () => {
    const states = [];
    members[0].client.onHeartbeat((state) => states.push(state));
    await members[0].client.sendHeartbeat();
    await eventually(() => states.includes("ok"), { what: "an answer", detail: () => String(states) });
  });

  test("a tracked client is present, can change its metadata, and leaves with its connection", async () => {
    const [anna, bob, late] = ["anna", "bob", "late"].map((key) => new Member(server, "present", {}, key));
    await Promise.all([anna.subscribed(), bob.subscribed()]);
    assert.equal(await anna.channel.track({ at: "home" }), "ok");
    assert.equal(await bob.channel.track({}), "ok");
    for (const member of [anna, bob]) await member.sees({ anna: [{ at: "home" }], bob: [{}] });
    await anna.channel.track({ at: "work" });
    await late.subscribed();
    for (const member of [anna, bob, late]) await member.sees({ anna: [{ at: "work" }], bob: [{}] });
    assert.equal(await bob.channel.untrack(), "ok");
    for (const member of [anna, bob, late]) await member.sees({ anna: [{ at: "work" }] });
    anna.client.disconnect();
    for (const member of [bob, late]) await member.sees({});
    // The library reports a metadata change as a join and a leave.
    assert.deepEqual(bob.moves, ["anna joins", "bob joins", "anna joins", "anna leaves", "bob leaves", "anna leaves"]);
    for (const { client } of [bob, late]) client.disconnect();
  });

  test("a topic can be subscribed again after an unsubscribe", async () => {
    const member = new Member(server, "left", { ack: true, self: true });
    await member.subscribed();
    assert.equal(await member.channel.unsubscribe(), "ok");
    const again = member.client.channel("left", { config: { broadcast: { ack: true, self: true } } });
    await new Promise((joined) => again.subscribe((state) => state === "SUBSCRIBED" && joined()));
    assert.equal(await again.send({ type: "broadcast", event: "shout", payload: {} }), "ok");
    member.client.disconnect();
  });

  for (const signal of ["SIGTERM", "SIGKILL"]) {
    test(`clients subscribe again after ${signal} and a restart`, async () => {
      const before = members.map(({ states }) => states.filter((state) => state === "SUBSCRIBED").length);
      await server.restart(signal);
      await Promise.all(members.map((member, i) => member.subscribed(before[i] + 1)));
      const count = members[2].received.length;
      assert.equal(await eventually(async () => (await members[0].send({ after: signal })) === "ok", { what: "an acknowledged broadcast" }), true);
      await eventually(() => members[2].received.length > count, { what: "a received broadcast" });
    });
  }

  test("supabase's Python client exchanges broadcasts with it, before and after a restart", { skip: realtimePython.missing }, async () => {
    const python = new DriverClient(realtimePython.command, { url: server.socket() });
    const watching = new Member(server, "talk", {}, "node");
    try {
      const topic = await python.join("realtime:talk");
      for (let i = 0; i < 2; i++) {
        const [fromOthers, received] = [members[0].received.length, topic.messages.length];
        await python.push("realtime:talk", "shout", { from: "Python" });
        await eventually(() => members[0].received.slice(fromOthers).some(({ from }) => from === "Python"), { what: "a broadcast from Python" });
        await members[0].send({ from: "Node" });
        await eventually(() => topic.of("shout").slice(received).some(({ from }) => from === "Node"), { what: "a broadcast in Python", detail: () => python.log });
        await watching.sees({ python: [{ at: "realtime:talk" }] });
        await eventually(async () => (await python.present("realtime:talk")).python?.length === 1, { what: "one presence entry in Python", detail: () => python.log });
        if (i > 0) break;
        const before = members[0].states.filter((state) => state === "SUBSCRIBED").length;
        await server.restart();
        await members[0].subscribed(before + 1);
        await eventually(() => topic.joins.length > 1, { what: "subscribed again in Python", within: 30_000, detail: () => python.log });
      }
    } finally {
      watching.client.disconnect();
      await python.close();
    }
  });
});
