// The examples that subscribe, with stock phoenix.js on three nodes. Each example loses one of them.
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { formCluster, metric, tokenOf, until } from "../../support/js/harness.mjs";
import { connect } from "../../support/js/phoenix.mjs";
import { startBalancer, startExample } from "./examples.mjs";

const range = (count) => Array.from({ length: count }, (_, index) => index);
const SYMBOLS = range(9).map((number) => `S${number}`);

async function killFirst(nodes) {
  await nodes[0].down("SIGKILL");
  await formCluster(nodes.slice(1));
}

describe("channels of own code", { concurrency: 2 }, () => {
  test("the quote channel answers pings, and pushes the updates of each owner", async (t) => {
    const nodes = await startExample(t, "quotes");
    const clients = [connect(t, await startBalancer(t, nodes), "ann"), connect(t, nodes[1], "bob"), connect(t, nodes[2], "eve", { transport: "longpoll" })];
    const publish = (bid) => nodes[1].publish(...SYMBOLS.map((symbol) => ({ symbol, bid })));
    await publish("1.10");
    const topics = await Promise.all(clients.flatMap((client) => SYMBOLS.map((symbol) => client.join(`quote:${symbol}`))));
    for (const topic of topics) assert.equal(topic.first.quote.bid, "1.10");
    const allGet = async (bid) => {
      await until(`all show ${bid}`, async () => {
        await publish(bid);
        return topics.every((topic) => topic.of("update").at(-1)?.bid === bid);
      }, nodes);
      for (const client of clients) assert.equal(await client.push("quote:S0", "ping"), "pong");
    };
    await allGet("1.20");
    await killFirst(nodes);
    await allGet("1.30");
    await assert.rejects(clients[1].join("quote:no symbol"), { response: { reason: "unknown_symbol" } });
  });

  test("a client that does not read gets merged updates with their count", async (t) => {
    const ROUNDS = 30;
    const symbols = range(100).map((number) => `S${number}`);
    // All updates together are larger than the outbox.
    const nodes = await startExample(t, "quotes", '[limits]\noutbox_bytes = "160KiB"\n[[socket]]\npath = "/socket"\nlongpoll_window = "1m"\n');
    const publish = (round) => nodes[round % 3].publish(...symbols.map((symbol) => ({ symbol, bid: `1.${round}` })));
    await publish(0);
    const client = connect(t, nodes[1], "ann", { transport: "longpoll" });
    const topics = await Promise.all(symbols.map((symbol) => client.join(`quote:${symbol}`)));
    // Unlike a WebSocket, a session without polls has no buffers in the kernel that must fill first.
    const polling = client.socket.conn;
    const paused = new Promise((resolve) => { polling.poll = resolve; });
    for (const round of range(ROUNDS)) await publish(round + 1);
    await paused;
    delete polling.poll;
    polling.poll();
    await until("the last quotes", () => topics.every((topic) => topic.of("update").at(-1)?.bid === `1.${ROUNDS}`), nodes);
    for (const topic of topics) assert.equal(topic.of("update").reduce((sum, { n = 1 }) => sum + n, 0), ROUNDS);
    assert.ok(topics.flatMap((topic) => topic.of("update")).length < (symbols.length * ROUNDS) / 2);
  });

  test("each customer of the dealer gets its own prices and deals", async (t) => {
    const nodes = await startExample(t, "dealer");
    const customer = (node, user, claims) => connect(t, node, user, { params: { token: tokenOf(user, { symbols: ["A", "B"], ...claims }) } });
    const ann = customer(await startBalancer(t, nodes), "ann", { firm: "north", markup: "0.1" });
    const bob = customer(nodes[2], "bob", { firm: "south", markup: "0.2" });
    const topics = await Promise.all([ann.join("dealer", { presence: { role: "dealer" } }), bob.join("dealer")]);
    const newest = (name) => topics.map((topic) => topic.of(name).at(-1));
    const trade = async (symbol) => {
      await until("both are listed once", () => [ann, bob].every((it) => ["north", "south"].every((firm) => it.present("dealer")[firm]?.metas.length === 1)), nodes);
      // A client that has joined again must watch again.
      await until("prices and deals", async () => {
        await Promise.allSettled([ann, bob].map((client) => client.push("dealer", "watch", { symbol })));
        await nodes[1].publish({ symbol, bid: "0.30", ask: "0.70" });
        ann.cast("dealer", "buy", { symbol });
        return [...newest("price"), ...newest("deal")].every((it) => it?.symbol === symbol);
      }, nodes);
      assert.deepEqual(newest("price"), [{ symbol, bid: "0.20", ask: "0.80" }, { symbol, bid: "0.10", ask: "0.90" }]);
      assert.deepEqual(newest("deal"), [{ symbol, firm: "north", user: "ann" }, { symbol }]);
    };
    await trade("A");
    await bob.push("dealer", "watch", { symbol: "B" });
    await until("the status of a symbol without a price", () => topics[1].of("status").some((it) => it.topic === "ticker:B" && it.state !== "ok"), nodes);
    assert.equal(bob.present("dealer").north.metas[0].role, "customer");
    await killFirst(nodes);
    await trade("B");
    assert.deepEqual(topics[1].of("deal").filter((deal) => deal.user), []);
  });

  test("a hundred notices of one client keep their order", async (t) => {
    const nodes = await startExample(t, "presence");
    const [ann, bob] = [connect(t, nodes[1], "ann"), connect(t, nodes[2], "bob")];
    const [, floor] = await Promise.all([ann.join("floor:fx"), bob.join("floor:fx")]);
    const answered = [];
    await Promise.all(range(100).map((number) => ann.push("floor:fx", "notice", { number }).then(() => answered.push(number))));
    assert.deepEqual(answered, range(100));
    await until("the last notice", () => floor.of("notice").at(-1)?.number === 99, nodes);
    await killFirst(nodes);
    assert.deepEqual((await connect(t, nodes[2], "eve").join("floor:fx")).first, { notice: { number: 99 } });
  });

  test("a singleton announces large trades in a room, also from its next node", async (t) => {
    const nodes = await startExample(t, "large_trades");
    const subscribed = async (living) => {
      const counts = () => Promise.all(living.map((node) => metric(node, "tickwire_app_subscriptions")));
      await until("one subscriber", async () => (await counts()).reduce((sum, count) => sum + count) === 1, nodes);
      return (await counts()).indexOf(1);
    };
    nodes.unshift(...nodes.splice(await subscribed(nodes), 1));
    const room = await connect(t, nodes[2], "ann").join("room:large");
    let trade = 0;
    const announces = async (last, value) => until(`the value ${value}`, async () => {
      await nodes[1].publish(...["1", "3000000"].map((size) => ({ symbol: "ACME", trade: ++trade, last, last_size: size })));
      return room.of("trade").at(-1)?.value === value;
    }, nodes);
    await announces("1.1", "3300000.0");
    await killFirst(nodes);
    await announces("2.3", "6900000.0");
    assert.deepEqual(room.of("trade").filter((message) => message.trade % 2 === 1), []);
  });
});
