// The tables of the examples in Go and Java equal the server's values through faults, and are not live when late.
import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { formCluster, tokenOf, until } from "../../../support/js/harness.mjs";
import { Hop } from "../../../support/js/hop.mjs";
import { startBalancer, startCluster } from "../cluster.mjs";
import { names } from "../table.mjs";
import { Examples } from "./programs.mjs";

const SYMBOLS = names(2000);
/** The other symbols keep their first quote, so no later one can repair their rows. */
const BUSY = SYMBOLS.slice(0, 1500);
const BATCHES = [0, 500, 1000, 1500].map((start) => SYMBOLS.slice(start, start + 500));
const REFUSED = {
  PRIVATE: { live: false, status: "unauthorized" },
  "S with blanks": { live: false, status: "unknown_symbol" },
};
const OF_QUOTE = ["bid", "ask", "ts", "last", "last_ts", "epoch", "seq"];
const OF_DAY = ["high", "volume"];
const NAMED = ["delta", "gamma"];

const tokenFor = (seconds) => tokenOf("ann", { allow: ["ticker:S*"], exp: Date.now() / 1000 + seconds });
const liveRows = ({ table }) => Object.values(table).filter(({ live }) => live).length;
const keyOf = (symbol, { bid, ask, ts }) => `${symbol} ${bid} ${ask} ${ts}`;

/** The fields that have a value. Protobuf's JSON has strings for large integers. */
function present(fields, from = {}) {
  const values = fields.map((field) => [field, from[field]?.toString()]);
  return Object.fromEntries(values.filter(([, value]) => value !== undefined));
}

class Market {
  published = new Set();
  #state = 1;
  #trades = 0;

  constructor(cluster) {
    this.cluster = cluster;
  }

