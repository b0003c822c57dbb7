//! Nodes with several addresses.

use tokio::net::{TcpListener, TcpStream};

use super::*;

/// Discovery can return addresses that lead back to the node, for example the second one of a pod in a dual-stack cluster. No node is missing there.
#[tokio::test]
async fn address_that_leads_back_to_the_node_is_its_own() {
    let forwarder = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let forwarded = forwarder.local_addr().unwrap();
    let node = start(config("a", &[forwarded])).await;
    let target = node.cluster.address();
    let mut forwarding = JoinSet::new();
    forwarding.spawn(async move {
        while let Ok((mut incoming, _)) = forwarder.accept().await {
            let mut outgoing = TcpStream::connect(target).await.unwrap();
            // It ends when the node closes the connection.
            let _ = tokio::io::copy_bidirectional(&mut incoming, &mut outgoing).await;
        }
    });
    node.cluster.wait_for_peers().await;
    let discovery = node.cluster.report().discovery.unwrap();
    assert_eq!(discovery.named, [forwarded]);
    assert!(discovery.own.contains(&forwarded) && discovery.own.contains(&target), "{discovery:?}");
    node.end().await;
}

/// Debian resolves the own host name to a loopback address. The node must not take it for a load balancer with peers behind it.
#[tokio::test]
async fn start_does_not_wait_for_a_loopback_address_of_the_node() {
    let discovery = DiscoveryConfig::Static { seeds: vec!["127.0.0.1".to_owned()] };
    let listen = "0.0.0.0:0".parse().unwrap();
    let join_timeout = Duration::from_secs(3_600);
    let node = start(ClusterConfig { listen, discovery, join_timeout, ..config("a", &[]) }).await;
    tokio::time::timeout(Duration::from_secs(20), node.cluster.wait_for_peers()).await.unwrap();
    assert_eq!(node.cluster.link_failures(), []);
}
