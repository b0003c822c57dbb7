// Bars, statistics and movers in phoenix.js: a client that keeps what it receives has the same values as the server, also after lost connections.
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { Server, eventually } from "../../support/js/harness.mjs";
import { PhoenixClient, libraries } from "../../support/js/phoenix.mjs";
import { Proxy } from "./proxy.mjs";

/** Event time between two quotes. Several bars of a second begin between two events. */
const STEP_US = 150_000;

let server;
let proxy;
before(async () => {
  server = await Server.start();
  proxy = await Proxy.to(server.http);
});
after(async () => {
  await proxy.stop();
  await server.stop();
});

async function read(path) {
  return (await fetch(server.url(path))).json();
}

for (const transport of ["websocket", "longpoll"]) {
  test(`no bar is missing after a lost connection over ${transport}`, async () => {
    const symbol = `X:${transport}`;
    const began = (Date.now() - 3_600_000) * 1_000;
    let quotes = 0;
    const publish = () => {
      const price = 100 + (quotes * 7) % 13;
      return server.publish({ symbol, bid: price, ask: price, ts: began + STEP_US * quotes++ });
    };
    await publish();
    const client = new PhoenixClient(libraries["phoenix.js 1.8"](), { url: proxy.socket(), transport });
    const bars = new Map();
    let joins = 0;
    const keep = (bar) => bars.set(bar.start, bar);
    const channel = client.socket.channel(`bars:${symbol}:1s`, { limit: 300 });
    channel.on("bar", keep);
    channel.on("bar_update", keep);
    channel.join().receive("ok", (reply) => {
      joins += 1;
      reply.bars.forEach(keep);
    });
    await eventually(() => joins > 0, { what: "joined" });
    for (const end of [200, 400, 600]) {
      while (quotes < end) await publish();
      const before = joins;
      if (end < 600) await proxy.cutUntil(() => joins > before, "joined again");
    }
    let expected;
    await eventually(async () => {
      expected = (await read(`/v1/bars/${symbol}?interval=1s&limit=1000`)).bars;
      const counted = expected.reduce((sum, { count }) => sum + count, 0);
      return counted === quotes && JSON.stringify(bars.get(expected.at(-1).start)) === JSON.stringify(expected.at(-1));
    }, { what: "the client has the newest bar" });
    assert.deepEqual([...bars.values()].sort((one, other) => one.start - other.start), expected);
    assert.ok(expected.length > 80, `${expected.length} bars`);
    client.close();
  });
}

test("statistics and movers agree with the quotes", async () => {
  const client = new PhoenixClient(libraries["phoenix.js 1.8"](), { url: server.socket() });
  const latest = {};
  for (const [topic, event] of [["stats:UP", "stats"], ["top:movers", "movers"]]) {
    const channel = client.socket.channel(topic, {});
    const keep = (payload) => { latest[event] = payload; };
    channel.on(event, keep);
    channel.join().receive("ok", keep);
  }
  const quote = (symbol, price) => ({ symbol, bid: price, ask: price });
  await server.publish(quote("UP", 10), quote("DOWN", 10), quote("UP", 400), quote("DOWN", 1));
  await eventually(() => latest.movers?.up[0]?.symbol === "UP" && latest.movers.down[0]?.symbol === "DOWN", { what: "movers" });
  assert.deepEqual(latest.movers.up[0], { symbol: "UP", price: "400", change: "390", change_percent: "3900.00" });
  assert.equal(latest.movers.down[0].change_percent, "-90.00");
  await eventually(() => latest.stats?.rate === "0.03", { what: "statistics" });
  const { stats } = await read("/v1/quotes/UP");
  assert.deepEqual(latest.stats, { ...latest.stats, ...stats, updates: 2, spread_bp: "0.0000" });
  client.close();
});
