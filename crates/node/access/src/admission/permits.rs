//! Counts the permits of each party, which is an address or a user. A permit stands for an open connection.

use std::{
    fmt,
    hash::{BuildHasher as _, Hash, RandomState},
    sync::Arc,
};

use hashbrown::{HashMap, hash_map::Entry};
use parking_lot::Mutex;

const SHARDS: usize = 32;

/// Counts permits by party. Parties without permits are forgotten, so that `limits.connections` bounds the number of
/// entries.
pub(super) struct PermitCounts<K> {
    shards: Box<[Mutex<HashMap<K, u32>>]>,
    hasher: RandomState,
}

impl<K: Hash + Eq + Clone> PermitCounts<K> {
    pub(super) fn new() -> Self {
        Self { shards: (0..SHARDS).map(|_| Mutex::default()).collect(), hasher: RandomState::new() }
    }

    /// Takes one of the `max` permits of a party.
    pub(super) fn take(self: &Arc<Self>, party: K, max: u32) -> Option<Permit<K>> {
        match self.shard(&party).lock().entry(party.clone()) {
            Entry::Occupied(mut taken) if *taken.get() < max => *taken.get_mut() += 1,
            Entry::Occupied(_) => return None,
            Entry::Vacant(vacant) => {
                vacant.insert(1);
            }
        }
        Some(Permit { counts: Arc::clone(self), party })
    }

    fn release(&self, party: &K) {
        let mut shard = self.shard(party).lock();
        if let Some(taken) = shard.get_mut(party) {
            *taken -= 1;
            if *taken == 0 {
                shard.remove(party);
            }
        }
        // After a peak of connections the memory is freed.
        if shard.len() * 8 < shard.capacity() {
            shard.shrink_to(64);
        }
    }

    fn shard(&self, party: &K) -> &Mutex<HashMap<K, u32>> {
        let index = self.hasher.hash_one(party) % SHARDS as u64;
        &self.shards[usize::try_from(index).unwrap_or(0)]
    }

    #[cfg(test)]
    fn parties(&self) -> usize {
        self.shards.iter().map(|shard| shard.lock().len()).sum()
    }
}

impl<K> fmt::Debug for PermitCounts<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PermitCounts").finish_non_exhaustive()
    }
}

/// A permit of a party. Dropping it returns it.
#[derive(Debug)]
#[must_use = "dropping it returns the permit"]
pub(super) struct Permit<K: Hash + Eq + Clone> {
    counts: Arc<PermitCounts<K>>,
    party: K,
}

impl<K: Hash + Eq + Clone> Drop for Permit<K> {
    fn drop(&mut self) {
        self.counts.release(&self.party);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parties_without_permits_are_forgotten() {
        let counts = Arc::new(PermitCounts::new());
        let mut held: Vec<_> = (0..3).map(|_| counts.take("a", 3)).collect();
        assert!(held.iter().all(Option::is_some) && counts.take("a", 3).is_none());
        assert!(counts.take("b", 3).is_some());
        held.pop();
        assert!(counts.take("a", 3).is_some());
        drop(held);
        assert_eq!(counts.parties(), 0);
    }

    #[test]
    fn counts_return_to_zero_after_concurrent_use() {
        let counts = Arc::new(PermitCounts::new());
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    let held: Vec<_> = (0..10_000).map(|party| counts.take(party, 4)).collect();
                    assert!(held.iter().all(Option::is_some));
                });
            }
        });
        assert_eq!(counts.parties(), 0);
    }
}
