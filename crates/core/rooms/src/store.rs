//! The rooms whose history this node keeps, and the limits on their memory.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use hashbrown::HashMap;
use parking_lot::Mutex;
use tickwire_pubsub::{Payload, Stamp, Topic};

use super::{
    HistoryLimit, Host, RoomEntry, RoomEvent,
    history::History,
    message::StampedMessage,
    replica::Replica,
    saved::{SavedIn, UnsavedMessages, UnsavedRooms},
};

/// How long the history of an empty room is kept if the configuration does not say it.
pub const HISTORY_KEEP: Duration = Duration::from_secs(1800);

/// How long an empty room beyond [`RoomBounds::rooms_max`] is kept. Its followers may still ask for its last position.
const SURPLUS_KEEP: Duration = Duration::from_secs(10);

/// Limits for the histories of all rooms.
#[derive(Debug, Clone, Copy)]
pub struct RoomBounds {
    /// Maximum number of rooms with a history.
    pub rooms_max: usize,
    /// Maximum size of all histories together.
    pub bytes_max: usize,
    /// Maximum size of one history. A joining client gets all of it in one reply, which must fit well into the socket's `outbox_bytes`.
    pub room_bytes_max: usize,
    /// Maximum size of the relayed messages that wait for delivery, and again of those that wait for an earlier message.
    pub waiting_bytes_max: usize,
}

impl Default for RoomBounds {
    fn default() -> Self {
        Self { rooms_max: 100_000, bytes_max: 256 << 20, room_bytes_max: 512 << 10, waiting_bytes_max: 32 << 20 }
    }
}

/// A room whose history is kept. Each [`RoomGuard`](super::RoomGuard) holds a reference, so that a room is not forgotten while it is in use.
#[derive(Debug)]
pub(super) struct Room {
    pub(super) topic: Topic,
    pub(super) state: Mutex<RoomState>,
}

#[derive(Debug)]
pub(super) struct RoomState {
    pub(super) history: History,
    /// `None` on a single node.
    pub(super) replica: Option<Box<Replica>>,
}

impl RoomState {
    /// Both parts of a room in a cluster.
    pub(super) fn parts(&mut self) -> (&mut History, &mut Replica) {
        (&mut self.history, self.replica.as_mut().expect("each room of a cluster has a replica"))
    }
}

type RoomsByName = HashMap<Topic, Arc<Room>>;

#[derive(Debug, Default)]
struct RoomTable {
    kept: RoomsByName,
    /// Rooms beyond the limit. They keep no messages, but a cluster needs their positions to deliver messages. Only their use keeps them here.
    surplus: RoomsByName,
}

/// All rooms with a history.
#[derive(Debug)]
pub(super) struct RoomStore {
    bounds: RoomBounds,
    is_clustered: bool,
    host: Arc<dyn Host>,
    /// The size of all histories together.
    bytes: AtomicUsize,
    rooms: Mutex<RoomTable>,
    pub(super) saved_in: SavedIn,
    unsaved: Mutex<UnsavedRooms>,
}

impl RoomStore {
    pub(super) fn new(bounds: RoomBounds, saved_in: SavedIn, is_clustered: bool, host: Arc<dyn Host>) -> Self {
        Self {
            bounds,
            is_clustered,
            host,
            bytes: AtomicUsize::new(0),
            rooms: Mutex::default(),
            saved_in,
            unsaved: Mutex::default(),
        }
    }

    pub(super) fn get(&self, topic: &Topic) -> Option<Arc<Room>> {
        let rooms = self.rooms.lock();
        rooms.kept.get(topic).or_else(|| rooms.surplus.get(topic)).map(Arc::clone)
    }

    pub(super) fn all(&self) -> Vec<Arc<Room>> {
        let rooms = self.rooms.lock();
        rooms.kept.values().chain(rooms.surplus.values()).map(Arc::clone).collect()
    }

    /// Returns the room and creates it if necessary. Returns `None` if its history is disabled, or if there are too many rooms.
    pub(super) fn get_or_create(&self, history: usize, topic: &Topic, now: Instant) -> Option<Arc<Room>> {
        if history == 0 {
            return None;
        }
        let room = self.keep(&mut self.rooms.lock(), history, topic, now);
        if room.is_none() {
            self.report(HistoryLimit::Rooms, topic, 1);
        }
        room
    }

    /// Returns a room of a cluster and creates it if necessary, also if there are too many rooms.
    pub(super) fn replica(&self, history: usize, topic: &Topic, now: Instant) -> Arc<Room> {
        let mut rooms = self.rooms.lock();
        self.keep(&mut rooms, history, topic, now).unwrap_or_else(|| {
            let room = rooms.surplus.entry(topic.clone()).or_insert_with(|| self.new_room(history, topic, now));
            let history = &mut room.state.lock().history;
            history.is_surplus = true;
            history.limited_by = Some(HistoryLimit::Rooms);
            Arc::clone(room)
        })
    }

    fn keep(&self, rooms: &mut RoomTable, history: usize, topic: &Topic, now: Instant) -> Option<Arc<Room>> {
        if let Some(room) = rooms.kept.get(topic) {
            return Some(Arc::clone(room));
        }
        if rooms.kept.len() >= self.bounds.rooms_max {
            self.evict_oldest(&mut rooms.kept);
        }
        if rooms.kept.len() >= self.bounds.rooms_max {
            return None;
        }
        let room = rooms.surplus.remove(topic).unwrap_or_else(|| self.new_room(history, topic, now));
        room.state.lock().history.is_surplus = false;
        rooms.kept.insert(topic.clone(), Arc::clone(&room));
        self.host.report(RoomEvent::Counted(rooms.kept.len()));
        Some(room)
    }

