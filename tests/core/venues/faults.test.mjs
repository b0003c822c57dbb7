// A venue that falls silent, sends nonsense, or repeats secrets.
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { test } from "node:test";
import { feedsOf, fetchAdmin, fileWith, logged, metric, requestReload, startNodes, tickwire, until } from "../../support/js/harness.mjs";
import { freshPrices, get, quoteOf, runnerFirst, streamRows } from "./feeds.mjs";
import { MockVenue, message } from "./mock.mjs";

test("a mute socket is replaced, also if it answers pings", async (t) => {
  const venue = await MockVenue.start(t);
  venue.generate(["A"]);
  const [runner, other] = await runnerFirst(await startNodes(t, 3, venue.feed('["A"]', 'silence = "3s"\nmute_after = "4s"')));
  await freshPrices(venue, other, ["A"]);
  for (const reason of ["mute", "silent"]) {
    await until("all subscriptions", () => venue.open[0].topics.size === 2);
    venue.answersPings = reason === "mute";
    venue.open[0].topics.clear();
    await freshPrices(venue, other, ["A"]);
    assert.equal(await metric(runner, "tickwire_feed_reconnects_total", { reason }), 1);
  }
  assert.ok(venue.pongs > 0);
  assert.equal(venue.openMax, 1);
});

test("malformed messages and a refused symbol are counted, and stop no other symbol", async (t) => {
  const venue = await MockVenue.start(t);
  const [runner, other] = await runnerFirst(await startNodes(t, 3, venue.feed('["A", "B", "UNKNOWN"]')));
  await until("all subscriptions", () => venue.open[0].messages.length >= 6);
  const ticker = (name, bidPx) => message("tickers", name, { bidPx, bidSz: "1", askPx: "9", askSz: "1", ts: String(Date.now()) });
  const malformed = [ticker("A", "2").slice(0, -1), Buffer.from([0xff, 0]), "[".repeat(100_000)];
  for (const sent of [ticker("A", "1"), ...malformed, ticker("A", "cheap"), '{"news":1}', ticker("B", "3")]) venue.open[0].socket.send(sent);

  await until("the valid quotes", async () => (await quoteOf(other, "B")).bid === "3" && (await quoteOf(other, "A")).bid === "1", [runner]);
  for (const [reason, count] of Object.entries({ message: 3, record: 1, unmatched: 1, venue_error: 2 })) {
    assert.equal(await metric(runner, "tickwire_feed_bad_input_total", { reason }), count, reason);
  }
  assert.equal(await metric(runner, "tickwire_feed_symbols_without_data"), 1);
  const rows = (await streamRows(other)).filter((row) => row.state !== "standby");
  assert.deepEqual(rows.map((row) => [row.stream, row.state, row.last_error ?? row.cursor]), [
    ["feed okx", "up", "no instrument UNKNOWN"],
    ["feed okx quotes", "up", 2],
    ["feed okx symbols", "no data", "no data for UNKNOWN"],
    ["feed okx trades", "no data", 0],
  ]);
  assert.equal(venue.connections.length, 1);

  venue.publish(message("tickers", "A", { bidPx: "1", bidSz: "1", askPx: "9", askSz: "1", ts: String(Date.now() - 60_000) }));
  await until("the rejection", () => logged(runner, "the market rejects a record of a feed")[0].code === "out_of_order", [runner]);
  venue.open[0].socket.close(4004, "too quiet");
  await until("the reason", () => logged(runner, "feed disconnected, reconnecting")[0].reason.endsWith("4004 too quiet"), [runner]);
});

test("the bars show a gap although the market rejects the first trade of a connection", async (t) => {
  const venue = await MockVenue.start(t);
  const [node] = await startNodes(t, 1, venue.feed('["A"]'));
  await until("all subscriptions", () => venue.open[0].topics.size === 2);
  const trade = (ts) => ({ tradeId: String(ts), px: "1", sz: "1", side: "buy", ts: String(ts) });
  const newestBar = async () => (await get(node, "/v1/bars/A?interval=1s&price=trade")).bars.at(-1);
  await until("a bar without a gap", async () => {
    venue.publish(message("trades", "A", trade(Date.now())));
    return !(await newestBar()).gap;
  });
  venue.open[0].socket.close();
  await until("the next connection", () => venue.connections[1].topics.size === 2);
  const nextWeek = Date.now() + 7 * 86_400_000;
  venue.publish(message("trades", "A", trade(nextWeek), trade(Date.now())));
  await until("a bar with a gap", async () => (await newestBar()).gap, [node]);
  assert.equal(await metric(node, "tickwire_feed_rejected_total"), 1);
});

const PRIVATE_PROFILE = `
url = "ws://127.0.0.1:1/"
headers = { x-key = "{secret.key}" }
login = { text = '{"key":"{secret.key}"}', accepted = { type = "welcome" } }
error = { when = { type = "error" }, text = "text" }
[[read]]
subscribe = '{"subscribe":[{items}]}'
when = { type = "quote" }
fields = { symbol = "s", bid = "b" }
`;

test("secrets reach the venue and nothing else, although it repeats them", async (t) => {
  // It needs escapes, and is longer than the excerpt in an error.
  const secret = `hunter2/"+&${"x".repeat(60)}`;
  const venue = await MockVenue.start(t, (text, { socket, request }) => {
    const send = (answer) => socket.send(JSON.stringify(answer));
    const { key } = JSON.parse(text);
    if (key) return send(key === secret ? { type: "welcome" } : { type: "error", text: `wrong key ${key}` });
    socket.send(secret);
    send({ echo: secret });
    send({ type: "quote", s: "A", b: secret });
    send({ type: "error", text: `${secret} at ${request.url}` });
    send({ type: "quote", s: "A", b: "1" });
  });
  const keyFile = fileWith("key", `${secret}\n`);
  const nodes = await runnerFirst(await startNodes(t, 3, `
[log]
level = "info,tickwire_feeds=trace,tungstenite=trace,tokio_tungstenite=trace"
[[feed]]
kind = "websocket"
profile = "${fileWith("private.toml", PRIVATE_PROFILE)}"
url = "${venue.url}?key={secret.key}"
symbols = ["A"]
secret_files = { key = "${keyFile}" }
`));
  const [runner, other] = nodes;
  const lastError = async () => (await feedsOf(runner))[0].last_error;
  await until("the quote", async () => (await quoteOf(other, "A")).bid === "1", [runner]);
  const [{ request }] = venue.connections;
  assert.deepEqual([request.headers["x-key"], new URL(request.url, venue.url).searchParams.get("key")], [secret, secret]);
  assert.equal(await lastError(), "*** at /?key=***");

  writeFileSync(keyFile, "hunter2-rotated");
  requestReload(runner);
  await until("the refusal", async () => (await lastError()) === "the venue refused the feed: wrong key ***", [runner]);
  await until("the pause", () => logged(runner, "feed disconnected, reconnecting")[0].pause === "60s", [runner]);
  assert.equal(logged(runner, "feed skips a message").length, 3);

  const page = async (path) => (await fetchAdmin(runner, path)).text();
  const printed = await tickwire(["config", "print", "-c", runner.config]);
  assert.match(printed.stdout, /secret_files/);
  const shown = [nodes.map((node) => node.log), printed, await streamRows(other), await page("/readyz?verbose"), await page("/metrics")];
  assert.doesNotMatch(JSON.stringify(shown), /hunter2/);
});
