//! `[coap]`: the settings of CoAP clients.

use tickwire_coap::{Settings, dtls::DtlsLimits};

use super::{DAY, HOUR, Section, listen::OtherPorts, millis, secs};
use crate::{CoapConfig, MqttConfig, values::Size};

/// `None` if no port is set.
pub(super) fn coap(s: &Section<'_>, ports: &OtherPorts, mqtt: &MqttConfig) -> Option<CoapConfig> {
    let settings = Settings {
        is_insecure: s.value("insecure", false),
        silent_after: s.between("silent_after", HOUR, secs(1), 3_660 * DAY),
        ack_timeout: s.between("ack_timeout", secs(2), millis(10), secs(10)),
        transfer_bytes: s.between("transfer_bytes", Size(64 << 20), Size(1 << 20), Size(1 << 40)).0,
        unverified_observations: s.between("handshakes", 4_096, 1, 1_000_000),
        payload_bytes: mqtt.packet_bytes,
        clients: mqtt.sessions,
        expiry_max: u32::try_from(mqtt.session_expiry_max.as_secs()).unwrap_or(u32::MAX),
    };
    let dtls = DtlsLimits {
        handshakes: settings.unverified_observations,
        connections: s.between("dtls_connections", 100_000, 1, 1_000_000_000),
        silent_after: settings.silent_after,
    };
    ports.coap.or(ports.coaps)?;
    Some(CoapConfig { plain: ports.coap, secure: ports.coaps, settings, dtls })
}
