//! Brings the topics of any topic type to a site that keeps no copy of them.
//!
//! Each reader gets its first value from the core. The later messages cross the line once for all readers. When the link ends, the site interrupts
//! the readers, so they miss nothing without notice. Readers of views get a stale one instead, and are interrupted when the line works again.

mod at_core;
mod at_site;
mod topics;
pub mod wire;

pub use self::at_site::RelayedTopicType;
pub(super) use self::{at_core::Relay, topics::RelayedTopics};
