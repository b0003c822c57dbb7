// The tables of both packages equal the server's values through edits, tokens and faults. SEED chooses other edits, prices and nodes.
//
// While prices flow, every live row must be a published quote, and no older than at the last pause. In each pause, all fields must equal the server's.
import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { formCluster, tokenOf, until } from "../../support/js/harness.mjs";
import { client, load, python } from "../packages/project.mjs";
import { startCluster } from "./cluster.mjs";
import { names } from "./table.mjs";

const SEED = Number(process.env.SEED ?? 1);
const SYMBOLS = names(40);
const OF_QUOTE = ["bid", "ask", "ts", "last", "last_ts", "epoch", "seq"];
const OF_DAY = ["high", "volume"];
const FIELDS = [...OF_QUOTE, ...OF_DAY];

const [{ watchlist }, { WebSocket }] = await Promise.all([load("@tickwire/client/watchlist"), load("ws")]);
const pick = (fields, from) => Object.fromEntries(fields.map((field) => [field, from?.[field] ?? null]));
const keyOf = (symbol, { bid, ask, ts }) => `${symbol} ${bid} ${ask ?? null} ${ts}`;

/** Returns a function that draws a whole number below its argument. */
function seeded(state) {
  return (limit) => (state = (state * 48_271) % 2_147_483_647) % limit;
}

/** A reader has `take()`, which returns its new tables, and `obey(command, argument)`. */
function startReaders(t, { url, ca, caFile }, settings) {
  class Transport extends WebSocket {
    constructor(address, protocols) {
      super(address, protocols, { ca });
    }
  }
  const tw = client(t, url, { token: settings.token, transport: Transport });
  const list = watchlist(tw, settings.symbols, settings.fields, settings);
  const tables = [];
  list.subscribe(({ value = {} }) => tables.push(value));
  const commands = { add: (symbols) => list.add(symbols), remove: (symbols) => list.remove(symbols), token: (token) => tw.setToken(token) };
  const program = python(t, new URL("reader.py", import.meta.url).pathname, JSON.stringify({ ...settings, url, ca: caFile }));
  return [
    { name: "TypeScript", take: () => tables.splice(0), obey: (command, argument) => commands[command]?.(argument) },
    {
      name: "Python",
      take: () => assert.doesNotMatch(program.errors, /Traceback/) ?? program.lines.splice(0).map((line) => JSON.parse(line)),
      obey: (...command) => program.stdin.write(`${JSON.stringify(command)}\n`),
    },
  ];
}

class World {
  listed = new Set(SYMBOLS.slice(0, 20));
  allowed = SYMBOLS;
  choose = seeded(SEED);
  liveRows = 0;
  #published = new Set();
  #floors = {};
  #faults = [];
  #step = 0;

  constructor(t, cluster) {
    this.cluster = cluster;
    this.readers = startReaders(t, cluster, { token: tokenOf("ann"), symbols: [...this.listed], fields: FIELDS, maxRate: "100ms" });
  }

  tell(command, argument) {
    for (const reader of this.readers) reader.obey(command, argument);
  }

