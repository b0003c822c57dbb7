//! Adds trades to the bars of a symbol, and removes them.
//!
//! A trade changes its minute and all longer bars together, or none of them. So the minutes of a day add up to the day.

use std::{array::from_fn, collections::VecDeque};

use super::{LATE_MAX_US, PerInterval, SymbolBars};
use crate::bars::{
    Bar, Interval, SeriesBar,
    builder::Applied,
    resting::Transfer,
    row_start,
    timed::{Edges, TimedBar},
    trade_input::{BarTrade, RememberedPrices, TradeRole},
};

/// The most changes that wait for the bars of the previous owner. These usually arrive within milliseconds. Further changes cause a gap.
pub(in crate::bars) const WAITING_TRADES_MAX: usize = 2_000;

/// For how many batches the remembered prices wait too. Without them, high and low can still have a price that was removed.
const WAITING_PRICES_MAX: usize = 16;

/// How long changes wait. After a restart or a crash, no earlier bars come, and the first bars have a gap.
const WAITING_US: i64 = 5 * Interval::Minute.micros();

const DAY_US: i64 = Interval::Day.micros();

/// A trading day can begin this long before its date: on the evening before a weekend and holidays.
const EARLY_START_US: i64 = 14 * DAY_US;

/// Changes that need the bars of the previous owner.
#[derive(Debug, Default)]
pub(in crate::bars) struct Waiting {
    pub(in crate::bars) trades: Vec<BarTrade>,
    pub(in crate::bars) prices: VecDeque<RememberedPrices>,
    /// When the first of them was accepted.
    since_us: i64,
}

impl Waiting {
    pub(super) fn is_empty(&self) -> bool {
        self.trades.is_empty() && self.prices.is_empty()
    }

    /// There must be no waiting changes.
    pub(super) fn transfer(&mut self, io: &mut impl Transfer) {
        io.time(&mut self.since_us);
    }

    /// Gives up if the earlier bars are overdue.
    fn expire(&mut self, now_us: i64) {
        if self.is_empty() || now_us.saturating_sub(self.since_us) > WAITING_US {
            *self = Self { since_us: now_us, ..Self::default() };
        }
    }

    /// The allocated memory in bytes, approximately.
    pub(super) fn capacity_bytes(&self) -> usize {
        let seconds: usize = self.prices.iter().map(|prices| prices.seconds.len()).sum();
        self.trades.capacity() * size_of::<BarTrade>() + seconds * size_of::<TimedBar>()
    }

    /// Whether waiting prices need the trades of this time. They must stay complete until the earlier bars arrive.
    #[inline]
    pub(in crate::bars) fn needs_trades_at(&self, ts: i64) -> bool {
        self.prices.iter().any(|prices| prices.covers(ts))
    }
}

/// Changes whenever bars change that are not the newest ones.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Revised {
    times: u64,
    /// When the last such change was accepted.
    pub(in crate::bars) accepted_us: i64,
}

impl Revised {
    pub(super) fn transfer(&mut self, io: &mut impl Transfer) {
        io.count(&mut self.times);
        io.time(&mut self.accepted_us);
    }

    /// The mark with this version of the imported bars.
    pub(in crate::bars) fn with_imports(self, version: u64) -> Self {
        Self { times: self.times.wrapping_add(version), ..self }
    }
}

impl<B: SeriesBar> SymbolBars<B> {
    /// Adds or removes a trade.
    pub(in crate::bars) fn apply_trade(&mut self, trade: &BarTrade) -> Applied {
        self.waiting.expire(trade.accepted_us);
        if trade.role == TradeRole::New && trade.sets_prices {
            self.waiting.prices.iter_mut().for_each(|prices| prices.add(trade.ts, trade.price));
        }
        let open = self.collected[0].as_ref().map(|open| open.bar.start);
        let newest = open.max(self.series[0].newest_known()).unwrap_or(i64::MIN);
        if trade.role == TradeRole::Removed || trade.ts < newest {
            let applied = self.change(trade);
            let is_old = applied == Applied::Added && trade.ts < newest.saturating_sub(LATE_MAX_US);
            return if is_old { Applied::ToLongBars } else { applied };
        }
        let close = match &self.collected[0] {
            _ if trade.sets_prices => None,
            Some(open) => Some(open.bar.close),
            None => self.series[0].newest_first().next().map(|bar| bar.bar().close),
        };
        let applied = self.apply_next(trade.ts, TimedBar::of_trade(trade.ts, trade, close));
        self.closing.note_changed_bars();
        applied
    }