  /** Publishes until `action` is done. */
  async during(action) {
    const done = action().then(() => true);
    do {
      // A node can die during this request.
      await this.publish(BUSY.filter(() => this.#draw(30) === 0)).catch(() => {});
    } while (!(await Promise.race([done, sleep(100)])));
  }

  /** Returns whether all records were accepted. */
  async publish(symbols) {
    const ts = Date.now() * 1000 + this.#draw(1000);
    // Prices often repeat, differ only in their zeros, or are absent. A named field can be kept, changed or cleared.
    const price = (least) => (least + this.#draw(3)).toFixed(this.#draw(3));
    const named = () => [undefined, price(0), null][this.#draw(3)];
    const quotes = symbols.map((symbol) => {
      return { symbol, ts, bid: price(10), ask: this.#draw(5) ? price(20) : undefined, delta: named(), gamma: named() };
    });
    const trades = symbols.filter(() => this.#draw(3) === 0).map((symbol) => {
      return { symbol, ts, trade: String(this.#trades++), last: price(15), last_size: "1" };
    });
    for (const quote of quotes) this.published.add(keyOf(quote.symbol, quote));

    const { accepted } = await this.cluster.call("/v1/quotes", [...quotes, ...trades]);
    return accepted === quotes.length + trades.length;
  }

  /** The table that the examples must print, according to the HTTP API. */
  async table() {
    const table = { ...REFUSED };
    for (const symbols of BATCHES) {
      const { quotes } = await this.cluster.call(`/v1/quotes?symbols=${symbols}`);
      for (const { symbol, status, stats: { day, fields } = {}, ...quote } of quotes) {
        table[symbol] = { live: true, status, ...present(OF_QUOTE, quote), ...present(OF_DAY, day) };
        if (Object.keys(fields ?? {}).length > 0) table[symbol].fields = fields;
      }
    }
    return table;
  }

  #draw(limit) {
    this.#state = (this.#state * 48_271) % 2_147_483_647;
    return this.#state % limit;
  }
}

test("the examples in Go and Java", async (t) => {
  const cluster = await startCluster(t, { set: { "market.fields": JSON.stringify(NAMED) } });
  const { nodes, caFile } = cluster;
  const market = new Market(cluster);
  for (const symbols of [["PRIVATE"], ...BATCHES]) {
    await until("the first quotes", () => market.publish(symbols), nodes);
  }
  const small = { port: nodes[0].grpc, caFile, token: tokenFor(3600), fields: ["bid"], symbols: ["S0", "S1"] };

  for (const [fault, settings, error] of [
    ["an unknown field", { fields: ["colour"] }, /InvalidArgument|INVALID_ARGUMENT/],
    ["an invalid token", { token: `${small.token}x` }, /Unauthenticated|UNAUTHENTICATED/],
  ]) {
    await t.test(`stop after ${fault}`, async (t) => {
      const examples = new Examples(t, { ...small, ...settings });
      await examples.until("the programs end", ({ code, errors }) => code === 1 && error.test(errors));
    });
  }

  // These programs have a line of their own. They wait for the end of its silence while the other tests run.
  const line = new Hop();
  let linePort = await line.relay(t, nodes[0].grpc, { bothWays: true });
  const lineBalancer = await startBalancer(() => linePort ?? cluster.entrance.grpc);
  const countLive = (_, program) => (program.liveTables += Math.sign(liveRows(program)));
  const remote = new Examples(t, { ...small, port: lineBalancer.address().port, onTable: countLive });

  await t.test("show no live row while responses arrive late", async () => {
    await remote.until("live rows", (program) => liveRows(program) === 2);
    line.fallBehind(8000);
    await remote.until("no live row", (program) => liveRows(program) === 0);

    line.mend();
    await remote.until("live rows again", (program) => liveRows(program) === 2);
    assert.deepEqual(remote.programs.map(({ errors }) => errors), ["", ""]);
  });

  await t.test("show no live row a few seconds after the connection is silently cut", async () => {
    line.silence();
    linePort = undefined;
    for (const program of remote.programs) program.liveTables = 0;
    await remote.until("no live row", (program) => liveRows(program) === 0);

    for (const { name, table, liveTables } of remote.programs) {
      assert.deepEqual(Object.keys(table).sort(), small.symbols);
      // A program prints at most one table a second, however busy the machine is. Two may have been on their way.
      assert.ok(liveTables <= 5 + 2, `${name} printed ${liveTables} tables with live rows`);
    }
  });

  await compareThroughFaults(t, cluster, market);

  await t.test("replace a silent connection", async () => {
    await remote.until("live rows", (program) => liveRows(program) === 2);
    for (const { errors } of remote.programs) assert.match(errors, /the server is silent/);
  });
});

async function compareThroughFaults(t, cluster, market) {
  const { nodes, caFile } = cluster;
  const balancer = await startBalancer(() => cluster.entrance.grpc);
  const connections = [];
  balancer.on("connection", (socket) => connections.push(socket));

  const neverPublished = [];
  const examples = new Examples(t, {
    port: balancer.address().port,
    caFile,
    token: tokenFor(3600),
    fields: [...OF_QUOTE, ...OF_DAY, ...NAMED],
    symbols: [...Object.keys(REFUSED), ...SYMBOLS],
    onTable(table, { name }) {
      for (const [symbol, row] of Object.entries(table)) {
        if (row.live && !market.published.has(keyOf(symbol, row))) neverPublished.push({ name, symbol, row });
      }
    },
  });

  const stop = (node, signal) => {
    cluster.entrance = nodes[(nodes.indexOf(node) + 1) % nodes.length];
    return node.down(signal);
  };
  const start = (node) => node.up().then(() => formCluster(nodes));
  const callsEnd = (error) => examples.until(`the calls end with ${error}`, ({ errors }) => error.test(errors));
  const phases = {
    "the start, with a refused and an invalid symbol": async () => {},
    "an expired token": async () => {
      // The next calls take the short token. They end with it, and the calls after them are refused.
      examples.setToken(tokenFor(6));
      for (const socket of connections) socket.destroy(new Error("closed by the test"));
      await callsEnd(/expired.*\n.*expired/);
      await examples.until("no live row", (program) => liveRows(program) === 0);
      examples.setToken(tokenFor(3600));
    },
    "a rolling restart": async () => {
      for (const node of nodes) await stop(node).then(() => start(node));
      await callsEnd(/drained/);
    },
    "the crash of their node": async () => {
      await stop(nodes[0], "SIGKILL");
      await callsEnd(/calling again/);
    },
    "its return, and the crash of an owner": () => start(nodes[0]).then(() => nodes[2].down("SIGKILL")),
  };

  for (const [phase, action] of Object.entries(phases)) {
    await t.test(`have the server's 2,000 rows after ${phase}`, async () => {
      examples.forgetErrors();
      await market.during(async () => {
        await action();
        await examples.until("all rows are live", (program) => liveRows(program) === SYMBOLS.length);
      });
      // These changes arrive within a call, so the programs must merge them.
      await until("further quotes", () => market.publish(BATCHES[0]), nodes);

      await until("equal tables", async () => {
        const expected = await market.table();
        assert.equal(Object.keys(expected).length, SYMBOLS.length + 2);
        for (const { name, table } of examples.programs) {
          for (const symbol of Object.keys({ ...expected, ...table })) {
            assert.deepEqual({ name, symbol, ...table[symbol] }, { name, symbol, ...expected[symbol] });
          }
        }
        return true;
      });
      assert.deepEqual(neverPublished.slice(0, 5), []);
    });
  }
}