  /** Publishes and edits until `action` is done. */
  async during(action) {
    const draw = seeded(1 + this.choose(1e9));
    const some = (share) => SYMBOLS.filter(() => draw(share) === 0);
    await until("a quote of each symbol", () => this.#publish(SYMBOLS, draw));
    const done = Promise.all([action(), sleep(1000)]);
    do {
      // A node can die during this request.
      await this.#publish(some(4), draw).catch(() => {});
      const [command, edit] = draw(2) ? ["add", "add"] : ["remove", "delete"];
      const symbols = some(40);
      this.tell(command, symbols);
      for (const symbol of symbols) this.listed[edit](symbol);
    } while (!(await Promise.race([done, sleep(50)])));
  }

  async compare() {
    const expected = await until("equal tables", async () => {
      const rows = Object.fromEntries(await Promise.all([...this.listed].map(async (symbol) => [symbol, await this.#rowOf(symbol)])));
      this.#checkNewTables();
      for (const { name, table } of this.readers) {
        const shown = Object.entries(table).map(([symbol, { status, value }]) => [symbol, { status, ...pick(FIELDS, value) }]);
        assert.deepEqual({ [name]: Object.fromEntries(shown) }, { [name]: rows });
      }
      return rows;
    });
    assert.deepEqual(this.#faults.slice(0, 5), []);
    for (const [symbol, { ts }] of Object.entries(expected)) this.#floors[symbol] = ts;
  }

  async #rowOf(symbol) {
    if (!this.allowed.includes(symbol)) return { status: "refused", ...pick(FIELDS) };
    const [quote, { day }] = await Promise.all([`/v1/quotes/${symbol}`, `/v1/topics/stats:${symbol}`].map((path) => this.cluster.call(path)));
    return { status: quote.status === "ok" ? "live" : quote.status, ...pick(OF_QUOTE, quote), ...pick(OF_DAY, day) };
  }

  #checkNewTables() {
    for (const reader of this.readers) {
      const tables = reader.take();
      reader.table = tables.at(-1) ?? reader.table;
      for (const [symbol, { value }] of tables.flatMap(Object.entries).filter(([, { status }]) => status === "live")) {
        this.liveRows += 1;
        if (!this.#published.has(keyOf(symbol, value)) || value.ts < this.#floors[symbol]) this.#faults.push({ reader: reader.name, symbol, value });
      }
    }
  }

  async #publish(symbols, draw) {
    const ts = Date.now() * 1000 + draw(1000);
    const trade = String(this.#step++);
    // Prices often repeat, differ only in their zeros, or are absent.
    const quotes = symbols.map((symbol) => ({ symbol, ts, bid: (10 + draw(3)).toFixed(draw(3)), ask: draw(5) ? `${20 + draw(3)}` : undefined }));
    for (const quote of quotes) this.#published.add(keyOf(quote.symbol, quote));
    const records = [...quotes, ...symbols.filter(() => draw(3) === 0).map((symbol) => ({ symbol, ts, trade, last: `15.${draw(100)}`, last_size: "1" }))];
    return (await this.cluster.call("/v1/quotes", records)).accepted === records.length;
  }
}

test(`each live row equals the server's values (seed ${SEED})`, async (t) => {
  const cluster = await startCluster(t);
  const { nodes, line } = cluster;
  const world = new World(t, cluster);
  const otherThan = (node) => nodes.filter((other) => other !== node)[world.choose(2)];
  const stop = (node, signal) => {
    cluster.entrance = otherThan(node);
    return node.down(signal);
  };
  const start = (node) => node.up().then(() => formCluster(nodes));
  const newToken = () => {
    world.allowed = SYMBOLS.filter(() => world.choose(4) > 0);
    world.tell("token", tokenOf("ann", { allow: world.allowed.map((symbol) => `ticker:${symbol}`) }));
  };
  const owner = otherThan(cluster.entrance);
  const phases = {
    "added and removed symbols": () => {},
    "a slow reader": async () => {
      line.fallBehind(4000);
      world.tell("block", 2);
      await sleep(5000);
      line.mend();
    },
    "a new token": newToken,
    "the crash of an owner": () => owner.down("SIGKILL"),
    "its return": () => start(owner),
    "the crash of the readers' node": () => stop(nodes[0], "SIGKILL").then(() => start(nodes[0])),
    "another token": newToken,
    "a rolling restart": async () => {
      for (const node of nodes) await stop(node).then(() => start(node));
    },
  };
  for (const [name, action] of Object.entries(phases)) {
    await t.test(name, async () => {
      const before = world.liveRows;
      await world.during(action);
      await world.compare();
      assert.ok(world.liveRows > before, "no row was live");
    });
  }
  t.diagnostic(`${world.liveRows} live rows were checked`);
});
