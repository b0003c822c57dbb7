//! Frozen nodes: the operating system still accepts their connections, but the process does not answer.

use std::time::Duration;

use tickwire_tests::{Signal, cluster::Plan};

use crate::scene::Scene;

/// When the node resumes, other nodes own its symbols. It must not publish them any more.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn frozen_owner_is_replaced_and_gives_up_its_symbols() {
    let mut scene = Scene::start("SIGSTOP for 20 s", Plan::new(3)).await;
    scene.publish_at(&[0]);
    for node in 0..3 {
        scene.watch_at(node).await;
    }
    scene.wait_for_updates().await;
    scene.cluster.nodes[2].signal(Signal::STOP);
    tokio::time::sleep(Duration::from_secs(20)).await;
    scene.report_gaps("n3 is frozen");
    scene.cluster.nodes[2].signal(Signal::CONT);
    scene.cluster.agree().await;
    scene.wait_for_new_values().await;
    scene.report_gaps("n3 is awake");
    scene.conclude().await;
}
