// The package for TypeScript with real nodes.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { ROOT, eventually, freePorts, mint, same, startNode, startNodes } from "../../support/js/harness.mjs";
import { PROJECT, client, load, reaches } from "./project.mjs";
import { blockWebSockets, serve, shortToken } from "./proxies.mjs";

const { WebSocket } = await load("ws");
const quote = (symbol, bid) => ({ symbol, bid, ask: "9" });
const PRIVATE = '[auth.anonymous]\nread = false\n[market]\nstale_after = "10m"\n';

/** A transport that notes the address of each socket, and each message that it sends. */
function recorded() {
  const log = { addresses: [], sent: [], of: (event) => log.sent.filter((message) => message[3] === event) };
  log.transport = class extends WebSocket {
    constructor(address, protocols) {
      super(address, protocols);
      log.addresses.push(address);
    }
    send(text) {
      log.sent.push(JSON.parse(text));
      super.send(text);
    }
  };
  return log;
}

test("both packages and the manual have the server's version", () => {
  const [, version] = /^version = "(.*)"/m.exec(readFileSync(`${ROOT}Cargo.toml`, "utf8"));
  for (const path of ["clients/typescript/package.json", "clients/python/pyproject.toml", "clients/typescript/README.md", "README.md"]) {
    assert.match(readFileSync(ROOT + path, "utf8"), new RegExp(`(version"?( =|:) "|tickwire-client-)${version}`), path);
  }
});

