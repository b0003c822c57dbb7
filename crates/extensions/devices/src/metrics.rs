//! The metrics of MQTT and the broker. Those of CoAP are in `tickwire_coap::metrics`.

use std::sync::LazyLock;

use ::metrics::{Counter, Unit, counter, describe_counter, describe_gauge, gauge};
use tickwire_mqtt::Reason;

/// Sessions, with and without a connection.
pub(crate) const SESSIONS: &str = "tickwire_mqtt_sessions";
/// Open connections.
pub(crate) const CONNECTIONS: &str = "tickwire_mqtt_connections";
/// Subscriptions to topics of the kind `topic`.
pub(crate) const SUBSCRIPTIONS: &str = "tickwire_mqtt_subscriptions";
/// Connected clients that are behind their publishers.
pub(crate) const SLOW: &str = "tickwire_mqtt_slow_subscribers";
/// Retained messages.
pub(crate) const RETAINED: &str = "tickwire_mqtt_retained_messages";
/// The memory of the retained messages.
pub(crate) const RETAINED_BYTES: &str = "tickwire_mqtt_retained_bytes";
/// Messages that wait for their clients.
pub const QUEUED: &str = "tickwire_mqtt_queued_messages";
/// The memory of the messages that wait for their clients.
pub(crate) const QUEUED_BYTES: &str = "tickwire_mqtt_queued_bytes";
/// The memory of the messages that wait for nodes that cannot be reached.
pub(crate) const MISSED_BYTES: &str = "tickwire_mqtt_missed_bytes";
/// The memory of the messages on their way to other nodes.
pub(crate) const SENDING_BYTES: &str = "tickwire_mqtt_sending_bytes";
/// The memory of the ids by which sessions recognise duplicates.
pub(crate) const KNOWN_BYTES: &str = "tickwire_mqtt_known_ids_bytes";
/// The keys of all nodes in the directory of sessions and subscriptions.
pub(crate) const DIRECTORY_KEYS: &str = "tickwire_mqtt_directory_keys";
/// Changes of sessions and messages that are not in the store yet.
pub(crate) const UNSAVED: &str = "tickwire_mqtt_unsaved_changes";
/// Messages that clients have published.
pub(crate) const PUBLISHED: &str = "tickwire_mqtt_published_total";
/// Messages that were sent to clients.
pub(crate) const DELIVERED: &str = "tickwire_mqtt_delivered_total";
/// Messages that were not delivered, by `reason`.
pub(crate) const DROPPED: &str = "tickwire_mqtt_dropped_total";
/// Connections, messages and subscriptions that were refused, by `reason`.
pub(crate) const REFUSED: &str = "tickwire_mqtt_refused_total";

/// Counters that are updated for each message.
pub struct Counters {
    pub published: Counter,
    pub delivered: Counter,
}

pub static COUNTERS: LazyLock<Counters> =
    LazyLock::new(|| Counters { published: counter!(PUBLISHED), delivered: counter!(DELIVERED) });

/// Registers the descriptions of all metrics.
pub fn describe() {
    describe_gauge!(SESSIONS, Unit::Count, "MQTT sessions, with and without a connection");
    describe_gauge!(CONNECTIONS, Unit::Count, "Open MQTT connections");
    describe_gauge!(SUBSCRIPTIONS, Unit::Count, "MQTT subscriptions to topics of the kind topic");
    describe_gauge!(SLOW, Unit::Count, "Connected MQTT and CoAP clients that are behind their publishers");
    describe_gauge!(RETAINED, Unit::Count, "Retained MQTT messages");
    describe_gauge!(RETAINED_BYTES, Unit::Bytes, "Memory of the retained MQTT messages");
    describe_gauge!(QUEUED, Unit::Count, "MQTT messages that wait for their clients");
    describe_gauge!(QUEUED_BYTES, Unit::Bytes, "Memory of the MQTT messages that wait for their clients");
    describe_gauge!(
        MISSED_BYTES,
        Unit::Bytes,
        "Memory of the MQTT messages that wait for nodes that cannot be reached"
    );
    describe_gauge!(SENDING_BYTES, Unit::Bytes, "Memory of the MQTT messages on their way to other nodes");
    describe_gauge!(KNOWN_BYTES, Unit::Bytes, "Memory of the ids by which MQTT sessions recognise repeated messages");
    describe_gauge!(
        DIRECTORY_KEYS,
        Unit::Count,
        "Keys of all nodes in the directory of MQTT sessions and subscriptions"
    );
    describe_gauge!(UNSAVED, Unit::Count, "Changes of MQTT sessions and messages that are not in the store yet");
    describe_counter!(PUBLISHED, Unit::Count, "Messages that MQTT clients have published");
    describe_counter!(DELIVERED, Unit::Count, "Messages sent to MQTT clients, without those of tickers and rooms");
    describe_counter!(DROPPED, Unit::Count, "MQTT messages that were not delivered, by reason");
    describe_counter!(REFUSED, Unit::Count, "What MQTT clients were refused, by reason");
    for name in [
        SESSIONS,
        CONNECTIONS,
        SUBSCRIPTIONS,
        SLOW,
        RETAINED,
        RETAINED_BYTES,
        QUEUED,
        QUEUED_BYTES,
        SENDING_BYTES,
        MISSED_BYTES,
        KNOWN_BYTES,
        DIRECTORY_KEYS,
        UNSAVED,
    ] {
        gauge!(name).set(0.0);
    }
    for reason in [
        "queue_full",
        "packet_too_large",
        "refused",
        "node_busy",
        "node_unreachable",
        "offline",
        "expired",
        "too_many_sessions",
    ] {
        counter!(DROPPED, "reason" => reason).increment(0);
    }
    counter!(REFUSED, "reason" => "mqtt_not_authorized").increment(0);
    LazyLock::force(&COUNTERS);

    tickwire_coap::metrics::describe();
}

pub(crate) fn dropped(reason: &'static str, messages: usize) {
    if messages > 0 {
        counter!(DROPPED, "reason" => reason).increment(messages as u64);
    }
}

/// Counts a refusal. Returns its code for the log.
pub(crate) fn refused(reason: Reason) -> &'static str {
    let code = match reason {
        Reason::NotAuthorized => "mqtt_not_authorized",
        Reason::BadCredentials | Reason::BadAuthenticationMethod => "mqtt_bad_credentials",
        Reason::InvalidClientId => "mqtt_client_id",
        Reason::InvalidFilter | Reason::InvalidTopic => "mqtt_invalid_topic",
        Reason::QuotaExceeded => "mqtt_quota",
        Reason::ServerUnavailable | Reason::ServerBusy | Reason::ServerShuttingDown => "mqtt_unavailable",
        Reason::SharedSubscriptionsNotSupported => "mqtt_shared_live_topic",
        Reason::UnsupportedProtocolVersion => "mqtt_version",
        _ => "mqtt_protocol",
    };
    counter!(REFUSED, "reason" => code).increment(1);
    code
}
