//! MQTT 3.1.1 and 5 without input and output.
//!
//! [`Packet::read`] reads what clients send, and [`write`] creates what a server answers. A [`Session`] keeps the messages of one client until it has
//! them. [`FilterTree`] finds the subscribers of a topic, and [`Retained`] the newest message of each topic. Names in parentheses such as
//! `MQTT-3.1.2-1` are the statements of the specifications.

mod connect;
mod dialect;
mod error;
mod filter;
mod message;
mod packet;
mod properties;
mod reader;
mod reason;
mod retained;
mod session;
mod tree;
pub mod write;

pub use connect::{Connect, ConnectStart, Will};
pub use dialect::Dialect;
pub use error::{DecodeError, ErrorKind};
pub use filter::{Filter, FilterError, LEVELS_MAX, has_too_many_levels, is_valid_topic};
pub use message::{Message, MessageId, fingerprint};
pub use packet::{Ack, Disconnect, Packet, PacketLength, Publish, RetainHandling, Subscribe, SubscribeOptions};
pub use properties::{Properties, Property};
pub use reason::{Reason, ReturnCode};
pub use retained::{Found, Retained};
pub use session::{Delivery, Queued, SavedSession, Session, SessionLimits};
pub use tree::FilterTree;

/// The version of the protocol that a client has chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Version {
    /// 3.1.1, and 3.1 of old clients. [`Dialect`] tells them apart.
    V3,
    /// 5.
    V5,
}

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
