//! Decides which time of a timer is next, also after a pause or on another node. Times are microseconds since 1970.

use std::ops::Range;

use serde_json::value::{RawValue, to_raw_value};
use tickwire_faults::mutated;

use super::CommitMutation;
use crate::Manifest;

/// The key of the record with the interval and the last time.
pub const TIMER_KEY: &str = "timer";

/// The shortest interval for which each call gets a receipt. Writing one in the cluster takes too long for faster
/// timers.
const RECORDED_MIN_US: i64 = 1_000_000;

/// Missed times are made up for this long. That covers a failover, and a restart of all nodes.
const LATE_MAX_US: i64 = 300_000_000;

/// The timer of a script.
#[derive(Debug, Clone, Copy)]
pub struct Timer {
    /// The interval.
    pub every_us: i64,
}

/// The next call of a timer.
#[derive(Debug, PartialEq, Eq)]
pub struct Due {
    /// From the time of the call until the next one.
    pub period: Range<i64>,
    /// The number of earlier times that get no call.
    pub skipped: u64,
}

impl Timer {
    /// `None` if the script has no timer.
    #[must_use]
    pub fn of(manifest: &Manifest) -> Option<Self> {
        Some(Self { every_us: manifest.every?.as_micros().try_into().ok()? })
    }

    /// Whether each call has a receipt, and missed times are made up.
    #[must_use]
    pub fn has_receipts(self) -> bool {
        self.every_us >= RECORDED_MIN_US
    }

    /// The record which says that all calls up to this time are done or skipped.
    #[must_use]
    pub fn record(self, last_us: i64) -> Box<RawValue> {
        to_raw_value(&[self.every_us, last_us]).expect("numbers are JSON")
    }

    /// The time in a record. `None` if it belongs to another interval, or comes from a wrong clock.
    #[must_use]
    pub fn last_in(self, record: Option<&[u8]>, now_us: i64) -> Option<i64> {
        let [every_us, last_us]: [i64; 2] = serde_json::from_slice(record?).ok()?;
        (every_us == self.every_us && last_us < now_us + LATE_MAX_US).then_some(last_us)
    }

    /// The call after the time `last_us`.
    #[must_use]
    pub fn next(self, last_us: i64, now_us: i64) -> Due {
        let makes_up = self.has_receipts() && !mutated(CommitMutation::MissedTimesDropped);
        let too_old_us = now_us - if makes_up { LATE_MAX_US } else { self.every_us };
        let passed = last_us.max(too_old_us) / self.every_us;
        let at_us = (passed + 1) * self.every_us;
        Due { period: at_us..at_us + self.every_us, skipped: passed.abs_diff(last_us / self.every_us) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: i64 = 60_000_000;

    #[test]
    fn times_of_the_last_five_minutes_are_made_up_and_older_ones_counted() {
        let timer = Timer { every_us: MINUTE };
        assert_eq!(timer.next(MINUTE, 4 * MINUTE), Due { period: 2 * MINUTE..3 * MINUTE, skipped: 0 });
        assert_eq!(timer.next(MINUTE, 20 * MINUTE), Due { period: 16 * MINUTE..17 * MINUTE, skipped: 14 });
    }

    #[test]
    fn short_timer_continues_with_its_newest_time() {
        assert_eq!(Timer { every_us: 10_000 }.next(10_000, 55_000), Due { period: 50_000..60_000, skipped: 3 });
    }

    #[test]
    fn record_of_another_interval_or_a_wrong_clock_is_ignored() {
        let timer = Timer { every_us: MINUTE };
        let last_in = |record: Box<RawValue>| timer.last_in(Some(record.get().as_bytes()), MINUTE);
        assert_eq!(last_in(timer.record(7)), Some(7));
        assert_eq!(last_in(timer.record(60 * MINUTE)), None);
        assert_eq!(last_in(Timer { every_us: 2 * MINUTE }.record(7)), None);
    }
}
