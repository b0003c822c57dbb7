// Cut lines, and nodes that fail on both sides of them.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { OPERATOR_KEY, hasUplinks, joinPatiently, observeSites, openLine, payloadsOf, siteKey, startAgain, startCore, startEdge } from "../../support/js/edge.mjs";
import { PUBLISH_KEY, formCluster, get, metric, readiness, until } from "../../support/js/harness.mjs";
import { connect } from "../../support/js/phoenix.mjs";
import { ANONYMOUS, SERVER, eventStream, grpcGetQuote, grpcSubscribe, patchState, phoenix, recordsOf } from "../../support/js/protocols.mjs";

const CORE = `[market]\nstale_after = "1h"\n${siteKey("paris", { allow: ["ticker:*", "state:board"] })}${siteKey("oslo", {})}`;
const FOLLOW = 'follow = ["ticker:EUR*", "state:board"]';
const numbers = (count) => Array.from({ length: count }, (_, number) => number + 1);
const cutsOf = (edge) => metric(edge, "tickwire_edge_cuts_total");
const statusOf = (ticker) => ticker.messages.map(({ payload }) => payload.state ?? payload.status).findLast(Boolean) ?? ticker.first.status;

async function startSite(t, delay) {
  const core = await startCore(t, 3, CORE);
  // No client asks for this symbol before the cut.
  await core[0].publish({ symbol: "EURUSD", bid: "1.1", ask: "1.3" });
  const line = await openLine(t, core, delay);
  const edge = await startEdge(t, line, { edge: FOLLOW, settings: OPERATOR_KEY });
  await hasUplinks(edge, 2);
  return { core, line, edge };
}

async function put(node, records) {
  assert.equal(await patchState(node, SERVER, "state:board", { put: records }), "ok");
}

/** Publishes rounds of a quote and a trade for each of its symbols, and reads them at an edge node. Prices and ids are the number of the round. */
class Traffic {
  round = 0;
  #isRunning = true;

  /** There are enough symbols for each node of the core to own some. */
  static async start(t, prefix, node, edge) {
    const traffic = Object.assign(new Traffic(), { node, edge, symbols: numbers(8).map((number) => prefix + number) });
    t.after(() => traffic.#stop());
    await traffic.#publishRound();
    const client = connect(t, edge);
    const joinAll = (kind) => Promise.all(traffic.symbols.map((symbol) => joinPatiently(client, `${kind}:${symbol}`)));
    [traffic.tickers, traffic.trades] = await Promise.all(["ticker", "trades"].map(joinAll));
    await traffic.#arrives(1);
    traffic.running = traffic.#run();
    return traffic;
  }

  async #run() {
    while (this.#isRunning) await Promise.all([this.#publishRound(), sleep(200)]);
  }

  #stop() {
    this.#isRunning = false;
    return this.running;
  }

  /** Repeats the round until all of it is accepted. */
  async #publishRound() {
    const price = String(this.round + 1);
    const records = this.symbols.flatMap((symbol) => [{ symbol, bid: price, ask: price }, { symbol, trade: price, last: price }]);
    const request = { method: "POST", headers: { "content-type": "application/json", "x-api-key": PUBLISH_KEY }, body: JSON.stringify(records) };
    const publish = async () => (await (await fetch(this.node.url("/v1/quotes"), { ...request, signal: AbortSignal.timeout(10_000) })).json()).accepted;
    await until(`round ${price} is accepted`, async () => (await publish()) === records.length);
    this.round += 1;
  }

  #arrives(round) {
    const hasQuote = (ticker) => payloadsOf(ticker).some((it) => Number((it.quote ?? it).bid) >= round) && statusOf(ticker) === "ok";
    const hasTrade = (topic) => idsOf(topic).some((id) => id >= round);
    return until(`round ${round} with the status ok`, () => {
      const late = [...this.tickers.filter((it) => !hasQuote(it)), ...this.trades.filter((it) => !hasTrade(it))];
      if (late.length > 0) throw new Error(late.map((it) => `${it.channel.topic} ends with ${JSON.stringify(payloadsOf(it).slice(-2))}`).join("\n"));
      return true;
    }, [this.edge]);
  }

  /** Waits until the clients have a round that is not published yet. */
  flows() {
    return this.#arrives(this.round + 2);
  }

  /** Ends the traffic, and checks that positions explain all that the clients have got. */
  async finish() {
    await this.flows();
    await this.#stop();
    await this.#arrives(this.round);
    for (const topic of [...this.tickers, ...this.trades]) assertNoGap(topic);
    // Trades can be lost with their owner, which begins a new epoch.
    const unbroken = this.trades.filter((topic) => new Set(payloadsOf(topic).filter(({ seq }) => seq > 0).map(({ epoch }) => epoch)).size === 1);
    assert.notEqual(unbroken.length, 0, "all trades have a new epoch");
    for (const topic of unbroken) assert.deepEqual(idsOf(topic), numbers(this.round), topic.channel.topic);
  }
}

