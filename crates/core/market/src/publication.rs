//! The messages of a shard for topics that have subscribers.

use std::{
    sync::{Arc, LazyLock},
    time::Instant,
};

use bytes::Bytes;
use tickwire_pubsub::{Broadcast, Payload, PubSub, PublicationList, Recipients, Role, Stamp, Topic, TraceContext};

/// The messages that the caller must publish before it unlocks the shard.
pub(crate) struct Publications<'a> {
    pub(crate) list: PublicationList<'a>,
    /// The trace of the quote that is being applied.
    pub(crate) cause: Option<TraceContext>,
}

impl<'a> Publications<'a> {
    /// Creates an empty list for about this many updates.
    pub(crate) fn new(pubsub: &'a PubSub, now: Instant, updates: usize) -> Self {
        Self { list: PublicationList::new(pubsub, now, updates), cause: None }
    }

    /// Adds a message of its own if its topic has subscribers.
    pub(crate) fn push(&mut self, topic: &Topic, role: Role, stamp: Stamp, payload: impl FnOnce() -> Bytes) {
        let cause = self.cause.take();
        self.list.push(topic, |now| message(topic.clone(), role, Payload::Json(payload()), stamp, now).traced(cause));
    }

    /// Adds an update to the batch if its topic has subscribers. A batch has no place for a trace.
    #[inline]
    pub(crate) fn push_update(
        &mut self,
        topic: &Topic,
        recipients: &mut Recipients,
        stamp: Stamp,
        write: impl FnOnce(&mut Vec<u8>),
    ) {
        if self.cause.is_none() {
            return self.list.push_update(topic, recipients, stamp, write);
        }
        self.push(topic, Role::Update, stamp, || {
            let mut payload = Vec::new();
            write(&mut payload);
            payload.into()
        });
    }
}

/// A message with the event of its role.
pub(crate) fn message(topic: Topic, role: Role, payload: Payload, stamp: Stamp, now: Instant) -> Broadcast {
    static EVENTS: LazyLock<[Arc<str>; 3]> = LazyLock::new(|| ["update", "snapshot", "status"].map(Arc::from));
    let [update, snapshot, status] = &*EVENTS;
    let event = match role {
        Role::Update => update,
        Role::Snapshot => snapshot,
        Role::Status => status,
    };
    Broadcast::latest(topic, Arc::clone(event), payload, role, stamp, now)
}
