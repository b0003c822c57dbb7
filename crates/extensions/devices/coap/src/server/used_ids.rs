//! The message ids that a client has recently got, at any of its addresses and from any node.
//!
//! The ids for each address begin at a random number. But a client behind a NAT does not know that its address or its
//! node has changed. If it got an id again, it would acknowledge the message and drop it as a duplicate.

use tickwire_faults::mutated;

use super::{
    addresses::{Endpoint, Trust},
    record::LoginRecord,
    respond::Sender,
};
use crate::{CoapMutation, Peer};

/// Ids are remembered in ranges of this size.
const RANGE_IDS: u16 = 1_024;

/// A quarter of all ranges. More would make the ids of a new address easy to guess.
const RANGES_MAX: usize = 16;

/// The most ranges that a node keeps ahead of a record. An outdated list must not displace the whole record.
const UNSAVED_MAX: usize = 4;

/// The numbers of the ranges, counted from 1, the newest first.
#[derive(Debug, Default)]
pub(super) struct UsedIds([u8; RANGES_MAX]);

impl UsedIds {
    /// The next id of an endpoint that the client has not had. `secret` is a number that the client cannot know. A
    /// verified endpoint needs none.
    fn take(&mut self, endpoint: &mut Endpoint, secret: u16) -> u16 {
        let mut id = endpoint.take_id();
        if range_of(id) != endpoint.id_range {
            // An odd number of ranges reaches each range in the end.
            let step = ((secret % 16) | 1) * RANGE_IDS;
            while self.0.contains(&range_of(id)) {
                id = endpoint.skip_ids(step);
            }
            endpoint.id_range = range_of(id);
        }
        self.insert(endpoint.id_range);
        id
    }

    /// Adds the ranges of a record. Those that this node has begun since the record was written remain the newest.
    fn restore(&mut self, saved: &[u8]) {
        let mut ranges = self.begun_after(saved).iter().chain(saved).chain(&self.0).copied();

        let mut merged = [0; RANGES_MAX];
        for place in 0..RANGES_MAX {
            merged[place] = ranges.find(|range| !merged.contains(range)).unwrap_or(0);
        }
        self.0 = merged;
    }

    /// The ranges that this node has begun since a record was written, found by the older ranges that both lists share.
    /// A list that shares none is from an earlier visit of the client. Single ranges can match by chance, so this
    /// compares pairs.
    fn begun_after(&self, saved: &[u8]) -> &[u8] {
        let is_shared = |own: &[u8]| saved.windows(2).any(|pair| pair == own);
        let count = self.0.windows(2).take(UNSAVED_MAX + 1).position(is_shared);
        &self.0[..count.unwrap_or(0)]
    }

    fn insert(&mut self, range: u8) {
        if !self.0.contains(&range) {
            self.0.rotate_right(1);
            self.0[0] = range;
        }
    }
}

impl Sender {
    /// The id for a message to an endpoint of the client with this index.
    pub(super) fn take_id(&mut self, index: usize, peer: Peer, trust: Trust) -> u16 {
        let secret = if trust < Trust::Verified { self.addresses.digest((peer, self.now)).to_le_bytes()[0] } else { 0 };
        let endpoint = self.addresses.endpoint(peer, trust, self.now);
        let range = endpoint.id_range;
        let secret = if endpoint.trust < Trust::Verified { secret.into() } else { 0 };
        let id = self.used_ids.entry(index).or_default().take(endpoint, secret);
        if endpoint.id_range != range {
            self.unsaved.insert(index);
        }
        id
    }

    /// The ranges for the record of a client.
    pub(super) fn saved_ids(&self, index: usize) -> Vec<u8> {
        let used = self.used_ids.get(&index).filter(|_| !mutated(CoapMutation::UsedIdsNotSaved));
        used.into_iter().flat_map(|used| used.0).filter(|range| *range != 0).collect()
    }

    pub(super) fn restore_ids(&mut self, index: usize, record: &LoginRecord) {
        if !record.id_ranges.is_empty() {
            self.used_ids.entry(index).or_default().restore(&record.id_ranges);
        }
    }
}

fn range_of(id: u16) -> u8 {
    (id / RANGE_IDS + 1).try_into().expect("there are 64 ranges")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn new_address_repeats_no_id_of_the_old_one() {
        // Before the old ids, among them on both sides of 0, and after them.
        for (start, secret) in [63_000, 64_999, 65_000, 65_535, 500, 1_464].into_iter().zip((0..).step_by(3)) {
            let mut used = UsedIds::default();
            let mut seen = BTreeSet::new();
            for start in [65_000, start, start] {
                let mut endpoint = Endpoint::new(Trust::None, start);
                for _ in 0..2_000 {
                    assert!(seen.insert(used.take(&mut endpoint, secret)), "{start}");
                    endpoint.trust = Trust::Verified;
                }
            }
        }
    }

    #[test]
    fn newest_range_survives_whether_the_record_or_the_node_lacks_it() {
        let older: Vec<u8> = (1..=16).rev().collect();
        let newer: Vec<u8> = (2..=17).rev().collect();
        for (own, saved) in [(&newer, &older), (&older, &newer)] {
            let mut used = UsedIds::default();
            used.restore(own);
            used.restore(saved);
            assert_eq!(used.0[..], newer[..]);
        }
    }

    #[test]
    fn list_of_an_earlier_visit_displaces_no_saved_range() {
        let saved: Vec<u8> = (21..=36).collect();
        let mut used = UsedIds::default();
        used.restore(&[1, 2, 30, 3, 4]);
        used.restore(&saved);
        assert_eq!(used.0[..], saved[..]);
    }

    #[test]
    fn address_that_stays_uses_all_ids_in_turn() {
        let mut used = UsedIds::default();
        let mut endpoint = Endpoint::new(Trust::Verified, u16::MAX);
        for expected in (0..=u16::MAX).chain(0..=u16::MAX) {
            assert_eq!(used.take(&mut endpoint, 0), expected);
        }
    }
}
