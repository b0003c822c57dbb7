//! Sends broadcasts to the interested nodes, and passes on broadcasts of other publishers.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Instant,
};

use bytes::Bytes;
use hashbrown::HashMap;
use parking_lot::{Mutex, RwLock};
use smallvec::SmallVec;
use tickwire_faults::{Mutation, mutated};

use crate::{
    Broadcast, Class, DroppedTopics, Drops, InterestTable, Lane, NodeId, Part, Peers, Role, SendError, Topic,
    backlog::Backlog,
    batch,
    batch::UpdateBatch,
    interest::InterestChange,
    metrics,
    recipients::Followers,
    relay::now,
    relay_tree::Branch,
    routes::Routes,
    wire,
    wire::{BroadcastEncoder, ReceivedBroadcast},
};

/// The number of interested nodes from which a publisher uses relays. With fewer nodes, the second step takes longer
/// than it saves.
const RELAYED_FROM: usize = 20;

/// The most updates in one message. This limits how long an urgent message waits behind it.
const UPDATES_PER_MESSAGE: usize = 256;

/// The way from this node to the subscribers on other nodes.
pub(crate) struct Fanout {
    peers: Arc<dyn Peers>,
    interest: RwLock<InterestTable>,
    /// The linked nodes, by the fingerprints of their names.
    links: RwLock<HashMap<u64, NodeId>>,
    /// Most topics have the same followers, and share this list.
    last_followers: Mutex<Arc<[NodeId]>>,
    relayed_from: AtomicUsize,
    routes: Mutex<Routes>,
    backlog: Mutex<Backlog>,
    is_backlogged: AtomicBool,
    drops: Mutex<Drops>,
}

impl Fanout {
    pub(crate) fn new(peers: Arc<dyn Peers>) -> Self {
        Self {
            interest: RwLock::default(),
            links: RwLock::default(),
            last_followers: Mutex::default(),
            relayed_from: AtomicUsize::new(RELAYED_FROM),
            routes: Mutex::new(Routes::new(peers.relay_seed())),
            backlog: Mutex::default(),
            is_backlogged: AtomicBool::new(false),
            drops: Mutex::default(),
            peers,
        }
    }

    /// Sends messages to the interested nodes.
    pub(crate) fn send(&self, batch: &[Arc<Broadcast>], has_owner: impl Fn(&Topic) -> bool) {
        let interest = self.interest.read();
        let now = now();
        let relayed_from = self.relayed_from.load(Ordering::Relaxed);
        let mut encoder = BroadcastEncoder::new(batch.len(), now);
        for message in batch {
            if message.class == Class::Lossless && has_owner(&message.topic) {
                // Somebody else than the owner sends something on its topic. Only the owner knows the followers, so all
                // nodes get the message.
                let bytes = encoder.encode(message);
                self.peers.nodes().iter().for_each(|node| self.send_to_peer(node, message, bytes.clone()));
                continue;
            }
            let nodes = if interest.is_empty() { &[] } else { interest.nodes_for(&message.topic) };
            if nodes.is_empty() {
                continue;
            }
            let bytes = encoder.encode(message);
            // Updates have numbers that show a lost one. A status has none, so no relay may lose it. The messages of a
            // room with a history have one order for everybody, which only a direct way keeps.
            let must_be_direct = match message.class {
                Class::Latest(role) => role == Role::Status,
                Class::Lossless => message.stamp.is_some(),
            };
            if nodes.len() < relayed_from || must_be_direct {
                nodes.iter().for_each(|node| self.send_to_peer(node, message, bytes.clone()));
            } else {
                self.send_to_many(nodes, message, &bytes, now);
            }
        }
        self.flush_backlog();
    }

