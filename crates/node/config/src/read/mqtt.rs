//! `[mqtt]`: the bounds of MQTT clients.

use super::{DAY, HOUR, Section, secs};
use crate::{sections::MqttConfig, values::Size};

/// Also returns whether a slow subscriber loses messages at once.
pub(super) fn mqtt(s: &Section<'_>) -> (MqttConfig, bool) {
    let overruns_slow_clients = s.choice("when_slow", false, &[("wait", false), ("drop", true)]);
    (s.field(|it| &it.mqtt, bounds), overruns_slow_clients)
}

fn bounds(s: &Section<'_>) -> MqttConfig {
    let count = |key, default| s.between(key, default, 1, 1_000_000_000);
    let bytes = |key, default, max| s.between(key, Size(default), Size(1 << 10), Size(max)).0;
    MqttConfig {
        websocket: s.value("websocket", false),
        proxy_protocol: s.value("proxy_protocol", false),
        sessions: count("sessions", 1_000_000),
        session_expiry_max: s.between("session_expiry_max", 7 * DAY, secs(1), 3_660 * DAY),
        session_messages: count("session_messages", 1_000),
        session_bytes: bytes("session_bytes", 1 << 20, 1 << 40),
        queued_messages: count("queued_messages", 10_000_000),
        queued_bytes: bytes("queued_bytes", 1 << 30, 1 << 40),
        missed_bytes: bytes("missed_bytes", 64 << 20, 1 << 40),
        retained: count("retained", 1_000_000),
        retained_bytes: bytes("retained_bytes", 1 << 30, 1 << 40),
        filters: count("filters", 10_000),
        packet_bytes: bytes("packet_bytes", 1 << 20, 256 << 20),
        keep_alive_max: s.between("keep_alive_max", HOUR, secs(1), secs(65_535)),
    }
}
