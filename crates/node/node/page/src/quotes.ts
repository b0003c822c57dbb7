/** The data of one row, and how lists and messages change it. Time is an argument. */

import type { TickerChange } from "@tickwire/client";
import { parseQuote, type FeedState, type Instrument, type Labels, type Listing, type Position, type Quote, type Stats } from "./protocol";

export interface Ticker extends Labels {
  readonly symbol: string;
  readonly quote: Quote | null;
  /** The position of the last update. It is `null` while the row follows the list. */
  readonly position: Position | null;
  /** The last state from the server. See `shownState`. */
  readonly state: FeedState;
  /** Whether the quote is older than a restart of the server, which no longer has it. */
  readonly orphaned: boolean;
  /** When the newest quote was accepted, on the clock of this page. */
  readonly acceptedAtMs: number | null;
  /** The first mid price that this page received. */
  readonly firstMid: number | null;
  readonly stats: Stats;
  readonly instrument: Instrument;
  readonly simulated: boolean;
}

/** The mid price, or any known price. It is a floating-point number, so it is only for percentages and drawings. */
export function middle(quote: Quote | null): number | null {
  if (quote === null) return null;
  const { bid, ask, last } = quote;
  if (bid !== undefined && ask !== undefined) return (Number(bid) + Number(ask)) / 2;
  const only = bid ?? ask ?? last;
  return only === undefined ? null : Number(only);
}

/** The state to show. A halt or a closed market explains why no prices arrive. A price that the server no longer has is shown as stale. */
export function shownState(ticker: Ticker): FeedState {
  if (ticker.halt !== undefined) return "halted";
  if (ticker.stats.hours?.isOpen === false) return "closed";
  return ticker.orphaned ? "stale" : ticker.state;
}

/** Creates a ticker from an item of the list. */
export function tickerFromListing(listing: Listing, nowMs: number): Ticker {
  return {
    symbol: listing.symbol,
    copy: listing.copy,
    delay: listing.delay,
    halt: listing.halt,
    quote: listing.quote,
    position: null,
    state: listing.state ?? "ok",
    orphaned: false,
    acceptedAtMs: listing.ageMs === null ? null : nowMs - listing.ageMs,
    firstMid: middle(listing.quote),
    simulated: listing.simulated,
    stats: listing.stats,
    instrument: listing.instrument,
  };
}

/** Updates the values that a watchlist does not send. A ticker that is not joined takes the quote too. */
export function withListing(ticker: Ticker, listing: Listing, nowMs: number): Ticker {
  if (ticker.position === null && listing.position !== null) {
    return { ...tickerFromListing(listing, nowMs), firstMid: ticker.firstMid ?? middle(listing.quote) };
  }
  // The watchlist decides which prices a row has. A search can also find the copy of a symbol that the user gets in real time.
  if (ticker.position !== null && ticker.delay !== listing.delay) return ticker;
  const same = ticker.position?.epoch === listing.position?.epoch && ticker.position?.seq === listing.position?.seq;
  // Only the list tells the age of the updates from a stale feed.
  const acceptedAtMs = (same || (ticker.state === "stale" && listing.state === "stale")) && listing.ageMs !== null ? nowMs - listing.ageMs : ticker.acceptedAtMs;
  return { ...ticker, copy: listing.copy, acceptedAtMs, simulated: listing.simulated, stats: listing.stats, instrument: listing.instrument };
}

export type QuoteChange = Pick<TickerChange, "quote" | "isStale" | "ageMs">;

export function withChange(ticker: Ticker, change: QuoteChange, nowMs: number): Ticker {
  const state = change.isStale ? "stale" : "ok";
  // The server has no quote. Keep showing the old price, marked as stale.
  if (change.quote === null) return { ...ticker, state, position: null, orphaned: middle(ticker.quote) !== null };
  const quote = parseQuote(change.quote);
  const position = { epoch: change.quote.epoch, seq: change.quote.seq };
  // Without an age, the same price as in the list, or as before a restart of the server, is not a new one. Nor is one from a stale feed.
  const unknownAtMs = change.isStale || middle(ticker.quote) === middle(quote) ? (ticker.acceptedAtMs ?? nowMs) : nowMs;
  const acceptedAtMs = change.ageMs === undefined ? unknownAtMs : nowMs - change.ageMs;
  return { ...ticker, state, quote, position, orphaned: false, acceptedAtMs, firstMid: ticker.firstMid ?? middle(quote) };
}
