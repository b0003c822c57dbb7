//! Order books by price level. The owner of a symbol and the feeds keep the same [`Book`].

pub(crate) mod budget;
pub(crate) mod record;
pub(crate) mod side;
#[cfg(test)]
mod tests;
pub(crate) mod view;

use std::num::NonZeroU32;

use smol_str::SmolStr;

use self::{
    record::{BookFields, BookRecord},
    side::{BookSide, Side},
};

/// The place of a delta in the numbers of a book.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeltaPlace {
    /// It continues the book.
    Next,
    /// It has the number of the book, and no levels.
    Heartbeat,
    /// The book contains it already.
    Repeated,
    /// Changes before it are missing.
    AfterGap,
}

/// The levels of a symbol, from a snapshot and the deltas after it.
#[derive(Debug, Clone)]
pub struct Book {
    bids: BookSide,
    asks: BookSide,
    seq: Option<u64>,
    window: Option<NonZeroU32>,
    levels_max: usize,
}

impl Book {
    /// The most levels on a side. A whole book fits into one record.
    pub const LEVELS_MAX: usize = BookRecord::LEVELS_MAX / 2;

    /// The book of a snapshot. It keeps the best `levels_max` levels of each side.
    #[must_use]
    pub fn new(snapshot: &BookRecord, levels_max: usize) -> Self {
        let BookFields { bids, asks, seq, known_to: [bids_known_to, asks_known_to], window, .. } = snapshot.fields();
        let mut book = Self {
            bids: BookSide::new(Side::Bid, bids, *bids_known_to),
            asks: BookSide::new(Side::Ask, asks, *asks_known_to),
            seq: *seq,
            window: *window,
            levels_max: levels_max.clamp(1, Self::LEVELS_MAX),
        };
        book.cut();
        book
    }

    /// Compares the numbers of a delta with that of the book.
    #[must_use]
    pub fn place_of(&self, delta: &BookRecord) -> DeltaPlace {
        let Some((current, seq)) = self.seq.zip(delta.fields().seq) else { return DeltaPlace::AfterGap };
        let prev = delta.fields().prev.unwrap_or(seq.saturating_sub(1));
        // A venue that restarts its numbers names the last old one.
        let is_renumbered = prev > seq;
        if prev > current || (is_renumbered && prev != current) {
            DeltaPlace::AfterGap
        } else if seq > current || is_renumbered {
            DeltaPlace::Next
        } else if seq == current && delta.level_count() == 0 {
            DeltaPlace::Heartbeat
        } else {
            DeltaPlace::Repeated
        }
    }

    /// Applies a delta, whatever [its place](Self::place_of) is.
    pub fn apply(&mut self, delta: &BookRecord) {
        let BookFields { bids, asks, seq, .. } = delta.fields();
        self.bids.change(bids);
        self.asks.change(asks);
        self.seq = *seq;
        self.cut();
    }

    fn cut(&mut self) {
        self.bids.cut(self.window(), self.levels_max);
        self.asks.cut(self.window(), self.levels_max);
    }

    fn window(&self) -> usize {
        self.window.map_or(usize::MAX, |levels| levels.get() as usize)
    }

    /// The snapshot from which [`new`](Self::new) makes the same book.
    #[must_use]
    pub fn snapshot(&self, publisher: Option<SmolStr>) -> BookRecord {
        BookRecord(BookFields {
            bids: self.bids.levels().collect(),
            asks: self.asks.levels().collect(),
            seq: self.seq,
            known_to: [self.bids.known_to, self.asks.known_to],
            window: self.window,
            publisher,
            ..BookFields::default()
        })
    }

    /// The levels of buyers.
    #[must_use]
    pub fn bids(&self) -> &BookSide {
        &self.bids
    }

    /// The levels of sellers.
    #[must_use]
    pub fn asks(&self) -> &BookSide {
        &self.asks
    }

    /// The number of the last record.
    #[must_use]
    pub fn seq(&self) -> Option<u64> {
        self.seq
    }

    /// The number of levels on both sides.
    #[must_use]
    pub fn level_count(&self) -> usize {
        self.bids.levels().len() + self.asks.levels().len()
    }

    /// Whether the best bid is above the best ask.
    #[must_use]
    pub fn is_crossed(&self) -> bool {
        self.bids.best().zip(self.asks.best()).is_some_and(|(bid, ask)| bid.price > ask.price)
    }

    /// The memory of its levels.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bids.bytes() + self.asks.bytes()
    }

    /// The further memory that a delta needs.
    #[must_use]
    pub fn growth(&self, delta: &BookRecord) -> usize {
        let levels_max = self.levels_max.min(self.window());
        self.bids.growth(&delta.fields().bids, levels_max) + self.asks.growth(&delta.fields().asks, levels_max)
    }
}
