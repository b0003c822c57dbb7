//! What the ledger of a symbol tells the bars about a batch of trades.

use std::ops::Range;

use tickwire_quotes::{Auction, TapTrade};

use crate::Position;

/// The auctions of both sides of a [`TradeChange`](tickwire_quotes::TradeChange).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ChangedAuction {
    /// That of the trade as it has counted.
    pub removed: Option<Auction>,
    /// That of the trade as it counts from now on.
    pub added: Option<Auction>,
}

/// A trade and its auction.
pub type MarkedTrade = (TapTrade, Option<Auction>);

/// What only bars learn about [`TapTrades`](tickwire_quotes::TapTrades).
#[expect(missing_debug_implementations, reason = "it has a closure")]
pub struct LedgerFacts<'a> {
    /// The position of the ledger before the batch.
    pub before: Position,
    /// Its position after the batch.
    pub after: Position,
    /// The indexes of the changes that have any, in order.
    pub auctions: &'a [(usize, ChangedAuction)],
    /// The indexes of the changes that follow a gap, in order.
    pub gaps: &'a [usize],
    /// When each change was accepted, if they are replayed.
    pub accepted_us: &'a [i64],
    /// Returns all remembered trades in a range of event time, in the order of time.
    pub remembered: &'a dyn Fn(Range<i64>) -> Vec<MarkedTrade>,
    /// Whether a trade in such a range is remembered, even a cancelled one.
    pub has_trade_in: &'a dyn Fn(Range<i64>) -> bool,
    /// The latest time of a trade that is not remembered.
    pub forgotten_until: Option<i64>,
    /// The end of the last time in which trades may be missing.
    pub lost_until: Option<i64>,
    /// Whether the records are from another history, so that the taps of a node have had them already.
    pub is_repeated: bool,
}
