//! Unites the rows of bars that several folders have saved.
//!
//! Each owner of a symbol saves only the bars that it had, so two rows with the same key can both have bars that the other one lacks.

use std::collections::BTreeMap;

use bytes::Bytes;
use tickwire_quotes::Symbol;

use super::{
    Bar, SeriesBar, UnsavedBars,
    archive::ARCHIVES,
    row_wire::{decode_row, encode_row},
    saved::RowBars,
    unite::unite_same,
};

/// The content of a row of complete bars.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ArchivedRow {
    /// As in [`SavedBars`](super::SavedBars).
    pub position: (u64, u64),
    /// The bars.
    pub value: Bytes,
}

impl ArchivedRow {
    /// The position counts only the bars up to `complete`. A later one was open, and its owner must still be able to replace the row.
    fn new<B: SeriesBar>(bars: &RowBars<B>, complete: u64) -> Self {
        let counted = bars.iter().flatten().filter(|bar| bar.start().unsigned_abs() <= complete);
        let changes = counted.map(|bar| bar.changes().saturating_add(u64::from(bar.bar().revision)));
        Self { position: (complete, changes.fold(0, u64::saturating_add)), value: encode_row(bars) }
    }

    /// The row with the bars of both, in which nothing counts twice. `None` if one of them is unreadable.
    #[must_use]
    pub fn unite<B: SeriesBar>(&self, other: &Self) -> Option<Self> {
        self.unite_with::<B>(other, |_, _| {})
    }

    /// The same for a stored row with bars of quotes and the one that the present owner saves.
    #[must_use]
    pub fn continued_by(&self, later: &Self) -> Option<Self> {
        self.unite_with(later, take_news)
    }

    fn unite_with<B: SeriesBar>(&self, other: &Self, prepare: fn(&mut [B], &[B])) -> Option<Self> {
        let mut bars = decode_row::<B>(self.value.clone()).ok()?;
        for (bars, more) in bars.iter_mut().zip(decode_row::<B>(other.value.clone()).ok()?) {
            prepare(bars, &more);
            bars.extend(more);
            unite_same(bars);
        }
        let known = self.position.max(other.position);
        let united = Self::new(&bars, known.0);
        Some(Self { position: united.position.max(known), ..united })
    }

    /// Spreads the row with the newest bars of a symbol over the rows that stay, by their keys. There are none if it is unreadable.
    #[must_use]
    pub fn from_newest<B: SeriesBar>(symbol: &Symbol, newest: Bytes) -> Vec<(String, Self)> {
        let mut archived = Vec::new();
        for (index, bars) in decode_row::<B>(newest).unwrap_or_default().into_iter().enumerate() {
            let open = bars.last().map(B::start);
            let mut rows = BTreeMap::<i64, RowBars<B>>::new();
            for bar in bars {
                rows.entry(ARCHIVES[index].row_of(bar.start())).or_default()[index].push(bar);
            }
            for (row, bars) in rows {
                let complete = bars[index].iter().map(B::start).rfind(|start| Some(*start) != open);
                archived
                    .push((ARCHIVES[index].key(symbol, row), Self::new(&bars, complete.map_or(0, i64::unsigned_abs))));
            }
        }
        archived
    }
}

/// Of two bars of quotes, the one with the larger count prevails. This keeps what a later one adds nevertheless.
fn take_news(stored: &mut [Bar], later: &[Bar]) {
    for later in later.iter().filter(|later| later.gap) {
        let Some(stored) = stored.iter_mut().find(|stored| stored.start == later.start) else { continue };
        // Two versions of the same part of a bar would have the same open.
        if stored.open != later.open && stored.close != later.close {
            stored.close = later.close;
            stored.gap = true;
        }
        // A quote was too late for the bar.
        stored.gap |= later.count == stored.count && later.revision > stored.revision;
    }
}

impl UnsavedBars {
    /// The keys of those unsaved rows whose stored versions may have further bars.
    #[must_use]
    pub fn unread_rows(&self) -> &[String] {
        &self.unread
    }
}

#[test]
fn stored_bar_takes_a_gap_only_with_a_revision() {
    let bar = super::timed::TimedBar::<Bar>::new(0, 0, "1".parse().unwrap(), ());
    let row = |bar: Bar| {
        let mut bars = RowBars::default();
        bars[0].push(bar);
        ArchivedRow::new(&bars, 0)
    };
    let stored = row(bar.bar);
    let revised = row(bar.with_lost_change().bar);

    assert_eq!(stored.continued_by(&revised), Some(revised));
    assert_eq!(stored.continued_by(&row(Bar { gap: true, ..bar.bar })), Some(stored));
}
