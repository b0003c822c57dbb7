// Logins, logouts and changed permissions on real nodes. Both packages run the same scenarios.
import assert from "node:assert/strict";
import { once } from "node:events";
import { connect, createServer } from "node:net";
import { test } from "node:test";
import { eventually, mint, startNode } from "../../support/js/harness.mjs";
import { client, load, python, reaches, script } from "./project.mjs";
import { serve } from "./proxies.mjs";

const { WebSocket } = await load("ws");
const MARKET = '[market]\nstale_after = "10m"\n';
const LOCKED = `${MARKET}[auth.anonymous]\nread = false\n`;
const PAYWALL = `${MARKET}[[channel]]\npattern = "ticker:PAID"\nkind = "ticker"\njoin = "token"\n[[channel]]\npattern = "ticker:*"\nkind = "ticker"\n`;
const EXP = Math.floor(Date.now() / 1000) + 3600;
const ANN = mint({ sub: "ann", exp: EXP, allow: ["ticker:*"] });
const BOB = mint({ sub: "bob", exp: EXP, allow: ["ticker:FREE"] });
/** It stays valid, but its `iat` makes clients renew it each second. */
const oftenRenewed = (sub, ...allow) => mint({ sub, exp: EXP, iat: EXP - 2, allow });
const REFUSED = "refused unauthorized";
const until = (check, detail) => eventually(check, { what: String(check), within: 30_000, detail });

/** A node with two quotes, behind a proxy that counts requests, and that drops all connections between `cut` and `mend`. */
async function startMarket(t, settings) {
  const node = await startNode(t, settings);
  await node.publish({ symbol: "FREE", bid: "1", ask: "9" }, { symbol: "PAID", bid: "2", ask: "9" });
  const sockets = [];
  let isCut = false;
  const proxy = createServer((socket) => {
    if (isCut) return socket.destroy();
    const upstream = connect(node.http, "127.0.0.1");
    socket.on("data", (bytes) => {
      const text = String(bytes);
      market.requests += Number(text.startsWith("GET "));
      if (!market.refusesVisitors || !text.startsWith("GET /socket") || text.includes("bearer.phx")) return upstream.write(bytes);
      market.refusedSockets += 1;
      socket.end("HTTP/1.1 401 Unauthorized\r\nx-tickwire-reason: unauthorized\r\nconnection: close\r\ncontent-length: 0\r\n\r\n");
    });
    socket.on("error", () => {}).on("close", () => upstream.destroy());
    upstream.on("error", () => socket.destroy()).pipe(socket);
    sockets.push(socket, upstream);
  });
  await once(proxy.listen(0, "127.0.0.1"), "listening");
  const market = {
    node,
    url: `http://127.0.0.1:${proxy.address().port}`,
    requests: 0,
    /** Whether sockets without a token are refused, as an authentication hook can do. */
    refusesVisitors: false,
    refusedSockets: 0,
    cut() {
      isCut = true;
      for (const socket of sockets) socket.destroy();
    },
    mend: () => (isCut = false),
  };
  t.after(() => proxy.close());
  return market;
}

/** Each starts an application. `run` gives it a command, and `log` returns all that it has seen. */
const LANGUAGES = {
  TypeScript(t, url, tokenUrl) {
    const fetchToken = async () => (await fetch(tokenUrl)).json();
    const tw = client(t, url, { token: fetchToken });
    const log = [];
    const commands = {
      ticker: (symbol) => tw.ticker(symbol).subscribe(({ status, value, error }) => log.push([symbol, `${status} ${value?.bid ?? error?.code}`])),
      trades: (symbol) => tw.trades(symbol).each(({ trade }) => log.push(["trades", Number(trade)]), (gap) => log.push(["trades", gap]), () => {}),
      setToken: (token = fetchToken) => tw.setToken(token),
    };
    return { run: (name, ...values) => commands[name](...values), log: () => log };
  },
  Python(t, url, tokenUrl) {
    const program = python(t, script("users"), url, tokenUrl);
    return { run: (...command) => program.stdin.write(`${JSON.stringify(command)}\n`), log: () => program.lines.map((line) => JSON.parse(line)), errors: () => program.errors };
  },
};

/** An application that follows both tickers. Its token function returns `app.token`, which can be a promise. */
async function startApp(t, language, settings, token) {
  const market = await startMarket(t, settings);
  const app = { market, token, calls: 0 };
  const tokenUrl = await serve(t, async (_, response) => {
    app.calls += 1;
    response.end(JSON.stringify(await app.token));
  });
  const { run, log, errors } = language(t, market.url, tokenUrl);
  const seen = (name) => log().filter(([of]) => of === name).map(([, value]) => value);
  run("trades", "FREE");
  run("ticker", "FREE");
  run("ticker", "PAID");
  return Object.assign(app, {
    run,
    seen,
    shows: (free, paid) => until(() => seen("FREE").at(-1) === free && seen("PAID").at(-1) === paid, () => `${free}, ${paid}: ${log().slice(-9).join("; ")} ${errors?.()}`),
    logIn(next) {
      app.token = next;
      run("setToken");
    },
    isAsked(times) {
      const calls = app.calls + times;
      return until(() => app.calls >= calls);
    },
  });
}

