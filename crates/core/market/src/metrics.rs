//! The metrics of the market.

use std::{sync::OnceLock, time::Duration};

use metrics::{Counter, Unit, counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram};

use crate::{Rejected, Resume};

/// Quotes that this node stamped.
pub const QUOTES_INGESTED: &str = "tickwire_quotes_ingested_total";
/// Rejected quotes by `reason`, the code of the rejection. The node that rejects a quote counts it.
pub const QUOTES_REJECTED: &str = "tickwire_quotes_rejected_total";
/// Duplicate quotes.
pub const QUOTES_DUPLICATE: &str = "tickwire_quotes_duplicate_total";
/// Quotes whose time is more than a second ahead of the node that accepted them, by `publisher`.
pub const QUOTES_AHEAD: &str = "tickwire_quotes_ahead_total";
/// Quotes that were forwarded to the owners of their symbols.
pub const QUOTES_FORWARDED: &str = "tickwire_quotes_forwarded_total";
/// The longest delay between the time of a symbol's newest quote and its acceptance, in the last second.
const INGEST_LAG: &str = "tickwire_ingest_lag_seconds";
/// Symbols that this node owns.
pub const SYMBOLS: &str = "tickwire_symbols";
/// Symbols of this node whose values are live.
pub const SYMBOLS_LIVE: &str = "tickwire_symbols_live";
/// Symbols with subscribers on this node whose owner does not answer.
pub const SYMBOLS_UNREACHABLE: &str = "tickwire_symbols_unreachable";
/// Symbols whose quotes alternate between two partitions of a message broker.
pub const SYMBOLS_INTERLEAVED: &str = "tickwire_symbols_interleaved_total";
/// The size of the updates that are kept for resuming clients.
pub const RING_BYTES: &str = "tickwire_ring_bytes";
/// Shards that crashed and continued in a new epoch.
pub const SHARD_RESTARTS: &str = "tickwire_shard_restarts_total";
/// Symbols that were handed over to another owner, by `outcome`: `taken`, `refused`, or `unknown` if there was no answer.
pub const HANDOVERS: &str = "tickwire_symbols_handed_over_total";
/// Symbols that this node took over because their owner was gone.
pub const TAKEOVERS: &str = "tickwire_symbols_taken_over_total";
/// Symbols whose new epoch was shown although a node had not reported its last value in time.
pub const SHOWN_UNCONFIRMED: &str = "tickwire_symbols_shown_unconfirmed_total";
/// Symbols that this node gave up because of a higher claim.
pub const YIELDS: &str = "tickwire_symbols_yielded_total";
/// Symbols whose derived state, such as bars, was sent to the next owner, by `outcome`: `taken` or `lost`.
pub const DERIVED_SENT: &str = "tickwire_symbols_derived_sent_total";
/// Gaps in the updates of other nodes, by `outcome`: `healed` from the owner's ring, or `unhealed`.
pub const GAPS: &str = "tickwire_mesh_gaps_total";
/// Messages to the markets of other nodes that could not be sent because there was no link or its queue was full. They are sent again with
/// the next link.
pub const MESSAGES_UNSENT: &str = "tickwire_market_messages_unsent_total";

/// Snapshots for joining clients by `resume`, the result of the resume.
pub const SNAPSHOTS: &str = "tickwire_snapshots_total";

/// Joins and reads that wait for a snapshot from another node.
const SNAPSHOTS_PENDING: &str = "tickwire_snapshots_pending";

/// Trades, corrections and cancellations that this node accepted as the owner of their symbols.
pub const TRADES_ACCEPTED: &str = "tickwire_trades_accepted_total";
const TRADES_COMMIT: &str = "tickwire_trades_commit_seconds";
/// The size of the remembered trades, and of the trades that are kept for readers.
pub const TRADES_BYTES: &str = "tickwire_trades_bytes";
/// Trades that were forgotten early because of the limit of their memory.
pub const TRADES_EVICTED: &str = "tickwire_trades_evicted_total";
/// Trades that did not fit into a save of the trade log.
const TRADES_UNLOGGED: &str = "tickwire_trades_unlogged_total";
/// Trades of which the clients of this node only got the number.
pub const TRADES_SKIPPED: &str = "tickwire_trades_skipped_total";
/// Symbols with trades on both sides of a split of the cluster, by `outcome`.
pub const TRADES_OVERLAPS: &str = "tickwire_trades_overlaps_total";

/// The books that this node owns, by `status`: `ok` or `stale`.
pub const BOOKS: &str = "tickwire_books";
/// The memory of these books, and of the copies in feeds.
pub const BOOKS_BYTES: &str = "tickwire_books_bytes";
/// Books that could not move with their symbols, by `reason`.
pub const BOOKS_DROPPED: &str = "tickwire_books_dropped_total";

