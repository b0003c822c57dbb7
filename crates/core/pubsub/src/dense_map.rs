//! Finds all keys of a batch together.
//!
//! Between two batches, a table leaves the processor's cache. One look-up after the other would wait for each entry alone. In a short loop, the
//! processor waits for many at once.

use std::{
    borrow::Borrow,
    hash::{BuildHasher as _, Hash},
    hint::black_box,
};

use hashbrown::DefaultHashBuilder;
use indexmap::{IndexMap, map::RawEntryApiV1 as _};
use smallvec::SmallVec;

/// A map whose entries lie side by side.
pub type DenseMap<K, V> = IndexMap<K, V, DefaultHashBuilder>;

/// The place of each key. It is valid until any entry is removed. `load` returns fields that are spread over a value, so that it is in the cache too.
#[inline]
pub fn places_of<'k, K: Borrow<Q>, Q: Hash + Eq + ?Sized + 'k, V, F>(
    map: &DenseMap<K, V>,
    keys: impl Iterator<Item = &'k Q> + Clone,
    load: impl Fn(&V) -> F,
) -> SmallVec<Option<usize>, 4> {
    let hashes: SmallVec<_, 128> = keys.clone().map(|key| map.hasher().hash_one(key)).collect();
    let mut places: SmallVec<_, 4> = std::iter::repeat_n(None, hashes.len()).collect();
    for (place, &hash) in places.iter_mut().zip(&hashes) {
        // Comparing the keys would have to wait for the entries. So this is a guess by a part of the hash.
        *place = map.raw_entry_v1().index_from_hash(hash, |_| true);
    }
    for (key, value) in places.iter().filter_map(|place| map.get_index((*place)?)) {
        black_box((key.borrow(), load(value)));
    }
    for (place, key) in places.iter_mut().zip(keys) {
        if place.and_then(|place| map.get_index(place)).is_some_and(|(found, _)| found.borrow() != key) {
            *place = map.get_index_of(key);
        }
    }
    places
}

/// Brings the entries of these keys into the processor's cache. A small map is there anyway.
#[inline]
pub fn preload<'k, K: Hash + Eq + 'k, V, F>(
    map: &DenseMap<K, V>,
    keys: impl Iterator<Item = &'k K> + Clone,
    load: impl Fn(&V) -> F,
) {
    const CACHED_ENTRIES_MAX: usize = 512;
    if map.len() > CACHED_ENTRIES_MAX {
        places_of(map, keys, load);
    }
}
#[cfg(test)]
mod tests {
    use super::*;

    /// With so many keys, hundreds of guesses are wrong.
    #[test]
    fn places_equal_single_look_ups() {
        let map: DenseMap<u32, ()> = (0..14_000).map(|key| (2 * key, ())).collect();
        let keys = Vec::from_iter(0..28_000);
        assert!(places_of(&map, keys.iter(), |()| 0).into_iter().eq(keys.iter().map(|key| map.get_index_of(key))));
    }
}
