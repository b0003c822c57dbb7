//! Realistic market load while nodes are replaced.

use std::time::Duration;

use tickwire_tests::{
    cluster::Plan,
    load::{Pace, Seen},
};

use crate::scene::{Scene, optimised_binary};

/// 500 symbols with 5,000 updates per second. Every client reconnects through the load balancer and resumes without a gap.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make test-faults: slow"]
async fn rolling_restart_under_market_load_loses_no_update() {
    let plan = Plan { program: optimised_binary(), ..Plan::new(3) }.balanced().with(&["market.ring_age=30s"]);
    let mut scene = Scene::start_with("rolling restart of a market", plan, 500).await;
    // This program is not optimised, and more requests would fill a core.
    restart_all(&mut scene, Pace { every: Duration::from_secs(2), batch: 20 }).await;
    scene.conclude_with(Seen::assert_whole).await;
}

/// One symbol with 5,000 updates per second. Clients soon miss more updates than the ring holds, and the server must report the gap.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make test-faults: slow"]
async fn gap_longer_than_the_ring_is_reported() {
    let plan = Plan { program: optimised_binary(), ..Plan::new(3) }.balanced().with(&["market.ring=64"]);
    let mut scene = Scene::start_with("a ring that is too short", plan, 1).await;
    restart_all(&mut scene, Pace { every: Duration::from_millis(20), batch: 100 }).await;
    let mut unresumed = 0;
    scene
        .conclude_with(|seen| {
            assert_eq!((seen.lost, seen.epochs), (0, 1), "{seen:?}");
            unresumed += seen.unresumed;
        })
        .await;
    assert!(unresumed > 0, "expected a client that could not resume");
}

/// Replaces the nodes one by one, while the load goes through the load balancer.
async fn restart_all(scene: &mut Scene, pace: Pace) {
    scene.publish_balanced_at_pace(pace);
    for _ in 0..3 {
        scene.watch_balanced().await;
    }
    scene.wait_for_updates().await;
    scene.restart_one_by_one().await;
}