/// Registers the descriptions of the metrics.
pub fn describe() {
    describe_counter!(QUOTES_INGESTED, Unit::Count, "Quotes stamped by this node");
    describe_counter!(QUOTES_REJECTED, Unit::Count, "Rejected quotes by reason");
    describe_counter!(QUOTES_DUPLICATE, Unit::Count, "Duplicate quotes, which changed nothing");
    describe_counter!(QUOTES_AHEAD, Unit::Count, "Quotes whose time is ahead of this node's clock, by publisher");
    describe_counter!(QUOTES_FORWARDED, Unit::Count, "Quotes forwarded to the owners of their symbols");
    describe_gauge!(BOOKS, Unit::Count, "Order books that this node owns, by status");
    describe_gauge!(BOOKS_BYTES, Unit::Bytes, "Memory of the order books on this node");
    describe_counter!(BOOKS_DROPPED, Unit::Count, "Order books that could not move with their symbols, by reason");
    describe_gauge!(INGEST_LAG, Unit::Seconds, "Longest time from the ts of a new quote to its acceptance");
    describe_gauge!(SYMBOLS, Unit::Count, "Symbols that this node owns");
    describe_gauge!(SYMBOLS_LIVE, Unit::Count, "Symbols of this node whose values are live");
    describe_gauge!(
        SYMBOLS_UNREACHABLE,
        Unit::Count,
        "Symbols with subscribers on this node whose owner does not answer"
    );
    describe_counter!(SYMBOLS_INTERLEAVED, Unit::Count, "Symbols that were found in two partitions of a broker");
    describe_gauge!(RING_BYTES, Unit::Bytes, "Size of the updates kept for resuming clients");
    describe_counter!(SHARD_RESTARTS, Unit::Count, "Shards that crashed and continued in a new epoch");
    describe_counter!(SNAPSHOTS, Unit::Count, "Snapshots for joining clients by the result of the resume");
    describe_gauge!(SNAPSHOTS_PENDING, Unit::Count, "Joins and reads that wait for a snapshot from another node");
    describe_counter!(HANDOVERS, Unit::Count, "Symbols handed over to another owner, by outcome");
    describe_counter!(TAKEOVERS, Unit::Count, "Symbols taken over because their owner was gone");
    describe_counter!(SHOWN_UNCONFIRMED, Unit::Count, "Symbols shown in a new epoch without the answers of all nodes");
    describe_counter!(YIELDS, Unit::Count, "Symbols given up because of a higher claim");
    describe_counter!(DERIVED_SENT, Unit::Count, "Symbols whose derived state was sent to the next owner, by outcome");
    describe_counter!(GAPS, Unit::Count, "Gaps in the updates of other nodes, by outcome");
    describe_counter!(MESSAGES_UNSENT, Unit::Count, "Messages to the markets of other nodes that could not be sent");
    describe_counter!(TRADES_ACCEPTED, Unit::Count, "Trades, corrections and cancellations accepted by this node");
    describe_gauge!(
        TRADES_BYTES,
        Unit::Bytes,
        "Size of the trades in the deduplication window and of the trades for readers"
    );
    describe_counter!(TRADES_EVICTED, Unit::Count, "Trades evicted early because of trades.memory");
    describe_histogram!(
        TRADES_COMMIT,
        Unit::Seconds,
        "How long a batch has waited until its trades could survive a crash"
    );
    describe_counter!(
        TRADES_UNLOGGED,
        Unit::Count,
        "Trades that were forgotten before a second node or the store had them"
    );
    describe_counter!(TRADES_SKIPPED, Unit::Count, "Trades of which the clients of this node only got the number");
    describe_counter!(TRADES_OVERLAPS, Unit::Count, "Symbols with trades on both sides of a split, by outcome");
    // These counters exist from the start, so that alerts can see their first increase.
    for name in [
        QUOTES_INGESTED,
        QUOTES_DUPLICATE,
        QUOTES_FORWARDED,
        SHARD_RESTARTS,
        TAKEOVERS,
        SHOWN_UNCONFIRMED,
        YIELDS,
        SYMBOLS_INTERLEAVED,
        MESSAGES_UNSENT,
        TRADES_ACCEPTED,
        TRADES_EVICTED,
        TRADES_UNLOGGED,
        TRADES_SKIPPED,
    ] {
        counter!(name).increment(0);
    }
}

/// The counters that most requests and joins increase. Their handles save a look-up by name.
#[derive(Debug, Default)]
pub(crate) struct Handles {
    ingested: OnceLock<Counter>,
    snapshots_without_resume: OnceLock<Counter>,
}

pub(crate) fn ingested(handles: &Handles, stamped: u64, duplicates: u64) {
    if stamped > 0 {
        handles.ingested.get_or_init(|| counter!(QUOTES_INGESTED)).increment(stamped);
    }
    if duplicates > 0 {
        counter!(QUOTES_DUPLICATE).increment(duplicates);
    }
}

