//! Adds trades to the bars of a symbol, and removes them.
//!
//! A trade changes its minute and all longer bars together, or none of them. So the minutes of a day add up to the day.

use std::{array::from_fn, collections::BTreeSet};

use tickwire_quotes::Decimal;

use super::{LATE_MAX_US, PerInterval, SymbolBars};
use crate::{
    Bar, BarPrice, Interval, SeriesBar,
    builder::Applied,
    fold::{STALE_MAX, Staleness},
    resting::Transfer,
    row_start,
    timed::{Edges, TimedBar},
    trade_input::{BarTrade, RememberedPrices, TradeRole},
};

const DAY_US: i64 = Interval::Day.micros();

/// A trading day can begin this long before its date: on the evening before a weekend and holidays.
pub(crate) const EARLY_START_US: i64 = 14 * DAY_US;

/// Changes whenever bars change that are not the newest ones.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Revised {
    times: u64,
    /// When the last such change was accepted.
    pub(crate) accepted_us: i64,
}

impl Revised {
    pub(super) fn transfer(&mut self, io: &mut impl Transfer) {
        io.count(&mut self.times);
        io.time(&mut self.accepted_us);
    }

    /// The mark with this version of the imported bars.
    pub(crate) fn with_imports(self, version: u64) -> Self {
        Self { times: self.times.wrapping_add(version), ..self }
    }
}

impl<B: SeriesBar> SymbolBars<B> {
    /// Adds or removes a trade.
    pub(crate) fn apply_trade(&mut self, trade: &BarTrade) -> Applied {
        if self.fold.is_interrupted && trade.role == TradeRole::New {
            self.end_interruption(trade.ts);
        }

        let applied = self.add_or_remove(trade);
        if self.fold.lost.is_some_and(|lost| trade.ts <= lost.until) {
            self.mark_missed(trade.ts);
        }
        applied
    }

    fn add_or_remove(&mut self, trade: &BarTrade) -> Applied {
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
        let is_applicable = changing.iter().zip(&changed).all(|(can, changed)| !can || changed.is_some());
        self.note_revision(trade.accepted_us);

        // Without a store, a minute can be lost for good while its day goes on.
        let may_wait = self.fold.may_wait();
        let has_store = self.series[0].overflow.has_store();
        let is_minute_unknown = !self.series[Interval::Minute.index()].knows(starts[Interval::Minute.index()]);
        let is_minute_spared = is_minute_unknown && (may_wait || (!has_store && changing[Interval::Day.index()]));
        // A bar from another history may have had this change already. The ledger then builds it again.
        let may_rebuild = trade.role == TradeRole::Removed && self.fold.stale.len() < STALE_MAX;
        if !(is_applicable || may_wait || may_rebuild) || !(changing[Interval::Minute.index()] || is_minute_spared) {
            return Applied::Late;
        }

        for (index, place @ (interval, start)) in Interval::ALL.into_iter().zip(starts).enumerate() {
            let is_in_store = has_store && interval < Interval::Minute && self.fold.stale.len() < STALE_MAX;
            match changed[index] {
                Some(timed) if changing[index] => self.put(index, Some(timed)),
                _ if is_in_store || changing[index] || (may_wait && !self.series[index].knows(start)) => {
                    self.fold.note_stale(place, Staleness::Change);
                    self.saving.changed();
                }
                _ => {}
            }
        }
        if self.fold.stale.is_empty() { Applied::Added } else { Applied::ToStaleBars }
    }

    /// Gives a gap to the bars that lack a price of this time. Where such a bar is missing, or a day cannot change, the next one gets it.
    #[cold]
    pub(crate) fn mark_missed(&mut self, ts: i64) {
        let Some(starts) = self.starts_at(ts) else { return };
        self.series();
        for (index, start) in starts.into_iter().enumerate() {
            if index != Interval::Day.index() && !self.can_change(index, start) {
                continue;
            }
            let next = self.series[index].prices_in(start..i64::MAX).find(|it| self.can_change(index, it.bar.start));
            if let Some(next) = next {
                self.change_bar(index, next.bar.start, TimedBar::with_lost_change);
            }
        }
    }

    /// The same for a price that was refused, which can be later than all bars.
    #[cold]
    pub(crate) fn mark_refused(&mut self, ts: i64) {
        let Some(starts) = self.starts_at(ts) else { return };
        self.mark_missed(ts);
        for (series, start) in self.series.iter_mut().zip(starts) {
            if series.newest_known() < Some(start) {
                series.mark_next();
            }
        }
    }

