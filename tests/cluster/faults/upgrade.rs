//! Two neighbouring versions in one cluster: an upgrade and a rollback under load, like a Kubernetes Deployment.

use std::{process::Command, time::Duration};

use serde_json::json;
use tickwire_tests::{
    binary,
    cluster::{Place, Plan},
    load::Seen,
    versions::{Version, newest_release},
};

use crate::scene::Scene;

/// The last released version and the current one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the last release, HAProxy and Node.js"]
async fn previous_version_is_upgraded_and_rolled_back() {
    upgrade_and_roll_back(&newest_release(), &current()).await;
}

/// `echo` leaves a newline at the end of a secret. Tokens stay valid, and nodes with such a secret find each other,
/// during an upgrade and while the newline is removed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make test-faults: slow"]
async fn secrets_that_end_in_a_newline_survive_an_upgrade() {
    const SECRET: &str = "a-secret-of-thirty-two-bytes-or-more-with-a-newline";
    /// Longer than the time after which a silent node is declared dead.
    const HALFWAY: Duration = Duration::from_secs(8);
    let old = newest_release();
    let [cluster_secret, token_secret] =
        ["cluster.secret", "auth.jwt.hs256_secret"].map(|setting| format!("{setting}={SECRET}\n"));
    let plan = Plan { program: old.program.clone(), ..Plan::new(3).balanced() }.with(&[&cluster_secret, &token_secret]);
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
    let mut plan = Plan { program: old.program.clone(), ..Plan::new(3).balanced() };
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
