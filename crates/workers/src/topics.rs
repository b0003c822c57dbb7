//! The topics that a worker's sockets have joined.

use std::time::Instant;

use hashbrown::HashMap;
use smallvec::SmallVec;
use tickwire_pubsub::{PubSub, SinkId, Subscription, Topic, Track, prefetch};

use crate::{outbox::BurstId, traffic::Traffic};

/// The topics of one worker. Each topic has one subscription to the node's pubsub, shared by all sockets.
pub(crate) struct Topics {
    pubsub: PubSub,
    sink: SinkId,
    topics: HashMap<Topic, LocalTopic>,
}

pub(crate) struct LocalTopic {
    pub(crate) track: Track,
    pub(crate) subscribers: SmallVec<[Subscriber; 2]>,
    /// The burst to which new messages are added, until it is delivered.
    pub(crate) burst: Option<BurstId>,
    /// What was published.
    pub(crate) traffic: Traffic,
    pub(crate) last_message_at: Option<Instant>,
    _subscription: Subscription,
}

/// A join, identified by its socket and slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Subscriber {
    pub(crate) socket: usize,
    pub(crate) slot: u32,
}

impl Topics {
    pub(crate) fn new(pubsub: PubSub, sink: SinkId) -> Self {
        Self { pubsub, sink, topics: HashMap::new() }
    }

    pub(crate) fn get_mut(&mut self, topic: &Topic) -> Option<&mut LocalTopic> {
        self.topics.get_mut(topic)
    }

    /// Brings the entries of topics into the processor's cache.
    pub(crate) fn prefetch<'a>(&self, topics: impl Iterator<Item = &'a Topic>) {
        prefetch(&self.topics, topics, |local| (local.track.newest(), local.subscribers.len(), local.traffic));
    }

    /// All topics. The order stays the same unless topics are added or removed.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Topic, &LocalTopic)> {
        self.topics.iter()
    }

    /// Adds a join to a topic. Returns its index among the subscribers.
    pub(crate) fn subscribe(&mut self, topic: &Topic, subscriber: Subscriber) -> usize {
        let local = self.topics.entry_ref(topic).or_insert_with(|| LocalTopic {
            track: Track::default(),
            subscribers: SmallVec::new(),
            burst: None,
            traffic: Traffic::default(),
            last_message_at: None,
            _subscription: self.pubsub.subscribe(topic, self.sink),
        });
        local.subscribers.push(subscriber);
        local.subscribers.len() - 1
    }

    /// Stops adding messages to the current bursts.
    pub(crate) fn forget_bursts(&mut self) {
        for local in self.topics.values_mut() {
            local.burst = None;
        }
    }

    /// Removes the join at an index. Returns the join that has moved to this index.
    #[must_use]
    pub(crate) fn unsubscribe(&mut self, topic: &Topic, index: usize) -> Option<Subscriber> {
        let local = self.topics.get_mut(topic)?;
        local.subscribers.swap_remove(index);
        let moved = local.subscribers.get(index).copied();
        if local.subscribers.is_empty() {
            self.topics.remove(topic);
        }
        moved
    }
}