    /// Sends each node its part of a batch. A node with an indirect link gets single messages, and so does a node with
    /// a full lane, where they are merged.
    pub(crate) fn send_updates<'p>(&self, batch: &UpdateBatch, parts: impl Iterator<Item = (&'p NodeId, &'p [usize])>) {
        let now = now();
        // Nodes often follow the same topics, and then share the bytes.
        let (mut encoded, mut bytes): (&[usize], _) = (&[], Bytes::new());
        for (node, indexes) in parts {
            let carries_batches = self.peers.carries_batches(node);
            for indexes in indexes.chunks(UPDATES_PER_MESSAGE) {
                if carries_batches && !self.has_backlog(node) {
                    if indexes != encoded {
                        (encoded, bytes) = (indexes, batch::wire::encode(batch, indexes, now));
                    }
                    if self.peers.send_batch(node, bytes.clone(), indexes.len()).is_ok() {
                        continue;
                    }
                }
                let mut encoder = BroadcastEncoder::new(indexes.len(), now);
                for message in indexes.iter().map(|&index| batch.broadcast(index)) {
                    self.send_to_peer(node, message, encoder.encode(message));
                }
            }
        }
        self.flush_backlog();
    }

    fn has_backlog(&self, node: &NodeId) -> bool {
        self.is_backlogged.load(Ordering::Relaxed) && self.backlog.lock().has_pending(node)
    }

    pub(crate) fn send_to(&self, node: &NodeId, message: &Arc<Broadcast>) {
        self.send_to_peer(node, message, wire::encode_broadcast(message, now()));
    }

    fn send_to_many(&self, nodes: &[NodeId], message: &Arc<Broadcast>, bytes: &Bytes, now: Instant) {
        let tree = {
            let mut routes = self.routes.lock();
            let tree = routes.tree(&message.topic, nodes, now, || self.relay_zones());
            // Rooms have no owner that could send a lost message again.
            if message.class != Class::Lossless && !tree.branches.is_empty() {
                routes.sent(&message.topic, Arc::clone(&tree), now);
            }
            tree
        };
        tree.branches.iter().for_each(|branch| self.send_to_relay(branch, message, bytes));
        tree.direct.iter().for_each(|node| self.send_to_peer(node, message, bytes.clone()));
    }

    /// If the relay's lane is full, its followers do not wait for it. Messages of rooms are dropped then, because they
    /// would overtake earlier ones.
    fn send_to_relay(&self, branch: &Branch, message: &Arc<Broadcast>, bytes: &Bytes) {
        let relayed = [&bytes[..], &branch.pass_to].concat().into();
        if let Err(error) = self.try_send(&branch.relay, message, relayed) {
            self.not_sent(&branch.relay, message, error);
            if message.class == Class::Lossless && error == SendError::Full {
                metrics::dropped(metrics::MESH_PUBLISH_LANE, branch.followers.len() as u64);
                let mut drops = self.drops.lock();
                branch.followers.iter().for_each(|node| drops.add(node, &message.topic));
                return;
            }
            branch.followers.iter().for_each(|node| self.send_to_peer(node, message, bytes.clone()));
        }
    }

    fn send_to_peer(&self, node: &NodeId, message: &Arc<Broadcast>, bytes: Bytes) {
        if let Err(error) = self.try_send(node, message, bytes) {
            self.not_sent(node, message, error);
        }
    }

    /// A message must not overtake the values that wait for room in the lane.
    fn try_send(&self, node: &NodeId, message: &Arc<Broadcast>, bytes: Bytes) -> Result<(), SendError> {
        let is_latest = message.class != Class::Lossless;
        if is_latest && self.has_backlog(node) {
            return Err(SendError::Full);
        }
        self.peers.send(node, Lane::Publish, Part::PubSub, bytes)
    }

    /// If the peer's lane is full, a value waits in the backlog until a newer one replaces it. Any other message is
    /// dropped.
    fn not_sent(&self, node: &NodeId, message: &Arc<Broadcast>, error: SendError) {
        if error == SendError::Full && message.class != Class::Lossless {
            metrics::conflated(self.backlog.lock().conflate(node, message));
            self.is_backlogged.store(true, Ordering::Relaxed);
        } else {
            metrics::dropped(metrics::MESH_PUBLISH_LANE, 1);
            // The other node notices a broken link itself.
            if error == SendError::Full {
                self.drops.lock().add(node, &message.topic);
            }
        }
    }

    pub(crate) fn take_drops(&self) -> BTreeMap<NodeId, DroppedTopics> {
        self.drops.lock().take()
    }

    /// Sends the values that wait for room in a peer's lane.
    pub(crate) fn flush_backlog(&self) {
        if !self.is_backlogged.load(Ordering::Relaxed) {
            return;
        }
        let now = now();
        let mut backlog = self.backlog.lock();
        backlog.flush(|node, message| {
            let bytes = wire::encode_broadcast(message, now);
            !matches!(self.peers.send(node, Lane::Publish, Part::PubSub, bytes), Err(SendError::Full))
        });
        self.is_backlogged.store(!backlog.is_empty(), Ordering::Relaxed);
    }

    /// Passes the messages of a publisher on to the nodes that they name. Those that cannot be decoded are counted and
    /// removed from the batch.
    pub(crate) fn pass_on(&self, publisher: &NodeId, batch: &mut SmallVec<ReceivedBroadcast<'_>, 1>, arrived: Instant) {
        let mut unreachable = Vec::new();
        let mut relayed = 0;
        batch.retain(|received| {
            let received = match received.to_relayed(arrived) {
                Ok(Some(received)) => received,
                Ok(None) => return true,
                Err(error) => {
                    metrics::skipped_message(publisher, Part::PubSub, &error);
                    return false;
                }
            };
            let bytes = received.encode(now());
            for follower in received.pass_to {
                match self.links.read().get(&follower) {
                    Some(node) => self.send_to_peer(node, &received.message, bytes.clone()),
                    None => unreachable.push(follower),
                }
                relayed += 1;
            }
            true
        });
        if relayed > 0 {
            metrics::relayed(relayed);
            self.flush_backlog();
        }
        if !unreachable.is_empty() {
            metrics::dropped(metrics::RELAY_LINK, unreachable.len() as u64);
            // The publisher then uses another way. If this report is lost, the next message causes another one.
            let report = wire::encode_interest(&InterestChange { unreachable, ..InterestChange::default() });
            let _: Result<(), SendError> = self.peers.send(publisher, Lane::Control, Part::PubSub, report);
        }
    }

    /// The zones of the linked nodes that can relay.
    fn relay_zones(&self) -> HashMap<NodeId, Arc<str>> {
        let links = self.links.read();
        links.values().filter_map(|node| Some((node.clone(), self.peers.relay_zone(node)?))).collect()
    }

    pub(crate) fn take_unconfirmed(&self) -> Vec<(Topic, Vec<NodeId>)> {
        self.routes.lock().take_unconfirmed(now())
    }

    /// The peers that are interested in a topic.
    pub(crate) fn followers(&self, topic: &Topic) -> Vec<NodeId> {
        self.interest.read().nodes_for(topic).to_vec()
    }

    /// How the updates of a topic reach these peers.
    pub(crate) fn followers_of(&self, topic: &str) -> Followers {
        match self.interest.read().nodes_for_name(topic) {
            [] => Followers::None,
            nodes if nodes.len() < self.relayed_from.load(Ordering::Relaxed) => {
                let mut nodes = nodes.to_vec();
                nodes.sort_unstable();
                let mut last = self.last_followers.lock();
                if **last != *nodes {
                    *last = nodes.into();
                }
                Followers::Direct(Arc::clone(&last))
            }
            _ => Followers::Relayed,
        }
    }

    /// Whether a peer is interested in a topic.
    pub(crate) fn wants(&self, topic: &Topic) -> bool {
        !self.interest.read().nodes_for(topic).is_empty()
    }

    pub(crate) fn apply_interest(&self, from: &NodeId, change: InterestChange) {
        for unreachable in &change.unreachable {
            if let Some(node) = self.links.read().get(unreachable) {
                self.drops.lock().add_all(node, &DroppedTopics::Any);
            }
        }
        let mut interest = self.interest.write();
        let mut routes = self.routes.lock();
        routes.report_broken_links(from, &change.unreachable, now());
        if change.reset {
            routes.clear();
        }
        change.add.iter().chain(&change.remove).for_each(|topic| routes.remove(topic));
        interest.apply(from, change);
    }

    pub(crate) fn peer_up(&self, peer: &NodeId) {
        self.links.write().insert(peer.fingerprint(), peer.clone());
        self.routes.lock().links_changed(None);
    }

    /// Removes the interest of a peer, and the messages that wait for it.
    pub(crate) fn peer_down(&self, peer: &NodeId) {
        let mut interest = self.interest.write();
        if !mutated(Mutation::DeadPeerInterestKept) {
            interest.remove_peer(peer);
        }
        // A restarted node may be linked already. It has the same name.
        if let hashbrown::hash_map::Entry::Occupied(entry) = self.links.write().entry(peer.fingerprint())
            && entry.get() == peer
        {
            entry.remove();
        }
        self.routes.lock().links_changed(Some(peer));
        self.backlog.lock().remove_peer(peer);
        self.drops.lock().remove(peer);
    }
}

#[cfg(feature = "testing")]
impl Fanout {
    pub(crate) fn set_relayed_from(&self, nodes: usize) {
        self.relayed_from.store(nodes, Ordering::Relaxed);
    }

    pub(crate) fn interest(&self) -> Vec<(Topic, Vec<NodeId>)> {
        self.interest.read().all()
    }

    pub(crate) fn backlog_sizes(&self) -> Vec<(NodeId, usize)> {
        self.backlog.lock().sizes()
    }
}
