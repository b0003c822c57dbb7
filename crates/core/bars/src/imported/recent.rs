//! The newest imported bars of a symbol in the memory of its owner, where topics and statistics read them.

use std::ops::Range;

use tickwire_calendar::MarketHours;
use tickwire_quotes::Symbol;

use super::{
    grid::Grid,
    import::has_gap,
    longer::{changes, has_content, merged, rebuilt},
    series::{Entry, ImportedRow, ImportedSeries},
};
use crate::{AnyBar, Bar, Bars, Interval, Revised, SeriesBar, series::Series, symbol::PerInterval};

/// The live bars of the symbol, if it has any.
type Live<'a, B> = Option<&'a PerInterval<Series<B>>>;

/// The newest rows of each interval.
#[derive(Debug)]
pub struct RecentImports {
    series: PerInterval<ImportedSeries>,
    /// Earlier rows are only in the store.
    from: PerInterval<i64>,
    /// Earlier live bars have not changed since they were followed, unless `revised` has.
    followed: PerInterval<i64>,
    revised: Revised,
}

impl Default for RecentImports {
    fn default() -> Self {
        let never = [i64::MIN; Interval::ALL.len()];
        Self {
            series: Interval::ALL.map(ImportedSeries::new),
            from: never,
            followed: never,
            revised: Revised::default(),
        }
    }
}

impl RecentImports {
    /// The number of rows that the memory keeps. They reach about as far as the live bars there.
    #[must_use]
    pub const fn rows(interval: Interval) -> usize {
        match interval {
            Interval::Minute => 4,
            Interval::FiveMinutes => 3,
            _ => 2,
        }
    }

    /// Sets the rows of an interval, which are complete from a time on.
    pub fn set(&mut self, series: ImportedSeries, from: i64) {
        let index = series.interval.index();
        self.series[index] = series;
        self.from[index] = from;
    }

    /// Gives them to the bars of a node, or removes the present ones. Returns `false` if there is no room.
    pub fn replace<B: SeriesBar>(bars: &Bars<B>, symbol: &Symbol, recent: Option<Self>) -> bool {
        bars.with_builder(symbol, |builder| builder.set_imports(symbol, recent))
    }

    /// The symbols that [`replace`](Self::replace) has refused, and for which there is room now.
    #[must_use]
    pub fn with_new_room<B: SeriesBar>(bars: &Bars<B>) -> Vec<Symbol> {
        let mut symbols = Vec::new();
        bars.for_each_builder(|builder| symbols.extend(builder.imports_with_room().cloned()));
        symbols
    }

    /// The rows of a time in the memory of a node that can be newer than their stored copies.
    pub fn newer_rows<B: SeriesBar>(
        bars: &Bars<B>,
        symbol: &Symbol,
        interval: Interval,
        time: &Range<i64>,
    ) -> Vec<ImportedRow> {
        bars.with_builder(symbol, |builder| {
            builder.imports(symbol).map_or(Vec::new(), |(recent, _)| recent.following(interval, time))
        })
    }

    /// The rows in the memory of a node that have followed live bars since the last call.
    pub fn take_unsaved<B: SeriesBar>(bars: &Bars<B>, symbol: &Symbol) -> Vec<(Interval, ImportedRow)> {
        bars.with_builder(symbol, |builder| {
            let Some((recent, _)) = builder.imports(symbol) else { return Vec::new() };
            let series = Interval::ALL.into_iter().zip(&mut recent.series);
            series.flat_map(|(interval, it)| it.take_unsaved(0).into_iter().map(move |row| (interval, row))).collect()
        })
    }

    pub(super) fn following(&self, interval: Interval, time: &Range<i64>) -> Vec<ImportedRow> {
        self.series[interval.index()].following(time)
    }

    pub(crate) fn days(&self) -> &ImportedSeries {
        &self.series[Interval::Day.index()]
    }

    pub(crate) fn version(&self) -> u64 {
        self.series.iter().map(ImportedSeries::version).fold(0, u64::wrapping_add)
    }

