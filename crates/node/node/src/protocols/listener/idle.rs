//! Makes room for new connections by closing idle ones. Load balancers keep idle connections for up to an hour, and
//! these must not keep clients out.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv6Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tickwire_access::admission::{Connection, ConnectionLimiter, Limit, LimitExceeded};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::Instant,
};

use super::timeouts::ConnectionTimeouts;

/// A connection without a request for this long is idle. Clients that send one request after the other are not
/// disconnected.
const IDLE_MIN: Duration = Duration::from_secs(1);

/// While there are idle connections, one connection slot out of this many is kept free.
const SLOTS_PER_FREE_SLOT: usize = 64;

/// The time between two searches through all connections of a port. Within it, the connections that were asked to close
/// disappear.
const SEARCH_PAUSE: Duration = Duration::from_millis(50);

/// The most connections that may wait for a slot at the same time. Each has a file descriptor beyond the limit of
/// connections.
const WAITING_MAX: usize = 64;

/// The HTTP connections of a port.
#[derive(Debug)]
pub(super) struct HttpConnections {
    state: Mutex<State>,
    waiting: Arc<Semaphore>,
}

#[derive(Debug, Default)]
struct State {
    /// By network, so that those of one client are found quickly.
    connections: BTreeMap<(IpAddr, u64), ConnectionTimeouts>,
    next_number: u64,
    /// The time of the last search through all connections, and whether it found idle ones.
    searched: Option<(Instant, bool)>,
}

/// Keeps a connection in the list until dropped.
#[derive(Debug)]
pub(super) struct Listed {
    connections: Arc<HttpConnections>,
    key: (IpAddr, u64),
}

impl Drop for Listed {
    fn drop(&mut self) {
        self.connections.state.lock().connections.remove(&self.key);
    }
}

impl Default for HttpConnections {
    fn default() -> Self {
        Self { state: Mutex::default(), waiting: Arc::new(Semaphore::new(WAITING_MAX)) }
    }
}

impl HttpConnections {
    /// Lists a connection that serves requests.
    pub(super) fn add(self: &Arc<Self>, peer: SocketAddr, timeouts: &ConnectionTimeouts) -> Listed {
        let mut state = self.state.lock();
        let key = (network_of(peer.ip()), state.next_number);
        state.next_number += 1;
        state.connections.insert(key, timeouts.clone());
        Listed { connections: Arc::clone(self), key }
    }

    /// Closes idle connections if few slots are left. Call it after each new connection.
    pub(super) fn keep_free_slots(&self, limiter: &ConnectionLimiter, now: Instant) {
        let free_min = (limiter.open_max() / SLOTS_PER_FREE_SLOT).max(1);
        if limiter.open() + free_min > limiter.open_max() {
            self.close_idle(free_min, now);
        }
    }

    /// Closes an idle connection to make room for a refused one. The refused one may wait for the slot as long as it
    /// holds the permit. `None` if there is no idle connection, or the reason is another limit.
    pub(super) fn replace_idle(
        &self,
        peer: SocketAddr,
        exceeded: LimitExceeded,
        now: Instant,
    ) -> Option<OwnedSemaphorePermit> {
        let permit = Arc::clone(&self.waiting).try_acquire_owned().ok()?;
        self.close_one(peer, exceeded, now).then_some(permit)
    }

    fn close_one(&self, peer: SocketAddr, exceeded: LimitExceeded, now: Instant) -> bool {
        if exceeded == LimitExceeded::now(Limit::Connections) {
            return self.close_idle(1, now);
        }
        if exceeded == LimitExceeded::now(Limit::ConnectionsPerAddress) {
            let network = network_of(peer.ip());
            let state = self.state.lock();
            let own = state.connections.range((network, 0)..=(network, u64::MAX));
            return close_longest_idle(own.map(|(_, timeouts)| timeouts), 1, now);
        }
        false
    }

    fn close_idle(&self, count: usize, now: Instant) -> bool {
        let mut state = self.state.lock();
        if let Some((at, found)) = state.searched
            && now.saturating_duration_since(at) < SEARCH_PAUSE
        {
            return found;
        }
        let found = close_longest_idle(state.connections.values(), count, now);
        state.searched = Some((now, found));
        found
    }

