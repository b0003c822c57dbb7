// Watchlists as stock phoenix.js and event streams see them.
import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { hasUplinks, openLine, siteKey, startCore, startEdge } from "../../support/js/edge.mjs";
import { PUBLISH_KEY, channel, get, metric, reload, same, startNode, startNodes, tokenOf, until } from "../../support/js/harness.mjs";
import { connect } from "../../support/js/phoenix.mjs";
import { TOPIC, names, watch } from "./table.mjs";

const CALM = '[market]\nstale_after = "10m"\n';
const FAST = { fields: ["bid"], max_rate: "0s" };
const live = (bid) => ({ bid, status: "ok" });
const empty = (status) => ({ bid: null, status });
const publishAll = (node, symbols, bid) => node.publish(...symbols.map((symbol) => ({ symbol, bid })));
const showsAll = (list, symbols, bid) => until(`the bid ${bid}`, () => Object.values(list.rows()).filter((row) => row.bid === bid).length === symbols.length);
const withKey = (node, method, path, body) => fetch(node.url(path), { method, body, headers: { authorization: `Bearer ${PUBLISH_KEY}`, "content-type": "text/csv" } });

for (const [name, options] of Object.entries({ "a WebSocket": {}, "long polling": { transport: "longpoll" } })) {
  test(`a list follows changes, edits and a restart over ${name}`, async (t) => {
    const node = await startNode(t, CALM);
    await node.publish({ symbol: "A", bid: "1.10" }, { symbol: "B", bid: "2" });
    const list = watch(t, node, { ...FAST, symbols: ["A", "A", "NEW", 'no "symbol"'] }, options);
    await same("whole rows", list.rows, { A: live("1.10"), NEW: empty("stale"), 'no "symbol"': empty("unknown_symbol") });
    assert.equal(await list.push("remove", { symbols: ['no "symbol"', "ABSENT"] }), "ok");
    assert.equal(await list.push("add", { symbols: ["B", "A"] }), "ok");
    await node.publish({ symbol: "NEW", bid: "3" });
    await same("the edited list", list.rows, { A: live("1.10"), NEW: live("3"), B: live("2") });

    list.events.length = 0;
    await node.publish({ symbol: "B", bid: "2", ask: "4" }, { symbol: "A", bid: "1.100" });
    await same("only the changed field", () => list.events, [{ changed: [[0, "1.100"]] }]);
    await withKey(node, "DELETE", "/v1/quotes/A");
    await same("a removed symbol", () => list.rows().A, empty("stale"));
    await node.restart("SIGKILL");
    await node.publish({ symbol: "A", bid: "5" });
    await same("the next join", () => [list.rows().A, list.rows().NEW], [live("5"), empty("stale")]);
  });
}

test("every field equals the quote or the trading day on each node", async (t) => {
  const nodes = await startNodes(t, 2, CALM);
  const ofQuote = ["bid", "ask", "bid_size", "ask_size", "last", "last_size", "last_ts", "ts", "crossed", "source", "epoch", "seq"];
  const ofDay = ["date", "open", "high", "low", "close", "volume", "previous_close", "previous_date", "change", "change_percent", "gap", "market_open"];
  const lists = nodes.map((node) => watch(t, node, { symbols: ["IBM"], fields: ["status", ...ofQuote, ...ofDay] }));
  await nodes[0].publish({ symbol: "IBM", last: "100", last_size: "1", trade: "0", ts: Date.now() - 86_400_000 });
  const ts = Date.now();
  for (const [index, last] of ["101.50", "99.25"].entries()) {
    const quote = { symbol: "IBM", bid: last, ask: "100", bid_size: "1", ask_size: "2", ts: ts + index };
    await nodes[0].publish(quote, { symbol: "IBM", last, last_size: "10", trade: last, ts });
    await until("equal values", async () => {
      const shown = await get(nodes[0], "/v1/quotes/IBM");
      const { day } = await get(nodes[0], "/v1/topics/stats:IBM");
      const pick = (fields, from) => Object.fromEntries(fields.map((field) => [field, from[field] ?? null]));
      for (const list of lists) assert.deepEqual(list.rows().IBM, { status: "ok", ...pick(ofQuote, shown), ...pick(ofDay, { ...day, close: last }) });
      return true;
    });
  }
  const { change, change_percent: percent, volume } = lists[1].rows().IBM;
  assert.deepEqual([change, percent, volume], ["-0.75", "-0.75", "20"]);
});

