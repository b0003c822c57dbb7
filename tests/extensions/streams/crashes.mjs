// Recorded quotes flow from Kafka through three nodes to ClickHouse, while each of these is killed once.
import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { gunzipSync } from "node:zlib";
import WebSocket from "ws";
import { IS_FULL, describe, eventually, startNodes } from "../../support/js/harness.mjs";
import { busiestReader, openConnection, partitionsRead, tickLog } from "./behaviours.mjs";
import { startClickHouse } from "./clickhouse.mjs";

/** Quotes per second. A debug build on a busy machine must keep up with the short run. */
const RATE = IS_FULL ? 10_000 : 500;
/** The number of quotes before, during and after each fault. */
const STEP = RATE * (IS_FULL ? 5 : 2);
const PARTITIONS = 6;
const SYMBOLS = Array.from({ length: 24 }, (_, index) => `FX${index}`);
const TOPIC = "recorded";

/** Plays the prices of a recorded day under many symbols. `bid_size` numbers the quotes, so that each one can be recognised. */
class Producer {
  sent = 0;
  bidSum = 0n;
  #ts = 0;

  constructor(kafka) {
    const file = join(process.env.TICKWIRE_DATA, "fx-ticks/oanda-eurusd-20140508-quote.csv.gz");
    this.prices = gunzipSync(readFileSync(file)).toString().trim().split(/\r?\n/).map((line) => line.split(",").slice(1));
    this.kafka = kafka;
  }

  start() {
    this.isRunning = true;
    this.running = this.#run();
  }

  /** Waits for the last confirmation. A batch that was sent twice would be two sets of records. */
  async stop() {
    this.isRunning = false;
    await this.running;
  }

  /** Waits until one more step of quotes is in Kafka. */
  async step() {
    const goal = this.sent + STEP;
    await Promise.race([this.running, eventually(() => this.sent >= goal, { what: "more quotes", within: 120_000 })]);
  }

  async #run() {
    const start = { time: performance.now(), sent: this.sent };
    while (this.isRunning) {
      const due = Math.min(start.sent + Math.floor(((performance.now() - start.time) * RATE) / 1_000) - this.sent, 5_000);
      if (due > 0) await this.kafka.send(TOPIC, Array.from({ length: due }, (_, index) => this.#quote(this.sent + index + 1)));
      this.sent += due;
      await sleep(20);
    }
  }

  #quote(number) {
    const symbol = SYMBOLS[number % SYMBOLS.length];
    const [bid, ask] = this.prices[number % this.prices.length];
    this.#ts = Math.max(this.#ts + 1, Date.now() * 1_000);
    this.bidSum += BigInt(Math.round(bid * 1e6));
    return { key: symbol, value: JSON.stringify({ symbol, bid, ask, bid_size: String(number), ask_size: "1", ts: this.#ts }) };
  }
}

/** Joins all symbols. Returns the newest number of each, and a list of the values that went back or came twice. */
async function follow(t, node) {
  const socket = new WebSocket(`${node.socket()}/websocket?vsn=2.0.0`);
  const seen = { newest: new Map(), problems: [] };
  socket.on("message", (text) => {
    const [, , topic, event, payload] = JSON.parse(text);
    const quote = event === "update" ? payload : payload.quote ?? payload.response?.quote;
    if (!quote) return;
    const number = Number(quote.bid_size);
    const before = seen.newest.get(topic) ?? 0;
    if (number < before || (number === before && event === "update")) seen.problems.push(`${topic}: ${event} ${number} after ${before}`);
    seen.newest.set(topic, number);
  });
  await once(socket, "open");
  for (const symbol of SYMBOLS) socket.send(JSON.stringify([symbol, symbol, `ticker:${symbol}`, "phx_join", {}]));
  const heartbeat = setInterval(() => socket.send(JSON.stringify([null, "0", "phoenix", "heartbeat", {}])), 10_000);
  t.after(() => {
    clearInterval(heartbeat);
    socket.terminate();
  });
  return seen;
}

export async function losesNothingInCrashes(t, kafka) {
  if (!process.env.TICKWIRE_DATA) return t.skip("TICKWIRE_DATA does not name the recorded data");
  await kafka.create(TOPIC, PARTITIONS);
  const clickhouse = await startClickHouse(t);
  await clickhouse.query(`CREATE TABLE quotes (symbol String, bid Decimal(18, 6), bid_size UInt64, publisher String, pseq UInt64)
    ENGINE = ReplacingMergeTree ORDER BY (publisher, pseq) SETTINGS non_replicated_deduplication_window = 1000`);
  const nodes = await startNodes(t, 3, (data) => `${tickLog(data)}
[[feed]]
${openConnection(kafka)}
topics = ["${TOPIC}"]
start = "oldest"
ack = "logged"

[[sink]]
kind = "http"
url = "${clickhouse.url}/?query=INSERT INTO quotes FORMAT JSONEachRow&insert_deduplication_token={batch}"`);
  const waitFor = (what, check) => eventually(check, { what, within: 120_000, detail: () => nodes.map(({ log }) => log.slice(-3_000)).join("\n") });
  await waitFor("all partitions are read", async () => (await partitionsRead(nodes)) === PARTITIONS);
  const victim = await busiestReader(nodes);
  const others = nodes.filter((node) => node !== victim);
  const clients = await Promise.all(others.map((node) => follow(t, node)));
  const producer = new Producer(kafka);
  t.after(() => producer.stop());
  producer.start();
  await producer.step();

  await victim.down("SIGKILL");
  const killedAt = performance.now();
  const killedAfter = producer.sent;
  await waitFor("all symbols have new quotes", () => SYMBOLS.every((symbol) => clients[0].newest.get(`ticker:${symbol}`) > killedAfter + RATE / 2));
  t.diagnostic(`all symbols had new quotes ${Math.round(performance.now() - killedAt)} ms after the node was killed`);
  await producer.step();
  await victim.up();
  await producer.step();

  await producer.stop();
  await kafka.kill();
  await kafka.up();
  producer.start();
  await producer.step();

  await clickhouse.kill();
  await producer.step();
  await clickhouse.up();
  await producer.step();
  await producer.stop();

  const { sent } = producer;
  const ends = await kafka.admin.fetchTopicOffsets(TOPIC);
  assert.equal(ends.reduce((sum, { high }) => sum + Number(high), 0), sent, "Kafka has each quote of the producer once");
  await waitFor("all offsets are committed", async () => (await kafka.committed(TOPIC, "tickwire")) === sent);
  await waitFor("the sinks have sent all", async () => (await Promise.all(nodes.map(describe))).every(({ sinks }) => sinks[0].lag_ticks === 0));
  const [table] = await clickhouse.query("SELECT count() AS rows, uniqExact(bid_size) AS quotes, toString(toUInt64(sum(bid) * 1000000)) AS bids FROM quotes FINAL");
  assert.deepEqual([Number(table.rows), Number(table.quotes), BigInt(table.bids)], [sent, sent, producer.bidSum]);
  for (const { newest, problems } of clients) {
    await waitFor("clients have the last quotes", () => SYMBOLS.every((symbol) => newest.get(`ticker:${symbol}`) > sent - SYMBOLS.length));
    assert.deepEqual(problems, []);
  }
  t.diagnostic(`${sent} quotes at ${RATE} per second`);
}
