/**
 * Parses the payloads of `ticker` channels and of the lists of quotes.
 *
 * A parser returns `null` for invalid data and ignores unknown fields, because the server can be newer than the page.
 */

import { isDecimal } from "./decimal";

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
}

export interface Update {
  readonly position: Position;
  readonly quote: Quote;
  /** The number of published updates that this one represents, including itself. */
  readonly n: number;
}

/** The reply to a join, or the event that replaces it when the epoch changes. */
export interface Snapshot {
  readonly position: Position | null;
  readonly quote: Quote | null;
  readonly recovered: boolean;
  readonly missed: readonly Update[];
  /** The time since the newest quote was accepted. Older servers do not send it. */
  readonly ageMs?: number;
  readonly state: FeedState | null;
}

/** The last 24 hours of a symbol. */
export interface Day {
  readonly open: string;
  readonly high: string;
  readonly low: string;
  /** Whether quotes of this time may be missing. */
  readonly gap: boolean;
}

/** An item of `GET /v1/quotes`. */
export interface Listing {
  readonly symbol: string;
  readonly position: Position | null;
  readonly quote: Quote;
  readonly state: FeedState | null;
  /** The time since the owner of the symbol accepted the newest quote. */
  readonly ageMs: number | null;
  readonly simulated: boolean;
  /** `null` if the server has no statistics, because it is older than this page or has just started. */
  readonly day: Day | null;
}

export interface ListingPage {
  readonly quotes: readonly Listing[];
  /** The place after which a list continues. */
  readonly next: string | null;
  /** Whether a search has more results. */
  readonly more: boolean;
}

type Fields = Readonly<Record<string, unknown>>;

function fields(value: unknown): Fields | null {
  return typeof value === "object" && value !== null && !Array.isArray(value) ? (value as Fields) : null;
}

function parsePosition(from: Fields): Position | null {
  const { epoch, seq } = from;
  return typeof epoch === "string" && typeof seq === "number" ? { epoch, seq } : null;
}

function parseQuote(from: Fields): Quote {
  const price = (name: "bid" | "ask" | "last"): Quote => {
    const value = from[name];
    return typeof value === "string" && isDecimal(value) ? { [name]: value } : {};
  };
  return { ...price("bid"), ...price("ask"), ...price("last") };
}

/** Parses a state, which is a string in a list, or part of `{state, since_us}` in an event. */
export function parseFeedState(value: unknown): FeedState | null {
  const state = fields(value)?.state ?? value;
  return state === "ok" || state === "stale" || state === "halted" || state === "closed" ? state : null;
}

export function parseUpdate(payload: unknown): Update | null {
  const from = fields(payload);
  const position = from && parsePosition(from);
  if (!from || !position) return null;
  return { position, quote: parseQuote(from), n: typeof from.n === "number" ? from.n : 1 };
}

export function parseSnapshot(payload: unknown): Snapshot | null {
  const from = fields(payload);
  if (!from) return null;
  const quote = fields(from.quote);
  const missed = Array.isArray(from.missed) ? from.missed.map(parseUpdate) : [];
  return {
    position: parsePosition(from),
    quote: quote && parseQuote(quote),
    recovered: from.recovered === true,
    missed: missed.filter((update) => update !== null),
    state: parseFeedState(from.status),
    ...(typeof from.age_us === "number" && { ageMs: from.age_us / 1000 }),
  };
}

function parseDay(value: unknown): Day | null {
  const from = fields(value);
  if (!from) return null;
  const { open, high, low, gap } = from;
  const prices = [open, high, low].filter((price) => typeof price === "string" && isDecimal(price));
  return prices.length === 3 ? { open: String(open), high: String(high), low: String(low), gap: gap === true } : null;
}

function parseListing(item: unknown): Listing | null {
  const from = fields(item);
  if (!from || typeof from.symbol !== "string") return null;
  return {
    symbol: from.symbol,
    position: parsePosition(from),
    quote: parseQuote(from),
    state: parseFeedState(from.status),
    ageMs: typeof from.age_us === "number" ? from.age_us / 1000 : null,
    simulated: from.source === "simulated",
    // A symbol without quotes has only the figures of its trades.
    day: parseDay(from.stats) ?? parseDay(fields(from.stats)?.traded),
  };
}

export function parseListingPage(body: unknown): ListingPage | null {
  const from = fields(body);
  if (!from || !Array.isArray(from.quotes)) return null;
  return {
    quotes: from.quotes.map(parseListing).filter((listing) => listing !== null),
    next: typeof from.next === "string" ? from.next : null,
    more: from.more === true,
  };
}
