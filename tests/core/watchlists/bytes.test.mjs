// The bytes of a changed row on the wire, with slices of recorded quotes dealt to 50 symbols.
import assert from "node:assert/strict";
import { readFileSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { gunzipSync } from "node:zlib";
import { same, startNode } from "../../support/js/harness.mjs";
import { watchCall } from "./call.mjs";
import { narrowLink } from "./narrow.mjs";
import { names, watch } from "./table.mjs";

const DATA = process.env.TICKWIRE_DATA;
const SYMBOLS = names(50);
const TICKS = 100;
/** Each tick has this much of the recording, as with the default rate. The test does not wait that long. */
const TICK_US = 250_000;
const START_US = 1_700_000_000_000_000;
const MARKETS = [
  { folder: "fx-ticks", bytesMax: 40, line: /^(\d+),([\d.]+),([\d.]+)/gm, unitUs: 1000 },
  { folder: "binance-raw", bytesMax: 50, line: /^(\d{16})\d* .*@bookTicker.*"b":"([\d.]+)".*"a":"([\d.]+)"/gm, unitUs: 1 },
];

/** The newest quote of each symbol in each tick. */
function deal({ folder, line, unitUs }) {
  const read = (file) => [...String(gunzipSync(readFileSync(join(DATA, folder, file)))).matchAll(line)];
  const recordings = readdirSync(join(DATA, folder)).map(read);
  const ticks = Array.from({ length: TICKS }, () => ({}));
  for (const [index, symbol] of SYMBOLS.entries()) {
    const recording = recordings[index % recordings.length];
    const slice = recording.slice(Math.floor((0.8 * recording.length * index) / SYMBOLS.length));
    for (const [, time, bid, ask] of slice) {
      const elapsedUs = (time - slice[0][1]) * unitUs;
      const tick = ticks[Math.floor(elapsedUs / TICK_US)];
      if (!tick) break;
      tick[symbol] = { bid, ask, ts: START_US + elapsedUs };
    }
  }
  return ticks.map(Object.entries).filter((tick) => tick.length > 0);
}

for (const market of MARKETS) {
  test(`a changed row of ${market.folder} takes at most ${market.bytesMax} bytes`, { skip: !DATA && "TICKWIRE_DATA is not set" }, async (t) => {
    const [first, ...later] = deal(market);
    const node = await startNode(t, '[market]\nstale_after = "10m"\n[[socket]]\npath = "/socket"\ncompress = true');
    const lists = [false, true].map((compress) => watch(t, node, { symbols: SYMBOLS, max_rate: "20ms" }, { compress }));
    const link = await narrowLink(t, node.grpc);
    const call = await watchCall(t, { grpc: link.port }, { add: SYMBOLS, fields: ["bid", "ask", "ts"], max_rate_ms: 20 });
    const expected = {};
    const play = async (tick) => {
      await node.publish(...tick.map(([symbol, quote]) => ({ symbol, ...quote })));
      for (const [symbol, quote] of tick) expected[symbol] = { ...quote, status: "ok" };
      for (const list of [...lists, call]) await same("the exact digits and times", list.rows, expected);
    };
    await play(first);
    const before = lists.map(({ tcp }) => tcp.bytesRead);
    const beforeCall = link.bytes;
    for (const tick of later) await play(tick);
    const rows = later.flat().length;
    const [plain, compressed] = lists.map(({ tcp }, index) => (tcp.bytesRead - before[index]) / rows);
    const overGrpc = (link.bytes - beforeCall) / rows;
    t.diagnostic(`${rows} rows: ${plain.toFixed(1)} bytes each, and ${compressed.toFixed(1)} with compression`);
    t.diagnostic(`over gRPC: ${overGrpc.toFixed(1)} bytes each`);
    assert.ok(plain <= market.bytesMax && compressed < plain && overGrpc <= market.bytesMax);
  });
}
