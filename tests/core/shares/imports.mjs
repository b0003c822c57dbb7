// Imports bars over HTTP, and reads them back.
import assert from "node:assert/strict";
import { same, until } from "../../support/js/eventually.mjs";
import { KEY, NEW_YORK, calendar, get } from "./market.mjs";

export const SYMBOLS = ["A", "B", "C", "D", "E", "F"];
export const HOURS = calendar({ "*": NEW_YORK });
export const at = (time, day = 4) => `2026-03-0${day}T${time}:00-05:00`;
export const trade = (symbol, ts, last, size = 1) => ({ symbol, trade: ts, last, last_size: size, ts });
export const flat = (time, price, volume = 1) => [time, price, price, price, price, volume];
const figures = (bar) => [bar.open, bar.high, bar.low, bar.close, bar.volume].filter(Boolean).map(Number);
export const read = async (node, symbol, interval, more = "") => (await get(node, `/v1/bars/${symbol}?interval=${interval}${more}`)).bars?.map(figures);

export async function request(node, path, rows, headers = KEY) {
  const answer = await fetch(node.url(`/v1/bars/${path}`), { method: "POST", headers, body: ["time,open,high,low,close,volume", ...rows].join("\n") });
  return { status: answer.status, ...(await answer.json()) };
}

/** Imports rows, and returns the numbers of added, replaced, removed and skipped bars. */
export async function post(node, path, rows) {
  let answer;
  await until(`an import of ${path}`, async () => ![429, 503].includes((answer = await request(node, path, rows)).status), [node]);
  assert.equal(answer.status, 200, answer.detail);
  return [answer.added, answer.replaced, answer.removed, answer.skipped];
}

/** Waits until all nodes show these bars for all symbols. */
export async function allShow(nodes, interval, bars) {
  for (const node of nodes) for (const symbol of SYMBOLS) await same(`${interval} of ${symbol}`, () => read(node, symbol, interval), bars, [node]);
}
