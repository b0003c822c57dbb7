//! Which bars of trades a series knows, and how it takes older ones.

use std::collections::BTreeMap;

use super::Series;
use crate::{
    Interval, SeriesBar, row_start,
    timed::{Edges, TimedBar},
    unite::unite_same,
};

impl<B: SeriesBar> Series<B> {
    /// Whether no store can have a bar at this start that the series has not got.
    pub(crate) fn knows(&self, start: i64) -> bool {
        start >= self.known_from && (!self.missing_history || self.oldest_start().is_some_and(|oldest| oldest <= start))
    }

    /// Whether the bar at this start is in memory, if there is one at all.
    pub(crate) fn holds(&self, start: i64) -> bool {
        self.knows(start) && self.has_place_for(start)
    }

    /// Whether a bar at this start would stay in memory.
    pub(crate) fn has_place_for(&self, start: i64) -> bool {
        !self.is_shortened || self.oldest_start() <= Some(start)
    }

    /// The time from which the recent rows of each store have the bars, if none is later than `newest`.
    pub(crate) fn loaded_from(&self, newest: i64) -> i64 {
        let span = self.length.saturating_mul(self.bars_max.try_into().unwrap_or(i64::MAX));
        let interval = Interval::ALL.into_iter().find(|interval| interval.micros() == self.length);
        interval.map_or(newest, |interval| row_start(interval, newest.saturating_sub(span)))
    }

    /// The `known_from` of a head that begins with a bar.
    pub(crate) fn known_in_head(&self, first: Option<i64>) -> i64 {
        let has_earlier = self.is_shortened || self.oldest_known() < first;
        match first {
            Some(first) if has_earlier => first.max(self.known_from),
            _ => self.known_from,
        }
    }

    /// The edges of the newest bars that have any, oldest first.
    pub(crate) fn newest_edges(&self) -> impl DoubleEndedIterator<Item = Edges> {
        let untimed = self.newest.iter().rposition(|timed| timed.edges.is_none()).map_or(0, |place| place + 1);
        self.newest.range(untimed..).filter_map(|timed| timed.edges)
    }

    pub(crate) fn has_gap_before_next(&self) -> bool {
        self.gap_before_next
    }

    /// Marks the open bar if it has this start, and else the next one.
    pub(crate) fn mark_at(&mut self, start: i64) {
        match self.newest.back_mut().filter(|open| open.bar.start >= start) {
            Some(open) => *open = open.with_lost_change(),
            None => self.mark_next(),
        }
    }

    /// Sets the bars of an empty series.
    pub(crate) fn set_timed(&mut self, bars: Vec<TimedBar<B>>) {
        self.is_shortened |= bars.len() > self.bars_max;
        self.first = bars.first().map_or(0, |timed| timed.bar.start);
        self.set_bars(bars);
    }

    /// Notes that the previous owner had more bars than it has sent.
    pub(crate) fn note_shortening(&mut self) {
        self.is_shortened |= self.oldest_start() > Some(self.first);
    }

    /// Makes the restored bars ordinary ones, and the gap of a missing history a lasting one.
    pub(crate) fn flatten(&mut self) {
        let edges = self.edges_by_start();
        let mut bars: Vec<_> = self.newest_first().map(|bar| with_edges(bar, &edges)).collect();
        bars.reverse();

        self.note_shortening();
        self.restored = Default::default();
        self.missing_history = false;
        self.set_timed(bars);
    }

    fn edges_by_start(&self) -> BTreeMap<i64, Edges> {
        self.newest.iter().filter_map(|timed| Some((timed.bar.start, timed.edges?))).collect()
    }

    /// The start from which bars of stores can join the memory without a hole before the others.
    fn joins_from(&self, newest: i64) -> i64 {
        match self.oldest_start() {
            Some(oldest) if self.is_shortened => oldest.max(self.loaded_from(newest)),
            _ => self.loaded_from(newest),
        }
    }

    /// Adds the stored bars before the known ones. Of two versions, the longer one stays.
    pub(crate) fn add_older(&mut self, mut stored: Vec<B>, newest: i64) {
        self.end_backlog(&stored);
        let time = self.joins_from(newest)..self.known_from;
        stored.retain(|bar| time.contains(&bar.start()));
        if stored.is_empty() {
            return;
        }

        stored.extend(self.timed_in(i64::MIN..time.end).map(TimedBar::whole));
        unite_same(&mut stored);
        let bars = stored.into_iter().map(TimedBar::untimed).chain(self.timed_in(time.end..i64::MAX)).collect();
        self.set_timed(bars);
    }

    /// Replaces the bars by their union with stored ones. A new open bar gets `edges`. Returns the start of the first own
    /// bar that has changed.
    pub(crate) fn take_united(&mut self, mut united: Vec<B>, newest: i64, edges: Edges) -> Option<i64> {
        let own: BTreeMap<_, _> = self.newest_first().map(|bar| (bar.start(), bar)).collect();
        let from = self.joins_from(newest);
        if united.first().is_some_and(|oldest| oldest.start() < from) || united.len() > own.len() {
            self.known_from = self.known_from.max(self.loaded_from(newest));
        }
        united.retain(|bar| bar.start() >= from || own.contains_key(&bar.start()));
        let is_changed = |bar: &&B| own.get(&bar.start()).is_some_and(|own| own != *bar);
        let changed = united.iter().find(is_changed).map(B::start);

        // An earlier part has the open, and its time is not known.
        let mut known = self.edges_by_start();
        for bar in united.iter().filter(is_changed) {
            known.entry(bar.start()).and_modify(|own| own.first = edges.first);
        }
        if let Some(open) = united.last() {
            known.entry(open.start()).or_insert(edges);
        }

        self.set_timed(united.into_iter().map(|bar| with_edges(bar, &known)).collect());
        changed
    }
}

fn with_edges<B: SeriesBar>(bar: B, edges: &BTreeMap<i64, Edges>) -> TimedBar<B> {
    TimedBar { edges: edges.get(&bar.start()).copied(), ..TimedBar::untimed(bar) }
}
