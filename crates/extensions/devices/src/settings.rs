//! Reads `[mqtt]`, `[coap]`, and the keys of the `[[channel]]` rules for messages. `default.toml` documents them for
//! users.

mod key_lengths;

use std::time::Duration;

use tickwire_coap::{Settings, dtls::DtlsLimits};
use tickwire_config::{
    ChannelRule, Config, DAY, ExtensionSettings, HOUR, ListenConfig, RulesOfKind, Section, Size, millis, secs,
};

/// The settings of devices. A change of `[mqtt]` or `[coap]` needs a restart.
#[derive(Debug, Clone)]
pub struct DeviceSettings {
    pub mqtt: MqttConfig,
    /// `None` if no port is set.
    pub coap: Option<CoapConfig>,
    topics: RulesOfKind,
}

/// The settings of a channel rule of the kind `topic`.
#[derive(Debug, Clone, Copy)]
pub struct TopicConfig {
    /// How many messages are kept for a user who is not connected.
    pub offline_messages: usize,
}

impl TopicConfig {
    const DEFAULT: Self = Self { offline_messages: 100 };

    /// The built-in rules have the defaults.
    pub fn of(rule: &ChannelRule) -> Self {
        rule.settings.get().copied().unwrap_or(Self::DEFAULT)
    }
}

/// `[mqtt]`: the settings of MQTT, and the limits of the broker that all devices share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MqttConfig {
    /// `when_slow`: whether a slow subscriber loses messages at once.
    pub overruns_slow_clients: bool,
    /// Whether `/mqtt` on the HTTP port accepts MQTT over WebSocket.
    pub websocket: bool,
    /// Whether the proxies of `limits.trusted_proxies` name their clients with the PROXY protocol.
    pub proxy_protocol: bool,
    /// Sessions, with and without a connection.
    pub sessions: usize,
    /// How long a session is kept without a connection, whatever its client asks for.
    pub session_expiry_max: Duration,
    /// Messages that wait for one client.
    pub session_messages: usize,
    /// The memory of the messages that wait for one client.
    pub session_bytes: usize,
    /// Messages that wait for all clients.
    pub queued_messages: usize,
    /// The memory of the messages that wait for all clients.
    pub queued_bytes: usize,
    /// The memory of the messages that wait for nodes that cannot be reached.
    pub missed_bytes: usize,
    /// Retained messages.
    pub retained: usize,
    /// The memory of the retained messages.
    pub retained_bytes: usize,
    /// Subscriptions of one client.
    pub filters: usize,
    /// The length of a packet.
    pub packet_bytes: usize,
    /// The longest keep-alive. Clients that ask for a longer one, or for none, get this.
    pub keep_alive_max: Duration,
}

/// `[coap]`, with the limits of `[mqtt]` that also apply to CoAP.
#[derive(Debug, Clone)]
pub struct CoapConfig {
    pub settings: Settings,
    pub dtls: DtlsLimits,
}

impl ExtensionSettings for DeviceSettings {
    const SECTIONS: &'static [&'static str] = &["mqtt", "coap"];
    const DEFAULT_TEXT: &'static str = include_str!("../default.toml");

    fn read(root: &Section<'_>, core: &Config, running: Option<&Config>) -> Self {
        let mqtt = root.fixed_section("mqtt", mqtt);
        let coap = root.fixed_section("coap", |s| coap(s, &core.listen, &mqtt));
        if core.listen.coaps.is_some() {
            key_lengths::check(root, core);
        }

        let topics = RulesOfKind::read(root, "topic", topic);
        match running {
            Some(running) => Self { topics, ..running.extension::<Self>().clone() },
            None => Self { mqtt, coap, topics },
        }
    }

    fn apply_to(&self, core: &mut Config) {
        self.topics.attach_to(&mut core.channels);
    }
}

fn topic(s: &Section<'_>) -> TopicConfig {
    TopicConfig { offline_messages: s.between("offline_messages", TopicConfig::DEFAULT.offline_messages, 0, 1_000_000) }
}

fn mqtt(s: &Section<'_>) -> MqttConfig {
    let count = |key, default| s.between(key, default, 1, 1_000_000_000);
    let bytes = |key, default, max| s.between(key, Size(default), Size(1 << 10), Size(max)).0;
    MqttConfig {
        overruns_slow_clients: s.choice("when_slow", false, &[("wait", false), ("drop", true)]),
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

/// The section is checked even if no port is set, but the result is then `None`.
fn coap(s: &Section<'_>, listen: &ListenConfig, mqtt: &MqttConfig) -> Option<CoapConfig> {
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

    listen.coap.or(listen.coaps)?;
    Some(CoapConfig { settings, dtls })
}