    /// Builds the longer bars again whose live bars have changed, such as the day with a repaired minute.
    pub(crate) fn follow<B: SeriesBar>(
        &mut self,
        live: &PerInterval<Series<B>>,
        revised: Revised,
        hours: Option<&MarketHours>,
    ) {
        if std::mem::replace(&mut self.revised, revised) != revised {
            self.followed.fill(i64::MIN);
        }
        for (index, series) in live.iter().enumerate().skip(1) {
            let from = self.followed[index];
            let Some(newest) = self.series[index].newest_built().filter(|newest| *newest >= from) else { continue };
            for bar in series.known_in(from..newest.saturating_add(1)).map(B::any) {
                let entry = self.series[index].entry(bar.bar.start);
                // After a crash, this node can have only a part of the bar.
                if let Some(entry) = entry.filter(|it| it.built.is_some_and(|built| built < changes(bar))) {
                    let parts = Grid(hours).parts_of(Interval::ALL[index], bar.bar.start);
                    let entry = self.rebuilt(entry, bar, index - 1, &live[index - 1], parts);
                    self.series[index].set(bar.bar.start, entry);
                }
            }
            self.followed[index] = series.newest_known().map_or(i64::MIN, |it| it.saturating_sub(series.length()));
        }
    }

    fn rebuilt<B: SeriesBar>(
        &self,
        entry: Entry,
        live: AnyBar,
        shorter: usize,
        live_parts: &Series<B>,
        parts: Range<i64>,
    ) -> Entry {
        let before = merged(live_parts.known_in(parts.clone()).map(B::any));
        let has_live_parts = live_parts.oldest_known().is_some_and(|oldest| oldest <= parts.start)
            || before.is_some_and(|before| before.bar.count >= live.bar.count);
        if !has_live_parts || self.from[shorter] > parts.start {
            let gap = |any: AnyBar| AnyBar { bar: Bar { gap: any.bar.gap || has_content(&live), ..any.bar }, ..any };
            return Entry { bar: entry.bar.map(gap), ..entry };
        }
        let hides_trades =
            live_parts.known_in(parts.clone()).map(B::any).any(|part| self.series[shorter].hides_later_trades(&part));
        let after = merged(self.series[shorter].over(live_parts.known_in(parts.clone()).map(B::any), parts));
        let mut bar = after.map(|after| rebuilt(live.bar.start, Some(live), before, after));
        bar.iter_mut().for_each(|any| any.bar.gap |= hides_trades || (live.bar.gap && !has_gap(before)));
        Entry { bar, built: Some(changes(live)) }
    }

    /// The bars that readers see, newest first. They end where the memory can lack live or imported ones.
    pub(crate) fn shown<'a, B: SeriesBar>(
        &'a self,
        live: Live<'a, B>,
        interval: Interval,
        time: Range<i64>,
    ) -> impl Iterator<Item = AnyBar> {
        let index = interval.index();
        let time = time.start.max(self.from[index])..time.end;
        let own = live.map(|live| live[index].known_in(time.clone()).map(B::any)).into_iter().flatten();
        let mut known = live.and_then(|live| live[index].oldest_known()).unwrap_or(i64::MIN);
        self.series[index].over(own, time).take_while(move |any| {
            if any.bar.start < known {
                known = live.map_or(i64::MIN, |live| known_from(live, interval)).min(known);
            }
            any.bar.start >= known
        })
    }

    /// The bar that readers see in the place of a live one.
    pub(crate) fn instead_of(&self, interval: Interval, live: AnyBar) -> Option<AnyBar> {
        self.series[interval.index()].entry(live.bar.start).map_or(Some(live), |entry| entry.bar)
    }

    pub(crate) fn oldest(&self, interval: Interval) -> Option<i64> {
        self.series[interval.index()].bars_in(i64::MIN..i64::MAX).next().map(|any| any.bar.start)
    }

    pub(crate) fn capacity_bytes(&self) -> usize {
        size_of::<Self>() + self.series.iter().map(ImportedSeries::capacity_bytes).sum::<usize>()
    }
}

/// The time from which the store has no further live bars.
fn known_from<B: SeriesBar>(live: &PerInterval<Series<B>>, interval: Interval) -> i64 {
    let series = &live[interval.index()];
    let prices = |series: &Series<B>| series.known_newest_first().map(|bar| bar.bar().count).sum::<u64>();
    if prices(series) >= prices(&live[Interval::Day.index()]) { i64::MIN } else { series.kept_from() }
}
