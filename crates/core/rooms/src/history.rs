//! The recent messages of one room. Pure.

use std::{
    collections::VecDeque,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use tickwire_pubsub::{Stamp, Topic};

use super::{HistoryLimit, Now, Sender};

/// What a message counts toward the limits of memory, besides its event and its payload.
const ENTRY_BYTES: usize = 88;

/// A message in the history of a room.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoomEntry {
    /// Its position, given by the home of the room.
    pub stamp: Stamp,
    /// The name of the event.
    pub event: Arc<str>,
    /// The payload, as JSON.
    pub payload: Bytes,
    /// Microseconds since the Unix epoch.
    pub ts: i64,
    /// The client that must not get it.
    pub sender: Sender,
}

impl RoomEntry {
    /// The time since the message was sent.
    pub(super) fn age(&self, now: Now) -> Duration {
        Duration::from_micros(now.unix_us.saturating_sub(self.ts).try_into().unwrap_or_default())
    }

    /// Its approximate size in memory.
    pub(super) fn cost(&self) -> usize {
        self.event.len() + self.payload.len() + ENTRY_BYTES
    }
}

/// The recent messages of a room, ordered by position.
#[derive(Debug)]
pub(super) struct History {
    pub(super) topic: Topic,
    /// The position of the newest message. The default value if there was none.
    pub(super) last: Stamp,
    /// The position of the newest message that was removed. Without it, older messages would leave a gap.
    pub(super) removed: Stamp,
    entries: VecDeque<KnownEntry>,
    pub(super) bytes: usize,
    /// Number of messages to keep, from the configuration.
    pub(super) entries_max: usize,
    /// The limit of memory that has removed a message last.
    pub(super) limited_by: Option<HistoryLimit>,
    pub(super) used: Instant,
    /// Whether the node has too many rooms to keep messages of this one.
    pub(super) is_surplus: bool,
}

#[derive(Debug)]
struct KnownEntry {
    entry: RoomEntry,
    /// Whether the store has the message, or gets it with the next changes.
    is_saved: bool,
}

impl History {
    pub(super) fn new(topic: Topic, entries_max: usize, now: Instant) -> Self {
        Self {
            topic,
            last: Stamp::default(),
            removed: Stamp::default(),
            entries: VecDeque::new(),
            bytes: 0,
            entries_max,
            limited_by: None,
            used: now,
            is_surplus: false,
        }
    }

    /// Whether the history contains the message at this position.
    pub(super) fn has(&self, stamp: Stamp) -> bool {
        // Most messages are new.
        stamp <= self.last && self.entries.binary_search_by_key(&stamp, |known| known.entry.stamp).is_ok()
    }

    /// Inserts a message at its position.
    pub(super) fn insert(&mut self, entry: RoomEntry, is_saved: bool) {
        self.last = self.last.max(entry.stamp);
        self.bytes += entry.cost();
        let newer = self.entries.iter().rev().take_while(|known| known.entry.stamp > entry.stamp).count();
        self.entries.insert(self.entries.len() - newer, KnownEntry { entry, is_saved });
    }

    /// Counts the time without messages from the newest message on, even if this node has it only since now. Otherwise, nodes could pass on a history
    /// without end, each time as a new one.
    pub(super) fn set_age(&mut self, now: Now, was_empty: bool) {
        if let Some(KnownEntry { entry, .. }) = self.entries.back() {
            let sent = now.instant.checked_sub(entry.age(now)).unwrap_or(now.instant);
            self.used = if was_empty { sent } else { self.used.max(sent) };
        }
    }

    /// Removes the oldest message. Returns its size, and its position if it was saved.
    pub(super) fn remove_oldest(&mut self) -> Option<(usize, Option<Stamp>)> {
        let KnownEntry { entry, is_saved } = self.entries.pop_front()?;
        self.bytes -= entry.cost();
        self.removed = self.removed.max(entry.stamp);
        Some((entry.cost(), is_saved.then_some(entry.stamp)))
    }

