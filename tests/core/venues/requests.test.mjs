// Profiles that fetch a token or their snapshots over HTTP.
import assert from "node:assert/strict";
import { test } from "node:test";
import { PATIENT, read } from "../../support/js/books.mjs";
import { feedsOf, startNodes, tickwire, until } from "../../support/js/harness.mjs";
import { profile, tryMessages } from "./feed-try.mjs";
import { MockKucoin } from "./kucoin-mock.mjs";

test("each connection has a new, masked token, and a gap costs only a snapshot", async (t) => {
  const venue = await MockKucoin.start(t);
  venue.failing = "bullet";
  const [node] = await startNodes(t, 1, PATIENT + venue.feed);
  const reports = (error) => until(error, async () => (await feedsOf(node))[0].last_error.includes(error), [node]);
  const hasBook = () => until("the venue's book", async () => {
    const { status, bids } = await read(node, "A", "?depth=50");
    return status === "ok" && String(bids) === String(venue.bids);
  }, [node]);
  await reports("cannot fetch a token: the venue answers 500");
  venue.failing = undefined;
  await hasBook();

  venue.sequence++;
  venue.change();
  await hasBook();
  assert.equal(venue.connections[0].messages.filter(({ topic }) => topic?.includes("level2")).length, 1);

  venue.send({ type: "error", data: "hidden=1 has expired" });
  await reports("*** has expired");
  venue.connections[0].socket.close(4000, "hidden=1");
  venue.sequence++;
  await hasBook();
  assert.deepEqual(venue.connections.map(({ url }) => url), ["/named?token=hidden%3D1", "/named?token=hidden%3D2"]);
  assert.doesNotMatch(node.log, /hidden/);
});

test("feed try masks the token", async (t) => {
  const venue = await MockKucoin.start(t);
  const ended = tickwire(["feed", "try", venue.profile, "--symbols=A"]);
  const { socket } = await until("the subscriptions", () => venue.connections.find(({ messages }) => messages.length >= 3));
  venue.send({ echo: "hidden=1" });
  socket.close(4000, "hidden=1");
  assert.match((await ended).stderr, /"echo":"\*\*\*".*4000 \*\*\*/s);
});

test("without sequence numbers, the times join a snapshot with its deltas", () => {
  const timed = profile(`[[read]]
    request.url = "http://127.0.0.1:1/{symbol}"
    fields = { bids = "b", ts = "t" }
    defaults.book = "snapshot"
    [[read]]
    fields = { symbol = "s", bids = "b", ts = "t" }
    defaults.book = "delta"`);
  const delta = (millis, price) => ({ s: "A", t: 1_700_000_000_000 + millis, b: [[price, 1]] });
  const snapshot = (millis) => `http://127.0.0.1:1/A -> ${JSON.stringify(delta(millis, 9))}`;
  const prices = (...lines) => tryMessages(timed, lines).records.map(({ bids }) => bids.map(([price]) => price).join(""));
  assert.deepEqual(prices(delta(1, 1), delta(3, 2), snapshot(2), delta(3, 3)), ["92", "3"]);
  assert.deepEqual(prices(delta(1, 1), snapshot(3), delta(2, 2), delta(4, 3)), ["9", "3"]);
  assert.deepEqual(prices(delta(2, 1), snapshot(1)), [], "the snapshot is from before the subscription");
  assert.deepEqual(prices(delta(1, 1), delta(3, "x"), delta(4, 2), snapshot(2)), [], "a delta after the snapshot is lost");
});