    /// Builds the prices of changed bars again. A bar needs all its trades for this, or shorter bars that have them all.
    pub(crate) fn rebuild_prices(&mut self, remembered: &RememberedPrices) {
        self.series();
        let changed: Vec<_> = remembered.changed.iter().filter_map(|second| self.starts_at(*second)).collect();
        let mut rebuilt = Rebuilt::default();
        for (index, interval) in Interval::ALL.into_iter().enumerate() {
            let mut starts: Vec<_> = changed.iter().map(|starts| starts[index]).collect();
            starts.dedup();
            for start in starts {
                if let Some((prices, source)) = self.rebuilt(interval, start, remembered) {
                    self.change_bar(index, start, |old| {
                        let new = old.with_prices(&prices);
                        // A shorter bar with a gap may still show a removed price.
                        if prices.bar.gap && new.bar != old.bar { new.with_lost_change() } else { new }
                    });
                    rebuilt[source as usize].insert((index, start));
                    if matches!(source, Source::ShorterBars) && !self.knows_sources(interval, start) {
                        self.fold.note_stale((interval, start), Staleness::Prices);
                    }
                } else if self.may_have_new_edge(interval, start, remembered) {
                    self.fold.note_stale((interval, start), Staleness::Prices);
                }
                self.pass_close_on(index, start);
            }
        }
        self.note_revision(i64::MIN);

        let doubtful =
            Vec::from_iter(remembered.removed.iter().flat_map(|removed| self.may_still_show(*removed, &rebuilt)));
        for (index, start) in doubtful {
            if self.can_wait_for_prices(Interval::ALL[index], start) {
                self.fold.note_stale((Interval::ALL[index], start), Staleness::Prices);
            } else {
                self.change_bar(index, start, TimedBar::with_lost_change);
            }
        }
    }

    /// The shorter bars from before a head can be outdated until all stores are read.
    pub(super) fn knows_sources(&self, interval: Interval, start: i64) -> bool {
        self.fold.is_complete || self.series[source_of(interval).index()].knows(start)
    }

    fn can_wait_for_prices(&self, interval: Interval, start: i64) -> bool {
        self.fold.may_wait()
            || self.fold.stale.contains_key(&(interval, start))
            || self.has_stale_source(interval, start)
    }

    /// Whether a late trade can be the open or the close of a bar, which knows their times only roughly.
    fn may_have_new_edge(&self, interval: Interval, start: i64, remembered: &RememberedPrices) -> bool {
        let timed = self.series[interval.index()].timed_at(start);
        let Some(timed) = timed.filter(|it| it.bar.count > 1 && self.fold.stale.len() < STALE_MAX) else {
            return false;
        };
        timed.edges.is_none_or(|Edges { first, last }| {
            let inside =
                first.saturating_add(source_of(interval).micros())..last.saturating_sub(Interval::Second.micros());
            remembered.changed.iter().any(|second| !inside.contains(second))
        })
    }

    /// Whether one of the shorter bars is stale from which the prices of a bar are built again.
    fn has_stale_source(&self, interval: Interval, start: i64) -> bool {
        let time =
            if interval == Interval::Day { i64::MIN..i64::MAX } else { start..start.saturating_add(interval.micros()) };
        interval != Interval::Second && self.stale_in(source_of(interval), time).next().is_some()
    }

    /// The bars in which a removed price may still be the open, the high, the low or the close.
    fn may_still_show(&mut self, (ts, price): (i64, Decimal), rebuilt: &Rebuilt) -> Vec<(usize, i64)> {
        let mut doubtful = Vec::new();
        for (interval, start) in Interval::ALL.into_iter().zip(self.starts_at(ts).into_iter().flatten()) {
            let place = (interval.index(), start);
            let bar = self.series[place.0].prices_at(start).map(|timed| timed.bar);
            let has_price = bar.is_some_and(|it| it.count > 0 && [it.open, it.high, it.low, it.close].contains(&price));

            let has_doubtful_source = doubtful.iter().any(|(index, _)| *index == source_of(interval).index());
            let is_exact = rebuilt[Source::Trades as usize].contains(&place)
                || (rebuilt[Source::ShorterBars as usize].contains(&place) && !has_doubtful_source);
            if has_price && !is_exact && self.can_change(place.0, start) {
                doubtful.push(place);
            }
        }
        doubtful
    }

