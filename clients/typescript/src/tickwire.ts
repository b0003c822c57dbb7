/** The client. Equal arguments give the same `Live`, and nothing connects before the first subscriber. */

import type { Socket } from "phoenix";
import { Connection, type Transport } from "./connection.js";
import { TickwireError } from "./error.js";
import { Http, type Query } from "./http.js";
import { Token, type TokenSource } from "./token.js";
import { WeakCache } from "./cache.js";
import type { Live, LiveState } from "./live.js";
import type { Topic } from "./topic.js";
import { BookTopic, ViewTopic } from "./views.js";
import { TickerTopic, type TickerLive } from "./ticker.js";
import { BarsTopic, readBars, type BarsLive } from "./bars.js";
import { TradesTopic, type TradesLive } from "./trades.js";
import { LIST_RATE_MIN_MS, ListTopic, type RowFormat } from "./list.js";
import { TickerGroup } from "./ticker-group.js";
import { table } from "./table.js";
import { QUOTE_FIELDS, toQuote } from "./fields.js";
import type { Bar, Book, Interval, Listing, Price, Quote, Stats } from "./wire.js";

export interface TickwireOptions {
  /** A function is called before its token expires. It returns `null` or `undefined` if nobody is logged in. */
  readonly token?: TokenSource | undefined;
  /** The class of WebSockets, instead of the runtime's own. */
  readonly transport?: Transport | undefined;
  /** The `path` of the server's `[[socket]]`. The default is `/socket`. */
  readonly socketPath?: string | undefined;
  /** Every read gives the delayed copy of its symbol or ranking if the user may only see that. The state then has `copy` and `delay`. */
  readonly allowDelayed?: boolean | undefined;
}

export interface RateOptions {
  /** The shortest time between two messages, such as `"250ms"` or `"1s"`. A topic has the fastest rate of its subscribers. */
  readonly maxRate?: string | undefined;
}

export interface BarOptions {
  /** The default is the mid price, or trades if the symbol has only these. */
  readonly price?: Price | undefined;
}

export interface BookOptions extends RateOptions {
  readonly depth?: 5 | 10 | 20 | 50 | 100 | undefined;
  /** Groups the prices in steps, such as `"0.5"`. */
  readonly step?: string | undefined;
}

export interface HistoryOptions extends BarOptions {
  /** A time, a trading day such as `"2026-01-02"`, or the `start` of a bar. */
  readonly from?: Date | string | number | undefined;
  readonly to?: Date | string | number | undefined;
  /** The default is all bars since `from`, or else the newest 100. */
  readonly limit?: number | undefined;
  readonly adjusted?: boolean | undefined;
  /** Accepts an answer that lacks the bars of absent nodes. */
  readonly partial?: boolean | undefined;
}

const UNITS_MS = { ms: 1, s: 1000, m: 60_000 };

export function parseRate({ maxRate = "0s" }: RateOptions): number {
  const [, number, unit] = /^(\d+(?:\.\d+)?) ?(ms|s|m)$/.exec(maxRate) ?? [];
  const rateMs = Math.round(Number(number) * UNITS_MS[unit as keyof typeof UNITS_MS]);
  if (rateMs <= UNITS_MS.m) return rateMs;
  throw new RangeError(`The option maxRate is invalid: ${maxRate}. Expected a time from "0ms" to "1m".`);
}

export class Tickwire {
  readonly #connection: Connection;
  readonly #topics = new WeakCache();
  readonly #groups = new WeakCache();
  readonly #lives = new WeakCache();

  /** `address` is that of the HTTP API, or a path such as `"/"` on the host of the page. */
  constructor(address: string, { token, transport, socketPath = "/socket", allowDelayed }: TickwireOptions = {}) {
    this.#connection = new Connection(new Http(address, new Token(token), allowDelayed), socketPath, transport);
  }

  /**
   * Vue wraps only objects without a tag in proxies, through which private fields cannot be read.
   * @internal
   */
  get [Symbol.toStringTag](): string {
    return "Tickwire";
  }

  ticker(symbol: string, options: RateOptions = {}): TickerLive {
    return this.#live(`ticker:${symbol}`, options, (name) => new TickerTopic(this.#connection, name));
  }

  /**
   * The state of each symbol by its name. The status is the worst of theirs. Without a rate, the symbols share their
   * topics with `ticker`, as far as the socket's limit and the permissions allow. Calls with a rate use a watchlist.
   */
  tickers(symbols: readonly string[], options: RateOptions = {}): Live<Readonly<Record<string, LiveState<Quote>>>> {
    const rateMs = parseRate(options);
    const names = symbols.map(String);
    const tickerOf = (symbol: string): TickerLive => this.ticker(symbol, options);
    const list = this.list<Quote>(`tickers ${rateMs}`, [[...QUOTE_FIELDS, "halt"], toQuote, tickerOf]);
    const key = JSON.stringify([names, rateMs]);
    const isList = rateMs >= LIST_RATE_MIN_MS || names.length === 0;
    if (isList) return this.#lives.get(key, () => table(list, rateMs, () => names));
    return this.#groups.get(key, () => new TickerGroup(this.#connection, list, names, tickerOf)).live;
  }

