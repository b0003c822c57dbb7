// The two copies of imported bars: damaged rows, and folders that cannot take one.
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { describe, test } from "node:test";
import { fileWith, formCluster, metric, same, startNodes, temporaryFolder, tickwire, until } from "../../support/js/harness.mjs";
import { KEY, get } from "./market.mjs";

const BARS_ROW = "imports/A trade 1d";
const NAME_ROW = "imports/ A trade";

/** Starts three nodes with small folders. Each has `storeConfig`, a file for `tickwire store`. */
async function startWithFolders(t) {
  // With this `keep`, a node measures its store every 6 s instead of every 30 s.
  const settings = [1, 2, 3].map(() => `[store]\nkind = "embedded"\npath = "${temporaryFolder()}/state"\nbytes = "16MiB"\nkeep = "60s"\n`);
  const nodes = await startNodes(t, 3, (_data, index) => settings[index]);
  return nodes.map((node, index) => Object.assign(node, { storeConfig: fileWith("store.toml", settings[index]) }));
}

async function store(node, ...args) {
  const { code, stdout, stderr } = await tickwire(["store", ...args, "--config", node.storeConfig]);
  assert.equal(code, 0, stderr);
  return stdout;
}

const write = (node, rows) => store(node, "import", "--no-verify", fileWith("rows.jsonl", rows.map((row) => `${JSON.stringify(row)}\n`).join("")));
const damage = ({ node, row }) => write(node, [{ ...row, value: "////" }]);

/** The rows whose keys begin with a text, each with its node. The nodes must be stopped. */
async function copiesOf(nodes, prefix) {
  const copies = await Promise.all(nodes.map(async (node) => {
    const lines = (await store(node, "export", "--offline")).split("\n");
    return lines.filter((line) => line.includes(prefix)).map((line) => ({ node, row: JSON.parse(line) }));
  }));
  return copies.flat();
}

const stopAll = (nodes) => Promise.all(nodes.map((node) => node.down()));

async function startAll(nodes) {
  await Promise.all(nodes.map((node) => node.up()));
  await formCluster(nodes);
}

/** Imports a day of January whose prices are its number. It repeats that while the cluster settles. */
async function importDay(node, day, symbol = "A") {
  const body = `time,open,high,low,close,volume\n2020-01-0${day},${day},${day},${day},${day},1`;
  const post = () => fetch(node.url(`/v1/bars/${symbol}?interval=1d`), { method: "POST", headers: KEY, body });
  let answer;
  await until("the end of an import", async () => {
    answer = await (await post()).json();
    return answer.code !== "import_unavailable" || answer.detail.includes("the store is full");
  }, [node]);
  return answer;
}

async function allShow(nodes, expected, symbol = "A") {
  const shown = async (node) => {
    const { bars, missing = [] } = await get(node, `/v1/bars/${symbol}?interval=1d`);
    return { days: bars?.map((bar) => Number(bar.close)), missing };
  };
  for (const node of nodes) await same(`the days at ${node.name}`, () => shown(node), { missing: [], ...expected }, [node]);
}

describe("copies of an import", { concurrency: 4 }, () => {
  test("an unreadable row is missing and is not overwritten, until one copy is restored", async (t) => {
    const nodes = await startWithFolders(t);
    await importDay(nodes[0], 2);
    await stopAll(nodes);
    const copies = await copiesOf(nodes, BARS_ROW);
    assert.equal(copies.length, 2);
    await Promise.all(copies.map(damage));
    await startAll(nodes);
    await allShow(nodes, { days: [], missing: copies.map(({ node }) => node.name) });
    assert.match((await importDay(nodes[0], 3)).detail, /unreadable at n\d/);

    await stopAll(nodes);
    await write(copies[0].node, [copies[0].row]);
    await startAll(nodes);
    await allShow(nodes, { days: [2] });
    await importDay(nodes[0], 3);
    await allShow(nodes, { days: [2, 3] });
  });

  test("a longer bar keeps its repair, and gets a gap, if the repaired minute is unreadable", async (t) => {
    const nodes = await startWithFolders(t);
    const at = (minute) => `2026-03-04T15:0${minute}:00Z`;
    const trade = (minute, last) => nodes[0].publish({ symbol: "A", trade: at(minute), last, last_size: 1, ts: at(minute) });
    const longer = async () => (await get(nodes[0], "/v1/bars/A?interval=5m")).bars.map((bar) => [Number(bar.high), Boolean(bar.gap)]);
    await trade(0, 999);
    await same("the bad price", longer, [[999, false]]);
    const repair = { method: "POST", headers: KEY, body: `time,open,high,low,close,volume\n${at(0)},5,5,5,5,1` };
    await until("the repair", async () => (await fetch(nodes[0].url("/v1/bars/A?interval=1m&price=trade&replace=true"), repair)).ok, nodes);
    await stopAll(nodes);
    await Promise.all((await copiesOf(nodes, "imports/A trade 1m")).map(damage));
    await startAll(nodes);
    await trade(1, 4);
    await same("the repaired price", longer, [[5, true]]);
  });

  test("a series keeps its bars if the row with its name is unreadable", async (t) => {
    const nodes = await startWithFolders(t);
    await importDay(nodes[0], 2);
    await stopAll(nodes);
    const copies = await copiesOf(nodes, NAME_ROW);
    assert.equal(copies.length, 2);
    await Promise.all(copies.map(damage));
    await startAll(nodes);
    await importDay(nodes[0], 3);
    await allShow(nodes, { days: [2, 3] });
  });

  test("the importer learns that the other folders are full, and its repeat saves the second copy", async (t) => {
    const nodes = await startWithFolders(t);
    const [roomy, ...full] = nodes;
    const filler = (value) => Array.from({ length: 34 }, (_, index) => ({ key: `filler/${index}`, stamp: "1.0.0.0", value }));
    await stopAll(nodes);
    await Promise.all(full.map((node) => write(node, filler(randomBytes(512 << 10).toString("base64")))));
    await startAll(nodes);
    await until("two full stores", () => full.every((node) => node.log.includes("has reached store.bytes")), nodes);

    // Full nodes refuse their own symbols altogether.
    let number = 0;
    let answer;
    do answer = await importDay(full[0], 2, `S${++number}`);
    while (answer.code === "import_refused" && number < 100);
    const symbol = `S${number}`;
    assert.equal(answer.code, "import_unavailable");
    assert.match(answer.detail, /no second copy: the store is full/);
    assert.equal((await importDay(roomy, 2, symbol)).detail, answer.detail);
    assert.ok(await metric(roomy, "tickwire_bars_imports_without_copy_total") >= 2);
    await allShow(nodes, { days: [2] }, symbol);

    await stopAll(nodes);
    await Promise.all(full.map((node) => write(node, filler(""))));
    await startAll(nodes);
    assert.equal((await importDay(roomy, 2, symbol)).skipped, 1);
    await roomy.down("SIGKILL");
    await allShow(full, { days: [2], missing: [roomy.name] }, symbol);
  });
});
