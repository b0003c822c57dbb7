//! The subscription registry of a node. It delivers batches of messages to the subscribed sinks.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{
        Arc, OnceLock, PoisonError,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
};

use crossbeam_utils::sync::{ShardedLock, ShardedLockReadGuard};
use hashbrown::HashMap;
use parking_lot::RwLock;
use smallvec::SmallVec;
use tickwire_faults::{Mutation, mutated};

use crate::{
    Broadcast, DroppedTopics, NodeId, Peers, Topic,
    announcements::Announcements,
    batch::UpdateBatch,
    fanout::Fanout,
    interest::InterestChange,
    recipients::{KeyedUpdate, SubscribedSinks, SubscriptionKey, Versions},
    relay::Relay,
    trace::Tracer,
};

/// Receives the messages of the topics that it is subscribed to.
pub trait Sink: Send + Sync + fmt::Debug {
    /// Takes messages in order. The publisher holds a lock during the call, so the sink must neither block nor publish.
    fn deliver(&self, batch: &[Arc<Broadcast>]);
}

/// A sink that needs no copies of the updates in a batch.
pub trait BatchSink: Sink {
    /// Takes some updates of a batch, with the rules of [`Sink::deliver`].
    fn deliver_updates(&self, batch: &Arc<UpdateBatch>, updates: &[KeyedUpdate]);
}

/// Gives any other sink copies.
#[derive(Debug)]
struct CopyingSink(Arc<dyn Sink>);

impl Sink for CopyingSink {
    fn deliver(&self, batch: &[Arc<Broadcast>]) {
        self.0.deliver(batch);
    }
}

impl BatchSink for CopyingSink {
    fn deliver_updates(&self, batch: &Arc<UpdateBatch>, updates: &[KeyedUpdate]) {
        let copies = updates.iter().map(|update| Arc::clone(batch.broadcast(update.index)));
        self.deliver(&copies.collect::<SmallVec<_, 8>>());
    }
}

/// Identifies an attached sink.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct SinkId(u32);

/// A consumer is full. Nothing was published; try again later.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the node is at capacity")]
pub struct Busy;

/// Counts the sinks that are full. While there is one, nothing new is [admitted](PubSub::admit).
///
/// A sink that prefers back-pressure to losing or merging messages raises this gauge. Other publishers may publish between a publisher's `admit` and
/// its `broadcast`, so a sink can exceed its bound by at most one batch per publisher.
#[derive(Debug, Default)]
pub struct Pressure(AtomicUsize);

impl Pressure {
    /// One more sink is full.
    pub fn raise(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    /// A sink that was full has room again.
    pub fn release(&self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }

    fn is_up(&self) -> bool {
        self.0.load(Ordering::Relaxed) > 0
    }
}

/// Keeps workers that join different topics from waiting for each other. A power of two. With more, a look-up would mostly wait for memory twice.
const TOPIC_SHARDS: usize = 16;

#[derive(Debug)]
struct Subscribers {
    sinks: SubscribedSinks,
    /// Changes when a topic gets subscribers again after it had none.
    generation: u64,
}

#[derive(Debug, Default)]
struct Sinks {
    by_id: HashMap<SinkId, Arc<dyn BatchSink>>,
    next: u32,
}

struct Inner {
    topics: [RwLock<HashMap<Topic, Subscribers>>; TOPIC_SHARDS],
    /// Threads read it through different locks.
    sinks: ShardedLock<Sinks>,
    fanout: Fanout,
    peers: Arc<dyn Peers>,
    announcements: Announcements,
    relay: Relay,
    generations: AtomicU64,
    versions: Versions,
    pressure: Arc<Pressure>,
    hasher: hashbrown::DefaultHashBuilder,
    tracer: OnceLock<Arc<dyn Tracer>>,
}

/// The publish/subscribe hub of a node. Clones are cheap and share their state.
#[derive(Clone)]
pub struct PubSub(Arc<Inner>);

/// The subscription of a sink to a topic. Dropping it unsubscribes.
#[must_use = "dropping a subscription ends it"]
pub struct Subscription {
    pubsub: PubSub,
    topic: Topic,
    sink: SinkId,
}

impl PubSub {
    /// A hub that reaches other nodes through `peers`.
    #[must_use]
    pub fn new(peers: Arc<dyn Peers>) -> Self {
        Self::with_shards(peers, 1)
    }

