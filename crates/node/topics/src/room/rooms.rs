//! Runs [`tickwire_rooms`] with the clock and the runtime of the server.

use std::{
    sync::{Arc, OnceLock},
    time::Instant,
};

use futures_util::stream;
use tickwire_access::topic_names::{CLUSTER_EVENTS, DEVICE_EVENTS};
use tickwire_market::{Answer, Moment};
use tickwire_pubsub::{OriginId, PubSub, Topic, requests::PeerClient, ticks_every};
use tickwire_rooms as rules;
use tickwire_rooms::{MaybeReady, PublishError, RoomBounds, RoomGuard, RoomMessage, SavedIn, TICK};
use tickwire_runtime::cluster::Formation;
use tokio_util::sync::CancellationToken;

use super::host::{ReadSaved, RoomHost, to_now};

/// The rooms of a node.
#[derive(Debug)]
pub struct Rooms {
    pub rules: Arc<rules::Rooms>,
    host: Arc<RoomHost>,
    formation: OnceLock<Arc<Formation>>,
}

impl Rooms {
    /// In a cluster, `rules` must be registered for the requests of other nodes, and [`run`](Self::run) must run.
    pub fn new(pubsub: PubSub, peers: PeerClient, bounds: RoomBounds, saved_in: SavedIn) -> Self {
        let host = Arc::new(RoomHost::default());
        Self {
            rules: Arc::new(rules::Rooms::new(pubsub, peers, host.clone(), bounds, saved_in)),
            host,
            formation: OnceLock::new(),
        }
    }

    /// Makes joins wait until the expected nodes have started, because their stores may have the history.
    pub fn wait_for(&self, formation: Arc<Formation>) {
        let _ = self.formation.set(formation);
    }

    /// Whether this node can find the whole history of a room. Operators need the events also while nodes are missing.
    pub fn knows(&self, history: usize, topic: &Topic) -> bool {
        self.formation.get().is_none_or(|formation| formation.has_known_nodes())
            || history == 0
            || [CLUSTER_EVENTS, DEVICE_EVENTS].contains(&topic.as_str())
    }

    /// Waits until it [can](Self::knows). Otherwise, a new member would get old messages as new ones.
    pub(super) async fn known(&self, history: usize, topic: &Topic) {
        if let Some(formation) = self.formation.get().filter(|_| !self.knows(history, topic)) {
            formation.known_nodes().await;
        }
    }

    /// Sends a message to everyone in the room except its sender, and adds it to the history.
    pub fn publish(
        &self,
        history: usize,
        topic: &Topic,
        message: RoomMessage,
        from: Option<OriginId>,
        now: Moment,
    ) -> Answer<Result<(), PublishError>> {
        match self.rules.publish(history, topic, message, from, to_now(now)) {
            MaybeReady::Ready(sent) => Answer::Ready(sent),
            MaybeReady::Waiting(sent) => Answer::Waiting(sent),
        }
    }

    /// Makes this node receive the messages of a room for as long as the guard exists. `None` if the room has no
    /// history and needs no guard.
    pub fn subscribe(&self, history: usize, topic: &Topic, now: Instant) -> Option<RoomGuard> {
        (history > 0).then(|| self.rules.subscribe(history, topic, now))
    }

    /// Delivers the messages of other nodes and keeps the histories complete, until cancelled.
    pub async fn run(self: Arc<Self>, cancel: CancellationToken) {
        let ticks = stream::unfold(ticks_every(TICK), async |mut ticks| {
            ticks.tick().await;
            Some(((), ticks))
        });
        cancel.run_until_cancelled(self.rules.run(ticks)).await;
    }

    /// Sets how the leader of a room reads the messages that a former leader has saved in the shared database.
    pub fn read_saved_with(&self, read: ReadSaved) {
        *self.host.read_saved.lock() = Some(read);
    }
}
