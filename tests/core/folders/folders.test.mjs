// Folders of real nodes that are retired, lost, imported and restored.
import assert from "node:assert/strict";
import { copyFileSync, cpSync, readdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import { describe, test } from "node:test";
import { commandsOf } from "../../support/js/backup-commands.mjs";
import { OPERATOR } from "../../support/js/devices.mjs";
import {
  PUBLISH_KEY, fetchAdmin, fileWith, formCluster, freePorts, logged, operate, same, startNode, startNodes, temporaryFolder, tickwire, until,
} from "../../support/js/harness.mjs";
import { connect } from "../../support/js/phoenix.mjs";
import { mqttAt, payloadsOf, send } from "../../support/js/plant.mjs";
import { startReceiver } from "../../support/js/sink-receiver.mjs";

const SYMBOLS = Array.from({ length: 8 }, (_, index) => `S${index}`);
const FIRST = Math.floor(Date.now() / 60_000) * 60 - 3000 * 60;
/** More than the memory keeps. */
const MINUTES = 1600;
const STAY = { args: ["--set", "market.attract_max=0"] };
const headers = { authorization: `Bearer ${PUBLISH_KEY}`, "content-type": "application/json" };

const store = (folder) => `[store]\nkind = "embedded"\npath = "${folder}/state"\n`;
const sink = (receiver) => `[[sink]]\nkind = "http"\nurl = "${receiver.url}"\n`;
const tickLog = (folder) => `[tick_log]\npath = "${folder}/ticks"\n`;
const get = async (node, path) => (await fetch(node.url(path), { headers })).json();
const putState = async (node, name) => assert.ok((await fetch(node.url(`/v1/state/${name}`), { method: "PATCH", headers, body: JSON.stringify({ put: { name } }) })).ok);
const admin = async (node, path) => (await fetchAdmin(node, path)).json();
const missing = async (node) => (await get(node, "/v1/bars/S0?interval=1m&limit=10000")).missing ?? [];

/** Publishes a quote with a trade for each symbol and minute. */
async function publish(node, from, to) {
  for (let first = from; first < to; first += 100) {
    const minutes = Array.from({ length: Math.min(100, to - first) }, (_, index) => first + index);
    const quote = (symbol, minute) => ({ symbol, trade: minute, last: 100, last_size: 1, bid: 99, ask: 101, ts: FIRST + 60 * minute });
    await node.publish(...minutes.flatMap((minute) => SYMBOLS.map((symbol) => quote(symbol, minute))));
  }
}

/** Waits until the bars of each symbol have this number of quotes and of trades. */
async function hasAllBars(node, count) {
  for (const series of SYMBOLS.flatMap((symbol) => ["1m", "1h", "1d"].map((interval) => `${symbol}?interval=${interval}`))) {
    for (const price of ["mid", "trade"]) {
      const sum = async () => (await get(node, `/v1/bars/${series}&price=${price}&limit=10000`)).bars.reduce((sum, bar) => sum + bar.count, 0);
      await same(`${series} of ${price}`, sum, count, [node]);
    }
  }
}

/** Waits until a node has saved that its peer has a folder. */
const knows = (node, peer) => until(`${node.name} knows ${peer.name}`, async () => (await operate(node, "store", "export")).stdout.includes(`"node/${peer.name}"`));

describe("folders", { concurrency: 2 }, () => {
  test("two nodes retire at once, and the third has their history, states and ticks after a crash", async (t) => {
    const receiver = await startReceiver(t);
    const folders = [0, 1, 2].map(() => temporaryFolder());
    const nodes = await startNodes(t, 3, (_data, index) => store(folders[index]) + tickLog(folders[index]) + sink(receiver), STAY);
    const [heir, ...leaving] = nodes;
    await publish(heir, 0, MINUTES);
    await hasAllBars(heir, MINUTES);
    for (const name of SYMBOLS) await putState(heir, name);

    const commands = leaving.map((node) => operate(node, "cluster", "retire"));
    for (const node of leaving) await same("only the sink is left", async () => (await admin(node, "/retire")).waiting_for, ["sinks"], nodes);
    receiver.isUp = true;
    // A reload ends the pause after a failure.
    for (const node of nodes) node.process.kill("SIGHUP");
    for (const { code, stderr } of await Promise.all(commands)) assert.equal(code, 0, stderr);
    for (const node of leaving) {
      assert.ok((await fetch(`http://127.0.0.1:${node.admin}/livez`)).ok);
      assert.equal(await node.down(), 0);
    }
    await same("all ticks", () => receiver.rows.length, MINUTES * SYMBOLS.length, nodes);

    await heir.restart("SIGKILL");
    await hasAllBars(heir, MINUTES);
    assert.deepEqual(await missing(heir), []);
    for (const name of SYMBOLS) await same(`the state ${name}`, async () => (await get(heir, `/v1/state/${name}`)).state, { name }, [heir]);
    assert.match((await operate(heir, "cluster", "retire")).stderr, /No other ready node has an embedded store/);

    rmSync(folders[1], { recursive: true });
    await nodes[1].up();
    await knows(nodes[1], heir);
    for (const node of [heir, nodes[1]]) assert.deepEqual((await admin(node, "/store")).lost_folders, []);
  });

  test("a node that retires leaves the rooms, states, sessions and retained messages that only its folder had", async (t) => {
    const channels = '[[channel]]\npattern = "room:*"\nkind = "room"\nhistory = 5\n[[channel]]\npattern = "state:*"\nkind = "state"\n[[channel]]\npattern = "*"\nkind = "topic"\n';
    const nodes = await startNodes(t, 2, () => store(temporaryFolder()) + OPERATOR + channels, { mqtt: true });
    const [heir, leaving] = nodes;
    await heir.down();
    const session = { clientId: "meter", clean: false };
    await (await mqttAt(t, leaving, { ...session, filters: ["plant/heat"] })).close();
    await send(await mqttAt(t, leaving), "plant/heat", "21", { retain: true });
    for (const name of SYMBOLS) {
      await leaving.broadcast(`room:${name}`, "note", { name });
      await putState(leaving, name);
    }
    await leaving.down();
    await Promise.all(nodes.map((node) => node.up()));
    await until("the node has retired", async () => (await operate(leaving, "cluster", "retire")).code === 0, nodes);
    await leaving.down();
    await heir.restart("SIGKILL");

    for (const options of [session, { filters: ["plant/heat"] }]) assert.deepEqual(await payloadsOf(await mqttAt(t, heir, options), "plant/heat", 1, nodes), ["21"]);
    const client = connect(t, heir, "ann");
    for (const name of SYMBOLS) {
      await client.join(`room:${name}`);
      assert.deepEqual(client.topics.get(`room:${name}`).joins[0].history.map(({ payload }) => payload), [{ name }]);
      assert.deepEqual(await until(`the state ${name}`, async () => (await get(heir, `/v1/state/${name}`)).state, [heir]), { name });
    }
  });

  test("states wait for the folders of two crashed nodes, and for those that start later", async (t) => {
    const nodes = await startNodes(t, 3, () => `${store(temporaryFolder())}[[channel]]\npattern = "state:*"\nkind = "state"\n`);
    const [first, ...others] = nodes;
    async function write(prefix) {
      const names = Array.from({ length: 16 }, (_, index) => prefix + index);
      for (const name of names) await putState(others[0], name);
      await until("both have saved", async () => {
        const exported = await Promise.all(nodes.map(async (node) => (await operate(node, "store", "export")).stdout));
        const keys = Array.from(exported.join("").matchAll(/"binary_key":"(.*?)"/g), ([, key]) => atob(key));
        return names.every((name) => keys.filter((key) => key === `state/state:${name}\xff\xff`).length >= 2);
      });
      return names;
    }
    async function readWhileOthersStart(names) {
      const states = Promise.all(names.map((name) => until(name, async () => (await get(first, `/v1/state/${name}`)).state)));
      await Promise.all(others.map((node) => node.up()));
      assert.deepEqual(await states, names.map((name) => ({ name })));
    }
    for (const peer of others) await knows(first, peer);
    const beforeCrash = await write("a");
    await Promise.all(others.map((node) => node.down("SIGKILL")));
    await same("both are lost", async () => (await admin(first, "/store")).absent_nodes.length, 2, [first]);
    await readWhileOthersStart(beforeCrash);

    await first.down();
    const beforeStop = await write("b");
    await Promise.all(others.map((node) => node.down("SIGKILL")));
    await first.up();
    await readWhileOthersStart(beforeStop);
  });

  test("a node with an empty folder counts no earlier trade before its peers start", async (t) => {
    const args = ["--set", "cluster.expect=3", "--set", "market.stale_after=5m"];
    const node = await startNode(t, store(temporaryFolder()), { seeds: [`127.0.0.1:${(await freePorts(1))[0]}`], args });
    await assert.rejects(node.publish({ symbol: "S0", trade: 0, last: 100, last_size: 1, ts: FIRST }), /store_not_loaded/);
    await node.publish({ symbol: "S0", trade: 9, last: 100, last_size: 1 });
    await same("the mark", async () => (await get(node, "/v1/bars/S0?interval=1h&price=trade")).bars[0].gap, true, [node]);
  });

  test("only nodes with folders are missed, until an operator gives them up", async (t) => {
    const folders = [temporaryFolder(), temporaryFolder()];
    const [reader, lost, plain] = await startNodes(t, 3, (_data, index) => (folders[index] ? store(folders[index]) : ""));
    await publish(reader, 0, 5);
    await knows(reader, lost);
    await plain.down();
    await lost.down();
    await formCluster([reader]);
    assert.deepEqual(await missing(reader), [lost.name]);
    assert.equal((await operate(reader, "cluster", "forget", plain.name)).code, 1);
    assert.equal((await operate(reader, "cluster", "forget", lost.name)).code, 0);
    assert.deepEqual(await missing(reader), []);

    const backup = temporaryFolder();
    cpSync(folders[1], backup, { recursive: true });
    await lost.up();
    await knows(reader, lost);
    await lost.down();
    copyFileSync(join(backup, "state/state.redb"), join(folders[1], "state/state.redb"));
    await lost.up();
    for (const node of [reader, lost]) await same("the restored folder", async () => (await admin(node, "/store")).lost_folders, [lost.name]);
    assert.deepEqual(await missing(reader), [lost.name]);
    assert.equal((await operate(reader, "cluster", "forget", lost.name)).code, 0);
    for (const node of [reader, lost]) await same("no mark", () => missing(node), []);
  });

  test("the exports of several folders have all bars together, in any order and also twice", async (t) => {
    const nodes = await startNodes(t, 2, () => store(temporaryFolder()), { args: [...STAY.args, "--set", "cluster.expect=1"] });
    const publishAlone = async (node, from, to) => {
      await node.up();
      await formCluster([node]);
      await publish(node, from, to);
      await same("the last bar", async () => (await get(node, "/v1/bars/S7?interval=1m")).bars.at(-1).start, (FIRST + 60 * (to - 1)) * 1e6);
      await node.down();
    };
    await knows(...nodes);
    await Promise.all(nodes.map((node) => node.down()));
    // Each node has one side of a midnight, so both have rows for the same days.
    const midnight = 1440 - ((FIRST / 60) % 1440);
    await publishAlone(nodes[0], midnight - 70, midnight);
    await publishAlone(nodes[1], midnight, midnight + 70);
    const files = [];
    for (const { config } of nodes) files.push(fileWith("export.jsonl", (await tickwire(["store", "export", "--offline", "-c", config])).stdout));
    for (const order of [[0, 1], [1, 0, 1, 0]]) {
      const settings = store(temporaryFolder());
      for (const index of order) assert.equal((await tickwire(["store", "import", "-c", fileWith("target.toml", settings), files[index]])).code, 0);
      const target = await startNode(t, settings, { name: "target" });
      await hasAllBars(target, 140);
      assert.deepEqual(await missing(target), []);
    }
  });

  test("the last save of a drain does not wait for a dead sink", async (t) => {
    const receiver = await startReceiver(t);
    const folder = temporaryFolder();
    const node = await startNode(t, store(folder) + tickLog(folder) + sink(receiver), { args: ["--set", "drain.deadline=5m"] });
    await formCluster([node]);
    await publish(node, 0, 5);
    const ended = node.down();
    await same("the store has ended", async () => (await admin(node, "/debug/tasks")).tasks.store.running, 0, [node]);
    receiver.isUp = true;
    assert.equal(await ended, 0);
    assert.equal(receiver.rows.length, 5 * SYMBOLS.length);
  });

  test("a node that is stopped while it retires keeps its deadline, and says that it is still needed", async (t) => {
    const node = await startNode(t, tickLog(temporaryFolder()) + sink(await startReceiver(t)), { args: ["--set", "drain.deadline=3s"] });
    await publish(node, 0, 1);
    const command = operate(node, "cluster", "retire");
    await same("the sink", async () => (await admin(node, "/retire")).waiting_for, ["sinks"], [node]);
    assert.equal(await node.down(), 0);
    assert.notEqual((await command).code, 0);
    assert.equal(logged(node, "drain deadline reached; stopping at once")[0].unfinished, "sinks");
  });

  test("the new ticks of a restored log reach the sinks and the export", async (t) => {
    const receiver = await startReceiver(t);
    receiver.isUp = true;
    const folder = temporaryFolder();
    const TICKS = join(folder, "ticks");
    const [backUp, restore] = commandsOf("A tick log", folder);
    const node = await startNode(t, `${tickLog(folder)}${sink(receiver)}batch_rows = 1\n`);
    async function arrives(count) {
      await node.publish({ symbol: "A", bid: count, ask: 9 });
      await same("all ticks", () => receiver.rows.length, count, [node]);
      assert.equal((await tickwire(["export", TICKS, "--to", join(folder, "history")])).code, 0);
      assert.equal(readdirSync(join(folder, "history/quotes"), { recursive: true }).filter((name) => name.endsWith(".parquet")).length, count);
    }
    await arrives(1);
    await backUp({ PID: node.process.pid, TICKS });
    await arrives(2);
    await node.down("SIGKILL");
    await restore({ TICKS });
    await node.up();
    await arrives(3);
  });

  test("a sink sends the bars of an outage that has outlasted the memory and a restart", async (t) => {
    const receiver = await startReceiver(t);
    const folder = temporaryFolder();
    receiver.isUp = true;
    const node = await startNode(t, `${store(folder)}${sink(receiver)}what = "bars"\ninterval = "1m"\n`, { args: ["--set", "drain.deadline=2m"] });
    await formCluster([node]);
    await publish(node, 0, MINUTES);
    await hasAllBars(node, MINUTES);
    await until("the sink has its row", async () => (await operate(node, "store", "export")).stdout.includes('"sink/'));
    await node.down();
    // As if the receiver had been down since the first quote.
    const settings = ["--config", fileWith("tickwire.toml", store(folder))];
    const rows = (await tickwire(["store", "export", "--offline", ...settings])).stdout.replace(/("sink\/.*?)\d{16}/, (_, start) => start + FIRST * 1e6);
    rmSync(join(folder, "state"), { recursive: true });
    assert.equal((await tickwire(["store", "import", "--no-verify", ...settings, fileWith("rows.jsonl", rows)])).code, 0);
    receiver.rows.length = 0;
    await node.up();
    const bars = () => new Set(receiver.rows.map((row) => `${row.symbol} ${row.series} ${row.start}`)).size;
    await same("all bars", bars, 2 * MINUTES * SYMBOLS.length, [node]);
  });
});
