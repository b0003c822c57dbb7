//! Makes the closing auction the close of its day.

use tickwire_quotes::{Auction, Decimal};

use super::SymbolBars;
use crate::{BarPlace, BarPrice, Interval, SeriesBar, closing::ClosingTrade};

impl<B: SeriesBar> SymbolBars<B> {
    /// Notes a trade of a closing auction, after the bars have got it or lost it.
    pub(crate) fn change_closing(&mut self, trade: ClosingTrade) {
        // The oldest day gets its close before it is forgotten.
        let minute = self.series_of(Interval::Minute).start_of(trade.ts);
        if self.can_change(Interval::Minute.index(), minute) {
            self.closing.change(trade);
            self.saving.changed();
            self.series();
        }
    }

    /// Sets the close of each bar that ends with an auction.
    #[cold]
    pub(super) fn set_closes(&mut self) {
        self.closing.is_due = false;
        for ((interval, start), price) in self.auction_closes() {
            self.series[interval.index()].set_close(start, price);
        }
    }

    /// The days with a closing auction, and their last shorter bars if these have the auction, each with its price.
    pub(super) fn auction_closes(&self) -> Vec<(BarPlace, Decimal)> {
        let mut closes = Vec::new();
        for ClosingTrade { day, ts, price, .. } in self.closing.closes() {
            let end = self.end_of_day(day);
            let is_continued = self.hours.as_ref().is_some_and(|it| it.market.period_at(end).trading_day.is_some());
            for (series, interval) in self.series.iter().zip(Interval::ALL) {
                let start = series.start_of(ts);
                let bar_end = start.saturating_add(interval.micros());
                if interval == Interval::Day {
                    closes.push(((interval, day), price));
                } else if bar_end == end || (bar_end > end && !is_continued) {
                    closes.push(((interval, start), price));
                }
            }
        }
        closes
    }

    /// The latest start that a bar can have at a time. An opening auction is in its bar before that begins.
    pub(crate) fn latest_start_at(&self, time: i64) -> i64 {
        let is_ahead = B::PRICE == BarPrice::Trade && self.newest_second() > Some(time);
        let market = self.hours.as_ref().filter(|_| is_ahead).map(|hours| &hours.market);
        market.and_then(|it| it.time_in_session(it.period_at(time), time, Some(Auction::Open))).unwrap_or(time)
    }
}
