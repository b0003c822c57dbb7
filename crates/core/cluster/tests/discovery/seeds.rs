//! Discovery by configured addresses.

use super::*;

fn seeds(seeds: &[&str]) -> DiscoveryConfig {
    DiscoveryConfig::Static { seeds: seeds.iter().map(|seed| (*seed).to_owned()).collect() }
}

#[tokio::test]
async fn seeds_can_be_addresses_or_hosts() {
    let discovery = RunningDiscovery::start(
        Upstream::default(),
        seeds(&["10.0.0.1:4100", "10.0.0.2", "[fd00::1]:5000", "localhost:4200"]),
    );
    let report = discovery.wait_for_report(|report| report.found.len() >= 4).await;
    assert_eq!(report.kind, "static");
    let offered = discovery.discovery.candidates().borrow().clone();
    for address in ["10.0.0.2:4100", "[fd00::1]:5000", "127.0.0.1:4200"] {
        assert!(offered.contains(&address.parse().unwrap()), "{offered:?}");
    }
    assert!(!offered.contains(&"10.0.0.1:4100".parse().unwrap()), "the own address is not a candidate");
}

#[tokio::test]
async fn invalid_seed_does_not_affect_the_others() {
    let discovery = RunningDiscovery::start(Upstream::default(), seeds(&["10.0.0.2:4100", "host:port"]));
    discovery.wait_for_candidates(&["10.0.0.2:4100"]).await;
    assert_eq!(discovery.wait_for_error().await, "host:port is not a valid host:port");
}