    /// Adds a late trade, or removes a trade.
    fn change(&mut self, trade: &BarTrade) -> Applied {
        let Some(starts) = self.starts_at(trade.ts) else { return Applied::OutsideSessions };
        self.series();
        let changing: PerInterval<bool> = from_fn(|index| self.can_change(index, starts[index]));
        let changed: PerInterval<_> = from_fn(|index| self.series[index].changed(starts[index], trade));
        let is_complete = changing.iter().zip(&changed).all(|(can, changed)| !can || changed.is_some());
        self.note_revision(trade.accepted_us);
        if is_complete && changing[Interval::Minute.index()] {
            changed
                .into_iter()
                .enumerate()
                .for_each(|(index, timed)| self.put(index, timed.filter(|_| changing[index])));
            return Applied::Added;
        }
        if changing[Interval::Minute.index()] && self.lacks_history() {
            let is_in_restored = trade.is_in_restored || self.change_restored(starts, changing, trade);
            let has_room = self.waiting.trades.len() < WAITING_TRADES_MAX;
            self.waiting.trades.extend(has_room.then_some(BarTrade { is_in_restored, ..*trade }));
            if has_room || is_in_restored {
                return Applied::Added;
            }
        }
        Applied::Late
    }

    /// Gives a gap to the bars that lack a price of this time. Where such a bar is missing, or a day cannot change, the next one gets it.
    #[cold]
    pub(in crate::bars) fn mark_missed(&mut self, ts: i64) {
        let Some(starts) = self.starts_at(ts) else { return };
        self.series();
        for (index, start) in starts.into_iter().enumerate() {
            if index != Interval::Day.index() && !self.can_change(index, start) {
                continue;
            }
            let next = self.series[index].prices_in(start..i64::MAX).find(|it| self.can_change(index, it.bar.start));
            if let Some(next) = next {
                self.change_parts(index, next.bar.start, TimedBar::with_lost_change);
            }
        }
    }

    /// The same for a price that was refused, which can be later than all bars.
    #[cold]
    pub(in crate::bars) fn mark_refused(&mut self, ts: i64) {
        let Some(starts) = self.starts_at(ts) else { return };
        self.mark_missed(ts);
        for (series, start) in self.series.iter_mut().zip(starts) {
            if series.newest_known() < Some(start) {
                series.mark_next();
            }
        }
    }

    /// Changes a trade from before a restart or a crash, whose bars are from a store. Returns whether they could take the change.
    fn change_restored(&mut self, starts: PerInterval<i64>, changing: PerInterval<bool>, trade: &BarTrade) -> bool {
        let indexes = (0..starts.len()).filter(|index| changing[*index]);
        let changed = indexes.map(|index| Some((index, self.series[index].changed_restored(starts[index], trade)?)));
        let Some(changed) = changed.collect::<Option<Vec<_>>>() else {
            return false;
        };
        for (index, bar) in changed {
            self.series[index].put_restored(bar, row_start(Interval::ALL[index], starts[index]));
            self.saving.revised(index, starts[index]);
        }
        true
    }

    /// Builds the prices of changed bars again. A bar needs all its trades for this, or shorter bars that have them all.
    pub(in crate::bars) fn rebuild_prices(&mut self, remembered: RememberedPrices) {
        self.series();
        let changed: Vec<_> = remembered.changed.iter().filter_map(|second| self.starts_at(*second)).collect();
        for (index, interval) in Interval::ALL.into_iter().enumerate() {
            let mut starts: Vec<_> = changed.iter().map(|starts| starts[index]).collect();
            starts.dedup();
            for start in starts {
                if let Some(prices) = self.rebuilt(interval, start, &remembered) {
                    self.change_parts(index, start, |part| part.with_prices(&prices));
                }
                self.pass_close_on(index, start);
            }
        }
        self.note_revision(i64::MIN);
        if self.lacks_history() {
            self.waiting.prices.push_back(remembered);
            self.waiting.prices.drain(..self.waiting.prices.len().saturating_sub(WAITING_PRICES_MAX));
        }
    }

    /// Gives the close of a bar to the following bars in which no trade has set prices.
    fn pass_close_on(&mut self, index: usize, start: i64) {
        let Some(close) = self.series[index].prices_at(start).map(|timed| timed.bar.close) else { return };
        let unpriced =
            self.series[index].prices_in(start.saturating_add(1)..i64::MAX).take_while(|timed| timed.bar.count == 0);
        let outdated: Vec<_> =
            unpriced.filter(|timed| timed.bar.close != close && self.can_change(index, timed.bar.start)).collect();
        for start in outdated.into_iter().map(|timed| timed.bar.start) {
            self.change_parts(index, start, |part| {
                let revision = part.bar.revision.saturating_add(1);
                TimedBar { bar: Bar { open: close, high: close, low: close, close, revision, ..part.bar }, ..part }
            });
            let mut own = self.series[index].timed_at(start);
            if let Some(totals) = own.as_mut().and_then(|own| B::trade_totals(&mut own.totals)) {
                totals.accepted.last = totals.accepted.last.max(self.revised.accepted_us);
            }
            self.put(index, own);
        }
    }

