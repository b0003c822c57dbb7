//! Limits on the connections of a node: how many are open, and how fast new ones are served.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use http::HeaderMap;
use parking_lot::Mutex;
use tickwire_config::LimitsConfig;
use tokio::sync::Semaphore;

use super::{AddressPermit, Admission, Limit, LimitExceeded, UserPermit, Via};
use crate::event_source;

/// Limits the connections of all public ports together. A reload can change the limits.
#[derive(Debug)]
pub struct ConnectionLimiter {
    open: Arc<AtomicUsize>,
    open_max: AtomicUsize,
    accepts_per_second: AtomicU32,
    /// When the next connection is due at the full rate.
    next_accept: Mutex<Instant>,
    /// Bounds how many refused connections get an answer at the same time. The others are just closed.
    pub refusals: Arc<Semaphore>,
    /// Event streams and gRPC subscriptions. They have their own count, because one connection can carry many of them.
    streams: Arc<AtomicUsize>,
    /// Long-polling sessions. They have their own count, because one connection can open any number of them. Their
    /// maximum is half of `open_max`, and they do not use up connections, so that sessions cannot keep other clients
    /// out.
    sessions: Arc<AtomicUsize>,
    /// The maximum age of a connection in milliseconds. 0 means any age.
    age_max: AtomicU64,
    /// Limits by address and by user.
    pub admission: Admission,
}

/// Counts one connection, stream or session until it is dropped.
#[derive(Debug)]
pub struct ConnectionPermit(Arc<AtomicUsize>);

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The connection of a request, as handlers see it.
#[derive(Debug, Clone)]
pub struct Connection {
    /// The address of the client. Behind a trusted proxy this is the address that the proxy names.
    pub peer: SocketAddr,
    /// How limits by address apply.
    pub via: Via,
    /// Counts the connection. An upgraded socket keeps it.
    pub permit: Option<Arc<ConnectionPermit>>,
    /// Counts the connection for its address.
    pub address: Option<Arc<AddressPermit>>,
}

impl Connection {
    /// The address of the client of a request.
    pub fn address_in(extensions: &http::Extensions) -> Option<std::net::IpAddr> {
        extensions.get::<Self>().map(|connection| connection.peer.ip())
    }
}

/// All permits of a socket. They are returned when the socket is dropped.
#[derive(Debug, Default)]
#[must_use = "dropping it returns the permits"]
pub struct SocketPermit {
    _connection: Option<Arc<ConnectionPermit>>,
    _address: Option<Arc<AddressPermit>>,
    _user: Option<UserPermit>,
}

impl ConnectionLimiter {
    pub fn new(open_max: usize, limits: &LimitsConfig) -> Self {
        Self {
            open: Arc::default(),
            open_max: AtomicUsize::new(open_max),
            accepts_per_second: AtomicU32::new(limits.accepts_per_second),
            next_accept: Mutex::new(Instant::now()),
            refusals: Arc::new(Semaphore::new(64)),
            streams: Arc::default(),
            sessions: Arc::default(),
            age_max: AtomicU64::new(age_max(limits)),
            admission: Admission::new(limits),
        }
    }

    /// Changes the limits. Open connections stay open.
    pub fn set(&self, open_max: usize, limits: &LimitsConfig) {
        self.open_max.store(open_max, Ordering::Relaxed);
        self.accepts_per_second.store(limits.accepts_per_second, Ordering::Relaxed);
        self.age_max.store(age_max(limits), Ordering::Relaxed);
        self.admission.set(limits);
    }

    pub fn open_max(&self) -> usize {
        self.open_max.load(Ordering::Relaxed)
    }

    pub fn open(&self) -> usize {
        self.open.load(Ordering::Relaxed)
    }

    /// When a connection that begins now reaches its maximum age. The time is random between half of
    /// `limits.max_connection_age` and all of it, so that clients that connected together, as after a restart, do not
    /// reconnect together.
    pub fn retires_at(&self) -> Option<Instant> {
        let age_max = self.age_max.load(Ordering::Relaxed);
        (age_max > 0).then(|| Instant::now() + Duration::from_millis(fastrand::u64(age_max / 2..=age_max)))
    }

    /// Counts an event stream or gRPC subscription. `None` if there are too many.
    pub fn admit_stream(&self) -> Option<ConnectionPermit> {
        take(&self.streams, self.open_max())
    }

    /// Counts a connection that was just accepted.
    ///
    /// # Errors
    /// If the node or the address has too many connections, or the address opens them too fast.
    pub fn admit_connection(&self, peer: SocketAddr, now: Instant) -> Result<Connection, LimitExceeded> {
        let connection = self.admit_address(peer, now)?;
        let permit = take(&self.open, self.open_max()).ok_or_else(|| LimitExceeded::now(Limit::Connections))?;
        Ok(Connection { permit: Some(Arc::new(permit)), ..connection })
    }

