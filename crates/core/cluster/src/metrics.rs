//! The metrics that this crate emits.

use metrics::{Unit, counter, describe_counter, describe_gauge};
use tickwire_proto::mesh::v1::Refusal;
use tickwire_pubsub::{Lane, metrics::QUEUE_CAPACITY};

/// Whether there is a link to a node that is alive, by `peer`. Written at each scrape, so that nodes that are gone have no series.
pub const LINK_UP: &str = "tickwire_mesh_link_up";
/// The round trip of the last heartbeat, by `peer`. Written at each scrape, too.
pub const ROUND_TRIP: &str = "tickwire_mesh_round_trip_seconds";
/// Established links.
pub const LINKS: &str = "tickwire_mesh_links_total";
/// Broken links, by `reason`.
pub const BREAKS: &str = "tickwire_mesh_breaks_total";
/// Failed handshakes, by `reason`.
pub const REFUSED: &str = "tickwire_mesh_refused_total";
/// Messages that did not fit into the queue of a lane, by `lane`.
pub const FULL: &str = "tickwire_mesh_full_total";
/// Open indirect links of this node.
pub const INDIRECT_LINKS: &str = "tickwire_mesh_indirect_links";
/// Messages that this node forwarded between two other nodes.
pub const FORWARDED: &str = "tickwire_mesh_forwarded_total";
/// Data from a newer version that this node does not know, by `kind`.
pub const SKIPPED: &str = tickwire_pubsub::metrics::SKIPPED;

/// When the certificate of the mesh expires, in Unix seconds.
pub const CERTIFICATE_EXPIRY: &str = "tickwire_mesh_certificate_expiry_timestamp_seconds";
/// The time between the first and the last day of the certificate.
pub const CERTIFICATE_LIFETIME: &str = "tickwire_mesh_certificate_lifetime_seconds";

/// Registers the descriptions of all metrics of this crate.
pub fn describe() {
    crate::gossip::metrics::describe();
    crate::discovery::metrics::describe();
    describe_gauge!(CERTIFICATE_EXPIRY, Unit::Seconds, "Unix time at which the certificate of the mesh expires");
    describe_gauge!(CERTIFICATE_LIFETIME, Unit::Seconds, "Validity period of the certificate of the mesh");
    describe_counter!(LINKS, Unit::Count, "Established links");
    describe_counter!(BREAKS, Unit::Count, "Broken links, by reason");
    describe_counter!(REFUSED, Unit::Count, "Failed handshakes, by reason");
    describe_counter!(FULL, Unit::Count, "Messages that did not fit into the queue of a lane");
    describe_gauge!(INDIRECT_LINKS, Unit::Count, "Nodes that this node reaches only through a third one");
    describe_counter!(FORWARDED, Unit::Count, "Messages that this node forwarded between two other nodes");
    describe_counter!(SKIPPED, Unit::Count, "Data from a newer version that this node does not know");
    // Series exist from the start, because `rate()` cannot see the first event of a new series.
    counter!(LINKS).increment(0);
    counter!(FORWARDED).increment(0);
    for reason in [Refusal::Cluster, Refusal::Secret, Refusal::Version, Refusal::Name] {
        counter!(REFUSED, "reason" => crate::wire::reason(reason)).increment(0);
    }
    for lane in Lane::ALL {
        counter!(FULL, "lane" => lane.as_str()).increment(0);
        ::metrics::gauge!(QUEUE_CAPACITY, "queue" => queue(lane)).set(crate::outbox::capacity(lane) as f64);
    }
}

/// The name of a lane's queue.
pub(crate) const fn queue(lane: Lane) -> &'static str {
    match lane {
        Lane::Control => "mesh_control",
        Lane::Presence => "mesh_presence",
        Lane::Ingest => "mesh_ingest",
        Lane::Publish => "mesh_publish",
        Lane::Bulk => "mesh_bulk",
    }
}