    /// Gives the close of a bar to the following bars in which no trade has set prices.
    pub(super) fn pass_close_on(&mut self, index: usize, start: i64) {
        let Some(close) = self.series[index].prices_at(start).map(|timed| timed.bar.close) else { return };
        let unpriced =
            self.series[index].prices_in(start.saturating_add(1)..i64::MAX).take_while(|timed| timed.bar.count == 0);
        let outdated: Vec<_> =
            unpriced.filter(|timed| timed.bar.close != close && self.can_change(index, timed.bar.start)).collect();
        for start in outdated.into_iter().map(|timed| timed.bar.start) {
            self.change_bar(index, start, |part| {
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

    /// Changes a bar. One of quotes can have a restored part too.
    pub(super) fn change_bar(&mut self, index: usize, start: i64, change: impl Fn(TimedBar<B>) -> TimedBar<B>) {
        if let Some(restored) = self.series[index].restored_at(start) {
            let changed = change(TimedBar::untimed(restored)).whole();
            self.series[index].put_restored(changed, row_start(Interval::ALL[index], start));
            self.saving.revised(index, start);
        }
        self.put(index, self.series[index].timed_at(start).map(change));
    }

    pub(super) fn rebuilt(
        &mut self,
        interval: Interval,
        start: i64,
        remembered: &RememberedPrices,
    ) -> Option<(TimedBar, Source)> {
        let index = interval.index();
        let known = self.series[index].prices_at(start).filter(|_| self.can_change(index, start))?;
        let has_all = |prices: &TimedBar| prices.bar.count == known.bar.count;
        let seconds = remembered.seconds.range(start..start.saturating_add(interval.micros()));
        let of_trades = merged(seconds.map(|(_, second)| *second)).filter(|_| interval <= Interval::Minute);
        if let Some(prices) = of_trades.filter(has_all) {
            return Some((prices, Source::Trades));
        }
        let can_merge = interval != Interval::Second && !self.has_stale_source(interval, start);
        let of_bars = if can_merge { self.merge_shorter(interval, start) } else { None };
        of_bars.filter(has_all).map(|prices| (prices, Source::ShorterBars))
    }

    /// The prices of the seconds or minutes in a bar.
    fn merge_shorter(&mut self, interval: Interval, start: i64) -> Option<TimedBar> {
        let shorter = source_of(interval);
        let margin = if interval == Interval::Day && self.hours.is_some() { EARLY_START_US } else { 0 };
        let time = start.saturating_sub(margin)..start.saturating_add(interval.micros() + margin.min(DAY_US));
        let mut bars: Vec<_> = self.series[shorter.index()].prices_in(time).collect();
        bars.retain(|timed| margin == 0 || self.trading_day_at(timed.bar.start) == Some(start));
        merged(bars)
    }

    pub(crate) fn note_revision(&mut self, accepted_us: i64) {
        self.closing.note_changed_bars();
        self.revised.times += 1;
        self.revised.accepted_us = self.revised.accepted_us.max(accepted_us);
    }

    /// The starts of the bars at a time. `None`: the market is closed.
    pub(super) fn starts_at(&mut self, ts: i64) -> Option<PerInterval<i64>> {
        let mut starts = self.series.each_ref().map(|series| series.start_of(ts));
        starts[Interval::Day.index()] = self.trading_day_at(ts)?;
        Some(starts)
    }

    pub(super) fn can_change(&self, index: usize, start: i64) -> bool {
        let series = &self.series[index];
        if B::PRICE == BarPrice::Trade {
            return series.holds(start);
        }
        let row = |time| row_start(Interval::ALL[index], time);
        series.can_change(start, row(start)) && series.unloaded_before().is_none_or(|time| row(time) <= start)
    }

    pub(super) fn put(&mut self, index: usize, timed: Option<TimedBar<B>>) {
        let Some(timed) = timed else { return };
        self.series[index].put(timed, row_start(Interval::ALL[index], timed.bar.start));
        self.saving.revised(index, timed.bar.start);
    }
}

/// From what the prices of a bar were built again.
#[derive(Debug, Clone, Copy)]
pub(super) enum Source {
    Trades,
    ShorterBars,
}

/// The indexes and starts of such bars, for each [`Source`].
type Rebuilt = [BTreeSet<(usize, i64)>; 2];

/// The interval from whose bars the prices of another one are built again.
fn source_of(interval: Interval) -> Interval {
    if interval <= Interval::Minute { Interval::Second } else { Interval::Minute }
}

/// Merges the prices of bars that are in the order of time.
fn merged(bars: impl IntoIterator<Item = TimedBar>) -> Option<TimedBar> {
    let with_edges = |timed: TimedBar| {
        let start = timed.bar.start;
        // A bar that was united from parts has an open from long before its start.
        let Edges { first, last } = timed.edges.unwrap_or(Edges { first: start, last: start });
        TimedBar { edges: Some(Edges { first: first.max(start), last }), ..timed }
    };
    bars.into_iter().filter(|timed| timed.bar.count > 0).map(with_edges).reduce(|mut merged, next| {
        merged.append(&next);
        merged
    })
}
