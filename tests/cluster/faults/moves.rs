//! Nodes that join, leave, or return with another address.

use std::time::Duration;

use tickwire_tests::{
    cluster::{Node, Place, Plan},
    eventually,
    load::Seen,
};

use crate::scene::Scene;

/// As when a pod is rescheduled.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make test-faults: slow"]
async fn node_returns_at_another_address() {
    let mut scene = Scene::start("same name, new address", Plan::new(3)).await;
    scene.publish_at(&[0]);
    scene.watch_at(0).await;
    scene.watch_at(1).await;
    scene.wait_for_updates().await;
    scene.cluster.nodes[2].kill().await;
    scene.cluster.nodes[2].place = Place::free();
    scene.cluster.start_again(2).await;
    scene.cluster.agree().await;
    scene.wait_for_new_values().await;
    scene.report_gaps("n3 has moved");
    scene.conclude().await;
}

/// As when the address of a pod is given to another pod, here of another cluster.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make test-faults: slow"]
async fn address_is_reused_by_another_cluster() {
    let mut scene = Scene::start("address reused by another cluster", Plan::new(3)).await;
    scene.publish_at(&[0]);
    scene.watch_at(0).await;
    scene.watch_at(1).await;
    scene.wait_for_updates().await;
    scene.cluster.nodes[2].kill().await;
    let theirs = &scene.cluster.nodes[2];
    let sets = theirs.sets.iter().cloned().chain(["cluster.name=other".to_owned()]).collect();
    let mut stranger = Node::new("stranger", theirs.place, None, sets, scene.cluster.folder());
    stranger.spawn();
    stranger.ready().await;
    scene.wait_for_new_values().await;
    scene.run_for(Duration::from_secs(5)).await;
    scene.report_gaps("a stranger is at n3's address");
    scene.cluster.agree().await;
    let alone = stranger.admin("/cluster").await.unwrap();
    assert_eq!(alone["members"].as_array().unwrap().len(), 1, "{alone}");
    assert!(stranger.get("/v1/quotes/F00").await.is_none(), "the other cluster must not have the quotes of this one");
    stranger.drain().await;
    scene.cluster.start_again(2).await;
    scene.cluster.agree().await;
    scene.wait_for_new_values().await;
    scene.report_gaps("n3 is back");
    scene.conclude().await;
}

/// All initial nodes are replaced, and no client misses an update.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make test-faults: slow"]
async fn cluster_scales_up_and_down() {
    let mut scene = Scene::start("scale 1 → 5 → 2", Plan::new(1).balanced()).await;
    scene.publish_balanced();
    scene.watch_balanced().await;
    scene.watch_balanced().await;
    scene.wait_for_updates().await;
    let new: Vec<_> = (0..4).map(|_| scene.cluster.add(Place::free(), None)).collect();
    for node in new {
        scene.cluster.ready(node).await;
    }
    scene.cluster.agree().await;
    scene.wait_for_new_values().await;
    scene.report_gaps("4 nodes have joined one");
    for node in &scene.cluster.nodes {
        let owned = node.get("/v1/quotes").await.unwrap()["quotes"].as_array().unwrap().len();
        assert!(owned > 0, "{} owns no symbols", node.name);
    }
    for node in &mut scene.cluster.nodes[..3] {
        node.drain().await;
    }
    scene.cluster.agree().await;
    scene.wait_for_new_values().await;
    scene.report_gaps("3 nodes have left two");
    scene.conclude_with(Seen::assert_whole).await;
}

/// Connections are long-lived, so a new node gets none unless other nodes ask some clients to reconnect.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs HAProxy and Node.js"]
async fn new_node_gets_its_share_of_connections() {
    let by_age = ["limits.max_connection_age=4s", "balance.enabled=false"];
    let mut scene = Scene::start("share", Plan::new(1).balanced().with(&by_age)).await;
    scene.publish_balanced();
    for _ in 0..4 {
        scene.watch_balanced().await;
    }
    scene.watch_with_phoenix().await;
    scene.wait_for_updates().await;
    let new = scene.cluster.add(Place::free(), None);
    scene.cluster.ready(new).await;
    eventually("both nodes have clients", async || {
        let mut fewest = f64::INFINITY;
        for node in scene.cluster.running() {
            fewest = fewest.min(node.metric("tickwire_connections", "").await);
        }
        (fewest >= 1.0).then_some(())
    })
    .await;
    scene.wait_for_new_values().await;
    scene.report_gaps("a node has joined");
    scene.conclude_with(Seen::assert_whole).await;
}
