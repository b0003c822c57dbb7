//! What a store gets of the histories, and how they continue from it after a restart.

use std::{fmt, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use hashbrown::HashSet;
use parking_lot::Mutex;
use tickwire_market::Moment;
use tickwire_pubsub::{Stamp, Topic};

use super::{history::Entry, relay::is_stamped_by, rooms::Rooms};
use crate::live::RoomRule;
use crate::metrics;

/// How long the store keeps the messages of rooms for which no history is configured. The setting may have been removed by mistake.
const UNCONFIGURED_KEEP: Duration = Duration::from_secs(30 * 24 * 3600);

/// The store that keeps the histories.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SavedIn {
    /// There is none.
    Nowhere,
    /// A store that only this node uses. It has the messages that this node has in memory.
    OwnStore,
    /// A database that all nodes of the cluster use. The home of a room saves and deletes its messages.
    SharedStore,
}

/// What the store does not know yet. Both parts are limited by the sizes of the histories, even if the store does not work for a long time, because
/// only saved messages are deleted.
#[derive(Debug, Default)]
pub(super) struct UnsavedRooms {
    /// The rooms with new messages.
    pub(super) changed: HashSet<Topic>,
    /// Saved messages that are no longer in a history.
    pub(super) removed: Vec<(Topic, Stamp)>,
}

/// The changes of the histories since the last save.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct UnsavedMessages {
    pub(crate) added: Vec<(Topic, Entry)>,
    pub(crate) removed: Vec<(Topic, Stamp)>,
}

/// Reads the saved messages of a room. There are none if the store does not answer.
pub(crate) type ReadSaved = Arc<dyn Fn(&Topic) -> BoxFuture<'static, Vec<Entry>> + Send + Sync>;

/// How the home of a room reads what others have saved. `None` until the shared database is open.
#[derive(Default)]
pub(super) struct SharedHistories(pub(super) Mutex<Option<ReadSaved>>);

impl fmt::Debug for SharedHistories {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SharedHistories").field(&self.0.lock().is_some()).finish()
    }
}

impl Rooms {
    /// Continues from saved histories. Clients may already be in the rooms. `rule_of` returns the settings of a room.
    pub(crate) fn restore(
        &self,
        saved: Vec<(Topic, Vec<Entry>)>,
        rule_of: impl Fn(&Topic) -> Option<Arc<RoomRule>>,
        now: Moment,
    ) {
        let age = |entries: &[Entry]| entries.iter().map(|entry| entry.age(now)).min().unwrap_or_default();
        let mut saved: Vec<_> = saved.into_iter().map(|(topic, entries)| (age(&entries), topic, entries)).collect();
        // If there is not enough memory, the rooms that were quiet for the longest time are missing.
        saved.sort_unstable_by_key(|(age, ..)| *age);
        let mut missing = 0;
        for (age, topic, entries) in saved {
            // New messages must get later positions.
            entries.iter().for_each(|entry| self.epochs.observe(entry.stamp.epoch));
            let stamps: Vec<_> = entries.iter().map(|entry| entry.stamp).collect();
            let rule = rule_of(&topic).filter(|rule| rule.history > 0);
            if age >= rule.as_ref().map_or(UNCONFIGURED_KEEP, |rule| rule.history_keep) {
                self.store.delete_saved(&topic, stamps);
                continue;
            }
            let Some(rule) = rule else { continue };
            let used = now.instant.checked_sub(age).unwrap_or(now.instant);
            if !self.store.restore(&topic, entries, rule.history, used) {
                missing += stamps.len();
                if self.store.saved_in == SavedIn::OwnStore {
                    self.store.delete_saved(&topic, stamps);
                }
            }
        }
        if missing > 0 {
            tickwire_pubsub::metrics::dropped(metrics::ROOM_HISTORY, missing as u64);
            tracing::warn!(
                messages = missing,
                "the saved room histories exceed limits.rooms or limits.rooms_bytes; the oldest rooms are missing"
            );
        }
    }

    /// What this node has to save or delete since the last call.
    pub(crate) fn take_unsaved(&self) -> UnsavedMessages {
        let UnsavedMessages { mut added, mut removed } = self.store.take_unsaved();
        if self.store.saved_in == SavedIn::SharedStore {
            let is_home =
                |topic: &Topic| self.cluster.as_ref().is_none_or(|it| it.peers.preferred_owner(topic).is_none());
            added.retain(|(topic, entry)| is_stamped_by(&self.local, entry.stamp) || is_home(topic));
            removed.retain(|(topic, _)| is_home(topic));
        }
        UnsavedMessages { added, removed }
    }

    /// Has [`take_unsaved`](Self::take_unsaved) return all messages once more, because the store may have lost them.
    pub(crate) fn save_again(&self) {
        self.store.save_again();
    }

