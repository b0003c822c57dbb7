//! The metrics of this crate, and those of the [workers](tickwire_workers).

use metrics::{Unit, counter, describe_counter, describe_gauge, gauge};
pub use tickwire_workers::metrics::{
    CONNECTION_CRASHES, CONNECTIONS, DELIVERIES, DISCONNECTS, LAG, WORKER_CRASHES, WRITES,
};

/// Joined channels.
pub const JOINS: &str = "tickwire_joins";
/// Refused and failed joins, by `reason`.
pub const JOINS_REFUSED: &str = "tickwire_joins_refused_total";
/// Channels that panicked or failed.
pub const CHANNEL_CRASHES: &str = "tickwire_channel_crashes_total";
/// Client messages that exceeded a limit, by `reason`.
pub const MESSAGES_REFUSED: &str = "tickwire_messages_refused_total";
/// Bytes of compressed messages, by `stage`: `before` and `after` compression.
pub const DEFLATE_BYTES: &str = "tickwire_deflate_bytes_total";

/// Open long-polling sessions. Each one also counts as an open socket.
pub const POLL_SESSIONS: &str = "tickwire_poll_sessions";
/// Long-polling requests that are waiting for a message.
pub const POLLS_WAITING: &str = "tickwire_polls_waiting";

/// A binary message to a long-polling client that is not valid UTF-8.
pub(crate) const BINARY_BY_LONGPOLL: &str = "binary_by_longpoll";
/// Messages that were handed to a disconnected poll request and could not be returned, because a later poll had been answered.
pub(crate) const POLL_LOST: &str = "poll_lost";

/// Registers the descriptions of all metrics.
pub fn describe() {
    tickwire_workers::metrics::describe();
    describe_gauge!(JOINS, Unit::Count, "Joined channels");
    describe_gauge!(POLL_SESSIONS, Unit::Count, "Open long-polling sessions");
    describe_gauge!(POLLS_WAITING, Unit::Count, "Long-polling requests that are waiting for a message");
    describe_counter!(JOINS_REFUSED, Unit::Count, "Refused and failed joins, by reason");
    describe_counter!(CHANNEL_CRASHES, Unit::Count, "Channels that panicked or failed");
    describe_counter!(MESSAGES_REFUSED, Unit::Count, "Client messages that exceeded a limit, by reason");
    describe_counter!(
        DEFLATE_BYTES,
        Unit::Bytes,
        "Bytes of compressed messages, by stage: before and after compression"
    );
    // Creates the series with the value 0, so that dashboards and alerts can use them from the start.
    for name in [JOINS, POLL_SESSIONS, POLLS_WAITING] {
        gauge!(name).set(0.0);
    }
    for reason in [BINARY_BY_LONGPOLL, POLL_LOST] {
        tickwire_pubsub::metrics::dropped(reason, 0);
    }
    counter!(CHANNEL_CRASHES).increment(0);
}

pub(crate) fn join_refused(reason: &'static str) {
    counter!(JOINS_REFUSED, "reason" => reason).increment(1);
}

pub(crate) fn message_refused(reason: &'static str) {
    counter!(MESSAGES_REFUSED, "reason" => reason).increment(1);
}