    /// Counts a connection for its address, unless that is a trusted proxy.
    fn admit_address(&self, peer: SocketAddr, now: Instant) -> Result<Connection, LimitExceeded> {
        let direct = self.admission.is_direct(peer.ip());
        let address = if direct { self.admission.connect(peer.ip(), now)? } else { None };
        let via = if direct { Via::Direct } else { Via::ProxyItself };
        Ok(Connection { peer, via, permit: None, address: address.map(Arc::new) })
    }

    /// The connection as the handlers of a request see it. A request over the connection of a trusted proxy belongs to
    /// the client that the proxy names, and counts as one connection of that client's address.
    ///
    /// # Errors
    /// If the address has too many connections.
    pub fn admit_request(
        &self,
        connection: &Connection,
        headers: &HeaderMap,
    ) -> Result<Connection, (SocketAddr, LimitExceeded)> {
        if connection.via == Via::Direct {
            return Ok(connection.clone());
        }
        let (peer, via) = self.admission.client(connection.peer, headers);
        let address = match via {
            Via::Proxy => self.admission.request(peer.ip()).map_err(|exceeded| {
                let for_event_source = event_source::is_client(headers);
                (peer, LimitExceeded { for_event_source, ..exceeded })
            })?,
            Via::Direct | Via::ProxyItself => None,
        };
        Ok(Connection { peer, via, permit: connection.permit.clone(), address: address.map(Arc::new) })
    }

    /// The connection of an HTTP client that a trusted proxy has passed on with the PROXY protocol. It counts as if the
    /// client had connected itself, so its headers name another client only if it is a trusted proxy too.
    ///
    /// # Errors
    /// If the address has too many connections, or opens them too fast.
    pub fn admit_passed_on(&self, connection: &Connection, client: SocketAddr) -> Result<Connection, LimitExceeded> {
        Ok(Connection { permit: connection.permit.clone(), ..self.admit_address(client, Instant::now())? })
    }

    /// The connection of an MQTT client that a trusted proxy has named with the PROXY protocol.
    ///
    /// # Errors
    /// If the address has too many connections.
    pub fn admit_proxied(&self, connection: &Connection, client: SocketAddr) -> Result<Connection, LimitExceeded> {
        let address = self.admission.request(client.ip())?;
        let permit = connection.permit.clone();
        Ok(Connection { peer: client, via: Via::Proxy, permit, address: address.map(Arc::new) })
    }

    /// Counts a socket that keeps the connection of its upgrade.
    ///
    /// # Errors
    /// If the address opens connections too fast, or the user has too many sockets.
    pub fn admit_socket(&self, connection: &Connection, user: Option<&str>) -> Result<SocketPermit, LimitExceeded> {
        let address = match connection.via {
            // A proxy opens a connection of its own for each socket, so each socket counts as an accepted connection.
            Via::Proxy => {
                self.admission.pace(connection.peer.ip(), Instant::now())?;
                connection.address.clone()
            }
            Via::Direct | Via::ProxyItself => connection.address.clone(),
        };
        self.permit(connection.permit.clone(), address, user)
    }

    /// Counts a long-polling session, which outlives the connections of its polls.
    ///
    /// # Errors
    /// If the node, the address or the user has too many, or the address opens them too fast.
    pub fn admit_session(&self, connection: &Connection, user: Option<&str>) -> Result<SocketPermit, LimitExceeded> {
        let address = match connection.via {
            Via::Direct | Via::Proxy => self.admission.connect(connection.peer.ip(), Instant::now())?,
            Via::ProxyItself => None,
        };
        let session = take(&self.sessions, (self.open_max() / 2).max(1));
        let session = session.ok_or_else(|| LimitExceeded::now(Limit::Sessions))?;
        self.permit(Some(Arc::new(session)), address.map(Arc::new), user)
    }

    fn permit(
        &self,
        connection: Option<Arc<ConnectionPermit>>,
        address: Option<Arc<AddressPermit>>,
        user: Option<&str>,
    ) -> Result<SocketPermit, LimitExceeded> {
        let user = user.map(|user| self.admission.user(user)).transpose()?.flatten();
        Ok(SocketPermit { _connection: connection, _address: address, _user: user })
    }

    /// Counts one connection and returns how long to wait before the next one is served, so that
    /// `limits.accepts_per_second` holds. A tenth of a second's worth is served without a pause. The other connections
    /// wait in the kernel's queue, which costs almost nothing.
    ///
    /// This is not a [`RateLimit`](tickwire_timing::RateLimit), because connections are delayed and never refused: each
    /// one counts, even when the rate is used up.
    pub fn pace(&self, now: Instant) -> Duration {
        const BURST: Duration = Duration::from_millis(100);
        let interval = Duration::from_secs(1) / self.accepts_per_second.load(Ordering::Relaxed).max(1);
        let mut next = self.next_accept.lock();
        let due = (*next).max(now.checked_sub(BURST).unwrap_or(now)) + interval;
        *next = due;
        due.saturating_duration_since(now)
    }
}

fn take(count: &Arc<AtomicUsize>, max: usize) -> Option<ConnectionPermit> {
    let one_more = |taken| (taken < max).then_some(taken + 1);
    let taken = count.try_update(Ordering::Relaxed, Ordering::Relaxed, one_more);
    taken.is_ok().then(|| ConnectionPermit(Arc::clone(count)))
}

