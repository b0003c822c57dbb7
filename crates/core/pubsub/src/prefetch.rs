//! Brings entries of a table into the processor's cache before they are used.
//!
//! Between two batches, the entries of their topics leave the cache. A look-up with all the work after it has so many steps that the processor waits for
//! one entry after the other. In a short loop, it waits for many of them at once.

use std::hash::BuildHasher as _;

use hashbrown::HashMap;
use smallvec::SmallVec;

use crate::Topic;

/// The most entries that are read ahead. More would not stay in the cache.
const ENTRIES_MAX: usize = 256;

/// Only programs of earlier versions call this. Reads the entries of these topics. `read` returns some fields that are spread over an entry.
pub fn prefetch<'a, V, F>(table: &HashMap<Topic, V>, topics: impl Iterator<Item = &'a Topic>, read: impl Fn(&V) -> F) {
    // A comparison of the names would have to wait for the entry. It does no harm if this finds another one.
    let find = |topic| table.raw_entry().from_hash(table.hasher().hash_one(topic), |_| true);
    let entries: SmallVec<[_; ENTRIES_MAX]> = topics.take(ENTRIES_MAX).filter_map(find).collect();
    for (topic, entry) in entries {
        std::hint::black_box((topic.len(), read(entry)));
    }
}
