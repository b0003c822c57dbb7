//! A copy of a value that subscribers have seen.

use std::{sync::Arc, time::Instant};

use smallvec::SmallVec;

use crate::{
    Broadcast, Class, Payload, Role, Stamp, Topic,
    batch::{UPDATE, UpdateBatch},
};

/// Spare bytes that a payload may keep from a longer one before it.
const SPARE_BYTES_MAX: usize = 256;

/// The content of an update or a snapshot. The message itself would keep its frames and the whole packet that has brought it.
#[derive(Debug)]
pub(crate) struct KeptValue {
    pub(crate) stamp: Stamp,
    role: Role,
    event: Arc<str>,
    /// Nearly every update fits in without a pointer.
    payload: SmallVec<u8, 256>,
    is_binary: bool,
    accepted_at: Instant,
}

impl KeptValue {
    /// `None` if the message has no place in the order of its topic.
    pub(crate) fn of(message: &Broadcast) -> Option<Self> {
        let (Class::Latest(role), Some(stamp)) = (message.class, message.stamp) else { return None };
        Some(Self {
            stamp,
            role,
            event: Arc::clone(&message.event),
            payload: SmallVec::from(&message.payload.bytes()[..]),
            is_binary: matches!(message.payload, Payload::Binary(_)),
            accepted_at: message.accepted_at,
        })
    }

    /// Takes the content of a later message, usually without an allocation.
    pub(crate) fn replace(&mut self, role: Role, stamp: Stamp, message: &Broadcast) {
        (self.role, self.stamp, self.accepted_at) = (role, stamp, message.accepted_at);
        self.set_content(&message.event, message.payload.bytes(), matches!(message.payload, Payload::Binary(_)));
    }

    /// The same for an update of a batch.
    pub(crate) fn replace_from(&mut self, batch: &UpdateBatch, index: usize) {
        (self.role, self.stamp, self.accepted_at) = (Role::Update, batch.stamp(index), batch.accepted_at());
        self.set_content(&UPDATE, batch.payload(index), false);
    }

    /// Reads from each cache line that the next update will write.
    #[inline]
    pub(crate) fn load(&self) -> (u64, [u8; 4]) {
        (self.stamp.seq, [0, 64, 128, 192].map(|place| self.payload.get(place).copied().unwrap_or_default()))
    }

    fn set_content(&mut self, event: &Arc<str>, payload: &[u8], is_binary: bool) {
        if !Arc::ptr_eq(&self.event, event) {
            self.event = Arc::clone(event);
        }
        self.is_binary = is_binary;
        self.payload.clear();
        self.payload.extend_from_slice_copy(payload);
        if self.payload.capacity() > 2 * payload.len() + SPARE_BYTES_MAX {
            self.payload.shrink_to_fit();
        }
    }

    pub(crate) fn to_broadcast(&self, topic: &Topic) -> Broadcast {
        let payload = self.payload.to_vec().into();
        let payload = if self.is_binary { Payload::Binary(payload) } else { Payload::Json(payload) };
        Broadcast::latest(topic.clone(), Arc::clone(&self.event), payload, self.role, self.stamp, self.accepted_at)
    }
}
