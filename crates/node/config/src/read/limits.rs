//! `[limits]` and `[listen.tls]`.

use std::{path::PathBuf, time::Duration};

use http::HeaderName;
use tickwire_channels::WorkersConfig;
use tickwire_rooms::RoomBounds;

use super::{DAY, HOUR, Section, millis, secs};
use crate::{
    certificates::{Identity, check_authority},
    layers::{Item, TreeNode},
    network::Network,
    sections::{LimitsConfig, TlsFiles},
    values::{Setting, Size},
};

/// The limits that [`LimitsConfig`] does not have.
pub(super) struct MemoryLimits {
    pub(super) rooms: RoomBounds,
    /// `None` for `auto`.
    pub(super) process_bytes: Option<u64>,
}

pub(super) fn limits(s: &Section<'_>) -> (LimitsConfig, MemoryLimits) {
    let limits = client_limits(s);
    let memory = s.until_restart(|s| MemoryLimits {
        rooms: room_bounds(s, limits.outbox_bytes),
        process_bytes: s.auto("memory", Size(16 << 20), Size(1 << 44)).map(|size| size.0 as u64),
    });
    (limits, memory)
}

fn client_limits(s: &Section<'_>) -> LimitsConfig {
    let rate_max = 10_000_000;
    let outbox_bytes = Size(WorkersConfig::default().outbox_bytes_max);
    LimitsConfig {
        connections: s.auto("connections", 1, 10_000_000),
        connections_per_address: s.optional_limit("connections_per_address", 1, 10_000_000),
        connections_per_user: s.optional_limit("connections_per_user", 1, 10_000_000),
        accepts_per_second: s.between("accepts_per_second", 10_000, 1, rate_max),
        accepts_per_second_per_address: s.optional_limit("accepts_per_second_per_address", 1, rate_max),
        joins_per_second: s.until_restart(|s| s.between("joins_per_second", 50_000, 1, rate_max)),
        joins_per_second_per_address: s.optional_limit("joins_per_second_per_address", 1, rate_max),
        joins_per_second_per_user: s.optional_limit("joins_per_second_per_user", 1, rate_max),
        messages_per_second: s.between("messages_per_second", 10_000, 1, rate_max),
        outbox_bytes: s.until_restart(|s| s.between("outbox_bytes", outbox_bytes, Size(16 << 10), Size(1 << 30))).0,
        body_bytes: s.between("body_bytes", Size(8 << 20), Size(1 << 10), Size(1 << 30)).0,
        header_timeout: s.until_restart(|s| s.between("header_timeout", secs(10), millis(100), HOUR)),
        keep_alive_timeout: s.until_restart(|s| s.between("keep_alive_timeout", secs(620), millis(100), DAY)),
        max_connection_age: s.optional_limit("max_connection_age", secs(1), Duration::from_secs(30 * 24 * 3600)),
        trusted_proxies: s.value("trusted_proxies", Vec::<Network>::new()),
        client_address_header: s.value_by(
            "client_address_header",
            HeaderName::from_static("x-forwarded-for"),
            read_header,
            |header| header.as_str().to_owned().to_toml(),
        ),
    }
}

fn room_bounds(s: &Section<'_>, outbox_bytes: usize) -> RoomBounds {
    /// Nodes send a history to each other in one message, which can have 64 MiB.
    const HISTORY_BYTES_MAX: usize = 32 << 20;
    /// A store can have histories of this size whatever the outbox, and a lower default would delete their messages.
    const DEFAULT_BYTES_MIN: usize = 256 << 10;
    let default = RoomBounds::default();
    let rooms_max = s.between("rooms", default.rooms_max, 1, 10_000_000);
    let half_outbox = Size((outbox_bytes / 2).clamp(DEFAULT_BYTES_MIN, HISTORY_BYTES_MAX));
    let history = s.between("room_history_bytes", half_outbox, Size(1 << 10), Size(HISTORY_BYTES_MAX));
    if history.0 > outbox_bytes.max(DEFAULT_BYTES_MIN) && s.is_valid("outbox_bytes") {
        let outbox = s.key("outbox_bytes");
        let message = format!(
            "{} is more than {outbox}, which must hold a history for a joining client; raise that too",
            history.to_toml()
        );
        s.problem("room_history_bytes", message);
    }
    let bytes_max = s.between("rooms_bytes", Size(default.bytes_max), Size(1 << 10), Size(1 << 40)).0;
    RoomBounds { rooms_max, bytes_max, room_bytes_max: history.0, ..default }
}

impl Setting for Network {
    fn read(node: &TreeNode) -> Result<Self, String> {
        match &node.item {
            Item::Text(text) | Item::Raw(text) => text.trim().parse(),
            _ => Err("is not a network, for example \"10.0.0.0/8\"".to_owned()),
        }
    }

    fn to_toml(&self) -> String {
        self.to_string().to_toml()
    }
}

/// Reads the name of a header that contains a list of addresses.
fn read_header(node: &TreeNode) -> Result<HeaderName, String> {
    let text = String::read(node)?.to_ascii_lowercase();
    if text == "forwarded" {
        return Err("is not supported, because it is not a plain list of addresses; configure the proxy to send \"x-forwarded-for\"".to_owned());
    }
    HeaderName::try_from(text).map_err(|_| "is not a valid header name, for example \"x-forwarded-for\"".to_owned())
}

/// Reads the files too, so that `config check` finds all errors that would keep the server from starting.
pub(super) fn tls(s: &Section<'_>) -> Option<TlsFiles> {
    let (cert, key) = (s.option::<PathBuf>("cert"), s.option::<PathBuf>("key"));
    let missing = match (&cert, &key) {
        (Some(_), None) if s.is_valid("key") => Some(("cert", "key")),
        (None, Some(_)) if s.is_valid("cert") => Some(("key", "cert")),
        _ => None,
    };
    if let Some((has, needs)) = missing {
        s.problem(has, format!("needs {}; set both keys, or neither", s.key(needs)));
    }
    let client_ca = s.option::<PathBuf>("client_ca");
    let files = TlsFiles { cert: cert?, key: key?, client_ca };
    let authority = files.client_ca.as_deref().map_or(Ok(()), |file| check_authority("client_ca", file));
    for error in [Identity::read(&files).map(drop), authority].into_iter().filter_map(Result::err) {
        s.problem(error.setting(), error.to_string());
    }
    Some(files)
}