    /// The positions of the saved messages.
    pub(super) fn saved(&self) -> impl Iterator<Item = Stamp> {
        self.entries.iter().filter(|known| known.is_saved).map(|known| known.entry.stamp)
    }

    /// The messages that are not saved. The next call does not return them again.
    pub(super) fn take_unsaved(&mut self) -> Vec<RoomEntry> {
        let unsaved = self.entries.iter_mut().filter(|known| !known.is_saved);
        let take = |known: &mut KnownEntry| {
            known.is_saved = true;
            known.entry.clone()
        };
        unsaved.map(take).collect()
    }

    /// Has [`take_unsaved`](Self::take_unsaved) return all messages once more.
    pub(super) fn save_again(&mut self) {
        self.entries.iter_mut().for_each(|known| known.is_saved = false);
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether the room had messages before the oldest one here.
    pub(super) fn lacks_older_messages(&self) -> bool {
        self.entries.front().is_some_and(|oldest| oldest.entry.stamp.seq > 1)
    }

    /// Whether another message as large as the largest one would fit.
    pub(super) fn has_room_within(&self, bytes_max: usize) -> bool {
        self.bytes + self.entries.iter().map(|known| known.entry.cost()).max().unwrap_or(0) <= bytes_max
    }

    /// The newest messages up to a position, oldest first.
    pub(super) fn newest_until(&self, until: Stamp, entries_max: usize) -> impl Iterator<Item = &RoomEntry> {
        let end = self.entries.partition_point(|known| known.entry.stamp <= until);
        self.entries.range(end.saturating_sub(entries_max)..end).map(|known| &known.entry)
    }
}

#[cfg(test)]
mod tests {
    use tickwire_pubsub::Epoch;

    use super::*;

    fn history() -> History {
        History::new(Topic::new("room:1").unwrap(), 9, Instant::now())
    }

    fn entry(clock: u64, seq: u64) -> RoomEntry {
        let stamp = Stamp { epoch: Epoch { clock, ..Epoch::default() }, seq };
        RoomEntry { stamp, event: "a".into(), payload: Bytes::from_static(b"1"), ts: 0, sender: Sender::UNKNOWN }
    }

    /// Messages from another node can be older or newer than the messages that this node has received.
    #[test]
    fn messages_are_ordered_by_position_whenever_they_arrive() {
        let mut history = history();
        for (clock, seq) in [(2, 1), (1, 7), (2, 2), (1, 6)] {
            history.insert(entry(clock, seq), false);
        }
        let seen: Vec<_> =
            history.newest_until(history.last, 9).map(|entry| (entry.stamp.epoch.clock, entry.stamp.seq)).collect();
        assert_eq!(seen, [(1, 6), (1, 7), (2, 1), (2, 2)]);
        assert_eq!(history.last, entry(2, 2).stamp);
        assert!(history.has(entry(1, 7).stamp) && !history.has(entry(1, 5).stamp) && !history.has(entry(2, 3).stamp));
        assert_eq!(history.newest_until(entry(2, 1).stamp, 2).collect::<Vec<_>>(), [&entry(1, 7), &entry(2, 1)]);
        while history.remove_oldest().is_some() {}
        assert_eq!((history.bytes, history.len()), (0, 0));
    }

    #[test]
    fn each_message_is_saved_once_and_deleted_only_if_it_was_saved() {
        let mut history = history();
        history.insert(entry(1, 1), true);
        history.insert(entry(1, 2), false);
        assert_eq!(history.take_unsaved(), [entry(1, 2)]);
        assert_eq!(history.take_unsaved(), []);
        history.insert(entry(1, 3), false);
        assert_eq!(history.saved().collect::<Vec<_>>(), [entry(1, 1).stamp, entry(1, 2).stamp]);
        let mut deleted = Vec::new();
        while let Some((_, saved)) = history.remove_oldest() {
            deleted.extend(saved);
        }
        assert_eq!(deleted, [entry(1, 1).stamp, entry(1, 2).stamp]);
        assert_eq!(history.removed, entry(1, 3).stamp);
    }
}
