//! The message ids that an observer has got lately, at any of its addresses.
//!
//! The ids of each address begin at a random number. A client behind a NAT does not know that its address has changed. If it gets an id again, it
//! takes the message for a repeat: it acknowledges it and drops it.

use super::addresses::{Endpoint, Trust};

/// Ids are remembered in ranges of this size.
const RANGE_IDS: u16 = 1_024;

/// A quarter of all ranges. More would make the ids of a new address easy to guess.
const RANGES_MAX: usize = 16;

/// The numbers of the ranges, counted from 1, the newest first.
#[derive(Debug, Default)]
pub(super) struct UsedIds([u8; RANGES_MAX]);

impl UsedIds {
    /// The next id of an endpoint that the observer has not had. `secret` is a number that the client cannot know. A verified endpoint needs none.
    pub(super) fn take(&mut self, endpoint: &mut Endpoint, secret: u16) -> u16 {
        let mut id = endpoint.take_id();
        // The ids jump until the address is verified. Later ones enter a range only at its start.
        if endpoint.trust < Trust::Verified || id.is_multiple_of(RANGE_IDS) {
            // An odd number of ranges reaches each range in the end.
            let step = ((secret % 16) | 1) * RANGE_IDS;
            while self.0.contains(&range_of(id)) {
                id = endpoint.skip_ids(step);
            }
        }
        let range = range_of(id);
        if self.0[0] != range && !self.0.contains(&range) {
            self.0.rotate_right(1);
            self.0[0] = range;
        }
        id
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
    fn address_that_stays_uses_all_ids_in_turn() {
        let mut used = UsedIds::default();
        let mut endpoint = Endpoint::new(Trust::Verified, u16::MAX);
        for expected in (0..=u16::MAX).chain(0..=u16::MAX) {
            assert_eq!(used.take(&mut endpoint, 0), expected);
        }
    }
}
