//! Limits on connections and joins: for the whole node ([`ConnectionLimiter`]), by address and by user ([`Admission`]).
//!
//! The address of a direct connection is checked when the connection is accepted, before it costs anything. The
//! connection of a proxy from `limits.trusted_proxies` carries requests of many clients, so there each request is
//! checked.

mod address;
mod connections;
mod permits;
mod table;

use std::{
    hash::Hash,
    net::{IpAddr, SocketAddr},
    num::NonZeroU32,
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use arc_swap::ArcSwap;
use http::{HeaderMap, HeaderValue, StatusCode};
use tickwire_channels::SocketInfo;
use tickwire_config::LimitsConfig;
use tickwire_runtime::{metrics, telemetry::Throttle};
use tickwire_timing::RateLimit;

#[cfg(feature = "testing")]
pub use self::address::forwarded_for;
pub use self::connections::{Connection, ConnectionLimiter, ConnectionPermit, SocketPermit};
use self::{
    address::{AddressKey, ForwardedFor, TrustedProxies},
    permits::{Permit, PermitCounts},
    table::RateTable,
};

/// Limits by address and by user.
#[derive(Debug)]
pub struct Admission {
    rules: ArcSwap<Rules>,
    addresses: Arc<PermitCounts<AddressKey>>,
    users: Arc<PermitCounts<Box<str>>>,
    accepts: LazyTable,
    joins_by_address: LazyTable,
    joins_by_user: LazyTable,
    refusals: LazyTable,
    malformed: Throttle,
}

/// A table that takes no memory while its limit is off.
type LazyTable = OnceLock<RateTable>;

#[derive(Debug)]
struct Rules {
    connections_per_address: Option<u32>,
    connections_per_user: Option<u32>,
    accepts_per_address: Option<RateLimit>,
    joins_per_address: Option<RateLimit>,
    joins_per_user: Option<RateLimit>,
    proxies: TrustedProxies,
}

/// Counts a connection for its address until it is dropped.
#[derive(Debug)]
#[must_use = "dropping it returns the permit"]
pub struct AddressPermit(#[expect(dead_code, reason = "held for its drop")] Permit<AddressKey>);

/// Counts a socket for its user until it is dropped.
#[derive(Debug)]
#[must_use = "dropping it returns the permit"]
pub struct UserPermit(#[expect(dead_code, reason = "held for its drop")] Permit<Box<str>>);

/// A client is refused because of a limit, and may try again later.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LimitExceeded {
    limit: Limit,
    retry_after: Duration,
    /// Whether the client is an `EventSource`, which needs another response.
    pub for_event_source: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Limit {
    Connections,
    Sessions,
    ConnectionsPerAddress,
    ConnectionsPerUser,
    AcceptsPerAddress,
}

/// How limits by address apply to a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Via {
    /// The connection comes from the client itself and was counted when it was accepted.
    Direct,
    /// The connection comes from a trusted proxy, which names the client.
    Proxy,
    /// A trusted proxy sends its own request, such as a health check. It is never refused because of its clients.
    ProxyItself,
}

impl Admission {
    pub fn new(limits: &LimitsConfig) -> Self {
        Self {
            rules: ArcSwap::from_pointee(Rules::new(limits)),
            addresses: Arc::new(PermitCounts::new()),
            users: Arc::new(PermitCounts::new()),
            accepts: OnceLock::new(),
            joins_by_address: OnceLock::new(),
            joins_by_user: OnceLock::new(),
            refusals: OnceLock::new(),
            malformed: Throttle::new(Duration::from_secs(10)),
        }
    }

    /// Changes the limits. Open connections stay open. Connections from before a limit was set are not counted.
    pub fn set(&self, limits: &LimitsConfig) {
        self.rules.store(Arc::new(Rules::new(limits)));
    }

    /// Whether a connection comes from the client itself, not from a trusted proxy.
    pub fn is_direct(&self, peer: IpAddr) -> bool {
        !self.rules.load().proxies.contains(peer)
    }

    /// Counts a new connection of an address.
    ///
    /// # Errors
    /// If the address has too many connections or opens them too fast.
    pub fn connect(&self, address: IpAddr, now: Instant) -> Result<Option<AddressPermit>, LimitExceeded> {
        self.pace(address, now)?;
        self.permit(address.into(), &self.rules.load())
    }

    /// Counts a new connection in the rate of an address.
    ///
    /// # Errors
    /// If the address opens connections too fast.
    pub fn pace(&self, address: IpAddr, now: Instant) -> Result<(), LimitExceeded> {
        let Some(rate) = self.rules.load().accepts_per_address else { return Ok(()) };
        take(&self.accepts, AddressKey::from(address), rate, now)
            .map_err(|retry_after| LimitExceeded { retry_after, ..LimitExceeded::now(Limit::AcceptsPerAddress) })
    }

    /// Counts a connection of an address without checking its rate.
    fn permit(&self, key: AddressKey, rules: &Rules) -> Result<Option<AddressPermit>, LimitExceeded> {
        let Some(max) = rules.connections_per_address else { return Ok(None) };
        let permit = self.addresses.take(key, max);
        permit.map(|permit| Some(AddressPermit(permit))).ok_or_else(|| LimitExceeded::now(Limit::ConnectionsPerAddress))
    }

    /// Counts a request of a client behind a proxy as one of its connections, until the request ends.
    ///
    /// # Errors
    /// If the open requests and sockets of the address reach its limit of connections.
    pub fn request(&self, address: IpAddr) -> Result<Option<AddressPermit>, LimitExceeded> {
        self.permit(address.into(), &self.rules.load())
    }

    /// The address of the client that sent a request, and how its connection is limited.
    pub fn client(&self, peer: SocketAddr, headers: &HeaderMap) -> (SocketAddr, Via) {
        match self.rules.load().proxies.client(peer, headers) {
            ForwardedFor::Direct => (peer, Via::Direct),
            ForwardedFor::Client(client) => (client, Via::Proxy),
            ForwardedFor::Unnamed => (peer, Via::ProxyItself),
            // The limits still apply. Otherwise a client could escape them by sending a malformed header through its
            // proxy.
            ForwardedFor::Malformed => {
                metrics::refused("client_address");
                if let Some(held_back) = self.malformed.pass(Instant::now()) {
                    tracing::warn!(%peer, held_back, "trusted proxy sent a client address header that does not end in an address; its clients share the limits of the proxy's address; check limits.client_address_header");
                }
                (peer, Via::Proxy)
            }
        }
    }

    /// Counts a new socket of a user.
    ///
    /// # Errors
    /// If the user has too many sockets.
    pub fn user(&self, user: &str) -> Result<Option<UserPermit>, LimitExceeded> {
        let Some(max) = self.rules.load().connections_per_user else { return Ok(None) };
        let permit = self.users.take(user.into(), max);
        permit.map(|permit| Some(UserPermit(permit))).ok_or_else(|| LimitExceeded::now(Limit::ConnectionsPerUser))
    }

    /// Counts a refusal of a client that will connect again. Returns how long to delay it, if the client is refused
    /// more often than `rate`.
    pub fn refusal_delay(&self, client: impl Hash, rate: RateLimit, now: Instant) -> Option<Duration> {
        take(&self.refusals, client, rate, now).err()
    }

    /// Counts a join of a socket in the rates of its address and its user.
    ///
    /// # Errors
    /// If the address or the user joins too fast. The error is the label of the limit.
    pub fn join(&self, socket: &SocketInfo, now: Instant) -> Result<(), &'static str> {
        let rules = self.rules.load();
        if let Some(rate) = rules.joins_per_address {
            take(&self.joins_by_address, AddressKey::from(socket.peer.ip()), rate, now).map_err(|_| "address_rate")?;
        }
        if let (Some(rate), Some(user)) = (rules.joins_per_user, &socket.user) {
            take(&self.joins_by_user, user.as_str(), rate, now).map_err(|_| "user_rate")?;
        }
        Ok(())
    }
}

fn take(table: &LazyTable, party: impl Hash, rate: RateLimit, now: Instant) -> Result<(), Duration> {
    table.get_or_init(|| RateTable::new(now)).take(party, rate, now)
}

impl Rules {
    fn new(limits: &LimitsConfig) -> Self {
        let rate = |rate: Option<u32>| rate.and_then(NonZeroU32::new).map(RateLimit::per_second);
        Self {
            connections_per_address: limits.connections_per_address,
            connections_per_user: limits.connections_per_user,
            accepts_per_address: rate(limits.accepts_per_second_per_address),
            joins_per_address: rate(limits.joins_per_second_per_address),
            joins_per_user: rate(limits.joins_per_second_per_user),
            proxies: TrustedProxies::new(limits.trusted_proxies.clone(), limits.client_address_header.clone()),
        }
    }
}

impl LimitExceeded {
    /// A limit that may allow more at any moment.
    pub fn now(limit: Limit) -> Self {
        Self { limit, retry_after: Duration::from_secs(1), for_event_source: false }
    }

    /// The stable code of `docs/codes.md`.
    pub fn code(&self) -> &'static str {
        match self.limit {
            Limit::Connections => "too_many_connections",
            Limit::Sessions => "too_many_sessions",
            Limit::ConnectionsPerAddress => "connections_per_address",
            Limit::ConnectionsPerUser => "connections_per_user",
            Limit::AcceptsPerAddress => "accepts_per_address",
        }
    }

    /// The label `reason` of the metric.
    fn label(&self) -> &'static str {
        match self.limit {
            Limit::Connections => "connections",
            _ => self.code(),
        }
    }

    /// 503 if another node may accept the client, 429 if the client has to wait.
    pub fn status(&self) -> StatusCode {
        match self.limit {
            Limit::Connections | Limit::Sessions => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::TOO_MANY_REQUESTS,
        }
    }

    /// The value of `Retry-After`, in whole seconds.
    pub fn retry_after(&self) -> HeaderValue {
        HeaderValue::from(self.retry_seconds())
    }

    /// After how many whole seconds the client may try again.
    pub fn retry_seconds(&self) -> u64 {
        self.retry_after.as_millis().div_ceil(1000).clamp(1, 60) as u64
    }

    /// The setting that is the limit.
    pub fn key(&self) -> &'static str {
        match self.limit {
            Limit::Connections | Limit::Sessions => "limits.connections",
            Limit::ConnectionsPerAddress => "limits.connections_per_address",
            Limit::ConnectionsPerUser => "limits.connections_per_user",
            Limit::AcceptsPerAddress => "limits.accepts_per_second_per_address",
        }
    }

    /// The title of the problem, for HTTP clients.
    pub fn title(&self) -> &'static str {
        match self.limit {
            Limit::AcceptsPerAddress => "Too many connections at once",
            _ => "Too many connections",
        }
    }

    /// The explanation for the client.
    pub fn detail(&self) -> &'static str {
        match self.limit {
            Limit::Connections => {
                "The node has as many connections as limits.connections allows. Try again later or at another node."
            }
            Limit::Sessions => {
                "The node has the maximum number of long-polling sessions, half of limits.connections. Try again later or at another node."
            }
            Limit::ConnectionsPerAddress => {
                "Your address has as many connections as limits.connections_per_address allows. Close some, or share one: a socket carries many channels."
            }
            Limit::ConnectionsPerUser => {
                "This user has as many sockets as limits.connections_per_user allows. Close some, or share one: a socket carries many channels."
            }
            Limit::AcceptsPerAddress => {
                "Your address opens connections faster than limits.accepts_per_second_per_address allows. Wait a moment, and keep connections open."
            }
        }
    }

    /// Counts the refusal, and logs it at most once a second for each limit.
    pub fn report(&self, peer: SocketAddr) {
        static LOGGED: [Throttle; 5] = [const { Throttle::new(Duration::from_secs(1)) }; 5];
        metrics::refused(self.label());
        if let Some(held_back) = LOGGED[self.limit as usize].pass(Instant::now()) {
            tracing::warn!(code = self.code(), %peer, held_back, "refused: {}", self.detail());
        }
    }
}

#[cfg(test)]
mod tests;
