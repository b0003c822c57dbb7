//! Changes the restored bars of a series when further stores are read.

use super::Series;
use crate::{AcceptedPeriod, Bar, BarPrice, SeriesBar, TradeTotals, unite::are_separate};

impl<B: SeriesBar> Series<B> {
    pub(crate) fn restored_bars(&self) -> Vec<B> {
        self.restored.iter_as().collect()
    }

    pub(crate) fn drop_restored_before(&mut self, time: i64) {
        self.restored.remove_oldest(self.restored.before(time));
    }

    /// The stores may have further bars among the restored ones before this time. Each gives only its newest rows.
    pub(crate) fn restored_whole_from(&self) -> Option<i64> {
        let loaded = self.length.saturating_mul(self.bars_max.try_into().unwrap_or(i64::MAX));
        let from = self.newest_known()?.saturating_sub(loaded).min(self.oldest_start().unwrap_or(i64::MAX));
        Some(self.unloaded_before()?.max(from))
    }

    /// Removes the own bars up to `last`. If that one `has_later` prices than its saved version, the larger prevails.
    pub(crate) fn yield_until(&mut self, last: i64, has_later: bool) {
        let shared = self.timed_at(last).filter(|_| has_later).map(|mut timed| {
            B::trade_totals(&mut timed.totals).into_iter().for_each(|it| it.accepted = AcceptedPeriod::UNKNOWN);
            timed.bar.gap = true;
            timed.whole()
        });
        let later: Vec<_> = self.timed_in(last.saturating_add(1)..i64::MAX).collect();

        self.first = later.first().map_or(last, |timed| timed.bar.start);
        self.missing_history = true;
        self.overflow.remove_before(last.saturating_add(1));
        self.set_bars(later);
        self.restore(Vec::from_iter(shared));
        if B::PRICE == BarPrice::Trade {
            self.flatten();
        }
    }

    pub(crate) fn first_restored_gap(&self) -> Option<i64> {
        self.restored.first_gap()
    }

    /// The restored bars from a time on that have no price in common with the others.
    pub(crate) fn restored_before_own(&self, from: i64) -> Vec<B> {
        let mut bars: Vec<B> = self.restored.range(self.restored.before(from)..self.restored.len()).collect();
        if let Some(own) = self.timed_bars().next().map(|timed| timed.whole()) {
            let first = own.start().min(self.first);
            bars.retain(|bar| bar.start() < first || (own.start() == first && are_separate(bar, &own)));
        }
        bars
    }

    /// Replaces a restored bar by the sum of its shorter bars, if that is larger and one of them all has a gap.
    pub(crate) fn rebuild_restored(&mut self, start: i64, parts: impl Iterator<Item = B> + Clone) {
        let size = |bar: &B| bar.totals().map_or(bar.bar().count, |totals| totals.trades);
        let has_gap = |known: &B| known.bar().gap || parts.clone().any(|part| part.bar().gap);
        let Some(known) = self.restored_at(start).filter(has_gap) else { return };

        // Each revision of trades can be a cancellation that came too late for the shorter bars.
        let cancelled = known.totals().map_or(0, |_| known.bar().revision);
        let known_size = size(&known).saturating_add(cancelled.into());
        let Some(sum) = parts.reduce(B::followed_by).filter(|sum| size(sum) > known_size) else { return };

        let Bar { high, low, revision, .. } = *known.bar();
        let bar = *sum.bar();
        let bar = Bar { start, high: high.max(bar.high), low: low.min(bar.low), revision, gap: true, ..bar };

        // Rows lack the periods of most parts. With one that is too short, a part could be added again.
        let mut totals = sum.totals().unwrap_or(TradeTotals::ZERO);
        totals.accepted = AcceptedPeriod::UNKNOWN;

        self.restored.put(B::join(bar, B::make_totals(|| totals)).any());
    }
}
