// Declared fields from each input to each reader, with the permissions and the delay of their symbol.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import { OPERATOR_KEY, PUBLIC_KEY, openLine, signedToken, siteKey, startEdge } from "../../support/js/edge.mjs";
import { fileWith, same, until } from "../../support/js/harness.mjs";
import { connect } from "../../support/js/phoenix.mjs";
import { SERVER } from "../../support/js/protocols.mjs";
import { READERS, gets } from "../../support/js/readers.mjs";
import { get, send } from "../shares/market.mjs";
import { MockVenue, message } from "../venues/mock.mjs";
import { watch } from "../watchlists/table.mjs";
import { list, post, shows, startCluster } from "./cluster.mjs";

const FIELDS = 'fields = ["open_interest", "funding_rate"]\n';

test("declared fields on three nodes", async (t) => {
  const sunk = [];
  const receiver = createServer(async (request, response) => {
    sunk.push(
      ...(await text(request))
        .trim()
        .split("\n")
        .map((line) => ({ to: request.url, ...JSON.parse(line) })),
    );
    response.end();
  });
  await once(receiver.listen(0, "127.0.0.1").unref(), "listening");
  const sink = (what) =>
    `[[sink]]\nkind = "http"\nwhat = "${what}"\nsymbols = ["ES"]\nevery = "50ms"\nurl = "http://127.0.0.1:${receiver.address().port}/${what}"\n`;
  const venue = await MockVenue.start(t);
  const nodes = await startCluster(
    t,
    `${FIELDS}delay = { "ES" = "3s" }\n[tick_log]\npath = "DATA/ticks"\n${sink("fields")}${sink("quotes")}
${venue.feed('["BTC-USDT-SWAP", "BTC-USDT"]')}${siteKey("paris", { allow: ["ticker:ES"] })}`,
  );
  const [node] = nodes;

  await t.test("a record sets the fields that it has, with or without a price", async (each) => {
    await node.publish(
      { symbol: "ES", bid: "1", ask: "2", open_interest: "2100.50", funding_rate: "-0.00010" },
      { symbol: "ES", open_interest: 7 },
    );
    await shows(each, nodes, { ES: { bid: "1", open_interest: "7", funding_rate: "-0.00010", status: "ok" } });
    for (const each of nodes)
      assert.deepEqual((await get(each, "/v1/quotes/ES")).stats.fields, {
        open_interest: "7",
        funding_rate: "-0.00010",
      });
  });

  await t.test("a sink gets each value, and a sink of quotes none", async () => {
    const rows = (to) => sunk.filter((row) => row.to === to);
    await same("the rows", () => rows("/fields").map(({ field, value }) => `${field} ${value}`), [
      "open_interest 2100.50",
      "funding_rate -0.00010",
      "open_interest 7",
    ]);
    await same("the quotes", () => rows("/quotes").map(({ bid }) => bid), ["1"]);
  });

  await t.test("the delayed copy gets them late, and a user without the symbol never", async (each) => {
    const late = list(each, nodes[1], ["ES"], ["open_interest"], { allow: ["ticker:DELAYED.*"] });
    await same("the copy", () => late.rows().ES, { open_interest: "7", status: "ok", delay: 3 });
    const sent = Date.now();
    await node.publish({ symbol: "ES", open_interest: "8" });
    await until("the next value", () => late.rows().ES.open_interest === "8");
    assert.ok(Date.now() - sent >= 3_000);
    await shows(each, [node], { ES: { open_interest: null, status: "unauthorized" } }, { allow: ["ticker:NQ"] });
  });

  await t.test("a topic of statistics that has rested gets a new value", async (each) => {
    const statistics = await connect(each, nodes[2], "ann").join("stats:QUIET");
    const overGrpc = await READERS.gRPC(each, nodes[1], SERVER, "stats:QUIET");
    await new Promise((resolve) => setTimeout(resolve, 3_000));
    await node.publish({ symbol: "QUIET", open_interest: "9" });
    await same("the event", () => statistics.of("stats").at(-1)?.fields, { open_interest: "9" });
    await gets(overGrpc, '{"key":"open_interest","value":"9"}');
  });

  await t.test("the rate of a silent symbol falls when its quote is a minute old", async (each) => {
    await node.publish({ symbol: "FADING", bid: "1", ask: "2", ts: Date.now() - 50_000 });
    const statistics = await connect(each, nodes[2], "ann").join("stats:FADING");
    await same("the rate", () => statistics.of("stats").at(-1)?.rate, "0.00");
  });

  await t.test("tables set and clear them, in a request and in a file", async (each) => {
    assert.equal((await post(node, "Symbol;Open Interest;Funding Rate\nNQ;1 200;-0,5\nYM;3;0,25")).accepted, 2);
    const { stdout } = await send(
      node,
      "publish",
      "--file",
      fileWith("rows.csv", "symbol,last,open_interest\nNQ,5,\nYM,6,NaN\nRTY,,4\n"),
    );
    assert.equal(stdout, "accepted 3, rejected 0\n");
    const rows = { NQ: ["5", "1200"], YM: ["6", null], RTY: [null, "4"] };
    await shows(
      each,
      nodes,
      Object.fromEntries(
        Object.entries(rows).map(([symbol, [last, open_interest]]) => [symbol, { last, open_interest }]),
      ),
    );
  });

  await t.test("an invalid or outdated value changes nothing", async (each) => {
    await node.publish({ symbol: "CL", bid: "1", open_interest: "1", ts: "2024-03-04T10:00:00Z" });
    const book = { symbol: "CL", book: "snapshot", bids: [], asks: [], open_interest: "3" };
    const { rejected } = await post(node, [
      { symbol: "CL", bid: "2", open_interest: "lots" },
      book,
      { symbol: "CL", open_interest: "2", ts: "2024-03-04T09:00:00Z" },
    ]);
    assert.deepEqual(
      rejected.map(({ code }) => code),
      ["invalid_field", "invalid_field", "out_of_order"],
    );
    await shows(each, nodes, { CL: { bid: "1", open_interest: "1" } });
  });

  await t.test("a built-in profile subscribes to them for the instruments that have them", async (each) => {
    const topics = () => venue.open[0]?.topics ?? new Set();
    await until("the subscriptions", () => topics().has("open-interest BTC-USDT-SWAP"));
    venue.publish(message("open-interest", "BTC-USDT-SWAP", { oi: "2216113.01", ts: String(Date.now()) }));
    venue.publish(message("funding-rate", "BTC-USDT-SWAP", { fundingRate: "-0.0000421", ts: String(Date.now()) }));
    await shows(each, nodes, { "BTC-USDT-SWAP": { open_interest: "2216113.01", funding_rate: "-0.0000421" } });
    assert.ok(!topics().has("open-interest BTC-USDT"));
  });

  await t.test("an edge node has those of the symbols that its site may read", async (each) => {
    const edge = await startEdge(each, await openLine(each, nodes, 0), {
      settings: `${OPERATOR_KEY}${PUBLIC_KEY}[market]\n${FIELDS}`,
    });
    const { rows } = watch(
      each,
      edge,
      { symbols: ["ES", "CL"], fields: ["open_interest"] },
      { params: { token: signedToken("ann") } },
    );
    await same("the rows", () => [rows().ES?.open_interest, rows().CL?.open_interest], ["8", null]);
    await node.publish({ symbol: "ES", open_interest: "10" });
    await same("the change", () => rows().ES.open_interest, "10");
  });
});
