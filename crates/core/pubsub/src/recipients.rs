//! The sinks and nodes that get the updates of a topic. They are looked up only after a change.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use smallvec::SmallVec;
use tickwire_faults::mutated;

use crate::{BatchMutation, NodeId, PubSub, SinkId, Topic, members::fingerprint};

/// A join makes the recipients of one in so many topics out of date.
const BUCKETS: usize = 1_024;

/// Counts the changes of recipients. Each change is counted after it is made, and before its join takes a snapshot. So the snapshot has every
/// update that went to the earlier recipients.
pub(crate) struct Versions {
    buckets: [AtomicU64; BUCKETS],
    /// Rises after any bucket. Unlike the buckets, it stays in the processor's cache during a batch.
    total: AtomicU64,
}

impl Versions {
    /// Version 0 belongs to recipients that were never looked up.
    pub(crate) fn new() -> Self {
        Self { buckets: [const { AtomicU64::new(1) }; BUCKETS], total: AtomicU64::new(1) }
    }

    pub(crate) fn changed(&self, topic: &str) {
        if !mutated(BatchMutation::OldRecipientsKept) {
            self.buckets[bucket_of(topic)].fetch_add(1, Ordering::Release);
            self.total.fetch_add(1, Ordering::Release);
        }
    }

    pub(crate) fn all_changed(&self) {
        for version in self.buckets.iter().chain([&self.total]) {
            version.fetch_add(1, Ordering::Release);
        }
    }
}

/// A number below [`BUCKETS`] that is the same in every run.
pub(crate) fn bucket_of(topic: &str) -> usize {
    (fingerprint(topic) % BUCKETS as u64).try_into().unwrap_or_default()
}

/// The number by which a sink finds its subscription without the name of the topic.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SubscriptionKey {
    /// The place in a table of the sink.
    pub slot: u32,
    /// Differs between subscriptions that follow each other in one place.
    pub serial: u32,
}

/// An update of a batch for one subscription.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyedUpdate {
    /// The position in the batch.
    pub index: usize,
    /// The subscription.
    pub key: SubscriptionKey,
}

pub(crate) type SubscribedSinks = SmallVec<(SinkId, SubscriptionKey), 2>;

/// The recipients of one topic. Its publisher keeps them.
#[derive(Debug, Default)]
pub struct Recipients {
    bucket: usize,
    version: u64,
    /// The total of the versions at the last check.
    checked_at: u64,
    /// The generation of the subscriptions on this node.
    pub(crate) generation: Option<u64>,
    pub(crate) sinks: SubscribedSinks,
    pub(crate) followers: Followers,
}

/// The other nodes that follow a topic.
#[derive(Debug, Default)]
pub(crate) enum Followers {
    #[default]
    None,
    Direct(Arc<[NodeId]>),
    /// So many that relays pass the updates on.
    Relayed,
}

impl Recipients {
    /// Brings them up to date. The topic must always be the same.
    #[inline]
    pub(crate) fn refresh(&mut self, pubsub: &PubSub, topic: &Topic) {
        let total = pubsub.versions().total.load(Ordering::Acquire);
        if total != self.checked_at {
            if pubsub.versions().buckets[self.bucket].load(Ordering::Acquire) != self.version {
                *self = Self::look_up(pubsub, topic);
            }
            self.checked_at = total;
        }
    }

    #[cold]
    fn look_up(pubsub: &PubSub, topic: &str) -> Self {
        let bucket = bucket_of(topic);
        // A change during the look-up leaves a higher version.
        let version = pubsub.versions().buckets[bucket].load(Ordering::Acquire);
        let (generation, sinks) = pubsub.subscribers_of(topic).unzip();
        let followers = pubsub.fanout().followers_of(topic);
        Self { bucket, version, checked_at: 0, generation, sinks: sinks.unwrap_or_default(), followers }
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.sinks.is_empty() && matches!(self.followers, Followers::None)
    }
}

/// The updates of a batch for each sink, in order.
#[derive(Debug, Default)]
pub(crate) struct UpdatesBySink(pub(crate) SmallVec<(SinkId, Vec<KeyedUpdate>), 2>);

impl UpdatesBySink {
    /// `expected` is the size of the batch.
    #[inline]
    pub(crate) fn add(&mut self, index: usize, sinks: &[(SinkId, SubscriptionKey)], expected: usize) {
        for &(sink, key) in sinks {
            let place = self.0.binary_search_by_key(&sink, |(sink, _)| *sink).unwrap_or_else(|place| {
                self.0.insert(place, (sink, Vec::with_capacity(expected)));
                place
            });
            self.0[place].1.push(KeyedUpdate { index, key });
        }
    }
}