fn age_max(limits: &LimitsConfig) -> u64 {
    limits.max_connection_age.map_or(0, |age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;
    use tickwire_config::Config;

    use super::*;

    fn limiter(open_max: usize, change: impl FnOnce(&mut LimitsConfig)) -> ConnectionLimiter {
        let mut limits = Config::default().limits;
        change(&mut limits);
        ConnectionLimiter::new(open_max, &limits)
    }

    fn connect(limiter: &ConnectionLimiter, peer: &str) -> Result<Connection, LimitExceeded> {
        limiter.admit_connection(peer.parse().unwrap(), Instant::now())
    }

    #[test]
    fn connections_are_limited_and_closed_ones_make_room() {
        let limiter = limiter(2, |_| {});
        let (first, second) =
            (connect(&limiter, "203.0.113.1:1").unwrap(), connect(&limiter, "203.0.113.1:2").unwrap());
        assert_eq!(connect(&limiter, "203.0.113.1:3").unwrap_err().code(), "too_many_connections");
        drop(first);
        let third = connect(&limiter, "203.0.113.1:3").unwrap();
        assert_eq!((limiter.open(), limiter.open_max()), (2, 2));
        drop((second, third));
        assert_eq!(limiter.open(), 0);
    }

    #[test]
    fn connections_beyond_the_burst_are_delayed() {
        let limiter = limiter(1_000, |limits| limits.accepts_per_second = 100);
        let now = Instant::now() + Duration::from_secs(10);
        let waits: Vec<_> = (0..30).map(|_| limiter.pace(now)).collect();
        assert!(waits[..10].iter().all(Duration::is_zero), "a tenth of a second's worth is served at once");
        assert_eq!(waits[29], Duration::from_millis(200));
    }

    /// A refused connection returns the permit of its address.
    #[test]
    fn connection_refused_by_full_node_does_not_count_for_its_address() {
        let limiter = limiter(1, |limits| limits.connections_per_address = Some(1));
        let one = connect(&limiter, "203.0.113.1:1").unwrap();
        assert_eq!(connect(&limiter, "203.0.113.2:1").unwrap_err().code(), "too_many_connections");
        drop(one);
        assert!(connect(&limiter, "203.0.113.2:1").is_ok());
    }

    #[test]
    fn clients_behind_one_proxy_are_limited_separately() {
        let limiter = limiter(100, |limits| {
            limits.connections_per_address = Some(1);
            limits.trusted_proxies = vec!["10.0.0.0/8".parse().unwrap()];
        });
        let request = |peer: &str, client: &'static str| {
            let mut headers = HeaderMap::new();
            headers.insert("x-forwarded-for", HeaderValue::from_static(client));
            let connection = connect(&limiter, peer).unwrap();
            limiter.admit_request(&connection, &headers).map_err(|(_, exceeded)| exceeded.code())
        };
        let one = request("10.0.0.1:1", "203.0.113.1").unwrap();
        assert_eq!(one.peer.to_string(), "203.0.113.1:0");
        assert_eq!(request("10.0.0.1:2", "203.0.113.1").unwrap_err(), "connections_per_address");
        let other = request("10.0.0.1:3", "203.0.113.2").unwrap();
        // The socket keeps the permit of its upgrade after the request has ended.
        let socket = limiter.admit_socket(&one, None).unwrap();
        drop(one);
        assert!(request("10.0.0.1:4", "203.0.113.1").is_err());
        drop(socket);
        assert!(request("10.0.0.1:5", "203.0.113.1").is_ok());
        drop(other);
    }

    #[test]
    fn sessions_do_not_use_up_connections() {
        let limiter = limiter(4, |_| {});
        let connection = connect(&limiter, "203.0.113.1:1").unwrap();
        let open = || limiter.admit_session(&connection, None);
        let sessions = (open().unwrap(), open().unwrap());
        assert_eq!(open().unwrap_err().code(), "too_many_sessions");
        let others: Vec<_> = (2..5).map(|port| connect(&limiter, &format!("203.0.113.1:{port}")).unwrap()).collect();
        assert!(connect(&limiter, "203.0.113.1:9").is_err());
        drop(sessions);
        assert!(open().is_ok());
        drop(others);
    }

    #[test]
    fn sockets_and_sessions_of_a_user_are_counted_together() {
        let limiter = limiter(100, |limits| limits.connections_per_user = Some(2));
        let connection = connect(&limiter, "203.0.113.1:1").unwrap();
        let socket = limiter.admit_socket(&connection, Some("alice")).unwrap();
        let session = limiter.admit_session(&connection, Some("alice")).unwrap();
        assert_eq!(limiter.admit_socket(&connection, Some("alice")).unwrap_err().code(), "connections_per_user");
        assert!(limiter.admit_socket(&connection, None).is_ok());
        drop((socket, session, connection));
        assert_eq!(limiter.open(), 0);
    }
}
