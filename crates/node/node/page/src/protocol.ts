/**
 * Takes what the page shows from quotes, statistics, rankings and lists.
 *
 * A parser returns `null` for invalid data and ignores unknown fields, because the server can be newer than the page.
 */

import { isDecimal } from "./decimal";

/** The delayed copy of a symbol has this prefix on the server. The page shows it under the name of its original. */
export const COPY_PREFIX = "DELAYED.";

/** The state of the feed of a symbol. */
export type FeedState = "ok" | "stale" | "halted" | "closed";

/** The position of an update in the sequence of its symbol. Only compare epochs for equality. */
export interface Position {
  readonly epoch: string;
  readonly seq: number;
}

/** The prices of a symbol, with the digits of the publisher. Unknown prices are absent. */
export interface Quote {
  readonly bid?: string;
  readonly ask?: string;
  readonly last?: string;
  /** The publisher's time of the newest quote or trade, in seconds since 1970. */
  readonly time?: number;
}

export interface PriceRange {
  readonly open: string;
  readonly high: string;
  readonly low: string;
}

/** The newest trading day of a symbol. */
export interface Day extends PriceRange {
  readonly date: string;
  /** Whether the prices are those of trades, and not mid prices. */
  readonly isTraded: boolean;
  readonly last: string;
  readonly volume: string | undefined;
  readonly previousClose: string | undefined;
}

/** The trading hours of a symbol with a calendar. */
export interface Hours {
  readonly isOpen: boolean;
  /** When the market opens or closes next, in seconds since 1970. */
  readonly next: number | null;
  readonly zone: string | undefined;
}

/** The statistics of a symbol. A server that has just started may have none. */
export interface Stats {
  readonly day?: Day | undefined;
  /** The last 24 hours. */
  readonly rolling?: PriceRange | undefined;
  /** Whether quotes may be missing. */
  readonly gap?: boolean;
  readonly hours?: Hours | undefined;
}

/** What the operator's file says about a symbol. */
export interface Instrument {
  readonly name?: string | undefined;
  readonly exchange?: string | undefined;
  readonly currency?: string | undefined;
  readonly tickSize?: string | undefined;
  readonly expiry?: string | undefined;
  /** The dates of the splits. */
  readonly splits?: readonly string[];
}

/** Which prices of a symbol the user gets, and whether it trades. */
export interface Labels {
  /** The name of the delayed copy, if the user may read only that. */
  readonly copy?: string | undefined;
  /** In seconds. */
  readonly delay?: number | undefined;
  /** The reason of a halt, which can be empty. */
  readonly halt?: string | undefined;
}

/** An item of `GET /v1/quotes` or `GET /v1/symbols`. A symbol without a quote has no position. */
export interface Listing extends Labels {
  readonly symbol: string;
  readonly position: Position | null;
  readonly quote: Quote;
  readonly state: FeedState | null;
  /** The time since the owner of the symbol accepted the newest quote. */
  readonly ageMs: number | null;
  readonly simulated: boolean;
  readonly stats: Stats;
  readonly instrument: Instrument;
}

export interface ListingPage {
  readonly quotes: readonly Listing[];
  /** The place after which a list continues. */
  readonly next: string | null;
  /** Whether a search has more results. */
  readonly more: boolean;
}

export type Fields = Readonly<Record<string, unknown>>;

function fields(value: unknown): Fields | null {
  return typeof value === "object" && value !== null && !Array.isArray(value) ? (value as Fields) : null;
}

function text(value: unknown): string | undefined {
  return typeof value === "string" && value !== "" ? value : undefined;
}

function decimal(value: unknown): string | undefined {
  return typeof value === "string" && isDecimal(value) ? value : undefined;
}

/** The texts that the items of a list have in one field. */
function column(list: unknown, name: string): string[] {
  return Array.isArray(list) ? list.flatMap((item) => text(fields(item)?.[name]) ?? []) : [];
}

