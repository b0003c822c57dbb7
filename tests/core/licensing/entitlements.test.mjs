// Entitlements over time. The suite `permissions` compares their decisions with the model.
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { connect } from "node:http2";
import { test } from "node:test";
import { fileWith, metric, reload, startNode, tokenOf, until } from "../../support/js/harness.mjs";
import { callGrpc, openMqtt, openPhoenix, request, requestCoap } from "../permissions/clients.mjs";
import { ENTITLEMENTS, INSTRUMENTS, brokerSettings, call, customer, visit } from "./broker.mjs";

const READERS = {
  ticker: async (it) => (await openPhoenix(it)).join("ticker:AAPL"),
  bars: async (it) => (await openPhoenix(it)).join("bars:AAPL:1m"),
  watchlist: async (it) => (await openPhoenix(it)).push("$watchlist:1", "phx_join", { symbols: ["AAPL"], fields: ["last"] }),
  "event stream": (it) => request(it, "GET", "/v1/stream?topics=ticker:AAPL", { isStream: true }),
  gRPC: (it) => callGrpc(it, "/tickwire.v1.MarketService/Subscribe", { 1: "trades:AAPL" }, { isStream: true }),
  MQTT: async (it) => (await openMqtt(it)).subscribe("ticker/#"),
  CoAP: (it) => requestCoap(it, "GET", "/ps/ticker/AAPL", { options: { Observe: 0 } }),
};

test("a symbol that moves to another group no longer reaches the readers of its former group", async (t) => {
  const file = fileWith("instruments.csv", INSTRUMENTS);
  const node = await startNode(t, (data) => brokerSettings(data, "15m", file), { ...ENTITLEMENTS, mqtt: true, coap: true });
  node.http2 = connect(`http://127.0.0.1:${node.grpc}`).on("error", () => {});
  const openAll = (token) => Promise.all(Object.entries(READERS).map(async ([name, open]) => {
    const reader = Object.assign(visit(t, node, token), { name });
    await open(reader);
    return reader;
  }));
  const publish = async (last, readers) => {
    await node.publish({ symbol: "AAPL", last, last_size: 1, trade: last });
    for (const reader of readers) await until(`${last} by ${reader.name}`, () => reader.received.includes(last), [node]);
  };
  const former = await openAll(customer("NASDAQ"));
  await publish("101.125", former);

  writeFileSync(file, INSTRUMENTS.replace("NASDAQ", "NYSE"));
  await reload(node, "[market]", "[market]");
  await publish("102.375", await openAll(customer("NYSE")));
  assert.deepEqual(former.filter((reader) => reader.received.includes("102.375")).map(({ name }) => name), []);
  await until("the end of the channel", () => former[0].received.includes("phx_error"));
  await until("the delayed row", () => former[2].received.includes('[0,"AAPL",null,"stale",900]'));
});

test("a refusal names the delayed copy only if the client may read that", async (t) => {
  const locked = (data) => brokerSettings(data, "15m").replace('join = "anyone"', 'join = "token"');
  const node = await startNode(t, locked, ENTITLEMENTS);
  node.http2 = connect(`http://127.0.0.1:${node.grpc}`).on("error", () => {});
  const get = (path) => (it) => request(it, "GET", path);
  for (const [read, copy] of [
    [READERS.bars, '"copy":"bars:DELAYED.AAPL:1m"'],
    [READERS["event stream"], '"copy":"ticker:DELAYED.AAPL"'],
    [READERS.gRPC, "trades:DELAYED.AAPL"],
    [get("/v1/trades/AAPL"), '"copy":"DELAYED.AAPL"'],
    [get("/udf/symbols?symbol=AAPL"), '"copy":"DELAYED.AAPL"'],
    [get("/v1/topics/top:movers"), '"copy":"top:movers:delayed"'],
  ]) {
    for (const [token, isNamed] of [[customer(), true], [tokenOf("ann", { allow: [] }), false]]) {
      const reader = visit(t, node, token);
      await assert.rejects(read(reader), /unauthorized|forbidden/);
      assert.equal(reader.received.includes(copy), isNamed, reader.received);
    }
  }
});

test("a claim that cannot be read grants nothing, and says why", async (t) => {
  const node = await startNode(t, (data) => brokerSettings(data, "15m"), ENTITLEMENTS);
  await node.publish({ symbol: "SAP", last: "1" });
  const unreadable = visit(t, node, tokenOf("ann", { entitlements: { EUROPE: true } }));
  await assert.rejects(request(unreadable, "GET", "/v1/quotes/SAP"), /token_invalid/);
  assert.match(unreadable.received, /entitlements_claim\) is not a list of strings/);

  await assert.rejects(call(node, customer("XETRA"), "/v1/quotes/SAP"), /forbidden/);
  assert.equal(await metric(node, "tickwire_refused_total", { reason: "unknown_entitlement" }), 1);
  await until("the warning", () => node.log.includes("XETRA"));
  assert.equal((await call(node, customer("Europe"), "/v1/quotes/SAP")).last, "1");
});

test("a nested claim can be one string, and the symbols that a list leaves out are no refusals", async (t) => {
  const node = await startNode(t, (data) => brokerSettings(data, "15m"), { set: { "auth.jwt.entitlements_claim": "app.groups" } });
  await node.publish(...["AAPL", "IBM", "SAP"].map((symbol) => ({ symbol, last: "1" })));
  for (const path of ["/v1/quotes", "/v1/symbols"]) {
    const { quotes } = await call(node, tokenOf("ann", { allow: [], app: { groups: "NASDAQ, Germany" } }), path);
    assert.deepEqual(quotes.map(({ symbol }) => symbol), ["AAPL", "SAP"]);
  }
  assert.equal(await metric(node, "tickwire_refused_total"), 0);
});

test("a delay without entitlements keeps live prices from a token without a grant", async (t) => {
  const node = await startNode(t, (data) => brokerSettings(data, "15m"));
  await node.publish({ symbol: "AAPL", last: "7" });
  await assert.rejects(call(node, tokenOf("ann", { allow: undefined }), "/v1/quotes/AAPL"), /forbidden/);
});
