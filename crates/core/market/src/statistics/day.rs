//! The newest trading day of a symbol, from its daily bars. Pure.

use jiff::Timestamp;

use super::Statistics;
use crate::{
    Decimal,
    bars::{AnyBar, Bar, BarPrice},
    instruments::Splits,
};

/// A day in one series of bars.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TradingDay {
    /// The daily bar.
    pub daily: AnyBar,
    /// The close of the day before, adjusted for the splits since then. `None` on the first day, and after a day that is marked as missing.
    pub previous_close: Option<Decimal>,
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
    /// Finds the days in the newest daily bars of both series, which can be in any order.
    #[must_use]
    pub fn of(bars: &[AnyBar], splits: &Splits) -> Self {
        let mid = bars.iter().filter(|any| any.totals.is_none() && !any.is_gap_mark());
        let traded = bars.iter().filter(|any| any.totals.is_some_and(|totals| totals.trades > 0));
        let day = |daily: &AnyBar| TradingDay::new(*daily, bars, splits);
        Self {
            mid: mid.max_by_key(|any| any.bar.start).map(day),
            traded: traded.max_by_key(|any| any.bar.start).map(day),
        }
    }

    /// The newer day. On the same date, trades have priority.
    #[must_use]
    pub fn newest(&self) -> Option<&TradingDay> {
        self.mid.iter().chain(&self.traded).max_by_key(|day| day.start())
    }
}

impl TradingDay {
    fn new(mut daily: AnyBar, bars: &[AnyBar], splits: &Splits) -> Self {
        let start = daily.bar.start;
        let earlier = bars.iter().filter(|any| any.bar.start < start && (any.bar.count > 0 || any.is_gap_mark()));
        // Exchanges compare with the last trade, also after days that had only quotes.
        let previous = match daily.totals {
            Some(_) => earlier.max_by_key(|any| (any.totals.is_some(), any.bar.start)),
            None => earlier.max_by_key(|any| (any.bar.start, !any.is_gap_mark(), any.totals.is_some())),
        };
        daily.bar.gap |= previous.is_some_and(AnyBar::is_gap_mark);
        let previous = previous.filter(|any| !any.is_gap_mark());
        let previous_close = previous.map(|any| splits.between(any.bar.start, start).price(any.bar.close));
        // Until a trade sets prices, the bar repeats a close that can be from before a split.
        if let Some(close) = previous_close.filter(|_| daily.bar.count == 0) {
            daily.bar = Bar { open: close, high: close, low: close, close, ..daily.bar };
        }
        Self { daily, previous_close }
    }

    /// Midnight UTC of the date, in microseconds.
    #[must_use]
    pub fn start(&self) -> i64 {
        self.daily.bar.start
    }

    /// The date, such as `2026-12-24`.
    #[must_use]
    pub fn date(&self) -> String {
        Timestamp::from_microsecond(self.start()).unwrap_or(Timestamp::MAX).strftime("%F").to_string()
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bars::{Interval, TradeTotals};

    /// A day of January 1970.
    fn mid(date: i64, close: &str) -> AnyBar {
        let close = close.parse().unwrap();
        let start = (date - 1) * Interval::Day.micros();
        Bar { start, open: close, high: close, low: close, close, count: 1, revision: 0, gap: false }.into()
    }

    fn traded(date: i64, close: &str) -> AnyBar {
        AnyBar { totals: unpriced(date, close, 1).totals, ..mid(date, close) }
    }

    fn unpriced(date: i64, close: &str, trades: u64) -> AnyBar {
        let mut totals = TradeTotals::ZERO;
        totals.trades = trades;
        AnyBar { bar: Bar { count: 0, ..mid(date, close).bar }, totals: Some(totals) }
    }

    fn shown(bars: &[AnyBar], splits: &str) -> String {
        let days = TradingDays::of(bars, &splits.parse().unwrap());
        let day = days.newest().unwrap();
        let change = day.since_previous_close().map_or("none".to_owned(), |prices| prices.change());
        format!("{} {} {change}", day.date(), day.price().name())
    }

    #[test]
    fn previous_close_is_adjusted_only_for_splits_between_the_two_days() {
        let bars = [traded(2, "100"), traded(5, "26")];
        assert_eq!(shown(&bars, "1970-01-05 4:1"), "1970-01-05 trade 1");
        assert_eq!(shown(&bars, "1970-01-02 4:1; 1970-01-06 2:1"), "1970-01-05 trade -74");
        assert_eq!(shown(&bars[1..], ""), "1970-01-05 trade none");
    }

    #[test]
    fn trades_have_priority_over_mid_prices() {
        assert_eq!(shown(&[traded(1, "10"), mid(2, "20"), traded(3, "11"), mid(3, "30")], ""), "1970-01-03 trade 1");
        assert_eq!(shown(&[traded(1, "10"), mid(1, "20"), mid(2, "12")], ""), "1970-01-02 mid 2");
        assert_eq!(shown(&[traded(1, "10"), mid(2, "20"), mid(3, "23")], ""), "1970-01-03 mid 3");
        assert_eq!(shown(&[mid(1, "10"), traded(2, "14")], ""), "1970-01-02 trade 4");
    }

    #[test]
    fn days_without_prices_change_nothing() {
        assert_eq!(shown(&[traded(1, "10"), traded(2, "11"), unpriced(3, "99", 0)], ""), "1970-01-02 trade 1");
        assert_eq!(shown(&[traded(1, "10"), unpriced(2, "99", 0), traded(3, "12")], ""), "1970-01-03 trade 2");
        assert_eq!(shown(&[traded(1, "100"), unpriced(2, "100", 1)], "1970-01-02 4:1"), "1970-01-02 trade 0");
    }
}
