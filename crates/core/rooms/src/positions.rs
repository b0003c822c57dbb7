//! A set of positions in the order of a room. Pure.

use tickwire_pubsub::{Epoch, Stamp};

/// The most ranges in a set. A room needs one for each home that it has had.
const RANGES_MAX: usize = 64;

/// Positions that follow each other in one epoch, both ends included.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Range {
    pub(super) epoch: Epoch,
    pub(super) first: u64,
    pub(super) last: u64,
}

impl Range {
    fn start(self) -> Stamp {
        Stamp { epoch: self.epoch, seq: self.first }
    }

    fn end(self) -> Stamp {
        Stamp { epoch: self.epoch, seq: self.last }
    }

    /// Whether it ends before the other one begins, with at least one position or a change of the epoch between them.
    fn is_apart_before(self, other: Self) -> bool {
        (self.epoch, self.last.saturating_add(1)) < (other.epoch, other.first)
    }
}

/// Sorted ranges that do not touch each other. A full set forgets its oldest range.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Positions(Vec<Range>);

impl Positions {
    pub(super) fn ranges(&self) -> &[Range] {
        &self.0
    }

    /// The default value if the set is empty.
    pub(super) fn newest(&self) -> Stamp {
        self.0.last().map(|range| range.end()).unwrap_or_default()
    }

    pub(super) fn insert(&mut self, stamp: Stamp) {
        match self.0.last_mut() {
            Some(newest) if follows(newest.end(), stamp) => newest.last = stamp.seq,
            _ => self.insert_range(Range { epoch: stamp.epoch, first: stamp.seq, last: stamp.seq }),
        }
    }

    pub(super) fn insert_range(&mut self, mut new: Range) {
        let from = self.0.partition_point(|range| range.is_apart_before(new));
        let to = self.0.partition_point(|range| !new.is_apart_before(*range));
        for touched in self.0.drain(from..to) {
            new.first = new.first.min(touched.first);
            new.last = new.last.max(touched.last);
        }
        self.0.insert(from, new);
        if self.0.len() > RANGES_MAX {
            self.0.remove(0);
        }
    }

    pub(super) fn contains(&self, stamp: Stamp) -> bool {
        self.contains_range(Range { epoch: stamp.epoch, first: stamp.seq, last: stamp.seq })
    }

    fn contains_range(&self, wanted: Range) -> bool {
        let candidate = self.0.iter().rfind(|range| range.start() <= wanted.start());
        candidate.is_some_and(|range| range.end() >= wanted.end())
    }

    /// Whether `other` has nothing that this set could take. Ranges that a full set would forget at once do not count. Otherwise two nodes would
    /// exchange them forever.
    pub(super) fn covers(&self, other: &Self) -> bool {
        let is_too_old = |range: Range| self.0.len() == RANGES_MAX && range.is_apart_before(self.0[0]);
        other.0.iter().all(|range| self.contains_range(*range) || is_too_old(*range))
    }
}

impl FromIterator<Range> for Positions {
    fn from_iter<I: IntoIterator<Item = Range>>(ranges: I) -> Self {
        let mut positions = Self::default();
        ranges.into_iter().for_each(|range| positions.insert_range(range));
        positions
    }
}

/// Whether `next` directly follows `last` in the same epoch.
pub(super) fn follows(last: Stamp, next: Stamp) -> bool {
    next.epoch == last.epoch && next.seq.checked_sub(1) == Some(last.seq)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range((clock, first, last): (u64, u64, u64)) -> Range {
        Range { epoch: Epoch { clock, ..Epoch::default() }, first, last }
    }

    fn positions(ranges: &[(u64, u64, u64)]) -> Positions {
        ranges.iter().copied().map(range).collect()
    }

    #[test]
    fn ranges_of_one_epoch_are_joined_when_they_touch() {
        let mut set = positions(&[(2, 1, 1), (1, 8, 9), (1, 1, 3), (1, 5, 6)]);
        assert_eq!(set.ranges(), [(1, 1, 3), (1, 5, 6), (1, 8, 9), (2, 1, 1)].map(range));
        assert!(set.contains(range((1, 5, 5)).end()) && !set.contains(range((1, 4, 4)).end()));
        assert!(!set.covers(&positions(&[(1, 3, 5)])) && !set.covers(&positions(&[(1, 9, 10)])));
        set.insert_range(range((1, 4, 7)));
        set.insert(range((2, 2, 2)).end());
        assert_eq!(set.ranges(), [(1, 1, 9), (2, 1, 2)].map(range));
        assert!(set.covers(&positions(&[(1, 3, 5), (2, 2, 2)])));
        assert_eq!(set.newest(), range((2, 2, 2)).end());
    }

    #[test]
    fn full_set_covers_the_ranges_that_it_has_forgotten() {
        let set: Positions = (1..=RANGES_MAX as u64 + 1).map(|clock| range((clock, 1, 1))).collect();
        assert_eq!(set.ranges().len(), RANGES_MAX);
        assert!(!set.contains(range((1, 1, 1)).end()));
        assert!(set.covers(&positions(&[(1, 1, 5)])));
        assert!(!set.covers(&positions(&[(2, 1, 5)])));
    }
}
