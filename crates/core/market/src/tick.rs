//! Ticks: the accepted quotes and trades of a node one by one, for its tick log.

pub(crate) mod wire;

use std::fmt::Debug;

use futures_util::future::BoxFuture;
use smol_str::SmolStr;
use tickwire_pubsub::Stamp;
use tickwire_quotes::Auction;

use crate::{Decimal, LastTrade, PublisherMark, Sides, Source, Symbol, TradeAction, TradeEffect, TradeSide};

/// An accepted quote, trade, correction or cancellation. Unlike a [`TapUpdate`](crate::TapUpdate), it has nothing from earlier quotes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tick {
    /// The instrument.
    pub symbol: Symbol,
    /// The position of a quote in `ticker:SYMBOL`, or of a trade in `trades:SYMBOL`. `seq` is 0 for a record from a message broker that
    /// changed nothing, because it was repeated or late.
    pub stamp: Stamp,
    /// When it was accepted, in microseconds since the Unix epoch.
    pub accepted_us: i64,
    /// The publisher's time in microseconds since the Unix epoch. A correction or cancellation has the time of its trade.
    pub ts: Option<i64>,
    /// The publisher's id of the quote, or the id of the trade.
    pub id: Option<SmolStr>,
    /// The publisher's name and sequence number.
    pub mark: Option<PublisherMark>,
    /// The source, if clients must be told about it.
    pub source: Option<Source>,
    /// The prices and sizes.
    pub kind: TickKind,
}

impl Tick {
    /// The start of the epoch in microseconds since the Unix epoch. Together with `seq`, it orders the ticks of a symbol from all nodes.
    #[must_use]
    pub fn epoch_us(&self) -> u64 {
        self.stamp.epoch.clock
    }
}

/// The prices and sizes of a [`Tick`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TickKind {
    /// The parts of the value that a quote has replaced.
    Quote {
        /// Bid and ask.
        sides: Option<Sides>,
        /// The last price.
        last: Option<LastTrade>,
    },
    /// A trade.
    Trade(TradeTick),
}

/// A new trade, or the whole trade after its correction or cancellation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TradeTick {
    /// The price.
    pub price: Decimal,
    /// The size.
    pub size: Option<Decimal>,
    /// The side that started the trade.
    pub side: Option<TradeSide>,
    /// The figures in which it counts.
    pub effect: TradeEffect,
    /// Whether it is new, corrected or cancelled.
    pub action: TradeAction,
    /// The auction that it belongs to.
    pub auction: Option<Auction>,
}

/// Writes the ticks of this node to a disk. A position is the number of ticks before it.
pub trait TickRecorder: Send + Sync + Debug {
    /// Receives ticks. The ticks of one symbol arrive in the order in which they were accepted. Halts, named
    /// fields and the notes for delayed copies are ticks [without prices](Tick::is_without_prices).
    ///
    /// The caller holds the lock of a shard, so this must neither block nor panic.
    fn record(&self, ticks: Vec<Tick>);

    /// The position after the last received tick.
    fn recorded(&self) -> u64;

    /// All ticks before this position are on the disk, or were dropped by a recorder that is not [lossless](Self::is_lossless).
    fn synced(&self) -> u64;

    /// Resolves when [`synced`](Self::synced) has reached the position. It never resolves if the recorder closes first.
    fn wait_synced(&self, position: u64) -> BoxFuture<'static, ()>;

    /// Whether the recorder makes the market refuse quotes instead of dropping ticks.
    fn is_lossless(&self) -> bool;
}

impl Tick {
    /// Whether a price is zero or negative.
    #[inline]
    #[must_use]
    pub fn has_sign(&self) -> bool {
        let has_sign = |price: Option<Decimal>| price.is_some_and(Decimal::has_sign);
        match &self.kind {
            TickKind::Quote { sides, last } => {
                sides.as_ref().is_some_and(|sides| has_sign(sides.bid) || has_sign(sides.ask))
                    || last.as_ref().is_some_and(|last| last.price.has_sign())
            }
            TickKind::Trade(trade) => trade.price.has_sign(),
        }
    }
}