const idsOf = (topic) => payloadsOf(topic).flatMap(({ trades }) => trades.map(({ trade }) => Number(trade)));

/** Within an epoch, `seq` rises by `n`. A ticker begins each epoch with a snapshot. */
function assertNoGap(topic) {
  assert.equal(topic.joins.length, 1, `${topic.channel.topic} was joined again`);
  let last = topic.first;
  for (const { event, payload } of topic.messages.filter((message) => message.event !== "status")) {
    const step = `${topic.channel.topic}: ${event} ${JSON.stringify(payload)} after ${JSON.stringify(last)}`;
    if (payload.epoch !== last.epoch) assert.notEqual(event, "update", step);
    else if (event !== "snapshot") assert.equal(payload.seq - (payload.n ?? 1), last.seq, step);
    last = payload;
  }
}

/** Waits until the rows of `observe sites` have these sites and states, and returns them. */
function showsSites(node, ...expected) {
  return until(`${expected} at ${node.name}`, async () => {
    const rows = await observeSites(node);
    assert.deepEqual(rows.map(({ site, edge, state }) => `${site ?? edge} ${state}`).toSorted(), expected);
    return rows;
  });
}

async function activeLinks(core) {
  const links = await Promise.all(core.map((node) => metric(node, "tickwire_site_links", { site: "paris" })));
  return links.reduce((sum, count) => sum + count);
}

async function showsLinks(t, { core, edge }, delay) {
  await joinPatiently(connect(t, edge), "ticker:GBPUSD");
  await until("the figures of the active link", async () => {
    const rows = await showsSites(core[0], "oslo absent", "paris active", "paris standby");
    const [active, standby] = ["active", "standby"].map((state) => rows.find((row) => row.state === state));
    assert.notEqual(active.node, standby.node);
    assert.deepEqual([active.edge, active.sockets, standby.topics], ["paris-1", 1, 0]);
    assert.match(active.version, /^\d+\.\d+\.\d+/);
    assert.ok(active.topics >= 2 && active.round_trip_ms >= 1.9 * delay, JSON.stringify(active));
    assert.equal((await showsSites(edge, "paris-1 active"))[0].node, active.node);
    return true;
  });
  assert.equal(await activeLinks(core), 1);
  assert.equal(await cutsOf(edge), 0);
  assert.ok(await metric(edge, "tickwire_edge_round_trip_seconds") >= 1.9 * delay / 1_000);
  assert.ok(await metric(edge, "tickwire_edge_topics") >= 2);
}

