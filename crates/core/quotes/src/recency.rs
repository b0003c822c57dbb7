//! What the source of a record knows about how recent it is.

use std::time::Duration;

use crate::{Batch, Decimal, Quote};

/// A smaller delay is normal, also because some venues give their times in whole seconds.
pub const DELAY_MIN: Duration = Duration::from_secs(1);

/// How far a record is behind its market when it is published. The default describes a punctual record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Recency {
    /// The time that the record has spent on its way. It counts towards the age of the value.
    pub delay: Duration,
    /// Whether the value is stale even after this record, because another part of it no longer arrives.
    pub is_stale: bool,
}

impl Recency {
    /// Whether the value of the record is stale when it arrives.
    #[must_use]
    pub fn is_late(self, stale_after: Duration) -> bool {
        self.is_stale || self.delay >= stale_after
    }
}

/// The smallest offset of a source's records for one symbol. An *offset* is the time of arrival minus the source's own
/// time, in microseconds. The smallest one is usual for the source, and what a record has beyond it is delay.
#[derive(Debug, Clone)]
pub struct UsualOffset {
    smallest: i64,
    period_start_us: i64,
    in_period: i64,
    in_last_period: i64,
}

impl UsualOffset {
    /// A smaller offset counts once it has appeared in two periods of this length in a row. One wrong time must not
    /// make all later records late.
    const PERIOD_US: u64 = 250_000;

    /// Begins with the offset of a first record. One that is not below `punctual` counts at once.
    #[must_use]
    pub fn new(first: i64, punctual: i64, now_us: i64) -> Self {
        Self { smallest: first.max(punctual), period_start_us: now_us, in_period: first, in_last_period: punctual }
    }

    /// Takes the offset of a further record.
    #[inline]
    pub fn note(&mut self, offset: i64, now_us: i64) {
        if now_us.abs_diff(self.period_start_us) >= Self::PERIOD_US {
            self.period_start_us = now_us;
            self.in_last_period = std::mem::replace(&mut self.in_period, offset);
        }
        self.in_period = self.in_period.min(offset);
        self.smallest = self.smallest.min(offset.max(self.in_last_period));
    }

    /// The usual offset.
    #[inline]
    #[must_use]
    pub fn get(&self) -> i64 {
        self.smallest
    }
}

/// A statement about the current value of a symbol. It changes the status, and never the value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Notice {
    /// Another channel of the venue shows that these prices still hold. It has no effect if the ticker has other prices.
    Confirmed {
        /// The best bid, if there is one.
        bid: Option<Decimal>,
        /// The best ask, if there is one.
        ask: Option<Decimal>,
    },
    /// The source of the ticker has failed. It has no effect if the value has a later time than the notice.
    Stale,
    /// A record with prices was refused as invalid. The ticker is stale until valid prices replace the parts that the record had.
    Refused {
        /// Whether the record had a bid or an ask.
        has_sides: bool,
        /// Whether it had a last price.
        has_last: bool,
    },
    /// A book record was malformed. The notice carries an empty book record with its publisher and its number.
    BookRefused,
}

/// Adds the time that records have spent in a queue or on a link to their delay.
pub fn add_delay<'a>(records: impl IntoIterator<Item = &'a mut Quote>, waited: Duration) {
    if waited >= DELAY_MIN {
        for record in records {
            let recency = record.recency();
            record.set_recency(Recency { delay: recency.delay + waited, ..recency });
        }
    }
}

impl Batch {
    /// Adds the time that the batch has waited to the delay of its quotes.
    #[must_use]
    pub fn delayed_by(mut self, waited: Duration) -> Self {
        add_delay(self.quotes.iter_mut().map(|record| &mut record.quote), waited);
        self
    }
}
