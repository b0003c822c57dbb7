//! Two neighbouring versions in one cluster: an upgrade and a rollback under load, like a Kubernetes Deployment.

use std::{process::Command, time::Duration};

use serde_json::{Value, json};
use tickwire_tests::{
    PUBLISH_KEY, binary,
    cluster::{Cluster, Node, Place, Plan},
    eventually,
    load::Seen,
    versions::{LONG_JOIN_TIMEOUT, Version, all_releases, named, newest_release},
};

use crate::scene::Scene;

/// The last released version and the current one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the last release, HAProxy and Node.js"]
async fn previous_version_is_upgraded_and_rolled_back() {
    upgrade_and_roll_back(&newest_release(), &current()).await;
}

/// This version still accepts peers of 0.5.0, and sends them quotes in the format that they know.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make test-faults: needs version 0.5.0"]
async fn version_0_5_0_is_upgraded_and_rolled_back() {
    upgrade_and_roll_back(&named("0.5.0"), &current()).await;
}

/// Each pair of neighbouring releases works together, so any version can be reached step by step.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make test-faults: needs all releases"]
async fn older_versions_are_upgraded_and_rolled_back() {
    for pair in all_releases().windows(2) {
        upgrade_and_roll_back(&pair[0], &pair[1]).await;
    }
}

/// A node refuses the peers that it dials, and those that dial it. It serves all symbols although it hears their gossip.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make test-faults: needs all releases"]
async fn nodes_before_0_4_0_are_refused() {
    for old in ["0.1.0", "0.2.0", "0.3.0"].map(named) {
        // Only the second node has the address of the other one at its start.
        for (new, [first, second]) in [[binary(), old.program.clone()], [old.program, binary()]].into_iter().enumerate()
        {
            let mut cluster = Cluster::start(Plan { program: first, ..Plan::new(1) }).await;
            cluster.program = second;
            cluster.add(Place::free(), None);
            cluster.ready(new).await;
            let node = &cluster.nodes[new];
            let cause = format!("node {} runs version {}", cluster.nodes[1 - new].name, old.name);
            eventually("the refusal is logged", async || node.log().contains(&cause).then_some(())).await;
            assert!(node.log().contains("upgrade one version at a time"), "{}", node.log_tail());
            let refusals = async || node.metric("tickwire_mesh_refused_total", "reason=\"version\"").await;
            eventually("gossip has led to further attempts", async || (refusals().await > 2.0).then_some(())).await;
            assert_serves_alone(node).await;
        }
    }
}

async fn assert_serves_alone(node: &Node) {
    assert_eq!(node.readiness().await, Ok(()));
    let view = node.admin("/cluster").await.unwrap();
    assert_eq!(view["members"].as_array().unwrap().len(), 1, "{view}");
    let quotes: Value = (0..30).map(|number| json!({"symbol": format!("S{number}"), "bid": "1", "ask": "2"})).collect();
    let request = reqwest::Client::new().post(node.url("/v1/quotes")).bearer_auth(PUBLISH_KEY).json(&quotes);
    let report: Value = request.send().await.unwrap().json().await.unwrap();
    assert_eq!(report["accepted"], 30, "{report}");
}

/// `echo` leaves a newline at the end of a secret, which version 0.2.0 took as a part of it. Its tokens stay valid, and nodes with such a secret find
/// each other during an upgrade and while the newline is removed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make test-faults: needs all releases and HAProxy"]
async fn secrets_that_end_in_a_newline_survive_an_upgrade() {
    const SECRET: &str = "a-secret-of-thirty-two-bytes-or-more-with-a-newline";
    /// Longer than the time after which a silent node is declared dead.
    const HALFWAY: Duration = Duration::from_secs(8);
    let old = named("0.2.0");
    let [cluster_secret, token_secret] =
        ["cluster.secret", "auth.jwt.hs256_secret"].map(|setting| format!("{setting}={SECRET}\n"));
    let plan =
        Plan { program: newest_release().program, ..Plan::new(3).balanced() }.with(&[&cluster_secret, &token_secret]);
    let mut scene = Scene::start("newline", plan).await;
    scene.publish_balanced();
    scene.watch_balanced().await;
    scene.watch_balanced().await;
    scene.wait_for_updates().await;
    let signed = Command::new(&old.program).args(["token", "--sub", "ada", "--set", &token_secret]).output().unwrap();
    let token = String::from_utf8(signed.stdout).unwrap();
    for index in 0..3 {
        scene.cluster.nodes[index].program = binary();
        scene.restart(index).await;
        scene.run_for(HALFWAY).await;
        scene.cluster.agree().await;
        for node in &scene.cluster.nodes {
            let request = reqwest::Client::new().get(node.url("/v1/quotes")).bearer_auth(token.trim());
            let status = request.send().await.unwrap().status();
            assert!(status.is_success(), "{} answers {status} to an old token", node.name);
        }
    }
    for index in 0..3 {
        let sets = &mut scene.cluster.nodes[index].sets;
        sets.retain(|set| !set.starts_with("cluster.secret"));
        sets.push(cluster_secret.trim_end().to_owned());
        scene.restart(index).await;
    }
    scene.conclude_with(Seen::assert_whole).await;
}

fn current() -> Version {
    Version { name: env!("CARGO_PKG_VERSION").to_owned(), program: binary() }
}

/// Upgrades and rolls back. Clients of the load balancer must miss no update, whichever version they are connected to.
async fn upgrade_and_roll_back(old: &Version, new: &Version) {
    let mut plan = Plan { program: old.program.clone(), ..Plan::new(3).balanced() }.with(&[LONG_JOIN_TIMEOUT]);
    let here: Vec<_> = plan.places.iter().map(|(place, _)| *place).collect();
    let there: Vec<_> = here.iter().map(|_| Place::free()).collect();
    let seeds: Vec<_> = here.iter().chain(&there).map(|place| place.mesh).collect();
    plan.discovery = vec!["cluster.discovery=static".to_owned(), format!("cluster.seeds={}", json!(seeds))];
    let mut scene = Scene::start("versions", plan).await;
    scene.publish_balanced();
    scene.watch_balanced().await;
    scene.watch_balanced().await;
    scene.watch_with_phoenix().await;
    scene.wait_for_updates().await;
    replace_all(&mut scene, [old, new], there).await;
    replace_all(&mut scene, [new, old], here).await;
    scene.conclude_with(Seen::assert_whole).await;
}

/// Replaces each node by a node of the other version, which must be ready first. After the first one the cluster has a canary.
async fn replace_all(scene: &mut Scene, [from, to]: [&Version; 2], places: Vec<Place>) {
    scene.cluster.program.clone_from(&to.program);
    let first = scene.cluster.nodes.len() - places.len();
    for (old, place) in (first..).zip(places) {
        let new = scene.cluster.add(place, None);
        scene.cluster.ready(new).await;
        scene.cluster.agree().await;
        scene.wait_for_new_values().await;
        for (index, version) in [(old, from), (new, to)] {
            let node = &scene.cluster.nodes[index];
            let label = format!("version=\"{}\"", version.name);
            assert!(node.metric("tickwire_build_info", &label).await > 0.0, "{} is not {}", node.name, version.name);
        }
        scene.cluster.retire(old).await;
        scene.cluster.agree().await;
        scene.wait_for_new_values().await;
        scene.report_gaps(&format!("{} gave way to {}", from.name, to.name));
    }
}
