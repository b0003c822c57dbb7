// Recorded trades and quotes pass through three nodes with TLS, tokens and stores, and through an edge node, while a visitor reads.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { createSecureContext } from "node:tls";
import { gunzipSync } from "node:zlib";
import { certificate } from "../../support/js/certificate.mjs";
import { openLine, siteKey, startEdge } from "../../support/js/edge.mjs";
import { PUBLISH_KEY, fileWith, formCluster, freePorts, restartAll, startNodes, until } from "../../support/js/harness.mjs";
import { EQUITIES, RECORDED, unzip } from "../shares/market.mjs";
import { ENTITLEMENTS, brokerSettings, call } from "./broker.mjs";
import { Visitor, WAYS } from "./visitor.mjs";

const DELAY_MS = 10_000;
const SYMBOLS = ["IBM", "EURUSD"].flatMap((symbol) => [1, 2, 3, 4].map((number) => `${symbol}.${number}`));
const ROWS_OF_BATCH = 6;
const rowsOf = (text) => text.trim().split("\n").map((line) => line.split(","));

async function startBroker(t) {
  const texts = certificate("127.0.0.1");
  const [cert, key, ca] = Object.entries(texts).map(([name, text]) => fileWith(name, text));
  const mqtt = "[mqtt]\nwebsocket = true\n";
  const more = `[listen.tls]\ncert = "${cert}"\nkey = "${key}"\n${mqtt}${siteKey("paris", { allow: ["*"] })}`;
  const nodes = await startNodes(t, 3, (data) => brokerSettings(data, `${DELAY_MS}ms`) + more, { ...ENTITLEMENTS, coap: true });
  for (const node of nodes) node.tls = { secureContext: createSecureContext({ ca: texts["ca.crt"] }) };
  const [coap] = await freePorts(1);
  const options = { scheme: "https", edge: `ca = "${ca}"`, settings: mqtt, args: ["--set", `listen.coap=127.0.0.1:${coap}`] };
  return { nodes, edge: Object.assign(await startEdge(t, await openLine(t, nodes, 1), options), { coap }) };
}

/** Plays the recordings with their own times. Further digits after each price tell its batch. */
class Feed {
  /** When the digits of each price, and of each mid price, were first sent. */
  sent = new Map();
  #batches = 0;
  #trades = rowsOf(unzip(readFileSync(join(EQUITIES, "ibm/20131007_trade.zip"))));
  #quotes = rowsOf(gunzipSync(readFileSync(join(process.env.TICKWIRE_DATA, "fx-ticks/oanda-eurusd-20140508-quote.csv.gz"))).toString());

  #price(value) {
    const price = `${Number(value).toFixed(6)}${String(this.#batches).padStart(5, "0")}1`;
    if (!this.sent.has(price.slice(-13))) this.sent.set(price.slice(-13), Date.now());
    return price;
  }

  #record(symbol, row) {
    if (symbol.startsWith("IBM")) {
      const [time, price, size] = this.#trades[row];
      return { symbol, trade: `t${row}`, last: this.#price(price / 10_000), last_size: size, ts: Date.parse("2013-10-07T04:00Z") + Number(time) };
    }
    const [time, bid, ask] = this.#quotes[row].map(Number);
    this.#price((bid + ask) / 2);
    return { symbol, bid: this.#price(bid), ask: this.#price(ask), ts: Date.parse("2014-05-08") + time, publisher: "feed", pseq: row + 1 };
  }

  /** Publishes the next batch at the first node that takes it. */
  async publish(nodes) {
    const first = this.#batches++ * ROWS_OF_BATCH;
    const body = Array.from({ length: ROWS_OF_BATCH }, (_, index) => SYMBOLS.map((symbol) => this.#record(symbol, first + index))).flat();
    let attempts = 0;
    const send = () => call(nodes[attempts++ % nodes.length], PUBLISH_KEY, "/v1/quotes", { method: "POST", body });
    await until("an accepted batch", async () => !(await send()).rejected?.some(({ retryable }) => retryable), nodes);
  }
}

/** Repeats a step until the work has ended. */
async function repeatDuring(work, step) {
  let isDone = false;
  const repeat = async () => { while (!isDone) await step(); };
  await Promise.all([work().finally(() => { isDone = true; }), repeat()]);
}

test("a visitor sees no price early through a drain, a crash and a full restart, and delayed bars equal the live ones", RECORDED, async (t) => {
  const { nodes, edge } = await startBroker(t);
  const feed = new Feed();
  const visitor = new Visitor();
  const play = (work) => repeatDuring(work, () => Promise.all([feed.publish(nodes), sleep(60)]));
  const copiesEqual = async (path, figures) => {
    for (const symbol of SYMBOLS) {
      const read = async (secret, name) => figures(await call(nodes[0], secret, path.replace("SYMBOL", name)));
      await until(path, async () => assert.deepEqual(await read(undefined, `DELAYED.${symbol}`), await read(PUBLISH_KEY, symbol)) ?? true, nodes);
    }
  };
  const barsEqual = async () => {
    const figures = ({ bars }) => bars.map((bar) => ["start", "open", "high", "low", "close", "count", "volume", "turnover"].map((name) => bar[name]));
    for (const interval of ["1d", "1m", "1s"]) await copiesEqual(`/v1/bars/SYMBOL?interval=${interval}&limit=200`, figures);
  };
  const story = async () => {
    // At this rate, the symbols move to the node that the feed uses, so two logs feed their copies.
    await play(() => sleep(5_000));
    await barsEqual();
    for (const fault of [() => nodes[0].restart(), () => nodes[1].restart("SIGKILL"), () => restartAll(nodes)]) {
      await play(async () => {
        await sleep(3_000);
        await fault();
        await formCluster(nodes);
        await sleep(2_000);
      });
    }
    await copiesEqual("/v1/quotes/SYMBOL", ({ bid, ask, last, last_ts }) => [bid, ask, last, last_ts]);
    const ways = [...Object.keys(WAYS), ...[...nodes, edge].map(({ name }) => name)];
    await until("a price in every way", () => assert.deepEqual(ways.filter((way) => !visitor.working.has(way)), []) ?? true);
  };
  let visits = 0;
  await repeatDuring(story, () => visitor.visit([...nodes, edge][visits % 4], SYMBOLS[(visits++ * 3) % 7]));

  const ages = [...visitor.seen].filter(([digits]) => feed.sent.has(digits)).map(([digits, it]) => ({ ...it, age: it.at - feed.sent.get(digits) }));
  assert.ok(ages.length > 100, `the visitor has seen only ${ages.length} prices`);
  assert.deepEqual(ages.filter(({ age }) => age < DELAY_MS).slice(0, 10), []);
  t.diagnostic(`${ages.length} different prices in ${visits} visits; the youngest was ${Math.min(...ages.map(({ age }) => age))} ms old`);
});
