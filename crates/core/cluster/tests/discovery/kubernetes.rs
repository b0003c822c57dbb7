//! Discovery by the EndpointSlices of a service.

use serde_json::{Value, json};

use super::{api::Api, *};

fn config() -> DiscoveryConfig {
    DiscoveryConfig::Kubernetes { namespace: Some("ns".to_owned()), service: "tickwire".to_owned() }
}

fn ready(address: &str) -> Value {
    json!([{"addresses": [address], "conditions": {"ready": true, "serving": true, "terminating": false}}])
}

#[tokio::test]
async fn pods_are_found_before_they_are_ready_and_watched_for_changes() {
    let api = Api::start().await;
    let starting = json!({"addresses": ["10.0.0.2"], "conditions": {"ready": false}});
    let ending =
        json!({"addresses": ["10.0.0.3"], "conditions": {"ready": false, "serving": true, "terminating": true}});
    api.apply("one", json!([starting, ending]), Some(("mesh", 5000)));
    api.apply("two", ready("10.0.0.4"), Some(("http", 80)));
    let discovery = RunningDiscovery::start(api.upstream(), config());
    discovery.wait_for_candidates(&["10.0.0.2:5000", "10.0.0.3:5000", "10.0.0.4:4100"]).await;

    api.apply("three", ready("10.0.0.5"), None);
    let all = ["10.0.0.2:5000", "10.0.0.3:5000", "10.0.0.4:4100", "10.0.0.5:4100"];
    discovery.wait_for_candidates(&all).await;
    api.bookmark();
    api.delete("one");
    api.apply("two", json!([]), Some(("http", 80)));
    api.apply("three", ready("10.0.0.6"), None);
    let all = ["10.0.0.2:5000", "10.0.0.3:5000", "10.0.0.4:4100", "10.0.0.5:4100", "10.0.0.6:4100"];
    discovery.wait_for_candidates(&all).await;

    let requests = api.requests();
    assert_eq!(requests.len(), 2, "one list and one watch: {requests:?}");
    for request in requests {
        assert!(request.starts_with("/apis/discovery.k8s.io/v1/namespaces/ns/endpointslices?"), "{request}");
        assert!(request.contains("labelSelector=kubernetes.io%2Fservice-name%3Dtickwire"), "{request}");
    }
}

/// Each IP family has a slice of its own, and each change arrives alone.
#[tokio::test]
async fn all_slices_of_the_service_are_judged_together() {
    let api = Api::start().await;
    api.apply("four", ready("10.0.0.2"), None);
    api.apply("six", ready("fd00::2"), None);
    let discovery = RunningDiscovery::start(api.upstream(), config());
    let named = async |expected: &[&str]| {
        let expected: Vec<SocketAddr> = expected.iter().map(|address| address.parse().unwrap()).collect();
        discovery.wait_for_report(|report| report.named == expected).await
    };
    named(&["10.0.0.2:4100", "[fd00::2]:4100"]).await;
    api.apply("six", ready("fd00::3"), None);
    named(&["10.0.0.2:4100", "[fd00::3]:4100"]).await;
    let ending = json!([{"addresses": ["10.0.0.2"], "conditions": {"ready": true, "terminating": true}}]);
    api.apply("four", ending, None);
    named(&["[fd00::3]:4100"]).await;
    api.apply("five", ready("10.0.0.5"), None);
    api.delete("six");
    let report = named(&["10.0.0.5:4100"]).await;
    assert_eq!(report.found.len(), 4, "all addresses are still dialled: {report:?}");
}

#[tokio::test]
async fn endpoints_can_be_host_names() {
    let api = Api::start().await;
    api.apply("one", ready("localhost"), Some(("mesh", 5000)));
    let discovery = RunningDiscovery::start(api.upstream(), config());
    discovery.wait_for_report(|report| report.named.contains(&"127.0.0.1:5000".parse().unwrap())).await;
}

/// Changes between the end of a watch and the next list must not be lost.
#[tokio::test]
async fn changes_between_two_watches_are_found() {
    let api = Api::start().await;
    api.apply("one", ready("10.0.0.2"), None);
    let discovery = RunningDiscovery::start(api.upstream(), config());
    discovery.wait_for_candidates(&["10.0.0.2:4100"]).await;
    let mut all = vec!["10.0.0.2:4100"];
    for (properly, address, candidate) in [(true, "10.0.0.3", "10.0.0.3:4100"), (false, "10.0.0.4", "10.0.0.4:4100")] {
        api.end_watches(properly);
        api.apply("one", ready(address), None);
        api.compact(properly);
        all.push(candidate);
        discovery.wait_for_candidates(&all).await;
    }
    discovery.wait_for_success().await;
}

#[tokio::test]
async fn api_errors_are_retried_and_remove_no_address() {
    let api = Api::start().await;
    api.fail(Some(403));
    let discovery = RunningDiscovery::start(api.upstream(), config());
    let error = discovery.wait_for_error().await;
    assert!(error.contains("must allow `list` and `watch` on `endpointslices`"), "{error}");
    api.apply("one", ready("10.0.0.2"), None);
    api.fail(None);
    discovery.wait_for_candidates(&["10.0.0.2:4100"]).await;
    discovery.wait_for_success().await;

    api.fail(Some(500));
    api.end_watches(false);
    let error = discovery.wait_for_error().await;
    discovery
        .wait_for_report(|report| report.error.as_ref().is_some_and(|error| error.contains("internal failure")))
        .await;
    assert!(api.requests().len() < 20, "{error}");
    discovery.wait_for_candidates(&["10.0.0.2:4100"]).await;
}
