// All client libraries are connected while quotes are published, and the server restarts, drains or crashes, or all connections are reset. Each
// library must reconnect by itself, and what the server reports about missed updates must be true.
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { PUBLISH_KEY, Server, eventually, mint } from "../../support/js/harness.mjs";
import { closeAll, follow } from "./behaviours.mjs";
import { clients } from "./clients.mjs";
import { Proxy } from "./proxy.mjs";

const CHANNELS = `
# On a slow machine a library misses more updates while it reconnects.
[market]
ring = 8192
resume_max = 8192

[[channel]]
pattern = "ticker:*"
kind = "ticker"

[[channel]]
pattern = "room:*"
kind = "room"
echo = ["echo"]
`;

const faults = {
  "a restart": async ({ server }) => { await server.restart("SIGTERM"); },
  "a drain over HTTP": async ({ server }) => {
    const answer = await fetch(`http://127.0.0.1:${server.admin}/drain`, { method: "POST", headers: { authorization: `Bearer ${PUBLISH_KEY}` } });
    assert.ok(answer.ok, `POST /drain: ${answer.status}`);
    assert.equal(await server.ended(), 0);
    await server.up();
  },
  "a kill": async ({ server }) => { await server.restart("SIGKILL"); },
  "a reset of every connection": async ({ proxy, back }) => { await proxy.cutUntil(back, "all clients have joined again").catch(() => {}); },
};

/** Publishes continuously until it is stopped, also while the server is down. */
class Feed {
  constructor(server) {
    this.server = server;
    this.last = 0;
    this.running = true;
    this.done = this.run();
  }

  async run() {
    for (let i = 1; this.running; i++) {
      await this.server.publish({ symbol: "EURUSD", bid: String(i), ask: "1000000" }).then(() => { this.last = i; }, () => {});
      await new Promise((later) => setTimeout(later, 10));
    }
  }

  /** The last bid that the server accepted. */
  async stop() {
    this.running = false;
    await this.done;
    // Publishes another quote, so that every client gets an update after it has reconnected.
    this.last += 1_000_000;
    await eventually(() => this.server.publish({ symbol: "EURUSD", bid: String(this.last), ask: "9000000" }).then(() => true), { what: "a last quote" });
    return String(this.last);
  }
}

const able = clients.filter(({ can }) => can.has("reconnect"));

for (const [fault, strike] of Object.entries(faults)) {
  describe(`after ${fault}`, () => {
    const cut = fault.startsWith("a reset");
    const drained = fault.startsWith("a drain") || fault.startsWith("a restart");
    const token = mint({ sub: "anna", exp: Date.now() / 1000 + 3600, allow: ["room:*", "ticker:*"] });
    const connections = [];
    const states = new Map();
    let server;
    let proxy;
    let last;
    before(async () => {
      server = await Server.start(CHANNELS);
      proxy = await Proxy.to(server.http);
      const url = cut ? proxy.socket() : server.socket();
      await Promise.all(able.filter(({ missing }) => !missing).map(async (client) => {
        const connection = client.open({ url, params: { token } });
        connections.push(connection);
        const codes = [];
        // Over long polling, old versions do not pass an event with a code.
        connection.socket?.onClose((event) => codes.push(event?.code));
        const room = await connection.join("room:all");
        const ticker = client.can.has("reply") && client.can.has("order")
          ? await follow(client, connection, "EURUSD")
          : { topic: await connection.join("ticker:EURUSD") };
        states.set(client, { connection, codes, room, ...ticker });
      }));
      const feed = new Feed(server);
      const flowing = () => [...states.values()].every(({ topic }) => topic.of("update").length > 2);
      await eventually(flowing, { what: "updates for all clients" });
      const back = () => [...states.values()].every(({ topic, room }) => topic.joins.length > 1 && room.joins.length > 1);
      await strike({ server, proxy, back });
      // A repeated reset also cuts the clients that were back already, and only a newer quote shows that they have returned once more.
      const published = feed.last;
      const current = () => [...states.values()].every(({ topic }) => topic.of("update").some(({ bid }) => Number(bid) > published + 1));
      // A client that does not reconnect fails in its own test below.
      await eventually(() => back() && current(), { within: 40_000 }).catch(() => {});
      last = await feed.stop();
    });
    after(async () => {
      await closeAll(connections);
      await proxy?.stop();
      await server?.stop();
    });

    for (const client of able) {
      test(client.name, { skip: client.missing }, async () => {
        const { connection, codes, topic, room, ledger } = states.get(client);
        await eventually(() => topic.joins.length > 1, { what: "joined the ticker again", detail: () => connection.log ?? "" });
        await eventually(() => room.joins.length > 1, { what: "joined the room again" });
        await eventually(() => topic.of("update").some(({ bid }) => bid === last), { what: `the last quote, ${last}` });
        if (client.can.has("push")) assert.deepEqual(await eventually(() => connection.push("room:all", "echo", { still: "here" }), { what: "an echo" }), { still: "here" });
        const received = room.of("news").length;
        await server.broadcast("room:all", "news", { received });
        await eventually(() => room.of("news").length > received, { what: "a broadcast" });
        if (drained && connection.socket && client.transport === "websocket") assert.equal(codes[0], 1012, "expected the close code for a restart");
        if (!ledger) return;
        ledger.assertConsistent();
        const rejoins = topic.joins.slice(1);
        if (cut && client.can.has("resume")) {
          assert.ok(rejoins.every(({ recovered }) => recovered), "expected all joins to recover the missed updates");
          assert.equal(ledger.recoveries, rejoins.length);
        } else {
          assert.ok(rejoins.every(({ recovered }) => !recovered), "a join with a new epoch or without `since` must not claim to have recovered");
        }
        if (!cut) assert.notEqual(topic.joins[0].epoch, topic.joins.at(-1).epoch);
      });
    }
  });
}
