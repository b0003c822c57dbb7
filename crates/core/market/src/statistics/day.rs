//! The newest trading day of a symbol, as its [summary](crate::summary) shows it. Pure.

use tickwire_bars::{Amount, AnyBar, BarPrice};
use tickwire_calendar::date_of;

use super::Statistics;
use crate::{Decimal, instruments::Splits};

/// A day in one series of bars.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TradingDay {
    /// The prices, and the sums of the trades.
    pub daily: AnyBar,
    /// The volume that the publisher has stated, or else that of the trades. `None` without either.
    pub volume: Option<Amount>,
    /// The close of the day before, adjusted for the splits since then. `None` on the first day, and after a day that is marked as missing.
    pub previous_close: Option<Decimal>,
    /// The day of that close. `None` if the publisher has stated it.
    pub previous_day: Option<i64>,
}

/// The newest day of each series.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TradingDays {
    /// The day of the mid price.
    pub mid: Option<TradingDay>,
    /// The day of the trades.
    pub traded: Option<TradingDay>,
}

impl TradingDays {
    /// Adjusts the days for the splits between them and a later one.
    pub(crate) fn adjust_until(&mut self, later_day: i64, splits: &Splits) {
        for day in self.mid.iter_mut().chain(&mut self.traded) {
            let ratio = splits.between(day.start(), later_day);
            if !ratio.is_one() {
                day.daily = ratio.bar(day.daily);
                day.volume = day.volume.map(|volume| ratio.volume(volume));
                day.previous_close = day.previous_close.map(|close| ratio.price(close));
            }
        }
    }

    /// The newer day. On the same date, trades have priority.
    #[must_use]
    pub fn newest(&self) -> Option<&TradingDay> {
        self.mid.iter().chain(&self.traded).max_by_key(|day| day.start())
    }
}

impl TradingDay {
    /// Midnight UTC of the date, in microseconds.
    #[must_use]
    pub fn start(&self) -> i64 {
        self.daily.bar.start
    }

    /// The date, such as `2026-12-24`.
    #[must_use]
    pub fn date(&self) -> String {
        date_of(self.start())
    }

    /// The date of the previous close.
    #[must_use]
    pub fn previous_date(&self) -> Option<String> {
        self.previous_day.map(date_of)
    }

    /// The series.
    #[must_use]
    pub fn price(&self) -> BarPrice {
        if self.daily.totals.is_some() { BarPrice::Trade } else { BarPrice::Mid }
    }

    /// Statistics that begin with the previous close, so that their change is the change of the day.
    #[must_use]
    pub fn since_previous_close(&self) -> Option<Statistics> {
        Some(Statistics { open: self.previous_close?, ..Statistics::from(&self.daily.bar) })
    }
}
