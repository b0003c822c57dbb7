//! Remembers the ids of recent changes, so that a retried change is applied only once.
//!
//! A copy can lack ids that clients still retry, because the store keeps only the newest ones. It then has a [`Gap`],
//! and cannot tell a conflict from a change that was already applied.

use std::collections::VecDeque;

use hashbrown::{HashMap, hash_map::Entry};
use tickwire_faults::mutated;

use crate::mutation::StateMutation;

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

    pub(crate) fn is_of_client(self) -> bool {
        self.0 & Self::OF_CLIENT != 0
    }

    /// How long the change is remembered. It is repeated sooner than that.
    fn keep_us(self) -> i64 {
        if self.is_of_client() { CLIENT_KEEP_US } else { NODE_KEEP_US }
    }
}

const CLIENT_KEEP_US: i64 = 60_000_000;
const NODE_KEEP_US: i64 = 20_000_000;

/// The most ids of each kind, to bound the memory of a topic. At a high rate of changes, ids are forgotten earlier.
const CHANGES_MAX: usize = 20_000;

/// The number of ids in the store. They are written with each save. Changes whose replies are lost in a crash are
/// usually among the newest ones.
const SAVED_MAX: usize = 64;

/// Says that a copy may lack the ids of changes up to `seq`, which can be retried until `until_us`. The default means
/// that none are missing.
///
/// In updates and in the store, a complete list of ids ends with its gap, encoded as an id that no change can have.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Gap {
    seq: u64,
    until_us: i64,
}

impl Gap {
    /// The upper half of the id. The lower half is the time.
    const MARK: u128 = (u64::MAX >> 1) as u128;

    /// The gap that a list of ids contains. `None` for a partial list, and for a row written by 0.3.0.
    pub(crate) fn of(ids: &[(ChangeId, u64)]) -> Option<Self> {
        ids.iter().filter_map(|entry| Self::from_entry(*entry)).reduce(Self::union)
    }

    /// The gap of a copy without any ids. Its newest change has this position and time.
    pub(crate) fn whole(seq: u64, at_us: i64) -> Self {
        Self { seq, until_us: at_us.saturating_add(CLIENT_KEEP_US) }
    }

    pub(crate) fn to_entry(self) -> (ChangeId, u64) {
        (ChangeId(Self::MARK << 64 | u128::from(self.until_us.unsigned_abs())), self.seq)
    }

    fn from_entry((ChangeId(id), seq): (ChangeId, u64)) -> Option<Self> {
        let until_us = i64::try_from(id ^ (Self::MARK << 64)).ok()?;
        Some(Self { seq, until_us })
    }

    fn union(self, other: Self) -> Self {
        Self { seq: self.seq.max(other.seq), until_us: self.until_us.max(other.until_us) }
    }
}

/// An id in the order of arrival.
#[derive(Debug, Clone, Copy)]
struct Kept {
    id: ChangeId,
    /// The position from which on this copy has the change.
    since: u64,
    until_us: i64,
}

impl Kept {
    /// The gap of a copy that lacks this id and all earlier ones.
    fn gap(&self) -> Gap {
        Gap { seq: self.since, until_us: self.until_us }
    }
}

/// The position of each recent change.
#[derive(Debug, Default)]
pub(crate) struct RecentChanges {
    seqs: HashMap<ChangeId, u64>,
    /// The ids from clients have their own queue, so that many changes without an id cannot push them out.
    of_clients: VecDeque<Kept>,
    of_nodes: VecDeque<Kept>,
    gap: Gap,
}

impl RecentChanges {
    /// The position of a change that was applied before.
    pub(crate) fn find(&self, id: ChangeId) -> Option<u64> {
        self.seqs.get(&id).copied()
    }

    /// Whether a change after this position can be missing that somebody still repeats.
    pub(crate) fn has_gap_after(&self, seq: u64, now_us: i64) -> bool {
        self.gap.seq > seq && self.gap.until_us >= now_us
    }

    pub(crate) fn add(&mut self, id: ChangeId, seq: u64, at_us: i64) {
        self.add_merged(id, seq, seq, at_us);
    }

