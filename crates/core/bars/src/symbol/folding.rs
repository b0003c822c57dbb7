//! The steps of a [start](crate::Start) in the bars of one symbol.

use tickwire_faults::mutated;

use super::{PerInterval, SymbolBars, SymbolHours, trades::EARLY_START_US};
use crate::{
    Bar, BarNote, Interruption, Interval, LostTime, SeriesBar, TradeBar, TradeMutation,
    builder::Bounds,
    fold::Staleness,
    saved::RowBars,
    series::Series,
    timed::{Edges, TimedBar},
    unite::prevailing,
};

/// How the trades in bars from elsewhere relate to the ledger.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum History {
    /// They are earlier trades of the same history.
    Same,
    /// They have more records than the ledger, which is about to get these.
    Ahead,
    /// They are from a fork that the ledger has taken, with all of its records or with those that it still had.
    Merged { is_whole: bool },
    /// The ledger knows nothing of them, as after the expiry of its symbol.
    Unknown,
}

impl<B: SeriesBar> SymbolBars<B> {
    /// Shows where bars are wrong for the time being. `bars` are some of one interval, oldest first.
    pub(crate) fn mark_incomplete(&mut self, interval: Interval, bars: &mut [B], is_saved: bool) {
        let mut starts: Vec<_> = self.stale_in(interval, i64::MIN..i64::MAX).collect();
        // Without a store, only the previous owner had the bars before its head.
        let known_from = self.series[interval.index()].known_from;
        starts.extend((!is_saved && known_from > i64::MIN).then_some(known_from));

        for start in starts {
            if let Ok(place) = bars.binary_search_by_key(&start, B::start) {
                bars[place] = bars[place].with_bar(Bar { gap: true, ..*bars[place].bar() });
            }
        }
    }

    /// Marks the bars that the first trade after an interruption is about to reach.
    #[cold]
    pub(super) fn end_interruption(&mut self, ts: i64) {
        let Some(starts) = self.starts_at(ts) else { return };
        self.fold.is_interrupted = false;
        if self.has_begun_since_loss(ts) {
            return;
        }

        for (series, start) in self.series().iter_mut().zip(starts) {
            series.mark_at(start);
        }
    }

    /// Whether the market was closed when a node was last lost, and has opened for this trade since.
    fn has_begun_since_loss(&self, ts: i64) -> bool {
        self.hours.as_ref().is_some_and(|hours| hours.market.has_begun_after(hours.since, ts))
    }
}

impl SymbolBars<TradeBar> {
    pub(crate) fn make_provisional(&mut self) {
        self.fold.is_provisional = true;
        self.series.iter_mut().for_each(|series| series.missing_history = true);
    }

    /// Prepares decoded bars for their next trade. They take the place of the `former` ones.
    pub(crate) fn continue_in(&mut self, hours: Option<SymbolHours>, former: Option<&Self>) {
        self.hours = hours;
        self.revised = former.map(|former| former.revised).unwrap_or_default();
        self.saving.is_restored = former.is_some_and(|former| former.saving.is_restored);
        self.note_newest_day();
        for series in &mut self.series {
            series.built_from = series.known_from;
        }
    }

    /// When the last trade of united bars was accepted, if they have taken a part that was ahead of their ledger.
    pub(crate) fn accepted_beyond_position(&mut self) -> Option<i64> {
        let day = self.series()[Interval::Day.index()].newest_first().next()?;
        Some(day.totals.accepted.last).filter(|last| self.fold.is_united && *last > self.fold.position.accepted_us)
    }

    fn note_newest_day(&mut self) {
        self.newest_day = self.series[Interval::Day.index()].newest_start().unwrap_or(i64::MIN);
    }

    /// Ends the provisional state without a head. `handed` has all earlier trades, if it is there. `stored` is added
    /// next, and `lacks_records` says that it certainly ends too early.
    pub(crate) fn unite_parts(
        &mut self,
        handed: Option<Self>,
        stored: &RowBars<TradeBar>,
        lacks_records: bool,
        has_past: bool,
    ) {
        let is_empty = self.series()[0].is_empty();
        let has_stored = stored.iter().any(|bars| !bars.is_empty());
        self.fold.is_interrupted |= is_empty && handed.is_none() && (has_past || has_stored);

        if let Some(mut handed) = handed {
            handed.series().iter_mut().for_each(Series::flatten);
            handed.fold.stale.iter().for_each(|(place, staleness)| self.fold.note_stale(*place, *staleness));
            self.prepend(&mut handed);
        }

        for (series, stored) in self.series.iter_mut().zip(stored) {
            series.begins_whole &= !lacks_records;
            series.flatten();
            let newest_stored = stored.iter().map(TradeBar::start).max();
            let first_known = if series.overflow.has_store() { series.oldest_start().or(newest_stored) } else { None };
            series.known_from = first_known.unwrap_or(i64::MIN);
            if lacks_records && is_empty {
                series.mark_next();
            }
        }
        self.fold.is_provisional = false;
        self.fold.is_united = true;
        self.fold.is_exact = false;

        if lacks_records && !stored[0].is_empty() {
            self.add_parts(stored.clone(), PerInterval::default());
        }
    }

