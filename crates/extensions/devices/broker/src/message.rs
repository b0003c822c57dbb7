//! A message on its way to subscribers.

use std::hash::Hasher as _;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use fnv::FnvHasher;

use crate::{Version, frame};

/// How often a message may arrive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Qos {
    /// At most once.
    AtMostOnce,
    /// At least once.
    AtLeastOnce,
    /// Exactly once.
    ExactlyOnce,
}

impl Qos {
    /// The level for a number of the protocol.
    #[must_use]
    pub const fn new(level: u8) -> Option<Self> {
        match level {
            0 => Some(Self::AtMostOnce),
            1 => Some(Self::AtLeastOnce),
            2 => Some(Self::ExactlyOnce),
            _ => None,
        }
    }
}

/// Tells messages apart: when a message was published, and a fingerprint of its topic and payload. It is the same on
/// every node and in every version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct MessageId {
    /// In microseconds since the Unix epoch.
    pub published_us: i64,
    /// The fingerprint.
    pub fingerprint: u64,
}

/// A fingerprint of some data (FNV-1a). It is the same on every node and in every version.
#[must_use]
pub fn fingerprint(parts: &[&[u8]]) -> u64 {
    let mut hasher = FnvHasher::default();
    parts.iter().for_each(|part| hasher.write(part));
    hasher.finish()
}

/// A published message, shared by all of its subscribers.
#[derive(Debug)]
pub struct Message {
    /// The topic, with slashes.
    pub topic: Arc<str>,
    /// The content.
    pub payload: Bytes,
    /// The properties that subscribers of version 5 receive unchanged, encoded.
    pub properties: Bytes,
    /// The level at which it was published.
    pub qos: Qos,
    /// Whether it was published as the topic's retained message.
    pub retain: bool,
    /// When it is no longer delivered, in milliseconds of the server's clock.
    pub expires_at: Option<u64>,
    /// When it was published, in microseconds since the Unix epoch. The newest retained message of a topic remains.
    pub published_us: i64,
    /// The frames for subscribers with QoS 0, for each version. They are the same for most subscribers.
    frames: [OnceLock<Bytes>; 2],
    pub(crate) is_from_edge: bool,
}

impl Message {
    /// A message without an expiry time.
    #[must_use]
    pub fn new(topic: Arc<str>, payload: Bytes, properties: Bytes, qos: Qos, retain: bool) -> Self {
        let frames = [OnceLock::new(), OnceLock::new()];
        Self { topic, payload, properties, qos, retain, expires_at: None, published_us: 0, frames, is_from_edge: false }
    }

    /// The same message, without its expiry time.
    #[must_use]
    pub fn copy(&self) -> Self {
        let copy =
            Self::new(Arc::clone(&self.topic), self.payload.clone(), self.properties.clone(), self.qos, self.retain);
        copy.published_at(self.published_us)
    }

    /// Whether this node has got it from the queue of an edge location.
    #[must_use]
    pub fn is_from_edge(&self) -> bool {
        self.is_from_edge
    }

    /// Sets when it was published.
    #[must_use]
    pub fn published_at(mut self, unix_us: i64) -> Self {
        self.published_us = unix_us;
        self
    }

    /// Sets when it expires.
    #[must_use]
    pub fn expiring(mut self, at: Option<u64>) -> Self {
        self.expires_at = at;
        self
    }

    /// Tells it apart from other messages.
    #[must_use]
    pub fn id(&self) -> MessageId {
        /// Only the start of the payload is hashed. Topic, length and microsecond already make a collision implausible.
        const PAYLOAD_BYTES: usize = 1024;
        let payload = &self.payload[..self.payload.len().min(PAYLOAD_BYTES)];
        let fingerprint = fingerprint(&[self.topic.as_bytes(), &self.payload.len().to_le_bytes(), payload]);
        MessageId { published_us: self.published_us, fingerprint }
    }

    /// Whether it must not be delivered any more.
    #[must_use]
    pub fn is_expired(&self, now: u64) -> bool {
        self.expires_at.is_some_and(|at| at <= now)
    }

    /// The memory that it needs while it waits.
    #[must_use]
    pub fn len(&self) -> usize {
        size_of::<Self>() + self.topic.len() + self.payload.len() + self.properties.len()
    }

    /// Whether the payload is empty. An empty retained message removes the one before.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.payload.is_empty()
    }

    /// The frame for subscribers that need nothing special.
    #[must_use]
    pub fn plain_frame(&self, version: Version) -> &Bytes {
        self.frames[usize::from(version == Version::V5)]
            .get_or_init(|| frame::publish(version, self, frame::Publishing::default()))
    }
}

/// The last will of a connection.
#[derive(Debug)]
pub struct Will {
    /// The message.
    pub message: Message,
    /// How long the message stays valid after it was published, in seconds.
    pub expiry: Option<u32>,
    /// How many seconds the server waits for the client to return.
    pub delay: u32,
}

impl Clone for Will {
    fn clone(&self) -> Self {
        Self { message: self.message.copy(), expiry: self.expiry, delay: self.delay }
    }
}

/// The same message with another expiry time. Between nodes it is the time that is left, because each node has its own
/// clock.
fn with_expiry(message: Arc<Message>, change: impl FnOnce(u64) -> u64) -> Arc<Message> {
    match message.expires_at {
        Some(at) => Arc::new(message.copy().expiring(Some(change(at)))),
        None => message,
    }
}

/// Converts the expiry of a message for another node, to the time that is left.
pub(crate) fn leaving(message: Arc<Message>, now: u64) -> Arc<Message> {
    with_expiry(message, |at| at.saturating_sub(now).max(1))
}

/// Converts the expiry of a message from another node, to this node's clock.
pub(crate) fn arrived(message: Arc<Message>, now: u64) -> Arc<Message> {
    with_expiry(message, |left| now.saturating_add(left))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fingerprints are part of the keys of stored rows, so they must never change.
    #[test]
    fn fingerprint_stays_the_same() {
        let message =
            |payload| Message::new("a/b".into(), Bytes::from_static(payload), Bytes::new(), Qos::AtLeastOnce, false);
        assert_eq!(message(b"1").id().fingerprint, 0xc82f_eae8_4acd_8aa3);
        assert_ne!(message(b"1").id(), message(b"2").id());
        assert_ne!(message(b"1").id(), message(b"1").published_at(1).id());
    }
}