    /// Adds the ids of another copy. With `merged_at`, this copy has the changes from that position on.
    pub(crate) fn add_all(&mut self, ids: &[(ChangeId, u64)], merged_at: Option<u64>, at_us: i64) {
        for (id, seq) in ids.iter().copied().filter(|entry| Gap::from_entry(*entry).is_none()) {
            self.add_merged(id, seq, merged_at.unwrap_or(seq), at_us);
        }
    }

    /// Adds a change that this copy has from `merged_at` on. The change keeps its original position. If a retry got the
    /// later one as its reply, the client would use it in a condition and overwrite changes that it has never seen.
    fn add_merged(&mut self, id: ChangeId, seq: u64, merged_at: u64, at_us: i64) {
        let order = if id.is_of_client() { &mut self.of_clients } else { &mut self.of_nodes };
        if let Entry::Vacant(unknown) = self.seqs.entry(id) {
            unknown.insert(seq);
            let newest = order.back().map_or(0, |kept| kept.since);
            order.push_back(Kept { id, since: merged_at.max(newest), until_us: at_us.saturating_add(id.keep_us()) });
        }
        while order.len() > CHANGES_MAX
            && let Some(old) = order.pop_front()
        {
            self.seqs.remove(&old.id);
            // A node retries within seconds, so forgetting its oldest ids leaves no gap that matters.
            if old.id.is_of_client() {
                self.gap = self.gap.union(old.gap());
            }
        }
        self.expire(at_us);
    }

    /// Takes the missing ids from a list with all ids of a copy that has the same changes up to `last`.
    pub(crate) fn fill_gap(&mut self, ids: &[(ChangeId, u64)], theirs: Gap, last: u64) {
        let gap = self.gap;
        if last < gap.seq || theirs.seq >= gap.seq || mutated(StateMutation::IdsOfKnownCopiesIgnored) {
            return;
        }
        self.gap = theirs;
        let missing = ids.iter().copied().filter(|entry| entry.1 <= gap.seq && Gap::from_entry(*entry).is_none());
        for (id, seq) in missing.rev() {
            let order = if id.is_of_client() { &mut self.of_clients } else { &mut self.of_nodes };
            if let Entry::Vacant(unknown) = self.seqs.entry(id) {
                unknown.insert(seq);
                let since = order.front().map_or(seq, |oldest| oldest.since.min(seq));
                order.push_front(Kept { id, since, until_us: gap.until_us });
            }
        }
    }

    /// Continues with the changes of a copy that has a gap. This copy had the same changes up to `known` before.
    pub(crate) fn add_gap(&mut self, theirs: Gap, known: u64) {
        if theirs.seq > known {
            self.gap = self.gap.union(theirs);
        }
    }

    /// Forgets the changes after a position, because they are applied again.
    pub(crate) fn forget_after(&mut self, seq: u64) {
        for order in [&mut self.of_clients, &mut self.of_nodes] {
            while let Some(kept) = order.pop_back_if(|kept| kept.since > seq) {
                self.seqs.remove(&kept.id);
            }
        }
    }

    /// Forgets a change that nobody repeats, because its client has the reply.
    pub(crate) fn replied(&mut self, id: ChangeId) {
        if id.is_of_client() {
            return;
        }
        self.seqs.remove(&id);
        // Usually it is one of the oldest or newest.
        while self.of_nodes.front().is_some_and(|kept| !self.seqs.contains_key(&kept.id)) {
            self.of_nodes.pop_front();
        }
        while self.of_nodes.back().is_some_and(|kept| !self.seqs.contains_key(&kept.id)) {
            self.of_nodes.pop_back();
        }
    }

    /// The changes after a position. If some of them are missing, it returns [`all`](Self::all).
    pub(crate) fn since(&self, after: u64) -> Vec<(ChangeId, u64)> {
        if self.gap.seq > after { self.all() } else { self.list(after) }
    }

    /// All ids, and the gap.
    pub(crate) fn all(&self) -> Vec<(ChangeId, u64)> {
        let mut ids = self.list(0);
        ids.push(self.gap.to_entry());
        ids
    }

