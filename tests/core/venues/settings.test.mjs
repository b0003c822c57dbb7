// The settings of a feed. These commands open no connection.
import assert from "node:assert/strict";
import { test } from "node:test";
import { fileWith, run, tickwire } from "../../support/js/harness.mjs";

async function config(command, feeds) {
  const { code, stdout, stderr } = await tickwire(["config", command, "--set", `feed=[${feeds}]`]);
  return { code, text: stdout + stderr };
}

test("make run has valid settings for each built-in profile", async () => {
  const env = { ...process.env, KEY_FILE: fileWith("key", "a-key"), SECRET_FILE: fileWith("secret", "a-secret") };
  for (const name of ["alpaca", "bybit", "coinbase", "kraken", "okx"]) {
    const { stdout } = await run(new URL("../../../deploy/feed", import.meta.url).pathname, [name, "", "1"], { env });
    const { code, text } = await config("print", stdout.trim());
    assert.equal(code, 0, text);
    assert.match(text, new RegExp(`profile = "${name}"`));
  }
});

test("config check names the setting that is wrong", async () => {
  for (const [settings, problem] of [
    ['name="x"', /feed\[0\]\.profile.*is missing/],
    ['profile="krakn"', /feed\[0\]\.profile.*kraken/],
    ['profile="okx", symbol=["A"]', /did you mean feed\[0\]\.symbols/],
    ['profile="okx", symbols=[]', /feed\[0\]\.symbols.*is empty/],
    ['profile="okx", url="http://127.0.0.1:1"', /feed\[0\]\.url/],
    ['profile="okx", proxy="http://me:hunter2@127.0.0.1:1"', /feed\[0\]\.proxy.*proxy_file/],
    ['profile="okx", proxy_file="http://me:hunter2@127.0.0.1:1"', /feed\[0\]\.proxy_file.*into a file/],
    [`profile="okx", proxy_file="${fileWith("proxy", "http://hunter2:1/x@127.0.0.1:1")}"`, /percent-encode/],
    ['profile="okx", proxy="socks5://127.0.0.1:1"', /SOCKS/],
    ['profile="okx", size_scale={A="0"}', /feed\[0\]\.size_scale.*above 0/],
    ['profile="alpaca"', /feed\[0\]\.secret_files.*needs the secret "key"/],
    ['profile="alpaca", secret_files={key="hunter2", secret="hunter2"}', /feed\[0\]\.secret_files.*cannot read/],
  ]) {
    const { code, text } = await config("check", `{kind="websocket", ${settings}}`);
    assert.notEqual(code, 0, settings);
    assert.match(text, problem);
    assert.doesNotMatch(text, /hunter2/);
  }
});

test("config check refuses two venues on one symbol", async () => {
  const check = (symbols) => config("check", `{kind="binance"}, {kind="websocket", profile="bybit", symbols=${symbols}}`);
  const shared = await check('["BTCUSDT"]');
  assert.notEqual(shared.code, 0);
  assert.match(shared.text, /the feed "binance" also publishes BTCUSDT/);
  assert.equal((await check('{BTCUSDT="BYBIT:BTCUSDT"}')).code, 0);
});

test("config check warns of two feeds for one venue", async () => {
  const feeds = ["A", "B"].map((name) => `{kind="websocket", profile="kraken", name="${name}", symbols=["${name}"]}`);
  assert.match((await config("check", feeds)).text, /the feed "A" reads the same venue/);
});

test("config check refuses contracts without a factor, and a factor with a misspelt name", async () => {
  const check = (name, more = "") => config("check", `{kind="websocket", profile="okx", symbols=["${name}"]${more}}`);
  const refuses = ({ code, text }, problem) => {
    assert.notEqual(code, 0);
    assert.match(text, problem);
  };

  for (const name of ["A-USDT-SWAP", "A-USD-270326", "A-USD-270326-100-C"]) refuses(await check(name), /contracts.*size_scale/);
  refuses(await check("A-USDT", ', size_scale={B="10"}'), /"B" matches none/);

  assert.equal((await check("A-USDT")).code, 0);
  assert.equal((await check("A-USDT-SWAP", ', size_scale={"*"="10"}')).code, 0);
  assert.equal((await check("A-USDT", ', size_scale={"*-SWAP"="10"}')).code, 0);
});
