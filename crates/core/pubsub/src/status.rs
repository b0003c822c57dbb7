//! What the delivery of a topic must know about its status, so that no stale value looks live.

use std::sync::Arc;

use bytes::Bytes;

use crate::{Broadcast, Class, Role, Stamp};

/// The newest status of a topic that another node has sent.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LastStatus {
    /// The update that it has followed.
    pub stamp: Stamp,
    /// Whether it says that the value is stale.
    pub is_stale: bool,
    /// The payload of the newest status or snapshot, if it may report a trading halt. The halt lasts while the publisher is unreachable.
    pub halted: Option<Arc<Bytes>>,
    /// Tells statuses with the same stamp apart.
    number: u32,
}

impl LastStatus {
    pub(crate) fn replace(&mut self, stamp: Stamp, status: &Broadcast) {
        *self = Self { stamp, is_stale: status.is_stale_status(), number: self.number.wrapping_add(1), halted: None };
        self.note_halt(status.payload.bytes());
    }

    /// Takes the trading halt, or its absence, from the payload of a status or a snapshot.
    pub fn note_halt(&mut self, payload: &[u8]) {
        // A halt is the last member and an object, so this test spares most payloads a copy.
        self.halted = payload.ends_with(b"}}").then(|| Arc::new(Bytes::copy_from_slice(payload)));
    }
}

impl Broadcast {
    /// Whether a message says that the value of its topic is stale. Conflation must not move a later update in front of
    /// it.
    #[must_use]
    pub fn is_stale_status(&self) -> bool {
        self.class == Class::Latest(Role::Status) && self.payload.bytes().starts_with(br#"{"state":"stale""#)
    }
}
