//! All bars of one symbol.

mod activity;
mod auctions;
mod folding;
mod restoring;
mod stale;
mod trades;

use std::sync::Arc;

pub use self::trades::Revised;
pub(super) use self::{folding::History, restoring::newest_second, trades::EARLY_START_US};
use tickwire_calendar::{MarketHours, Period};
use tickwire_quotes::Decimal;

use super::{
    Bar, BarPrice, Interval, SeriesBar,
    activity::{SecondSpreads, Spreads, SquaredReturns},
    builder::{Applied, Bounds},
    closing::ClosingTrades,
    fold::Fold,
    resting::Transfer,
    saved::Saving,
    series::{Overlap, Series},
    timed::{Edges, TimedBar, merge_bars},
};

/// A price that is later than this is too late for the short bars.
const LATE_MAX_US: i64 = Interval::Minute.micros();

/// A value for each of [`Interval::ALL`].
pub(super) type PerInterval<T> = [T; Interval::ALL.len()];

/// The bars of one symbol in all intervals.
///
/// A quote changes only the newest second. When a second is over, its prices are added to the next longer bar, and so on. The longer bars are the same as
/// if every price had been added to each of them, because prices are passed on in the order of their arrival. All prices that are not passed on yet belong
/// to one trading day.
#[derive(Debug)]
pub(super) struct SymbolBars<B: SeriesBar = Bar> {
    series: PerInterval<Series<B>>,
    /// The prices of one interval each that are not in `series` yet.
    collected: PerInterval<Option<TimedBar<B>>>,
    /// `None`: the market is always open, and its days are those of UTC.
    hours: Option<SymbolHours>,
    /// The period of the newest price.
    period: Period,
    /// The trading day of the prices in `collected`.
    day: i64,
    /// The newest trading day. A price of a day before the last one is too late for all bars.
    newest_day: i64,
    /// Whether the bars of the previous owner arrived before the first price on this node. Then that price has no gap before it.
    history_merged: bool,
    pub(super) saving: Saving,
    /// Only bars of trades use it.
    pub(super) fold: Fold,
    pub(super) revised: Revised,
    pub(super) closing: ClosingTrades,
    /// Both are empty in bars of trades.
    pub(super) spreads: Spreads,
    pub(super) returns: SquaredReturns,
}

/// The trading hours of a symbol.
#[derive(Debug, Clone)]
pub(super) struct SymbolHours {
    pub(super) market: Arc<MarketHours>,
    /// Since when no quote can have been lost with a node.
    pub(super) since: i64,
}

impl SymbolBars {
    /// Adds a price.
    pub(super) fn apply(&mut self, ts: i64, mid: Decimal) -> Applied {
        if let Some(open) = &mut self.collected[0]
            && open.is_second_of(ts)
        {
            open.add(ts, mid);
            return Applied::Added;
        }
        self.apply_next(ts, TimedBar::new(ts, ts, mid, ()))
    }
}

impl<B: SeriesBar> SymbolBars<B> {
    pub(super) fn new(bounds: &Bounds, hours: Option<SymbolHours>) -> Self {
        Self {
            series: Interval::ALL
                .map(|interval| Series::new(interval.micros(), bounds.bars[interval.index()], bounds.is_saved)),
            collected: Default::default(),
            hours,
            period: Period { start: 0, end: 0, trading_day: None },
            day: i64::MIN,
            newest_day: i64::MIN,
            history_merged: false,
            saving: Saving::default(),
            fold: Fold::default(),
            revised: Revised::default(),
            closing: ClosingTrades::default(),
            spreads: Spreads::default(),
            returns: SquaredReturns::default(),
        }
    }

    /// Bars whose earlier part is on another node.
    pub(super) fn without_history(bounds: &Bounds, hours: Option<SymbolHours>) -> Self {
        let mut bars = Self::new(bounds, hours);
        for series in &mut bars.series {
            series.missing_history = true;
        }
        bars
    }

    /// Removes all bars.
    pub(super) fn clear(&mut self, bounds: &Bounds) {
        *self = Self::new(bounds, self.hours.take());
    }

    /// Adds the bar of one quote or trade.
    #[inline]
    fn apply_next(&mut self, ts: i64, single: TimedBar<B>) -> Applied {
        let Some(day) = self.trading_day_at(ts) else { return Applied::OutsideSessions };
        if day < self.newest_day.saturating_sub(Interval::Day.micros()) {
            return Applied::Late;
        }
        if day != self.day {
            let begins_whole = self.series()[0].is_empty()
                && self.hours.as_ref().is_some_and(|hours| hours.market.has_begun_after(hours.since, ts));
            if begins_whole {
                self.series.iter_mut().for_each(|series| series.begins_whole = true);
                self.mark_missing_days();
            }
            self.day = day;
            self.newest_day = self.newest_day.max(day);
        }
        let is_old = self.series[0].newest_known().is_some_and(|newest| ts < newest.saturating_sub(LATE_MAX_US));
        self.collect(0, single);
        if is_old { Applied::ToLongBars } else { Applied::Added }
    }

