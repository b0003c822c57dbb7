//! The range of prices in a day.

use tickwire_quotes::Decimal;

/// High and low of a UTC day in event time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DayRange {
    /// Midnight in microseconds since the Unix epoch.
    pub start: i64,
    /// The highest mid price so far.
    pub high: Decimal,
    /// The lowest mid price so far.
    pub low: Decimal,
    /// Whether quotes of this day may be missing.
    pub gap: bool,
}
