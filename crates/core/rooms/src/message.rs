//! A message in a room, the client that sent it, and the reasons why publishing can fail.

use std::{sync::Arc, time::Instant};

use tickwire_pubsub::{Broadcast, Busy, NodeId, OriginId, Payload, Stamp, Topic};

/// A message that a client or publisher sends to a room.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoomMessage {
    /// The name of the event.
    pub event: Arc<str>,
    /// The payload of the event.
    pub payload: Payload,
}

impl RoomMessage {
    /// The message for all subscribers except its sender.
    pub(super) fn into_broadcast(self, room: &Topic, except: Option<OriginId>, accepted_at: Instant) -> Broadcast {
        let mut message = Broadcast::lossless(room.clone(), self.event, self.payload, accepted_at);
        message.except = except;
        message
    }
}

/// A message with the position that the room's home has given it.
#[derive(Debug)]
pub(super) struct StampedMessage {
    pub(super) message: RoomMessage,
    pub(super) stamp: Stamp,
    pub(super) sender: Sender,
    /// Microseconds since the Unix epoch.
    pub(super) ts: i64,
}

impl StampedMessage {
    /// The message for the subscribers on the node `local`.
    pub(super) fn into_broadcast(self, room: &Topic, local: &NodeId, accepted_at: Instant) -> Broadcast {
        self.message.into_broadcast(room, self.sender.channel_at(local), accepted_at).stamped(self.stamp)
    }
}

/// The sender of a message, which does not receive its own message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sender {
    /// A hash of the node that the sender is connected to, or 0.
    pub(super) node: u64,
    /// The sender's channel on that node.
    pub(super) channel: u64,
}

impl Sender {
    /// The message comes from a store.
    pub const UNKNOWN: Self = Self { node: 0, channel: 0 };

    /// The sender is not a member.
    const OUTSIDER: Self = Self { node: 0, channel: 1 };

    pub(super) fn new(node: &NodeId, channel: Option<OriginId>) -> Self {
        channel.map_or(Self::OUTSIDER, |channel| Self { node: hash(node), channel: channel.0 })
    }

    fn channel_at(self, node: &NodeId) -> Option<OriginId> {
        (self.node == hash(node)).then_some(OriginId(self.channel))
    }
}

/// Never 0. The incarnation is spread over all bits, because the fingerprints of similar names differ in few.
fn hash(node: &NodeId) -> u64 {
    (node.fingerprint() ^ node.incarnation.wrapping_mul(0x9e37_79b9_7f4a_7c15)).max(1)
}

/// Whether this node has given a message its position.
pub(super) fn is_stamped_by(node: &NodeId, Stamp { epoch, .. }: Stamp) -> bool {
    epoch.incarnation == node.incarnation && epoch.node == node.fingerprint()
}

/// Why a message could not be published.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PublishError {
    /// A queue is full, the home cannot be reached, or the node starts or ends. Nothing was sent.
    #[error("the node is at capacity; nothing was sent")]
    Busy,
    /// The home did not answer, or no other node has confirmed the message to it. The message may have been sent or not.
    #[error("the room's leader did not respond in time; the message may have been sent")]
    Timeout,
}

impl PublishError {
    /// The stable code in replies and problems.
    #[must_use]
    pub fn code(self) -> &'static str {
        match self {
            Self::Busy => "busy",
            Self::Timeout => "home_timeout",
        }
    }
}

impl From<Busy> for PublishError {
    fn from(_: Busy) -> Self {
        Self::Busy
    }
}