test("a new status does not wait for a long interval, but a price does", async (t) => {
  const node = await startNode(t, '[market]\nstale_after = "4s"');
  const list = watch(t, node, { symbols: ["A"], fields: ["bid"], max_rate: "1m" });
  await same("the first row", list.rows, { A: empty("stale") });
  await node.publish({ symbol: "A", bid: "1" });
  await same("a live row", list.rows, { A: live("1") });
  list.events.length = 0;
  await node.publish({ symbol: "A", bid: "2" });
  await same("a stale row", () => list.events, [{ changed: [[0, "2", "stale"]] }]);
  await node.publish({ symbol: "A", bid: "3" });
  await same("a recovered row", list.rows, { A: live("3") });
});

test("each row is checked again after a new token and after a reload", async (t) => {
  const node = await startNode(t, `${CALM}${channel("ticker:C", "ticker", 'join = "anyone"')}${channel("ticker:*", "ticker", 'join = "token"')}`);
  await publishAll(node, ["A", "B", "C"], "1");
  const tokenFor = (symbol) => tokenOf("ann", { allow: [`ticker:${symbol}`] });
  const list = watch(t, node, { ...FAST, symbols: ["A", "B"] }, { params: { token: tokenFor("A") } });
  await same("the first rights", list.rows, { A: live("1"), B: empty("unauthorized") });
  assert.equal(await list.push("access_token", { access_token: tokenFor("B") }), "ok");
  await same("the new rights", list.rows, { A: empty("unauthorized"), B: live("1") });
  const visitor = watch(t, node, { ...FAST, symbols: ["B", "C"] });
  await same("the public symbol", visitor.rows, { B: empty("unauthorized"), C: live("1") });
  await reload(node, 'join = "anyone"', 'join = "token"');
  await same("the new rule", () => visitor.rows().C, empty("unauthorized"));
  await node.publish({ symbol: "A", bid: "777" }, { symbol: "C", bid: "777" }, { symbol: "B", bid: "2" });
  await same("an allowed change", () => list.rows().B, live("2"));
  assert.doesNotMatch(JSON.stringify([list.events, visitor.events]), /777/);
});

test("5,000 rows pass a small outbox, and more are refused", async (t) => {
  const node = await startNode(t, `${CALM}[limits]\noutbox_bytes = "128KiB"`);
  const symbols = names(5000);
  await publishAll(node, symbols, "1.000000001");
  const list = watch(t, node, { symbols, fields: ["bid", "epoch"] });
  await showsAll(list, symbols, "1.000000001");
  const { tcp } = list;
  await publishAll(node, symbols, "2.000000002");
  await showsAll(list, symbols, "2.000000002");
  assert.equal(list.tcp, tcp);
  assert.equal(await list.push("add", { symbols: ["MORE"] }), "watchlist_full");
  assert.equal(await list.push("add", { symbols: "S1" }), "invalid_params");
  assert.equal(await list.push("remove", { symbols }), "ok");
  await same("an empty table", list.rows, {});

  const client = connect(t, node, undefined, { retryMs: 600_000 });
  const join = (name, params) => client.join(`$watchlist:${name}`, { ...FAST, ...params }).then(() => "ok", ({ response }) => response.reason);
  assert.deepEqual(await Promise.all([join(1, { symbols }), join(2, { symbols }), join(3, { symbols: ["S1"] })]), ["ok", "ok", "watchlist_full"]);
  await client.leave("$watchlist:1");
  assert.equal(await join(4, { symbols }), "ok");
  for (const [index, params] of [{ fields: ["bidd"] }, { fields: [] }, { max_rate: "fast" }, { symbols: ["x".repeat(257)] }].entries()) {
    assert.equal(await join(`invalid${index}`, params), "invalid_params");
  }
  client.close();
  await same("no rows", () => metric(node, "tickwire_watchlist_rows"), 0);
});

