// Bars stay exact through a rolling upgrade from the last release with a crash, and through the rollback, with each
// kind of store.
import assert from "node:assert/strict";
import { once } from "node:events";
import { request } from "node:https";
import { json } from "node:stream/consumers";
import { test } from "node:test";
import { certificate } from "../../support/js/certificate.mjs";
import {
  PUBLISH_KEY, TICKWIRE, fileWith, formCluster, metric, operate, restartAll, startNodes, tokenOf, until,
} from "../../support/js/harness.mjs";
import { startPostgres } from "../../support/js/postgres.mjs";
import { Random } from "../../support/js/random.mjs";
import { LAST_RELEASE, binaryOf } from "../../support/js/releases.mjs";
import { launchValkey } from "../../support/js/valkey.mjs";
import { Tape } from "./tape.mjs";

const OLD = { path: binaryOf(LAST_RELEASE) };
const NEW = { path: TICKWIRE };
const SYMBOLS = Array.from({ length: 8 }, (_, index) => `S${index}`);
const CERTIFICATE = certificate("127.0.0.1");

/**
 * Just over two days. Each step therefore falls into an open day, and every other one into an open minute. From the
 * third step on, the oldest minutes are only in the store.
 */
const TICKS_PER_STEP = 1201;

/** Each starts its database, and returns a function from a node's data directory to the body of `[store]`. */
const STORES = {
  "the embedded store": () => (data) => `kind = "embedded"\npath = "${data}"`,
  async PostgreSQL(t) {
    const { url } = await startPostgres(t);
    return () => `kind = "postgres"\nurl = "${url}"`;
  },
  async Redis(t) {
    const valkey = await launchValkey();
    t.after(() => valkey.kill());
    return () => `kind = "redis"\nurl = "${valkey.url}"`;
  },
};

function startOldCluster(t, store) {
  const file = (name) => fileWith(name, CERTIFICATE[name]);
  const identity = `cert = "${file("tls.crt")}"\nkey = "${file("tls.key")}"`;
  const settings = (data) => `edition = 2027
[listen.tls]
${identity}
[cluster.tls]
${identity}
ca = "${file("ca.crt")}"
[auth.anonymous]
read = false
[store]
${store(data)}`;

  // Each version must save bars, so the symbols must not gather on the node that receives them.
  return startNodes(t, 3, settings, { program: OLD, set: { "cluster.expect": 3, "market.attract_max": 0 } });
}

/** Reads with a token, or publishes records with an API key. */
async function call(node, path, records) {
  const sent = request(`https://127.0.0.1:${node.http}${path}`, {
    method: records ? "POST" : "GET",
    headers: { authorization: `Bearer ${records ? PUBLISH_KEY : tokenOf("ann")}`, "content-type": "application/json" },
    ca: CERTIFICATE["ca.crt"],
  });
  const [response] = await once(sent.end(JSON.stringify(records)), "response");
  return json(response);
}

function publish(tape, node) {
  return tape.play(TICKS_PER_STEP, async (records) => {
    const response = await call(node, "/v1/quotes", records);
    assert.ok(response.accepted === records.length && !response.without_bar, JSON.stringify(response));
  });
}

/** Waits until each series is exact. The nodes take turns to answer. */
async function hasAllBars(tape, nodes, when) {
  for (const [index, series] of tape.series.entries()) {
    const node = nodes[index % nodes.length];
    await until(`exact bars at ${node.name} ${when}`, async () => {
      series.assertComplete(await call(node, series.path));
      return true;
    }, nodes);
  }
}

async function replace(node, program) {
  assert.equal(await node.down(), 0, node.log);
  node.program = program;
  await node.up();
}

async function crashAfterSaving(node) {
  assert.ok(await metric(node, "tickwire_symbols") > 0, `${node.name} owns no symbol`);

  // An export first saves the bars that are only in memory.
  const { code, stderr } = await operate(node, "store", "export");
  assert.equal(code, 0, stderr);
  await node.down("SIGKILL");
}

for (const [name, startStore] of Object.entries(STORES)) {
  test(`an upgrade with a crash and a rollback keep all bars in ${name}`, async (t) => {
    const nodes = await startOldCluster(t, await startStore(t));
    const [first, second, third] = nodes;
    const tape = new Tape(SYMBOLS, new Random(1), ["1m", "1d"]);
    const checkAndPublish = async (step) => {
      await formCluster(nodes);
      await hasAllBars(tape, nodes, `after ${step}`);
      await publish(tape, first);
      await hasAllBars(tape, nodes, `with the days that follow ${step}`);
    };

    await publish(tape, first);
    await checkAndPublish("the start");
    for (const node of [first, second]) {
      await replace(node, NEW);
      await checkAndPublish(`the upgrade of ${node.name}`);
    }

    // The new version takes over from the old one, and later opens the data that the crash left behind.
    await crashAfterSaving(third);
    await formCluster([first, second]);
    await publish(tape, first);
    third.program = NEW;
    await third.up();
    await checkAndPublish(`the crash and upgrade of ${third.name}`);

    for (const node of nodes) {
      await replace(node, OLD);
      await checkAndPublish(`the rollback of ${node.name}`);
    }

    // Now no bar can come from the memory of a peer.
    await restartAll(nodes);
    await hasAllBars(tape, nodes, "after a restart of all nodes");
    for (const node of nodes) assert.equal(await metric(node, "tickwire_store_unreadable_total"), 0, node.name);
  });
}
