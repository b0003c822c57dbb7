//! A deployment as in Kubernetes: nodes find each other by a DNS name, and each is replaced by a node at another address.

use std::net::{IpAddr, SocketAddr};

use tickwire_tests::{cluster::Place, load::Seen, names::NameServer, network::Network};

use crate::{partition::plan, scene::Scene};

/// The mesh address of a machine.
fn mesh(machine: usize) -> SocketAddr {
    Place::alone_at(Network::address(machine)).mesh
}

/// The DNS server lists a node from its start until it exits. In the end none of the first three nodes is left.
#[test]
#[ignore = "make test-faults: slow"]
fn all_nodes_with_dns_discovery_are_replaced() {
    Network::run("all_nodes_with_dns_discovery_are_replaced", 6, async |network| {
        let hub: IpAddr = Network::hub_address();
        let names = NameServer::start((hub, 53).into(), &[mesh(0), mesh(1), mesh(2)]).await;
        let mut plan = plan(&network, 3);
        plan.discovery =
            vec!["cluster.discovery=dns_srv".to_owned(), format!("cluster.dns_name={}", NameServer::SERVICE)];
        let mut scene = Scene::start("deployment by DNS", plan).await;
        scene.publish_balanced();
        scene.watch_balanced().await;
        scene.watch_balanced().await;
        scene.wait_for_updates().await;
        for old in 0..3 {
            let new = old + 3;
            names.name(&[mesh(old), mesh(old + 1), mesh(old + 2), mesh(new)]);
            let place = Place::alone_at(Network::address(new));
            assert_eq!(scene.cluster.add(place, Some(network.namespace(new))), new);
            scene.cluster.ready(new).await;
            scene.cluster.agree().await;
            names.name(&[mesh(old + 1), mesh(old + 2), mesh(new)]);
            scene.cluster.nodes[old].drain().await;
            scene.cluster.agree().await;
            scene.wait_for_new_values().await;
            scene.report_gaps(&format!("n{} has replaced n{}", new + 1, old + 1));
        }
        scene.conclude_with(Seen::assert_whole).await;
    });
}
