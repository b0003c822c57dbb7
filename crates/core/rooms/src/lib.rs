//! The rules of rooms: their order, their histories, and what happens when a member has missed a message.
//!
//! This crate is internal. Its items are released as `tickwire_broker::rooms`.
//!
//! Each message that was answered `ok` reaches each member in the order of the room. Otherwise the member is *interrupted*: it gets an error, joins
//! again and finds the message in the history.
//!
//! A room with a history has a *home*: the node that would own a symbol with the name of the room. The home gives each message its position. Every
//! node with members has a *replica* of the room, which it compares with the home after each event that may have lost a message. A room without a
//! history has no state. Its members are interrupted after each such event. `docs/design/rooms.md` gives the reasons.
//!
//! [`Rooms`] sends through [`PubSub`] and a [`PeerClient`]. Its [`Host`] supplies the time, and one task of the host polls [`Rooms::run`].

mod catch_up;
mod cluster;
mod confirm;
mod history;
mod host;
mod join;
mod members;
mod message;
mod mutation;
mod positions;
mod publish;
mod relay;
mod replica;
mod saved;
mod serve;
mod store;
mod upkeep;
mod wire;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use tickwire_pubsub::{EpochClock, NodeId, PubSub, Topic, requests::PeerClient};

use self::{cluster::Cluster, store::RoomStore};
pub use self::{
    history::RoomEntry,
    host::{HistoryLimit, Host, Interruption, MaybeReady, Now, RoomEvent},
    join::{JoinedHistory, RoomGuard},
    message::{PublishError, RoomMessage, Sender},
    mutation::RoomMutation,
    relay::INTERNAL_PREFIX,
    saved::{Retention, SavedIn, UnsavedMessages},
    store::{HISTORY_KEEP, RoomBounds},
    upkeep::TICK,
    wire::{decode_saved_entry, encode_saved_entry},
};

/// The rooms of a node.
#[derive(Debug)]
pub struct Rooms {
    local: NodeId,
    pubsub: PubSub,
    host: Arc<dyn Host>,
    epochs: EpochClock,
    store: RoomStore,
    /// `None` on a single node.
    cluster: Option<Cluster>,
}

impl Rooms {
    /// The rooms of the node that `peers` belongs to. In a cluster, they must be [registered](Self::register), and [`run`](Self::run) must be
    /// polled. With a store, [`take_unsaved`](Self::take_unsaved) must be called regularly.
    #[must_use]
    pub fn new(pubsub: PubSub, peers: PeerClient, host: Arc<dyn Host>, bounds: RoomBounds, saved_in: SavedIn) -> Self {
        let local = peers.local().clone();
        let is_clustered = !peers.is_single_node();
        let store = RoomStore::new(bounds, saved_in, is_clustered, Arc::clone(&host));
        let cluster = is_clustered.then(|| Cluster::new(&pubsub, peers, &host, bounds.waiting_bytes_max));
        Self { epochs: EpochClock::new(&local), local, pubsub, host, store, cluster }
    }

    /// The size of all histories in bytes.
    #[must_use]
    pub fn memory(&self) -> usize {
        self.store.bytes()
    }

    /// Forgets empty rooms that have had no new message for the time that `keep` returns. Rooms without such a time have no rule any more, perhaps by
    /// mistake. Only the memory forgets them soon, and the store later.
    pub fn sweep(&self, now: Instant, keep: impl Fn(&Topic) -> Option<Duration>) {
        self.store.remove_idle(now, keep);
    }
}

#[cfg(test)]
mod tests;