    /// Like [`Self::new`], for a hub that many threads use. It divides the topics of other nodes among so many locks.
    #[must_use]
    pub fn with_shards(peers: Arc<dyn Peers>, shards: usize) -> Self {
        Self(Arc::new(Inner {
            topics: std::array::from_fn(|_| RwLock::default()),
            sinks: ShardedLock::default(),
            fanout: Fanout::new(Arc::clone(&peers)),
            peers,
            announcements: Announcements::default(),
            relay: Relay::new(shards),
            generations: AtomicU64::new(0),
            versions: Versions::new(),
            pressure: Arc::default(),
            hasher: hashbrown::DefaultHashBuilder::default(),
            tracer: OnceLock::new(),
        }))
    }

    /// Sets the tracer, which records the traces of messages. Only the first call has an effect.
    pub fn set_tracer(&self, tracer: Arc<dyn Tracer>) {
        // Later calls are ignored.
        let _ = self.0.tracer.set(tracer);
    }

    /// The tracer, if there is one.
    #[must_use]
    pub fn tracer(&self) -> Option<&Arc<dyn Tracer>> {
        self.0.tracer.get()
    }

    /// Adds a sink. It receives nothing until it [subscribes](Self::subscribe).
    pub fn attach(&self, sink: Arc<dyn Sink>) -> SinkId {
        self.attach_batch_sink(Arc::new(CopyingSink(sink)))
    }

    /// Like [`PubSub::attach`], for a sink that needs no copies of the updates in a batch.
    pub fn attach_batch_sink(&self, sink: Arc<dyn BatchSink>) -> SinkId {
        let mut sinks = self.0.sinks.write().unwrap_or_else(PoisonError::into_inner);
        let id = SinkId(sinks.next);
        sinks.next += 1;
        sinks.by_id.insert(id, sink);
        id
    }

    /// Removes a sink. Its subscriptions must be dropped before.
    pub fn detach(&self, sink: SinkId) {
        self.0.sinks.write().unwrap_or_else(PoisonError::into_inner).by_id.remove(&sink);
    }

    /// The node's pressure gauge, for sinks that can be full.
    #[must_use]
    pub fn pressure(&self) -> Arc<Pressure> {
        Arc::clone(&self.0.pressure)
    }

    /// Subscribes a sink to a topic. The sink receives every message whose publication begins after this call. It may have only one subscription to a
    /// topic at a time.
    pub fn subscribe(&self, topic: &Topic, sink: SinkId) -> Subscription {
        self.subscribe_with_key(topic, sink, SubscriptionKey::default())
    }

    /// Like [`PubSub::subscribe`]. The sink gets the key with each update of a batch.
    pub fn subscribe_with_key(&self, topic: &Topic, sink: SinkId, key: SubscriptionKey) -> Subscription {
        let first = {
            let mut topics = self.shard(topic).write();
            let subscribers = topics.entry(topic.clone()).or_insert_with(|| Subscribers {
                sinks: SmallVec::new(),
                generation: self.0.generations.fetch_add(1, Ordering::Relaxed),
            });
            debug_assert!(
                subscribers.sinks.iter().all(|(id, _)| *id != sink),
                "a sink has one subscription to a topic"
            );
            subscribers.sinks.push((sink, key));
            subscribers.sinks.len() == 1
        };
        self.0.versions.changed(topic);
        if first && !mutated(Mutation::InterestLost) {
            self.followed(topic);
        }
        Subscription { pubsub: self.clone(), topic: topic.clone(), sink }
    }

    /// Checks whether all consumers have room for more messages.
    ///
    /// # Errors
    /// If a consumer is full. The caller counts the refusal, because it knows how many messages it turned away.
    pub fn admit(&self) -> Result<(), Busy> {
        if self.0.pressure.is_up() { Err(Busy) } else { Ok(()) }
    }

