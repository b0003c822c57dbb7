//! Version 0.7.0 has links in clear text. An upgrade under load ends with encrypted ones, and can be rolled back.

use std::path::Path;

use tickwire_tests::{
    binary,
    cluster::{Cluster, Plan},
    load::Seen,
    versions::newest_release,
};

use crate::scene::Scene;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make test-faults: needs the last release and HAProxy"]
async fn upgrade_encrypts_each_link_between_two_new_nodes() {
    let old = newest_release().program;
    let plan = Plan { program: old.clone(), ..Plan::new(3).balanced() };
    let mut scene = Scene::start("encryption", plan).await;
    scene.publish_balanced();
    scene.watch_balanced().await;
    scene.watch_balanced().await;
    scene.wait_for_updates().await;

    for program in [binary(), old] {
        // The node in the middle has one peer with a lower name and one with a higher name.
        for index in [1, 0, 2] {
            scene.cluster.nodes[index].program.clone_from(&program);
            scene.restart(index).await;
            assert_encrypted_between(&scene.cluster, &binary()).await;
        }
    }
    scene.conclude_with(Seen::assert_whole).await;
}

/// The nodes of this program have encrypted links to each other, and only to each other.
async fn assert_encrypted_between(cluster: &Cluster, program: &Path) {
    let upgraded: Vec<_> = cluster.running().filter(|node| node.program == program).collect();
    for node in &upgraded {
        let view = node.admin("/cluster").await.unwrap();
        for peer in view["members"].as_array().unwrap().iter().filter(|member| member["self"] == false) {
            let is_upgraded = upgraded.iter().any(|other| peer["node"] == other.name);
            assert_eq!(peer["link"]["encrypted"], is_upgraded, "{view}");
        }
    }
}
