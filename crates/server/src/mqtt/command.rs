//! Commands from other threads to the connection of a client.

use bytes::Bytes;
use tickwire_market::{JoinRefusal, JoinSnapshot, Symbol};
use tickwire_mqtt::{Filter, Reason};

use super::subscribe::FirstMessages;

/// Names a connection on its worker. Keys are reused, numbers are not.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ConnectionAddress {
    pub(super) key: usize,
    pub(super) number: u64,
}

/// A command to a connection.
pub(super) enum Command {
    /// Send the waiting messages of the session.
    Flush,
    /// Close the connection and tell the client why.
    Close(Reason),
    /// A message of the client was published, or could not be.
    Published { packet_id: u16, reason: Reason },
    /// All nodes know the new subscriptions of the client.
    Subscribed { answer: Bytes, next: Vec<FirstMessages> },
    /// These symbols exist. Wildcards of the client may select them.
    Symbols(Vec<Symbol>),
    /// Follow the next ones of these symbols.
    FollowSymbols,
    /// A ticker has answered.
    Joined { slot: u32, filter: Filter, answer: Box<Result<JoinSnapshot, JoinRefusal>> },
}
