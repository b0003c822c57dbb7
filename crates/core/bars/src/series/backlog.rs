//! The backlog: complete bars that the store could not take yet. Wherever they can be lost, the bar after them gets a gap.
//!
//! `archived` is the time before which the store has all bars, if that is known.

use super::Series;
use crate::{Bar, SeriesBar};

impl<B: SeriesBar> Series<B> {
    /// Like [`since`](Self::since), for a row that leaves the backlog out. Once the backlog is archived, the version without the gap prevails.
    pub(crate) fn after_backlog(&self, archived: Option<i64>, from: i64) -> Vec<B> {
        let mut bars = self.since(from);
        if let Some(first) = bars.first_mut()
            && self.known_in(archived.unwrap_or(i64::MIN)..first.start()).next().is_some()
        {
            *first = with_gap(*first);
        }
        bars
    }

    /// Takes that gap back from the first bar of a head, if a store has the same bar without it.
    pub(super) fn end_backlog(&mut self, stored: &[B]) {
        let Some(mut first) = self.timed_at(self.known_from).filter(|first| first.bar.gap) else { return };
        first.bar.gap = false;
        if stored.contains(&first.whole()) {
            self.put(first, i64::MAX);
        }
    }

    /// Marks the oldest bar in memory if the store lacks bars of the overflow. Returns their number.
    pub(crate) fn give_up_overflow(&mut self, archived: Option<i64>) -> usize {
        let waiting = self.overflow.bars();
        let lost = waiting.len() - waiting.before(archived.unwrap_or(i64::MIN));
        if lost > 0 {
            self.mark_oldest();
        }
        lost
    }

    /// Marks that the store may have lost the bars before those in memory. If it still has the oldest of these, it has
    /// all earlier ones too, and its version without the gap prevails.
    pub(crate) fn mark_lost_past(&mut self) {
        self.overflow.keep_from(i64::MIN);
        if !self.overflow.mark_oldest()
            && (self.is_shortened || self.known_from > i64::MIN || !self.restored.is_empty())
        {
            self.mark_oldest();
        }
    }

    fn mark_oldest(&mut self) {
        let packed = if self.restored.is_empty() { &mut self.older } else { &mut self.restored };
        if let Some(oldest) = packed.get::<B>(0) {
            packed.put(with_gap(oldest).any());
        } else if let Some(oldest) = self.newest.front_mut() {
            oldest.bar.gap = true;
        }
    }

    /// Keeps that mark for the store of the next owner, whose own bars may have pushed it out of the memory.
    pub(super) fn keep_mark_of(&mut self, earlier: &Self) {
        let oldest = self.oldest().unwrap_or(i64::MAX);
        let first = earlier.restored.get::<B>(0).or_else(|| earlier.timed_bars().next().map(|timed| timed.whole()));
        // Readers take the memory for complete from its oldest bar on.
        let is_adjacent = earlier.newest_known() >= Some(oldest);
        if is_adjacent && first.is_some_and(|first| first.bar().gap && first.start() < oldest) {
            let left_out: Vec<_> = earlier.known_in(i64::MIN..oldest).collect();
            self.overflow.take_past(left_out.into_iter().rev().map(B::any).collect());
        }
    }
}

fn with_gap<B: SeriesBar>(bar: B) -> B {
    bar.with_bar(Bar { gap: true, ..*bar.bar() })
}
