//! Remembers the last record that was read from each partition. A reader can then notice that the message broker has
//! lost records, and now uses their offsets for others. Pure, except for `file`.
//!
//! The message broker cannot keep these bookmarks, because it would lose them together with the records. So the nodes
//! pass them on with their announcements.

pub(crate) mod file;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tickwire_connectors::{Record, Start};

use crate::names::checksum;

/// More than a cluster reads at once. The bookmarks of former topics go first.
const BOOKMARKS_MAX: usize = 4_096;

/// The progress of a group in a partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Bookmark {
    /// The hash of the partition.
    pub(crate) partition: u64,
    /// A hash of the partition's name, which stays the same if the topic is created again.
    pub(crate) name: u64,
    /// How many times the message broker has lost records and reused their offsets.
    pub(crate) generation: u32,
    /// Whether the committed offset may refer to the lost records. This is cleared when the first new record is done.
    pub(crate) restarts: bool,
    /// When it was last used.
    pub(crate) noted_us: i64,
    /// Any records that replace the known ones have this time or a later one. 0 if no record is known.
    pub(crate) time_us: i64,
    /// The offset after the last record that is done. 0 without one.
    pub(crate) next: u64,
    /// The checksum of that record.
    pub(crate) checksum: u64,
}

impl Bookmark {
    /// The bookmark after a record that is done.
    pub(crate) fn after(self, record: &Record, now_us: i64) -> Self {
        // Kafka has only milliseconds.
        let time_us = record.timestamp_us.unwrap_or(now_us).min(now_us) + 1_000;
        Self { restarts: false, noted_us: now_us, time_us, next: record.offset + 1, checksum: checksum(record), ..self }
    }

    /// Whether another record has the remembered offset. A later offset only means that the record has expired.
    pub(crate) fn is_replaced_by(&self, record: &Record) -> bool {
        record.offset + 1 == self.next && checksum(record) != self.checksum
    }

    /// The bookmark for the records that have replaced the known ones.
    pub(crate) fn next_generation(self) -> Self {
        Self { generation: self.generation.saturating_add(1), restarts: true, next: 0, checksum: 0, ..self }
    }

    /// Where to start instead of the committed offset.
    pub(crate) fn restart(&self) -> Option<Start> {
        self.restarts.then_some(if self.time_us == 0 { Start::Oldest } else { Start::Time(self.time_us) })
    }
}

/// The newest bookmark of each partition that this node has heard of.
#[derive(Debug, Default)]
pub(crate) struct Bookmarks(BTreeMap<u64, Bookmark>);

impl Bookmarks {
    pub(crate) fn get(&self, partition: u64) -> Option<Bookmark> {
        self.0.get(&partition).copied()
    }

    pub(crate) fn all(&self) -> Vec<Bookmark> {
        self.0.values().copied().collect()
    }

    /// Whether another partition has had the name of this one.
    pub(crate) fn has_predecessor(&self, new: &Bookmark) -> bool {
        self.0.values().any(|known| known.name == new.name && known.partition != new.partition)
    }

    /// Keeps the most advanced bookmark of each partition, in whatever order they arrive.
    pub(crate) fn merge(&mut self, bookmarks: impl IntoIterator<Item = Bookmark>) {
        for bookmark in bookmarks {
            let known = self.0.entry(bookmark.partition).or_insert(bookmark);
            *known = std::cmp::max_by_key(*known, bookmark, |it| (it.generation, it.next, it.noted_us));
        }
        if self.0.len() > BOOKMARKS_MAX {
            let mut all = self.all();
            all.sort_unstable_by_key(|it| it.noted_us);
            self.0 = all.into_iter().rev().take(BOOKMARKS_MAX).map(|it| (it.partition, it)).collect();
        }
    }
}