    /// Sets how the home of a room reads the messages that a former home has saved in the shared database.
    pub(crate) fn read_saved_with(&self, read: ReadSaved) {
        if let Some(cluster) = self.cluster.as_ref().filter(|_| self.store.saved_in == SavedIn::SharedStore) {
            *cluster.saved.0.lock() = Some(read);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use bytes::Bytes;
    use tickwire_pubsub::{LoneNode, NodeId, Payload, PubSub};

    use super::*;
    use crate::{config::RoomBounds, topics::room::RoomMessage};

    const HISTORY: usize = 3;
    const KEEP: Duration = Duration::from_secs(60);

    /// What a store has.
    #[derive(Debug, Default)]
    struct Saved(BTreeMap<(Topic, Stamp), Entry>);

    impl Saved {
        /// Saves the changes of a node. Returns how many messages were written and how many deleted.
        fn save(&mut self, rooms: &Rooms) -> (usize, usize) {
            let UnsavedMessages { added, removed } = rooms.take_unsaved();
            let counts = (added.len(), removed.len());
            for message in removed.into_iter().collect::<BTreeSet<_>>() {
                assert!(self.0.remove(&message).is_some(), "only saved messages are deleted");
            }
            self.0.extend(added.into_iter().map(|(topic, entry)| ((topic, entry.stamp), entry)));
            counts
        }

        fn rooms(&self) -> Vec<(Topic, Vec<Entry>)> {
            let mut rooms = BTreeMap::<_, Vec<_>>::new();
            for ((topic, _), entry) in &self.0 {
                rooms.entry(topic.clone()).or_default().push(entry.clone());
            }
            rooms.into_iter().collect()
        }

        /// Starts a node with these messages.
        fn start(&self, incarnation: u64, bounds: RoomBounds, now: Moment) -> Arc<Rooms> {
            let rooms = start(incarnation, bounds);
            rooms.restore(self.rooms(), rule, now);
            rooms
        }
    }

    fn start(incarnation: u64, bounds: RoomBounds) -> Arc<Rooms> {
        let id = NodeId::new("a", incarnation);
        let pubsub = PubSub::new(Arc::new(LoneNode::new(id.clone())));
        Arc::new(Rooms::new(pubsub, &id, bounds).saved_in(SavedIn::OwnStore))
    }

    fn rule(topic: &Topic) -> Option<Arc<RoomRule>> {
        let rule = RoomRule { broadcast: Vec::new(), echo: Vec::new(), history: HISTORY, history_keep: KEEP };
        topic.starts_with("room:").then(|| Arc::new(rule))
    }

    fn topic(name: &str) -> Topic {
        Topic::new(name).unwrap()
    }

    fn publish(rooms: &Arc<Rooms>, room: &str, event: &str, now: Moment) {
        let payload = Payload::Json(Bytes::from_static(b"1"));
        let _ = rooms.publish(HISTORY, &topic(room), RoomMessage { event: event.into(), payload }, None, now);
    }

    fn events(rooms: &Rooms, room: &str) -> Vec<String> {
        let Some(room) = rooms.store.get(&topic(room)) else { return Vec::new() };
        room.history.lock().newest(HISTORY).map(|entry| entry.event.to_string()).collect()
    }

    #[test]
    fn history_continues_after_a_restart_with_later_positions() {
        let (mut saved, now) = (Saved::default(), Moment::now());
        let rooms = start(1, RoomBounds::default());
        publish(&rooms, "room:1", "a", now);
        publish(&rooms, "room:1", "b", now);
        assert_eq!((saved.save(&rooms), saved.save(&rooms)), ((2, 0), (0, 0)));
        let before = saved.rooms();
        // The clock of the machine may have gone back.
        let now = Moment { unix_us: now.unix_us - 1_000_000, ..now };
        let rooms = saved.start(2, RoomBounds::default(), now);
        assert_eq!(saved.save(&rooms), (0, 0), "restored messages are saved already");
        publish(&rooms, "room:1", "c", now);
        assert_eq!(events(&rooms, "room:1"), ["a", "b", "c"]);
        saved.save(&rooms);
        assert_eq!(saved.rooms()[0].1[..2], before[0].1);
    }

    #[test]
    fn store_loses_messages_that_no_history_has() {
        let (mut saved, now) = (Saved::default(), Moment::now());
        let rooms = start(1, RoomBounds::default());
        for event in ["a", "b", "c", "d"] {
            publish(&rooms, "room:1", event, now);
        }
        assert_eq!(saved.save(&rooms), (3, 0), "the first message was removed before it was saved");
        publish(&rooms, "room:1", "e", now);
        assert_eq!(saved.save(&rooms), (1, 1));
        rooms.sweep(now.after(KEEP / 2).instant, |_| Some(KEEP));
        assert_eq!(saved.save(&rooms), (0, 0));
        rooms.sweep(now.after(KEEP).instant, |_| Some(KEEP));
        assert_eq!(saved.save(&rooms), (0, 3));
    }

    #[test]
    fn silence_counts_across_restarts() {
        let (mut saved, now) = (Saved::default(), Moment::now());
        let rooms = start(1, RoomBounds::default());
        publish(&rooms, "room:old", "a", now);
        publish(&rooms, "other:1", "a", now);
        publish(&rooms, "room:new", "a", now.after(KEEP / 2));
        saved.save(&rooms);
        let later = now.after(KEEP);
        let rooms = saved.start(2, RoomBounds::default(), later);
        assert_eq!((events(&rooms, "room:old").len(), events(&rooms, "room:new").len()), (0, 1));
        assert_eq!(saved.save(&rooms), (0, 1), "a room without a setting keeps its messages for now");
        rooms.sweep(later.after(KEEP / 2).instant, |_| Some(KEEP));
        assert_eq!(saved.save(&rooms), (0, 1), "the silence before the restart counts");
        let rooms = saved.start(3, RoomBounds::default(), now.after(UNCONFIGURED_KEEP));
        assert_eq!(saved.save(&rooms), (0, 1));
    }

    #[test]
    fn newest_rooms_are_restored_if_memory_is_short() {
        let (mut saved, now) = (Saved::default(), Moment::now());
        let rooms = start(1, RoomBounds::default());
        for seconds in [3, 1, 5, 2, 4] {
            publish(&rooms, &format!("room:{seconds}"), "a", now.after(Duration::from_secs(seconds)));
        }
        saved.save(&rooms);
        let one = saved.0.values().next().unwrap().cost();
        for bounds in [
            RoomBounds { rooms_max: 2, ..RoomBounds::default() },
            RoomBounds { bytes_max: one * 2, ..RoomBounds::default() },
        ] {
            let rooms = saved.start(2, bounds, now.after(Duration::from_secs(6)));
            let restored: Vec<_> = (1..=5).filter(|room| !events(&rooms, &format!("room:{room}")).is_empty()).collect();
            assert_eq!(restored, [4, 5]);
            assert_eq!(rooms.take_unsaved().removed.len(), 3);
        }
    }

    /// The store can answer late, when clients have written already.
    #[test]
    fn late_messages_of_the_store_complete_the_history() {
        let (mut saved, now) = (Saved::default(), Moment::now());
        let rooms = start(1, RoomBounds::default());
        publish(&rooms, "room:1", "a", now);
        publish(&rooms, "room:1", "b", now);
        saved.save(&rooms);
        let later = now.after(Duration::from_secs(1));
        let rooms = start(2, RoomBounds::default());
        publish(&rooms, "room:1", "c", later);
        publish(&rooms, "room:1", "d", later);
        rooms.restore(saved.rooms(), rule, later);
        rooms.restore(saved.rooms(), rule, later);
        assert_eq!(events(&rooms, "room:1"), ["b", "c", "d"]);
        saved.save(&rooms);
        assert_eq!(saved.0.len(), 3);
    }

    /// A message that is too large for the history removes all messages before it.
    #[test]
    fn saved_messages_do_not_return_before_a_gap() {
        let (mut saved, now) = (Saved::default(), Moment::now());
        let rooms = start(1, RoomBounds::default());
        publish(&rooms, "room:1", "a", now);
        saved.save(&rooms);
        let rooms =
            start(2, RoomBounds { room_bytes_max: saved.0.values().next().unwrap().cost(), ..RoomBounds::default() });
        publish(&rooms, "room:1", "large", now.after(Duration::from_secs(1)));
        rooms.restore(saved.rooms(), rule, now);
        assert_eq!(events(&rooms, "room:1"), [""; 0]);
        saved.save(&rooms);
        assert_eq!(saved.rooms(), []);
    }

    #[test]
    fn lost_messages_are_saved_again() {
        let (mut saved, now) = (Saved::default(), Moment::now());
        let rooms = start(1, RoomBounds::default());
        publish(&rooms, "room:1", "a", now);
        publish(&rooms, "room:2", "b", now);
        saved.save(&rooms);
        saved.0.clear();
        rooms.save_again();
        assert_eq!((saved.save(&rooms), saved.save(&rooms)), ((2, 0), (0, 0)));
    }

    #[test]
    fn nothing_waits_to_be_saved_without_a_store() {
        let id = NodeId::new("a", 1);
        let rooms = Rooms::new(PubSub::new(Arc::new(LoneNode::new(id.clone()))), &id, RoomBounds::default());
        let rooms = Arc::new(rooms);
        publish(&rooms, "room:1", "a", Moment::now());
        assert_eq!(rooms.take_unsaved(), UnsavedMessages { added: Vec::new(), removed: Vec::new() });
    }
}
