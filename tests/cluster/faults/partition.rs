//! Network partitions, and recovery from them.

use std::time::Duration;

use tickwire_tests::{
    cluster::{Cluster, Place, Plan},
    eventually,
    network::Network,
};

use crate::scene::Scene;

/// The duration of a partition.
const CUT: Duration = Duration::from_secs(12);

/// After the loss of a zone, the remaining clients must see a new value of every symbol within this time.
const ZONE_LOSS_MAX: Duration = Duration::from_secs(5);

/// One node on each machine, and a load balancer that reaches all of them.
pub(crate) fn plan(network: &Network, nodes: usize) -> Plan {
    let places =
        (0..nodes).map(|machine| (Place::alone_at(Network::address(machine)), Some(network.namespace(machine))));
    Plan { places: places.collect(), balancer: Some((Network::hub_address(), 4000).into()), ..Plan::new(0) }
}

/// Separates some machines and reconnects them. During the partition both sides serve their own clients. Afterwards all nodes have the freshest
/// value. Returns how long each client, in the order of the nodes, had no new value at most: before the partition, and during it.
async fn split(mut scene: Scene, network: Network, side: &[usize]) -> [Vec<Duration>; 2] {
    scene.publish_at(&[0]);
    scene.publish_at(&side[..1]);
    for node in 0..scene.cluster.nodes.len() {
        scene.watch_at(node).await;
    }
    scene.wait_for_updates().await;
    scene.wait_for_new_values().await;
    let whole = scene.report_gaps("whole");
    network.split(side);
    scene.wait_for_new_values().await;
    let cut = scene.report_gaps("cut");
    scene.run_for(CUT).await;
    scene.report_gaps("while cut");
    network.heal();
    scene.cluster.agree().await;
    scene.wait_for_new_values().await;
    scene.report_gaps("healed");
    scene.conclude().await;
    [whole, cut]
}

#[test]
#[ignore = "needs root"]
fn partition_of_two_nodes_and_one_recovers() {
    Network::run("partition_of_two_nodes_and_one_recovers", 3, async |network| {
        let scene = Scene::start("partition 2/1", plan(&network, 3)).await;
        split(scene, network, &[2]).await;
    });
}

#[test]
#[ignore = "make test-faults: slow"]
fn partition_into_equal_halves_recovers() {
    Network::run("partition_into_equal_halves_recovers", 4, async |network| {
        let scene = Scene::start("partition 2/2", plan(&network, 4)).await;
        split(scene, network, &[2, 3]).await;
    });
}

/// A third of the symbols lose their owner. Some of them also lose the node with the replica.
#[test]
#[ignore = "make test-faults: slow"]
fn symbols_of_a_lost_zone_recover_in_time() {
    Network::run("symbols_of_a_lost_zone_recover_in_time", 6, async |network| {
        let mut plan = plan(&network, 6);
        let zones = ["north", "north", "south", "south", "west", "west"];
        plan.sets_of_each = zones.map(|zone| vec![format!("node.zone={zone}")]).into();
        let scene = Scene::start("one of three zones", plan).await;
        // Only clients in the remaining zones count.
        let [usual, longest] = split(scene, network, &[4, 5]).await.map(|gaps| *gaps[..4].iter().max().unwrap());
        println!(
            "one of three zones lost: at most {longest:.2?} without a new value in the others, {usual:.2?} before"
        );
        // The usual time is added, because a slow machine needs it even without a fault.
        assert!(longest < ZONE_LOSS_MAX + usual);
    });
}

/// Blocks traffic between two of three machines. The third one reaches both, so no node may be declared dead, and it forwards the messages of the two.
async fn block_link(mut scene: Scene, network: Network, fault: &str, cut: impl FnOnce(&Network)) {
    scene.publish_at(&[0, 1]);
    for node in 0..3 {
        scene.watch_at(node).await;
    }
    scene.wait_for_updates().await;
    cut(&network);
    scene.run_for(CUT).await;
    scene.report_gaps(fault);
    let indirect_links = async |cluster: &Cluster| cluster.sum("tickwire_mesh_indirect_links", "").await;
    assert_eq!(indirect_links(&scene.cluster).await, 2);
    assert_eq!(scene.cluster.sum("tickwire_mesh_link_up", "").await, 6);
    assert_eq!(scene.cluster.sum("tickwire_symbols_unreachable", "").await, 0);
    network.heal();
    eventually("the direct link is back", async || (indirect_links(&scene.cluster).await == 0).then_some(())).await;
    scene.cluster.agree().await;
    scene.wait_for_new_values().await;
    scene.report_gaps("healed");
    scene.conclude().await;
}

/// One node receives nothing from another one, but that one receives everything.
#[test]
#[ignore = "make test-faults: slow"]
fn one_way_packet_loss_does_not_remove_a_node() {
    Network::run("one_way_packet_loss_does_not_remove_a_node", 3, async |network| {
        let scene = Scene::start("one-way partition", plan(&network, 3)).await;
        block_link(scene, network, "n1 receives nothing from n3", |network| network.cut_one_way(2, 0)).await;
    });
}

/// The two nodes learn about each other through gossip and through the third node.
#[test]
#[ignore = "make test-faults: slow"]
fn broken_link_with_working_gossip_does_not_remove_a_node() {
    Network::run("broken_link_with_working_gossip_does_not_remove_a_node", 3, async |network| {
        let scene = Scene::start("one broken link", plan(&network, 3)).await;
        block_link(scene, network, "no link between n1 and n3", |network| network.cut_link(0, 2)).await;
    });
}
