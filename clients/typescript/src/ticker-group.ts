/**
 * The symbols of one call of `tickers` that wants every update.
 *
 * Each symbol shares its topic with `ticker`. A watchlist stands in for a symbol whose ticker is denied, because it
 * can have a delayed price, and for the whole group once the socket runs out of topics.
 */

import { soon } from "./clock.js";
import type { Connection } from "./connection.js";
import { callEach, guarded, refusal, SESSION_LIMIT, SOCKET_FULL } from "./error.js";
import { SENDABLE, type ListTopic } from "./list.js";
import { CONNECTING, LIVE, updated, worse, type Live, type LiveState } from "./live.js";
import { toTable } from "./order.js";
import type { Table } from "./table.js";
import type { Quote } from "./wire.js";

/** The server does not state its limit. One more than the default finds it without thousands of refused joins. */
const JOINS_AT_ONCE = 1001;
const INVALID_SYMBOL = "unknown symbol";

type State = LiveState<Table<Quote>>;

export class TickerGroup {
  readonly live: Live<Table<Quote>> = { get: () => this.#get(), subscribe: (listener) => this.#subscribe(listener) };
  readonly #connection: Connection;
  readonly #tickers: ReadonlyMap<string, Live<Quote>>;
  readonly #list: ListTopic<Quote>;
  readonly #listChannel: Live<unknown>;
  readonly #subscribers = new Set<() => void>();
  readonly #rows = new Map<string, LiveState<Quote>>();
  /** The symbols that use the list until their tickers are joined. */
  readonly #denied = new Set<string>();
  /** Ends the subscriptions to the tickers, in their order. */
  readonly #stops: (() => void)[] = [];
  #stopList: (() => void) | undefined;
  /** Whether all symbols use the list. */
  #isListed: boolean;
  /** The state of the list from which all rows were last taken. */
  #listState: LiveState<unknown> | undefined;
  #state: State = CONNECTING;
  #isDue = false;
  #userCount: number;

  constructor(
    connection: Connection,
    list: ListTopic<Quote>,
    symbols: readonly string[],
    tickerOf: (symbol: string) => Live<Quote>,
  ) {
    this.#connection = connection;
    this.#list = list;
    this.#userCount = list.userCount;
    this.#listChannel = list.live(0);
    this.#tickers = new Map(symbols.map((name) => [name, SENDABLE.test(name) ? tickerOf(name) : invalid(name)]));
    this.#isListed = this.size >= connection.tooManyTopics;
  }

  get size(): number {
    return this.#tickers.size;
  }

  /** Frees the topics of the symbols. The group stays on the list until its last subscriber stops. */
  moveToList(): void {
    this.#isListed = true;
    this.#joinList();
    this.#leaveTickers();
  }

  /** Tells the subscribers that the values of the previous user are gone. The topics must have forgotten them. */
  withhold(): void {
    this.#forgetValues();
    this.#publish();
  }

  /** Ends all subscriptions, after the topics have closed. */
  close(): void {
    this.#publish();
    this.#subscribers.clear();
    this.#stop();
  }

  #forgetValues(): void {
    this.#userCount = this.#list.userCount;
    this.#rows.forEach((row, symbol) => this.#rows.set(symbol, { ...row, value: undefined }));
    this.#state = { ...this.#state, value: this.#state.value && toTable(this.#rows) };
    this.#listState = undefined;
  }

