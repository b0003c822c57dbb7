//! The replica of another node's entries. Pure.
//!
//! All nodes together form an observed-remove set in which additions win. Entries are immutable, and only the node that owns an entry creates and
//! removes it. So there are no concurrent changes of the same entry. Removals need no tombstones, because versions show which entries a node has seen
//! (Bieniusa et al., An optimized conflict-free replicated set, 2012). Nodes exchange intervals of changes. The full state is the interval from the
//! beginning (Almeida, Shoker, Baquero, Delta state replicated data types, 2018).

use std::{collections::BTreeMap, sync::Arc};

use tickwire_faults::{Mutation, mutated};

use crate::Entry;

/// How much of a node's changes a replica has: all entries that were created up to one version, and all removals up to another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(crate) struct SyncCursor {
    pub(crate) entries: u64,
    pub(crate) removals: u64,
}

/// An interval of a node's changes. Of the entries that were created in `(after, version]`, exactly the listed ones still exist.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Slice {
    pub(crate) after: u64,
    pub(crate) version: u64,
    /// Sorted by version.
    pub(crate) entries: Vec<Arc<Entry>>,
    /// The versions of older entries that were removed.
    pub(crate) removed: Vec<u64>,
    /// With this slice, the receiver knows all removals up to this change.
    pub(crate) removals: u64,
    /// The slice starts from the beginning. The receiver keeps its entries until the following slices confirm or remove them.
    pub(crate) is_resync: bool,
    /// Set if the slice ends with the newest change.
    pub(crate) digest: Option<Digest>,
}

/// A checksum of a set of entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Digest {
    pub(crate) entries: u64,
    /// The sum of the squares of all versions, modulo 2^64.
    pub(crate) squares: u64,
}

/// The entries of one node by version.
#[derive(Debug, Default)]
pub(crate) struct Entries {
    by_version: BTreeMap<u64, Arc<Entry>>,
    squares: u64,
}

impl Entries {
    pub(crate) fn insert(&mut self, entry: Arc<Entry>) {
        let square = entry.version.wrapping_mul(entry.version);
        if self.by_version.insert(entry.version, entry).is_none() {
            self.squares = self.squares.wrapping_add(square);
        }
    }

    pub(crate) fn remove(&mut self, version: u64) -> Option<Arc<Entry>> {
        let entry = self.by_version.remove(&version)?;
        self.squares = self.squares.wrapping_sub(version.wrapping_mul(version));
        Some(entry)
    }

    /// The entries that were created in `(after, until]`, the oldest one first.
    pub(crate) fn created(&self, after: u64, until: u64) -> impl Iterator<Item = &Arc<Entry>> {
        let range = (after < until).then(|| self.by_version.range(after + 1..=until));
        range.into_iter().flatten().map(|(_, entry)| entry)
    }

    pub(crate) fn digest(&self) -> Digest {
        Digest { entries: self.by_version.len() as u64, squares: self.squares }
    }
}

/// The visible changes of a merge. Apply joins first, so that a key with a replaced entry never disappears.
#[derive(Debug, Default)]
#[must_use]
pub(crate) struct Changes {
    pub(crate) joined: Vec<Arc<Entry>>,
    pub(crate) left: Vec<Arc<Entry>>,
}

/// The slice cannot be merged because earlier changes are missing.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Gap;

/// The entries of another node.
#[derive(Debug, Default)]
pub(crate) struct Replica {
    entries: Entries,
    cursor: SyncCursor,
}

impl Replica {
    pub(crate) fn cursor(&self) -> SyncCursor {
        self.cursor
    }

    /// Merges a slice. Slices may arrive repeatedly and in any order, as long as there is no gap before them.
    ///
    /// # Errors
    /// If there is a gap. Nothing has changed then. Request the changes after the [`cursor`](Self::cursor).
    pub(crate) fn merge(&mut self, slice: &Slice) -> Result<Changes, Gap> {
        if slice.is_resync {
            self.cursor = SyncCursor::default();
        }
        if slice.after > self.cursor.entries && !mutated(Mutation::PresenceGapIgnored) {
            return Err(Gap);
        }
        let mut changes = Changes::default();
        let is_listed = |version| slice.entries.binary_search_by_key(&version, |entry| entry.version).is_ok();
        let known = self.entries.created(slice.after, slice.version).map(|entry| entry.version);
        let removed: Vec<_> =
            known.filter(|version| !is_listed(*version)).chain(slice.removed.iter().copied()).collect();
        for entry in slice.entries.iter().filter(|entry| entry.version > self.cursor.entries) {
            // During a resync, most entries are known already.
            if !self.entries.by_version.contains_key(&entry.version) {
                self.entries.insert(Arc::clone(entry));
                changes.joined.push(Arc::clone(entry));
            }
        }
        changes.left.extend(removed.into_iter().filter_map(|version| self.entries.remove(version)));
        // The cursor never moves back: an old slice only has old entries.
        if slice.version >= self.cursor.entries {
            self.cursor = SyncCursor { entries: slice.version, removals: self.cursor.removals.max(slice.removals) };
        }
        Ok(changes)
    }

    /// Compares the replica with the digest of a slice. If they differ, the replica requests everything again.
    pub(crate) fn matches_digest(&mut self, slice: &Slice) -> bool {
        let differs = slice.version == self.cursor.entries
            && slice.removals == self.cursor.removals
            && slice.digest.is_some_and(|digest| digest != self.entries.digest());
        if differs {
            self.cursor = SyncCursor::default();
        }
        !differs
    }

    /// Removes the oldest entries, at most this many. The cursor is reset, because the replica is no longer complete.
    pub(crate) fn remove_first(&mut self, entries_max: usize) -> Vec<Arc<Entry>> {
        self.cursor = SyncCursor::default();
        let versions: Vec<_> = self.entries.by_version.keys().take(entries_max).copied().collect();
        versions.into_iter().filter_map(|version| self.entries.remove(version)).collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.by_version.is_empty()
    }
}

#[cfg(test)]
mod tests;
