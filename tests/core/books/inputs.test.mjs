// Book records arrive over HTTP and gRPC, and from `tickwire publish`.
import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { ASKS, BIDS, PATIENT, delta, offer, publish, read, shows, snapshot } from "../../support/js/books.mjs";
import { PUBLISH_KEY, TICKWIRE, metric, run, startNodes } from "../../support/js/harness.mjs";
import { openGrpc } from "../../support/js/protocols.mjs";

/** Enough symbols that some have another owner. */
const symbolsOf = (prefix) => [0, 1, 2, 3, 4, 5].map((number) => prefix + number);
const AFTER_DELTA = { status: "ok", book_seq: 2, bids: [["100.40", "2"], ...BIDS.slice(1)], asks: ASKS };

/** Each begins with a valid change. */
const MALFORMED = [
  ...[["x", "1"], ["0", "1"], ["1", "-1"], ["1", "NaN"], ["1"]].map((level) => ({ bids: [["100.1", "0"], level] })),
  { book_seq: undefined },
  { book: "update" },
  { book: "snapshot", bids: [["1.1", "1"], ["1.10", "2"]] },
];

/** Like `offer`. */
async function offerGrpc(node, ...records) {
  const levels = (pairs = []) => pairs.map(([price, size]) => ({ price, size }));
  const { client, metadata } = await openGrpc(node, { secret: PUBLISH_KEY }, "MarketService");
  const call = client.PublishAcked(metadata);
  call.end({ quotes: records.map((record) => ({ ...record, bids: levels(record.bids), asks: levels(record.asks) })) });
  const [[{ rejected = [] }]] = await Promise.all([once(call, "data"), once(call, "end")]);
  client.close();
  return records.map((_, place) => rejected.find(({ index = 0 }) => Number(index) === place)?.code ?? "ok");
}

test("book records on three nodes", async (t) => {
  const nodes = await startNodes(t, 3, PATIENT);
  const [writer, reader] = nodes;
  const invalid = () => metric(writer, "tickwire_quotes_rejected_total", { reason: "invalid_book" });

  for (const [name, send] of Object.entries({ HTTP: offer, GRPC: offerGrpc })) {
    await t.test(`over ${name}, a malformed record changes no level, is counted, and stops no other symbol`, async () => {
      const [hit, ...others] = symbolsOf(name);
      const before = await invalid();
      const snapshots = symbolsOf(name).map((symbol) => snapshot(symbol, 1));
      const malformed = MALFORMED.map((fault) => ({ ...delta(hit, 2), ...fault }));
      const codes = await send(writer, ...snapshots, ...malformed, ...others.map((symbol) => delta(symbol, 2)));
      assert.deepEqual(codes, [...snapshots.map(() => "ok"), ...malformed.map(() => "invalid_book"), ...others.map(() => "ok")]);
      assert.equal(await invalid() - before, malformed.length);
      for (const symbol of others) await shows(() => read(reader, symbol), AFTER_DELTA);
      assert.deepEqual(await send(writer, delta(hit, 3)), ["book_gap"]);
      await shows(() => read(reader, hit), { reason: "gap", book_seq: 1, bids: BIDS, asks: ASKS });
    });
  }

  await t.test("a book record is no quote, and a quote with its keys is no book record", async () => {
    await publish(writer, { ...snapshot("QUOTE", 1), bid: "7" }, snapshot("BOOK", 1));
    assert.equal((await read(reader, "QUOTE")).reason, "no_book");
    assert.equal((await (await fetch(reader.url("/v1/quotes/QUOTE"))).json()).bid, "7");
    assert.equal((await fetch(reader.url("/v1/quotes/BOOK"))).status, 404);
  });

  await t.test("tickwire publish sends a deep snapshot, and goes on after a cut line", async () => {
    const asks = Array.from({ length: 4_000 }, (_, index) => [`${200 + index}.00000000`, "1.00000000"]);
    const change = JSON.stringify(delta(undefined, 2));
    const command = run(TICKWIRE, ["publish", "DEEP", "--file", "-", "--json", "--url", writer.url(), "--key", PUBLISH_KEY]);
    command.child.stdin.end([JSON.stringify({ ...snapshot(undefined, 1), asks }), change.slice(0, -2), change].join("\n"));
    const { accepted, rejected } = JSON.parse((await command.catch((error) => error)).stdout);
    assert.deepEqual([accepted, rejected.map(({ place }) => place)], [2, ["line 2"]]);
    await shows(() => read(reader, "DEEP", "?depth=5000"), { ...AFTER_DELTA, asks });
  });
});
