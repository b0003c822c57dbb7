/** One watchlist on the server, with the symbols of all tables that share it. */

import { backoffMs } from "./backoff.js";
import { soon } from "./clock.js";
import type { Connection } from "./connection.js";
import { noQuote, refusal, type TickwireError } from "./error.js";
import { CONNECTING, LIVE, type Live, type LiveState, type Status } from "./live.js";
import { LATE, Topic, type Refusal } from "./topic.js";

export type Cells = Record<string, unknown>;

export type RowFormat<R> = readonly [
  fields: readonly string[],
  toValue: (cells: Cells, before: R | undefined) => R | undefined,
  /** Builds a row from the symbol's ticker. Only for fields that a ticker has. */
  fallback: ((symbol: string) => Live<R>) | undefined,
];

interface Message {
  readonly fields: readonly string[];
  readonly state?: string;
  readonly removed?: readonly number[];
  readonly whole?: readonly [number: number, symbol: string, ...values: unknown[]][];
  readonly changed?: readonly [number: number, ...values: unknown[]][];
}

/** The fastest rate at which the server sends a list. */
export const LIST_RATE_MIN_MS = 20;
const ROWS_MAX = 5000;
/** With its envelope, an edit fits into the smallest `max_frame` of 1 KiB. */
const PART_BYTES_MAX = 900;
/** No other name is a symbol, and it could make the server refuse all names of an edit. */
export const SENDABLE = /^[!-~]{1,256}$/;

let listCount = 0;

export class ListTopic<R> extends Topic<never> {
  protected override readonly replyField = "fields";
  protected readonly events = ["rows", "status"];
  /** Each subscriber's function that returns its symbols. */
  readonly demands = new Set<() => readonly string[]>();
  /** Counts the changes of the user, after which tables forget their values. */
  userCount = 0;
  /** The subscriptions that replace the watchlist, while the server refuses it. */
  fallbacks: Map<string, [live: Live<R>, stop: () => void]> | undefined;
  readonly #format: RowFormat<R>;
  /** The next four belong to the current join. */
  readonly #rows = new Map<string, LiveState<R>>();
  /** The edit that has added each symbol. */
  readonly #sent = new Map<string, readonly string[]>();
  #cells: Cells[] = [];
  #fields: readonly string[] = [];
  /** The server has paused the list, or is catching up. */
  #isStale = false;
  #isDue = false;
  #failures = 0;
  #retryTimer: ReturnType<typeof setTimeout> | undefined;

  constructor(connection: Connection, format: RowFormat<R>) {
    super(connection, `$watchlist:${++listCount}`);
    this.#format = format;
  }

  /** A row is no better than its channel, but a refused one keeps its reason. */
  rowOf(symbol: string): LiveState<R> {
    if (this.fallbacks) return this.fallbacks.get(symbol)?.[0].get() ?? CONNECTING;
    const row = this.#rows.get(symbol) ?? CONNECTING;
    return this.state.status === "live" || row.status === "refused" ? row : { ...this.state, value: row.value };
  }

