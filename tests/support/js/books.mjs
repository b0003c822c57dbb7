// Publishes book records, and reads their views.
import assert from "node:assert/strict";
import { once } from "node:events";
import { request } from "node:http";
import { json } from "node:stream/consumers";
import { until } from "./eventually.mjs";
import { metric } from "./operator.mjs";
import { PUBLISH_KEY } from "./server.mjs";

/** Settings with which no book falls silent on a busy machine. */
export const PATIENT = '[market]\nstale_after = "1h"\n';

export const BIDS = [["100.40", "1"], ["100.1", "2.5"], ["99.9", "4"]];
export const ASKS = [["100.6", "0.1"], ["100.9", "0.2"]];

export const snapshot = (symbol, seq) => ({ symbol, book: "snapshot", book_seq: seq, bids: BIDS, asks: ASKS });

/** Sets the size of the best bid to the number of the record. */
export const delta = (symbol, seq) => ({ symbol, book: "delta", book_seq: seq, bids: [["100.40", String(seq)]] });

/** `fetch` would take most of the time of a test with thousands of requests. */
async function call(node, path, body) {
  const headers = body && { "content-type": "application/json", authorization: `Bearer ${PUBLISH_KEY}` };
  const [response] = await once(request(node.url(path), { method: body ? "POST" : "GET", headers }).end(JSON.stringify(body)), "response");
  return json(response);
}

/** Returns "ok" or the code of the refusal for each record. It repeats those that may be repeated. */
export async function offer(node, ...records) {
  const codes = records.map(() => "ok");
  let open = [...records.keys()];
  await until("final answers", async () => {
    const { rejected } = await call(node, "/v1/quotes", open.map((index) => records[index]));
    for (const { index, code } of rejected.filter((it) => !it.retryable)) codes[open[index]] = code;
    open = rejected.filter((it) => it.retryable).map(({ index }) => open[index]);
    return open.length === 0;
  }, [node]);
  return codes;
}

export async function publish(node, ...records) {
  assert.deepEqual(await offer(node, ...records), records.map(() => "ok"));
}

/** The answer of `GET /v1/books`, as soon as the owner answers. */
export function read(node, symbol, query = "") {
  return until(`the owner of ${symbol} answers`, async () => {
    const view = await call(node, `/v1/books/${symbol}${query}`);
    return view.reason !== "unreachable" && view.code !== "owner_unreachable" && view;
  }, [node]);
}

/** A function that returns the newest view of a Phoenix topic, also after further joins. */
export function newestOf(topic) {
  let newest = topic.of("book").at(-1) ?? topic.first;
  topic.observers.add({ join: (view) => { newest = view; }, message: (_, view) => { newest = view; } });
  return () => newest;
}

/** Waits until the view that `newest` returns has these members, and returns it. */
export function shows(newest, members) {
  return until(`a view with ${JSON.stringify(members)}`, async () => {
    const view = await newest();
    assert.deepEqual(view, { ...view, ...members });
    return view;
  });
}

/** Publishes snapshots until each node owns a book. Returns a symbol of each node. */
export async function bookOfEach(nodes) {
  const symbols = nodes.map(() => undefined);
  const counts = () => Promise.all(nodes.map((node) => metric(node, "tickwire_books")));
  for (let number = 0; symbols.includes(undefined); number++) {
    const before = await counts();
    await publish(nodes[0], snapshot(`S${number}`, 1));
    const owner = await until("a node has the book", async () => (await counts()).map((count, index) => count > before[index] && { index }).find(Boolean));
    symbols[owner.index] ??= `S${number}`;
  }
  return symbols;
}
