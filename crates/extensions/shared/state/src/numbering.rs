//! The positions that the content of a topic includes.

use std::collections::VecDeque;

use tickwire_pubsub::{Epoch, Stamp};

/// The number of former epochs that are remembered. A copy that is older than that is merged as if it came from the
/// other side of a network partition.
const PAST_MAX: usize = 64;

/// The position of a topic's content, and the positions of earlier epochs that it includes.
///
/// Each leader numbers changes in an epoch of its own. After a failure, the next leader continues from the last number
/// that it knows. A copy that has later changes of the former leader is then not included, although its number may be
/// lower.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Numbering {
    /// The position of the newest change.
    pub last: Stamp,
    /// The last included position of former epochs.
    pub past: VecDeque<Stamp>,
}

impl Numbering {
    /// Whether the content includes everything up to a position.
    #[must_use]
    pub fn includes(&self, position: Stamp) -> bool {
        position == Stamp::default()
            || (position.epoch == self.last.epoch && position.seq <= self.last.seq)
            || self.past.iter().any(|past| past.epoch == position.epoch && position.seq <= past.seq)
    }

    /// Finds the position of a client, which knows only the tag of the epoch. `None` if the content does not include
    /// it.
    #[must_use]
    pub fn find(&self, tag: &str, seq: u64) -> Option<Stamp> {
        let mut known = std::iter::once(&self.last).chain(&self.past);
        let epoch = known.find(|known| known.epoch.tag().as_str() == tag)?.epoch;
        Some(Stamp { epoch, seq }).filter(|position| self.includes(*position))
    }

    /// Continues in a new epoch.
    pub(crate) fn open(&mut self, epoch: Epoch) {
        let before = std::mem::replace(&mut self.last.epoch, epoch);
        self.include(Stamp { epoch: before, ..self.last });
    }

    /// Adds the positions that merged content includes, and continues at `seq`.
    pub(crate) fn merge(&mut self, other: &Self, seq: u64) {
        for position in other.past.iter().chain([&other.last]) {
            self.include(*position);
        }
        self.last.seq = seq;
    }

    fn include(&mut self, position: Stamp) {
        if self.includes(position) {
            return;
        }
        self.past.retain(|past| past.epoch != position.epoch);
        self.past.push_back(position);
        if self.past.len() > PAST_MAX {
            self.past.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(clock: u64, seq: u64) -> Stamp {
        Stamp { epoch: Epoch { clock, ..Epoch::default() }, seq }
    }

    #[test]
    fn later_changes_of_a_former_leader_are_not_included() {
        let mut numbering = Numbering { last: at(1, 5), ..Numbering::default() };
        numbering.open(at(2, 0).epoch);
        numbering.last.seq = 9;
        assert!(numbering.includes(at(1, 5)) && numbering.includes(at(2, 9)) && numbering.includes(Stamp::default()));
        assert!(!numbering.includes(at(1, 6)) && !numbering.includes(at(2, 10)) && !numbering.includes(at(3, 1)));
        assert_eq!(numbering.find(at(1, 0).epoch.tag().as_str(), 4), Some(at(1, 4)));
        assert_eq!(numbering.find(at(1, 0).epoch.tag().as_str(), 6), None);
    }

    #[test]
    fn merged_content_includes_the_positions_of_both_sides() {
        let mut left = Numbering { last: at(1, 5), ..Numbering::default() };
        left.open(at(2, 0).epoch);
        let mut right = Numbering { last: at(1, 7), ..Numbering::default() };
        right.open(at(3, 0).epoch);
        left.merge(&right, 8);
        assert!([at(1, 7), at(2, 8), at(3, 7)].iter().all(|position| left.includes(*position)));
    }
}
