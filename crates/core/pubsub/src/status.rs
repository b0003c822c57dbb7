//! What the delivery of a topic must know about its status, so that no stale value looks live.

use crate::{Broadcast, Class, Role, Stamp};

/// The newest status of a topic that another node has sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LastStatus {
    /// The update that it has followed.
    pub stamp: Stamp,
    /// Whether it says that the value is stale.
    pub is_stale: bool,
    /// Tells statuses with the same stamp apart.
    number: u32,
}

impl LastStatus {
    pub(crate) fn replace(&mut self, stamp: Stamp, status: &Broadcast) {
        *self = Self { stamp, is_stale: is_stale_status(status), number: self.number.wrapping_add(1) };
    }
}

/// Whether a message says that the value of its topic is stale. Conflation must not move a later update in front of it.
#[must_use]
pub fn is_stale_status(message: &Broadcast) -> bool {
    message.class == Class::Latest(Role::Status) && message.payload.bytes().starts_with(br#"{"state":"stale""#)
}
