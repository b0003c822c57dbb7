//! The recent messages of one room. Pure.

use std::{
    collections::VecDeque,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use tickwire_channels::json;
use tickwire_market::Moment;
use tickwire_pubsub::{Payload, Stamp, Topic};

use super::limit::HistoryLimit;

/// A message in the history of a room.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Entry {
    /// Its position, given by the home of the room.
    pub(crate) stamp: Stamp,
    /// The name of the event.
    pub(crate) event: Arc<str>,
    /// The payload, as JSON.
    pub(crate) payload: Bytes,
    /// Microseconds since the Unix epoch.
    pub(crate) ts: i64,
}

impl Entry {
    /// The time since the message was sent.
    pub(super) fn age(&self, now: Moment) -> Duration {
        Duration::from_micros(now.unix_us.saturating_sub(self.ts).try_into().unwrap_or_default())
    }

    /// Its approximate size in memory.
    pub(super) fn cost(&self) -> usize {
        self.event.len() + self.payload.len() + size_of::<Self>()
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
    /// The generation of the cluster in which the history was found to be complete, or 0. See `ClusterRooms`.
    pub(super) complete_in: u64,
}

#[derive(Debug)]
struct KnownEntry {
    entry: Entry,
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
            complete_in: 0,
        }
    }

    /// Whether the history contains the message at this position.
    pub(super) fn has(&self, stamp: Stamp) -> bool {
        // Most messages are new, so the search starts at the end.
        self.entries
            .iter()
            .rev()
            .map(|known| known.entry.stamp)
            .take_while(|known| *known >= stamp)
            .any(|known| known == stamp)
    }

    /// Whether this position directly follows the newest message, so that no message is missing in between.
    pub(super) fn is_next(&self, stamp: Stamp) -> bool {
        stamp.epoch == self.last.epoch && stamp.seq == self.last.seq + 1
    }

    /// Inserts a message at its position.
    pub(super) fn insert(&mut self, entry: Entry, is_saved: bool) {
        self.last = self.last.max(entry.stamp);
        self.bytes += entry.cost();
        let newer = self.entries.iter().rev().take_while(|known| known.entry.stamp > entry.stamp).count();
        self.entries.insert(self.entries.len() - newer, KnownEntry { entry, is_saved });
    }

    /// Counts the time without messages from the newest message on, even if this node has it only since now.
    pub(super) fn set_age(&mut self, now: Moment) {
        if let Some(KnownEntry { entry, .. }) = self.entries.back() {
            self.used = now.instant.checked_sub(entry.age(now)).unwrap_or(now.instant);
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
    pub(super) fn take_unsaved(&mut self) -> Vec<Entry> {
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

    /// The newest messages, oldest first.
    pub(super) fn newest(&self, entries_max: usize) -> impl Iterator<Item = &Entry> {
        self.entries.iter().skip(self.entries.len().saturating_sub(entries_max)).map(|known| &known.entry)
    }
}

/// The reply to a join: the messages, and the limit that has kept older ones out.
pub(super) fn join_reply<'a>(entries: impl Iterator<Item = &'a Entry>, limit: Option<HistoryLimit>) -> Payload {
    let mut out = b"{\"history\":[".to_vec();
    for (index, entry) in entries.enumerate() {
        out.extend_from_slice(if index == 0 { b"{\"event\":" } else { b",{\"event\":" });
        json::write_string(&mut out, &entry.event);
        out.extend_from_slice(b",\"payload\":");
        out.extend_from_slice(&entry.payload);
        out.extend_from_slice(b",\"ts\":");
        out.extend_from_slice(entry.ts.to_string().as_bytes());
        out.push(b'}');
    }
    out.push(b']');
    if let Some(limit) = limit {
        out.extend_from_slice(b",\"limited_by\":");
        json::write_string(&mut out, limit.setting());
    }
    out.push(b'}');
    Payload::Json(out.into())
}

#[cfg(test)]
mod tests {
    use tickwire_pubsub::Epoch;

    use super::*;

    fn history() -> History {
        History::new(Topic::new("room:1").unwrap(), 9, Instant::now())
    }

    fn entry(clock: u64, seq: u64) -> Entry {
        let stamp = Stamp { epoch: Epoch { clock, ..Epoch::default() }, seq };
        Entry { stamp, event: "a".into(), payload: Bytes::from_static(b"1"), ts: 0 }
    }

    /// Messages from another node can be older or newer than the messages that this node has received.
    #[test]
    fn messages_are_ordered_by_position_whenever_they_arrive() {
        let mut history = history();
        for (clock, seq) in [(2, 1), (1, 7), (2, 2), (1, 6)] {
            history.insert(entry(clock, seq), false);
        }
        let seen: Vec<_> = history.newest(9).map(|entry| (entry.stamp.epoch.clock, entry.stamp.seq)).collect();
        assert_eq!(seen, [(1, 6), (1, 7), (2, 1), (2, 2)]);
        assert_eq!(history.last, entry(2, 2).stamp);
        assert!(history.has(entry(1, 7).stamp) && !history.has(entry(1, 5).stamp) && !history.has(entry(2, 3).stamp));
        assert!(history.is_next(entry(2, 3).stamp) && !history.is_next(entry(2, 4).stamp));
        assert!(!history.is_next(entry(3, 3).stamp));
        assert_eq!(history.newest(1).count(), 1);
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