    /// Changes the restored part of a bar, and the part of this node.
    fn change_parts(&mut self, index: usize, start: i64, change: impl Fn(TimedBar<B>) -> TimedBar<B>) {
        if let Some(restored) = self.series[index].restored_at(start) {
            let changed = change(TimedBar::untimed(restored)).whole();
            self.series[index].put_restored(changed, row_start(Interval::ALL[index], start));
            self.saving.revised(index, start);
        }
        self.put(index, self.series[index].timed_at(start).map(change));
    }

    fn rebuilt(&mut self, interval: Interval, start: i64, remembered: &RememberedPrices) -> Option<TimedBar> {
        let index = interval.index();
        let known = self.series[index].prices_at(start).filter(|_| self.can_change(index, start))?;
        let has_all = |prices: &TimedBar| prices.bar.count == known.bar.count;
        let seconds = remembered.seconds.range(start..start.saturating_add(interval.micros()));
        let of_trades = merged(seconds.map(|(_, second)| *second)).filter(|_| interval <= Interval::Minute);
        of_trades.filter(has_all).or_else(|| self.merge_shorter(interval, start).filter(has_all))
    }

    /// The prices of the seconds or minutes in a bar.
    fn merge_shorter(&mut self, interval: Interval, start: i64) -> Option<TimedBar> {
        let shorter = if interval <= Interval::Minute { Interval::Second } else { Interval::Minute };
        let margin = if interval == Interval::Day && self.hours.is_some() { EARLY_START_US } else { 0 };
        let time = start.saturating_sub(margin)..start.saturating_add(interval.micros() + margin.min(DAY_US));
        let mut bars: Vec<_> = self.series[shorter.index()].prices_in(time).collect();
        bars.retain(|timed| margin == 0 || self.trading_day_at(timed.bar.start) == Some(start));
        merged(bars)
    }

    /// Applies the changes that have waited for earlier bars, after these have arrived.
    pub(in crate::bars) fn apply_waiting(&mut self, earlier: Waiting) {
        let Some(newest) = self.series[Interval::Day.index()].newest_first().next().and_then(B::totals) else {
            let since_us = earlier.trades.first().map_or(i64::MIN, |trade| trade.accepted_us);
            self.waiting.since_us = self.waiting.since_us.max(since_us);
            earlier.prices.into_iter().rev().for_each(|prices| self.waiting.prices.push_front(prices));
            self.waiting.prices.drain(..self.waiting.prices.len().saturating_sub(WAITING_PRICES_MAX));
            return self.waiting.trades.extend(earlier.trades);
        };
        self.note_revision(newest.accepted.last);
        let Waiting { trades, prices, since_us } = std::mem::take(&mut self.waiting);
        for trade in earlier.trades.iter().chain(&trades) {
            self.apply_trade(trade);
        }
        earlier.prices.into_iter().chain(prices).for_each(|prices| self.rebuild_prices(prices));
        self.waiting.since_us = self.waiting.since_us.max(since_us);
    }

    pub(in crate::bars) fn note_revision(&mut self, accepted_us: i64) {
        self.closing.note_changed_bars();
        self.revised.times += 1;
        self.revised.accepted_us = self.revised.accepted_us.max(accepted_us);
    }

    fn lacks_history(&self) -> bool {
        self.series.iter().any(|series| series.missing_history)
    }

    /// The starts of the bars at a time. `None`: the market is closed.
    fn starts_at(&mut self, ts: i64) -> Option<PerInterval<i64>> {
        let mut starts = self.series.each_ref().map(|series| series.start_of(ts));
        starts[Interval::Day.index()] = self.trading_day_at(ts)?;
        Some(starts)
    }

    pub(super) fn can_change(&self, index: usize, start: i64) -> bool {
        let row = |time| row_start(Interval::ALL[index], time);
        let series = &self.series[index];
        series.can_change(start, row(start)) && series.unloaded_before().is_none_or(|time| row(time) <= start)
    }

    fn put(&mut self, index: usize, timed: Option<TimedBar<B>>) {
        let Some(timed) = timed else { return };
        self.series[index].put(timed, row_start(Interval::ALL[index], timed.bar.start));
        self.saving.revised(index, timed.bar.start);
    }
}

/// Merges the prices of bars that are in the order of time.
fn merged(bars: impl IntoIterator<Item = TimedBar>) -> Option<TimedBar> {
    let with_edges = |timed: TimedBar| {
        let start = timed.bar.start;
        TimedBar { edges: timed.edges.or(Some(Edges { first: start, last: start })), ..timed }
    };
    bars.into_iter().filter(|timed| timed.bar.count > 0).map(with_edges).reduce(|mut merged, next| {
        merged.append(&next);
        merged
    })
}
