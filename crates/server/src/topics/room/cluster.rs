//! Connects the rooms of this node with those of the other nodes: receives messages from the homes, and completes histories.

use std::{
    fmt,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use futures_util::{
    FutureExt as _,
    future::{BoxFuture, Shared, ready},
};
use parking_lot::Mutex;
use tickwire_market::Moment;
use tickwire_pubsub::{
    Broadcast, NodeId, PubSub, SinkId, Stamp, Topic,
    requests::{Handlers, PeerClient},
};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::{
    history::Entry,
    message::Origin,
    relay::{self, Relay},
    rooms::{HOME_TIMEOUT, Rooms},
    saved::SharedHistories,
    store::{Room, StampedMessage},
    wire::{PublishToRoom, ReadRoom, RoomPublished, decode_room_message},
};

/// How long a new home waits for the copies of the other nodes. Most of them have none.
const COPIES_TIMEOUT: Duration = Duration::from_millis(500);

/// The connection to the rooms of the other nodes.
pub(super) struct ClusterRooms {
    pub(super) peers: PeerClient,
    /// Receives the messages that the homes relay to this node.
    pub(super) sink: SinkId,
    relayed: tokio::sync::Mutex<mpsc::Receiver<Arc<Broadcast>>>,
    /// Increases whenever copies may have missed a message: when a node joins or leaves, and when a relayed message is lost.
    generation: Arc<AtomicU64>,
    pub(super) saved: SharedHistories,
    nodes: Mutex<Vec<NodeId>>,
    /// Whether a node has left, so that the shared database may have messages that no other node has in memory.
    has_lost_nodes: AtomicBool,
}

impl ClusterRooms {
    pub(super) fn new(local: &NodeId, pubsub: &PubSub, peers: PeerClient) -> Self {
        let generation = Arc::new(AtomicU64::new(1));
        let on_loss = Arc::clone(&generation);
        let (relay, relayed) = Relay::new(local, move || {
            on_loss.fetch_add(1, Ordering::Relaxed);
        });
        let sink = pubsub.attach(Arc::new(relay));
        Self {
            peers,
            sink,
            relayed: relayed.into(),
            generation,
            saved: SharedHistories::default(),
            nodes: Mutex::default(),
            has_lost_nodes: AtomicBool::new(false),
        }
    }

    fn view_changed(&self) {
        let view = self.peers.view();
        let alive = view.members().iter().map(|member| member.node.clone()).collect();
        let before = std::mem::replace(&mut *self.nodes.lock(), alive);
        if before.iter().any(|node| !view.is_alive(node)) {
            self.has_lost_nodes.store(true, Ordering::Relaxed);
        }
        self.generation.fetch_add(1, Ordering::Relaxed);
    }

    /// The messages of a room in the shared database, if they can be necessary.
    async fn read_saved(&self, topic: &Topic) -> Vec<Entry> {
        let read = self.saved.0.lock().clone().filter(|_| self.has_lost_nodes.load(Ordering::Relaxed));
        let Some(read) = read else { return Vec::new() };
        tokio::time::timeout(COPIES_TIMEOUT, read(topic)).await.unwrap_or_default()
    }
}

impl fmt::Debug for ClusterRooms {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterRooms").field("peers", &self.peers).finish_non_exhaustive()
    }
}

impl Rooms {
    /// Answers the requests of other nodes, and follows the members of the cluster.
    pub(crate) fn register(self: &Arc<Self>, handlers: &mut Handlers) {
        let rooms = Arc::clone(self);
        handlers.serve(move |node, PublishToRoom { topic, message, from, history }| {
            let origin = from.map(|sender| Origin { node: node.clone(), sender });
            ready(RoomPublished { busy: rooms.publish_as_home(history, &topic, message, origin.as_ref()).is_err() })
        });
        let rooms = Arc::clone(self);
        handlers.serve(move |_, ReadRoom { topic, history, of_home }| rooms.read(history, &topic, of_home));
        let rooms = Arc::clone(self);
        handlers.on_view_changed(move |_| rooms.view_changed());
    }

    /// Delivers the messages that the homes relay to the clients of this node, until cancelled.
    pub(crate) async fn listen(self: Arc<Self>, cancel: CancellationToken) {
        let Some(cluster) = &self.cluster else { return cancel.cancelled().await };
        let mut relayed = cluster.relayed.lock().await;
        while let Some(Some(message)) = cancel.run_until_cancelled(relayed.recv()).await {
            if self.deliver_relayed(&message).is_none() {
                tracing::warn!(topic = %message.topic, "a relayed room message cannot be decoded and was dropped");
            }
        }
    }

