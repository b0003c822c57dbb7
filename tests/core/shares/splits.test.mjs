// The imported past of a share with four splits.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { inflateRawSync } from "node:zlib";
import { fileWith, restartAll, same } from "../../support/js/harness.mjs";
import { EQUITIES, LEAN_CALENDAR, RECORDED, get, send, startCluster } from "./market.mjs";

const SPLITS = { "2000-06-21": 2, "2005-02-28": 2, "2014-06-09": 7, "2020-08-31": 4 };
const dateOf = (millis) => new Date(millis).toISOString().slice(0, 10);

/** The rows of a daily file of Lean: date, open, high, low, close and volume. */
function recordedDays(path) {
  const zip = readFileSync(path);
  const text = inflateRawSync(zip.subarray(30 + zip.readUInt16LE(26) + zip.readUInt16LE(28))).toString();
  return text.trim().split("\n").map((line) => {
    const [time, ...numbers] = line.split(",");
    return [time.replace(/(....)(..)(..).*/, "$1-$2-$3"), ...numbers.slice(0, 4).map((price) => price / 10_000), Number(numbers[4])];
  });
}

async function days(node, symbol, query = "") {
  const { bars } = await get(node, `/v1/bars/${symbol}?interval=1d&limit=10000${query}`);
  return bars.map((bar) => [dateOf(bar.start / 1000), ...[bar.open, bar.high, bar.low, bar.close, bar.volume].map(Number)]);
}

/** The same rows, as a chart reads them. */
async function chart(node, range = "") {
  const page = await get(node, `/udf/adjusted/history?symbol=AAPL&resolution=D${range}`);
  const rows = page.t.map((time, index) => [dateOf(time * 1000), ...["o", "h", "l", "c", "v"].map((column) => page[column][index])]);
  return page.more ? [...(await chart(node, `&to=${page.t[0]}`)), ...rows] : rows;
}

test("three nodes keep the imported days of AAPL", RECORDED, async (t) => {
  const splits = Object.entries(SPLITS).map(([date, shares]) => `${date} ${shares}:1`).join("; ");
  const instruments = fileWith("instruments.csv", `symbol,name,market,splits\nAAPL,Apple Inc.,Equity-usa,${splits}\n`);
  const nodes = await startCluster(t, `[market]\ninstruments = "${instruments}"\n[bars]\ncalendar = "${LEAN_CALENDAR}"\n`);
  const importDays = async (path, symbol) => {
    const { code, stderr } = await send(nodes[1], "import", path, "--symbol", symbol, "--interval", "1d");
    assert.equal(code, 0, stderr);
  };
  const file = join(EQUITIES, "daily/aapl.zip");
  const recorded = recordedDays(file);
  await importDays(file, "AAPL");
  await restartAll(nodes);

  await t.test("all 5,849 come back equal after a restart", async () => {
    assert.equal(recorded.length, 5_849);
    for (const node of nodes) await same("the days", () => days(node, "AAPL"), recorded, nodes);
  });

  await t.test("the adjusted chart has no jump at a split, and keeps a real fall", async () => {
    const adjusted = await days(nodes[0], "AAPL", "&adjusted=true");
    for (const node of nodes) assert.deepEqual(await chart(node), adjusted);
    const percent = (date) => {
      const index = adjusted.findIndex(([day]) => day === date);
      return Math.round((adjusted[index][4] / adjusted[index - 1][4] - 1) * 100);
    };
    assert.deepEqual([...Object.keys(SPLITS), "2000-09-29"].map(percent), [10, 1, 2, 3, -52]);
    recorded.forEach((row, index) => {
      const shares = Object.entries(SPLITS).reduce((product, [date, count]) => (row[0] < date ? product * count : product), 1);
      for (const column of [1, 2, 3, 4]) assert.ok(Math.abs(adjusted[index][column] - row[column] / shares) < 1e-6, row[0]);
      assert.equal(adjusted[index][5], row[5] * shares);
    });
  });

  await t.test("their CSV can be imported as a symbol that charts know", async () => {
    const table = await (await fetch(nodes[2].url("/v1/bars/AAPL?interval=1d&format=csv"))).text();
    assert.match(table, /\n1998-01-02,([\d.]+,){5},/, "the turnover is unknown");
    await importDays(fileWith("copy.csv", table), "COPY");
    assert.deepEqual(await days(nodes[0], "COPY"), recorded);
    for (const node of nodes) {
      assert.equal((await get(node, "/udf/symbols?symbol=COPY")).ticker, "COPY@trade");
      assert.deepEqual(await get(node, "/udf/history?symbol=COPY@trade&resolution=D&to=1"), { s: "no_data" });
      assert.deepEqual(await days(node, "COPY", "&to=1997-12-31"), []);
    }
  });
});
