// The format of profiles and bad input, as `tickwire feed try` shows them.
import assert from "node:assert/strict";
import { execFile, execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { promisify } from "node:util";
import { gzipSync } from "node:zlib";
import { URL_LINE, file, profile, tryFile, tryMessages } from "./feed-try.mjs";
import { MockVenue } from "./mock.mjs";

const RULE = '[[read]]\nfields = { symbol = "s", bid = "b", bid_size = "B", ask = "a" }\n';
const QUOTES = profile(RULE);
const MESSAGE = '{"s":"A","b":1.10}';
const RECORD = { symbol: "A", bid: "1.10" };

test("every digit is kept, and unlisted fields stay out", () => {
  const { records, stderr } = tryMessages(QUOTES, ['{"s":"A","b":123456789.123456789010,"ask":2,"trade":1,"action":"cancel","ts":"x"}']);
  assert.deepEqual(records, [{ symbol: "A", bid: "123456789.123456789010" }]);
  assert.match(stderr, /no record of quotes had ask/);
});

test("an update keeps what it leaves out, and a rejected one changes nothing", () => {
  const updates = [{ b: 1, B: 5, a: 2 }, { s: "B", a: 9 }, { b: 7, a: "x" }, { a: 3 }, { B: 6 }, { b: null }, { a: 4 }];
  const { records } = tryMessages(QUOTES, [updates.map((update) => ({ s: "A", ...update }))]);
  const rows = records.map((it) => [it.symbol, it.bid, it.bid_size, it.ask].join());
  assert.deepEqual(rows, ["A,1,5,2", "B,,,9", "A,1,5,3", "A,1,6,3", "A,,,3", "A,,,4"]);
});

test("bad messages and records are counted, and stop no other", () => {
  const mixed = `[7,{"s":"A","b":-1},{"s":"A","b":Infinity},{"s":"A","b":{}},{"b":1},${MESSAGE}]`;
  const { records, stderr } = tryMessages(QUOTES, ["<html>", `[${MESSAGE}`, "[".repeat(100_000), "b'\\xff'", mixed]);
  assert.deepEqual(records, [RECORD]);
  assert.match(stderr, /quotes: 1, malformed: 5, rejected: 4/);
});

test("records can be nested, mixed with others, or arrays", () => {
  const nested = profile('[[read]]\neach = "e.*.q"\nkeep.0 = "q"\nfields = { symbol = "^.s", bid = "1" }');
  assert.deepEqual(tryMessages(nested, ['{"s":"A","e":[{"q":[["q",1.10],["x",2]]},{},{"q":[["q",1.10]]}]}']).records, [RECORD, RECORD]);
  const positions = profile('[[read]]\nwhen.1 = "q.{symbol}"\nfields.bid = "0.b"');
  assert.deepEqual(tryMessages(positions, [`[${MESSAGE},"q.A"]`]).records, [RECORD]);
});

test("a message of 32 MiB is not read again for each record", () => {
  const shared = profile('[[read]]\neach = "d"\nfields = { symbol = "^.h.1", bid = "b", id = "^.id" }');
  const long = "x".repeat(31 << 20);
  const d = Array(20_000).fill({ b: 1 });
  assert.equal(tryMessages(shared, [{ h: [long, "A"], d }]).records.length, d.length);
  assert.match(tryMessages(shared, [{ h: [0, "A"], id: long, d }]).stderr, /rejected: 20000/);
});

test("recordings can have times, requests and binary messages", () => {
  const packed = gzipSync(MESSAGE).toString("hex").replace(/../g, "\\x$&");
  const lines = [`ws://127.0.0.1 <- 1.5: ${MESSAGE}`, "", `1.5: ${MESSAGE}`, `15 ${MESSAGE}`, `1.5: b'${MESSAGE}'`, `b'${packed}'`];
  assert.deepEqual(tryFile(QUOTES, file(gzipSync(lines.join("\r\n")))).records, Array(4).fill(RECORD));
});

test("--symbols and --count choose the records, and no record is a failure", () => {
  assert.deepEqual(tryMessages(QUOTES, [{ s: "B", b: 1 }, MESSAGE, MESSAGE], "--symbols", "a", "--count", "1").records, [{ ...RECORD, symbol: "a" }]);
  const { status, stderr } = tryMessages(QUOTES, [MESSAGE], "--symbols", "B");
  assert.match(stderr, /a record of A, which is not in the symbols/);
  assert.equal(status, 1);
});

test("a ping of the venue gets its value back", () => {
  const replying = profile(`reply = { when = { ping = "*" }, text = '{"pong":{value}}', value = "ping" }\n${RULE}`);
  assert.match(tryMessages(replying, [{ ping: 17 }]).stderr, /reply: \{"pong":17\}/);
});

test("a secret that the venue repeats is not shown", () => {
  const messages = [{ T: "error", msg: 'bad hid"den' }, { echo: 'hid"den' }];
  const { stderr } = tryMessages("alpaca", messages, "--secret-file", `key=${file('\ufeffhid"den\r\n')}`);
  assert.match(stderr, /bad \*\*\*.*"echo":"\*\*\*"/s);
});

test("a secret is not shown with other escapes, or in part", () => {
  const secret = `hidden+${"x".repeat(200)}`;
  const echoes = ["\\u002B", "%2b"].map((plus) => `{"echo":"${secret.replace("+", plus)}"}`);
  const { stderr } = tryMessages("alpaca", [...echoes, { T: "q", S: "A", bp: secret }], "--secret-file", `key=${file(secret)}`);
  assert.match(stderr, /rejected: 1, unmatched: 2/);
  assert.doesNotMatch(stderr, /hidden/);
});

test("an error of the venue is a failure, although other symbols have records", () => {
  const { status, records } = tryMessages(profile(`error.when.e = "*"\n${RULE}`), [{ e: "no such symbol" }, MESSAGE]);
  assert.deepEqual([status, records], [1, [RECORD]]);
});

test("an error can be an array", () => {
  assert.match(tryMessages(profile(`error = { when.0 = "error", text = "1" }\n${RULE}`), [["error", "busy"]]).stderr, /venue error: busy/);
});

test("times are written as in the settings", () => {
  assert.deepEqual(tryMessages(profile(`limits.lifetime = "1d"\n${RULE}`), [MESSAGE]).records, [RECORD]);
});

test("a profile can be saved on Windows", () => {
  const text = `\ufeff${URL_LINE}${RULE}`.replaceAll("\n", "\r\n");
  for (const bytes of [text, Buffer.from(text, "utf16le"), Buffer.from(text, "utf16le").swap16()]) {
    assert.deepEqual(tryMessages(file(bytes), [MESSAGE]).records, [RECORD]);
  }
});

test("the profile of the manual and a printed one work", () => {
  const [, text] = readFileSync(new URL("../../../docs/profiles.md", import.meta.url), "utf8").match(/```toml\n(.*?)```/s);
  assert.equal(tryMessages(file(text), [text.match(/# (.*)/)[1]]).records[0].last, "97000.10");
  const printed = file(execFileSync(process.env.TICKWIRE_BIN, ["feed", "show", "coinbase"]));
  assert.deepEqual(tryMessages(printed, [{ type: "ticker", product_id: "A", best_bid: "1.10" }]).records, [RECORD]);
});

test("a mistake in a profile is named", () => {
  const mistakes = [
    ["", /reads nothing/],
    [`${RULE}eachh = "d"`, /line 4: unknown key `eachh`, expected .*`each`/],
    [`ping.every = 20\n${RULE}`, /line 2: expected a time/],
    [`limits.symbols_per_message = 0\n${RULE}`, /above 0/],
    [RULE.replace("ask", "offer"), /"offer" is not a field/],
    [RULE.replace("ask", "side"), /a trade needs its id/],
    [RULE.replace("symbol", "id"), /the symbol is missing/],
    [`price_scale.A = 0.1\n${RULE}`, /in quotation marks/],
    [`${RULE}order = "newest_first"`, /a list of trades/],
    [`${RULE}request.url = "http://127.0.0.1:1"`, /book = "snapshot"/],
    [`${RULE}each = "d[0]"`, /is not a path/],
    [`${RULE}when.t = "*.{symbol}"`, /only one \*/],
    [`${RULE}subscribe = "[{symbols}]"`, /cannot have \{symbols\}/],
    [`${RULE}subscribe = '{"to":{items}}'`, /is not JSON/],
  ];
  for (const [text, message] of mistakes) {
    const { status, stderr } = tryMessages(profile(text), [MESSAGE]);
    assert.match(stderr, message);
    assert.equal(status, 2);
  }
  assert.match(tryMessages("krakn", []).stderr, /one of alpaca, bybit, coinbase, kraken, okx/);
});

const tryLive = (name, venue, ...flags) =>
  promisify(execFile)(process.env.TICKWIRE_BIN, ["feed", "try", name, "--url", venue.url, ...flags], { timeout: 30_000 });

test("a live try logs in, subscribes to the default symbols, and reads binary frames", async (t) => {
  const answers = { auth: '[{"T":"success","msg":"authenticated"}]', subscribe: gzipSync('[{"T":"q","S":"SPY","bp":1.10}]') };
  const venue = await MockVenue.start(t, (text, { socket }) => socket.send(answers[JSON.parse(text).action]));
  const { stdout } = await tryLive("alpaca", venue, "--count=1", `--secret-file=key=${file("one")}`, `--secret-file=secret=${file('t"wo')}`);
  assert.deepEqual(JSON.parse(stdout), { ...RECORD, symbol: "SPY" });
  const [login, subscription] = venue.connections[0].messages.map((text) => JSON.parse(text));
  assert.deepEqual(login, { action: "auth", key: "one", secret: 't"wo' });
  assert.deepEqual(subscription.trades, ["AAPL", "MSFT", "SPY"]);
});

test("a live try fails without a secret, without records, or if the venue closes", async (t) => {
  const mute = await MockVenue.start(t);
  await assert.rejects(tryLive("alpaca", mute), { code: 2, stderr: /--secret-file key=FILE/ });
  await assert.rejects(tryLive("okx", mute, "--for=200ms"), { code: 1, stderr: /has read no record/ });
  const closing = await MockVenue.start(t, (_, { socket }) => socket.close());
  await assert.rejects(tryLive("okx", closing), { code: 1, stderr: /closed/ });
});

test("swapped sides get a warning, and deltas without any snapshot are a failure", () => {
  const book = (type, b, a) => ({ topic: "orderbook.50.A", type, ts: 1_700_000_000_000, data: { b: [[b, "1"]], a: [[a, "1"]], u: 1 } });
  assert.match(tryMessages("bybit", [book("snapshot", "2", "1")]).stderr, /whether the sides are swapped/);
  const trade = { topic: "publicTrade.A", data: [{ i: "1", p: "1", v: "1" }] };
  const { status, stderr } = tryMessages("bybit", [trade, book("delta", "1", "2")]);
  assert.match(stderr, /no book has had a snapshot/);
  assert.equal(status, 1);
});

test("of the named fields, only the figures of the day are scaled", () => {
  const named = 'named = { previous_close = "p", day_volume = "v", delta = "d" }';
  const scaled = profile(`price_scale.A = "0.01"\nsize_scale.A = "10"\n${RULE}${named}`);
  const [record] = tryMessages(scaled, ['{"s":"A","b":125,"p":121,"v":3,"d":7}']).records;
  assert.deepEqual([record.bid, record.previous_close, record.day_volume, record.delta], ["1.25", "1.21", "30", "7"]);
});
