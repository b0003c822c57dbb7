/**
 * The data of one symbol, and how messages change it. Time is an argument.
 *
 * Within an epoch, `seq` increases by one with each update. `n` explains larger steps, which are merged updates. If a
 * step is larger than `n`, updates were lost. The page counts both.
 */

import type { FeedState, Instrument, Listing, Position, Quote, Snapshot, Stats, Update } from "./protocol";

export interface Ticker {
  readonly symbol: string;
  readonly quote: Quote | null;
  /** The position of the last applied update, from which a join resumes. */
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

/** The number of updates in a message: received (including merged ones), merged, and lost. */
export interface Tally {
  readonly received: number;
  readonly conflated: number;
  readonly lost: number;
}

export interface TickerChange {
  readonly ticker: Ticker;
  readonly tally: Tally;
}

const EMPTY_TALLY: Tally = { received: 0, conflated: 0, lost: 0 };

function add(a: Tally, b: Tally): Tally {
  return { received: a.received + b.received, conflated: a.conflated + b.conflated, lost: a.lost + b.lost };
}

/** The mid price, or any known price. It is a floating-point number, so it is only for percentages and drawings. */
export function middle(quote: Quote | null): number | null {
  if (quote === null) return null;
  const { bid, ask, last } = quote;
  if (bid !== undefined && ask !== undefined) return (Number(bid) + Number(ask)) / 2;
  const only = bid ?? ask ?? last;
  return only === undefined ? null : Number(only);
}

/** The state to show. A closed market explains why no prices arrive. A price that the server no longer has is shown as stale. */
export function shownState(ticker: Ticker): FeedState {
  if (ticker.stats.hours?.isOpen === false) return "closed";
  return ticker.orphaned ? "stale" : ticker.state;
}

function withQuote(ticker: Ticker, quote: Quote, position: Position, nowMs: number): Ticker {
  const firstMid = ticker.firstMid ?? middle(quote);
  return { ...ticker, quote, position, orphaned: false, acceptedAtMs: nowMs, firstMid };
}

/** Creates a ticker from an item of the list. It has no position, because only a join can be resumed. */
export function tickerFromListing(listing: Listing, nowMs: number): Ticker {
  return {
    symbol: listing.symbol,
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

/** Updates the values that a `ticker` channel does not send. A ticker that is not joined takes the quote too. */
export function withListing(ticker: Ticker, listing: Listing, nowMs: number): Ticker {
  if (ticker.position === null && listing.position !== null) {
    return { ...tickerFromListing(listing, nowMs), firstMid: ticker.firstMid ?? middle(listing.quote) };
  }
  const same = ticker.position?.epoch === listing.position?.epoch && ticker.position?.seq === listing.position?.seq;
  const acceptedAtMs = same && listing.ageMs !== null ? nowMs - listing.ageMs : ticker.acceptedAtMs;
  return { ...ticker, acceptedAtMs, simulated: listing.simulated, stats: listing.stats, instrument: listing.instrument };
}

export function applyUpdate(ticker: Ticker, update: Update, nowMs: number): TickerChange {
  const { position, quote, n } = update;
  const before = ticker.position;
  if (before === null || before.epoch !== position.epoch) {
    const tally = { received: n, conflated: n - 1, lost: 0 };
    return { ticker: withQuote(ticker, quote, position, nowMs), tally };
  }
  const gap = position.seq - before.seq;
  // A resume has already applied this update.
  if (gap <= 0) return { ticker, tally: EMPTY_TALLY };
  const received = Math.min(n, gap);
  const tally = { received, conflated: received - 1, lost: gap - received };
  return { ticker: withQuote(ticker, quote, position, nowMs), tally };
}

export function applySnapshot(ticker: Ticker, snapshot: Snapshot, nowMs: number): TickerChange {
  const current = { ...ticker, state: snapshot.state ?? ticker.state };
  const newestAtMs = snapshot.ageMs === undefined ? null : nowMs - snapshot.ageMs;
  if (snapshot.recovered) {
    return snapshot.missed.reduce<TickerChange>(
      (step, update) => {
        const next = applyUpdate(step.ticker, update, newestAtMs ?? nowMs);
        return { ticker: next.ticker, tally: add(step.tally, next.tally) };
      },
      { ticker: current, tally: EMPTY_TALLY },
    );
  }
  const { quote, position } = snapshot;
  // The server has no quote. Keep showing the old price, marked as stale, and start without a position at the next
  // join.
  if (quote === null || position === null) {
    return { ticker: { ...current, position: null, orphaned: middle(ticker.quote) !== null }, tally: EMPTY_TALLY };
  }
  const known = ticker.position?.epoch === position.epoch && ticker.position.seq === position.seq;
  // Without an age, the same price as in the list, or as before a restart of the server, is not a new one.
  const isSame = middle(ticker.quote) === middle(quote);
  const acceptedAtMs = newestAtMs ?? (known || isSame ? (ticker.acceptedAtMs ?? nowMs) : nowMs);
  return { ticker: withQuote(current, quote, position, acceptedAtMs), tally: EMPTY_TALLY };
}

export function applyState(ticker: Ticker, state: FeedState): Ticker {
  return { ...ticker, state };
}
