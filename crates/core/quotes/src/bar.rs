//! Bars and their intervals.

use std::fmt;
use std::str::FromStr;

use crate::{Decimal, rejection::excerpt};

/// Open, high, low and close of the mid price in one interval of event time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bar {
    /// The start of the interval in microseconds since the Unix epoch, a multiple of its length.
    pub start: i64,
    /// The first mid price.
    pub open: Decimal,
    /// The highest mid price.
    pub high: Decimal,
    /// The lowest mid price.
    pub low: Decimal,
    /// The last mid price.
    pub close: Decimal,
    /// The number of quotes.
    pub count: u64,
    /// The number of quotes that arrived after a later interval had begun.
    pub revision: u32,
    /// Whether quotes may be missing, because the worker was behind or was restarted.
    pub gap: bool,
}

/// The length of a bar.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Interval {
    /// `1s`
    Second,
    /// `5s`
    FiveSeconds,
    /// `1m`
    Minute,
    /// `5m`
    FiveMinutes,
    /// `15m`
    QuarterHour,
    /// `1h`
    Hour,
    /// `1d`
    Day,
}

/// The text is not an interval.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("interval is {0:?}, expected 1s, 5s, 1m, 5m, 15m, 1h or 1d")]
pub struct IntervalError(String);

impl Interval {
    /// All intervals, from the shortest to the longest. Each one is a multiple of the one before it.
    pub const ALL: [Self; 7] =
        [Self::Second, Self::FiveSeconds, Self::Minute, Self::FiveMinutes, Self::QuarterHour, Self::Hour, Self::Day];

    /// Its name in topics and queries.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Second => "1s",
            Self::FiveSeconds => "5s",
            Self::Minute => "1m",
            Self::FiveMinutes => "5m",
            Self::QuarterHour => "15m",
            Self::Hour => "1h",
            Self::Day => "1d",
        }
    }

    /// Its length in microseconds.
    #[inline]
    #[must_use]
    pub const fn micros(self) -> i64 {
        self.seconds() as i64 * 1_000_000
    }

    /// The interval of this length.
    #[must_use]
    pub fn from_seconds(seconds: u32) -> Option<Self> {
        Self::ALL.into_iter().find(|interval| interval.seconds() == seconds)
    }

    /// Its length in seconds.
    #[inline]
    #[must_use]
    pub const fn seconds(self) -> u32 {
        match self {
            Self::Second => 1,
            Self::FiveSeconds => 5,
            Self::Minute => 60,
            Self::FiveMinutes => 300,
            Self::QuarterHour => 900,
            Self::Hour => 3_600,
            Self::Day => 86_400,
        }
    }

    /// The interval from whose bars the bars of this one can be merged. All released versions have bars of this other interval.
    #[inline]
    #[must_use]
    pub const fn source(self) -> Self {
        match self {
            Self::Second | Self::FiveSeconds => Self::Second,
            _ => Self::Minute,
        }
    }

    /// Its position in [`ALL`](Self::ALL).
    #[inline]
    #[must_use]
    pub const fn index(self) -> usize {
        self as usize
    }
}

impl FromStr for Interval {
    type Err = IntervalError;

    fn from_str(text: &str) -> Result<Self, IntervalError> {
        Self::ALL
            .into_iter()
            .find(|interval| interval.name() == text)
            .ok_or_else(|| IntervalError(excerpt(text.as_bytes())))
    }
}

impl fmt::Display for Interval {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
