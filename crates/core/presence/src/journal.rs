//! A node's own entries, and the recent changes that other nodes may have missed. Pure.

use std::{collections::VecDeque, sync::Arc};

use tickwire_faults::{Mutation, mutated};

use crate::{
    Entry,
    replica::{Digest, Entries, Slice, SyncCursor},
};

/// The number of remembered removals. A peer that has missed more gets a full resync.
const REMOVALS_MAX: usize = 65_536;

/// The maximum number of entries in a slice, so that other messages need not wait long for it.
const SLICE_ENTRIES_MAX: usize = 512;

/// The node's own entries and their latest changes.
#[derive(Debug, Default)]
pub(crate) struct Journal {
    entries: Entries,
    /// The number of the newest change. Each creation and each removal of an entry is a change.
    version: u64,
    removals: VecDeque<Removal>,
    /// Removals up to this change are no longer remembered.
    removals_lost_until: u64,
}

#[derive(Debug)]
struct Removal {
    /// The number of the change.
    at: u64,
    /// The version of the removed entry.
    entry: u64,
}

impl Journal {
    /// Adds an entry. `make` gets its version.
    pub(crate) fn add(&mut self, make: impl FnOnce(u64) -> Entry) -> Arc<Entry> {
        self.version += 1;
        let entry = Arc::new(make(self.version));
        self.entries.insert(Arc::clone(&entry));
        entry
    }

    /// Replaces an entry. Both changes are in the same slice, unless a slice ends between them.
    pub(crate) fn replace(&mut self, version: u64, make: impl FnOnce(u64) -> Entry) -> Arc<Entry> {
        let entry = self.add(make);
        if !mutated(Mutation::PresenceReplacedStays) {
            self.remove(version);
        }
        entry
    }

    pub(crate) fn remove(&mut self, version: u64) {
        if self.entries.remove(version).is_none() {
            return;
        }
        self.version += 1;
        if mutated(Mutation::PresenceRemovalForgotten) {
            return;
        }
        self.removals.push_back(Removal { at: self.version, entry: version });
        if self.removals.len() > REMOVALS_MAX
            && let Some(oldest) = self.removals.pop_front()
        {
            self.removals_lost_until = oldest.at;
        }
    }

    /// The next slice for a peer with this cursor. `None` if the peer has everything.
    pub(crate) fn next(&self, cursor: SyncCursor) -> Option<Slice> {
        if cursor == (SyncCursor { entries: self.version, removals: self.version }) {
            return None;
        }
        // A full resync is needed if the peer is new, has missed removals that are no longer remembered, or claims to have more than exists.
        let is_resync =
            cursor.entries == 0 || cursor.removals < self.removals_lost_until || cursor.entries > self.version;
        let after = if is_resync { 0 } else { cursor.entries };
        let entries: Vec<_> = self.entries.created(after, self.version).take(SLICE_ENTRIES_MAX).cloned().collect();
        let version = match entries.last() {
            Some(last) if entries.len() == SLICE_ENTRIES_MAX => last.version,
            _ => self.version,
        };
        let first_new = self.removals.partition_point(|removal| removal.at <= cursor.removals);
        let removed = self.removals.range(first_new..).map(|removal| removal.entry).filter(|entry| *entry <= after);
        let removed = removed.collect();
        let digest = (version == self.version).then(|| self.digest());
        Some(Slice { after, version, entries, removed, removals: self.version, is_resync, digest })
    }

    /// A slice without changes. Peers use its digest to check that their replica is complete.
    pub(crate) fn digest_only(&self) -> Slice {
        let (version, digest) = (self.version, Some(self.digest()));
        Slice { after: version, version, removals: version, digest, ..Slice::default() }
    }

    fn digest(&self) -> Digest {
        self.entries.digest()
    }
}