async function survivesCut(t, { core, line, edge }) {
  await core[0].publish({ symbol: "USDJPY", bid: "150", ask: "151" });
  await put(core[0], { before: 1 });
  const traffic = await Traffic.start(t, "CUT", core[0], edge);
  const client = connect(t, edge);
  const [board, removed] = await Promise.all(["state:board", "ticker:USDJPY", "bars:CUT1:1m", "stats:CUT1"].map((topic) => joinPatiently(client, topic)));
  await traffic.flows();
  await until("the followed values", async () => (await recordsOf(edge, "board")).before && statusOf(removed) === "ok");

  line.cut();
  t.after(() => line.mend());
  await put(core[0], { during: 2 });
  // A removed symbol returns in another epoch.
  assert.ok((await fetch(core[0].url("/v1/quotes/USDJPY"), { method: "DELETE", headers: { "x-api-key": PUBLISH_KEY } })).ok);
  await core[0].publish({ symbol: "USDJPY", bid: "160", ask: "161" });
  await until("all tickers are stale", () => [...traffic.tickers, removed].every((ticker) => statusOf(ticker) === "stale"), [edge]);
  const seen = traffic.tickers.map((ticker) => ticker.messages.length);

  await t.test("new clients get all values, also of a followed symbol that had no client", async (t) => {
    const late = connect(t, edge);
    const reply = async (topic) => (await late.join(topic)).first;
    const followed = await reply("ticker:EURUSD");
    assert.deepEqual([followed.quote?.bid, followed.status], ["1.1", "stale"]);
    const used = await reply("ticker:CUT1");
    assert.deepEqual([used.seq, used.status], [traffic.tickers[0].of("update").at(-1).seq, "stale"]);
    assert.deepEqual((await reply("trades:CUT1")).trades.map(({ trade }) => Number(trade)), idsOf(traffic.trades[0]).slice(-50));
    const [bars, stats] = await Promise.all(["bars:CUT1:1m", "stats:CUT1"].map(reply));
    assert.deepEqual([bars.bars[0].open, bars.missing, stats.open, stats.missing], ["1", ["core"], "1", ["core"]]);
    assert.deepEqual((await reply("state:board")).state, { before: 1 });
    for (const door of [phoenix("longpoll"), eventStream, grpcSubscribe, grpcGetQuote]) assert.equal(await door(edge, ANONYMOUS, "ticker:EURUSD"), "ok");
    const single = await get(edge, "/v1/quotes/EURUSD");
    const listed = (await get(edge, "/v1/quotes")).quotes.find(({ symbol }) => symbol === "EURUSD");
    for (const quote of [single, listed]) assert.deepEqual([quote?.bid, quote?.status], ["1.1", "stale"]);
  });

  await t.test("operators see the cut on both sides, and the node stays ready", async () => {
    const { isReady, checks } = await readiness(edge);
    assert.ok(isReady, checks);
    assert.match(checks, /the link is down/);
    assert.deepEqual([await cutsOf(edge), await metric(edge, "tickwire_edge_uplinks")], [1, 0]);
    await showsSites(edge, "paris-1 cut");
    // The core ends silent links after some time, and the site is then absent.
    await until("no active link", async () => (await observeSites(core[0])).every(({ state }) => ["silent", "absent"].includes(state)));
    assert.equal(await activeLinks(core), 0);
  });

  line.mend();
  await traffic.finish();
  for (const [index, ticker] of traffic.tickers.entries()) {
    const [{ event, payload }] = ticker.messages.slice(seen[index]);
    assert.ok(event === "snapshot" || payload.n > 1, `the cut ends with ${event} ${JSON.stringify(payload)}`);
  }
  await until("the symbol in its new epoch", () => statusOf(removed) === "ok" && payloadsOf(removed).some((it) => (it.quote ?? it).bid === "160"), [edge]);
  assertNoGap(removed);
  assert.notEqual(removed.of("snapshot").at(-1).epoch, removed.first.epoch);
  await until("the change from the cut", () => board.of("change").some((change) => change.put.during === 2), [edge]);
  await until("one active link", async () => (await activeLinks(core)) === 1);
}

async function restartsWithLine(t, { core, edge }) {
  await core[0].publish({ symbol: "EURGBP", bid: "1", ask: "9" });
  let since;
  const ticker = await joinPatiently(connect(t, edge), "ticker:EURGBP", () => ({ since }));
  const { epoch, seq } = await until("the first value", () => payloadsOf(ticker).find((it) => it.quote), [edge]);
  since = { epoch, seq };
  await edge.down("SIGKILL");
  await core[0].publish({ symbol: "EURGBP", bid: "2", ask: "9" });
  await startAgain(edge);
  const newest = () => [...ticker.joins, ...ticker.of("snapshot")].find((reply) => reply.quote?.bid === "2");
  const reply = await until("the value from the time without the node", newest, [edge]);
  assert.deepEqual([reply.epoch, reply.seq], [epoch, seq + 1]);
  assert.deepEqual(reply.missed.map(({ bid }) => bid), reply.recovered ? ["2"] : []);
  await core[0].publish({ symbol: "EURGBP", bid: "3", ask: "9" });
  await until("the next update", () => ticker.of("update").at(-1)?.seq === seq + 2, [edge]);
}