function parsePosition(from: Fields): Position | null {
  const { epoch, seq } = from;
  return typeof epoch === "string" && typeof seq === "number" ? { epoch, seq } : null;
}

export function parseQuote(from: Fields): Quote {
  const price = (name: "bid" | "ask" | "last"): Quote => {
    const value = decimal(from[name]);
    return value === undefined ? {} : { [name]: value };
  };
  const times = [from.ts, from.last_ts].filter((time) => typeof time === "number");
  return { ...price("bid"), ...price("ask"), ...price("last"), ...(times.length > 0 && { time: Math.max(...times) / 1e6 }) };
}

function parseFeedState(state: unknown): FeedState | null {
  return state === "ok" || state === "stale" || state === "halted" || state === "closed" ? state : null;
}

function parseRange(from: Fields | null): PriceRange | undefined {
  const [open, high, low] = [from?.open, from?.high, from?.low].map(decimal);
  return open && high && low ? { open, high, low } : undefined;
}

function parseDay(from: Fields | null): Day | undefined {
  const range = parseRange(from);
  const date = text(from?.date);
  const last = decimal(from?.last);
  if (!from || !range || !date || !last) return undefined;
  return { ...range, date, last, isTraded: from.price === "trade", volume: decimal(from.volume), previousClose: decimal(from.previous_close) };
}

function parseHours(from: Fields | null): Hours | undefined {
  if (typeof from?.open !== "boolean") return undefined;
  return { isOpen: from.open, next: typeof from.next === "number" ? from.next / 1e6 : null, zone: text(from.zone) };
}

export function parseStats(payload: unknown): Stats {
  const from = fields(payload);
  const day = fields(from?.day);
  const traded = fields(from?.traded);
  return {
    day: parseDay(day),
    // A symbol without quotes has only the figures of its trades.
    rolling: parseRange(from) ?? parseRange(traded),
    gap: [from, day, traded].some((part) => part?.gap === true),
    hours: parseHours(fields(from?.session)),
  };
}

/** The symbols of a `top` channel: from the largest rise to the largest fall, or the most active first. */
export function parseRanking(payload: unknown): string[] {
  const { up, down, symbols } = fields(payload) ?? {};
  return [...column(up ?? symbols, "symbol"), ...column(down, "symbol").reverse()];
}

function parseInstrument(value: unknown): Instrument {
  const { name, exchange, currency, tick_size, expiry, splits } = fields(value) ?? {};
  return {
    name: text(name),
    exchange: text(exchange),
    currency: text(currency),
    tickSize: decimal(tick_size),
    expiry: text(expiry),
    splits: column(splits, "date"),
  };
}

function parseListing(item: unknown): Listing | null {
  const from = fields(item);
  if (!from || typeof from.symbol !== "string") return null;
  const delay = typeof from.delay === "number" ? from.delay : undefined;
  // On a server without delays, the prefix has no meaning.
  const copy = delay && from.symbol.startsWith(COPY_PREFIX) ? from.symbol : undefined;
  const halt = fields(from.halt);
  return {
    symbol: copy?.slice(COPY_PREFIX.length) ?? from.symbol,
    copy,
    delay,
    halt: halt ? (text(halt.reason) ?? "") : undefined,
    position: parsePosition(from),
    quote: parseQuote(from),
    state: parseFeedState(from.status),
    ageMs: typeof from.age_us === "number" ? from.age_us / 1000 : null,
    simulated: from.source === "simulated",
    stats: parseStats(from.stats),
    instrument: parseInstrument(from.instrument),
  };
}

export function parseListingPage(body: unknown): ListingPage | null {
  const from = fields(body);
  if (!from || !Array.isArray(from.quotes)) return null;
  return {
    quotes: [from.quotes, from.unquoted].flat().map(parseListing).filter((listing) => listing !== null),
    next: typeof from.next === "string" ? from.next : null,
    more: from.more === true,
  };
}
