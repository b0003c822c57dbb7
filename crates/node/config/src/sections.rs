//! The types of the fields of `Config`. Durations and sizes are plain values without a unit in the name: [`Duration`] and bytes. `default.toml` explains each
//! key to users.

use std::{net::SocketAddr, num::NonZeroU32, sync::Arc, time::Duration};

use http::HeaderName;
pub use tickwire_auth::{
    Access, AnonymousPermissions, ApiKeyConfig, AuthConfig, JwtConfig, PemConfig, PublishMode, Scope, Secret,
};
use tickwire_bars::BarAges;
use tickwire_calendar::{Calendar, MarketHours};
use tickwire_channels::{Pattern, handshake::Origins};
use tickwire_cluster::{DiscoveryConfig, MeshTls, balance::BalanceRule};
use tickwire_market::Symbol;
use tickwire_presence::OnLimit;
use tickwire_store::{RedisConfig, StoreConfig};

use super::{custom_listeners::ListenerAddress, network::Network};
pub use crate::certificates::TlsFiles;

/// `[node]`: the name and zone of this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeConfig {
    /// The name, unique in the cluster.
    pub id: String,
    /// The failure domain. Empty if there is none.
    pub zone: String,
}

/// `[listen]`: the addresses that the node listens on. With port 0, the system chooses a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenConfig {
    /// Sockets, HTTP API and web page.
    pub http: SocketAddr,
    /// The public gRPC API.
    pub grpc: SocketAddr,
    /// Health, metrics and administration.
    pub admin: SocketAddr,
    /// Connections between nodes. Not used on a single node.
    pub mesh: SocketAddr,
    /// MQTT. `None`: the port is closed.
    pub mqtt: Option<SocketAddr>,
    /// MQTT with TLS. `None`: the port is closed.
    pub mqtts: Option<SocketAddr>,
    /// CoAP over UDP and TCP. `None`: the port is closed.
    pub coap: Option<SocketAddr>,
    /// CoAP over DTLS and TLS. `None`: the port is closed.
    pub coaps: Option<SocketAddr>,
    /// `listen.app`, and then `listen.app_tls`.
    pub custom: Vec<ListenerAddress>,
    /// TLS on the public ports.
    pub tls: Option<TlsFiles>,
}

/// `[cluster]`: how the node finds and trusts its peers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterConfig {
    /// Nodes with different cluster names never connect to each other.
    pub name: String,
    /// How peers are found. `None` on a single node.
    pub discovery: Option<DiscoveryConfig>,
    /// The address that peers connect to. `None` means `listen.mesh`.
    pub advertise: Option<SocketAddr>,
    /// The secret that all nodes share, at least 32 bytes.
    pub secret: Option<Secret>,
    /// The previous secret. It is accepted while the secret is being changed.
    pub secret_previous: Option<Secret>,
    /// Mutual TLS between the nodes.
    pub tls: Option<MeshTls>,
    /// How often the node looks for new peers.
    pub poll_interval: Duration,
    /// How long a starting node waits for its peers.
    pub join_timeout: Duration,
    /// The expected number of nodes.
    pub expect: Option<u32>,
    /// Whether the node is unready while there are fewer nodes than `expect`.
    pub require: bool,
}

/// `[limits]`: limits for single clients and for all clients together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LimitsConfig {
    /// Connections on the public ports. `None` depends on the limit of open files, see [`LimitsConfig::connections_for`].
    pub connections: Option<usize>,
    /// Connections and long-polling sessions per client address. `None` means no limit, as for all limits below.
    pub connections_per_address: Option<u32>,
    /// Sockets per user.
    pub connections_per_user: Option<u32>,
    /// New connections per second.
    pub accepts_per_second: u32,
    /// New connections per second and client address.
    pub accepts_per_second_per_address: Option<u32>,
    /// Joins per second on all sockets.
    pub joins_per_second: u32,
    /// Joins per second and client address.
    pub joins_per_second_per_address: Option<u32>,
    /// Joins per second and user.
    pub joins_per_second_per_user: Option<u32>,
    /// Messages per second from one socket.
    pub messages_per_second: u32,
    /// Unsent bytes per socket.
    pub outbox_bytes: usize,
    /// Size of a request body.
    pub body_bytes: usize,
    /// How long a client may take to send the headers of a request, and to complete the TLS handshake.
    pub header_timeout: Duration,
    /// How long a connection may wait for its next request.
    pub keep_alive_timeout: Duration,
    /// Maximum age of a connection. `None` means no limit.
    pub max_connection_age: Option<Duration>,
    /// Proxies whose header names the address of the client.
    pub trusted_proxies: Vec<Network>,
    /// The header that contains the address of the client.
    pub client_address_header: HeaderName,
}

impl LimitsConfig {
    /// File descriptors that are not connections: listeners, pollers, logs, feeds and their files.
    const RESERVED_FILES: u64 = 256;

    /// The limit of connections for a process that may open `open_files` files.
    pub fn connections_for(&self, open_files: u64) -> usize {
        let room = usize::try_from(open_files.saturating_sub(Self::RESERVED_FILES).max(16)).unwrap_or(usize::MAX);
        self.connections.unwrap_or(room).min(room)
    }
}

/// `[drain]`: how the node shuts down.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DrainConfig {
    /// How long the node accepts connections after it has become unready, so that load balancers notice.
    pub delay: Duration,
    /// The time over which the closing of sockets is spread.
    pub spread: Duration,
    /// When the node exits in any case.
    pub deadline: Duration,
}

