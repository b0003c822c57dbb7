// `tickwire logic test` runs scripts without a server.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { gunzipSync } from "node:zlib";
import { EXAMPLES, fileWith, tickwire } from "../../support/js/harness.mjs";

/** A debug build on a busy machine can need more than the default time for a call. */
const check = (script, ...args) => tickwire(["logic", "test", script, "--call-time", "1s", ...args]);
const example = (name) => join(EXAMPLES, `${name}.luau`);
const listed = (name, kind) => join(EXAMPLES, "tests", `${name}.${kind}.ndjson`);
const linesOf = (text) => text.trim().split(/\r?\n/);
const parsed = (text) => linesOf(text).map((line) => JSON.parse(line));

for (const name of ["alerts", "cross", "heat", "minute", "plans", "scores", "tank", "words"]) {
  test(`${name}.luau gives the expected results`, async () => {
    const { code, stdout, stderr } = await check(example(name), "--calls", listed(name, "calls"), "--expect", listed(name, "results"));
    const calls = linesOf(readFileSync(listed(name, "results"), "utf8")).length;
    assert.deepEqual([code, stdout], [0, ""], stderr);
    assert.match(stderr, new RegExp(`^${name}\\.luau: ${calls} calls?, 0 failed\n$`));
  });
}

test("without --expect, the results are printed, and a long id keeps its digits", async () => {
  const { code, stdout } = await check(example("words"), "--calls", listed("words", "calls"));
  assert.equal(code, 0);
  assert.deepEqual(parsed(stdout), parsed(readFileSync(listed("words", "results"), "utf8")));
  assert.match(stdout, /"id": ?1234567890123456789\b/);
});

test("a different result fails, and is shown with its line and the expected one", async () => {
  const expected = fileWith("results.ndjson", readFileSync(listed("words", "results"), "utf8").replace("too_long", "too_short"));
  const { code, stderr } = await check(example("words"), "--calls", listed("words", "calls"), "--expect", expected);
  assert.equal(code, 1);
  assert.ok(stderr.startsWith(`${expected}:2:\n`), stderr);
  assert.match(stderr, /^ +expected .*"too_short".*\n +but got {2}.*"too_long"/m);
  assert.match(stderr, /^error: 1 result not as expected$/m);
});

test("a difference in the last digit of a long id fails", async () => {
  const expected = fileWith("results.ndjson", readFileSync(listed("words", "results"), "utf8").replace("6789,", "6788,"));
  assert.equal((await check(example("words"), "--calls", listed("words", "calls"), "--expect", expected)).code, 1);
});

test("a missing result fails, and so does an additional one", async () => {
  const lines = linesOf(readFileSync(listed("scores", "results"), "utf8"));
  for (const [expected, message] of [[lines.slice(0, 1), /^ +expected no further result$/m], [[...lines, lines[0]], /^ +but got {2}no further result$/m]]) {
    const { code, stderr } = await check(example("scores"), "--calls", listed("scores", "calls"), "--expect", fileWith("results.ndjson", expected.join("\n")));
    assert.equal(code, 1);
    assert.match(stderr, message);
  }
});

test("a call that fails is printed with the line of the script, and the exit code is 1", async () => {
  const calls = fileWith("calls.ndjson", '{"device": ["thermo-1", "temperature", {}]}\n');
  const { code, stdout, stderr } = await check(example("heat"), "--calls", calls);
  assert.equal(code, 1);
  assert.match(JSON.parse(stdout).error, /^heat\.luau:7: /);
  assert.match(stderr, /1 call, 1 failed/);
});

test("a mistake in the script or in the calls is named with file and line", async () => {
  const syntax = await check(fileWith("typo.luau", "return {\n  timer = function( end,\n}"));
  assert.equal(syntax.code, 1);
  assert.match(syntax.stderr, /typo\.luau:2: /);
  const calls = fileWith("calls.ndjson", '\n{"mesage": []}\n');
  const { code, stderr } = await check(example("words"), "--calls", calls);
  assert.equal(code, 2);
  assert.ok(stderr.includes(`${calls}:2: "mesage" is not a hook`), stderr);
});

test("on a recorded day, alerts.luau fires whenever the bid has crossed both limits", async (t) => {
  if (!process.env.TICKWIRE_DATA) return t.skip("TICKWIRE_DATA does not name the recorded data");
  const day = join(process.env.TICKWIRE_DATA, "fx-ticks/oanda-nzdusd-20140508-quote.csv.gz");
  const alert = { above: "0.8660", below: "0.8650", user: "ann" };

  // The prices have five digits, so floats compare them correctly.
  const crossings = [];
  for (const line of linesOf(gunzipSync(readFileSync(day)).toString())) {
    const [ms, bid] = line.split(",").map(Number);
    const isSent = crossings.at(-1)?.sent ?? false;
    if (isSent ? bid < Number(alert.below) : bid > Number(alert.above)) crossings.push({ sent: !isSent, bid, us: (Date.UTC(2014, 4, 8) + ms) * 1000 });
  }
  assert.ok(crossings.length >= 6, `the day has only ${crossings.length} crossings`);

  const calls = fileWith("alerts.ndjson", JSON.stringify({ "state.put": ["alerts", "NZDUSD", alert] }));
  const { code, stdout, stderr } = await check(example("alerts"), "--calls", calls, "--quotes", day, "--map", "oanda-nzdusd=NZDUSD");
  assert.equal(code, 0, stderr);
  const results = parsed(stdout);
  assert.deepEqual(results.map(({ effects }) => effects[0]), crossings.map(({ sent }) => ({ "state.patch": ["alerts", "NZDUSD", { sent }] })));
  for (const [index, { now, effects }] of results.entries()) {
    const { sent, bid, us } = crossings[index];
    // These are times of the recording. A symbol has a call at most every 100 ms, with the highest bid since the last one.
    assert.ok(now >= us && now <= us + 100_000, `the call at ${now} for the quote at ${us}`);
    const messages = effects.slice(1).map(({ send: [user, message] }) => [user, message.symbol, Number(message.bid) >= bid]);
    assert.deepEqual(messages, sent ? [["ann", "NZDUSD", true]] : []);
  }
});
