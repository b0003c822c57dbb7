//! What a store gets of the histories, and how they continue from it after a restart.

use std::{sync::Arc, time::Duration};

use hashbrown::HashSet;
use tickwire_pubsub::{Stamp, Topic};

use super::{Now, RoomEntry, RoomEvent, Rooms, catch_up::Findings, message::is_stamped_by, store::Room};

/// How long the store keeps the messages of rooms for which no history is configured. The setting may have been removed by mistake.
pub(super) const UNCONFIGURED_KEEP: Duration = Duration::from_secs(30 * 24 * 3600);

/// The store that keeps the histories.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SavedIn {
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
pub struct UnsavedMessages {
    /// The new messages.
    pub added: Vec<(Topic, RoomEntry)>,
    /// The saved messages that no history has any more.
    pub removed: Vec<(Topic, Stamp)>,
}

/// How much a room keeps.
#[derive(Debug, Clone, Copy)]
pub struct Retention {
    /// The number of messages.
    pub history: usize,
    /// An empty room is forgotten when its newest message has this age.
    pub history_keep: Duration,
}

impl Rooms {
    /// Continues from saved histories. Clients may already be in the rooms. `rule_of` returns the settings of a room.
    pub fn restore(
        &self,
        saved: Vec<(Topic, Vec<RoomEntry>)>,
        rule_of: impl Fn(&Topic) -> Option<Retention>,
        now: Now,
    ) {
        let age = |entries: &[RoomEntry]| entries.iter().map(|entry| entry.age(now)).min().unwrap_or_default();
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
            if let Some(room) = self.store.room_for_saved(&topic, &entries, rule.history, used) {
                self.restore_room(&room, entries);
            } else {
                missing += stamps.len();
                if self.store.saved_in == SavedIn::OwnStore {
                    self.store.delete_saved(&topic, stamps);
                }
            }
        }
        if missing > 0 {
            self.host.report(RoomEvent::NotRestored(missing));
        }
    }

    fn restore_room(&self, room: &Arc<Room>, saved: Vec<RoomEntry>) {
        let mut state = room.state.lock();
        let Some(cluster) = &self.cluster else {
            for entry in saved {
                if !state.history.has(entry.stamp) {
                    self.store.merge(&mut state.history, entry, true);
                }
            }
            return self.store.trim(&mut state.history);
        };
        let (history, replica) = state.parts();
        if self.merge(cluster, history, replica, Findings { copies: Vec::new(), saved }, Stamp::default()) {
            // The other nodes get the messages now if they have members, and otherwise when the room is used.
            replica.is_stale = true;
            replica.has_news |= !cluster.followers(replica).is_empty();
            cluster.compare_soon(room, replica);
        }
    }

    /// What this node has to save or delete since the last call.
    #[must_use]
    pub fn take_unsaved(&self) -> UnsavedMessages {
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
    pub fn save_again(&self) {
        self.store.save_again();
    }
}
