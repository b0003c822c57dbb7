// Replays and the simulated market publish books, and repair them after the crash of their owner.
import assert from "node:assert/strict";
import { appendFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { ASKS, BIDS, PATIENT, delta, read, shows, snapshot } from "../../support/js/books.mjs";
import { PUBLISH_KEY, TICKWIRE, get, killAtExit, metric, run, startNodes, temporaryFolder, until } from "../../support/js/harness.mjs";

const START_MS = 1_704_153_600_000;
const HOUR_MS = 3_600_000;
const SIMULATED = ["EURUSD", "GBPUSD", "USDJPY", "USDCHF", "AUDUSD", "NZDUSD", "USDCAD", "EURGBP"];
const PLAYED = { book_seq: 2, bids: [["100.40", "2"], ...BIDS.slice(1)], asks: ASKS };

/** Enough symbols that each node owns some. */
const symbolsOf = (prefix) => Array.from({ length: 10 }, (_, number) => prefix + number);

function fileOf(records) {
  const path = join(temporaryFolder(), "depth.ndjson");
  writeFileSync(path, records.map((record) => `${JSON.stringify(record)}\n`).join(""));
  return path;
}

/** Both recordings pause for an hour after the first delta, so only the replay's copy can repair a book. */
function apiRecording(symbols) {
  const first = symbols.flatMap((symbol) => [snapshot(symbol, 1), { ...delta(symbol, 2), ts: START_MS }]);
  return fileOf([...first, { ...delta(symbols[0], 3), ts: START_MS + HOUR_MS }]);
}

function binanceRecording(symbols) {
  const update = (s, u, E) => ({ stream: "x@depth", data: { e: "depthUpdate", E, s, U: u, u, b: delta(s, u).bids, a: [] } });
  const first = symbols.flatMap((symbol) => [update(symbol, 2, START_MS), { symbol, lastUpdateId: 1, bids: BIDS, asks: ASKS }]);
  return fileOf([...first, update(symbols[0], 3, START_MS + HOUR_MS)]);
}

function startReplay(t, path, to, ...flags) {
  const command = run(TICKWIRE, ["replay", path, "--to", to, "--key", PUBLISH_KEY, "--json", ...flags]);
  killAtExit(command.child);
  t.after(() => command.child.kill("SIGKILL"));
  const ended = command.catch((error) => error);
  return { process: command.child, report: async () => JSON.parse((await ended).stdout) };
}

function agreesWithTicker(node, symbol) {
  return until(`the book of ${symbol} begins with its quote`, async () => {
    const [view, quote] = await Promise.all([read(node, symbol), get(node, `/v1/quotes/${symbol}`)]);
    assert.deepEqual([view.status, view.source, view.bids.length], ["ok", "simulated", 20]);
    assert.deepEqual([view.bids[0], view.asks[0]], [[quote.bid, quote.bid_size], [quote.ask, quote.ask_size]]);
    return true;
  });
}

test("played books on three nodes", async (t) => {
  const [player, reader, victim] = await startNodes(t, 3, PATIENT);
  const allShow = (prefixes, members) => Promise.all(prefixes.flatMap(symbolsOf).map((symbol) => shows(() => read(reader, symbol), members)));
  const replay = (name, path, more) => `[[feed]]\nkind = "replay"\nname = "${name}"\npath = "${path}"\n${more}\n`;
  const lap = [{ ...snapshot("LOOP", 1), ts: START_MS }, delta("LOOP", 2)];
  appendFileSync(player.config, [
    `[[feed]]\nkind = "simulated"\nname = "simulated"\nbooks = true\ncount = ${SIMULATED.length}\nrate = 8\n`,
    replay("depth", binanceRecording(symbolsOf("FEED")), "books = true"),
    replay("plain", binanceRecording(["PLAIN"]), ""),
    replay("loop", fileOf(lap), "loop = true"),
  ].join("\n"));
  player.process.kill("SIGHUP");
  const commands = [
    startReplay(t, apiRecording(symbolsOf("HTTP")), player.url()),
    startReplay(t, binanceRecording(symbolsOf("GRPC")), `grpc://127.0.0.1:${player.grpc}`, "--books"),
  ];

  async function allAreRight() {
    await allShow(["HTTP"], { ...PLAYED, status: "ok" });
    await allShow(["FEED", "GRPC"], { ...PLAYED, status: "ok", incomplete: true });
    for (const symbol of SIMULATED) await agreesWithTicker(reader, symbol);
  }

  await t.test("feeds and commands publish books, but recorded depth only on request", async () => {
    await allAreRight();
    assert.equal((await read(reader, "PLAIN")).reason, "no_book");
  });

  await t.test("a loop starts its book again", async () => {
    const view = () => shows(() => read(reader, "LOOP"), { ...PLAYED, status: "ok" });
    const { ts } = await view();
    await until("the next pass", async () => (await view()).ts > ts);
    assert.equal(await metric(player, "tickwire_feed_rejected_total", { feed: "loop" }), 0);
  });

  await t.test("a malformed line changes no level, is reported, and stops no other symbol", async (t) => {
    const malformed = { ...delta("BAD", 2), asks: [["x", "1"]] };
    const path = fileOf([snapshot("BAD", 1), snapshot("GOOD", 1), malformed, delta("BAD", 3), delta("GOOD", 2)]);
    const { bad_input, problems } = await startReplay(t, path, player.url()).report();
    assert.equal(bad_input, 2);
    assert.match(problems.join("\n"), /:3: a price in asks.*\n.*:4: the book of BAD has a gap/);
    await shows(() => read(reader, "BAD"), { status: "stale", book_seq: 1, bids: BIDS });
    await shows(() => read(reader, "GOOD"), { ...PLAYED, reason: "source" });
  });

  await t.test("the books of a killed owner return, and those of an interrupted replay are stale", async () => {
    await victim.down("SIGKILL");
    await allAreRight();
    for (const feed of ["simulated", "depth"]) assert.ok(await metric(player, "tickwire_feed_rejected_total", { feed }) > 0, `${feed} has lost a book`);
    for (const command of commands) {
      command.process.kill("SIGINT");
      assert.deepEqual(Object.keys((await command.report()).reasons), ["book_gap"]);
    }
    await allShow(["HTTP", "GRPC"], { ...PLAYED, reason: "source" });
  });
});
