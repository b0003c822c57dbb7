// In each message, every live row without a mark is a state through which an independent model has passed.
// SEED chooses other records.
import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { fileWith, same } from "../../support/js/harness.mjs";
import { names } from "../watchlists/table.mjs";
import { FAULTS, list, post, startCluster } from "./cluster.mjs";

const SYMBOLS = names(12);
const FIELDS = [
  "bid",
  "ask",
  "last",
  "date",
  "open",
  "high",
  "low",
  "close",
  "volume",
  "previous_close",
  "previous_date",
  "change",
];
const DAY_MS = 86_400_000;
const FIRST_DAY = Date.parse("2024-03-01") / DAY_MS;
const dateOf = (day) => new Date((FIRST_DAY + day) * DAY_MS).toISOString().slice(0, 10);

/** Each second symbol is split 2:1 on one of the first days, and joined 1:2 some days later. */
const splitsOf = (index) =>
  index % 2
    ? []
    : [
        [1 + (index % 3), 2],
        [5 + (index % 5), 0.5],
      ];
const INSTRUMENTS = [
  "symbol,splits",
  ...SYMBOLS.map((symbol, index) => {
    return `${symbol},${splitsOf(index)
      .map(([day, ratio]) => `${dateOf(day)} ${ratio === 2 ? "2:1" : "1:2"}`)
      .join("; ")}`;
  }),
].join("\n");

let state = Number(process.env.SEED ?? 1);
const draw = (limit) => (state = (state * 48_271) % 2_147_483_647) % limit;
const keyOf = (row) =>
  FIELDS.map((field) => (row[field] == null || field.endsWith("date") ? row[field] : Number(row[field])) ?? "").join(
    " ",
  );

/** Keeps all records of a symbol, and computes its row from nothing else. */
class Model {
  quotes = [];
  trades = [];
  /** The last place of each state in the order of all states. */
  states = new Map();
  count = 0;

  constructor(symbol, index) {
    Object.assign(this, { symbol, splits: splitsOf(index) });
  }

  ratio(from, to) {
    return this.splits.filter(([day]) => from < day && day <= to).reduce((all, [, ratio]) => all * ratio, 1);
  }

  /** A record at this time. `kind` is 0 for a quote, 1 for a trade and 2 for a cancellation. */
  next(kind, day, ts) {
    const price = (800 + 4 * draw(50)) / this.ratio(0, day);
    const open = this.trades.filter((trade) => !trade.isFinal && trade.day >= day - 1);
    let record = { bid: price - 1, ask: price + 1, ts };
    if (kind === 2 && open.length) {
      const cancelled = open.at(draw(2) ? -1 : draw(open.length));
      this.trades.splice(this.trades.indexOf(cancelled), 1);
      record = { trade: cancelled.id, action: "cancel" };
    } else if (kind > 0) {
      const trade = { id: this.count + 1, day, price, size: 1 + draw(9), isFinal: this.trades.length === 0 };
      this.trades.push(trade);
      record = { trade: trade.id, last: price, last_size: trade.size, ts };
    } else {
      this.quotes.push({ day, price });
    }
    this.states.set(this.key(), ++this.count);
    return { symbol: this.symbol, ...record };
  }

  key() {
    const [quote, trade] = [this.quotes.at(-1), this.trades.at(-1)];
    const day = Math.max(quote?.day ?? 0, trade?.day ?? 0);
    const isTraded = trade?.day === day;
    const today = (isTraded ? this.trades : this.quotes).filter((it) => it.day === day);
    const prices = today.map((it) => it.price);

    const [quoted, traded] = [this.quotes, this.trades].map((all) => all.findLast((it) => it.day < day));
    const base = traded && (isTraded || !quoted || traded.day >= quoted.day) ? traded : quoted;
    const previous_close = base && base.price / this.ratio(base.day, day);
    return keyOf({
      bid: quote && quote.price - 1,
      ask: quote && quote.price + 1,
      last: trade?.price,
      date: dateOf(day),
      open: prices[0],
      high: Math.max(...prices),
      low: Math.min(...prices),
      close: prices.at(-1),
      volume: isTraded ? today.reduce((sum, it) => sum + it.size, 0) : null,
      previous_close,
      previous_date: base && dateOf(base.day),
      change: base && prices.at(-1) - previous_close,
    });
  }
}

