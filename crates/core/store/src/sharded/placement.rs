//! Decides in which database a key belongs. Pure.

use std::hash::Hasher as _;

use fnv::FnvHasher;

/// A fingerprint of the name of a database or of a key (FNV-1a). It must never change, since all nodes and versions have to find the same database.
pub(super) fn fingerprint(bytes: &[u8]) -> u64 {
    let mut hasher = FnvHasher::default();
    hasher.write(bytes);
    hasher.finish()
}

/// The index of the database with the highest weight for a key: the first one in the rendezvous order. If a database is added, only the keys that move to
/// it get another place.
pub(super) fn home(key: &[u8], databases: impl Iterator<Item = u64>) -> usize {
    let key = fingerprint(key);
    let weights = databases.map(|database| mix(key ^ mix(database)));
    weights.enumerate().max_by_key(|(_, weight)| *weight).map_or(0, |(index, _)| index)
}

/// Spreads similar inputs over all numbers (the end of SplitMix64).
fn mix(number: u64) -> u64 {
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn homes(databases: &[&str], keys: u32) -> Vec<usize> {
        let databases: Vec<_> = databases.iter().map(|name| fingerprint(name.as_bytes())).collect();
        (0..keys).map(|key| home(format!("quote/{key}").as_bytes(), databases.iter().copied())).collect()
    }

    #[test]
    fn added_database_takes_only_its_share() {
        let (before, after) = (homes(&["a:5432", "b:5432"], 10_000), homes(&["a:5432", "b:5432", "c:5432"], 10_000));
        let moved: Vec<_> = before.iter().zip(&after).filter(|(before, after)| before != after).collect();
        assert!(moved.iter().all(|(_, after)| **after == 2));
        for database in 0..3 {
            let share = after.iter().filter(|home| **home == database).count();
            assert!((3_000..3_700).contains(&share), "database {database} has {share} keys");
        }
    }

    #[test]
    fn order_of_the_databases_does_not_matter() {
        let reversed: Vec<_> = homes(&["b:5432", "a:5432"], 100).into_iter().map(|home| 1 - home).collect();
        assert_eq!(homes(&["a:5432", "b:5432"], 100), reversed);
    }

    /// Every version must find the keys of the others.
    #[test]
    fn homes_are_stable_across_versions() {
        assert_eq!(
            homes(&["a:5432/tickwire", "b:5432/tickwire", "c:5432/tickwire"], 12),
            [2, 1, 2, 1, 1, 2, 2, 1, 1, 1, 2, 0]
        );
    }
}
