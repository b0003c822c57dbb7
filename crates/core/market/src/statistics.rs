//! The statistics of a symbol over the last 24 hours and over its trading day, merged from its bars.

pub(crate) mod day;
mod reader;
pub(crate) mod session;
#[cfg(test)]
mod tests;
mod wire;

use std::cmp::Ordering;

pub use self::{
    reader::StatisticsReader,
    wire::{
        decode_active_statistics, decode_statistics, decode_traded, encode_active_statistics, encode_statistics,
        encode_traded,
    },
};
use tickwire_bars::Bar;

use crate::Decimal;

/// Open, high, low and close of the mid price over the last 24 hours.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Statistics {
    /// The first mid price.
    pub open: Decimal,
    /// The highest mid price.
    pub high: Decimal,
    /// The lowest mid price.
    pub low: Decimal,
    /// The newest mid price.
    pub close: Decimal,
    /// The number of quotes.
    pub updates: u64,
    /// Whether quotes may be missing.
    pub gap: bool,
}

impl Statistics {
    /// Adds a later bar.
    #[must_use]
    pub fn followed_by(self, bar: &Bar) -> Self {
        Self {
            open: self.open,
            high: self.high.max(bar.high),
            low: self.low.min(bar.low),
            close: bar.close,
            updates: self.updates.saturating_add(bar.count),
            gap: self.gap || bar.gap,
        }
    }

    /// The newest price minus the first one, such as `-0.0012`.
    #[must_use]
    pub fn change(&self) -> String {
        let sign = if self.close < self.open { "-" } else { "" };
        format!("{sign}{}", self.close.distance(self.open))
    }

    /// The change as a percentage of the first price. The result only serves to compare symbols and to be shown.
    #[must_use]
    pub fn change_ratio(&self) -> f64 {
        let (open, close) = (self.open.to_f64(), self.close.to_f64());
        if open > 0.0 { (close - open) / open * 100.0 } else { 0.0 }
    }

    /// The change as a percentage of the first price with two decimals, such as `-0.11`.
    #[must_use]
    pub fn change_percent(&self) -> String {
        let text = format!("{:.2}", self.change_ratio());
        // A small fall is rounded to a zero without a sign.
        if text == "-0.00" { "0.00".to_owned() } else { text }
    }

    /// The same if it has a meaning, which needs a first price above zero.
    #[must_use]
    pub fn known_change_percent(&self) -> Option<String> {
        self.open.is_positive().then(|| self.change_percent())
    }

    /// Orders symbols by their change, the largest fall first.
    #[must_use]
    pub fn compare_change(&self, other: &Self) -> Ordering {
        self.change_ratio().total_cmp(&other.change_ratio())
    }
}

impl From<&Bar> for Statistics {
    fn from(bar: &Bar) -> Self {
        let Bar { open, high, low, close, count, gap, .. } = *bar;
        Self { open, high, low, close, updates: count, gap }
    }
}
