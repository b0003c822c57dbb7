// Lists of instruments in the layouts of exchanges and vendors.
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { test } from "node:test";
import { fileWith, same, startNode, tickwire, until } from "../../support/js/harness.mjs";
import { get } from "./market.mjs";

const settings = (file, columns = "") => `[market]\ninstruments = "${file}"\ninstrument_columns = { ${columns} }\n`;
const check = (text, columns) => tickwire(["config", "check", "-c", fileWith("node.toml", settings(fileWith("list.csv", text), columns))]);
const names = async (node) => Object.fromEntries((await get(node, "/v1/symbols?query=corp")).unquoted.map((it) => [it.symbol, it.instrument.name]));

const NASDAQ = "ACT Symbol|Security Name|ETF\nNA|N Corp|N\nNA$B|N Corp B|N\nTOTAL|T Corp|N\nFile Creation Time: 0102202521:30|\n";

/** Each list, its instruments, and a part of its report. */
const LISTS = [
  [NASDAQ, { NA: "N Corp", TOTAL: "T Corp" }, "2 taken, 0 repaired, 2 skipped"],
  ["Companies as at Monday\n\nCompany name,ASX code\nOne Corp,1AB\n", { "1AB": "One Corp" }],
  [`Fund\nTicker,Name,Weight\nF,F Corp,9\n-,Cash Corp,1\n\u00a0\n"${"Read this, please. ".repeat(300)}"\n`, { F: "F Corp" }, "1 row without a symbol"],
  ["Security Code,Security Id,Security Name,Instrument\n1,X&amp;Y,XY Corp,Equity\n", { "X&Y": "XY Corp" }, "&amp; in a symbol"],
  ["symbol,name,status\nR,Old Corp,Delisted\nR,New Corp,Active\nR 6.5,R Corp,Active\n", { R: "New Corp" }, "listing of the same symbol (line 2"],
  ["Instrument;ISIN;Instrument ID;Mnemonic\nX Corp;DE1;77;XC\n", { XC: "X Corp" }],
  ["Issuer Name,Sedol,Mnemonic,Long Name\nL Corp,1,LC,ORD 10P\n", { LC: "L Corp" }],
  ["tradingsymbol,name,tick_size\nIDX,Index Corp,0\n", { IDX: "Index Corp" }, "tick size of 0"],
  ['证券代码,证券简称\n="000009",九 Corp\n', { "000009": "九 Corp" }, "Excel"],
  ["Sector Name,Fund Symbol,Fund Name\nBanks,FS,Fund Corp\n", { FS: "Fund Corp" }],
  ["CORP\nB\nC\n", { CORP: undefined }],
];

test("vendors' lists load without options, and the log reports their rows", async (t) => {
  const file = fileWith("list.csv", NASDAQ);
  const node = await startNode(t, `[market]\ninstruments = "${file}"\n`);
  for (const [text, expected, report = ""] of LISTS) {
    writeFileSync(file, text);
    node.process.kill("SIGHUP");
    await same(text.slice(0, 40), () => names(node), expected, [node]);
    await until(report, () => node.log.includes(report), [node]);
  }
});

test("config check counts each verdict and shows the first lines", async () => {
  const { code, stderr } = await check(`${NASDAQ}S|Short Corp\n`);
  assert.equal(code, 0);
  assert.match(stderr, /2 taken, 1 repaired, 2 skipped/);
  assert.match(stderr, /symbols cannot contain \(line 3: "NA\$B"\)/);
  assert.match(stderr, /footer \(line 5: "File Creation/);
});

test("chosen columns apply at the start and to a changed file", async (t) => {
  const file = fileWith("list.csv", "Code,Local ID,Issuer\n1,A,A Corp\n");
  const node = await startNode(t, settings(file, 'symbol = "local id", name = "Issuer"'));
  assert.deepEqual(await names(node), { A: "A Corp" });
  writeFileSync(file, "Issuer,Code,Local ID\nB Corp,2,B\n");
  await same("the new list", () => names(node), { B: "B Corp" }, [node]);
  const numbered = await startNode(t, settings(fileWith("list.csv", "C Corp;C\n"), 'symbol = "2", name = "1"'));
  assert.deepEqual(await names(numbered), { C: "C Corp" });
});

test("an invalid list is refused with its cause", async () => {
  for (const [text, cause, columns] of [
    [`${NASDAQ}NA|Other Corp|N\n`, /:6: an earlier row has other values for NA/],
    [`${NASDAQ}B,B and C Corp,N\n`, /:6: .* is not a symbol/],
    [`${NASDAQ}Symbol|Exchange|Name\n`, /:6: the row is an unexpected header/],
    ["symbol,name\nA,a\n,b\n", /:3: "" is not a symbol/],
    ["symbol,name\nA,a\nBRK B,b\n", /:3: "BRK B" is not a symbol/],
    ["symbol,name,sector\nA,a,Banks\nA,b,Mining\n", /:3: an earlier row has other values for A/],
    ["ticker,splits\nA,\nBRK B,2010-01-21 50:1\n", /:3: "BRK B" is not a symbol/],
    ["symbol,tick_size\nA,0\n", /:2: tick_size/],
    ["Instrument,Key\nA Corp,A\nB Corp,B\nC,C\n", /most rows .* "Instrument".*market\.instrument_columns/],
    ["A,A Corp\n", /has no column symbol.*market\.instrument_columns/],
    ['{"fields":["id","name","ticker"]}', /is JSON/],
    ["symbol,Issuer\n", /for name is not among \["Issuer"\]/, 'name = "Isuer"'],
    ["symbol\n", /"title" is not one of symbol, name/, 'title = "Issuer"'],
    ["symbol,Issuer\n", /numbers are for a file without a header/, 'name = "2"'],
  ]) {
    const { code, stderr } = await check(text, columns);
    assert.notEqual(code, 0, text);
    assert.match(stderr, cause);
  }
});

test("config check warns when contracts are out of reach", async () => {
  const { code, stderr } = await check("symbol,expiry,strike\nA,2015-12-18,5\nB,2015-12-18,\nC,,\n");
  assert.equal(code, 0);
  assert.match(stderr, /2 of 3 instruments have expired/);
  assert.match(stderr, /1 of 3 instruments have a strike, but no underlying/);
});
