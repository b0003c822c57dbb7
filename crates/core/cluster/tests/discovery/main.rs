//! Discovery with a real DNS server and a fake Kubernetes API.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod api;
mod coredns;
mod dns;
mod kubernetes;
mod seeds;

use std::{net::SocketAddr, time::Duration};

use tickwire_cluster::{
    DiscoveryConfig, DiscoveryReport,
    discovery::{Discovery, Upstream},
};
use tokio::{
    task::JoinHandle,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

/// The longest time to wait for an expected event.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Discovery with a short interval between lookups.
struct RunningDiscovery {
    discovery: Discovery,
    task: JoinHandle<()>,
}

impl Drop for RunningDiscovery {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl RunningDiscovery {
    #[expect(clippy::disallowed_methods, reason = "the task ends with the test")]
    fn start(upstream: Upstream, config: DiscoveryConfig) -> Self {
        let own = "10.0.0.1:4100".parse().unwrap();
        let discovery = Discovery::with_upstream(upstream, config, own, Duration::from_millis(50));
        let task = tokio::spawn(discovery.clone().run(CancellationToken::new()));
        Self { discovery, task }
    }

    /// Waits until the candidates are exactly these addresses, in this order.
    async fn wait_for_candidates(&self, addresses: &[&str]) {
        let addresses: Vec<SocketAddr> = addresses.iter().map(|address| address.parse().unwrap()).collect();
        let mut candidates = self.discovery.candidates();
        let offered = timeout(TIMEOUT, candidates.wait_for(|offered| **offered == *addresses)).await;
        assert!(offered.is_ok(), "{:?}", self.discovery.report());
    }

    /// Waits until the report meets a condition.
    async fn wait_for_report(&self, is: impl Fn(&DiscoveryReport) -> bool) -> DiscoveryReport {
        let reported = timeout(TIMEOUT, async {
            loop {
                let report = self.discovery.report();
                if is(&report) {
                    return report;
                }
                sleep(Duration::from_millis(10)).await;
            }
        });
        reported.await.unwrap_or_else(|_| panic!("{:?}", self.discovery.report()))
    }

    /// Waits until a lookup fails, and returns the error.
    async fn wait_for_error(&self) -> String {
        self.wait_for_report(|report| report.error.is_some()).await.error.unwrap()
    }

    /// Waits until a lookup succeeds.
    async fn wait_for_success(&self) {
        self.wait_for_report(|report| report.error.is_none()).await;
    }
}