async function restartsWithoutLine(t, { core, line, edge }) {
  await core[0].publish({ symbol: "EURCHF", bid: "1", ask: "2" });
  await put(core[0], { saved: "on the volume" });
  await until("the saved state", () => readFileSync(join(edge.path, "states"), "latin1").includes("on the volume"), [edge]);
  line.cut();
  await edge.down("SIGKILL");
  await put(core[0], { later: "at the core" });
  await startAgain(edge);

  const client = connect(t, edge);
  const [ticker, board] = await Promise.all(["ticker:EURCHF", "state:board"].map((topic) => client.join(topic)));
  assert.deepEqual([ticker.first.quote, ticker.first.status], [null, "stale"]);
  assert.deepEqual([board.first.state.saved, board.first.state.later], ["on the volume", undefined]);
  assert.equal(await phoenix("websocket")(edge, ANONYMOUS, "state:other"), "unauthorized");

  line.mend();
  await until("a snapshot, and ok", () => ticker.of("snapshot").at(-1)?.quote?.bid === "1" && statusOf(ticker) === "ok", [edge]);
  await until("the later change", () => board.of("change").some((change) => change.put.later), [edge]);
}

/** Ends the node of the active uplink with a signal. */
async function takesOver(t, { core, edge }, signal) {
  await hasUplinks(edge, 2);
  const rows = await showsSites(core[0], "oslo absent", "paris active", "paris standby");
  const [active, standby] = ["active", "standby"].map((state) => core.find(({ name }) => name === rows.find((row) => row.state === state).node));
  const cuts = await cutsOf(edge);
  const traffic = await Traffic.start(t, signal, standby, edge);
  await traffic.flows();
  active.process.kill(signal);
  try {
    await until("the second uplink is active", async () => (await activeLinks([standby])) === 1, [edge]);
    await traffic.finish();
    assert.equal(await cutsOf(edge), cuts);
  } finally {
    if (signal === "SIGSTOP") active.process.kill("SIGCONT");
    else await active.ended().then(() => startAgain(active));
    await formCluster(core);
  }
}

async function survivesRollingRestart(t, { core, edge }) {
  const cuts = await cutsOf(edge);
  const traffic = await Traffic.start(t, "ROLL", core[1], edge);
  for (const [index, node] of core.entries()) {
    traffic.node = core[(index + 1) % core.length];
    await Promise.all([hasUplinks(edge, 2), traffic.flows()]);
    assert.equal(await node.down(), 0);
    await startAgain(node);
    await formCluster(core);
  }
  await traffic.finish();
  for (const topic of traffic.trades) assert.deepEqual(idsOf(topic), numbers(traffic.round), topic.channel.topic);
  assert.equal(await cutsOf(edge), cuts);
}

describe("an edge node", { concurrency: true }, () => {
  for (const delay of [40, 500]) {
    test(`with faults at its site, ${delay} ms from the core`, { concurrency: 1 }, async (t) => {
      const site = await startSite(t, delay);
      await t.test("observe sites and the metrics show both uplinks", (t) => showsLinks(t, site, delay));
      await t.test("a cut makes all values stale, and n or a snapshot explains each gap", (t) => survivesCut(t, site));
      await t.test("after a kill, its clients continue in the same epoch", (t) => restartsWithLine(t, site));
      await t.test("after a kill without the line, it starts with the saved rules and states", (t) => restartsWithoutLine(t, site));
    });

    test(`with faults in the core, ${delay} ms away`, { concurrency: 1 }, async (t) => {
      const site = await startSite(t, delay);
      await t.test("a rolling restart causes no cut and loses no trade", (t) => survivesRollingRestart(t, site));
      await t.test("the second uplink takes over from a killed node", (t) => takesOver(t, site, "SIGKILL"));
      await t.test("the second uplink takes over from a frozen node", (t) => takesOver(t, site, "SIGSTOP"));
    });
  }
});
