//! Bars that can still change.

use super::{Bar, Interval};
use crate::Decimal;

/// A bar with the event times of its open and close.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct TimedBar {
    pub(super) bar: Bar,
    /// `None` if the times are no longer known.
    pub(super) edges: Option<Edges>,
}

/// The event times of a bar's open and close.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Edges {
    pub(super) first: i64,
    pub(super) last: i64,
}

impl TimedBar {
    /// A bar with one price.
    pub(super) fn new(start: i64, ts: i64, mid: Decimal) -> Self {
        let bar = Bar { start, open: mid, high: mid, low: mid, close: mid, count: 1, revision: 0, gap: false };
        Self { bar, edges: Some(Edges { first: ts, last: ts }) }
    }

    /// Whether a time lies in the second at the start of this bar.
    #[inline]
    pub(super) fn is_second_of(&self, ts: i64) -> bool {
        ts.checked_sub(self.bar.start).is_some_and(|after| (0..Interval::Second.micros()).contains(&after))
    }

    /// Adds the next price. This is the path of nearly all quotes.
    #[inline]
    pub(super) fn add(&mut self, ts: i64, mid: Decimal) {
        let (bar, Some(edges)) = (&mut self.bar, &mut self.edges) else { return };
        bar.high = bar.high.max(mid);
        bar.low = bar.low.min(mid);
        bar.count = bar.count.saturating_add(1);
        if ts < edges.first {
            edges.first = ts;
            bar.open = mid;
        }
        if ts >= edges.last {
            edges.last = ts;
            bar.close = mid;
        }
    }

    /// Merges a later part of the same bar. If the times are unknown, the earlier part has the open and the later part has the close.
    pub(super) fn append(&mut self, later: &Self) {
        let (bar, next) = (&mut self.bar, &later.bar);
        let edges = self.edges.zip(later.edges);
        if edges.is_some_and(|(edges, next)| next.first < edges.first) {
            bar.open = next.open;
        }
        if edges.is_none_or(|(edges, next)| next.last >= edges.last) {
            bar.close = next.close;
        }
        bar.high = bar.high.max(next.high);
        bar.low = bar.low.min(next.low);
        bar.count = bar.count.saturating_add(next.count);
        bar.revision = bar.revision.saturating_add(next.revision);
        bar.gap |= next.gap;
        self.edges = edges
            .map(|(edges, next)| Edges { first: edges.first.min(next.first), last: edges.last.max(next.last) })
            .or(later.edges)
            .or(self.edges);
    }
}

/// Merges bars of a shorter length, oldest first, into longer ones. `start_of` returns the start of the longer bar at a time. A longer bar has a gap if
/// the first shorter bar of the list begins within it, since earlier ones can be missing.
pub(super) fn merge_bars(bars: impl IntoIterator<Item = TimedBar>, start_of: impl Fn(i64) -> i64) -> Vec<TimedBar> {
    let mut merged = Vec::<TimedBar>::new();
    for TimedBar { bar, edges } in bars {
        let start = start_of(bar.start);
        // A late quote is never earlier than the open, so that the open stays.
        let edges = Some(Edges { first: start, last: edges.map_or(bar.start, |edges| edges.last) });
        let gap = bar.gap || (merged.is_empty() && bar.start > start);
        // The quotes that revised a shorter bar came in time for the longer one.
        let part = TimedBar { bar: Bar { start, revision: 0, gap, ..bar }, edges };
        match merged.last_mut().filter(|last| last.bar.start == start) {
            Some(last) => last.append(&part),
            None => merged.push(part),
        }
    }
    merged
}
