//! The rooms whose history this node keeps, and the limits on their memory.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use ::metrics::gauge;
use bytes::Bytes;
use futures_util::future::{BoxFuture, Shared};
use hashbrown::HashMap;
use parking_lot::Mutex;
use tickwire_pubsub::{Payload, Stamp, Topic};

use super::{
    guard::Listeners,
    history::{Entry, History},
    limit::HistoryLimit,
    saved::{SavedIn, UnsavedMessages, UnsavedRooms},
};
use crate::{
    config::{HISTORY_KEEP, RoomBounds},
    metrics,
};

/// A room whose history is kept. Each [`RoomGuard`](super::RoomGuard) holds a reference, so that a room is not forgotten while it is in use.
pub(super) struct Room {
    pub(super) history: Mutex<History>,
    pub(super) listeners: Mutex<Listeners>,
    /// The request that completes the history. All clients that join in the meantime share it.
    pub(super) loading: Mutex<Option<Shared<BoxFuture<'static, ()>>>>,
}

impl Room {
    fn new(history: History) -> Arc<Self> {
        Arc::new(Self { history: history.into(), listeners: Mutex::default(), loading: Mutex::default() })
    }
}

impl fmt::Debug for Room {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Room").finish_non_exhaustive()
    }
}

/// A message with the position that the room's home has given it.
pub(super) struct StampedMessage<'a> {
    pub(super) stamp: Stamp,
    pub(super) event: &'a Arc<str>,
    pub(super) payload: &'a Payload,
    /// Microseconds since the Unix epoch.
    pub(super) ts: i64,
}

/// All rooms with a history.
#[derive(Debug)]
pub(super) struct RoomStore {
    bounds: RoomBounds,
    /// The size of all histories together.
    bytes: AtomicUsize,
    rooms: Mutex<HashMap<Topic, Arc<Room>>>,
    pub(super) saved_in: SavedIn,
    unsaved: Mutex<UnsavedRooms>,
}

impl RoomStore {
    pub(super) fn new(bounds: RoomBounds) -> Self {
        Self {
            bounds,
            bytes: AtomicUsize::new(0),
            rooms: Mutex::default(),
            saved_in: SavedIn::Nowhere,
            unsaved: Mutex::default(),
        }
    }

    pub(super) fn get(&self, topic: &Topic) -> Option<Arc<Room>> {
        self.rooms.lock().get(topic).map(Arc::clone)
    }

    /// Returns the room and creates it if necessary. Returns `None` if its history is disabled, or if there are too many rooms.
    pub(super) fn get_or_create(&self, history: usize, topic: &Topic, now: Instant) -> Option<Arc<Room>> {
        if history == 0 {
            return None;
        }
        let mut rooms = self.rooms.lock();
        if let Some(room) = rooms.get(topic) {
            return Some(Arc::clone(room));
        }
        if rooms.len() >= self.bounds.rooms_max {
            self.evict_oldest(&mut rooms);
        }
        if rooms.len() >= self.bounds.rooms_max {
            HistoryLimit::Rooms.report(topic, 1);
            return None;
        }
        let room = Room::new(History::new(topic.clone(), history, now));
        rooms.insert(topic.clone(), Arc::clone(&room));
        gauge!(metrics::ROOMS).set(rooms.len() as f64);
        Some(room)
    }

    /// Adds a message to a history, and removes the oldest messages that no longer fit.
    pub(super) fn append(&self, history: &mut History, message: StampedMessage<'_>, now: Instant) {
        let StampedMessage { stamp, event, payload, ts } = message;
        history.used = now;
        history.last = history.last.max(stamp);
        let Payload::Json(payload) = payload else { return };
        let entry = Entry { stamp, event: Arc::clone(event), payload: Bytes::copy_from_slice(payload), ts };
        self.insert(history, entry, false);
        self.trim(history);
    }

    /// Adds the entries of another node that this history does not have.
    pub(super) fn merge(&self, history: &mut History, entries: impl IntoIterator<Item = Entry>) {
        for entry in entries {
            if !history.has(entry.stamp) {
                self.insert(history, entry, false);
            }
        }
    }

    /// Adds saved entries that this history does not have. The store forgets those that the history has removed.
    pub(super) fn merge_saved(&self, history: &mut History, entries: Vec<Entry>) {
        for entry in entries {
            if entry.stamp <= history.removed {
                self.delete_saved(&history.topic, [entry.stamp]);
            } else if !history.has(entry.stamp) {
                self.insert(history, entry, true);
            }
        }
    }

    fn insert(&self, history: &mut History, entry: Entry, is_saved: bool) {
        self.bytes.fetch_add(entry.cost(), Ordering::Relaxed);
        if !is_saved && self.saved_in != SavedIn::Nowhere {
            self.unsaved.lock().changed.insert(history.topic.clone());
        }
        history.insert(entry, is_saved);
    }

    /// Adds saved messages to a room, which is created if necessary. Returns `false` if there is no memory left for them.
    pub(super) fn restore(&self, topic: &Topic, entries: Vec<Entry>, entries_max: usize, used: Instant) -> bool {
        let bytes = self.bytes.load(Ordering::Relaxed) + entries.iter().map(Entry::cost).sum::<usize>();
        let mut rooms = self.rooms.lock();
        let room = match rooms.get(topic) {
            Some(room) => Arc::clone(room),
            None if rooms.len() >= self.bounds.rooms_max || bytes > self.bounds.bytes_max => return false,
            None => {
                let room = Room::new(History::new(topic.clone(), entries_max, used));
                rooms.insert(topic.clone(), Arc::clone(&room));
                gauge!(metrics::ROOMS).set(rooms.len() as f64);
                room
            }
        };
        drop(rooms);
        let mut history = room.history.lock();
        self.merge_saved(&mut history, entries);
        self.trim(&mut history);
        true
    }