    /// A restart while the market is closed leaves a gap after all if the store lacks the last trading day, as it does after a day of failed writes.
    pub(super) fn mark_missing_days(&mut self) {
        let days = &self.series[Interval::Day.index()];
        if days.begins_whole
            && let (Some(hours), Some(saved)) = (&self.hours, days.newest_restored())
            && saved < hours.market.newest_day(hours.since)
        {
            self.series.iter_mut().for_each(|series| series.begins_whole = false);
        }
    }

    /// The prices of the newest second that are in no series yet. If they are taken, they must be put back before any other call.
    pub(super) fn open_second(&mut self) -> &mut Option<TimedBar<B>> {
        &mut self.collected[0]
    }

    /// Adds a complete bar that is later than all prices so far, unless the market is closed at its start.
    pub(super) fn apply_bar(&mut self, interval: Interval, bar: B) {
        let (bar, totals) = bar.split();
        let Some(day) = self.trading_day_at(bar.start) else { return };
        if day != self.day {
            // This passes on the prices of the day before.
            self.series();
            self.day = day;
        }
        let edges = Edges { first: bar.start, last: bar.start.saturating_add(interval.micros() - 1) };
        self.collect(interval.index(), TimedBar { bar, totals, edges: Some(edges) });
    }

    /// The trading day of a time. `None`: the market is closed.
    #[inline]
    fn trading_day_at(&mut self, ts: i64) -> Option<i64> {
        if !self.period.contains(ts) {
            self.period = self.hours.as_ref().map_or_else(|| Period::utc_day(ts), |hours| hours.market.period_at(ts));
        }
        self.period.trading_day
    }

    /// When the last session of a day ends, or the day itself without a calendar.
    pub(super) fn end_of_day(&self, day: i64) -> i64 {
        self.hours.as_ref().map_or(day.saturating_add(Interval::Day.micros()), |hours| hours.market.end_of_day(day))
    }

    pub(super) fn market_hours(&self) -> Option<Arc<MarketHours>> {
        self.hours.as_ref().map(|hours| Arc::clone(&hours.market))
    }

    /// The start of the newest complete second.
    pub(super) fn newest_second(&self) -> Option<i64> {
        self.series[0].newest_known()
    }

    /// The newest trading day. `i64::MIN` if there is none.
    pub(super) fn newest_day(&self) -> i64 {
        self.newest_day
    }

    /// The newest day that can have a bar at a time.
    pub(super) fn newest_day_at(&self, time: i64) -> i64 {
        self.hours.as_ref().map_or(time, |hours| hours.market.newest_day(time))
    }

    /// Removes the bars that start after a time.
    pub(super) fn remove_after(&mut self, time: i64) {
        let day = self.newest_day_at(time);
        let last = |series: &Series<B>| if series.length() == Interval::Day.micros() { day } else { time };
        self.series().iter_mut().for_each(|series| series.remove_after(last(series)));
        self.newest_day = self.series[Interval::Day.index()].newest_start().unwrap_or(i64::MIN);
        self.day = i64::MIN;
        self.spreads = Spreads::default();
        self.returns = SquaredReturns::default();
        self.saving.went_back();
        self.note_revision(i64::MIN);
    }

    /// Collects prices for the interval at this index. If they begin a new bar, the prices before them go to the series and to the next interval.
    fn collect(&mut self, index: usize, mut prices: TimedBar<B>) {
        for (series, collected) in self.series.iter_mut().zip(&mut self.collected).skip(index) {
            // A trading day can begin on the evening before its date.
            let is_day = series.length() == Interval::Day.micros();
            prices.bar.start = if is_day { self.day } else { series.start_of(prices.bar.start) };
            match collected {
                Some(open) if open.bar.start == prices.bar.start => return open.append(&prices),
                _ => {}
            }
            let Some(complete) = collected.replace(prices) else { return };
            series.apply(&complete);
            prices = complete;
        }
    }

    /// All series, with all prices.
    pub(super) fn series(&mut self) -> &mut PerInterval<Series<B>> {
        for index in 0..self.collected.len() {
            if let Some(prices) = self.collected[index].take() {
                self.series[index].apply(&prices);
                self.collect(index + 1, prices);
            }
        }
        if B::PRICE == BarPrice::Trade && self.closing.is_due {
            self.set_closes();
        }
        &mut self.series
    }

