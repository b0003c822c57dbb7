//! Rate limits of very many parties, such as addresses or users, in little memory.

use std::{
    hash::{BuildHasher as _, Hash, RandomState},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tickwire_timing::RateLimit;

/// Entries of a set. They share a lock, and a new party replaces one of them.
const WAYS: usize = 8;
const SETS: usize = 8_192;

/// Remembers how much of their rate up to 65,536 parties have used. The table takes 1 MiB and never grows, however many
/// addresses an attacker has. A new party replaces the entry of its set that has used the least, which has usually
/// recovered its whole rate long ago. One call takes one lock and compares eight entries.
pub(super) struct RateTable {
    sets: Box<[Mutex<[Entry; WAYS]>]>,
    /// Randomly keyed, so that clients cannot choose the set that they fall into.
    hasher: RandomState,
    started_at: Instant,
}

/// 16 bytes: times are nanoseconds since the start of the table.
#[derive(Clone, Copy, Default)]
struct Entry {
    party: u64,
    used_until: u64,
}

impl RateTable {
    pub(super) fn new(now: Instant) -> Self {
        let sets = (0..SETS).map(|_| Mutex::new([Entry::default(); WAYS])).collect();
        Self { sets, hasher: RandomState::new(), started_at: now }
    }

    /// Takes one event out of a party's rate.
    ///
    /// # Errors
    /// If the rate is used up; the error says how long until the next event is allowed.
    pub(super) fn take(&self, party: impl Hash, limit: RateLimit, now: Instant) -> Result<(), Duration> {
        let party = self.hasher.hash_one(party);
        let now = now.saturating_duration_since(self.started_at);
        let index = usize::try_from(party % SETS as u64).expect("the number of sets fits a usize");
        let mut set = self.sets[index].lock();
        let known = set.iter().position(|entry| entry.party == party);
        let slot = known.or_else(|| (0..WAYS).min_by_key(|slot| set[*slot].used_until)).unwrap_or(0);
        let used_until = known.map_or(0, |slot| set[slot].used_until);
        let used_until = limit.take(Duration::from_nanos(used_until), now, 1)?;
        set[slot] = Entry { party, used_until: u64::try_from(used_until.as_nanos()).unwrap_or(u64::MAX) };
        Ok(())
    }
}

impl std::fmt::Debug for RateTable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RateTable").field("entries", &(SETS * WAYS)).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;

    use super::*;

    fn ten() -> RateLimit {
        RateLimit::per_second(NonZeroU32::new(10).unwrap())
    }

    #[test]
    fn each_party_has_its_own_rate() {
        let now = Instant::now();
        let table = RateTable::new(now);
        for party in 0..100 {
            assert_eq!((0..20).filter(|_| table.take(party, ten(), now).is_ok()).count(), 10);
        }
        let later = now + Duration::from_millis(100);
        assert!(table.take(5, ten(), later).is_ok() && table.take(5, ten(), later).is_err());
    }

    /// Many parties with one event each must not push a limited party out of the table.
    #[test]
    fn many_new_addresses_do_not_evict_a_limited_party() {
        let now = Instant::now();
        let table = RateTable::new(now);
        while table.take("busy", ten(), now).is_ok() {}
        for party in 0..200_000_u32 {
            assert!(table.take(party, ten(), now).is_ok(), "a new party is allowed its first event");
        }
        assert!(table.take("busy", ten(), now).is_err());
    }
}