    /// The newest ids of clients for the store, and the gap of a copy that has only these.
    pub(crate) fn newest(&self) -> Vec<(ChangeId, u64)> {
        let count = if mutated(StateMutation::IdsUnsaved) { 0 } else { SAVED_MAX };
        let first = self.of_clients.len().saturating_sub(count);
        let left_out = self.of_clients.range(..first).next_back().into_iter().chain(self.of_nodes.back());
        let gap = left_out.map(Kept::gap).fold(self.gap, Gap::union);
        let ids = self.of_clients.range(first..).filter_map(|kept| self.entry(kept));
        ids.chain([gap.to_entry()]).collect()
    }

    fn list(&self, after: u64) -> Vec<(ChangeId, u64)> {
        let mut ids = Vec::new();
        for order in [&self.of_clients, &self.of_nodes] {
            let newer = order.iter().rev().take_while(|kept| kept.since > after);
            ids.extend(newer.filter_map(|kept| self.entry(kept)));
        }
        ids.reverse();
        ids
    }

    fn entry(&self, kept: &Kept) -> Option<(ChangeId, u64)> {
        Some((kept.id, self.find(kept.id)?))
    }

    /// Forgets old changes.
    pub(crate) fn expire(&mut self, now_us: i64) {
        for order in [&mut self.of_clients, &mut self.of_nodes] {
            while let Some(old) = order.pop_front_if(|kept| kept.until_us < now_us) {
                self.seqs.remove(&old.id);
            }
        }
        if self.gap.until_us < now_us {
            self.gap = Gap::default();
        }
        if self.of_clients.is_empty() && self.of_nodes.is_empty() && self.seqs.capacity() > 0 {
            *self = Self { gap: self.gap, ..Self::default() };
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

    /// A copy with this number of changes, all at the time 0.
    fn with_changes(count: usize, id: fn(u128) -> ChangeId) -> RecentChanges {
        let mut recent = RecentChanges::default();
        (1..=count as u64).for_each(|seq| recent.add(id(seq.into()), seq, 0));
        recent
    }

    #[test]
    fn only_forgotten_ids_of_clients_leave_a_gap() {
        let mut recent = with_changes(CHANGES_MAX + 2, ChangeId::of_client);
        (1..=CHANGES_MAX as u64 + 9).for_each(|seq| recent.add(ChangeId::of_node(seq.into()), 30_000 + seq, 0));
        assert_eq!([recent.has_gap_after(1, 0), recent.has_gap_after(2, 0)], [true, false]);
        assert_eq!(recent.find(ChangeId::of_client(3)), Some(3));
        assert!(!recent.has_gap_after(0, 61 * SECOND));
    }

    #[test]
    fn saved_ids_have_a_gap_that_another_copy_fills() {
        let other = with_changes(SAVED_MAX + 10, ChangeId::of_client);
        let saved = other.newest();
        let mut restored = RecentChanges::default();
        restored.add_gap(Gap::of(&saved).unwrap(), 0);
        restored.add_all(&saved, None, 0);
        assert_eq!([10, 11].map(|id| restored.find(ChangeId::of_client(id))), [None, Some(11)]);
        assert_eq!([restored.has_gap_after(9, 0), restored.has_gap_after(10, 0)], [true, false]);
        assert_eq!([Gap::of(&restored.since(9)), Gap::of(&restored.since(10))], [Gap::of(&saved), None]);
        restored.fill_gap(&other.all(), Gap::default(), 9);
        assert!(restored.has_gap_after(0, 0), "a copy at an earlier position lacks some of the ids");
        restored.fill_gap(&other.all(), Gap::default(), 10);
        assert_eq!(restored.all(), other.all());
    }

    #[test]
    fn removed_changes_take_no_memory() {
        let mut recent = RecentChanges::default();
        (1..=4_u8).for_each(|id| recent.add(ChangeId(id.into()), id.into(), 0));
        recent.replied(ChangeId(3));
        assert_eq!(recent.since(1), [(ChangeId(2), 2), (ChangeId(4), 4)]);
        recent.replied(ChangeId(4));
        assert_eq!((recent.since(1), recent.of_nodes.len()), (vec![(ChangeId(2), 2)], 2));
    }
}
