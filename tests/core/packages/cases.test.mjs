// Plays clients/cases.json to both packages. The symbol of a case is its number.
//
// `reply` and `refusal` answer the next join, `early` is a push before that answer, and all other messages are pushes. `pages` are the answers to
// requests, by their `since` or `from`. Each fails once before.
import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { isDeepStrictEqual } from "node:util";
import { ROOT, eventually } from "../../support/js/harness.mjs";
import { client, load, python, script } from "./project.mjs";

const CASES = JSON.parse(readFileSync(`${ROOT}clients/cases.json`, "utf8"));
const LIVE_TICKER = { quote: { bid: "1", epoch: "a", seq: 1 }, status: "ok" };
const { WebSocketServer } = await load("ws");

async function startServer(t) {
  const unsent = CASES.map(({ messages }) => [...messages]);
  const failed = new Set();
  const server = createServer((request, response) => {
    const { pathname, searchParams } = new URL(request.url, "http://localhost");
    const page = CASES[pathname.split("/").at(-1)].pages[searchParams.get("since") ?? searchParams.get("from")];
    if (failed.has(page)) return response.end(JSON.stringify(page));
    failed.add(page);
    response.writeHead(503).end('{"code": "owner_unreachable"}');
  });
  new WebSocketServer({ server }).on("connection", (socket) => {
    socket.on("message", (text) => {
      const [joinRef, ref, topic, event] = JSON.parse(text);
      const answer = (status, response) => socket.send(JSON.stringify([joinRef, ref, topic, "phx_reply", { status, response }]));
      const push = (name, payload) => socket.send(JSON.stringify([name.startsWith("phx_") ? joinRef : null, null, topic, name, payload]));
      if (event !== "phx_join") return answer("ok", {});
      const [kind, number] = topic.split(/[:@]/);
      if (kind !== CASES[number].kind) return answer("ok", LIVE_TICKER);
      for (const messages = unsent[number]; messages.length > 0; ) {
        const [name, payload, early] = messages.shift();
        if (name === "early") push(payload, early);
        else if (name === "reply") answer("ok", { ...payload, symbol: number });
        else if (name === "refusal") return answer("error", payload);
        else push(name, payload);
        if (name === "phx_error") return;
      }
    });
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close());
  return { url: `http://127.0.0.1:${server.address().port}`, unsent };
}

async function check(t, { unsent }, resultOf) {
  const isRight = ({ expected }, number) => unsent[number].length === 0 && isDeepStrictEqual(resultOf(number), expected);
  await eventually(() => CASES.every(isRight), { within: 30_000 }).catch(() => {});
  // A wrong value can follow the right ones.
  await sleep(300);
  for (const [number, { kind, name, expected }] of CASES.entries()) {
    await t.test(`${kind}: ${name}`, () => assert.deepEqual([resultOf(number), unsent[number]], [expected, []]));
  }
}

const defined = (fields) => JSON.parse(JSON.stringify(fields));

const READERS = {
  ticker: (tw, symbol, show) => tw.ticker(symbol).subscribe(({ value, status, error }) => show(defined({ status, bid: value?.bid, code: error?.code }))),
  book: (tw, symbol, show) => tw.book(symbol).subscribe(({ value, status, error }) => show(defined({ status, bid: value?.bids[0][0], code: error?.code }))),
  bars: (tw, symbol, show) => tw.bars(symbol, "1m").subscribe(({ value }) => show(value?.map(({ start, close, gap }) => `${start / 60e6} ${close}${gap ? " gap" : ""}`))),
  trades(tw, symbol, show) {
    const seen = [];
    show(seen);
    const onTrade = ({ action, trade }) => seen.push(action === "new" ? trade : `${action} ${trade}`);
    tw.trades(symbol).each(onTrade, ({ reason, count }) => seen.push(`gap ${reason} ${count ?? ""}`.trim()), () => {});
  },
};

test("TypeScript", async (t) => {
  const server = await startServer(t);
  const tw = client(t, server.url);
  const results = [];
  for (const [number, { kind }] of CASES.entries()) READERS[kind](tw, String(number), (result) => (results[number] = result));
  await check(t, server, (number) => results[number]);
});

test("Python", async (t) => {
  const server = await startServer(t);
  const { lines } = python(t, script("cases"), server.url, ...CASES.map(({ kind }) => kind));
  await check(t, server, (number) => lines.map((line) => JSON.parse(line)).findLast(([of]) => of === number)?.[1]);
});
