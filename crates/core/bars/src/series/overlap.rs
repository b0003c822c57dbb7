//! Keeps a bar of quotes from being added to its own saved copy.
//!
//! After a restart or a takeover, the first bar of each series is the sum of a saved part and the quotes since then.
//! That sum is saved too, and can return from any store. Bars of trades know the time that they cover, and need none of
//! this. For quotes, the newest saved second shows which of them a copy can already have.

use tickwire_faults::mutated;

use super::Series;
use crate::{Bar, BarPrice, HistoryMutation, Interval, SeriesBar, symbol::PerInterval};

/// The quotes in the first bar of a series that a saved version of it may have too.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Overlap {
    first: Bar,
    quotes: u64,
}

impl Overlap {
    /// The overlap of each series with saved bars whose newest second starts at this time.
    pub(crate) fn of<B: SeriesBar>(
        own: &PerInterval<Series<B>>,
        saved_second: Option<i64>,
    ) -> PerInterval<Option<Self>> {
        let until = saved_second.unwrap_or(i64::MIN);
        if B::PRICE == BarPrice::Trade || until < own[0].first || mutated(HistoryMutation::SavedCopyAdded) {
            return PerInterval::default();
        }

        // The shortest bars that are still in memory give the closest upper bound.
        let shortest = own.iter().find(|series| series.first_part().is_some());
        let covered = shortest.into_iter().flat_map(|series| series.timed_in(i64::MIN..until.saturating_add(1)));
        let quotes = covered.map(|timed| timed.bar.count).fold(0, u64::saturating_add);

        own.each_ref().map(|series| series.first_part().map(|first| Self { first, quotes: quotes.min(first.count) }))
    }

    /// A saved bar without these quotes. `None` if it has no others.
    pub(crate) fn remove_from<B: SeriesBar>(self, saved: B) -> Option<B> {
        let bar = *saved.bar();
        if bar.start != self.first.start {
            return Some(saved);
        }

        // Another open proves nothing: own quotes can have been saved before the previous owner's part arrived.
        let has_other_quote = bar.low < self.first.low || bar.high > self.first.high;
        let count = bar.count.saturating_sub(self.quotes).max(has_other_quote.into());
        let revision = bar.revision.saturating_sub(self.first.revision);
        (count > 0).then(|| saved.with_bar(Bar { count, revision, ..bar }))
    }

    /// Removes the quotes of `own` from the restored bars of `other`, before both are merged.
    pub(crate) fn remove_between<B: SeriesBar>(own: &PerInterval<Series<B>>, other: &mut PerInterval<Series<B>>) {
        // Restored seconds leave the memory long before the longer bars with their quotes do.
        let saved_second = other[0].newest_restored().or(other[0].is_shortened.then_some(other[0].first));
        for (overlap, series) in Self::of(own, saved_second).into_iter().zip(other) {
            let Some(overlap) = overlap else { continue };
            let rest = series.restored.iter_as::<B>().filter_map(|bar| overlap.remove_from(bar));
            series.restored = rest.map(B::any).collect();
        }
    }
}

impl<B: SeriesBar> Series<B> {
    /// Lets the first bars continue saved ones, if these end before the first quote of a symbol that seemed to be new.
    pub(crate) fn note_earlier_owner(own: &mut PerInterval<Self>, saved_second: Option<i64>) {
        let seconds = &own[0];
        let is_earlier = saved_second.is_some() && seconds.begins_after(saved_second);
        // The generated past of a demo has longer bars before its first second.
        let minutes = &own[Interval::Minute.index()];
        let seemed_new = !seconds.missing_history && minutes.first == minutes.start_of(seconds.first);

        if B::PRICE == BarPrice::Mid && is_earlier && seemed_new {
            for series in own {
                // What was restored from that time on is a mere copy.
                series.restored.truncate(series.restored.before(series.first));
                series.missing_history = true;
            }
        }
    }

    /// Whether the first bar is not archived yet, if all bars before this time are.
    pub(crate) fn is_first_unsaved(&self, archived: Option<i64>) -> bool {
        archived <= Some(self.first)
    }

    /// Gives a first bar of recorded quotes a revision, so that its gap outlasts a union with a larger part.
    ///
    /// Such a part can be in an absent store without a gap, because a bar of the past counts as complete after a pause.
    pub(crate) fn revise_first_part(&mut self, recorded_before: i64) {
        let is_due = |bar: &Bar| bar.revision == 0 && bar.start.saturating_add(self.length) < recorded_before;
        if let Some(first) = self.first_part().filter(is_due) {
            let revised = Bar { revision: 1, ..first };
            match self.newest.front_mut().filter(|timed| timed.bar.start == first.start) {
                Some(timed) => timed.bar = revised,
                None => self.older.put(revised.into()),
            }
        }
    }

    /// The first bar, if it is in memory and a saved part would be added to it.
    fn first_part(&self) -> Option<Bar> {
        let oldest = self.timed_bars().next()?;
        self.lacks_part_of(&oldest.whole()).then_some(oldest.bar)
    }
}