  /** @internal */
  list<R>(key: string | symbol, format: RowFormat<R>): ListTopic<R> {
    return this.#topics.get(key, () => new ListTopic(this.#connection, format));
  }

  trades(symbol: string, options: RateOptions = {}): TradesLive {
    return this.#live(`trades:${symbol}`, options, (name) => new TradesTopic(this.#connection, name, this.#statusOf(symbol)));
  }

  bars(symbol: string, interval: Interval, { price }: BarOptions = {}): BarsLive {
    return this.#live(`bars:${symbol}:${interval}${price ? `:${price}` : ""}`, {}, (name) => new BarsTopic(this.#connection, name, this.#statusOf(symbol)));
  }

  stats(symbol: string): Live<Stats> {
    return this.#live(`stats:${symbol}`, {}, (name) => new ViewTopic<Stats>(this.#connection, name, "stats", this.#statusOf(symbol)));
  }

  book(symbol: string, options: BookOptions = {}): Live<Book> {
    // With the depth in the name, the client does not appear among the members of a room `book:SYMBOL`.
    return this.#live(
      `book:${symbol}@${options.depth ?? 20}${options.step ? `@${options.step}` : ""}`,
      options,
      (name) => new BookTopic(this.#connection, name, "book"),
    );
  }

  /** Any other topic whose reply and whose `event` have the whole value, such as `top:movers` with `movers`. */
  follow<T>(topic: string, event: string): Live<T> {
    return this.#live(topic, {}, (name) => new ViewTopic<T>(this.#connection, name, event));
  }

  /** The symbols whose names or instruments match best. */
  async search(query: string, limit = 20): Promise<Listing[]> {
    const { quotes, unquoted = [] } = await this.request<{ quotes: Listing[]; unquoted?: Listing[] }>("/v1/symbols", { query, limit });
    return [...quotes, ...unquoted];
  }

  /** Past bars, oldest first. */
  async history(symbol: string, interval: Interval, { from, to, limit, price, adjusted, partial }: HistoryOptions = {}): Promise<Bar[]> {
    const format = (time: HistoryOptions["from"]): Query[string] => (time instanceof Date ? time.toISOString() : time);
    const query = { ...this.#connection.http.version, interval, price, adjusted, from: format(from), to: format(to) };
    const { bars, missing } = await readBars(this.#connection.http, symbol, query, limit ?? (from === undefined ? 100 : Infinity));
    if (missing.length === 0 || partial) return bars;
    throw new TickwireError("nodes_missing", `The bars of ${symbol} from ${missing.join(", ")} are missing. Set the option partial to get the rest.`);
  }

  /** Reads any path of the HTTP API with the token. */
  request<T>(path: string, query: Query = {}, signal?: AbortSignal): Promise<T> {
    return this.#connection.http.get(path, { ...this.#connection.http.version, ...query }, signal);
  }

  /** The socket of phoenix.js, for rooms and states. It connects, and stays open until `close`. */
  get socket(): Socket {
    return this.#connection.pin();
  }

  /**
   * Replaces the option `token` after a login, a logout (`null`) or a change of permissions. A function is called anew, even if it is the same one.
   * Subscriptions have no value until the server has admitted the new user to them.
   */
  setToken(token: TokenSource): void {
    this.#connection.http.token = new Token(token);
    this.reconnect();
    for (const topic of this.#topics.values<Topic<unknown>>()) topic.withhold();
    for (const group of this.#groups.values<TickerGroup>()) group.withhold();
  }

  /** Opens a new socket and keeps the subscriptions. After `session_limit`, call it when the user asks, because it can end their other session. */
  reconnect(): void {
    this.#connection.isOverLimit = false;
    this.#connection.reconnect();
  }

  /** Ends all subscriptions, closes the socket, and forgets all values and the token that a function has returned. */
  close(): void {
    this.#connection.close();
    this.setToken(this.#connection.http.token.source);
    for (const topic of this.#topics.values<Topic<unknown>>()) topic.close();
    for (const group of this.#groups.values<TickerGroup>()) group.close();
  }

  /** Only the ticker says whether the prices of a symbol arrive. Its later subscribers begin with its value, so it must not be much slower. */
  #statusOf(symbol: string): Live<unknown> {
    return this.ticker(symbol, { maxRate: "1s" });
  }

  #live<L extends object>(name: string, options: RateOptions, create: (name: string) => { live(rateMs: number): L }): L {
    const rateMs = parseRate(options);
    return this.#lives.get(`${rateMs} ${name}`, () => this.#topics.get(name, () => create(name)).live(rateMs));
  }
}