pub(crate) fn books(live: u32, stale: u32, bytes: usize) {
    gauge!(BOOKS, "status" => "ok").set(live);
    gauge!(BOOKS, "status" => "stale").set(stale);
    gauge!(BOOKS_BYTES).set(bytes as f64);
}

pub(crate) fn book_dropped() {
    let reason = "books_full";
    counter!(BOOKS_DROPPED, "reason" => reason).increment(1);
    tracing::warn!(reason, books = 1, "books cannot move with their symbols, and are dropped");
}

pub(crate) fn ingest_lag(lag: Duration) {
    gauge!(INGEST_LAG).set(lag);
}

pub(crate) fn rejected(rejected: &[Rejected]) {
    for same in rejected.chunk_by(|left, right| left.rejection.label() == right.rejection.label()) {
        counter!(QUOTES_REJECTED, "reason" => same[0].rejection.label()).increment(same.len() as u64);
    }
}

pub(crate) fn clock_ahead(publisher: &str, quotes: usize) {
    counter!(QUOTES_AHEAD, "publisher" => publisher.to_owned()).increment(quotes as u64);
}

pub(crate) fn interleaved(symbols: usize) {
    counter!(SYMBOLS_INTERLEAVED).increment(symbols as u64);
}

pub(crate) fn forwarded(quotes: usize) {
    counter!(QUOTES_FORWARDED).increment(quotes as u64);
}

pub(crate) fn handed_over(outcome: &'static str, symbols: usize) {
    if symbols > 0 {
        counter!(HANDOVERS, "outcome" => outcome).increment(symbols as u64);
    }
}

pub(crate) fn derived_sent(is_taken: bool, symbols: usize) {
    counter!(DERIVED_SENT, "outcome" => if is_taken { "taken" } else { "lost" }).increment(symbols as u64);
}

pub(crate) fn taken_over(symbols: usize) {
    if symbols > 0 {
        counter!(TAKEOVERS).increment(symbols as u64);
    }
}

pub(crate) fn shown_unconfirmed(symbols: usize) {
    counter!(SHOWN_UNCONFIRMED).increment(symbols as u64);
}

pub(crate) fn yielded() {
    counter!(YIELDS).increment(1);
}

pub(crate) fn gap(is_healed: bool) {
    counter!(GAPS, "outcome" => if is_healed { "healed" } else { "unhealed" }).increment(1);
}

pub(crate) fn message_unsent() {
    counter!(MESSAGES_UNSENT).increment(1);
}

pub(crate) fn shard_restarted() {
    counter!(SHARD_RESTARTS).increment(1);
}

pub(crate) fn snapshot(handles: &Handles, resume: Resume) {
    let look_up = || counter!(SNAPSHOTS, "resume" => resume.as_str());
    match resume {
        Resume::NotAsked => handles.snapshots_without_resume.get_or_init(look_up).increment(1),
        _ => look_up().increment(1),
    }
}

pub(crate) fn symbols(symbols: usize, live: usize, unreachable: usize, ring_bytes: usize) {
    gauge!(SYMBOLS).set(gauge_value(symbols));
    gauge!(SYMBOLS_LIVE).set(gauge_value(live));
    gauge!(SYMBOLS_UNREACHABLE).set(gauge_value(unreachable));
    gauge!(RING_BYTES).set(gauge_value(ring_bytes));
}

pub(crate) fn trades_accepted(trades: usize) {
    counter!(TRADES_ACCEPTED).increment(trades as u64);
}

pub(crate) fn committed(waited: Duration) {
    histogram!(TRADES_COMMIT).record(waited);
}

pub(crate) fn trade_bytes(bytes: usize) {
    gauge!(TRADES_BYTES).set(gauge_value(bytes));
}

pub(crate) fn trades_evicted(trades: u64) {
    if trades > 0 {
        counter!(TRADES_EVICTED).increment(trades);
    }
}

pub(crate) fn trades_unlogged(trades: u64) {
    if trades > 0 {
        counter!(TRADES_UNLOGGED).increment(trades);
    }
}

pub(crate) fn trades_skipped(trades: u64) {
    if trades > 0 {
        counter!(TRADES_SKIPPED).increment(trades);
    }
}

pub(crate) fn trades_overlapped(is_exact: bool) {
    counter!(TRADES_OVERLAPS, "outcome" => if is_exact { "removed" } else { "unknown" }).increment(1);
}

/// A count as the value of a gauge.
#[expect(clippy::cast_precision_loss, reason = "a gauge is a float, and exact up to 2^53")]
pub(crate) fn gauge_value(count: usize) -> f64 {
    count as f64
}

pub(crate) fn snapshots_pending(requests: usize) {
    gauge!(SNAPSHOTS_PENDING).set(requests as f64);
}