    /// Marks what the records after the last saved second can have reached: any later bar, or an earlier trade.
    pub(crate) fn lose_after(&mut self, ts: i64) {
        let time = LostTime { until: ts, ..LostTime::around(ts) };
        self.lose(self.fold.lost.map_or(time, |later| later.with(time)));
    }

    /// Adds the bars of stores and other owners. Before `archived`, a store has them in archived rows.
    pub(crate) fn add_other(
        &mut self,
        other: &RowBars<TradeBar>,
        archived: PerInterval<Option<i64>>,
        history: History,
    ) {
        match history {
            History::Same if self.fold.is_exact && !mutated(TradeMutation::ArchiveAheadOfHead) => self.add_older(other),
            History::Same => self.add_parts(other.clone(), archived),
            History::Unknown if !self.fold.is_exact => {
                // The ledger may still get the last trades of these parts.
                if let Some(end) = other[0].iter().map(TradeBar::start).max() {
                    self.lose(LostTime { from: end, until: end.saturating_add(Interval::Second.micros()) });
                }
                self.add_parts(other.clone(), archived);
            }
            History::Unknown if self.fold.is_united => {
                self.add_older(other);
                self.add_lost_parts(other, archived);
            }
            History::Unknown | History::Ahead => self.add_older(other),
            History::Merged { is_whole } => {
                self.fold.is_exact = true;
                self.doubt_versions(other);
                self.add_older(other);
                if !is_whole {
                    self.add_lost_parts(other, archived);
                }
            }
        }
        self.mark_lost_time();
    }

    /// Adds the bars before the known ones.
    fn add_older(&mut self, other: &RowBars<TradeBar>) {
        let newest = self.series()[0].newest_start().or_else(|| other.iter().flatten().map(TradeBar::start).max());
        for (series, other) in self.series.iter_mut().zip(other) {
            series.add_older(other.clone(), newest.unwrap_or_default());
        }
    }

    /// Adds the bars of the time of which the ledger has lost trades.
    fn add_lost_parts(&mut self, other: &RowBars<TradeBar>, archived: PerInterval<Option<i64>>) {
        let Some(LostTime { from, until }) = self.fold.lost else { return };
        let mut parts = other.clone();
        for (parts, series) in parts.iter_mut().zip(&self.series) {
            parts.retain(|bar| (series.start_of(from)..=until).contains(&bar.start()));

            // The revisions of marks must not outweigh further trades.
            for part in parts {
                if let Some(own) = series.timed_at(part.start()).filter(|own| own.totals.trades < part.totals.trades) {
                    part.bar.revision = part.bar.revision.max(own.bar.revision);
                }
            }
        }
        if parts.iter().any(|parts| !parts.is_empty()) {
            self.add_parts(parts, archived);
        }
    }

    /// Adds bars that can be parts of the own ones.
    fn add_parts(&mut self, stored: RowBars<TradeBar>, archived: PerInterval<Option<i64>>) {
        let newest_own = self.series()[0].newest_start();
        let newest = stored.iter().flatten().map(TradeBar::start).chain(newest_own).max().unwrap_or_default();
        // The rules for restored bars add up parts, and complete a long bar from its shorter ones.
        let unbounded = Bounds { bars: [usize::MAX / 2; Interval::ALL.len()], symbols: 1, is_saved: false };
        let mut all = Self::new(&unbounded, self.hours.clone());
        let mut parts = stored;
        parts.iter_mut().zip(&self.series).for_each(|(parts, series)| parts.extend(series.newest_first()));
        all.restore(parts);

        let newest_second = all.series[0].newest_known().unwrap_or(newest);
        let edges = Edges { first: newest_second.saturating_sub(EARLY_START_US), last: newest_second };
        for (index, (series, all)) in self.series.iter_mut().zip(&all.series).enumerate() {
            let unarchived = [archived[index], series.oldest_start()].into_iter().flatten().min();
            self.saving.archived[index] = self.saving.archived[index].or(archived[index].and(unarchived));
            if let Some(changed) = series.take_united(all.restored_bars(), newest, edges) {
                self.saving.revised(index, changed);
            }
        }
        self.saving.knows_newest_row = false;
        self.note_newest_day();
    }

    /// Notes that no further store is coming.
    pub(crate) fn complete(&mut self, is_saved: bool) {
        if std::mem::replace(&mut self.fold.is_complete, true) {
            return;
        }
        self.fold.is_exact = true;

        if is_saved && let Some(newest) = self.series()[0].newest_start() {
            self.series
                .iter_mut()
                .for_each(|series| series.known_from = series.known_from.min(series.loaded_from(newest)));
        }
        self.mark_lost_time();
    }

