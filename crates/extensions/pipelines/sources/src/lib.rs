//! Feeds that read quotes and trades from message brokers.
//!
//! Start with [`Sources`], which runs the feeds of a node. A `feed` keeps a connection and reads the partitions that
//! the pure `assignment` gives to this node. For each one, a `partition` reader decodes records, offers them to the
//! market, and commits the offset that the pure `unacknowledged` permits.

mod assignment;
mod bookmarks;
mod config;
mod dead_letters;
mod decode;
mod feed;
pub mod metrics;
mod mutation;
mod names;
mod node;
mod partition;
mod sources;
mod status;
#[cfg(test)]
mod tests;
mod unacknowledged;
mod wire;

pub use config::{Ack, DeadLetterPlace, Format, SourceConfig};
pub use mutation::SourceMutation;
pub use sources::{SourceSeams, Sources};
pub use status::{PartitionStatus, SourceState, SourceStatus};
pub use tickwire_quotes::{FieldError, Fields, Filter};
