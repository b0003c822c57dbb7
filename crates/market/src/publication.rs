//! The messages of a shard for topics that have subscribers.

use bytes::Bytes;
use tickwire_pubsub::{Role, Stamp, Topic, TraceContext};

/// A message that the caller must publish, in the order of the list.
#[derive(Debug)]
pub(crate) struct Publication {
    pub(crate) topic: Topic,
    pub(crate) role: Role,
    pub(crate) payload: Bytes,
    pub(crate) stamp: Stamp,
    pub(crate) cause: Option<TraceContext>,
}

/// The messages to publish. A message without subscribers is left out and not even encoded.
///
/// This loses nothing for clients that subscribe later. They subscribe before they take their snapshot, and the snapshot needs the lock of
/// the shard. So it contains the updates that were left out.
pub(crate) struct Publications<'a> {
    wanted: &'a dyn Fn(&Topic) -> bool,
    messages: Vec<Publication>,
    expected: usize,
    /// The trace of the quote that is being applied.
    pub(crate) cause: Option<TraceContext>,
}

impl<'a> Publications<'a> {
    /// Creates an empty list. `wanted` returns whether a topic has subscribers on any node.
    pub(crate) fn new(wanted: &'a dyn Fn(&Topic) -> bool) -> Self {
        Self { wanted, messages: Vec::new(), expected: 0, cause: None }
    }

    /// Adds a message if its topic has subscribers.
    pub(crate) fn push(&mut self, topic: &Topic, role: Role, stamp: Stamp, payload: impl FnOnce() -> Bytes) {
        if (self.wanted)(topic) {
            self.messages.reserve(std::mem::take(&mut self.expected));
            let cause = self.cause.take();
            self.messages.push(Publication { topic: topic.clone(), role, payload: payload(), stamp, cause });
        }
    }

    /// Makes room for this many messages, when the first one is added.
    pub(crate) fn reserve(&mut self, messages: usize) {
        self.expected = messages;
    }

    /// The number of messages.
    pub(crate) fn len(&self) -> usize {
        self.messages.len()
    }

    /// Removes all messages after the first `len`.
    pub(crate) fn truncate(&mut self, len: usize) {
        self.messages.truncate(len);
    }

    /// Removes and returns the messages.
    pub(crate) fn take(&mut self) -> Vec<Publication> {
        std::mem::take(&mut self.messages)
    }
}