    /// Makes each exact bar a later version than the others, so that it prevails in the stores.
    ///
    /// Without a fork, a larger version has later trades, of which the ledger is about to hear. Only a higher revision
    /// must be outranked then: it is from a repair after the head, which no replay repeats.
    pub(crate) fn outrank(&mut self, others: &RowBars<TradeBar>, has_fork: bool, now_us: i64) {
        self.series();
        for (index, others) in others.iter().enumerate() {
            for other in others {
                let own = self.series[index].timed_at(other.start()).filter(|own| {
                    (has_fork || (other.bar.revision > own.bar.revision && !other.bar.gap))
                        && self.can_change(index, own.bar.start)
                        && self.fold.stale.get(&(Interval::ALL[index], own.bar.start)) <= Some(&Staleness::Prices)
                });
                if let Some((own, later)) = own.and_then(|own| Some((own, prevailing(own.whole(), other)?))) {
                    self.change_bar(index, other.start(), |_| TimedBar {
                        edges: own.edges,
                        ..TimedBar::untimed(later)
                    });
                    self.note_revision(now_us);
                }
            }
        }
    }

    /// Gives each marked bar the revision of its shorter versions. Otherwise, one of those could hide its next trades.
    pub(crate) fn keep_revisions(&mut self, others: &RowBars<TradeBar>) {
        self.series();
        for (index, other) in others.iter().enumerate().flat_map(|(index, bars)| bars.iter().map(move |it| (index, it)))
        {
            // A mark takes a revision of its own. Otherwise, the next cancellation would be mistaken for it.
            let revision = other.bar.revision.saturating_add((other.bar.revision > 0 && !other.bar.gap).into());
            let is_behind = |own: &TimedBar<TradeBar>| {
                own.bar.gap && own.bar.revision < revision && own.totals.trades >= other.totals.trades
            };
            let own = self.series[index].timed_at(other.start()).filter(is_behind);
            if let Some(own) = own.filter(|own| self.can_change(index, own.bar.start)) {
                self.put(index, Some(TimedBar { bar: Bar { revision, ..own.bar }, ..own }));
            }
        }
    }

    pub(crate) fn mark_lost(&mut self, notes: &[BarNote]) {
        for note in notes {
            match note {
                BarNote::Lost(ts) => self.mark_refused(*ts),
                BarNote::LostInDay(ts) => {
                    let day = Interval::Day.index();
                    let start = self.starts_at(*ts).map_or(self.newest_day_at(*ts), |starts| starts[day]);
                    self.series();
                    self.change_bar(day, start, TimedBar::with_lost_change);
                }
            }
        }
    }

    /// Marks the bars of a time, now and whenever further ones appear.
    pub(crate) fn lose(&mut self, time: LostTime) {
        let lost = Some(time.after(self.fold.lost));
        if std::mem::replace(&mut self.fold.lost, lost) != lost {
            self.mark_lost_time();
            self.note_revision(i64::MIN);
            self.saving.changed();
        }
    }

    fn mark_lost_time(&mut self) {
        let Some(LostTime { from, until }) = self.fold.lost else { return };
        self.mark_missed(from);
        self.mark_refused(until);

        self.series();
        for index in 0..self.series.len() {
            let unmarked = self.series[index].timed_in(from..until).filter(|timed| !timed.bar.gap);
            let starts: Vec<_> = unmarked.map(|timed| timed.bar.start).collect();
            starts.into_iter().for_each(|start| self.change_bar(index, start, TimedBar::with_lost_change));
        }
    }

    /// Marks the bars on both sides of the place where trades may be missing.
    pub(crate) fn mark_interruption(&mut self, Interruption { before_ts, after_ts }: Interruption, now_us: i64) {
        self.series();
        // Without any trade before it, the ledger does not know the time of the loss.
        if before_ts.or(after_ts).is_none()
            && let Some(ts) = self.series[0].newest_start()
        {
            self.mark_missed(ts);
        }

        let starts = before_ts.and_then(|ts| self.starts_at(ts));
        for (interval, start) in Interval::ALL.into_iter().zip(starts.into_iter().flatten()) {
            let end = if interval == Interval::Day {
                self.end_of_day(start)
            } else {
                start.saturating_add(interval.micros())
            };
            if end > now_us {
                self.change_bar(interval.index(), start, TimedBar::with_lost_change);
            }
        }

        match after_ts {
            Some(ts) if self.has_begun_since_loss(ts) => {}
            Some(ts) => self.mark_missed(ts),
            None => {
                self.fold.is_interrupted = true;
                self.saving.changed();
            }
        }
    }
}
