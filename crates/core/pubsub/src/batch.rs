//! Updates of many topics in one buffer, as the WebSocket frames that most clients get.
//!
//! The publisher writes each frame once. Workers and other nodes pass the bytes on. Whoever needs another encoding, or keeps an update for later,
//! takes a [copy](UpdateBatch::broadcast), so a slow reader keeps no batch alive.

pub(crate) mod frame;
pub(crate) mod wire;

use std::{
    fmt,
    sync::{Arc, LazyLock, OnceLock},
    time::Instant,
};

use bytes::Bytes;

use self::frame::FramePosition;
use crate::{Broadcast, FrameSlot, Payload, Role, Stamp, Topic};

tickwire_faults::mutations! {
    /// A deliberate bug on the way of a batch. The simulator must find each of them.
    BatchMutation:

    /// A publisher does not notice new subscribers.
    OldRecipientsKept,
    /// A follower passes an update on although earlier ones are missing.
    GapIgnored,
}

/// The event of all updates in a batch.
pub(crate) static UPDATE: LazyLock<Arc<str>> = LazyLock::new(|| "update".into());

/// Updates that were accepted together, in order. Methods that take an index panic if there is no such update.
pub struct UpdateBatch {
    bytes: Bytes,
    updates: Vec<Update>,
    accepted_at: Instant,
    /// Allocated on first use.
    copies: OnceLock<Box<[OnceLock<Arc<Broadcast>>]>>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Update {
    pub(crate) stamp: Stamp,
    pub(crate) frame: FramePosition,
}

impl UpdateBatch {
    pub(crate) fn new(bytes: Bytes, updates: Vec<Update>, accepted_at: Instant) -> Self {
        Self { bytes, updates, accepted_at, copies: OnceLock::new() }
    }

    pub(crate) fn len(&self) -> usize {
        self.updates.len()
    }

    /// The length of the buffer.
    #[must_use]
    pub fn size(&self) -> usize {
        self.bytes.len()
    }

    /// As [`Broadcast::accepted_at`].
    #[inline]
    #[must_use]
    pub fn accepted_at(&self) -> Instant {
        self.accepted_at
    }

    /// The position of an update in the order of its topic.
    #[inline]
    #[must_use]
    pub fn stamp(&self, index: usize) -> Stamp {
        self.updates[index].stamp
    }

    /// The WebSocket frame of an update in the Phoenix protocol, version 2.
    #[inline]
    #[must_use]
    pub fn frame(&self, index: usize) -> &[u8] {
        &self.bytes[self.updates[index].frame.whole()]
    }

    /// The JSON of an update.
    #[inline]
    #[must_use]
    pub fn payload(&self, index: usize) -> &[u8] {
        &self.bytes[self.updates[index].frame.payload()]
    }

    pub(crate) fn topic_bytes(&self, index: usize) -> &[u8] {
        &self.bytes[self.updates[index].frame.topic()]
    }

    pub(crate) fn topic(&self, index: usize) -> &str {
        std::str::from_utf8(self.topic_bytes(index)).expect("topics of a batch are ASCII")
    }

    /// An update as a message with its own memory. All callers share it.
    #[must_use]
    pub fn broadcast(&self, index: usize) -> &Arc<Broadcast> {
        let copies = self.copies.get_or_init(|| self.updates.iter().map(|_| OnceLock::new()).collect());
        copies[index].get_or_init(|| Arc::new(self.copy(index)))
    }

    fn copy(&self, index: usize) -> Broadcast {
        let topic = Topic::new(self.topic(index)).expect("topics of a batch have at most 255 bytes");
        let frame = Bytes::copy_from_slice(self.frame(index));
        let payload = Payload::Json(frame.slice(self.updates[index].frame.at_start().payload()));
        let copy =
            Broadcast::latest(topic, Arc::clone(&UPDATE), payload, Role::Update, self.stamp(index), self.accepted_at);
        copy.frame(FrameSlot::PhoenixV2.index(), || Some(frame));
        copy
    }
}

impl fmt::Debug for UpdateBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UpdateBatch").field("updates", &self.updates.len()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
