// A value is not live if it came late or a newer one was refused, and a ranking is not live without quotes.
import assert from "node:assert/strict";
import { test } from "node:test";
import { PATIENT, delta, offer, publish, read, shows, snapshot } from "../../support/js/books.mjs";
import { fileWith, startNodes } from "../../support/js/harness.mjs";
import { SERVER, request, startWithDoors } from "../../support/js/protocols.mjs";
import { READERS, gets } from "../../support/js/readers.mjs";
import { send } from "./market.mjs";

/** Enough symbols that some have another owner. */
const SYMBOLS = ["S0", "S1", "S2", "S3", "S4", "S5"];

const get = (node, path) => async () => (await request(node, SERVER, path)).json();

test("refused records on three nodes", async (t) => {
  const [writer, reader] = await startNodes(t, 3, PATIENT);

  await t.test("a price below zero makes the ticker stale until a valid one follows", async () => {
    for (const symbol of SYMBOLS) {
      await publish(writer, { symbol, bid: "1" });
      assert.deepEqual(await offer(writer, { symbol, bid: "-1" }), ["invalid_price"]);
      await shows(get(reader, `/v1/quotes/${symbol}`), { bid: "1", status: "stale" });
      await publish(writer, { symbol, bid: "2" });
      await shows(get(reader, `/v1/quotes/${symbol}`), { bid: "2", status: "ok" });
    }
  });

  await t.test("so does a row that `publish` cannot read, which it reports once", async () => {
    const rows = SYMBOLS.flatMap((symbol) => [`${symbol},3`, `${symbol},x`]);
    const { stdout } = await send(writer, "publish", "--file", fileWith("quotes.csv", ["symbol,bid", ...rows].join("\n")));

    assert.equal(stdout, "accepted 6, rejected 6\n");
    for (const symbol of SYMBOLS) await shows(get(reader, `/v1/quotes/${symbol}`), { bid: "3", status: "stale" });
  });

  await t.test("`publish` stops at old trades without a time zone", async () => {
    const file = fileWith("OLD.csv", "time,price,size\n2024-01-02 09:30:00,10,5\n");
    const { code, stderr } = await send(writer, "publish", "--file", file);

    assert.equal(code, 1);
    assert.match(stderr, /line 2: .* has no time zone/);
    assert.equal((await request(reader, SERVER, "/v1/quotes/OLD")).status, 404);
  });

  await t.test("a malformed delta makes the book stale until a valid one follows", async () => {
    for (const symbol of SYMBOLS) {
      await publish(writer, snapshot(symbol, 1));
      assert.deepEqual(await offer(writer, { ...delta(symbol, 2), bids: [["x", "1"]] }), ["invalid_book"]);
      await shows(() => read(reader, symbol), { book_seq: 1, status: "stale", reason: "gap" });
      await publish(writer, delta(symbol, 2));
      await shows(() => read(reader, symbol), { book_seq: 2, status: "ok" });
    }
  });
});

test("a backlog is stale although it arrives at another node, after an owner has left", async (t) => {
  const [first, second, third] = await startNodes(t, 3, '[market]\nstale_after = "2s"\n');
  const ts = Date.now();
  await publish(first, ...SYMBOLS.map((symbol) => ({ symbol, bid: "1", ts })));
  for (const symbol of SYMBOLS) await shows(get(third, `/v1/quotes/${symbol}`), { bid: "1", status: "stale" });
  await first.stop();

  for (const symbol of SYMBOLS) {
    await publish(second, { symbol, bid: "2", ts: ts + 1 });
    const { bid, status } = await get(third, `/v1/quotes/${symbol}`)();
    assert.deepEqual({ bid, status }, { bid: "2", status: "stale" });
  }
});

test("each protocol with status events tells its readers about a refused price", async (t) => {
  const [node] = await startWithDoors(t, PATIENT);
  for (const protocol of ["WebSocket", "event stream", "gRPC"]) {
    await publish(node, { symbol: "A", bid: "7" });
    const reader = await READERS[protocol](t, node, SERVER, "ticker:A");
    await gets(reader, '"bid":"7"');
    await offer(node, { symbol: "A", bid: "-1" });
    await gets(reader, '"stale"');
  }
});

test("a ranking names its stale symbols, and is stale when all of them are", async (t) => {
  const [writer, reader] = await startNodes(t, 3, '[market]\nstale_after = "2s"\n');
  const trade = (symbol, last) => ({ symbol, last, last_size: "1", trade: true });
  await publish(writer, ...SYMBOLS.flatMap((symbol) => [trade(symbol, "1"), trade(symbol, "2")]));
  for (const name of ["top:movers", "top:active"]) {
    await shows(get(reader, `/v1/topics/${name}`), { stale: SYMBOLS, status: "stale" });
  }
  const afterTrade = () => publish(writer, trade("S0", "2")).then(get(reader, "/v1/topics/top:movers"));
  assert.equal((await shows(afterTrade, { stale: SYMBOLS.slice(1) })).status, undefined);
});
