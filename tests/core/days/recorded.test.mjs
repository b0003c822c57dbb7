// A real index, real options and a real exchange reach a watchlist, and stay there through faults.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { ROOT, fileWith, same, until } from "../../support/js/harness.mjs";
import { calendar, get, send, unzip } from "../shares/market.mjs";
import { MockVenue } from "../venues/mock.mjs";
import { OLD_CLOCK, parseExactly, received } from "../venues/recordings.mjs";
import { FAULTS, MARKETS, RECORDED, shows, startCluster } from "./cluster.mjs";

const GREEKS = ["delta", "gamma", "vega", "theta", "rho"];
const OF_OPTIONS = ["open_interest", "implied_volatility", ...GREEKS];
const OF_DERIBIT = {
  mark_price: "mark_price",
  index_price: "index_price",
  open_interest: "open_interest",
  funding_rate: "funding_8h",
  upper_limit: "max_price",
  lower_limit: "min_price",
  implied_volatility: "mark_iv",
};
const DECLARED = [...new Set([...OF_OPTIONS, ...Object.keys(OF_DERIBIT)])];

/** The same digits without an exponent, and a zero without a sign. */
function plain(text) {
  const [, sign, whole, fraction = "", power] = text.match(/^(-?)(\d+)(?:\.(\d+))?(?:e([+-]?\d+))?$/i);
  const point = whole.length + Number(power ?? 0);
  const digits = "0".repeat(Math.max(1 - point, 0)) + (whole + fraction).padEnd(point, "0");
  const cut = Math.max(point, 1);
  return `${Number(text) ? sign : ""}${digits.slice(0, cut)}${digits.length > cut ? "." : ""}${digits.slice(cut)}`;
}

/** The open, high, low and close of each minute as values of the index. */
function indexValues() {
  const midnight = Date.parse("2021-01-04T00:00:00-06:00");
  const minutes = unzip(readFileSync(join(MARKETS, "spx-minutes-20210104.zip")))
    .trim()
    .split(/\r?\n/)
    .map((line) => line.split(","));
  return minutes.flatMap(([ms, ...prices]) =>
    prices
      .slice(0, 4)
      .map((last, part) => ({ symbol: "SPX", last, ts: (midnight + Number(ms) + part * 15_000) * 1000 })),
  );
}

/** The file of options with a column of symbols, and the rows that it must give. */
function options() {
  const [header, , ...lines] = readFileSync(join(MARKETS, "goog-options-20151223.csv"), "utf8")
    .trim()
    .split(/\r?\n/)
    .map((line) => line.split(","));
  const named = lines.map((cells) => [
    `GOOG${cells[0]}${cells[2]}${cells[1]}`,
    ...OF_OPTIONS.map((name) => cells[header.indexOf(name)]),
  ]);
  const row = (cells) =>
    Object.fromEntries(OF_OPTIONS.map((name, index) => [name, cells[index] ? plain(cells[index]) : null]));
  return {
    file: fileWith("options.csv", [["symbol", ...OF_OPTIONS], ...named].join("\n")),
    rows: Object.fromEntries(named.map(([symbol, ...cells]) => [symbol, row(cells)])),
  };
}

/** The recorded tickers, and the rows after the last one of each instrument. */
function deribit() {
  const messages = received("DERIBIT.ws.1.0").filter((text) => text.includes('"channel":"ticker.'));
  const row = (data) => {
    const values = [
      ...Object.entries(OF_DERIBIT).map(([name, key]) => [name, data[key]]),
      ...GREEKS.map((name) => [name, data.greeks?.[name]]),
    ];
    return Object.fromEntries(values.map(([name, value]) => [name, value ? plain(value) : null]));
  };
  const tickers = messages.map((text) => parseExactly(text).params.data);
  return { messages, rows: Object.fromEntries(tickers.map((data) => [data.instrument_name, row(data)])) };
}

test("an index, 2,192 options and Deribit's tickers", RECORDED, async (t) => {
  const [chain, tickers, values] = [options(), deribit(), indexValues()];
  const venue = await MockVenue.start(t, () => {});
  const profile = join(ROOT, "examples/venues/deribit.toml");
  const feed = `[[feed]]\nkind = "websocket"\nprofile = "${profile}"\nurl = "${venue.url}"\nsymbols = ${JSON.stringify(Object.keys(tickers.rows))}\n${OLD_CLOCK}`;
  const hours = calendar({
    SPX: { exchangeTimeZone: "America/Chicago", weekdays: "08:30-15:15", holidays: ["2021-01-01"] },
  });
  const nodes = await startCluster(t, `fields = ${JSON.stringify(DECLARED)}\n${hours}${feed}`);
  assert.equal(Object.keys(chain.rows).length, 2_192);

  const { code, stderr } = await send(
    nodes[0],
    "import",
    "--symbol",
    "SPX",
    fileWith("closes.csv", "date,close\n2020-12-30,3732.04\n2020-12-31,3756.07\n"),
  );
  assert.equal(code, 0, stderr);
  const published = await send(nodes[1], "publish", "--file", chain.file);
  assert.deepEqual([published.stdout, published.stderr], ["accepted 2192, rejected 0\n", ""]);
  await until("the feed has subscribed", () => venue.open[0]?.messages.length);
  tickers.messages.forEach((text) => venue.open[0].socket.send(text));

  await nodes[2].publish(...values.slice(0, 400));
  const day = {
    last: "3700.65",
    close: "3700.65",
    open: "3764.61",
    high: "3769.99",
    low: "3662.71",
    previous_date: "2020-12-31",
    change_percent: "-1.48",
  };
  await shows(t, nodes, { ...chain.rows, ...tickers.rows });

  await t.test("the index ends its day at -1.48 %, although a node is replaced in the middle of it", async (each) => {
    await FAULTS["a drain"](nodes);
    await nodes[0].publish(...values.slice(400));
    await shows(each, nodes, { SPX: { ...day, gap: null, status: "ok" } });
    await same(
      "the chart",
      async () => (await get(nodes[1], "/v1/bars/SPX?interval=1d")).bars.map((bar) => bar.close),
      ["3732.04", "3756.07", "3700.65"],
    );
  });

  for (const [name, fault] of Object.entries(FAULTS)) {
    await t.test(`all rows outlast ${name}`, async (each) => {
      await fault(nodes);
      await shows(each, nodes, { SPX: day, ...chain.rows, ...tickers.rows });
    });
  }
});
