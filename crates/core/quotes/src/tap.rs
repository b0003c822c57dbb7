//! The interface for computations that follow every update, such as bars.

use std::{fmt::Debug, ops::Range};

use bytes::Bytes;
use futures_util::future::{BoxFuture, ready};
use tickwire_pubsub::Stamp;

use crate::{Decimal, LastTrade, Quote, Source, Symbol, TradeEffect};

/// The whole value of a symbol after an update.
#[derive(Debug, Clone)]
pub struct TapUpdate {
    /// The instrument.
    pub symbol: Symbol,
    /// Epoch and sequence number of the update.
    pub stamp: Stamp,
    /// The best bid.
    pub bid: Option<Decimal>,
    /// The best ask.
    pub ask: Option<Decimal>,
    /// The size at the best bid.
    pub bid_size: Option<Decimal>,
    /// The size at the best ask.
    pub ask_size: Option<Decimal>,
    /// The last trade.
    pub last: Option<LastTrade>,
    /// The publisher's time in microseconds since the Unix epoch.
    pub ts: Option<i64>,
    /// The source of the update, if clients must be told about it.
    pub source: Option<Source>,
    /// When the update was accepted, in microseconds since the Unix epoch.
    pub accepted_us: i64,
    /// True for the first update after the symbol moved to this node or started a new epoch. State that was derived from earlier updates is
    /// not on this node yet.
    pub resumes: bool,
}

/// A trade as it counts in bars.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TapTrade {
    /// The event time in microseconds since the Unix epoch: the publisher's time, or the acceptance if that is absent or ahead of the clock. A
    /// correction does not change it.
    pub ts: i64,
    /// The price.
    pub price: Decimal,
    /// The size. Zero if the publisher sent none.
    pub size: Decimal,
    /// The figures in which it counts.
    pub effect: TradeEffect,
}

/// A new trade has only `added`, a cancellation only `removed`, and a correction both.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TradeChange {
    /// The trade as taps have got it before.
    pub removed: Option<TapTrade>,
    /// The trade as it counts from now on.
    pub added: Option<TapTrade>,
}

/// The accepted trades of one symbol in one batch. Repetitions are left out.
#[derive(Clone, Copy)]
pub struct TapTrades<'a> {
    /// The instrument.
    pub symbol: &'a Symbol,
    /// When the batch was accepted, in microseconds since the Unix epoch.
    pub accepted_us: i64,
    /// The changes in the order of their arrival.
    pub changes: &'a [TradeChange],
    /// The latest event time of all trades before this batch.
    pub newest_ts: Option<i64>,
    /// Returns the remembered trades that set prices in a range of event time, in the order of time. They are as they count after this batch.
    pub remembered: &'a dyn Fn(Range<i64>) -> Vec<TapTrade>,
}

impl Debug for TapTrades<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TapTrades").field("symbol", self.symbol).field("changes", &self.changes).finish_non_exhaustive()
    }
}

/// Receives every update that this node stamps.
///
/// A tap can keep state for each symbol, as bars do. Such a tap has a [`state_name`](Self::state_name). When a symbol moves to another node,
/// the market removes the state here, sends it to the new owner, and merges it into the tap with the same name there.
pub trait UpdateTap: Send + Sync + Debug {
    /// Receives updates. The updates of one symbol arrive in the order of their stamps.
    ///
    /// The caller holds the lock of a shard, so this must neither block nor panic. A tap that cannot take all updates drops and counts the
    /// rest.
    fn offer(&self, updates: &[TapUpdate]);

    /// Like [`offer`](Self::offer), for taps that also need the publishers or the traces of quotes. `quotes` has the causes of the updates, and may
    /// have further quotes that caused none.
    fn offer_with_quotes(&self, updates: &[TapUpdate], _quotes: &mut dyn Iterator<Item = &Quote>) {
        self.offer(updates);
    }

    /// Receives the trades of a symbol, once for each batch. The rules of [`offer`](Self::offer) apply.
    fn offer_trades(&self, _trades: &TapTrades<'_>) {}

    /// Whether the tap would ignore all updates at the moment. An edge node then does not decode them.
    fn is_idle(&self) -> bool {
        false
    }

    /// Whether the tap only wants the updates that quotes cause. An update by a trade repeats bid and ask.
    fn skips_updates_by_trades(&self) -> bool {
        false
    }

    /// The name under which the tap's state is sent to other nodes. It must be the same in all versions. `None`: the tap has no state that
    /// moves with a symbol.
    fn state_name(&self) -> Option<&'static str> {
        None
    }

    /// Resolves when all updates that were offered before the call are processed.
    fn caught_up(&self) -> BoxFuture<'static, ()> {
        Box::pin(ready(()))
    }

    /// These symbols have moved to other nodes. Resolves when their states can be [removed](Self::remove_state). The market waits one second.
    fn prepare_states(&self, _symbols: &[Symbol]) -> BoxFuture<'static, ()> {
        self.caught_up()
    }

    /// A node has left the cluster. Updates that it has stamped until this time may have reached no tap that is still alive.
    fn node_lost(&self, _at_us: i64) {}

    /// Whether the state of a symbol was not ready for its removal. Then the market prepares and removes it again.
    fn is_state_late(&self, _symbol: &Symbol) -> bool {
        false
    }

    /// Removes the state of a symbol that another node owns now, and returns it encoded.
    fn remove_state(&self, _symbol: &Symbol) -> Option<Bytes> {
        None
    }

    /// Removes the state of a symbol that was removed from the market.
    fn forget(&self, _symbol: &Symbol) {}

    /// The removed state of a symbol was sent to its new owner. `is_taken` is `false` if the owner did not confirm it, although it may have
    /// received it. If the tap then takes the state back, the market removes and sends it again.
    fn state_sent(&self, _symbol: &Symbol, _is_taken: bool) {}

    /// Merges the state that the previous owner of a symbol sent. It can arrive before or after the first updates of the symbol here.
    fn merge_state(&self, _symbol: &Symbol, _state: Bytes) {}
}
