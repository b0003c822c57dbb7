//! Adds the saved bars of one store after the other.

use tickwire_faults::mutated;

use super::SymbolBars;
use crate::{
    HistoryMutation, Interval, SeriesBar,
    acquiring::RowOrigin,
    row_start,
    saved::RowBars,
    series::{Overlap, Series},
};

impl<B: SeriesBar> SymbolBars<B> {
    /// Adds bars from a store.
    pub(crate) fn restore(&mut self, saved: RowBars<B>) {
        Series::note_earlier_owner(self.series(), saved[0].iter().map(B::start).max());

        self.add_copy(saved);
        self.rebuild_long_bars();
    }

    /// Adds bars that may have some of the prices in memory.
    pub(crate) fn add_copy(&mut self, saved: RowBars<B>) {
        let overlaps = Overlap::of(self.series(), newest_second(&saved));
        for ((series, mut saved), overlap) in self.series.iter_mut().zip(saved).zip(overlaps) {
            if let Some(overlap) = overlap {
                saved = saved.into_iter().filter_map(|bar| overlap.remove_from(bar)).collect();
            }
            series.restore(saved);
        }
    }

    /// Like [`restore`](Self::restore), if the result may differ from the rows of this node.
    pub(crate) fn restore_further(&mut self, saved: RowBars<B>, origin: RowOrigin) {
        let before = self.series().each_ref().map(Series::restored_bars);
        self.restore(saved);

        for ((series, before), interval) in self.series.iter_mut().zip(before).zip(Interval::ALL) {
            if origin == RowOrigin::OtherStore
                && let Some(unloaded) = series.unloaded_before()
            {
                // A store may have further bars between these and the later ones.
                series.drop_restored_before(row_start(interval, unloaded));
            }

            let is_known =
                |bar: &B| before.binary_search_by_key(&bar.start(), B::start).is_ok_and(|at| before[at] == *bar);
            if let Some(changed) = series.restored_bars().into_iter().find(|bar| !is_known(bar)) {
                self.saving.revised(interval.index(), changed.start());
            }
        }
        self.saving.knows_newest_row = false;
    }

    /// Gives up the bars up to a second, because their prices may repeat saved ones.
    pub(crate) fn yield_until(&mut self, second: i64) {
        if self.series()[0].is_empty() || self.series[0].begins_after(Some(second)) {
            return;
        }
        let has_later = self.series[0].newest_start() > Some(second);
        let day = self.trading_day_at(second);

        for (series, interval) in self.series.iter_mut().zip(Interval::ALL) {
            let last = day.filter(|_| interval == Interval::Day).unwrap_or_else(|| series.start_of(second));
            series.yield_until(last, has_later);
        }
    }

    /// Completes restored bars with a gap from their shorter bars.
    ///
    /// While a node is away, another one may continue an outdated copy of a long bar. Then neither version has all
    /// prices, and they cannot be added up. But the short bars of both nodes do not overlap.
    fn rebuild_long_bars(&mut self) {
        for (shorter, interval) in Interval::ALL.into_iter().skip(1).enumerate() {
            // A session can begin at any minute.
            let is_trading_day = interval == Interval::Day && self.hours.is_some();
            let shorter = if is_trading_day { Interval::Minute.index() } else { shorter };
            let gaps = [shorter, interval.index()].map(|index| self.series[index].first_restored_gap());
            let Some(first_gap) = gaps.into_iter().flatten().min() else { continue };
            if mutated(HistoryMutation::LongBarNotRebuilt) {
                continue;
            }

            let from = if is_trading_day { i64::MIN } else { self.series[interval.index()].start_of(first_gap) };
            let mut parts = Vec::new();
            for part in self.series[shorter].restored_before_own(from) {
                let start = match is_trading_day {
                    true => self.trading_day_at(part.start()),
                    false => Some(self.series[interval.index()].start_of(part.start())),
                };
                parts.extend(start.map(|start| (start, part)));
            }

            for parts in parts.chunk_by(|one, next| one.0 == next.0) {
                self.series[interval.index()].rebuild_restored(parts[0].0, parts.iter().map(|(_, part)| *part));
            }
        }
    }
}

/// The start of the last second that saved bars can cover. Retention removes the shortest bars first.
pub(crate) fn newest_second<B: SeriesBar>(saved: &RowBars<B>) -> Option<i64> {
    saved.iter().zip(Interval::ALL).find_map(|(bars, interval)| {
        let newest = bars.iter().map(B::start).max()?;
        Some(newest.saturating_add(interval.micros() - Interval::Second.micros()))
    })
}
