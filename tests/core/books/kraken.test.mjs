// Compares books with the checksums in Kraken's recording. TICKWIRE_WHOLE_RECORDINGS=1 plays more than its beginning.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { crc32, gunzipSync } from "node:zlib";
import { PATIENT, newestOf, publish, read, shows } from "../../support/js/books.mjs";
import { metric, startNodes, until } from "../../support/js/harness.mjs";
import { connect } from "../../support/js/phoenix.mjs";

/** A round has one delta of each pair. */
const { rounds, drainFrom, drainUntil, checksums } = process.env.TICKWIRE_WHOLE_RECORDINGS
  ? { rounds: Infinity, drainFrom: 100, drainUntil: 280, checksums: 4_269 }
  : { rounds: 40, drainFrom: 5, drainUntil: 30, checksums: 380 };

/** For each pair, its messages as `{ record, checksum }`. */
function recording() {
  const text = gunzipSync(readFileSync(join(process.env.TICKWIRE_DATA, "exchange-ws-raw/KRAKEN.ws.50.0.gz"))).toString();
  const pairs = {};
  for (const [, line] of text.matchAll(/^[\d.]+: (\[.+)$/gm)) {
    const message = JSON.parse(line);
    const symbol = message.at(-1);
    const { as, bs, a, b, c } = Object.assign({}, ...message.slice(1, -2));
    const content = as ? { book: "snapshot", window: 1_000, bids: bs, asks: as } : { book: "delta", bids: b, asks: a };
    const steps = (pairs[symbol] ??= []);
    if (steps.length <= rounds) steps.push({ record: { symbol, book_seq: steps.length + 1, ...content }, checksum: c });
  }
  return pairs;
}

function checksumOf({ asks, bids }) {
  return String(crc32([...asks, ...bids].flat().map((number) => number.replace(".", "").replace(/^0+/, "")).join("")));
}

test("Kraken's checksums hold at another node, with repeated deltas and across a drain", async (t) => {
  if (!process.env.TICKWIRE_DATA) return t.skip("TICKWIRE_DATA does not name the recorded data");
  const pairs = recording();
  const lists = Object.values(pairs);
  const nodes = await startNodes(t, 3, PATIENT);
  await publish(nodes[0], ...lists.map(([first]) => first.record));
  const owner = await until("a node has a third of the books", async () => {
    const counts = await Promise.all(nodes.map((node) => metric(node, "tickwire_books")));
    return nodes.find((_, index) => counts[index] >= lists.length / 3);
  });
  const [writer, reader] = nodes.filter((node) => node !== owner);
  const client = connect(t, reader);
  const topics = await Promise.all(Object.keys(pairs).map((symbol) => client.join(`book:${symbol}@10`)));

  let equal = 0;
  let drained;
  for (let round = 1; lists.some((steps) => steps[round]); round++) {
    if (round === drainFrom) drained = owner.down();
    if (round === drainUntil) assert.equal(await drained, 0);
    const steps = lists.flatMap((list) => list[round] ?? []);
    const records = steps.map((step) => step.record);
    await publish(writer, ...records, ...(round % 10 === 0 ? records : []));
    await Promise.all(steps.map(async ({ record, checksum }) => {
      const view = await read(reader, record.symbol, "?depth=10");
      assert.deepEqual([view.status, view.book_seq, checksumOf(view)], ["ok", record.book_seq, checksum], record.symbol);
      equal += 1;
    }));
  }
  assert.equal(equal, checksums);

  for (const [index, topic] of topics.entries()) {
    await shows(newestOf(topic), { status: "ok", book_seq: lists[index].length });
    // A busy machine can delay an answer.
    const views = topic.of("book").filter((view) => view.reason !== "unreachable" && view.book_seq !== 1);
    for (const view of views) assert.deepEqual([view.status, checksumOf(view)], ["ok", lists[index][view.book_seq - 1]?.checksum]);
    assert.deepEqual(views, views.toSorted((one, other) => one.book_seq - other.book_seq));
  }
});
