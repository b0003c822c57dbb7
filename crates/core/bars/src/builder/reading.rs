//! Reads the bars in memory, with the imported ones in the place of live ones.

use tickwire_quotes::Symbol;

use super::BarBuilder;
use crate::{
    BarPrice, DailyBar, DayRange, Interval, Position, Revised, SeriesBar, TradeBar, fold::Fold,
    imported::RecentImports, packed::typed, series::Series, symbol::PerInterval,
};

impl<B: SeriesBar> BarBuilder<B> {
    /// Sets or removes the imported bars of a symbol. Returns `false` if there is no room.
    pub(crate) fn set_imports(&mut self, symbol: &Symbol, recent: Option<RecentImports>) -> bool {
        let had_imports = self.imports.remove(symbol).is_some();
        if had_imports || recent.is_some() {
            self.revisions.add(symbol);
        }
        self.refused_imports.remove(symbol);
        let Some(recent) = recent else { return true };
        let has_room = had_imports || self.room_for_imports() > 0 || self.has(symbol);
        self.imports.extend(has_room.then(|| (symbol.clone(), Box::new(recent))));
        self.refused_imports.extend((!has_room).then(|| symbol.clone()));
        has_room
    }

    /// The symbols whose imported bars were refused, and would fit now.
    pub(crate) fn imports_with_room(&self) -> impl Iterator<Item = &Symbol> {
        self.refused_imports.iter().take(self.room_for_imports())
    }

    /// The imported bars of a symbol, and the live ones that they have just followed.
    pub(crate) fn imports(&mut self, symbol: &Symbol) -> Option<(&mut RecentImports, Option<&PerInterval<Series<B>>>)> {
        let recent = self.imports.get_mut(symbol)?;
        let Some(live) = self.symbols.get_mut(symbol) else { return Some((recent, None)) };
        let (revised, hours) = (live.revised, live.market_hours());
        let live = live.series();
        recent.follow(live, revised, hours.as_deref());
        Some((recent, Some(live)))
    }

    /// The newest `limit` bars that start in `from..to`, oldest first.
    pub(crate) fn bars(&mut self, symbol: &Symbol, interval: Interval, from: i64, to: i64, limit: usize) -> Vec<B> {
        let Some((recent, live)) = self.imports(symbol) else {
            return self.live_bars(symbol, interval, from, to, limit);
        };
        oldest_first(recent.shown(live, interval, from..to).take(limit).map(typed))
    }

    /// The same without imported bars.
    pub(crate) fn live_bars(
        &mut self,
        symbol: &Symbol,
        interval: Interval,
        from: i64,
        to: i64,
        limit: usize,
    ) -> Vec<B> {
        let Some(bars) = self.symbols.get_mut(symbol) else { return Vec::new() };
        let mut found = oldest_first(bars.series_of(interval).known_in(from..to).take(limit));
        if B::PRICE == BarPrice::Trade {
            bars.mark_incomplete(interval, &mut found, self.bounds.is_saved);
        }
        found
    }

    /// The start of the oldest bar.
    pub(crate) fn oldest(&mut self, symbol: &Symbol, interval: Interval) -> Option<i64> {
        self.oldest_live(symbol, interval).or_else(|| self.imports.get(symbol)?.oldest(interval))
    }

    /// The time from which the memory has all bars that were not imported.
    pub(crate) fn complete_from(&mut self, symbol: &Symbol, interval: Interval) -> Option<i64> {
        let series = self.symbols.get_mut(symbol)?.series_of(interval);
        series.oldest_known().map(|oldest| oldest.max(series.known_from)).max(series.restored_whole_from())
    }

    pub(crate) fn built_from(&mut self, symbol: &Symbol, interval: Interval) -> Option<i64> {
        let bars = self.symbols.get_mut(symbol).filter(|bars| B::PRICE == BarPrice::Mid || bars.fold.is_exact)?;
        let series = bars.series_of(interval);
        Some(series.oldest_start()?.max(series.built_from))
    }

    fn oldest_live(&mut self, symbol: &Symbol, interval: Interval) -> Option<i64> {
        self.symbols.get_mut(symbol)?.series_of(interval).oldest_known()
    }

    /// The mark of the last change of older bars.
    pub(crate) fn revised(&mut self, symbol: &Symbol) -> Revised {
        let live = self.symbols.get_mut(symbol).map(|bars| bars.revised).unwrap_or_default();
        self.imports.get(symbol).map_or(live, |recent| live.with_imports(recent.version()))
    }

    /// The newest daily bars, oldest first. They include two with prices, if the memory has so many.
    pub(crate) fn daily_bars(&mut self, symbol: &Symbol) -> Vec<DailyBar> {
        let mut bars = self.bars(symbol, Interval::Day, i64::MIN, i64::MAX, 2);
        if bars.iter().any(|day| day.bar().count == 0) {
            bars = self.bars(symbol, Interval::Day, i64::MIN, i64::MAX, usize::MAX);
        }

        let imports = self.imports.get(symbol).map(|recent| recent.days());
        let import = |start| imports.and_then(|days| days.version_at(start)).unwrap_or(0);
        let removed = imports.into_iter().flat_map(|days| days.removed()).map(|start| (start, None));
        let all = bars.into_iter().map(|bar| (bar.start(), Some(bar.any()))).chain(removed);

        let mut all: Vec<_> = all.map(|(start, bar)| DailyBar { start, bar, import: import(start) }).collect();
        all.sort_by_key(|day| day.start);
        all
    }

    /// The same for a comparison with a summary. Bars that lack a record of its ledger would only mislead it.
    pub(crate) fn daily_bars_at(&mut self, symbol: &Symbol, position: Position) -> Vec<DailyBar> {
        let is_behind = |fold: &Fold| fold.is_provisional || fold.position != position || !fold.stale.is_empty();
        if B::PRICE == BarPrice::Trade && self.symbols.get_mut(symbol).is_some_and(|bars| is_behind(&bars.fold)) {
            return Vec::new();
        }
        self.daily_bars(symbol)
    }

    /// High and low of the newest day.
    pub(crate) fn day(&mut self, symbol: &Symbol) -> Option<DayRange> {
        let day = *self.bars(symbol, Interval::Day, i64::MIN, i64::MAX, 1).first()?.bar();
        Some(DayRange { start: day.start, high: day.high, low: day.low, gap: day.gap })
    }
}

impl BarBuilder<TradeBar> {
    /// The newest `limit` bars before a time that have a revision, and whose last change was accepted since another time. Oldest first.
    pub(crate) fn revised_bars(
        &mut self,
        symbol: &Symbol,
        interval: Interval,
        before: i64,
        since_us: i64,
        limit: usize,
    ) -> Vec<TradeBar> {
        let Some(bars) = self.symbols.get_mut(symbol).filter(|bars| bars.revised.accepted_us >= since_us) else {
            return Vec::new();
        };
        let is_revised =
            |it: &TradeBar| it.bar.start < before && it.bar.revision > 0 && it.totals.accepted.last >= since_us;
        let live = oldest_first(bars.series_of(interval).newest_first().filter(is_revised).take(limit));
        let Some((recent, _)) = self.imports(symbol) else { return live };
        live.into_iter().filter_map(|bar| recent.instead_of(interval, bar.any())).map(typed).collect()
    }
}

fn oldest_first<B>(newest_first: impl Iterator<Item = B>) -> Vec<B> {
    let mut bars: Vec<_> = newest_first.collect();
    bars.reverse();
    bars
}
