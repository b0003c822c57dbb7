//! Relays the topics of which an edge node keeps no copy, such as rooms and order books.
//!
//! Each reader gets its first value from the core cluster. Later messages cross the link once for all readers. When the
//! link ends, the edge node interrupts the readers, so that they know that they may have missed messages. If each
//! message is a whole view, as in an order book, they get a stale view instead, and are interrupted when the link is
//! back.

mod at_core;
mod at_edge;
mod topics;
pub mod wire;

pub(super) use self::{at_core::Relay, topics::RelayedTopics};