test("on three nodes", { concurrency: true }, async (t) => {
  const [writer, node] = await startNodes(t, 3, PRIVATE);
  const token = mint({ sub: "ann", allow: ["*"], exp: Date.now() / 1000 + 600 });
  const cases = {
    async "subscribers share one join at the fastest rate, and the last one closes the socket"(t) {
      await writer.publish(quote("SHARED", "1"));
      const log = recorded();
      const tw = client(t, node.url(), { token, transport: log.transport });
      const live = tw.ticker("SHARED", { maxRate: "1s" });
      assert.equal(live, tw.ticker("SHARED", { maxRate: "1000ms" }));
      await sleep(50);
      assert.deepEqual([log.addresses, live.get().status], [[], "connecting"]);
      const errors = t.mock.method(console, "error", () => {});
      const stops = [live.subscribe(() => assert.fail("a broken listener")), live.subscribe(() => {})];
      await eventually(() => live.get().status === "live");
      assert.ok(errors.mock.callCount() >= 2 && live.get() === live.get());
      const stopFast = tw.ticker("SHARED", { maxRate: "250ms" }).subscribe(() => {});
      stopFast();
      await eventually(() => log.of("phx_join").length === 3);
      assert.deepEqual(log.of("phx_join").map((join) => join[4].max_rate), ["1000ms", "250ms", "1000ms"]);
      for (const stop of stops) stop();
      await eventually(() => live.get().status === "connecting");
      assert.equal(live.get().value.bid, "1");
    },

    async "each kind of value is live"(t) {
      const trade = (id, last, action) => ({ symbol: "A/B", trade: id, last, last_size: "2", action });
      await writer.publish(trade(1, "1.50"), trade(2, "1.60"), trade(3, "1.70"), quote("OTHER", "3"), { symbol: "A/B", book: "snapshot", bids: [["1.4", "5"]], asks: [] });
      const tw = client(t, node.socket(), { token });
      await reaches(tw.trades("A/B"), "live");
      await writer.publish(trade(1, "1.55", "correct"), trade(2, "1.60", "cancel"));
      await reaches(tw.trades("A/B"), "live", ({ value }) => String(value.map(({ price }) => price)) === "1.70,1.55");
      await reaches(tw.bars("A/B", "1d"), "live", ({ value }) => value.at(-1)?.volume === "4");
      await reaches(tw.stats("A/B"), "live", ({ value }) => value.traded.volume === "4");
      await reaches(tw.book("A/B", { depth: 5, step: "0.5" }), "live", ({ value }) => Number(value.bids[0][0]) === 1);
      await reaches(tw.tickers(["A/B", "OTHER"]), "live", ({ value }) => value.OTHER.value.bid === "3");
      await same("the found symbol", async () => (await tw.search("a/b"))[0].symbol, "A/B");
      await same("the close of the day", async () => (await tw.history("A/B", "1d"))[0].close, "1.70");
      await assert.rejects(tw.history("NONE", "1d"), { code: "unknown_symbol" });
    },

    async "tokens of 5 s need no reconnect, and a new one brings its rights"(t) {
      await writer.publish(quote("FIRST", "1"), quote("SECOND", "2"));
      const log = recorded();
      let allow = ["ticker:FIRST"];
      const tw = client(t, node.url(), { token: () => shortToken({ allow }), transport: log.transport });
      await reaches(tw.ticker("FIRST"), "live");
      assert.equal((await reaches(tw.ticker("SECOND"), "refused")).error.code, "unauthorized");
      allow = ["ticker:*"];
      await reaches(tw.ticker("SECOND"), "live");
      await eventually(() => log.of("access_token").length >= 3);
      assert.deepEqual([log.addresses, tw.ticker("FIRST").get().status], [[node.socket("/socket/websocket?vsn=2.0.0")], "live"]);
    },

    async "trades that exceed a reply are fetched after a lost connection"(t) {
      const tw = client(t, node.url(), { token });
      const seen = [];
      tw.trades("MANY").each(({ trade }) => seen.push(Number(trade)), (gap) => seen.push(gap), () => {});
      await reaches(tw.trades("MANY"), "stale");
      tw.socket.disconnect();
      await reaches(tw.trades("MANY"), "offline");
      const ids = Array.from({ length: 3500 }, (_, id) => id);
      await writer.publish(...ids.map((id) => ({ symbol: "MANY", trade: id, last: "1" })));
      tw.socket.connect();
      await eventually(() => seen.length >= ids.length);
      assert.deepEqual(seen, ids);
    },

    async "a bar says whether it is complete"(t) {
      const day = Math.floor(Date.now() / 86_400_000);
      const publish = (daysAgo) => writer.publish({ symbol: "CLOSES", trade: true, last: "1", ts: (day - daysAgo) * 86_400_000 });
      const has = (live, flags) => reaches(live, "live", ({ value }) => String(value.map(({ complete }) => complete)) === flags);
      const bars = (interval) => client(t, node.url(), { token }).bars("CLOSES", interval, { price: "trade" });
      const daily = bars("1d");
      await publish(2);
      await has(daily, "false");
      await publish(1);
      await has(daily, "true,false");
      await has(bars("1d"), "true,false");
      // The first reader sees the last bar close without a further trade, and the second learns it from its reply.
      await has(bars("1s"), "true,true");
      await has(bars("1s"), "true,true");
    },

    async "long polling replaces blocked WebSockets, also for the next user"(t) {
      await writer.publish(quote("POLLED", "1"));
      const tw = client(t, (await blockWebSockets(t, node)).url, { token });
      await reaches(tw.ticker("POLLED"), "live");
      await writer.publish(quote("POLLED", "2"));
      await reaches(tw.ticker("POLLED"), "live", ({ value }) => value.bid === "2");
      tw.setToken(mint({ sub: "bob", exp: Date.now() / 1000 + 600, allow: ["ticker:OTHER"] }));
      assert.equal((await reaches(tw.ticker("POLLED"), "refused")).value, undefined);
    },

    async "a listener can subscribe again, and ends with close"(t) {
      const tw = client(t, node.url(), { token });
      const live = tw.trades("AGAIN");
      const seen = [];
      let stop = () => {};
      const listen = () => {
        stop();
        stop = live.each(({ trade }) => seen.push(trade) < 9 && listen(), assert.fail, () => {});
      };
      listen();
      tw.close();
      stop = () => {};
      listen();
      await reaches(live, "stale");
      await writer.publish({ symbol: "AGAIN", trade: 1, last: "1" }, { symbol: "AGAIN", trade: 2, last: "1" });
      await eventually(() => seen.length >= 2);
      assert.deepEqual(seen, ["1", "2"]);
    },

    async "a wrong address, token or symbol has its code"(t) {
      const [closed] = await freePorts(1);
      const other = await serve(t, (_, response) => response.end("<html>"));
      const mistakes = [
        [`http://127.0.0.1:${closed}`, { token }, "A", "offline", "unreachable"],
        [other, { token }, "A", "refused", "not_tickwire"],
        [node.url("/quotes"), { token }, "A", "refused", "no_such_path"],
        [node.url(), { token, socketPath: "/live" }, "A", "offline", "socket_failed"],
        [node.url(), { token: "a.b.c" }, "A", "refused", "token_invalid"],
        [node.url(), { token: () => mint({ sub: "ann", exp: 1 }) }, "A", "refused", "token_expired"],
        [node.url(), { token: () => Promise.reject(new Error("down")) }, "A", "offline", "token_unavailable"],
        [node.url(), {}, "A", "refused", "unauthorized"],
        [node.url(), { token }, "no symbol", "refused", "unknown symbol"],
        [node.url(), { token }, "EURUDS", "stale", "unknown_symbol"],
      ];
      await Promise.all(mistakes.map(([url, options, symbol, status, code]) => reaches(client(t, url, options).ticker(symbol), status, ({ error }) => error?.code === code)));
      assert.throws(() => client(t, "127.0.0.1:4000"), { code: "invalid_address" });
      assert.throws(() => client(t, node.url()).ticker("A", { maxRate: "fast" }), RangeError);
    },
  };
  await Promise.all(Object.entries(cases).map(([name, run]) => t.test(name, run)));
});

