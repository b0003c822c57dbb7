// After a fault, no view of a book stays `ok`.
import assert from "node:assert/strict";
import { test } from "node:test";
import { BIDS, PATIENT, bookOfEach, delta, newestOf, offer, publish, read, shows, snapshot } from "../../support/js/books.mjs";
import { formCluster, metric, startNodes, until } from "../../support/js/harness.mjs";
import { connect } from "../../support/js/phoenix.mjs";
import { LAST_RELEASE, startMixedCluster } from "../../support/js/releases.mjs";

async function timed(t, what, promise) {
  const began = performance.now();
  await promise;
  t.diagnostic(`${what} after ${Math.round(performance.now() - began)} ms`);
}

test("faults of publishers and owners", async (t) => {
  const nodes = await startNodes(t, 3, PATIENT);
  const [reader, writer, owner] = nodes;
  const [, healthy, symbol] = await bookOfEach(nodes);
  const client = connect(t, reader);
  const topic = await client.join(`book:${symbol}`);
  const view = newestOf(topic);
  const other = newestOf(await client.join(`book:${healthy}`));

  await t.test("a gap makes the book stale until a snapshot comes", async (t) => {
    assert.deepEqual(await offer(writer, delta(symbol, 3), delta(symbol, 4)), ["book_gap", "book_gap"]);
    await timed(t, "stale", shows(view, { status: "stale", reason: "gap", bids: BIDS }));
    await publish(writer, snapshot(symbol, 10));
    await shows(view, { status: "ok", book_seq: 10 });
  });

  await t.test("the book of a frozen owner is stale, and other books go on", async (t) => {
    const seen = topic.messages.length;
    owner.process.kill("SIGSTOP");
    const stale = until("a stale view", () => topic.of("book").slice(seen).find((it) => it.status === "stale"));
    const noticed = timed(t, "stale", stale);
    for (const seq of [2, 3, 4]) {
      await publish(writer, delta(healthy, seq));
      await timed(t, "the other book", shows(other, { status: "ok", book_seq: seq }));
    }
    await noticed;
    owner.process.kill("SIGCONT");
    const { reason, bids } = await stale;
    assert.deepEqual([reason, bids], ["unreachable", BIDS]);
    await formCluster(nodes);
    await publish(writer, snapshot(symbol, 20));
    await shows(view, { status: "ok", book_seq: 20 });
  });

  await t.test("the book of a killed owner is gone until a snapshot comes", async (t) => {
    await until("the book is back at its owner", () => metric(owner, "tickwire_books", { status: "ok" }));
    owner.process.kill("SIGKILL");
    await timed(t, "stale", shows(view, { status: "stale" }));
    await shows(view, { reason: "no_book" });
    assert.deepEqual(await offer(writer, delta(symbol, 21)), ["book_gap"]);
    await publish(writer, snapshot(symbol, 1));
    await shows(view, { status: "ok", book_seq: 1, bids: BIDS });
    assert.equal(topic.joins.length, 1);
  });
});

test("a silent book is stale at all nodes until a heartbeat comes", async (t) => {
  const nodes = await startNodes(t, 3, '[market]\nstale_after = "500ms"\n');
  await publish(nodes[0], snapshot("A", 1));
  const views = await Promise.all(nodes.map(async (node) => newestOf(await connect(t, node).join("book:A"))));
  for (const view of views) await shows(view, { status: "stale", reason: "silent", bids: BIDS });
  const heartbeat = () => publish(nodes[0], { symbol: "A", book: "delta", book_seq: 1 });
  for (const view of views) await shows(() => heartbeat().then(view), { status: "ok", book_seq: 1 });
});

test(`books cross between ${LAST_RELEASE} and this version, and survive the old node's drain`, async (t) => {
  const nodes = await startMixedCluster(t, LAST_RELEASE, PATIENT);
  const [old, ...upgraded] = nodes;
  const symbols = await bookOfEach(nodes);
  const clients = nodes.map((node) => connect(t, node));
  for (const symbol of symbols) {
    const views = await Promise.all(clients.map(async (client) => newestOf(await client.join(`book:${symbol}`))));
    for (const [index, writer] of nodes.entries()) {
      await publish(writer, delta(symbol, index + 2));
      for (const view of views) await shows(view, { status: "ok", book_seq: index + 2 });
    }
  }

  const [ownedByOld] = symbols;
  const { bids, asks } = await read(old, ownedByOld);
  await old.down();
  await formCluster(upgraded);
  for (const node of upgraded) await shows(() => read(node, ownedByOld), { status: "ok", book_seq: 4, bids, asks });
});
