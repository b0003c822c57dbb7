//! The public types of long polling.

use std::fmt;

use bytes::Bytes;
use ring::rand::{SecureRandom as _, SystemRandom};

/// The identifier of a long-polling session on its node. It must be kept secret like a credential, because it allows reading and writing for the
/// client.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct PollId {
    pub(super) worker: u16,
    /// Random, so that it is unique and cannot be guessed.
    pub(super) secret: u128,
}

impl PollId {
    /// The length in bytes.
    pub const LEN: usize = 18;

    /// Creates a unique identifier. `None` if the system provides no random numbers.
    pub(super) fn random(worker: u16) -> Option<Self> {
        let mut secret = [0; 16];
        SystemRandom::new().fill(&mut secret).ok()?;
        Some(Self { worker, secret: u128::from_be_bytes(secret) })
    }

    /// Converts the identifier to bytes, for use in a token.
    #[must_use]
    pub fn to_bytes(self) -> [u8; Self::LEN] {
        let mut bytes = [0; Self::LEN];
        bytes[..2].copy_from_slice(&self.worker.to_be_bytes());
        bytes[2..].copy_from_slice(&self.secret.to_be_bytes());
        bytes
    }

    /// Restores an identifier from the result of [`to_bytes`](Self::to_bytes).
    #[must_use]
    pub fn from_bytes(bytes: [u8; Self::LEN]) -> Self {
        let (mut worker, mut secret) = ([0; 2], [0; 16]);
        worker.copy_from_slice(&bytes[..2]);
        secret.copy_from_slice(&bytes[2..]);
        Self { worker: u16::from_be_bytes(worker), secret: u128::from_be_bytes(secret) }
    }
}

impl fmt::Debug for PollId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PollId").field("worker", &self.worker).finish_non_exhaustive()
    }
}

/// The response to a poll.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PollAnswer {
    /// The waiting messages, or the first ones that arrived. Each is an encoded message, and they are in order.
    Messages(Vec<String>),
    /// No message arrived within the window, or the session has just ended.
    Nothing,
    /// The session does not exist any more.
    Gone,
}

/// A message from a long-polling client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PollMessage {
    /// A text message. It has not been checked for valid UTF-8.
    Text(Bytes),
    /// A binary message.
    Binary(Bytes),
}

impl PollMessage {
    /// The length in bytes.
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Text(bytes) | Self::Binary(bytes) => bytes.len(),
        }
    }
}

/// The result of handling a client's messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PublishAnswer {
    /// All messages were handled. Their replies are delivered by polls.
    Taken,
    /// A message could not be decoded. This has ended the session, as it would close a socket.
    Malformed,
    /// The session does not exist any more, or it ended for another reason before all messages were handled.
    Gone,
}
