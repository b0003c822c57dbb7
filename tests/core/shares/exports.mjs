// Exports the store of a running node, and restores it.
import assert from "node:assert/strict";
import { fetchAdmin, fileWith, startNode, temporaryFolder, tickwire, until } from "../../support/js/harness.mjs";
import { get } from "./market.mjs";

const SYMBOLS = ["A", "B", "C", "D", "E", "F"];
const MINUTES = 200;
const FIRST = (Math.floor(Date.now() / 60_000) - 2 * MINUTES) * 60;

export const embedded = (folder) => `[store]\nkind = "embedded"\npath = "${folder}/state"\n`;
export const configOf = (folder) => ["--config", fileWith("node.toml", embedded(folder))];

/** Imports a text into the store in a folder. */
export const restore = (folder, text, ...flags) => tickwire(["store", "import", ...configOf(folder), ...flags, fileWith("backup.jsonl", text)]);

async function exported(node) {
  const response = await fetchAdmin(node, "/store/export");
  assert.equal(response.status, 200);
  return response.text();
}

async function publish(node, from, to) {
  const quote = (symbol, minute) => ({ symbol, trade: minute, last: 100, last_size: 1, bid: 99, ask: 101, ts: FIRST + 60 * minute });
  await node.publish(...SYMBOLS.flatMap((symbol) => Array.from({ length: to - from }, (_, index) => quote(symbol, from + index))));
}

async function shows(node, from, count) {
  const paths = SYMBOLS.flatMap((symbol) => ["mid", "trade"].map((price) => `/v1/bars/${symbol}?interval=1m&limit=${count}&from=${FIRST + 60 * from}&price=${price}`));
  const responses = await Promise.all(paths.map((path) => get(node, path)));
  return responses.every(({ bars }) => bars?.length === count);
}

/** Checks that an export directly after a burst restores all of its bars. */
export async function exportAfterBurst(t, node) {
  await publish(node, 0, MINUTES - 5);
  // A symbol is saved at most once a second, so the last of these quick steps is still waiting.
  for (let minute = MINUTES - 5; minute < MINUTES; minute++) {
    await publish(node, minute, minute + 1);
    await until("readers see the bar", () => shows(node, minute, 1), [node]);
  }
  const whole = await exported(node);
  const folder = temporaryFolder();
  assert.equal((await restore(folder, whole)).code, 0);
  const restored = await startNode(t, embedded(folder));
  await until("the backup has the burst", () => shows(restored, 0, MINUTES), [restored]);
}
