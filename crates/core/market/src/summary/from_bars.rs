//! What a summary takes from the daily bars of its symbol.
//!
//! Only the bars know imports, the days before a symbol was removed, and the prices that
//! remain after a cancellation if some trades have left the deduplication window. They can also lack data that the
//! summary has, so a live bar replaces a day only if it has more prices.

use tickwire_bars::{AnyBar, BarPrice, DailyBar};
use tickwire_calendar::MarketHours;

use super::{
    Addition, Summary,
    series::{Close, Day, Prices, Series},
};

/// The most prices that can wait for the bars. After more, the check begins again.
const LATER_MAX: usize = 10_000;

/// The bars of both series, each with the oldest first.
#[derive(Debug, Default)]
pub(crate) struct DailyBars {
    pub(crate) mid: Vec<DailyBar>,
    pub(crate) traded: Vec<DailyBar>,
}

/// A comparison with the bars as they were at its beginning. Their threads are behind, and quotes do not wait.
#[derive(Debug)]
pub(crate) struct BarCheck {
    before: Summary,
    later: Vec<(BarPrice, Addition)>,
    /// The version that the summary has if nothing else has changed its days.
    expected: u64,
}

impl BarCheck {
    pub(crate) fn begin(summary: &Summary) -> Self {
        Self { before: summary.clone(), later: Vec::new(), expected: summary.version }
    }

    /// Notes a price that the summary has just got.
    #[cold]
    pub(crate) fn note(&mut self, series: BarPrice, new: &Addition) {
        if self.later.len() < LATER_MAX {
            self.later.push((series, *new));
            self.expected += 1;
        }
    }

    /// Notes that the summary has just got named fields, which leave its days alone.
    pub(crate) fn note_statement(&mut self) {
        self.expected += 1;
    }

    /// Updates the summary. Returns `false` if it has had other changes, so that the check must be repeated.
    pub(crate) fn finish(self, summary: &mut Summary, bars: &DailyBars, hours: Option<&MarketHours>) -> bool {
        let Self { before: mut checked, later, expected } = self;
        if summary.version != expected {
            return false;
        }

        checked.take_bars(bars);
        for (series, new) in &later {
            checked.add(*series, new, hours);
        }

        let has_changed = summary.awaits_bars || summary.mid != checked.mid || summary.traded != checked.traded;
        summary.version += u64::from(has_changed);
        summary.mid = checked.mid;
        summary.traded = checked.traded;
        summary.awaits_bars = false;
        true
    }
}

impl Summary {
    pub(crate) fn take_bars(&mut self, bars: &DailyBars) {
        for (series, bars) in [(BarPrice::Mid, &bars.mid), (BarPrice::Trade, &bars.traded)] {
            // A copy rebuilds an imported day from its own bars, which can lack ticks. The next checkpoint has the
            // import.
            let today = self.series(series).and_then(|it| it.current.as_ref()).map(|day| day.start);
            let is_ignored = |bar: &DailyBar| self.follows_checkpoints() && bar.import > 0 && Some(bar.start) == today;
            let bars: Vec<_> = bars.iter().copied().filter(|bar| !is_ignored(bar)).collect();
            if !bars.is_empty() {
                self.series_mut(series).take_bars(&bars);
            }
        }

        // The last prices of quotes have no bars, so they follow the imports of the other series.
        if bars.traded.is_empty()
            && let Some(quoted) = self.traded.as_deref_mut()
        {
            let imported: Vec<_> = bars.mid.iter().copied().filter(|bar| bar.import > 0).collect();
            quoted.take_bars(&imported);
        }
    }
}

impl Series {
    fn take_bars(&mut self, bars: &[DailyBar]) {
        let removal = |start: i64| bars.iter().find(|it| it.start == start && it.bar.is_none()).map(|it| it.import);
        self.current.take_if(|day| removal(day.start) > Some(day.accepted_us.max(0).cast_unsigned()));
        self.previous.take_if(|close| self.current.is_none() || removal(close.start).is_some());

        let mut skipped = None;
        for DailyBar { start, bar, import } in bars {
            let Some(any) = bar else { continue };
            let offered = Day::of_bar(any, *import);
            let close = offered.close().or(any.is_gap_mark().then(|| Close::skipped(*start, *import)));

            match &mut self.current {
                Some(day) if day.start > *start => close.into_iter().for_each(|close| self.take_close(close)),
                _ if offered.is_empty() => skipped = close.or(skipped),
                Some(day) if day.start == *start => day.take_bar(offered),
                _ => {
                    self.begin(offered);
                    skipped.take().into_iter().for_each(|close| self.take_close(close));
                }
            }
        }

        if let Some(close) = skipped {
            self.add_missing_day(close.start);
        }
    }