  #get(): State {
    // Another listener can read this group before it is told of the new user.
    if (this.#userCount !== this.#list.userCount) this.#forgetValues();
    const listState = this.#listChannel.get();
    if (this.#isListed && listState === this.#listState && !this.#list.fallbacks) return this.#state;
    this.#listState = this.#isListed ? listState : undefined;

    let worst: LiveState<unknown> = LIVE;
    let hasChanged = false;
    for (const [symbol, ticker] of this.#tickers) {
      const before = this.#rows.get(symbol) ?? CONNECTING;
      const row = this.#rowOf(symbol, ticker);
      const next = updated(before, isBehind(row, before) ? { ...row, value: before.value } : row);
      this.#rows.set(symbol, next);
      worst = worse(worst, next);
      hasChanged ||= next !== before;
    }

    if (hasChanged) this.#state = { ...worst, value: toTable(this.#rows) };
    return this.#state;
  }

  #rowOf(symbol: string, ticker: Live<Quote>): LiveState<Quote> {
    if (this.#isListed) return this.#list.rowOf(symbol);
    const own = ticker.get();
    if (!this.#needsList(symbol, own)) return own;
    const row = this.#list.rowOf(symbol);
    // The ticker explains a refusal better, but its last value can be older than the row's.
    return row.status === "refused" && isDenied(own) ? { ...own, value: undefined } : row;
  }

  #needsList(symbol: string, ticker: LiveState<Quote>): boolean {
    return isDenied(ticker) || (this.#denied.has(symbol) && ticker.status !== "live" && ticker.status !== "stale");
  }

  #subscribe(listener: (state: State) => void): () => void {
    let told: State | undefined;
    const tell = (): void => {
      if (told !== this.#get()) guarded(listener, (told = this.#state));
    };
    if (!this.#subscribers.size) this.#start();
    this.#subscribers.add(tell);
    tell();
    return () => {
      if (this.#subscribers.delete(tell) && !this.#subscribers.size) this.#stop();
    };
  }

  #start(): void {
    this.#denied.clear();
    this.#isListed = this.size >= this.#connection.tooManyTopics;
    if (this.#isListed) return this.#joinList();
    this.#joinTickers();
    this.#connection.groups.add(this);
  }

  #stop(): void {
    this.#leaveTickers();
    this.#leaveList();
  }

  /** Joins the next tickers, once the server has answered the last one before them. */
  #joinTickers(): void {
    const joined = this.#stops.length;
    if (this.#isListed || joined === this.size) return;
    const tickers = [...this.#tickers];
    if (tickers[joined - 1]?.[1].get().status === "connecting") return;
    for (const [symbol, ticker] of tickers.slice(joined, joined + JOINS_AT_ONCE)) {
      this.#stops.push(ticker.subscribe((state) => this.#tickerChanged(symbol, state)));
    }
  }

  #leaveTickers(): void {
    this.#connection.groups.delete(this);
    for (const stop of this.#stops.splice(0)) stop();
  }

  #tickerChanged(symbol: string, state: LiveState<Quote>): void {
    this.#schedule();
    if (this.#needsList(symbol, state) === this.#denied.has(symbol)) return;
    if (!this.#denied.delete(symbol)) this.#denied.add(symbol);
    if (this.#denied.size) this.#joinList();
    else this.#leaveList();
  }

  readonly #listedSymbols = (): string[] => [...(this.#isListed ? this.#tickers.keys() : this.#denied)];

  #joinList(): void {
    this.#stopList ??= this.#listChannel.subscribe(() => this.#schedule());
    this.#list.demands.add(this.#listedSymbols);
    this.#list.scheduleUpdate();
  }

  #leaveList(): void {
    this.#stopList?.();
    this.#stopList = undefined;
    if (this.#list.demands.delete(this.#listedSymbols)) this.#list.scheduleUpdate();
  }

  /** Each new state copies all rows, so changes that arrive together share one. */
  #schedule(): void {
    if (this.#isDue) return;
    this.#isDue = true;
    soon(() => {
      this.#isDue = false;
      if (this.#subscribers.size) this.#joinTickers();
      this.#publish();
    });
  }

  #publish(): void {
    callEach(this.#subscribers, (tell) => tell());
  }
}

/** Whether a row lacks the value shown before. A ticker that is not joined yet can be older than the list was. */
function isBehind({ status, value }: LiveState<Quote>, { value: shown }: LiveState<Quote>): boolean {
  if (!value || !shown) return shown !== undefined;
  return status !== "live" && status !== "stale" && (value.epoch !== shown.epoch || value.seq < shown.seq);
}

/** Whether the server has refused this topic to this user, rather than the symbol's name or the whole socket. */
function isDenied({ status, error }: LiveState<Quote>): boolean {
  if (status !== "refused" || !error || error.httpStatus) return false;
  return ![INVALID_SYMBOL, SESSION_LIMIT.code, SOCKET_FULL].includes(error.code);
}

/** Refuses a name without asking the server, which would close the socket for an oversized join. */
function invalid(symbol: string): Live<never> {
  const state = { value: undefined, status: "refused", error: refusal(symbol, INVALID_SYMBOL) } as const;
  return { get: () => state, subscribe: () => () => {} };
}
