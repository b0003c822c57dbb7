//! What the workers must know of a client, whatever its protocol.

use std::{
    any::Any,
    net::SocketAddr,
    num::NonZeroU32,
    time::{Duration, Instant},
};

use bytes::Bytes;
use tickwire_pubsub::Topic;

use crate::{close::CloseReason, encoding::Encoding};

/// A client and its limits, described by the protocol that accepted it.
pub trait Client: Any + Send + Sync {
    /// Its address.
    fn peer(&self) -> SocketAddr;

    /// The user that it has authenticated as.
    fn user(&self) -> Option<&str>;

    /// The identifier for disconnecting it.
    fn id(&self) -> Option<&str>;

    /// The protocol and its version, for operators.
    fn protocol(&self) -> &'static str;

    /// How it receives published messages.
    fn encoding(&self) -> &'static Encoding;

    /// A client that sends nothing for this long is closed.
    fn idle_timeout(&self) -> Duration;

    /// The maximum number of messages per second from the client, which is also the largest burst. `None`: no limit.
    fn messages_per_second(&self) -> Option<NonZeroU32>;

    /// The length of the largest message from the client, in bytes.
    fn message_max(&self) -> usize;

    /// The time at which its credential expires.
    fn expires_at(&self) -> Option<Instant>;

    /// The time at which the connection has reached its maximum age.
    fn retires_at(&self) -> Option<Instant>;

    /// The last data for a client that no worker has accepted.
    fn farewell(&self, reason: CloseReason) -> Bytes;

    /// The memory that the protocol needs for the connection and its subscriptions.
    fn memory(&self, subscriptions: usize) -> usize;

    /// The number of subscriptions that the protocol handles without the workers.
    fn own_subscriptions(&self) -> usize {
        0
    }

    /// Some of their topics, for operators.
    fn own_topics(&self, limit: usize) -> Vec<Topic> {
        let _ = limit;
        Vec::new()
    }
}