    /// The changes since the last call.
    pub(super) fn take_unsaved(&self) -> UnsavedMessages {
        let UnsavedRooms { changed, removed } = std::mem::take(&mut *self.unsaved.lock());
        let mut added = Vec::new();
        for topic in changed {
            let Some(room) = self.get(&topic) else { continue };
            let entries = room.history.lock().take_unsaved();
            added.extend(entries.into_iter().map(|entry| (topic.clone(), entry)));
        }
        UnsavedMessages { added, removed }
    }

    pub(super) fn save_again(&self) {
        let rooms: Vec<_> = self.rooms.lock().iter().map(|(topic, room)| (topic.clone(), Arc::clone(room))).collect();
        for (topic, room) in rooms {
            room.history.lock().save_again();
            self.unsaved.lock().changed.insert(topic);
        }
    }

    /// Notes saved messages that nobody needs any more.
    pub(super) fn delete_saved(&self, topic: &Topic, stamps: impl IntoIterator<Item = Stamp>) {
        self.unsaved.lock().removed.extend(stamps.into_iter().map(|stamp| (topic.clone(), stamp)));
    }

    /// Removes the oldest messages until the history is within all limits.
    pub(super) fn trim(&self, history: &mut History) {
        while history.len() > history.entries_max {
            self.remove_oldest(history);
        }
        while let Some(limit) = self.exceeded_limit(history) {
            self.remove_oldest(history);
            history.limited_by = Some(limit);
            limit.report(&history.topic, 1);
        }
    }

    /// The limit of memory for which a history must give up a message.
    fn exceeded_limit(&self, history: &History) -> Option<HistoryLimit> {
        if history.bytes > self.bounds.room_bytes_max {
            return Some(HistoryLimit::RoomBytes);
        }
        (history.len() > 0 && self.bytes() > self.bounds.bytes_max).then_some(HistoryLimit::NodeBytes)
    }

    fn remove_oldest(&self, history: &mut History) {
        let Some((cost, saved)) = history.remove_oldest() else { return };
        self.bytes.fetch_sub(cost, Ordering::Relaxed);
        if saved.is_some() {
            self.delete_saved(&history.topic, saved);
        }
    }

    /// The limit because of which a history has fewer than `wanted` messages.
    pub(super) fn limit_of(&self, history: &History, wanted: usize) -> Option<HistoryLimit> {
        if history.len() >= wanted {
            return None;
        }
        // A history from another node or from the store was shortened before it came here.
        let arrived_full = || history.lacks_older_messages() && !history.has_room_within(self.bounds.room_bytes_max);
        history.limited_by.or_else(|| arrived_full().then_some(HistoryLimit::RoomBytes))
    }

    /// Forgets empty rooms that have had no new message for the time that `keep` returns. Without such a time, their messages stay in the store.
    pub(super) fn remove_idle(&self, now: Instant, keep: impl Fn(&Topic) -> Option<Duration>) {
        let mut rooms = self.rooms.lock();
        let age = |history: &History| now.saturating_duration_since(history.used);
        self.evict(&mut rooms, |history| keep(&history.topic).is_some_and(|keep| age(history) >= keep), true);
        self.evict(&mut rooms, |history| keep(&history.topic).is_none() && age(history) >= HISTORY_KEEP, false);
        gauge!(metrics::ROOMS).set(rooms.len() as f64);
    }

    /// Forgets the least recently used empty rooms: one eighth of the maximum number, so that a full table is not searched for every new room.
    fn evict_oldest(&self, rooms: &mut HashMap<Topic, Arc<Room>>) {
        let mut used: Vec<_> =
            rooms.values().filter(|room| is_empty(room)).map(|room| room.history.lock().used).collect();
        let count = (self.bounds.rooms_max / 8).max(1).min(used.len());
        if count == 0 {
            return;
        }
        let (_, &mut limit, _) = used.select_nth_unstable(count - 1);
        // In a database that the nodes share, rooms can outlast the lack of memory on one node.
        let is_oldest = |history: &History| {
            let is_oldest = history.used <= limit;
            if is_oldest && history.len() > 0 {
                HistoryLimit::Rooms.report(&history.topic, history.len());
            }
            is_oldest
        };
        self.evict(rooms, is_oldest, self.saved_in != SavedIn::SharedStore);
    }

    /// Forgets the empty rooms for which `is_expired` returns true. `is_deleted` means that the store forgets them, too.
    fn evict(&self, rooms: &mut HashMap<Topic, Arc<Room>>, is_expired: impl Fn(&History) -> bool, is_deleted: bool) {
        rooms.retain(|topic, room| {
            if !is_empty(room) {
                return true;
            }
            let history = room.history.lock();
            let is_removed = is_expired(&history);
            if is_removed {
                self.bytes.fetch_sub(history.bytes, Ordering::Relaxed);
                self.unsaved.lock().changed.remove(topic);
                if is_deleted {
                    self.delete_saved(topic, history.saved());
                }
            }
            !is_removed
        });
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }
}

/// Whether only the table refers to the room. New references are created only while the table is locked, so the answer holds until it is
/// unlocked.
fn is_empty(room: &Arc<Room>) -> bool {
    Arc::strong_count(room) == 1
}