    fn take_close(&mut self, offered: Close) {
        let is_better = |own: &Close| {
            let rank = |close: &Close| (close.start, close.import, close.count);
            // After the only trade of a day was cancelled, the close is from an earlier one.
            rank(&offered) > rank(own) || (own.needs_repair && (offered.count >= own.count || own.count == 0))
        };
        if self.previous.as_ref().is_none_or(is_better) {
            let is_same_live_day = |own: &Close| own.start == offered.start && offered.import == 0;
            let is_doubtful = self.previous.is_some_and(|own| own.is_doubtful && is_same_live_day(&own));
            self.previous = Some(Close { is_doubtful, ..offered });
        }
    }
}

impl Close {
    fn skipped(start: i64, import: u64) -> Self {
        Self {
            start,
            price: None,
            ts: i64::MIN,
            count: 0,
            import,
            auction_size: None,
            is_doubtful: false,
            needs_repair: false,
        }
    }
}

impl Day {
    fn of_bar(AnyBar { bar, totals }: &AnyBar, import: u64) -> Self {
        let prices = Prices {
            high: bar.high,
            low: bar.low,
            close: bar.close,
            count: bar.count,
            ..Prices::of(bar.open, i64::MIN)
        };
        let accepted_us = totals.map_or(i64::MIN, |totals| totals.accepted.last);
        Self {
            prices: (bar.count > 0).then_some(prices),
            totals: totals.map(Box::new),
            changes: totals.map_or(bar.count, |totals| totals.trades),
            accepted_us,
            import,
            gap_us: bar.gap.then_some(accepted_us),
            ..Self::empty(bar.start)
        }
    }

    /// The number of its trades, or of its mid prices.
    fn size(&self, is_traded: bool) -> u64 {
        match &self.totals {
            Some(totals) => totals.trades,
            None if is_traded => 0,
            None => self.prices.as_ref().map_or(0, |prices| prices.count),
        }
    }

    fn is_empty(&self) -> bool {
        self.size(false) == 0
    }

    fn take_bar(&mut self, mut bar: Self) {
        let is_traded = bar.totals.is_some();
        let newest_trade_us = |day: &Self| day.totals.as_ref().map(|totals| totals.accepted.last);
        let is_as_recent = newest_trade_us(&bar) >= newest_trade_us(self);

        if bar.import > self.import {
            if self.accepted_us > bar.import.cast_signed() && !self.needs_repair {
                bar.continue_with(self);
            }
        } else if self.needs_repair && (is_as_recent || is_traded) && bar.size(is_traded) >= self.size(is_traded) {
            // The bar has a gap if it could not be repaired either.
            let gap_us = bar.gap_us;
            bar.keep_marks_of(self);
            bar.gap_us = bar.gap_us.max(gap_us);
            if let Some((prices, own)) = bar.prices.as_mut().zip(self.prices.as_ref()) {
                prices.keep_times_of(own);
            }
        } else if is_as_recent && bar.size(is_traded) > self.size(is_traded) {
            let gap_us = bar.gap_us;
            bar.keep_marks_of(self);
            bar.gap_us = bar.gap_us.max(gap_us);
            bar.is_partial = false;
            bar.continue_with(self);
        } else {
            return;
        }

        bar.changes = bar.changes.max(self.changes + 1);
        bar.accepted_us = bar.accepted_us.max(self.accepted_us);
        bar.import = bar.import.max(self.import);
        *self = bar;
    }

    fn keep_marks_of(&mut self, own: &Self) {
        self.gap_us = own.gap_us;
        self.is_partial = own.is_partial;
        self.is_close_doubtful = own.is_close_doubtful;
    }

    /// Keeps the close that belongs to the ticker's value.
    fn continue_with(&mut self, own: &Self) {
        let Some(own) = own.prices.as_ref().filter(|prices| prices.last_ts != i64::MIN) else { return };
        let prices = self.prices.get_or_insert_with(|| own.clone());
        prices.close = own.close;
        prices.last_ts = own.last_ts;
        prices.auction.clone_from(&own.auction);
        prices.widen(own.high);
        prices.widen(own.low);
    }
}

impl Prices {
    /// Takes what a bar cannot tell. Without the times, any late trade would become the close.
    fn keep_times_of(&mut self, own: &Self) {
        self.auction.clone_from(&own.auction);
        if self.open == own.open {
            self.first_ts = own.first_ts;
        }
        if self.close == own.close {
            self.last_ts = own.last_ts;
        }
    }
}