test("prices that stop are stale, and a killed node is offline", async (t) => {
  const node = await startNode(t, '[market]\nstale_after = "1s"\n');
  const tw = client(t, node.url());
  const lives = [tw.ticker("A", { maxRate: "1m" }), tw.trades("A"), tw.bars("A", "1m")];
  const all = (status) => Promise.all(lives.map((live) => reaches(live, status)));
  await all("stale");
  const feed = setInterval(() => node.publish({ symbol: "A", trade: true, last: "1" }).catch(() => {}), 100);
  await all("live").finally(() => clearInterval(feed));
  await all("stale");
  await node.down("SIGKILL");
  await all("offline");
  assert.equal(lives[0].get().value.last, "1");
});

test("the socket has the public members of phoenix.js, binary messages and presence", async (t) => {
  const { Presence } = await load("phoenix");
  const node = await startNode(t, "[demo]\nenabled = true\n");
  const { socket } = client(t, node.url());
  const room = socket.channel("room:a", { user_id: "ann", meta: {} });
  const presence = new Presence(room);
  const types = readFileSync(`${PROJECT}/node_modules/@types/phoenix/index.d.ts`, "utf8");
  for (const [name, object] of Object.entries({ Socket: socket, Channel: room, Push: room.join() })) {
    const [declaration] = new RegExp(`class ${name} [^]*?^}`, "m").exec(types);
    assert.deepEqual(declaration.match(/(?<=^ {4})\w+/gm).filter((member) => !(member in object)), [], name);
  }
  await eventually(() => String(presence.list((key) => key)) === "ann");
  const { buffer } = Uint8Array.of(0, 255);
  assert.deepEqual(await new Promise((resolve) => room.push("binary_echo", buffer).receive("ok", resolve)), buffer);
});

test("the socket is an instance of the application's own Socket", async (t) => {
  const { Socket } = await load("phoenix");
  const [closed] = await freePorts(1);
  assert.ok(client(t, `http://127.0.0.1:${closed}`).socket instanceof Socket);
});

test("a stock Channel works on the socket", async (t) => {
  const { Channel } = await load("phoenix");
  const node = await startNode(t, "");
  await node.publish(quote("A", "1"));
  const { socket } = client(t, node.url());
  const channel = new Channel("ticker:A", {}, socket);
  socket.channels.push(channel);
  const reply = await new Promise((resolve, reject) => channel.join().receive("ok", resolve).receive("error", reject));
  assert.equal(reply.quote.bid, "1");
});

test("rendering on a server opens no socket", async (t) => {
  const [{ createElement }, { renderToString }, { useLive }] = await Promise.all(["react", "react-dom/server", "@tickwire/client/react"].map(load));
  const log = recorded();
  const tw = client(t, "/", { transport: log.transport });
  assert.equal(renderToString(createElement(() => useLive(tw.ticker("A")).status)), "connecting");
  await sleep(50);
  assert.deepEqual(log.addresses, []);
});