    /// Whether a topic has subscribers, on this node or on another one. Without subscribers, a publisher can skip encoding the message: later
    /// subscribers only receive later messages.
    #[must_use]
    pub fn wants(&self, topic: &Topic) -> bool {
        self.shard(topic).read().contains_key(topic) || self.0.fanout.wants(topic)
    }

    /// The other nodes that follow a topic.
    #[must_use]
    pub fn followers(&self, topic: &Topic) -> Vec<NodeId> {
        self.0.fanout.followers(topic)
    }

    /// Sends a message to one node that follows its topic.
    pub fn send_to(&self, follower: &NodeId, message: &Arc<Broadcast>) {
        self.0.fanout.send_to(follower, message);
    }

    /// Publishes messages, in order, to the subscribers on all nodes.
    pub fn broadcast(&self, batch: &[Arc<Broadcast>]) {
        self.0.fanout.send(batch, |topic| self.has_owner(topic));
        self.dispatch(batch);
    }

    /// Delivers messages, in order, to the subscribers on this node only. Messages from peers take this path.
    pub fn dispatch(&self, batch: &[Arc<Broadcast>]) {
        let recipients = self.recipients(batch);
        if recipients.is_empty() {
            return;
        }
        let sinks = self.sinks();
        let mut messages: SmallVec<Arc<Broadcast>, 8> = SmallVec::new();
        for group in recipients.chunk_by(|left, right| left.0 == right.0) {
            let Some(sink) = sinks.by_id.get(&group[0].0) else { continue };
            messages.clear();
            messages.extend(group.iter().map(|&(_, index)| Arc::clone(&batch[index])));
            sink.deliver(&messages);
        }
    }

    /// Gives each sink its part of a batch.
    pub(crate) fn dispatch_updates<'u>(
        &self,
        batch: &Arc<UpdateBatch>,
        parts: impl Iterator<Item = (SinkId, &'u [KeyedUpdate])>,
    ) {
        let sinks = self.sinks();
        for (sink, updates) in parts.filter(|(_, updates)| !updates.is_empty()) {
            if let Some(sink) = sinks.by_id.get(&sink) {
                sink.deliver_updates(batch, updates);
            }
        }
    }

    /// The sinks for each message, sorted by sink and then by message.
    fn recipients(&self, batch: &[Arc<Broadcast>]) -> SmallVec<(SinkId, usize), 16> {
        let mut recipients = SmallVec::new();
        for (index, message) in batch.iter().enumerate() {
            if let Some(subscribers) = self.shard(&message.topic).read().get(&message.topic) {
                recipients.extend(subscribers.sinks.iter().map(|&(sink, _)| (sink, index)));
            }
        }
        // The subscribers of a single topic are distinct already.
        if batch.len() > 1 {
            recipients.sort_unstable();
        }
        recipients
    }

    /// Sends the values that wait for room in a peer's lane. Each broadcast calls this. Call it periodically as well, for the values after which
    /// nothing is published.
    pub fn flush_backlog(&self) {
        self.0.fanout.flush_backlog();
    }

    /// The topics of this publisher whose newest message may be lost, because it went through other nodes, with the nodes that did not get it directly.
    ///
    /// Such a message is reported once: at once if a node that passed it on is gone, otherwise when nothing was published for a second, because a later
    /// message would show the gap. Call this periodically, and tell these nodes the newest sequence number. Messages of rooms are not reported.
    #[must_use]
    pub fn take_unconfirmed(&self) -> Vec<(Topic, Vec<NodeId>)> {
        self.0.fanout.take_unconfirmed()
    }

    /// The linked nodes that have missed lossless messages since the last call, because a lane was full or a relay could not reach them. They cannot
    /// notice this themselves. Call this periodically, and inform them.
    #[must_use]
    pub fn take_drops(&self) -> BTreeMap<NodeId, DroppedTopics> {
        self.0.fanout.take_drops()
    }

    pub(crate) fn fanout(&self) -> &Fanout {
        &self.0.fanout
    }

    #[inline]
    pub(crate) fn versions(&self) -> &Versions {
        &self.0.versions
    }

    /// The generation of the subscriptions to a topic on this node, and their sinks.
    pub(crate) fn subscribers_of(&self, topic: &str) -> Option<(u64, SubscribedSinks)> {
        self.shard(topic).read().get(topic).map(|subscribers| (subscribers.generation, subscribers.sinks.clone()))
    }

