//! The times at which a trade may be the repetition of a forgotten one.

use super::TradeRecord;

/// A trade whose time is further ahead of its acceptance does not move the horizon.
const AHEAD_MAX_US: i64 = 5_000_000;

/// Covers the times of all forgotten trades of a symbol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Horizon {
    /// The latest time.
    pub(super) until: Option<i64>,
    /// The first and the last time of the trades that were ahead of the clock. One wrong time must not keep out all trades before it.
    pub(super) ahead: Option<(i64, i64)>,
}

impl Horizon {
    pub(super) fn covers(&self, ts: i64) -> bool {
        Some(ts) <= self.until || self.ahead.is_some_and(|(from, until)| (from..=until).contains(&ts))
    }

    /// Makes it cover a trade.
    pub(super) fn add(&mut self, trade: &TradeRecord) {
        if trade.ts.saturating_sub(trade.accepted_us) > AHEAD_MAX_US {
            return self.merge(Self { until: None, ahead: Some((trade.ts, trade.ts)) });
        }
        self.until = self.until.max(Some(trade.ts));
        self.ahead.take_if(|(_, until)| *until <= trade.ts);
    }

    /// Makes it cover all times of another horizon.
    pub(super) fn merge(&mut self, other: Self) {
        self.until = self.until.max(other.until);
        let ranges = [self.ahead, other.ahead].into_iter().flatten().filter(|(_, until)| Some(*until) > self.until);
        self.ahead = ranges.reduce(|one, other| (one.0.min(other.0), one.1.max(other.1)));
    }
}
