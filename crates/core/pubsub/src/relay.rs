//! Delivers messages from other nodes to the subscribers on this node.
//!
//! [`Streams`] restores the order of each topic. Its lock is held until the messages are dispatched, so that two links with the same topic cannot
//! overtake each other. The market knows the owner of each topic and fetches [missing messages](PubSub::missing) from it.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use smallvec::SmallVec;
use tokio::sync::Notify;

use crate::{
    Broadcast, Epoch, HeldWakeups, Lane, NodeId, Part, PubSub, Stamp, Topic,
    batch::UpdateBatch,
    metrics,
    recipients::{UpdatesBySink, bucket_of},
    reorder::Streams,
    shard_batches::ShardBatches,
    status::LastStatus,
    wire::{self, ReceivedBroadcast},
};

/// The streams of the topics that other nodes publish, and a notification for new gaps.
#[derive(Debug)]
pub(crate) struct Relay {
    /// With several locks, links rarely wait for each other. A batch takes each of them once.
    streams: Box<[Mutex<Streams>]>,
    gap_found: Notify,
}

impl Relay {
    pub(crate) fn new(shards: usize) -> Self {
        Self { streams: (0..shards.max(1)).map(|_| Mutex::default()).collect(), gap_found: Notify::new() }
    }

    fn shard_of(&self, topic: &str) -> usize {
        bucket_of(topic) % self.streams.len()
    }

    fn streams_of(&self, topic: &str) -> MutexGuard<'_, Streams> {
        self.streams[self.shard_of(topic)].lock()
    }

    fn report_gaps(&self, streams: &Streams) {
        if streams.has_gaps() {
            self.gap_found.notify_one();
        }
    }
}

/// The time of the runtime's clock, which tests can pause.
pub(crate) fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

impl PubSub {
    /// Takes broadcasts of [`Lane::Publish`], or interest of [`Lane::Control`], from a peer. A message that cannot be decoded is counted and skipped.
    pub fn receive_messages(&self, from: &NodeId, lane: Lane, batch: &[Bytes]) {
        let skip = |error: wire::WireError| metrics::skipped_message(from, Part::PubSub, &error);
        if lane == Lane::Control {
            for change in batch.iter().filter_map(|bytes| wire::decode_interest(bytes, skip).map_err(skip).ok()) {
                self.apply_interest(from, &change);
            }
            return;
        }
        let now = now();
        let mut received = SmallVec::with_capacity(batch.len());
        for bytes in batch {
            match ReceivedBroadcast::decode(bytes) {
                Ok(message) => received.push(message),
                Err(error) => skip(error),
            }
        }
        // Other nodes wait for these messages, and passing them on does not need the lock of the streams.
        self.fanout().pass_on(from, &mut received, now);
        let _wakeups = HeldWakeups::begin();
        for run in received.chunk_by(|one, next| !one.is_batch() && !next.is_batch()) {
            if !run[0].is_batch() {
                self.receive_broadcasts(run, now, &skip);
            } else if let Ok(batch) = run[0].to_batch(now).map_err(skip) {
                self.receive_batch(&Arc::new(batch), now);
            }
        }
    }

