//! The metrics of states and documents. The label `kind` is `state` or `doc`.

use ::metrics::{Unit, describe_gauge};

pub(crate) const TOPICS: &str = "tickwire_shared_topics";
pub(crate) const WAITING_BYTES: &str = "tickwire_shared_waiting_bytes";

/// Registers the descriptions of all metrics.
pub fn describe() {
    describe_gauge!(TOPICS, Unit::Count, "Shared states and documents of this node, by kind");
    describe_gauge!(WAITING_BYTES, Unit::Bytes, "Changes and replies of shared topics that wait, by kind");
}
