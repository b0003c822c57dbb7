//! Shared states in a store, across the ends of real processes.

use std::{net::SocketAddr, path::Path};

use serde_json::{Value, json};
use tickwire_tests::{
    PUBLISH_KEY, Process, Signal,
    cluster::{Cluster, Place, Plan},
    eventually,
};

use crate::saved_rooms::start_redis;

const STATES: &str = r#"channel=[{"pattern":"state:*","kind":"state","join":"anyone"}]"#;

fn store(folder: &Path) -> [String; 2] {
    ["store.kind=embedded".to_owned(), format!("store.path={}", folder.display())]
}

/// Enough states to have homes on all nodes.
fn names() -> Vec<String> {
    (0..12).map(|number| format!("s{number}")).collect()
}

async fn change(node: SocketAddr, name: &str, change: Value) {
    let request = reqwest::Client::new().patch(format!("http://{node}/v1/state/{name}")).bearer_auth(PUBLISH_KEY);
    let answer = request.json(&change).send().await.unwrap();
    assert_eq!(answer.status(), 200, "{}", answer.text().await.unwrap());
}

async fn read(node: SocketAddr, name: &str) -> Value {
    let url = format!("http://{node}/v1/state/{name}");
    let answer = reqwest::Client::new().get(url).bearer_auth(PUBLISH_KEY).send().await.unwrap();
    let mut state = answer.json::<Value>().await.unwrap()["state"].take();
    state.as_object_mut().unwrap().remove("later");
    state
}

async fn sum(cluster: &Cluster) -> f64 {
    cluster.sum("tickwire_store_saved_total", "").await as f64
}

async fn expect(cluster: &Cluster, expected: Value) {
    for node in cluster.running() {
        for name in names() {
            assert_eq!(read(node.place.http, &name).await, expected, "{name} on {}", node.name);
        }
    }
}

/// Waits until everything is saved. A node saves all changes together, so when it has saved two later ones, one after the other, the earlier ones are saved
/// too.
async fn saved(nodes: &[SocketAddr], names: &[String], rows: f64, sum: impl AsyncFn() -> f64) {
    for number in 0..2 {
        let before = sum().await;
        for name in names {
            change(nodes[0], name, json!({"put": {"later": number}})).await;
        }
        eventually("the states are saved", async || (sum().await >= before + rows).then_some(())).await;
    }
}

#[tokio::test]
async fn state_survives_a_kill() {
    let folder = tempfile::tempdir().unwrap();
    let [kind, path] = store(folder.path());
    let mut server = Process::start(&[STATES, &kind, &path]).await;
    change(server.http, "board", json!({"put": {"a": {"x": 1, "y": 2}, "b": 5}})).await;
    change(server.http, "board", json!({"patch": {"a": {"y": null}}, "drop": ["b"], "put": {"c": [1]}})).await;
    let rows = async || server.metric("tickwire_store_saved_total", "").await;
    saved(&[server.http], &["board".to_owned()], 2.0, rows).await;
    let expected = json!({"a": {"x": 1}, "c": [1]});
    server.restart(Signal::KILL).await;
    assert_eq!(read(server.http, "board").await, expected);
    change(server.http, "board", json!({"drop": ["c"]})).await;
    // After an orderly end, nothing is missing.
    server.restart(Signal::TERM).await;
    assert_eq!(read(server.http, "board").await, json!({"a": {"x": 1}}));
}

#[tokio::test]
async fn states_survive_the_loss_of_all_nodes_and_the_return_of_one() {
    let folder = tempfile::tempdir().unwrap();
    let sets_of_each = (0..3).map(|node| store(&folder.path().join(node.to_string())).into()).collect();
    let plan = Plan { balancer: None, sets_of_each, ..Plan::new(3).with(&[STATES]) };
    let mut cluster = Cluster::start(plan).await;
    for name in names() {
        change(cluster.nodes[0].place.http, &name, json!({"put": {"a": 1, "b": 1}})).await;
        change(cluster.nodes[1].place.http, &name, json!({"put": {"a": 2}})).await;
    }
    // The home of each state and its backup save the record and the position.
    saved(&[cluster.nodes[0].place.http], &names(), 48.0, async || sum(&cluster).await).await;
    for node in &mut cluster.nodes {
        node.kill().await;
    }
    cluster.add(Place::free(), None);
    cluster.start_all_again().await;
    expect(&cluster, json!({"a": 2, "b": 1})).await;

    // Records that the others drop in the meantime do not return with the node.
    cluster.nodes[0].kill().await;
    cluster.agree().await;
    for name in names() {
        change(cluster.nodes[1].place.http, &name, json!({"put": {"c": 1}, "drop": ["b"]})).await;
    }
    cluster.start_again(0).await;
    cluster.agree().await;
    expect(&cluster, json!({"a": 2, "c": 1})).await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn states_in_a_shared_database_survive_the_loss_of_all_nodes() {
    let (_redis, url) = start_redis().await;
    let plan = Plan { balancer: None, ..Plan::new(3).with(&[STATES, "store.kind=redis", &url]) };
    let mut cluster = Cluster::start(plan).await;
    for name in names() {
        change(cluster.nodes[0].place.http, &name, json!({"put": {"a": 1, "b": 1}})).await;
        change(cluster.nodes[1].place.http, &name, json!({"put": {"a": 2}, "drop": ["b"]})).await;
    }
    saved(&[cluster.nodes[0].place.http], &names(), 24.0, async || sum(&cluster).await).await;
    for node in &mut cluster.nodes {
        node.drain().await;
    }
    cluster.start_all_again().await;
    expect(&cluster, json!({"a": 2})).await;
}
