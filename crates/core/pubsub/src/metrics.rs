//! The metrics of this crate.

use std::{
    fmt::Display,
    time::{Duration, Instant},
};

use metrics::{Unit, counter, describe_counter, describe_gauge};
use tickwire_timing::Throttle;

use crate::{NodeId, Part};

/// Messages that were dropped because a queue was full, by `reason`. Each one is missing at a subscriber. [`dropped`] counts them.
pub const DROPPED: &str = "tickwire_dropped_total";
/// Updates that were merged into a newer one before they were written.
pub const CONFLATED: &str = "tickwire_conflated_total";
/// The number of messages in a queue, by `queue`.
pub const QUEUE_DEPTH: &str = "tickwire_queue_depth";
/// The maximum number of messages in a queue, by `queue`.
pub const QUEUE_CAPACITY: &str = "tickwire_queue_capacity";

/// Updates from other nodes that never arrived and could not be fetched. Clients see the gap.
pub const LOST: &str = "tickwire_mesh_updates_lost_total";

/// Messages of other publishers that this node passed on, one for each node that should get them.
pub const RELAYED: &str = "tickwire_mesh_relayed_total";

/// Messages and parts of messages from other nodes that this version does not know or cannot decode, by `kind`.
pub const SKIPPED: &str = "tickwire_mesh_skipped_total";

/// The values of `reason` that this crate uses.
const REASONS: [&str; 4] = [SLOW_CONSUMER, MESH_PUBLISH_LANE, MESH_CONTROL_LANE, RELAY_LINK];
/// The queue of lossless messages of a subscriber was full.
pub(crate) const SLOW_CONSUMER: &str = "slow_consumer";
/// The publish lane to a peer was full, so a broadcast was dropped.
pub(crate) const MESH_PUBLISH_LANE: &str = "mesh_publish_lane";
/// The control lane to a peer was full, so a change of interest was dropped.
pub(crate) const MESH_CONTROL_LANE: &str = "mesh_control_lane";
/// This node should have passed a broadcast on to a node to which it has no link.
pub(crate) const RELAY_LINK: &str = "relay_link";

/// Registers the descriptions of the metrics, and the counters themselves.
pub fn describe() {
    describe_counter!(DROPPED, Unit::Count, "Messages dropped because a queue was full, by reason");
    describe_counter!(CONFLATED, Unit::Count, "Updates merged into a newer one before they were written");
    describe_gauge!(QUEUE_DEPTH, Unit::Count, "Messages in a queue, by queue");
    describe_gauge!(QUEUE_CAPACITY, Unit::Count, "Maximum number of messages in a queue, by queue");
    describe_counter!(LOST, Unit::Count, "Updates from other nodes that never arrived and could not be fetched");
    describe_counter!(RELAYED, Unit::Count, "Messages of other publishers that this node passed on to other nodes");
    // A counter must exist before its first event: `rate` does not see the first value of a new series.
    counter!(CONFLATED).increment(0);
    gap(0);
    relayed(0);
    for reason in REASONS {
        dropped(reason, 0);
    }
}

/// Counts updates that could not be fetched.
pub(crate) fn gap(updates: u64) {
    counter!(LOST).increment(updates);
}

/// Counts messages that this node passed on.
pub(crate) fn relayed(messages: u64) {
    counter!(RELAYED).increment(messages);
}

/// Counts dropped messages.
pub fn dropped(reason: &'static str, messages: u64) {
    counter!(DROPPED, "reason" => reason).increment(messages);
}

/// Counts a message from another node that cannot be decoded. At most one a minute is logged.
pub fn skipped_message(from: &NodeId, part: Part, error: &dyn Display) {
    static LOGGED: Throttle = Throttle::new(Duration::from_secs(60));
    counter!(SKIPPED, "kind" => "message").increment(1);
    if let Some(held_back) = LOGGED.pass(Instant::now()) {
        tracing::warn!(node = %from, ?part, %error, held_back, "message from another node cannot be decoded and is skipped");
    }
}

/// The counter of merged updates, for callers that count often.
pub(crate) fn conflated_counter() -> ::metrics::Counter {
    counter!(CONFLATED)
}

/// Counts updates that were merged into a newer one.
pub fn conflated(updates: u64) {
    if updates > 0 {
        counter!(CONFLATED).increment(updates);
    }
}