    fn new_room(&self, history: usize, topic: &Topic, used: Instant) -> Arc<Room> {
        let history = History::new(topic.clone(), history, used);
        let replica = self.is_clustered.then(|| Box::new(Replica::new(topic)));
        Arc::new(Room { topic: topic.clone(), state: Mutex::new(RoomState { history, replica }) })
    }

    fn report(&self, limit: HistoryLimit, room: &Topic, messages: usize) {
        self.host.report(RoomEvent::Shortened { room, limit, messages });
    }

    /// Adds a message to a history, and removes the oldest messages that no longer fit.
    pub(super) fn append(&self, history: &mut History, stamped: &StampedMessage, now: Instant) {
        let &StampedMessage { ref message, stamp, sender, ts } = stamped;
        history.used = now;
        history.last = history.last.max(stamp);
        let Payload::Json(payload) = &message.payload else { return };
        // The payload may be a slice of a large buffer.
        let payload = Bytes::copy_from_slice(payload);
        self.merge(history, RoomEntry { stamp, event: Arc::clone(&message.event), payload, ts, sender }, false);
        self.trim(history);
    }

    /// Adds an entry that the history does not have. An entry before a removed one would leave a gap, so it is left out, and the store forgets it.
    pub(super) fn merge(&self, history: &mut History, entry: RoomEntry, is_saved: bool) {
        if entry.stamp > history.removed {
            self.insert(history, entry, is_saved);
        } else if is_saved {
            self.delete_saved(&history.topic, [entry.stamp]);
        }
    }

    fn insert(&self, history: &mut History, entry: RoomEntry, is_saved: bool) {
        self.bytes.fetch_add(entry.cost(), Ordering::Relaxed);
        if !is_saved && self.saved_in != SavedIn::Nowhere {
            self.unsaved.lock().changed.insert(history.topic.clone());
        }
        history.insert(entry, is_saved);
    }

    /// The room for saved messages, which is created if necessary. Returns `None` if there is no memory left for them.
    pub(super) fn room_for_saved(
        &self,
        topic: &Topic,
        entries: &[RoomEntry],
        entries_max: usize,
        used: Instant,
    ) -> Option<Arc<Room>> {
        let bytes = self.bytes() + entries.iter().map(RoomEntry::cost).sum::<usize>();
        let mut rooms = self.rooms.lock();
        let is_full = rooms.kept.len() >= self.bounds.rooms_max || bytes > self.bounds.bytes_max;
        if is_full && !rooms.kept.contains_key(topic) {
            return None;
        }
        self.keep(&mut rooms, entries_max, topic, used)
    }

    /// The changes since the last call.
    pub(super) fn take_unsaved(&self) -> UnsavedMessages {
        let UnsavedRooms { changed, removed } = std::mem::take(&mut *self.unsaved.lock());
        let mut added = Vec::new();
        for topic in changed {
            let Some(room) = self.get(&topic) else { continue };
            let entries = room.state.lock().history.take_unsaved();
            added.extend(entries.into_iter().map(|entry| (topic.clone(), entry)));
        }
        UnsavedMessages { added, removed }
    }

    pub(super) fn save_again(&self) {
        for room in self.all() {
            room.state.lock().history.save_again();
            self.unsaved.lock().changed.insert(room.topic.clone());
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
            self.report(limit, &history.topic, 1);
        }
    }

    /// The limit of memory for which a history must give up a message.
    fn exceeded_limit(&self, history: &History) -> Option<HistoryLimit> {
        if history.is_surplus {
            return (history.len() > 0).then_some(HistoryLimit::Rooms);
        }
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
        let RoomTable { kept, surplus } = &mut *self.rooms.lock();
        let age = |history: &History| now.saturating_duration_since(history.used);
        self.evict(kept, |history| keep(&history.topic).is_some_and(|keep| age(history) >= keep), true);
        self.evict(kept, |history| keep(&history.topic).is_none() && age(history) >= HISTORY_KEEP, false);
        self.evict(surplus, |history| age(history) >= SURPLUS_KEEP, false);
        self.host.report(RoomEvent::Counted(kept.len()));
    }

    /// Forgets the least recently used empty rooms: one eighth of the maximum number, so that a full table is not searched for every new room.
    fn evict_oldest(&self, rooms: &mut RoomsByName) {
        let mut used: Vec<_> =
            rooms.values().filter(|room| is_empty(room)).map(|room| room.state.lock().history.used).collect();
        let count = (self.bounds.rooms_max / 8).max(1).min(used.len());
        if count == 0 {
            return;
        }
        let (_, &mut limit, _) = used.select_nth_unstable(count - 1);
        // In a database that the nodes share, rooms can outlast the lack of memory on one node.
        let is_oldest = |history: &History| {
            let is_oldest = history.used <= limit;
            if is_oldest && history.len() > 0 {
                self.report(HistoryLimit::Rooms, &history.topic, history.len());
            }
            is_oldest
        };
        self.evict(rooms, is_oldest, self.saved_in != SavedIn::SharedStore);
    }

    /// Forgets the empty rooms for which `is_expired` returns true. `is_deleted` means that the store forgets them, too.
    fn evict(&self, rooms: &mut RoomsByName, is_expired: impl Fn(&History) -> bool, is_deleted: bool) {
        rooms.retain(|topic, room| {
            if !is_empty(room) {
                return true;
            }
            let history = &room.state.lock().history;
            let is_removed = is_expired(history);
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
