//! Finds addresses at which other nodes may be.
//!
//! Discovery only adds addresses. A result that is empty or incomplete does not mean that a node is gone: DNS servers return parts of long
//! lists, and Kubernetes removes a pod from its service while the pod still drains. Links and gossip detect nodes that are gone.

mod dns;
#[cfg(not(without_kubernetes))]
mod endpoints;
#[cfg_attr(without_kubernetes, path = "without_kubernetes.rs")]
mod kubernetes;
pub mod metrics;
mod resolv_conf;
mod resolver;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tickwire_timing::Backoff;
use tokio::{sync::watch, time::sleep};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use self::{dns::DnsSource, kubernetes::Kubernetes, resolver::Dns};
use crate::{DiscoveryConfig, DiscoveryReport};

/// The pause between lookups until another node is found. Otherwise a node that starts a moment before its peers would wait for a whole
/// interval.
const LONELY_INTERVAL: Duration = Duration::from_millis(1_500);
/// Pauses after errors of a source that is watched.
const BACKOFF: Backoff = Backoff { first: Duration::from_millis(250), cap: Duration::from_secs(30) };
/// How long an address is kept that no lookup returns any more. Kubernetes leaves one address for each replaced pod.
const RETENTION: Duration = Duration::from_secs(60 * 60);
/// The most addresses that are kept. The one that was not returned for longest is removed first.
const ADDRESSES_MAX: usize = 1024;

/// Looks for other nodes while it [runs](Self::run). Clones are cheap and share their state.
#[derive(Debug, Clone)]
pub struct Discovery(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    config: DiscoveryConfig,
    own: SocketAddr,
    poll_interval: Duration,
    upstream: Upstream,
    state: Mutex<State>,
    candidates: watch::Sender<Arc<[SocketAddr]>>,
    /// A receiver that has not seen any value. Its clones also see a first result that came before they were created.
    initial_candidates: watch::Receiver<Arc<[SocketAddr]>>,
}

/// The servers that discovery asks. By default, these are the DNS servers of the system and the Kubernetes cluster of the pod.
#[derive(Debug, Clone, Default)]
pub struct Upstream {
    /// DNS servers that replace those of the system.
    pub name_servers: Vec<SocketAddr>,
    /// The URL of a Kubernetes API server that needs no credentials.
    pub kubernetes: Option<String>,
}

#[derive(Debug, Default)]
struct State {
    found: SeenAddresses,
    /// The addresses of the last result that was not empty, without those of nodes that shut down.
    named: Vec<SocketAddr>,
    /// Addresses that turned out to be further ones of this node.
    own: BTreeSet<SocketAddr>,
    /// Whether any lookup has ended, even with an error.
    has_answered: bool,
    last_answer: Option<Instant>,
    error: Option<String>,
}

/// The known addresses, and when each was last returned. Pure.
#[derive(Debug, Default)]
struct SeenAddresses(BTreeMap<SocketAddr, Instant>);

impl SeenAddresses {
    /// Adds the addresses of a result. Old addresses are only removed if the result is not empty.
    fn add(&mut self, addresses: &[SocketAddr], now: Instant) {
        self.0.extend(addresses.iter().map(|address| (*address, now)));
        if !addresses.is_empty() {
            self.0.retain(|_, named| now.duration_since(*named) < RETENTION);
        }
        while self.0.len() > ADDRESSES_MAX {
            let oldest = self.0.iter().min_by_key(|(_, named)| **named).map(|(address, _)| *address);
            oldest.and_then(|address| self.0.remove(&address));
        }
    }

    fn addresses(&self) -> Vec<SocketAddr> {
        self.0.keys().copied().collect()
    }
}

/// A source of addresses.
trait Source: Send {
    /// Waits for the next result. A source that watches returns the first result at once, and further ones when something changes.
    fn lookup(&mut self) -> BoxFuture<'_, Answer>;

    /// Whether [`lookup`](Self::lookup) itself waits for changes.
    fn is_watch(&self) -> bool {
        false
    }
}

/// The result of a lookup. It can have addresses and an error, if only a part has failed.
#[derive(Debug, Default)]
struct Answer {
    addresses: Vec<SocketAddr>,
    /// Those of `addresses` whose nodes are shutting down. They are still dialled, but nobody misses them.
    terminating: BTreeSet<SocketAddr>,
    error: Option<LookupError>,
}