    fn receive_broadcasts(&self, received: &[ReceivedBroadcast<'_>], now: Instant, skip: &impl Fn(wire::WireError)) {
        let named = received.iter().filter_map(|received| Some((received.topic().map_err(skip).ok()?, received)));
        let named: SmallVec<_, 4> =
            named.map(|(name, received)| (self.relay().shard_of(name), name, received)).collect();
        let mut ready = Vec::new();
        for run in named.chunk_by(|one, next| one.0 == next.0) {
            let mut streams = self.relay().streams[run[0].0].lock();
            for (_, name, received) in run {
                // Without subscribers, the message is dropped: the peer does not know yet that the last one has left.
                let Some((topic, generation)) = self.find(name) else { continue };
                if let Ok(message) = received.to_broadcast(topic, now).map_err(skip) {
                    streams.receive(generation, Arc::new(message), now, &mut ready);
                }
            }
            self.dispatch(&ready);
            ready.clear();
            self.relay().report_gaps(&streams);
        }
    }

    fn receive_batch(&self, batch: &Arc<UpdateBatch>, now: Instant) {
        let relay = self.relay();
        let shards = (0..batch.len()).map(|index| relay.shard_of(batch.topic(index)));
        let mut by_sink = UpdatesBySink::default();
        let dispatch = |by_sink: &mut UpdatesBySink| {
            self.dispatch_updates(batch, by_sink.0.iter().map(|(sink, updates)| (*sink, &updates[..])));
            by_sink.0.iter_mut().for_each(|(_, updates)| updates.clear());
        };
        for (shard, indexes) in ShardBatches::new(relay.streams.len(), shards).by_shard() {
            let mut streams = relay.streams[shard].lock();
            let indexes = indexes.iter().map(|&index| index as usize);
            let places = streams.places_of(indexes.clone().map(|index| batch.topic_bytes(index)));
            for (index, &place) in indexes.zip(&places) {
                if let Some(recipients) = place.and_then(|place| streams.receive_next(self, place, batch, index)) {
                    by_sink.add(index, &recipients.sinks, batch.len());
                } else if let Some((_, generation)) = self.find(batch.topic(index)) {
                    dispatch(&mut by_sink);
                    let mut ready = Vec::new();
                    streams.receive(generation, Arc::clone(batch.broadcast(index)), now, &mut ready);
                    self.dispatch(&ready);
                }
            }
            dispatch(&mut by_sink);
            self.relay().report_gaps(&streams);
        }
    }

    /// A join on this node received a snapshot of a topic that another node publishes. The stream starts at this snapshot.
    pub fn begin_stream(&self, topic: &Topic, floor: Stamp) {
        let mut streams = self.relay().streams_of(topic);
        if let Some(generation) = self.generation_of(topic) {
            streams.set_floor(generation, topic, floor);
        }
    }

    /// Keeps a value of a topic that clients of this node have seen, but that did not arrive as a message from another node: it was in the snapshot of
    /// a join, or this node published it. [`last_before`](Self::last_before) finds it if no other node has the value any more.
    pub fn keep_shown(&self, value: Arc<Broadcast>) {
        let mut streams = self.relay().streams_of(&value.topic);
        if let Some(generation) = self.generation_of(&value.topic) {
            streams.keep_shown(generation, &value);
        }
    }

    /// This node has published a topic up to `at`. Another node publishes it from there.
    pub fn pass_stream(&self, topic: &Topic, at: Stamp) {
        let mut ready = Vec::new();
        let mut streams = self.relay().streams_of(topic);
        // Otherwise the next subscriber would find a stream that still counts as published by this node.
        let Some(generation) = self.generation_of(topic) else { return streams.remove(topic) };
        streams.resume_from(generation, topic, at, now(), &mut ready);
        self.dispatch(&ready);
        self.relay().report_gaps(&streams);
    }

    /// This node publishes the topic itself from now on.
    pub fn end_stream(&self, topic: &Topic) {
        let mut streams = self.relay().streams_of(topic);
        match self.generation_of(topic) {
            Some(generation) => streams.publish_locally(generation, topic),
            None => streams.remove(topic),
        }
    }

    /// The newest stamp that the subscribers on this node received of a topic that another node publishes. `None` if the topic has no subscribers
    /// here, or nothing has arrived yet.
    #[must_use]
    pub fn position(&self, topic: &Topic) -> Option<Stamp> {
        self.relay().streams_of(topic).position(self.generation_of(topic)?, topic)
    }

    /// The last value of a topic that subscribers on this node have seen before `epoch` began.
    #[must_use]
    pub fn last_before(&self, topic: &Topic, epoch: Epoch) -> Option<Arc<Broadcast>> {
        self.relay().streams_of(topic).last_before(topic, epoch)
    }

    /// Waits until messages of some topic have been missing for at least `wait`, and returns these topics. Cancel safe.
    pub async fn missing(&self, wait: Duration) -> Vec<Topic> {
        loop {
            self.relay().gap_found.notified().await;
            let shards = &self.relay().streams;
            while shards.iter().any(|streams| streams.lock().has_gaps()) {
                let mut overdue: Vec<_> = shards.iter().flat_map(|it| it.lock().overdue(now(), wait)).collect();
                overdue.sort_unstable();
                if !overdue.is_empty() {
                    self.relay().gap_found.notify_one();
                    return overdue;
                }
                tokio::time::sleep(wait).await;
            }
        }
    }

    /// Delivers fetched messages of a topic, and the buffered ones that waited for them. With `is_all`, the messages that are still missing cannot be
    /// fetched and are counted as lost.
    pub fn fill(&self, topic: &Topic, found: Vec<Arc<Broadcast>>, is_all: bool) {
        let now = now();
        let mut ready = Vec::with_capacity(found.len());
        let mut streams = self.relay().streams_of(topic);
        let Some(generation) = self.generation_of(topic) else { return streams.remove(topic) };
        for message in found {
            streams.receive(generation, message, now, &mut ready);
        }
        if is_all {
            metrics::gap(streams.skip_gaps(topic, now, &mut ready));
        }
        self.dispatch(&ready);
    }

    /// Removes streams without subscribers, a part of them with each call. Call it periodically.
    pub fn sweep_streams(&self) {
        for streams in &self.relay().streams {
            streams.lock().sweep(|topic| self.generation_of(topic).is_some());
        }
    }

    /// Delivers a fetched status, unless the publisher has sent one for the same or a later update. That one may be
    /// newer.
    pub fn fill_status(&self, status: Arc<Broadcast>) {
        let mut ready = Vec::new();
        let mut streams = self.relay().streams_of(&status.topic);
        let Some(generation) = self.generation_of(&status.topic) else { return };
        if streams.last_status(&status.topic).map(|last| last.stamp) < status.stamp {
            streams.receive(generation, status, now(), &mut ready);
            self.dispatch(&ready);
        }
    }

    /// Calls `act` with the newest status of a topic from another node. No further one is delivered until it returns.
    pub fn with_last_status<T>(&self, topic: &Topic, act: impl FnOnce(&mut LastStatus) -> T) -> T {
        let mut streams = self.relay().streams_of(topic);
        act(streams.last_status(topic).unwrap_or(&mut LastStatus::default()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{LoneNode, Payload, ReaderQueue, Role};

    /// Otherwise the updates of the new owner would stay in the buffer, because this node still counts as the publisher.
    #[tokio::test]
    async fn topic_handed_over_without_subscribers_is_relayed_again() {
        let (topic, peer) = (Topic::new("t").unwrap(), NodeId::new("b", 1));
        let pubsub = PubSub::new(Arc::new(LoneNode::new(NodeId::new("a", 1))));
        let at = |seq| Stamp { epoch: Epoch { clock: 1, incarnation: 1, node: 1 }, seq };
        let mut queue = ReaderQueue::new(&pubsub, 4, None);
        let subscription = queue.subscribe(&topic).unwrap();
        pubsub.end_stream(&topic);
        drop(subscription);
        drop(queue);
        pubsub.pass_stream(&topic, at(5));
        let mut queue = ReaderQueue::new(&pubsub, 4, None);
        queue.subscribe(&topic).unwrap().start(Some(at(5)));
        let update = Broadcast::latest(topic, "e".into(), Payload::empty(), Role::Update, at(6), now());
        pubsub.receive_messages(&peer, Lane::Publish, &[wire::encode_broadcast(&update, now())]);
        let next = tokio::time::timeout(Duration::from_secs(5), queue.next()).await;
        assert_eq!(next.expect("the update is delivered").unwrap().len(), 1);
    }
}
