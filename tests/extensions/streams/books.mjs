// Book records from any broker, on three nodes.
import assert from "node:assert/strict";
import { ASKS, BIDS, PATIENT, read, shows } from "../../support/js/books.mjs";
import { eventually, metric, startNodes } from "../../support/js/harness.mjs";
import { openConnection, tickLog } from "./behaviours.mjs";
import { receiver } from "./receiver.mjs";

const SYMBOLS = ["A", "B", "C", "D", "E", "F"];

/** The key is the symbol. */
const message = (key, type, u, b, a) => ({ key, id: `${key}-${u}`, value: JSON.stringify({ type, data: { u, b, a } }) });

export async function readsBooks(t, broker) {
  await broker.create("depth");
  const dead = await broker.create("dead-depth");
  const db = await (await receiver(t)).up();
  const nodes = await startNodes(t, 3, (data) => `${PATIENT}${tickLog(data)}
[[feed]]
${openConnection(broker)}
topics = ["depth"]
start = "oldest"
ack = "logged"
dead_letters = "${dead}"
fields = { book = "type", book_seq = "data.u", bids = "data.b", asks = "data.a" }

[[sink]]
kind = "http"
url = "${db.url}"`);
  const total = async (name) => (await Promise.all(nodes.map((node) => metric(node, name)))).reduce((sum, count) => sum + count);
  const malformed = message("A", "delta", 2, [["100.40", "0"], ["x", "1"]]);
  await broker.send("depth", [
    ...SYMBOLS.map((symbol) => message(symbol, "snapshot", 1, BIDS, ASKS)),
    malformed,
    message("A", "delta", 3, [["100.40", "0"]]),
    ...SYMBOLS.slice(1).map((symbol) => message(symbol, "delta", 2, [["100.40", "0"]])),
  ]);
  for (const symbol of SYMBOLS.slice(1)) await shows(() => read(nodes[1], symbol), { status: "ok", book_seq: 2, bids: BIDS.slice(1), asks: ASKS });
  await shows(() => read(nodes[2], "A"), { reason: "gap", book_seq: 1, bids: BIDS });

  await broker.send("depth", [message("A", "snapshot", 4, [], ASKS), { key: "A", value: '{"bid":"7"}' }]);
  await shows(() => read(nodes[0], "A"), { status: "ok", book_seq: 4, bids: [] });
  await eventually(async () => db.rows().length > 0 && (await total("tickwire_feed_unacknowledged_bytes")) === 0, { what: "all is acknowledged" });
  assert.deepEqual(new Set(db.rows().map(({ bid }) => bid)), new Set(["7"]), "only the quote is in a tick log");
  assert.deepEqual(await broker.read("dead-depth", 1), [malformed.value]);
  assert.equal(await total("tickwire_feed_dead_letters_total"), 1);
  assert.equal(await total("tickwire_feed_rejected_total"), 2);
}