/// Why a lookup has failed.
#[derive(Debug, thiserror::Error)]
enum LookupError {
    /// The name does not exist in DNS.
    #[error("{0}: no such records in DNS")]
    Absent(String),
    /// The DNS servers did not answer, or reported an error.
    #[error("{0}: {1}")]
    Dns(String, hickory_resolver::net::NetError),
    /// The configured address is invalid.
    #[error("{0} is not a valid host:port")]
    Address(String),
    /// The Kubernetes API failed.
    #[error(transparent)]
    Kubernetes(#[from] kubernetes::KubernetesError),
}

impl From<LookupError> for Answer {
    fn from(error: LookupError) -> Self {
        Self { error: Some(error), ..Self::default() }
    }
}

impl Discovery {
    /// `own` is the address where other nodes reach this node. It is not a candidate. Its port is used for peers that are found without a
    /// port.
    #[must_use]
    pub fn new(config: DiscoveryConfig, own: SocketAddr, poll_interval: Duration) -> Self {
        Self::with_upstream(Upstream::default(), config, own, poll_interval)
    }

    /// Like [`new`](Self::new), with other servers than those of the system.
    #[must_use]
    pub fn with_upstream(
        upstream: Upstream,
        config: DiscoveryConfig,
        own: SocketAddr,
        poll_interval: Duration,
    ) -> Self {
        let (candidates, initial_candidates) = watch::channel(Arc::default());
        let state = Mutex::default();
        Self(Arc::new(Inner { config, own, poll_interval, upstream, state, candidates, initial_candidates }))
    }

    /// The known addresses of other nodes. The first change comes with the first result, even if that is empty or an error.
    #[must_use]
    pub fn candidates(&self) -> watch::Receiver<Arc<[SocketAddr]>> {
        self.0.initial_candidates.clone()
    }

    /// Whether the last result that was not empty contains this address.
    pub(crate) fn lists(&self, address: SocketAddr) -> bool {
        self.0.state.lock().named.contains(&address)
    }

    /// The addresses of the last result that was not empty.
    pub(crate) fn listed(&self) -> Vec<SocketAddr> {
        self.0.state.lock().named.clone()
    }

    /// Whether an address has led to this node the last time.
    pub(crate) fn is_own(&self, address: SocketAddr) -> bool {
        self.0.state.lock().own.contains(&address)
    }

    /// Another node has answered at an address.
    pub(crate) fn remove_own(&self, address: SocketAddr) {
        self.0.state.lock().own.remove(&address);
    }

    /// Remembers that an address belongs to this node. A machine or a pod can have several, for example one for each IP family.
    pub(crate) fn add_own(&self, address: SocketAddr) {
        self.0.state.lock().own.insert(address);
    }

    /// The state of discovery, for operators.
    #[must_use]
    pub fn report(&self) -> DiscoveryReport {
        let state = self.0.state.lock();
        DiscoveryReport {
            kind: match self.0.config {
                DiscoveryConfig::Static { .. } => "static",
                DiscoveryConfig::Dns { .. } => "dns",
                DiscoveryConfig::DnsSrv { .. } => "dns_srv",
                DiscoveryConfig::Kubernetes { .. } => "kubernetes",
            },
            found: state.found.addresses(),
            named: state.named.clone(),
            own: std::iter::once(self.0.own).chain(state.own.iter().copied()).collect(),
            last_answer: state.last_answer.map(|at| at.elapsed()),
            error: state.error.clone(),
        }
    }

    /// Looks for nodes at once and then repeatedly, until cancelled.
    pub async fn run(self, cancel: CancellationToken) {
        let mut source = self.0.source();
        let mut failures = 0;
        let lookups = async {
            loop {
                let answer = source.lookup().await;
                failures = if answer.error.is_some() { failures + 1 } else { 0 };
                self.0.apply(answer);
                let pause = if source.is_watch() { backoff(failures) } else { self.0.pause() };
                // Random pauses spread the lookups of nodes that were started together.
                sleep(pause.mul_f64(0.8 + 0.4 * fastrand::f64())).await;
            }
        };
        cancel.run_until_cancelled(lookups).await;
    }
}

/// The pause after this many failures in a row.
fn backoff(failures: u32) -> Duration {
    failures.checked_sub(1).map_or(Duration::ZERO, |failures| BACKOFF.delay_at(failures, 1.0))
}

impl Inner {
    fn source(&self) -> Box<dyn Source> {
        let (dns, port) = (Dns::new(self.upstream.name_servers.clone()), self.own.port());
        match self.config.clone() {
            DiscoveryConfig::Static { seeds } => Box::new(DnsSource::hosts(dns, seeds, port)),
            DiscoveryConfig::Dns { name } => Box::new(DnsSource::hosts(dns, vec![name], port)),
            DiscoveryConfig::DnsSrv { name } => Box::new(DnsSource::service(dns, name, port)),
            DiscoveryConfig::Kubernetes { namespace, service } => {
                Box::new(Kubernetes::new(self.upstream.kubernetes.clone(), namespace, service, port, dns))
            }
        }
    }

