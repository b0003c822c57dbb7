//! The topics that a worker's sockets have joined.

use std::{sync::Arc, time::Instant};

use hashbrown::HashMap;
use slab::Slab;
use smallvec::SmallVec;
use tickwire_pubsub::{KeyedUpdate, PubSub, SinkId, Subscription, SubscriptionKey, Topic, Track};

use crate::{inbox::Inbox, limited::LimitedJoins, outbox::BurstId, traffic::Traffic};

/// The topics of one worker. Each topic has one subscription to the node's pubsub, shared by all sockets.
pub(crate) struct Topics {
    pubsub: PubSub,
    sink: SinkId,
    inbox: Arc<Inbox>,
    slots: HashMap<Topic, usize>,
    topics: Slab<LocalTopic>,
    serials: u32,
}

pub(crate) struct LocalTopic {
    pub(crate) name: Topic,
    pub(crate) key: SubscriptionKey,
    pub(crate) track: Track,
    /// The joins that get each message: those without an interval, and those that wait for their reply.
    pub(crate) subscribers: SmallVec<Subscriber, 3>,
    pub(crate) limited: Option<Box<LimitedJoins>>,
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

impl LocalTopic {
    /// The number of all joins.
    pub(crate) fn joins(&self) -> usize {
        self.subscribers.len() + self.limited.as_ref().map_or(0, |limited| limited.len())
    }

    pub(crate) fn limited_or_new(&mut self) -> &mut LimitedJoins {
        self.limited.get_or_insert_with(|| Box::new(LimitedJoins::new()))
    }
}

impl Topics {
    pub(crate) fn new(pubsub: PubSub, sink: SinkId, inbox: Arc<Inbox>) -> Self {
        Self { pubsub, sink, inbox, slots: HashMap::new(), topics: Slab::new(), serials: 0 }
    }

    pub(crate) fn get_mut(&mut self, topic: &Topic) -> Option<&mut LocalTopic> {
        self.topics.get_mut(*self.slots.get(topic)?)
    }

    /// `None` if the subscription has ended.
    pub(crate) fn by_key(&mut self, key: SubscriptionKey) -> Option<&mut LocalTopic> {
        self.topics.get_mut(key.slot as usize).filter(|local| local.key == key)
    }

    #[inline]
    pub(crate) fn limited(&mut self, key: SubscriptionKey) -> Option<&mut LimitedJoins> {
        self.by_key(key)?.limited.as_deref_mut()
    }

    /// Brings topics into the processor's cache, and counts their joins. In such a short loop, it waits for many at once.
    pub(crate) fn load(&self, updates: &[KeyedUpdate]) -> usize {
        let load =
            |local @ LocalTopic { key, track, burst, subscribers, traffic, last_message_at, .. }: &LocalTopic| {
                let slot = subscribers.last().map(|it| it.slot);
                std::hint::black_box((*key, track.newest(), *burst, slot, *traffic, *last_message_at));
                local.joins()
            };
        updates.iter().filter_map(|update| self.topics.get(update.key.slot as usize)).map(load).sum()
    }

    /// All topics. The order stays the same unless topics are added or removed.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Topic, &LocalTopic)> {
        self.slots.iter().map(|(name, slot)| (name, &self.topics[*slot]))
    }

    /// Adds a join to a topic. Returns its index among the subscribers.
    pub(crate) fn subscribe(&mut self, topic: &Topic, subscriber: Subscriber) -> usize {
        let slot = *self.slots.entry_ref(topic).or_insert_with(|| {
            self.serials = self.serials.wrapping_add(1);
            let slot = u32::try_from(self.topics.vacant_key()).expect("a worker has fewer than 2^32 topics");
            let key = SubscriptionKey { slot, serial: self.serials };
            self.topics.insert(LocalTopic {
                name: topic.clone(),
                key,
                track: Track::default(),
                subscribers: SmallVec::new(),
                limited: None,
                burst: None,
                traffic: Traffic::default(),
                last_message_at: None,
                _subscription: self.pubsub.subscribe_with_key(topic, self.sink, key),
            })
        });
        let local = &mut self.topics[slot];
        if local.limited.is_some() && local.subscribers.is_empty() {
            self.inbox.set_deferrable(local.key, false);
        }
        local.subscribers.push(subscriber);
        local.subscribers.len() - 1
    }

    /// Stops adding messages to the current bursts.
    pub(crate) fn forget_bursts(&mut self) {
        for (_, local) in &mut self.topics {
            local.burst = None;
        }
    }

    /// Removes the join at an index. Returns the join that has moved to this index.
    #[must_use]
    pub(crate) fn unsubscribe(&mut self, topic: &Topic, index: usize) -> Option<Subscriber> {
        let local = self.get_mut(topic)?;
        local.subscribers.swap_remove(index);
        let moved = local.subscribers.get(index).copied();
        if local.subscribers.is_empty() {
            let key = local.key;
            self.join_left(key);
        }
        moved
    }

    /// Removes the limited join at an index.
    pub(crate) fn unsubscribe_limited(&mut self, topic: &Topic, index: usize) {
        let Some(LocalTopic { key, limited: Some(limited), .. }) = self.get_mut(topic) else { return };
        limited.remove(index);
        let key = *key;
        self.join_left(key);
    }

    /// Tells the inbox whether the remaining joins can wait, and removes a topic without joins.
    fn join_left(&mut self, key: SubscriptionKey) {
        let local = &mut self.topics[key.slot as usize];
        if local.limited.is_some() {
            local.limited.take_if(|limited| limited.len() == 0);
            let can_wait = local.limited.as_ref().is_some_and(|limited| limited.can_wait());
            self.inbox.set_deferrable(key, can_wait && local.subscribers.is_empty());
        }
        if local.joins() == 0 {
            self.slots.remove(&local.name);
            self.topics.remove(key.slot as usize);
        }
    }
}