    /// In such a short loop, the processor waits for the memory of all series at once.
    pub(super) fn load(&self) {
        self.series.iter().for_each(Series::load);
    }

    /// The series of one interval.
    pub(super) fn series_of(&mut self, interval: Interval) -> &mut Series<B> {
        &mut self.series()[interval.index()]
    }

    /// Keeps at most so many bars of each interval in memory.
    pub(super) fn shorten(&mut self, kept: &PerInterval<usize>) {
        self.series.iter_mut().zip(kept).for_each(|(series, kept)| series.shorten(*kept));
    }

    pub(super) fn set_since(&mut self, since: i64) {
        self.hours.iter_mut().for_each(|hours| hours.since = since);
    }

    pub(super) fn mark_gap(&mut self) {
        if self.series().iter_mut().map(Series::mark_gap).filter(|is_changed| *is_changed).count() > 0 {
            self.saving.changed();
        }
    }

    /// Records that the next price is the first since the symbol moved to this node.
    pub(super) fn resume(&mut self) {
        if std::mem::take(&mut self.history_merged) {
            return;
        }
        for series in self.series() {
            if series.is_empty() {
                series.missing_history = true;
            } else {
                series.mark_gap();
            }
        }
    }

    /// Puts bars in front that no node and no store has. The store also gets the bars that do not fit into memory.
    pub(super) fn prepend_past(&mut self, past: &mut Self) {
        let history_merged = self.history_merged;
        self.prepend(past);
        self.history_merged = history_merged;
        self.series.iter_mut().zip(&past.series).for_each(|(series, past)| series.keep_for_store(past));
        self.saving.is_restored = true;
    }

    /// Puts earlier bars from another node in front.
    pub(super) fn prepend(&mut self, earlier: &mut Self) {
        let closing = earlier.closing.all().to_vec();
        self.merge_activity(earlier);
        let (later, earlier) = (self.series(), earlier.series());
        let is_history = later[0].is_empty() && !earlier[0].is_empty();
        Series::note_earlier_owner(later, earlier[0].newest_restored());
        Series::note_earlier_owner(earlier, later[0].newest_restored());
        Overlap::remove_between(later, earlier);
        Overlap::remove_between(earlier, later);
        later.iter_mut().zip(earlier).for_each(|(series, earlier)| series.prepend(earlier));
        if let Some(day) = later[Interval::Day.index()].newest_start() {
            self.newest_day = day;
        }
        self.history_merged |= is_history;
        self.saving.not_saved();
        self.closing.merge(&closing);
    }

    /// Merges the bars of an interval from those of a shorter one. Earlier versions have only some of the intervals.
    pub(super) fn merge_from_source(&mut self, interval: Interval) {
        let (longer, shorter) = (interval.index(), interval.source().index());
        if longer > shorter {
            let (sources, targets) = self.series.split_at_mut(longer);
            let (source, target) = (&sources[shorter], &mut targets[0]);
            let merged = merge_bars(source.timed_bars(), |time| target.start_of(time));
            target.set_merged(source, merged);
        }
    }

    /// Whether nothing waits for the store or for the previous owner.
    pub(super) fn can_rest(&self) -> bool {
        self.fold.can_rest() && self.series.iter().all(|series| series.overflow.bars().is_empty())
    }

    /// The number of bars of each interval.
    pub(super) fn lengths(&self) -> PerInterval<usize> {
        self.series.each_ref().map(Series::len)
    }

    pub(super) fn take_hours(&mut self) -> Option<SymbolHours> {
        self.hours.take()
    }

    /// All fields but the hours, and the period that is found in them again.
    pub(super) fn transfer(&mut self, io: &mut impl Transfer) {
        let Self {
            series,
            collected,
            hours: _,
            period: _,
            day,
            newest_day,
            history_merged,
            saving,
            fold,
            revised,
            closing,
            spreads,
            returns,
        } = self;
        for (series, collected) in series.iter_mut().zip(collected) {
            series.transfer(io);
            io.option(collected, TimedBar::blank(), Transfer::timed_bar);
        }

        io.time(day);
        io.time(newest_day);
        io.flags([history_merged]);
        saving.transfer(io);
        if B::PRICE == BarPrice::Trade {
            fold.transfer(io);
        }
        revised.transfer(io);
        closing.transfer(io);
        spreads.transfer(io);
        returns.transfer(io);
    }

    /// The memory of these bars in bytes.
    pub(super) fn memory(&self) -> usize {
        size_of::<Self>()
            + size_of_val(self.closing.all())
            + self.fold.capacity_bytes()
            + self.spreads.seconds.capacity() * size_of::<SecondSpreads>()
            + self.returns.sums.capacity() * size_of::<(i64, f64)>()
            + self.series.iter().map(Series::capacity_bytes).sum::<usize>()
    }
}
