//! The start of an epoch whose value may be older than one that clients have seen.

use crate::{Moment, Quote, Sides, value::Value};

/// A symbol that gets stamps, but is not shown until the other nodes have reported their values or a new quote makes these irrelevant.
#[derive(Debug)]
pub(crate) struct Withheld {
    /// The start of the epoch in microseconds since the Unix epoch.
    since_us: i64,
    /// The parts of the value that quotes have replaced since then.
    has_sides: bool,
    has_last: bool,
}

impl Withheld {
    pub(crate) fn new(now: Moment) -> Self {
        Self { since_us: now.unix_us, has_sides: false, has_last: false }
    }

    /// Whether a quote was accepted in this time.
    pub(crate) fn has_quote(&self) -> bool {
        self.has_sides || self.has_last
    }

    /// Records a quote that has led to `value`. Returns whether the former owner cannot have shown anything newer: the quote is not from
    /// its time, and no part of the value is inherited.
    pub(crate) fn note(&mut self, quote: &Quote, value: &Value) -> bool {
        self.has_sides |= quote.sides().is_some();
        self.has_last |= quote.last().is_some();
        let is_replaced =
            (self.has_sides || value.sides == Sides::default()) && (self.has_last || value.last.is_none());
        is_replaced && quote.ts().is_none_or(|ts| ts >= self.since_us)
    }

    /// Records that a trade has set the last price.
    pub(crate) fn note_trade(&mut self) {
        self.has_last = true;
    }

    /// The owner's value, in which the inherited parts are those of a later value of the former owner.
    pub(crate) fn complete(&self, own: Value, later: &Value) -> Value {
        let last = if self.has_last { own.with_later_trade(later) } else { *later };
        Value {
            sides: if self.has_sides { own.sides } else { later.sides },
            last: last.last,
            last_ts: last.last_ts,
            ..own
        }
    }
}