    pub(crate) fn relay(&self) -> &Relay {
        &self.0.relay
    }

    pub(crate) fn announcements(&self) -> &Announcements {
        &self.0.announcements
    }

    pub(crate) fn peers(&self) -> &dyn Peers {
        &*self.0.peers
    }

    /// The generation of the subscriptions to a topic on this node.
    pub(crate) fn generation_of(&self, topic: &Topic) -> Option<u64> {
        self.shard(topic).read().get(topic).map(|subscribers| subscribers.generation)
    }

    /// Finds a topic with subscribers by its name, without allocating a new one. Returns it with its generation.
    pub(crate) fn find(&self, name: &str) -> Option<(Topic, u64)> {
        let topics = self.shard(name).read();
        topics.get_key_value(name).map(|(topic, subscribers)| (topic.clone(), subscribers.generation))
    }

    /// Whether a topic has subscribers on this node.
    #[must_use]
    pub fn is_wanted_here(&self, topic: &Topic) -> bool {
        self.generation_of(topic).is_some()
    }

    pub(crate) fn apply_interest(&self, from: &NodeId, change: &InterestChange) {
        self.0.fanout.apply_interest(from, change.clone());
        if change.reset {
            self.0.versions.all_changed();
        }
        change.add.iter().chain(&change.remove).for_each(|topic| self.0.versions.changed(topic));
        // After that, no update passes the follower by.
        self.note_new_followers(from, &change.add);
    }

    /// A link to a peer is up. Sends it the interest of this node.
    pub fn peer_up(&self, peer: &NodeId) {
        self.0.fanout.peer_up(peer);
        self.announce_all(peer);
    }

    /// A peer is gone. Removes its interest.
    pub fn peer_down(&self, peer: &NodeId) {
        self.0.fanout.peer_down(peer);
        self.0.versions.all_changed();
        self.forget_follower(peer);
    }

    fn unsubscribe(&self, topic: &Topic, sink: SinkId) {
        let last = {
            let mut topics = self.shard(topic).write();
            let Some(subscribers) = topics.get_mut(topic) else { return };
            if let Some(index) = subscribers.sinks.iter().position(|&(id, _)| id == sink) {
                subscribers.sinks.swap_remove(index);
            }
            let last = subscribers.sinks.is_empty();
            if last {
                topics.remove(topic);
            }
            last
        };
        self.0.versions.changed(topic);
        if last {
            self.unfollowed(topic);
        }
    }

    /// The interest of other nodes, as far as this node knows it.
    #[cfg(feature = "testing")]
    #[must_use]
    pub fn remote_interest(&self) -> Vec<(Topic, Vec<NodeId>)> {
        self.0.fanout.interest()
    }

    /// The peers whose lane is full, with the number of topics that wait for each.
    #[cfg(feature = "testing")]
    #[must_use]
    pub fn backlog_sizes(&self) -> Vec<(NodeId, usize)> {
        self.0.fanout.backlog_sizes()
    }

    /// Sets the number of interested nodes from which this publisher uses relays, so that small clusters use them too.
    #[cfg(feature = "testing")]
    pub fn set_relayed_from(&self, nodes: usize) {
        self.0.fanout.set_relayed_from(nodes);
        self.0.versions.all_changed();
    }

    fn sinks(&self) -> ShardedLockReadGuard<'_, Sinks> {
        self.0.sinks.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn shard(&self, topic: &str) -> &RwLock<HashMap<Topic, Subscribers>> {
        use std::hash::BuildHasher as _;
        let hash = self.0.hasher.hash_one(topic);
        // The map inside the shard uses another hash key, so these bits are independent of its buckets.
        &self.0.topics[usize::from(hash.to_le_bytes()[0]) % TOPIC_SHARDS]
    }
}

impl fmt::Debug for PubSub {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PubSub").field("sinks", &self.sinks().by_id.len()).finish_non_exhaustive()
    }
}

impl fmt::Debug for Subscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscription").field("topic", &self.topic).field("sink", &self.sink).finish()
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.pubsub.unsubscribe(&self.topic, self.sink);
    }
}
