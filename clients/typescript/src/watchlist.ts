/** A table of symbols in one subscription, with only the fields that a screen shows. */

import { pick, QUOTE_FIELDS } from "./fields.js";
import type { Cells } from "./list.js";
import { CONNECTING, updated, type Live, type LiveState } from "./live.js";
import { table } from "./table.js";
import { parseRate, type RateOptions, type Tickwire } from "./tickwire.js";
import type { Quote } from "./wire.js";

/**
 * All fields that a row can have. Those from `date` to `market_open` describe the trading day.
 * Augment it with the fields that your server declares.
 */
export interface WatchlistRow {
  readonly bid?: string;
  readonly ask?: string;
  readonly bid_size?: string;
  readonly ask_size?: string;
  readonly last?: string;
  readonly last_size?: string;
  readonly last_ts?: number;
  readonly ts?: number;
  readonly crossed?: boolean;
  readonly source?: string;
  readonly epoch?: string;
  readonly seq?: number;
  readonly date?: string;
  readonly open?: string;
  readonly high?: string;
  readonly low?: string;
  /** The day's latest price. For a symbol without trades, this is the mid price. */
  readonly close?: string;
  readonly volume?: string;
  readonly previous_close?: string;
  /** The date of `previous_close`, unless the publisher has stated that price. */
  readonly previous_date?: string;
  readonly change?: string;
  readonly change_percent?: string;
  /** Whether one of the day's figures is uncertain. */
  readonly gap?: boolean;
  readonly market_open?: boolean;
  /** The reason while trading is halted. It can be empty. */
  readonly halt?: string;
  /** By how many seconds the row is delayed. A delayed row has this field even if the list does not name it. */
  readonly delay?: number;
}

/** The state of each row by its symbol. A row stays the same object until it changes. */
export interface Watchlist<Row> extends Live<Readonly<Record<string, LiveState<Row>>>> {
  add(symbols: readonly string[]): void;
  remove(symbols: readonly string[]): void;
  /** Replaces the symbols. Rows that stay are not interrupted. */
  set(symbols: readonly string[]): void;
}

const TICKER_FIELDS = [...QUOTE_FIELDS, "halt", "delay", "status"];

/** Creates a new list, which connects with its first subscriber. The default `maxRate` is 250 ms. */
export function watchlist<Field extends keyof WatchlistRow>(
  tw: Tickwire,
  symbols: readonly string[],
  fields: readonly Field[],
  options: RateOptions = {},
): Watchlist<Pick<WatchlistRow, Field | "delay">> {
  const rate = { maxRate: options.maxRate ?? "250ms" };
  const names = toNames(fields);
  const hasOnlyTickerFields = names.every((name) => TICKER_FIELDS.includes(name));
  const list = tw.list<Cells>(Symbol(), [
    names,
    (cells, before) => toRow(cells, names, before),
    hasOnlyTickerFields ? (symbol) => fromTicker(tw.ticker(symbol, rate), names) : undefined,
  ]);
  let wanted = toNames(symbols);
  const set = (symbols: readonly string[]): void => {
    const next = toNames(symbols);
    if (next.length === wanted.length && next.every((symbol, index) => symbol === wanted[index])) return;
    wanted = next;
    list.scheduleUpdate();
  };
  const remove = (symbols: readonly string[]): void => {
    const removed = new Set(toNames(symbols));
    set(wanted.filter((symbol) => !removed.has(symbol)));
  };
  const add = (symbols: readonly string[]): void => set([...wanted, ...toNames(symbols)]);
  return { ...table(list, parseRate(rate), () => wanted), add, remove, set } as Watchlist<Pick<WatchlistRow, Field | "delay">>;
}

/** Programs without types also pass a single string, or numbers. */
function toNames(names: Iterable<unknown>): string[] {
  return typeof names === "string" ? [names] : [...new Set(Array.from(names, String))];
}

/** A symbol without a quote has no value, unless its trading day has one of the fields, or the list must tell whether it is halted. */
function toRow(cells: Cells, fields: readonly string[], before: Cells | undefined): Cells | undefined {
  const row = pick(cells, fields);
  if (!cells.epoch && cells.halt === undefined && Object.keys(row).length === 0) return;
  if (cells.delay) row.delay = cells.delay;
  return before && row.delay === before.delay && fields.every((field) => row[field] === before[field]) ? before : row;
}

function fromTicker(ticker: Live<Quote>, fields: readonly string[]): Live<Cells> {
  let state: LiveState<Cells> = CONNECTING;
  const get = (): typeof state => {
    const quote = ticker.get();
    const value = toRow({ ...quote.value, halt: quote.value?.halt?.reason }, fields, state.value);
    return (state = updated(state, { ...quote, value }));
  };
  return { get, subscribe: (listener) => ticker.subscribe(() => listener(get())) };
}
