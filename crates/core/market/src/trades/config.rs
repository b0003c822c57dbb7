//! The limits of the remembered trades.

use std::time::Duration;

/// How many trades the owner of a symbol remembers. Repetitions, corrections and resuming clients reach back this far.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TradesConfig {
    /// This many trades of a symbol are remembered, however old they are.
    pub remembered_min: usize,
    /// Up to this many are remembered while they are younger than `age`.
    pub remembered_max: usize,
    /// The time since the acceptance of a trade.
    pub age: Duration,
    /// The most bytes for the trades of all symbols, replicas included. The trades for readers take up to half of it. Above it, the symbols with the most trades forget their oldest ones.
    pub bytes_max: usize,
}

impl TradesConfig {
    pub(super) fn old_before(&self, now_us: i64) -> i64 {
        now_us.saturating_sub(i64::try_from(self.age.as_micros()).unwrap_or(i64::MAX))
    }
}

impl Default for TradesConfig {
    fn default() -> Self {
        Self { remembered_min: 2_000, remembered_max: 20_000, age: Duration::from_secs(60), bytes_max: 256 << 20 }
    }
}