const SCENARIOS = {
  async "a visitor logs in and out"(start) {
    const app = await start(PAYWALL, null);
    await app.shows("live 1", REFUSED);
    app.run("setToken", ANN);
    await app.shows("live 1", "live 2");
    app.run("setToken", null);
    await app.shows("live 1", REFUSED);
  },

  async "permitted trades arrive once and in order while the user changes"(start) {
    const app = await start(LOCKED, ANN);
    const ids = [];
    const publish = () => app.market.node.publish({ symbol: "FREE", last: "1", trade: ids.push(ids.length + 1) });
    await until(async () => (await publish(), app.seen("trades").length > 0));
    for (const token of [BOB, ANN, BOB, ANN]) {
      app.logIn(token);
      for (let count = 0; count < 20; count += 1) await publish();
      await app.shows("live 1", token === ANN ? "live 2" : REFUSED);
    }
    await until(() => app.seen("trades").includes(ids.length));
    assert.deepEqual(app.seen("trades"), ids.slice(app.seen("trades")[0] - 1));
  },

  async "a locked server gets no requests between a logout and the next login"(start) {
    const app = await start(LOCKED, ANN);
    await app.shows("live 1", "live 2");
    app.logIn(null);
    await app.shows(REFUSED, REFUSED);
    const { requests } = app.market;
    await app.isAsked(2);
    assert.equal(app.market.requests, requests);
    app.logIn(BOB);
    await app.shows("live 1", REFUSED);
  },

  async "a login follows a logout whose socket was refused with 401"(start) {
    const app = await start(LOCKED, ANN);
    await app.shows("live 1", "live 2");
    app.market.refusesVisitors = true;
    const loggedOutAt = performance.now();
    app.logIn(null);
    await app.shows(REFUSED, REFUSED);
    await until(() => app.market.refusedSockets >= 4);
    assert.ok(performance.now() - loggedOutAt > 800, "the three pauses of the back-off take at least 875 ms");
    app.logIn(BOB);
    await app.shows("live 1", REFUSED);
  },

  async "a late token of the previous user is discarded"(start) {
    const app = await start(LOCKED, ANN);
    await app.shows("live 1", "live 2");
    let deliver;
    app.logIn(new Promise((resolve) => (deliver = resolve)));
    await app.isAsked(1);
    const before = app.seen("PAID").length;
    app.logIn(oftenRenewed("bob", "ticker:FREE"));
    await app.shows("live 1", REFUSED);
    deliver(ANN);
    await app.isAsked(2);
    assert.ok(!app.seen("PAID").slice(before).includes("live 2"));
  },

  async "a wider token from a renewal retries refused topics, also after an outage"(start) {
    const app = await start(LOCKED, oftenRenewed("ann", "ticker:OTHER"));
    await app.shows(REFUSED, REFUSED);
    app.token = oftenRenewed("ann", "ticker:FREE");
    await app.shows("live 1", REFUSED);
    app.market.cut();
    await app.shows("offline 1", REFUSED);
    app.token = ANN;
    await app.isAsked(1);
    app.market.mend();
    await app.shows("live 1", "live 2");
  },

  async "a renewal notices a logout and a login"(start) {
    const app = await start(LOCKED, oftenRenewed("ann", "ticker:*"));
    await app.shows("live 1", "live 2");
    app.token = null;
    await app.shows("refused 1", "refused 2");
    app.token = ANN;
    await app.shows("live 1", "live 2");
  },
};

test("the user changes", { concurrency: 6 }, async (t) => {
  const runs = Object.entries(SCENARIOS).flatMap(([name, run]) =>
    Object.entries(LANGUAGES).map(([title, language]) => t.test(`${title}: ${name}`, (t) => run((...values) => startApp(t, language, ...values)))),
  );
  await Promise.all(runs);
});

test("after close, the next user inherits no token, value or socket", async (t) => {
  const { url } = await startMarket(t, LOCKED);
  const joinedOn = [];
  // As in a browser, the last messages are still in the buffer when the client closes.
  class Buffering extends WebSocket {
    get bufferedAmount() {
      return 1;
    }
    send(text) {
      if (text.includes("phx_join")) joinedOn.push(this);
      super.send(text);
    }
  }
  let token = ANN;
  const tw = client(t, url, { token: () => token, transport: Buffering });
  const paid = tw.ticker("PAID");
  await reaches(paid, "live");
  tw.close();
  token = BOB;
  assert.deepEqual(paid.get(), { value: undefined, status: "offline", error: undefined });
  assert.equal((await reaches(paid, "refused")).value, undefined);
  assert.equal(joinedOn.lastIndexOf(joinedOn[0]), 0, "a join has used the previous socket");
  await assert.rejects(tw.history("PAID", "1m"), { httpStatus: 403 });
});

test("a pending request is repeated for the next user", async (t) => {
  const tokens = [];
  const url = await serve(t, ({ headers }, response) => {
    if (tokens.push(headers.authorization) === 1) tw.setToken("third");
    response.end(JSON.stringify(headers.authorization));
  });
  const tw = client(t, url, { token: async () => "first" });
  const response = tw.request("/v1/symbols");
  tw.setToken("second");
  assert.deepEqual([await response, tokens], ["Bearer third", ["Bearer second", "Bearer third"]]);
});

test("a new listener gets the known values only once its user is admitted", async (t) => {
  const { url } = await startMarket(t, LOCKED);
  const tw = client(t, url, { token: ANN });
  const lives = [tw.ticker("PAID"), tw.bars("PAID", "1d")];
  const all = (status) => Promise.all(lives.map((live) => reaches(live, status)));
  await reaches(lives[1], "live", ({ value }) => value.length > 0);
  tw.setToken(BOB);
  const called = new Set();
  for (const live of lives) live.each(() => called.add(live), () => {}, () => {});
  await all("refused");
  assert.equal(called.size, 0);
  tw.setToken(ANN);
  await all("live");
  assert.equal(called.size, 2);
});
