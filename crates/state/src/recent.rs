//! Recent changes by their ids, so that a repeated change is applied once.

use std::collections::VecDeque;

use hashbrown::{HashMap, hash_map::Entry};

/// Identifies a change, also when it is sent again after a time-out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ChangeId(pub u128);

impl ChangeId {
    const OF_CLIENT: u128 = 1 << 127;

    /// The id of a change that its client can repeat.
    #[must_use]
    pub fn of_client(id: u128) -> Self {
        Self(id | Self::OF_CLIENT)
    }

    /// The id of a change that only its node repeats, until it has a reply.
    #[must_use]
    pub fn of_node(id: u128) -> Self {
        Self(id & !Self::OF_CLIENT)
    }

    fn is_of_client(self) -> bool {
        self.0 & Self::OF_CLIENT != 0
    }

    /// How long the change is remembered. It is repeated sooner than that.
    fn keep_us(self) -> i64 {
        if self.is_of_client() { 60_000_000 } else { 20_000_000 }
    }
}

/// At this rate of changes, the time is shorter: the memory for one topic must not grow without a limit.
const CHANGES_MAX: usize = 20_000;

/// The position of each recent change.
#[derive(Debug, Default)]
pub(crate) struct RecentChanges {
    seqs: HashMap<ChangeId, u64>,
    /// With the positions from which on this copy has them, in their order, and with their times.
    order: VecDeque<(ChangeId, u64, i64)>,
}

impl RecentChanges {
    /// The position of a change that was applied before.
    pub(crate) fn find(&self, id: ChangeId) -> Option<u64> {
        self.seqs.get(&id).copied()
    }

    pub(crate) fn add(&mut self, id: ChangeId, seq: u64, at_us: i64) {
        self.add_merged(id, seq, seq, at_us);
    }

    /// Adds a change of another copy, which was merged at a later position. The change keeps its own position: a client that got the later one as
    /// its reply would take the changes in between for seen, and overwrite them in spite of its condition.
    pub(crate) fn add_merged(&mut self, id: ChangeId, seq: u64, merged_at: u64, at_us: i64) {
        if let Entry::Vacant(unknown) = self.seqs.entry(id) {
            unknown.insert(seq);
            let newest = self.order.back().map_or(0, |(_, position, _)| *position);
            self.order.push_back((id, merged_at.max(newest), at_us));
        }
        while self.order.len() > CHANGES_MAX
            && let Some((old, ..)) = self.order.pop_front()
        {
            self.seqs.remove(&old);
        }
        self.expire(at_us);
    }

    /// Forgets the changes after a position, because they are applied again.
    pub(crate) fn forget_after(&mut self, seq: u64) {
        while let Some((id, ..)) = self.order.pop_back_if(|(_, known, _)| *known > seq) {
            self.seqs.remove(&id);
        }
    }

    /// Forgets a change that nobody repeats, because its client has the reply.
    pub(crate) fn replied(&mut self, id: ChangeId) {
        if id.is_of_client() {
            return;
        }
        self.seqs.remove(&id);
        // Usually it is one of the oldest or newest.
        while self.order.front().is_some_and(|(id, ..)| !self.seqs.contains_key(id)) {
            self.order.pop_front();
        }
        while self.order.back().is_some_and(|(id, ..)| !self.seqs.contains_key(id)) {
            self.order.pop_back();
        }
    }

    /// The changes after a position.
    pub(crate) fn since(&self, after: u64) -> Vec<(ChangeId, u64)> {
        let newer = self.order.iter().rev().take_while(|(_, seq, _)| *seq > after);
        let mut newer: Vec<_> = newer.filter_map(|(id, ..)| Some((*id, self.find(*id)?))).collect();
        newer.reverse();
        newer
    }

    /// Forgets old changes.
    pub(crate) fn expire(&mut self, now_us: i64) {
        while let Some((id, ..)) = self.order.front().filter(|(id, _, added)| added + id.keep_us() < now_us).copied() {
            self.order.pop_front();
            self.seqs.remove(&id);
        }
        if self.order.is_empty() && self.order.capacity() > 0 {
            *self = Self::default();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1_000_000;

    #[test]
    fn changes_are_found_until_nobody_repeats_them() {
        let mut recent = RecentChanges::default();
        let [first, second, third] = [1, 2, 3].map(ChangeId::of_client);
        recent.add(first, 1, 0);
        recent.add(second, 2, 60 * SECOND);
        assert_eq!((recent.find(first), recent.since(1)), (Some(1), vec![(second, 2)]));
        recent.add(third, 3, 61 * SECOND);
        assert_eq!((recent.find(first), recent.find(second)), (None, Some(2)));
        let of_node = ChangeId::of_node(4);
        recent.add(of_node, 4, 61 * SECOND);
        recent.expire(122 * SECOND);
        assert_eq!([second, third, of_node].map(|id| recent.find(id)), [None; 3]);
    }

    #[test]
    fn removed_changes_take_no_memory() {
        let mut recent = RecentChanges::default();
        (1..=4_u8).for_each(|id| recent.add(ChangeId(id.into()), id.into(), 0));
        recent.replied(ChangeId(3));
        assert_eq!(recent.since(1), [(ChangeId(2), 2), (ChangeId(4), 4)]);
        recent.replied(ChangeId(4));
        assert_eq!((recent.since(1), recent.order.len()), (vec![(ChangeId(2), 2)], 2));
    }
}
