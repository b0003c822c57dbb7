//! Nodes that must not be linked.

use super::{counts::Counts, *};
use crate::{StartError, metrics::REFUSED};

/// Checks that two nodes are not linked, and that both count the reason.
async fn assert_rejected(a: ClusterConfig, b: ClusterConfig, reason: &str) {
    let (counts, _guard) = Counts::begin();
    let a = start(a).await;
    let seeds = vec![a.cluster.address().to_string()];
    let b = start(ClusterConfig { discovery: DiscoveryConfig::Static { seeds }, ..b }).await;
    counts.wait_for(REFUSED, reason, 2).await;
    b.cluster.wait_for_peers().await;
    for node in [&a, &b] {
        assert!(
            node.inbound
                .events
                .lock()
                .iter()
                .all(|events| matches!(events, InboundEvent::View(view) if view.members().len() == 1))
        );
        assert!(node.cluster.nodes().is_empty());
    }
}

#[tokio::test]
async fn different_secret_is_rejected_in_both_directions() {
    let secret =
        |name, secret: &[u8]| ClusterConfig { secrets: Secrets::new("test", Some(secret), None), ..config(name, &[]) };
    assert_rejected(secret("a", b"one"), secret("b", b"two"), "secret").await;
    assert_rejected(secret("b", b"one"), secret("a", b"two"), "secret").await;
}

#[tokio::test]
async fn different_cluster_name_is_rejected() {
    let other = Secrets::new("other", Some(b"a secret of the tests"), None);
    assert_rejected(config("a", &[]), ClusterConfig { secrets: other, ..config("b", &[]) }, "cluster").await;
}

/// Otherwise two hosts with the same name would replace each other again and again.
#[tokio::test]
async fn second_node_with_the_same_name_is_rejected() {
    assert_rejected(ClusterConfig { node: NodeId::new("a", 2), ..config("a", &[]) }, config("a", &[]), "name").await;
}

#[tokio::test]
async fn nodes_link_during_a_secret_rotation() {
    let secrets = |current: &[u8], previous| Secrets::new("test", Some(current), previous);
    let a = start(ClusterConfig { secrets: secrets(b"old", None), ..config("a", &[]) }).await;
    let seeds = [a.cluster.address()];
    let b = start(ClusterConfig { secrets: secrets(b"new", Some(b"old")), ..config("b", &seeds) }).await;
    a.links_with(&b).await;
}

#[tokio::test]
async fn mesh_without_a_secret_requires_loopback() {
    let open = |listen: &str, advertise: Option<&str>| ClusterConfig {
        secrets: Secrets::new("test", None, None),
        listen: listen.parse().unwrap(),
        advertise: advertise.map(|address| address.parse().unwrap()),
        ..config("a", &[])
    };
    for config in [open("0.0.0.0:0", None), open("127.0.0.1:0", Some("10.0.0.1:4100"))] {
        assert!(matches!(Cluster::bind(config).await, Err(StartError::NoSecret { .. })));
    }
    let a = start(open("127.0.0.1:0", None)).await;
    let seeds = vec![a.cluster.address().to_string()];
    let b = ClusterConfig { node: NodeId::new("b", 1), ..open("127.0.0.1:0", None) };
    let b = start(ClusterConfig { discovery: DiscoveryConfig::Static { seeds }, ..b }).await;
    a.links_with(&b).await;
}
