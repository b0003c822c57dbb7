//! The metrics of this crate.

use metrics::{Counter, Gauge, Unit, counter, describe_counter, describe_gauge, gauge};

use crate::Entry;

/// Entries that this node knows, including those of other nodes.
pub const ENTRIES: &str = "tickwire_presence_entries";
/// The memory of these entries.
pub const BYTES: &str = "tickwire_presence_bytes";
/// Entries that joined and left, by `change`.
pub const CHANGES: &str = "tickwire_presence_changes_total";
/// Full resyncs that were sent to other nodes because they had missed changes that are no longer remembered.
pub const RESYNCS: &str = "tickwire_presence_resyncs_total";

/// Registers the descriptions of the metrics, and the metrics themselves.
pub fn describe() {
    describe_gauge!(ENTRIES, Unit::Count, "Presence entries that this node knows, including those of other nodes");
    describe_gauge!(BYTES, Unit::Bytes, "Memory of the presence entries");
    describe_counter!(CHANGES, Unit::Count, "Presence entries that joined and left, by change");
    describe_counter!(RESYNCS, Unit::Count, "Full presence resyncs sent to other nodes");
    Meters::new();
}

/// Handles of the metrics.
pub(crate) struct Meters {
    entries: Gauge,
    bytes: Gauge,
    joins: Counter,
    leaves: Counter,
    pub(crate) resyncs: Counter,
}

impl Meters {
    pub(crate) fn new() -> Self {
        let (joins, leaves) = (counter!(CHANGES, "change" => "join"), counter!(CHANGES, "change" => "leave"));
        Self { entries: gauge!(ENTRIES), bytes: gauge!(BYTES), joins, leaves, resyncs: counter!(RESYNCS) }
    }

    pub(crate) fn joined(&self, entry: &Entry) {
        self.entries.increment(1.0);
        self.bytes.increment(entry.memory() as f64);
        self.joins.increment(1);
    }

    pub(crate) fn left(&self, entry: &Entry) {
        self.entries.decrement(1.0);
        self.bytes.decrement(entry.memory() as f64);
        self.leaves.increment(1);
    }
}