  /** Follows a change of the demands. Changes that arrive together share one update. */
  readonly scheduleUpdate = (): void => {
    if (!this.#isDue) soon(() => this.#update());
    this.#isDue = true;
  };

  override withhold(): void {
    this.userCount++;
    this.#clear();
    super.withhold();
  }

  protected override params(): object {
    // Only a symbol without a quote has no epoch. The server ignores repeated fields.
    return { fields: [...this.#format[0], "status", "epoch"], max_rate: "0s" };
  }

  protected override reset(): void {
    this.demands.clear();
    this.#clear();
  }

  protected override freshness(): [Status, TickwireError?] {
    return this.#isStale ? ["stale", LATE] : ["live"];
  }

  /** A channel rule can take the topics of watchlists. Each new socket tries the watchlist again. */
  protected override onRefusal(code: string): void {
    if (code !== "invalid_params" && this.#format[2]) this.fallbacks ??= new Map();
    this.scheduleUpdate();
  }

  protected receive(event: string, { fields, state, removed = [], whole = [], changed = [] }: Message): void {
    if (event !== "rows") this.#isStale = state === "stale";
    if (event === "reply") {
      this.#clear();
      this.#fields = fields;
      return this.#update();
    }
    for (const number of removed) this.#rows.delete(this.#cells[number]!.symbol as string);
    for (const [number, symbol, ...values] of whole) this.#apply((this.#cells[number] = { symbol }), values);
    for (const [number, ...values] of changed) this.#apply(this.#cells[number]!, values);
    this.state = { ...this.state };
  }

  #apply(cells: Cells, values: readonly unknown[]): void {
    values.forEach((value, index) => {
      const field = this.#fields[index]!;
      if (typeof value !== "number" || !(field in cells)) cells[field] = value;
      else if (value) (cells[field] as number) += value;
    });
    const { symbol, status, epoch } = cells as { symbol: string; status: string; epoch: unknown };
    const value = this.#format[1](cells, this.#rows.get(symbol)?.value);
    if (status === "ok") this.#rows.set(symbol, { ...LIVE, value });
    else if (status === "stale") this.#rows.set(symbol, { value, status, error: epoch ? undefined : noQuote(symbol) });
    // The codes are those of a ticker, which has a space in `unknown symbol` and `unmatched topic`.
    else this.#refuse(symbol, status.replace(/^(unknown|unmatched)_/, "$1 "));
  }

  #refuse(symbol: string, code: string, detail?: string): void {
    this.#rows.set(symbol, { value: undefined, status: code === "busy" ? "offline" : "refused", error: refusal(symbol, code, detail) });
  }

  #clear(): void {
    clearTimeout(this.#retryTimer);
    this.fallbacks?.forEach(([, stop]) => stop());
    this.fallbacks = undefined;
    this.#rows.clear();
    this.#sent.clear();
    this.#cells = [];
  }

  #update(): void {
    const wanted = new Set([...this.demands].flatMap((symbols) => symbols()));
    if (this.fallbacks) this.#updateFallbacks(wanted, this.fallbacks);
    else if (this.joinedChannel()) this.#updateServer(wanted);
    this.#isDue = false;
    this.state = { ...this.state };
    this.publish();
  }

  #updateFallbacks(wanted: ReadonlySet<string>, fallbacks: NonNullable<typeof this.fallbacks>): void {
    for (const [symbol, [, stop]] of fallbacks) if (!wanted.has(symbol) && fallbacks.delete(symbol)) stop();
    for (const symbol of wanted) {
      if (fallbacks.has(symbol)) continue;
      const live = this.#format[2]!(symbol);
      fallbacks.set(symbol, [live, live.subscribe(this.scheduleUpdate)]);
    }
  }

  #updateServer(wanted: ReadonlySet<string>): void {
    for (const [symbol] of this.#rows) if (!wanted.has(symbol)) this.#rows.delete(symbol);
    for (const symbol of wanted) if (!SENDABLE.test(symbol)) this.#refuse(symbol, "unknown symbol");
    this.#edit("remove", [...this.#sent.keys()].filter((symbol) => !wanted.has(symbol)));
    const added = [...wanted].filter((symbol) => SENDABLE.test(symbol) && !this.#sent.has(symbol));
    // The server refuses an edit as a whole, so the symbols that fit do not share one with the others.
    this.#edit("add", added.splice(0, ROWS_MAX - this.#sent.size));
    this.#edit("add", added);
  }

  #edit(event: "add" | "remove", unsent: string[]): void {
    const failures = this.#failures;
    while (unsent.length > 0) {
      let bytes = 0;
      const end = unsent.findIndex((symbol) => (bytes += JSON.stringify(symbol).length + 1) > PART_BYTES_MAX);
      const symbols = unsent.splice(0, end < 0 ? Infinity : end);
      for (const symbol of symbols) {
        if (event === "add") this.#sent.set(symbol, symbols);
        else this.#sent.delete(symbol);
      }
      const push = this.joinedChannel()!.push(event, { symbols });
      push.receive("ok", () => (this.#failures = 0)).receive("error", (error: Refusal) => this.#retryLater(symbols, error, failures + 1));
      // An edit without a reply must not keep Node.js running after `close`.
      (push as { timeoutTimer?: { unref?(): void } }).timeoutTimer?.unref?.();
    }
  }

  /** The socket adds symbols too quickly, or its lists are full. */
  #retryLater(symbols: readonly string[], { reason = "refused", message }: Refusal, failures: number): void {
    for (const symbol of symbols) if (this.#sent.get(symbol) === symbols && this.#sent.delete(symbol)) this.#refuse(symbol, reason, message);
    this.#failures = failures;
    clearTimeout(this.#retryTimer);
    this.#retryTimer = setTimeout(this.scheduleUpdate, backoffMs(failures));
    this.state = { ...this.state };
    this.publish();
  }
}
