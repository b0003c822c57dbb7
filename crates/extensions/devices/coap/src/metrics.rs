//! The metrics of CoAP.

use metrics::{Counter, Unit, counter, describe_counter, describe_gauge, gauge};

/// Clients that have their session at this node, and anonymous observers.
pub const CLIENTS: &str = "tickwire_coap_clients";
/// Observed topics and filters.
pub const OBSERVATIONS: &str = "tickwire_coap_observations";
/// Requests that wait for other nodes or the store.
pub const PENDING: &str = "tickwire_coap_pending_requests";
/// The memory of the messages that travel in blocks.
pub const TRANSFER_BYTES: &str = "tickwire_coap_transfer_bytes";
/// Open DTLS connections.
pub const DTLS_CONNECTIONS: &str = "tickwire_coap_dtls_connections";
/// DTLS handshakes that have not ended.
pub const DTLS_HANDSHAKES: &str = "tickwire_coap_dtls_handshakes";
/// Requests of clients, with their retransmissions.
pub const REQUESTS: &str = "tickwire_coap_requests_total";
/// Requests that were recognised as retransmissions.
pub const REPEATED: &str = "tickwire_coap_repeated_total";
/// Messages that clients have published.
pub const PUBLISHED: &str = "tickwire_coap_published_total";
/// Notifications, without their retransmissions.
pub const NOTIFICATIONS: &str = "tickwire_coap_notifications_total";
/// Notifications and pings that were sent again.
pub const RETRANSMITTED: &str = "tickwire_coap_retransmitted_total";
/// Messages, transfers and datagrams that were dropped, by `reason`.
pub const DROPPED: &str = "tickwire_coap_dropped_total";
/// Clients and observers that have vanished, by `reason`.
pub const GONE: &str = "tickwire_coap_gone_total";

/// The counters that are updated for each message.
#[derive(Debug)]
pub(crate) struct Counters {
    pub(crate) requests: Counter,
    pub(crate) repeated: Counter,
    pub(crate) published: Counter,
    pub(crate) notifications: Counter,
    pub(crate) retransmitted: Counter,
}

impl Counters {
    pub(crate) fn new() -> Self {
        Self {
            requests: counter!(REQUESTS),
            repeated: counter!(REPEATED),
            published: counter!(PUBLISHED),
            notifications: counter!(NOTIFICATIONS),
            retransmitted: counter!(RETRANSMITTED),
        }
    }
}

/// Registers all metrics with their descriptions.
pub fn describe() {
    describe_gauge!(CLIENTS, Unit::Count, "CoAP clients that have their session at this node, and anonymous observers");
    describe_gauge!(OBSERVATIONS, Unit::Count, "Topics and filters that CoAP clients observe");
    describe_gauge!(PENDING, Unit::Count, "CoAP requests that wait for other nodes or the store");
    describe_gauge!(TRANSFER_BYTES, Unit::Bytes, "Memory of the CoAP messages that travel in blocks");
    describe_gauge!(DTLS_CONNECTIONS, Unit::Count, "Open DTLS connections");
    describe_gauge!(DTLS_HANDSHAKES, Unit::Count, "DTLS handshakes that have not ended");
    describe_counter!(REQUESTS, Unit::Count, "CoAP requests, with their repeats");
    describe_counter!(REPEATED, Unit::Count, "CoAP requests that were recognised as repeats");
    describe_counter!(PUBLISHED, Unit::Count, "Messages that CoAP clients have published");
    describe_counter!(NOTIFICATIONS, Unit::Count, "Notifications to CoAP clients, without their repeats");
    describe_counter!(RETRANSMITTED, Unit::Count, "CoAP notifications and pings that were sent again");
    describe_counter!(DROPPED, Unit::Count, "CoAP messages, transfers and datagrams that were dropped, by reason");
    describe_counter!(GONE, Unit::Count, "CoAP clients and observers that have vanished, by reason");
    for name in [CLIENTS, OBSERVATIONS, PENDING, TRANSFER_BYTES, DTLS_CONNECTIONS, DTLS_HANDSHAKES] {
        gauge!(name).set(0.0);
    }
    for name in [REQUESTS, REPEATED, PUBLISHED, NOTIFICATIONS, RETRANSMITTED] {
        counter!(name).increment(0);
    }
    let of_messages =
        ["not_observed", "not_acceptable", "topic_too_long", "blocks_unread", "transfers_full", "repeats_full"];
    for reason in of_messages.into_iter().chain(["send_failed", "receive_full"]) {
        counter!(DROPPED, "reason" => reason).increment(0);
    }
    for reason in ["silent", "no_ack"] {
        counter!(GONE, "reason" => reason).increment(0);
    }
}

/// Counts something that was dropped.
pub fn dropped(reason: &'static str, count: usize) {
    counter!(DROPPED, "reason" => reason).increment(count as u64);
}

pub(crate) fn gone(reason: &'static str) {
    counter!(GONE, "reason" => reason).increment(1);
}
