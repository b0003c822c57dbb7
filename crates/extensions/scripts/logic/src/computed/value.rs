//! The value of an input, and its changes.

use tickwire_quotes::{LastTrade, Sides, Source, Symbol};

use crate::QuoteValue;

/// The reason for a computation. If there are several, the variant that is listed last wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum ChangeCause {
    /// An input has become stale or live. The script is not called.
    Status,
    /// An input was read again, and may be unchanged.
    Snapshot,
    /// An input has a new quote or trade.
    #[default]
    Update,
}

/// One change of an input. A part that is `None` stays as it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct InputChange {
    pub(crate) cause: ChangeCause,
    pub(crate) sides: Option<Sides>,
    pub(crate) last: Option<Option<LastTrade>>,
    /// The publisher's time.
    pub(crate) ts: Option<i64>,
    pub(crate) accepted_us: i64,
    pub(crate) seq: u64,
    pub(crate) source: Option<Source>,
}

impl InputChange {
    /// Whether it replaces bid and ask, and whether the last price.
    pub(super) fn parts(&self) -> [bool; 2] {
        [self.sides.is_some(), self.last.is_some()]
    }
}

/// The facts about a value that a computed symbol inherits.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Provenance {
    /// The publisher's time of the newest change, or else its acceptance.
    pub(super) time_us: i64,
    /// The same time, if it is from the publisher.
    pub(super) ts: Option<i64>,
    /// When the oldest part was accepted.
    pub(super) oldest_us: i64,
    pub(super) is_stale: bool,
    pub(super) source: Option<Source>,
}

impl Provenance {
    /// The facts about a value that is computed from both.
    pub(super) fn with(self, other: Self) -> Self {
        Self {
            oldest_us: self.oldest_us.min(other.oldest_us),
            is_stale: self.is_stale || other.is_stale,
            source: self.source.or(other.source),
            ..if other.time_us > self.time_us { other } else { self }
        }
    }
}

#[derive(Debug, Clone)]
pub(crate) struct InputValue {
    pub(crate) quote: QuoteValue,
    pub(super) provenance: Provenance,
}

impl InputValue {
    /// A symbol without a price.
    pub(crate) fn new(symbol: Symbol) -> Self {
        Self { quote: QuoteValue::new(symbol), provenance: Provenance::default() }
    }

    /// Whether a script can get it.
    pub(super) fn has_price(&self) -> bool {
        self.quote.has_both_sides() || self.quote.has_only_last()
    }

    pub(crate) fn apply(&mut self, change: &InputChange) {
        let Self { quote, provenance } = self;
        if let Some(sides) = change.sides {
            quote.bid = sides.bid;
            quote.ask = sides.ask;
            quote.bid_size = sides.bid_size;
            quote.ask_size = sides.ask_size;
        }
        if let Some(last) = change.last {
            quote.last = last.map(|last| last.price);
            quote.last_size = last.and_then(|last| last.size);
        }
        quote.high = quote.bid.or(quote.last);
        quote.low = quote.high;
        quote.seq = quote.seq.max(change.seq);
        provenance.source = change.source;

        // Trades do not keep a bid and ask live.
        let is_renewed = change.sides.is_some() || quote.bid.or(quote.ask).is_none();
        if is_renewed {
            quote.ts = change.ts;
            quote.seq = change.seq;
            provenance.oldest_us = change.accepted_us;
        }

        let time_us = change.ts.unwrap_or(change.accepted_us);
        if is_renewed || time_us > provenance.time_us {
            provenance.time_us = time_us;
            provenance.ts = change.ts;
        }
    }
}
