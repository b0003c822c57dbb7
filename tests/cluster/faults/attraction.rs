//! Symbols move to the node where their quotes arrive.

use std::time::Duration;

use tickwire_tests::{
    cluster::Plan,
    eventually,
    load::{Pace, Seen},
};

use crate::scene::Scene;

/// Several times the rate from which a node takes symbols.
const BUSY: Pace = Pace { every: Duration::from_millis(100), batch: 10 };

async fn has_all_symbols(scene: &Scene, node: usize) {
    let all = scene.numbers.symbols.len() as f64;
    let owns_all = async || (scene.cluster.nodes[node].metric("tickwire_symbols", "").await == all).then_some(());
    eventually("the node with the quotes owns all symbols", owns_all).await;
}

/// Publishes to the first node, or else to the second one, with clients at the second and the third.
async fn start(name: &'static str) -> Scene {
    let mut scene = Scene::start(name, Plan::new(3)).await;
    scene.publish_at_pace(&[0, 1], BUSY);
    scene.watch_at(1).await;
    scene.watch_at(2).await;
    scene.wait_for_updates().await;
    has_all_symbols(&scene, 0).await;
    scene
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn symbols_follow_their_publisher_without_a_lost_update() {
    let mut scene = start("the node with the quotes drains").await;
    scene.cluster.nodes[0].drain().await;
    has_all_symbols(&scene, 1).await;
    scene.wait_for_new_values().await;
    scene.conclude_with(Seen::assert_whole).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn symbols_survive_the_crash_of_the_node_that_has_them_all() {
    let mut scene = start("kill -9 of the node with all symbols").await;
    scene.cluster.nodes[0].kill().await;
    has_all_symbols(&scene, 1).await;
    scene.wait_for_new_values().await;
    scene.report_gaps("the owner of all symbols is killed");
    scene.conclude().await;
}
