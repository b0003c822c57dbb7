// Reads what nodes know of their feeds.
import { feedsOf, observeRows, until } from "../../support/js/harness.mjs";

export async function get(node, path) {
  return (await fetch(node.url(path), { signal: AbortSignal.timeout(1_000) })).json();
}

export function quoteOf(node, symbol) {
  return get(node, `/v1/quotes/${symbol}`);
}

/** Waits until a node has prices that the venue generates after this call. */
export function freshPrices(venue, node, symbols) {
  const { price } = venue;
  const isFresh = async (symbol) => Number((await quoteOf(node, symbol)).bid) > price;
  return until(`new prices at ${node.name}`, async () => (await Promise.all(symbols.map(isFresh))).every(Boolean), [node]);
}

/** Waits until one node runs the feed and all others are on standby. Returns the nodes, with that one first. */
export function runnerFirst(nodes) {
  return until("one node runs the feed", async () => {
    const states = await Promise.all(nodes.map(async (node) => (await feedsOf(node))[0].state));
    const standby = nodes.filter((_, index) => states[index] === "standby");
    return standby.length === nodes.length - 1 && [nodes.find((node) => !standby.includes(node)), ...standby];
  }, nodes);
}

export const streamRows = (node) => observeRows(node, "streams");