    /// Waits for the slot of an idle connection that was asked to close.
    ///
    /// # Errors
    /// If no slot becomes free in time.
    pub(super) async fn wait_for_slot(
        &self,
        limiter: &ConnectionLimiter,
        peer: SocketAddr,
    ) -> Result<Connection, LimitExceeded> {
        const FIRST_PAUSE: Duration = Duration::from_millis(2);
        const ATTEMPTS: u32 = 9;
        let mut pause = FIRST_PAUSE;
        let mut attempts = 1;
        loop {
            tokio::time::sleep(pause).await;
            let now = Instant::now();
            match limiter.admit_connection(peer, now.into_std()) {
                // Another connection may have taken the slot.
                Err(exceeded) if attempts < ATTEMPTS && self.close_one(peer, exceeded, now) => {}
                admitted => return admitted,
            }
            pause *= 2;
            attempts += 1;
        }
    }
}

/// Asks the connections that have been idle for longest to close. Returns whether there was one.
fn close_longest_idle<'a>(
    connections: impl Iterator<Item = &'a ConnectionTimeouts>,
    count: usize,
    now: Instant,
) -> bool {
    let idle_since = |timeouts: &'a ConnectionTimeouts| Some((timeouts.idle_since()?, timeouts));
    let mut idle: Vec<_> = connections.filter_map(idle_since).filter(|(since, _)| *since + IDLE_MIN <= now).collect();
    if count < idle.len() {
        idle.select_nth_unstable_by_key(count, |(since, _)| *since);
        idle.truncate(count);
    }
    idle.iter().for_each(|(_, timeouts)| timeouts.ask_to_close());
    !idle.is_empty()
}

/// The addresses that count as one client: an IPv4 address, or a /64 network.
fn network_of(ip: IpAddr) -> IpAddr {
    match ip.to_canonical() {
        IpAddr::V6(ip) => Ipv6Addr::from(u128::from(ip) >> 64 << 64).into(),
        ip @ IpAddr::V4(_) => ip,
    }
}

#[cfg(test)]
mod tests {
    use tickwire_config::Config;

    use super::*;

    fn limiter(open_max: usize, per_address: Option<u32>) -> ConnectionLimiter {
        let mut limits = Config::default().limits;
        limits.connections_per_address = per_address;
        ConnectionLimiter::new(open_max, &limits)
    }

    /// A connection that has served a request at this time.
    fn idle(since: Instant) -> ConnectionTimeouts {
        let timeouts = ConnectionTimeouts::new(since);
        drop(timeouts.begin_request(false));
        timeouts
    }

    fn peer(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn longest_idle_connections_are_closed_when_slots_run_short() {
        let (limiter, connections) = (limiter(3, None), Arc::new(HttpConnections::default()));
        let mut open = Vec::new();
        for port in 1..=3 {
            let connection = limiter.admit_connection(peer(&format!("203.0.113.1:{port}")), std::time::Instant::now());
            let timeouts = idle(Instant::now());
            open.push((connection.unwrap(), connections.add(peer("203.0.113.1:1"), &timeouts), timeouts));
            tokio::time::advance(Duration::from_secs(5)).await;
        }
        let busy = open[0].2.begin_request(false);
        connections.keep_free_slots(&limiter, Instant::now());
        assert_eq!(open.iter().map(|(.., timeouts)| timeouts.must_close()).collect::<Vec<_>>(), [false, true, false]);
        drop((open.remove(1), busy));
        connections.keep_free_slots(&limiter, Instant::now() + SEARCH_PAUSE);
        assert!(open.iter().all(|(.., timeouts)| !timeouts.must_close()), "one place is free");
    }

    #[tokio::test(start_paused = true)]
    async fn client_at_its_limit_replaces_its_own_idle_connection() {
        let (limiter, connections) = (limiter(100, Some(1)), Arc::new(HttpConnections::default()));
        let admit = |peer| limiter.admit_connection(peer, std::time::Instant::now());
        let [first, other] = ["[2001:db8::1]:1", "[2001:db8:0:1::1]:1"].map(peer);
        let (first_permit, other_permit) = (admit(first).unwrap(), admit(other).unwrap());
        let (first_timeouts, other_timeouts) = (idle(Instant::now()), idle(Instant::now()));
        let listed = [connections.add(first, &first_timeouts), connections.add(other, &other_timeouts)];
        // The same /64 network.
        let second = peer("[2001:db8::2]:1");
        let exceeded = admit(second).unwrap_err();
        assert!(connections.replace_idle(second, exceeded, Instant::now()).is_none(), "the connection is in use");
        tokio::time::advance(IDLE_MIN).await;
        assert!(connections.replace_idle(second, exceeded, Instant::now()).is_some());
        assert_eq!([&first_timeouts, &other_timeouts].map(|timeouts| timeouts.must_close()), [true, false]);
        let closing = async {
            first_timeouts.close_asked().await;
            drop(first_permit);
        };
        let (admitted, ()) = tokio::join!(connections.wait_for_slot(&limiter, second), closing);
        assert!(admitted.is_ok());
        drop((listed, other_permit));
    }
}
