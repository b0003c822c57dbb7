//! The messages that a publisher collects under its lock: a batch of updates, and other messages between them.

use std::{ops::Range, sync::Arc, time::Instant};

use smallvec::SmallVec;

use crate::{
    Broadcast, NodeId, PubSub, Stamp, Topic,
    batch::{Update, UpdateBatch, frame},
    recipients::{Followers, Recipients, UpdatesBySink},
};

/// Enough for the frame of nearly every update.
const FRAME_BYTES: usize = 256;

/// Messages that wait to be published, in order. A message without subscribers is left out and not even encoded.
///
/// This loses nothing for clients that subscribe later. They subscribe before they take their snapshot, and the snapshot needs the publisher's
/// lock. So it contains the updates that were left out.
#[derive(Debug)]
pub struct PublicationList<'a> {
    pubsub: &'a PubSub,
    accepted_at: Instant,
    expected: usize,
    frames: Vec<u8>,
    updates: Vec<Update>,
    /// Each has the number of updates before it.
    others: Vec<(usize, Arc<Broadcast>)>,
    by_sink: UpdatesBySink,
    by_peer: SmallVec<(NodeId, Vec<usize>), 2>,
    relayed: Vec<usize>,
}

/// The end of a [`PublicationList`] at some time. The default is its start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Checkpoint {
    updates: usize,
    others: usize,
}

impl<'a> PublicationList<'a> {
    /// An empty list. With its first update, it makes room for `expected` of them.
    #[must_use]
    pub fn new(pubsub: &'a PubSub, accepted_at: Instant, expected: usize) -> Self {
        Self {
            pubsub,
            accepted_at,
            expected,
            frames: Vec::new(),
            updates: Vec::new(),
            others: Vec::new(),
            by_sink: UpdatesBySink::default(),
            by_peer: SmallVec::new(),
            relayed: Vec::new(),
        }
    }

    /// Adds the event `update` with the JSON that `payload` appends. The topic must be ASCII from `#` on, without a backslash.
    ///
    /// # Panics
    /// If the topic has more than 255 bytes, or the frame 64 KiB.
    #[inline]
    pub fn push_update(
        &mut self,
        topic: &Topic,
        recipients: &mut Recipients,
        stamp: Stamp,
        payload: impl FnOnce(&mut Vec<u8>),
    ) {
        recipients.refresh(self.pubsub, topic);
        if recipients.is_empty() {
            return;
        }
        if self.updates.is_empty() {
            self.frames.reserve(self.expected.max(1) * FRAME_BYTES);
            self.updates.reserve(self.expected);
        }
        let frame = frame::write(&mut self.frames, topic, payload);
        self.address(self.updates.len(), recipients);
        self.updates.push(Update { stamp, frame });
    }

    fn address(&mut self, index: usize, recipients: &Recipients) {
        self.by_sink.add(index, &recipients.sinks, self.expected);
        let nodes = match &recipients.followers {
            Followers::None => return,
            Followers::Relayed => return self.relayed.push(index),
            Followers::Direct(nodes) => nodes,
        };
        for node in nodes.iter() {
            // Incarnations nearly always differ, and equal names nearly always share their memory.
            let has_name = |it: &NodeId| Arc::ptr_eq(&it.name, &node.name) || it.name == node.name;
            let place = self.by_peer.iter().position(|(it, _)| it.incarnation == node.incarnation && has_name(it));
            let place = place.unwrap_or_else(|| {
                self.by_peer.push((node.clone(), Vec::with_capacity(self.expected)));
                self.by_peer.len() - 1
            });
            self.by_peer[place].1.push(index);
        }
    }

    /// Adds any other message. `message` gets the time of acceptance.
    pub fn push(&mut self, topic: &Topic, message: impl FnOnce(Instant) -> Broadcast) {
        if self.pubsub.wants(topic) {
            self.others.push((self.updates.len(), Arc::new(message(self.accepted_at))));
        }
    }

    /// The current end.
    #[inline]
    #[must_use]
    pub fn checkpoint(&self) -> Checkpoint {
        Checkpoint { updates: self.updates.len(), others: self.others.len() }
    }

    /// Removes all messages after a checkpoint.
    pub fn truncate(&mut self, end: Checkpoint) {
        self.updates.truncate(end.updates);
        self.others.truncate(end.others);
        for (_, updates) in &mut self.by_sink.0 {
            updates.retain(|update| update.index < end.updates);
        }
        for indexes in self.by_peer.iter_mut().map(|(_, indexes)| indexes).chain([&mut self.relayed]) {
            indexes.retain(|&index| index < end.updates);
        }
    }

    /// The topic of the first message. `None` if the list is empty.
    #[must_use]
    pub fn first_topic(&self) -> Option<&str> {
        match self.others.first() {
            Some((0, message)) => Some(&message.topic),
            _ => std::str::from_utf8(&self.frames[self.updates.first()?.frame.topic()]).ok(),
        }
    }

    /// Publishes the messages to the subscribers on all nodes.
    pub fn publish(mut self) {
        if self.updates.len() < self.expected / 4 {
            // The spare room would wait in the inboxes too.
            self.frames.shrink_to_fit();
            self.updates.shrink_to_fit();
        }
        let (frames, updates) = (std::mem::take(&mut self.frames), std::mem::take(&mut self.updates));
        let end = updates.len();
        let batch = (end > 0).then(|| Arc::new(UpdateBatch::new(frames.into(), updates, self.accepted_at)));
        let mut published = 0;
        let mut publish_until = |end: usize| {
            if let Some(batch) = batch.as_ref().filter(|_| end > published) {
                self.publish_updates(batch, published..end);
                published = end;
            }
        };
        for run in self.others.chunk_by(|one, next| one.0 == next.0) {
            publish_until(run[0].0);
            let messages: SmallVec<_, 4> = run.iter().map(|(_, message)| Arc::clone(message)).collect();
            self.pubsub.broadcast(&messages);
        }
        publish_until(end);
    }

    fn publish_updates(&self, batch: &Arc<UpdateBatch>, range: Range<usize>) {
        if !self.by_peer.is_empty() {
            let parts = self.by_peer.iter().map(|(node, indexes)| (node, within(indexes, &range, |index| *index)));
            self.pubsub.fanout().send_updates(batch, parts);
        }
        let relayed = within(&self.relayed, &range, |index| *index);
        if !relayed.is_empty() {
            let messages: Vec<_> = relayed.iter().map(|&index| Arc::clone(batch.broadcast(index))).collect();
            self.pubsub.fanout().send(&messages, |_| true);
        }
        let parts = self.by_sink.0.iter().map(|(sink, updates)| (*sink, within(updates, &range, |it| it.index)));
        self.pubsub.dispatch_updates(batch, parts);
    }
}

/// The part of a sorted list whose indexes are in a range.
fn within<'l, T>(list: &'l [T], range: &Range<usize>, index: impl Fn(&T) -> usize) -> &'l [T] {
    &list[list.partition_point(|it| index(it) < range.start)..list.partition_point(|it| index(it) < range.end)]
}