test("rows agree with a model through quotes, trades, cancellations, splits, day rolls and faults", async (t) => {
  const nodes = await startCluster(t, `instruments = "${fileWith("instruments.csv", INSTRUMENTS)}"`);
  const models = SYMBOLS.map((symbol, index) => new Model(symbol, index));
  const wrong = [];
  const marked = [];
  let checked = 0;
  let day = -1;

  const lists = nodes.map((node) => {
    const watched = list(t, node, SYMBOLS, [...FIELDS, "gap"]);
    watched.events.push = () =>
      Object.entries(watched.rows()).forEach(([symbol, row]) => {
        if (row.gap) marked.push(`${symbol} at ${node.name}: ${keyOf(row)}`);
        if (row.status !== "ok" || row.gap) return;
        checked++;
        if (!models[SYMBOLS.indexOf(symbol)].states.has(keyOf(row)))
          wrong.push(`${symbol} at ${node.name}: ${keyOf(row)}`);
      });
    return watched;
  });

  async function playDay() {
    let ts = (FIRST_DAY + ++day) * DAY_MS * 1000;
    const publish = async (records) => assert.deepEqual((await post(nodes[draw(3)], records)).rejected, []);
    // A crash can lose the last trades, so none of them is cancelled afterwards.
    if (marked.isExpected) {
      models.forEach((model) => model.trades.forEach((trade) => (trade.isFinal = true)));
      await publish(models.flatMap((model) => [0, 1].map((kind) => model.next(kind, day, (ts += 1_000_000)))));
      models.forEach((model) => (model.trades.at(-1).isFinal = true));
    }
    for (let batch = 0; batch < 30; batch++) {
      // Some symbols have days with only quotes.
      const record = (index) =>
        models[index].next(
          (index + day) % 4 ? [0, 0, 1, 1, 1, 2][draw(6)] : 0,
          day,
          (ts += 1_000_000 * (1 + draw(90))),
        );
      await publish(Array.from({ length: 1 + draw(12) }, () => record(draw(models.length))));
      await sleep(draw(20));
    }
  }

  /** Waits until all rows are live and unmarked, and have the model's newest state. */
  async function settle() {
    const shown = ({ rows }) =>
      Object.entries(rows())
        .sort()
        .map(([symbol, row]) => `${symbol} ${keyOf(row)} ${row.gap} ${row.status}`);
    const expected = models
      .map((model) => [model.symbol, model])
      .sort()
      .map(([symbol, model]) => `${symbol} ${model.key()} null ok`)
      .sort();
    for (const watched of lists) await same("the newest rows", () => shown(watched).sort(), expected, nodes);
    assert.deepEqual(wrong.slice(0, 5), []);
  }

  await t.test("without a fault, no row has a mark", async () => {
    for (let count = 0; count < 4; count++) await playDay();
    await settle();
    await FAULTS["a drain"](nodes);
    for (let count = 0; count < 3; count++) await playDay();
    await settle();
    assert.deepEqual(marked.slice(0, 5), []);
  });

  for (const name of ["a crash", "a full restart"]) {
    await t.test(`after ${name}, the marks end with the next days`, async () => {
      await FAULTS[name](nodes);
      marked.isExpected = true;
      for (let count = 0; count < 2; count++) await playDay();
      marked.isExpected = false;
      await playDay();
      await settle();
    });
  }
  assert.ok(checked > 5_000, `only ${checked} rows were checked`);
});
