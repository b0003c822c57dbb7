//! The addresses and settings of CoAP.

use std::net::SocketAddr;

use tickwire_coap::{Settings, dtls::DtlsLimits};

use super::{Config, parse_duration};

/// `listen.coap`, `listen.coaps` and `[coap]`.
#[derive(Debug, Clone)]
pub(crate) struct CoapConfig {
    pub(crate) plain: Option<SocketAddr>,
    pub(crate) secure: Option<SocketAddr>,
    pub(crate) settings: Settings,
    pub(crate) dtls: DtlsLimits,
}

impl Config {
    /// `None` if no port is set.
    pub(crate) fn coap(&self) -> Option<CoapConfig> {
        let plain = self.added("listen.coap");
        let secure = self.added("listen.coaps");
        plain.or(secure)?;
        let duration = |key| parse_duration(&self.added::<String>(key)?);
        let silent_after = duration("coap.silent_after")?;
        let handshakes = self.added("coap.handshakes")?;
        let settings = Settings {
            is_insecure: self.added("coap.insecure")?,
            silent_after,
            ack_timeout: duration("coap.ack_timeout")?,
            payload_bytes: self.mqtt.packet_bytes,
            transfer_bytes: self.added_size("coap.transfer_bytes")?,
            clients: self.mqtt.sessions,
            unverified_observations: handshakes,
            expiry_max: u32::try_from(self.mqtt.session_expiry_max.as_secs()).unwrap_or(u32::MAX),
        };
        let dtls = DtlsLimits { handshakes, connections: self.added("coap.dtls_connections")?, silent_after };
        Some(CoapConfig { plain, secure, settings, dtls })
    }
}