/// `[[socket]]`: one endpoint for Phoenix Channels clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SocketMount {
    /// The base path: `/socket` serves `/socket/websocket`.
    pub path: String,
    /// Whether clients can connect with a WebSocket.
    pub websocket: bool,
    /// The path at which clients of `y-websocket` connect, followed by the name of a document.
    pub y_websocket: Option<String>,
    /// The path at which clients of `@hocuspocus/provider` connect.
    pub hocuspocus: Option<String>,
    /// Whether clients can connect with long polling.
    pub longpoll: bool,
    /// How long a poll waits for a message.
    pub longpoll_window: Duration,
    /// Maximum age of a long-polling session, even if it is in use.
    pub longpoll_token_max_age: Duration,
    /// A socket that sends nothing for this long is closed.
    pub idle_timeout: Duration,
    /// Size of one frame.
    pub max_frame: usize,
    /// Size of a message that consists of several frames.
    pub max_message: usize,
    /// Joined topics per socket.
    pub max_channels: usize,
    /// Which pages may connect. Clients that send no `Origin` header are always accepted.
    pub origins: Origins,
    /// Whether permessage-deflate is used with clients that offer it.
    pub compress: bool,
    /// Whether the token can be sent as a subprotocol, like the `authToken` of Phoenix 1.8, or in a header of a long poll.
    pub auth_token: bool,
    /// Subprotocols of the application. The first one in this list that a client offers is selected.
    pub subprotocols: Vec<String>,
}

/// `[demo]`: the demo endpoint for conformance tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DemoConfig {
    /// Whether its channels and controls exist.
    pub enabled: bool,
}

/// `[[channel]]`: the channel for all topics that match a pattern. The first rule that matches a topic applies.
#[derive(Clone, Debug)]
pub struct ChannelRule {
    /// `ticker:*`, or a single topic.
    pub pattern: Pattern,
    /// The kind of channel.
    pub kind: ChannelKind,
    /// Who may join.
    pub join: Access,
    /// Who may send. Used for rooms only.
    pub write: Access,
    /// Whether clients see who else is on the topic.
    pub presence: bool,
    /// The further keys of a kind that an extension serves.
    pub settings: crate::RuleSettings,
}

/// A kind of channel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChannelKind {
    /// The quotes of the symbol after the colon of the topic.
    Ticker,
    /// Whether anyone is on the topics after the colon of the topic.
    Occupancy,
    /// A plain channel, in which clients can send.
    Room {
        /// Events that are sent to everyone else in the room.
        broadcast: Vec<String>,
        /// Events whose payload is returned in the reply.
        echo: Vec<String>,
        /// Number of recent messages that a client gets when it joins.
        history: usize,
        /// A room without clients forgets its history when the newest message has this age.
        history_keep: Duration,
    },
    /// Records by key that clients and servers change.
    State,
    /// Documents of Yjs.
    Doc,
    /// Messages of any form, shared with MQTT clients.
    Topic,
}

/// The keys of `[market]` that control how updates are sent to sockets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeliveryConfig {
    /// A worker that is further behind than this sends only the newest update of each topic.
    pub conflate_after: Duration,
    /// How long a join may take.
    pub join_deadline: Duration,
}

/// `[store]`: where the node keeps the last values of symbols.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreSettings {
    /// The store. `None`: the node forgets everything when it stops.
    pub place: Option<StoreConfig>,
    /// A server in front of the store.
    pub cache: Option<RedisConfig>,
    /// How long the store keeps a symbol without quotes.
    pub keep: Duration,
    /// The size above which the store takes no further bars and messages of rooms. `u64::MAX` without a limit.
    pub bytes_max: u64,
    /// How long a starting node waits for the store before it becomes ready without it.
    pub load_timeout: Duration,
}

/// `[bars]`: open, high, low and close of the mid price.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BarsSettings {
    /// How long the store keeps the bars of each interval.
    pub ages: BarAges,
    /// The trading hours of the symbols. `None`: all of them are always traded.
    pub calendar: Option<Arc<Calendar>>,
}

impl BarsSettings {
    /// The trading hours of a symbol. `None`: it is always traded.
    pub fn hours(&self, symbol: &Symbol) -> Option<Arc<MarketHours>> {
        self.calendar.as_ref()?.hours(symbol).cloned()
    }
}

/// `[runtime]`: threads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuntimeConfig {
    /// The number of workers, which own the sockets. `None` means one per core.
    pub workers: Option<usize>,
    /// The number of threads that compute bars.
    pub compute_threads: usize,
    /// Whether each worker is bound to one core.
    pub pin: bool,
}

/// `[log]`: what is logged, and in which format.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogConfig {
    /// `error`, `warn`, `info`, `debug`, `trace`, or a filter such as `info,tickwire_market=debug`.
    pub level: String,
    /// The format of log lines.
    pub format: LogFormat,
}

/// `[otel]`: traces of single quotes.
#[derive(Clone, Debug, PartialEq)]
pub struct OtelConfig {
    /// Where the traces are sent over OTLP. `None`: nothing is traced.
    pub endpoint: Option<String>,
    /// The share of the requests with quotes that are traced.
    pub sample: f64,
    /// The most traces that begin in a second.
    pub traces_per_second: NonZeroU32,
}

/// The format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// Text on a terminal, JSON otherwise.
    Auto,
    /// Plain text.
    Text,
    /// One JSON object per line.
    Json,
}

/// `[sessions]`.
#[derive(Debug, Clone)]
pub struct SessionsConfig {
    /// Applies to tokens that state no limit themselves.
    pub limit: Option<NonZeroU32>,
    pub on_limit: OnLimit,
    /// Whether a session is a login, or else a connection.
    pub counts_logins: bool,
    pub connections_per_login: NonZeroU32,
    pub record_requests: bool,
    /// Whether `sessions.path` is set, so that the node records each session.
    pub has_records: bool,
}

/// `[balance]`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct BalanceConfig {
    pub rule: BalanceRule,
    /// The time between two rounds.
    pub interval: Duration,
}
