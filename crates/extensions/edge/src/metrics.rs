//! The metrics of edge nodes and of their links in the core cluster.

use ::metrics::{Unit, counter, describe_counter, describe_gauge};

/// In the core cluster: links of edge nodes, by `site`.
pub(super) const LOCATION_LINKS: &str = "tickwire_site_links";
/// In the core cluster: messages that wait for the link, by `site`.
pub(super) const LOCATION_WAITING: &str = "tickwire_site_waiting_updates";
/// In the core cluster: the length of the queue that each `site` has reported.
pub(super) const LOCATION_QUEUED: &str = "tickwire_site_queued_messages";
/// In the core cluster: messages of edge nodes, by `outcome`.
const FORWARDED_MESSAGES: &str = "tickwire_site_messages_total";
pub(super) const UPLINKS: &str = "tickwire_edge_uplinks";
pub(super) const OUTAGES: &str = "tickwire_edge_cuts_total";
pub(super) const ROUND_TRIP: &str = "tickwire_edge_round_trip_seconds";
pub(super) const CLOCK_AHEAD: &str = "tickwire_edge_clock_ahead_seconds";
pub(super) const LATE: &str = "tickwire_edge_late";
pub(super) const TOPICS: &str = "tickwire_edge_topics";
pub(super) const QUEUED: &str = "tickwire_edge_queue_messages";
pub(super) const QUEUE_FILL: &str = "tickwire_edge_queue_fill_ratio";
/// At an edge node: messages for the core cluster, by `outcome`.
const MESSAGES: &str = "tickwire_edge_messages_total";

pub(super) fn count_forwarded_messages(outcome: &'static str, messages: u64) {
    counter!(FORWARDED_MESSAGES, "outcome" => outcome).increment(messages);
}

pub(super) fn count_messages(outcome: &'static str, messages: u64) {
    counter!(MESSAGES, "outcome" => outcome).increment(messages);
}

pub(super) fn describe() {
    describe_counter!(FORWARDED_MESSAGES, Unit::Count, "Messages from the queues of edge locations, by outcome");
    describe_gauge!(UPLINKS, Unit::Count, "Links of this edge node to the core cluster");
    describe_counter!(OUTAGES, Unit::Count, "Times that this edge node has lost all links");
    describe_gauge!(ROUND_TRIP, Unit::Seconds, "Round trip to the core cluster");
    describe_gauge!(CLOCK_AHEAD, Unit::Seconds, "How far the clock of this edge node is ahead of the core cluster's");
    describe_gauge!(LATE, "1 while the values of this edge node are stale because its network link is too far behind");
    describe_gauge!(TOPICS, Unit::Count, "Topics that this edge node follows");
    describe_gauge!(QUEUED, Unit::Count, "Messages that wait for the core cluster");
    describe_gauge!(QUEUE_FILL, "Size of the queue on disk, as a part of edge.queue_bytes");
    describe_counter!(MESSAGES, Unit::Count, "Messages for the core cluster, by outcome");
    ["published", "repeated", "refused", "expired"]
        .into_iter()
        .for_each(|outcome| count_forwarded_messages(outcome, 0));
}

/// Lets the counters of an edge node begin at zero, so that alerts see their first rise.
pub(super) fn start_counters() {
    counter!(OUTAGES).increment(0);
    for outcome in ["queued", "sent", "dropped", "refused", "refused_by_core"] {
        count_messages(outcome, 0);
    }
}