    fn pause(&self) -> Duration {
        if self.candidates.borrow().is_empty() { self.poll_interval.min(LONELY_INTERVAL) } else { self.poll_interval }
    }

    fn apply(&self, answer: Answer) {
        let now = Instant::now();
        let mut state = self.state.lock();
        state.found.add(&answer.addresses, now);
        let found = state.found.addresses();
        if !answer.addresses.is_empty() {
            let staying = answer.addresses.iter().filter(|address| !answer.terminating.contains(address));
            state.named = staying.copied().collect();
        }
        if answer.error.is_none() || !answer.addresses.is_empty() {
            state.last_answer = Some(now);
            metrics::answered(found.len());
        }
        let error = answer.error.map(|error| error.to_string());
        match (&error, &state.error) {
            (Some(error), None) => {
                warn!(%error, known = found.len(), "discovery failed, at least in part; known addresses are kept")
            }
            (Some(error), Some(_)) => debug!(%error, "discovery still fails"),
            (None, Some(_)) => info!(known = found.len(), "discovery works again"),
            (None, None) => {}
        }
        if error.is_some() {
            metrics::failed();
        }
        let first = !std::mem::replace(&mut state.has_answered, true);
        state.error = error;
        drop(state);
        self.publish(found, first);
    }

    fn publish(&self, found: Vec<SocketAddr>, first: bool) {
        let others: Arc<[_]> = found.into_iter().filter(|address| *address != self.own).collect();
        self.candidates.send_if_modified(|candidates| {
            let changed = **candidates != *others;
            *candidates = others;
            changed || first
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The last node of a cluster that was scaled down must not report that it is alone: the other addresses are remembered, but no longer
    /// listed.
    #[test]
    fn removed_nodes_stay_known_but_are_not_listed() {
        let [a, b] = [1, 2].map(|host| SocketAddr::from(([10, 0, 0, host], 4100)));
        let discovery = Discovery::new(DiscoveryConfig::Dns { name: "peers".into() }, a, Duration::from_secs(10));
        for addresses in [vec![a, b], vec![a], Vec::new()] {
            discovery.0.apply(Answer { addresses, ..Answer::default() });
        }
        let report = discovery.report();
        assert_eq!((report.found, report.named), (vec![a, b], vec![a]));
        assert_eq!([a, b].map(|address| discovery.lists(address)), [true, false]);
    }

    /// A static list has its only result at once, perhaps before the mesh subscribes.
    #[test]
    fn first_result_is_not_lost_before_the_subscription() {
        let [a, b] = [1, 2].map(|host| SocketAddr::from(([10, 0, 0, host], 4100)));
        let config = DiscoveryConfig::Static { seeds: vec![a.to_string()] };
        let discovery = Discovery::new(config, b, Duration::from_secs(10));
        discovery.0.publish(vec![a, b], true);
        let mut candidates = discovery.candidates();
        assert!(candidates.has_changed().unwrap());
        assert_eq!(**candidates.borrow_and_update(), [a]);
    }

    #[test]
    fn addresses_expire_only_with_results_that_are_not_empty() {
        let (mut found, start) = (SeenAddresses::default(), Instant::now());
        let [a, b] = [1, 2].map(|host| SocketAddr::from(([10, 0, 0, host], 4100)));
        found.add(&[a, b], start);
        found.add(&[a], start + RETENTION / 2);
        found.add(&[], start + RETENTION * 9);
        assert_eq!(found.addresses(), [a, b]);
        found.add(&[a], start + RETENTION);
        assert_eq!(found.addresses(), [a]);
        let many: Vec<_> = (0..2_000_u16).map(|port| SocketAddr::from(([10, 0, 0, 3], port))).collect();
        found.add(&many, start + RETENTION * 2);
        assert_eq!(found.addresses().len(), ADDRESSES_MAX);
    }

    #[test]
    fn pauses_grow_with_failures() {
        let pauses = [0, 1, 2, 3, 50].map(|failures| backoff(failures).as_millis());
        assert_eq!(pauses, [0, 500, 1_000, 2_000, 30_000]);
    }
}