test("a client that pauses has no backlog and is told so, and one that ignores pings is still served", async (t) => {
  const node = await startNode(t, CALM);
  const symbols = names(100);
  const [paused, deaf] = [true, false].map((autoPong) => watch(t, node, { ...FAST, symbols }, { autoPong }));
  await publishAll(node, symbols, "1");
  await showsAll(paused, symbols, "1");
  await sleep(100);
  await paused.push("add", { symbols: [] });
  // A busy machine can have made the list stale before.
  await until("a live list", () => paused.states.at(-1)?.state !== "stale");
  paused.states.length = 0;
  paused.webSocket.pause();
  const before = paused.tcp.bytesRead;
  for (let bid = 1000; bid <= 1060; bid++) {
    await publishAll(node, symbols, String(bid));
    await showsAll(deaf, symbols, String(bid));
  }
  await sleep(2500);
  paused.webSocket.resume();
  await same("the list's status", () => paused.states.map(({ state }) => state), ["stale", "ok"]);
  assert.deepEqual(paused.states[1].rows, deaf.rows());
  const bytes = paused.tcp.bytesRead - before;
  assert.ok(bytes < 16_000 && deaf.tcp.bytesRead > 60_000, `${bytes} and ${deaf.tcp.bytesRead} bytes`);
});

test("invented names cannot keep a quoted symbol out", async (t) => {
  const node = await startNode(t, `${CALM}symbols_max = 1`);
  await node.publish({ symbol: "A", bid: "1" });
  for (const prefix of names(21)) watch(t, node, { ...FAST, symbols: names(5000, `${prefix}-`) });
  await same("a full node", () => metric(node, "tickwire_watchlist_rows"), 100_001);
  await same("the quoted symbol", watch(t, node, { ...FAST, symbols: ["A", "B"] }).rows, { A: live("1"), B: empty("too_many_symbols") });
});

test("at an edge node, rows are stale while the line is cut", async (t) => {
  const core = await startCore(t, 1, CALM + siteKey("paris", { allow: ["*"] }));
  const line = await openLine(t, core, 10);
  const edge = await startEdge(t, line);
  await hasUplinks(edge, 1);
  const list = watch(t, edge, { symbols: ["A"], fields: ["last", "volume"] });
  const trade = (last) => core[0].publish({ symbol: "A", last, last_size: "5", trade: last });
  await trade("1");
  await same("a live row", list.rows, { A: { last: "1", volume: "5", status: "ok" } });
  line.cut();
  line.reset();
  await same("a stale row", () => list.rows().A.status, "stale");
  await trade("2");
  line.mend();
  await same("the missed trade", list.rows, { A: { last: "2", volume: "10", status: "ok" } });
});

test("channel rules keep their names", async (t) => {
  const node = await startNode(t, "[topics]\nbuilt_in = []\n" + channel("$watchlist:own*", "room") + channel("ticker:A", "ticker") + channel("*", "room"));
  const client = connect(t, node);
  const fieldsOf = async (topic) => (await client.join(topic, FAST)).first.fields;
  assert.deepEqual(await Promise.all(["watchlist:1", "$watchlist:own", TOPIC].map(fieldsOf)), [undefined, undefined, ["bid", "status"]]);
  await same("a room is no ticker", watch(t, node, { ...FAST, symbols: ["A", "B"] }).rows, { A: empty("stale"), B: empty("unmatched_topic") });
});

test("an event stream has the same rows, and ends with its node", async (t) => {
  const node = await startNode(t, CALM);
  await node.publish({ symbol: "A", bid: "1" });
  for (const query of ["fields=bid", "symbols=A", "symbols=A&fields=bidd"]) assert.equal((await get(node, `/v1/watchlist?${query}`)).code, "invalid_params");
  const { body } = await fetch(node.url("/v1/watchlist?symbols=A&fields=bid"));
  let text = "";
  const ended = body.pipeThrough(new TextDecoderStream()).pipeTo(new WritableStream({ write: (chunk) => void (text += chunk) }));
  await until("the whole row", () => text.includes("whole"));
  await node.publish({ symbol: "A", bid: "2" });
  await until("the change", () => text.includes("changed"));
  await node.down();
  await ended;
  assert.deepEqual([...text.matchAll(/event: (.*)\ndata: (.*)/g)].map(([, event, data]) => `${event} ${data}`), [
    'fields {"fields":["bid","status"]}',
    'rows {"whole":[[0,"A","1","ok"]]}',
    'rows {"changed":[[0,"2"]]}',
    'close {"reason":"shutdown"}',
  ]);
});