    /// Returns `None` if the message cannot be decoded.
    fn deliver_relayed(&self, relayed: &Broadcast) -> Option<()> {
        let topic = relay::room_of(&relayed.topic)?;
        let stamp = relayed.stamp?;
        let (payload, ts, origin) = decode_room_message(relayed.payload.bytes().clone())?;
        self.epochs.observe(stamp.epoch);
        let event = &relayed.event;
        let mut message = Broadcast::lossless(topic.clone(), Arc::clone(event), payload.clone(), relayed.accepted_at);
        if let Some(origin) = origin.filter(|origin| origin.node == self.local) {
            message = message.except(origin.sender);
        }
        let Some(room) = self.store.get(&topic) else {
            self.pubsub.dispatch(&[Arc::new(message.stamped(stamp))]);
            return Some(());
        };
        let mut history = room.history.lock();
        let is_known = history.has(stamp);
        // A late message from a previous home. With its stamp, clients that joined after messages of the new home would take it for one that they
        // already have.
        let is_outdated = stamp.epoch < history.last.epoch && !is_known;
        if !is_known {
            if !history.is_next(stamp) {
                history.complete_in = 0;
            }
            let message = StampedMessage { stamp, event, payload: &payload, ts };
            self.store.append(&mut history, message, Instant::now());
        }
        self.pubsub.dispatch(&[Arc::new(if is_outdated { message } else { message.stamped(stamp) })]);
        Some(())
    }

    /// Marks all copies as possibly incomplete, because a node has joined or left.
    pub(crate) fn view_changed(&self) {
        if let Some(cluster) = &self.cluster {
            cluster.view_changed();
        }
    }

    /// Returns the request that completes the history of a room, or `None` if the history is complete.
    pub(super) fn load_history(
        self: &Arc<Self>,
        room: &Arc<Room>,
        topic: &Topic,
        history: usize,
    ) -> Option<Shared<BoxFuture<'static, ()>>> {
        let cluster = self.cluster.as_ref()?;
        if room.history.lock().complete_in == cluster.generation.load(Ordering::Relaxed) {
            return None;
        }
        let mut loading = room.loading.lock();
        if let Some(pending) = loading.as_ref().filter(|pending| pending.peek().is_none()) {
            return Some(pending.clone());
        }
        // The room owns the request. With a strong reference back to the room, neither would ever be freed.
        let request = Arc::clone(self).request_history(Arc::downgrade(room), topic.clone(), history);
        let request = request.boxed().shared();
        *loading = Some(request.clone());
        Some(request)
    }

    /// Asks the home for its history. If this node is the home, asks all other nodes for their copies. Nodes that do not answer are skipped.
    async fn request_history(self: Arc<Self>, room: Weak<Room>, topic: Topic, history: usize) {
        let Some(cluster) = &self.cluster else { return };
        let requested_in = cluster.generation.load(Ordering::Relaxed);
        let home = cluster.peers.preferred_owner(&topic);
        let is_home = home.is_none();
        let request = ReadRoom { topic: topic.clone(), history, of_home: !is_home };
        let (answers, saved) = match home {
            Some(home) => (vec![cluster.peers.ask(&home, &request, HOME_TIMEOUT).await], Vec::new()),
            None => {
                let copies = cluster.peers.ask_others(&request, COPIES_TIMEOUT);
                let (copies, saved) = tokio::join!(copies, cluster.read_saved(&topic));
                (copies.into_iter().map(|copy| copy.answer).collect(), saved)
            }
        };
        // A home is complete without the copies of others. A copy is complete only if the home has answered.
        let is_complete = is_home || answers.iter().all(Result::is_ok);
        let Some(room) = room.upgrade() else { return };
        let mut known = room.history.lock();
        let was_empty = known.len() == 0;
        saved.iter().for_each(|entry| self.epochs.observe(entry.stamp.epoch));
        self.store.merge_saved(&mut known, saved);
        // An old copy can have messages that the home has removed, without the ones that followed them.
        let removed = if is_home { known.removed } else { Stamp::default() };
        for answer in answers {
            let Ok(entries) = answer else { continue };
            entries.iter().for_each(|entry| self.epochs.observe(entry.stamp.epoch));
            self.store.merge(&mut known, entries.into_iter().filter(|entry| entry.stamp > removed));
        }
        if was_empty {
            // Otherwise, nodes could pass on a history without end, each time as a new one.
            known.set_age(Moment::now());
        }
        self.store.trim(&mut known);
        if is_complete {
            known.complete_in = requested_in;
        }
    }
}
