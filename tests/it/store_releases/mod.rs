//! Each release writes a store with every kind of data, and this version must give all of it to clients.
//!
//! A release joins these tests with its entry in `tests/compat/versions.toml`.

mod market;
mod mqtt;
mod topics;

use std::net::SocketAddr;

use tickwire_tests::{
    binary,
    cluster::{Cluster, Plan, free_port},
    command,
    databases::{Database, Kind},
    versions::{Version, releases_since},
};

/// Older releases have no store.
const FIRST_RELEASE: &str = "0.3.0";

const SOCKETS: &str = r#"socket=[{path="/socket",y_websocket="/yjs"}]"#;

const CHANNELS: &str = r#"channel=[
    {pattern="ticker:*",kind="ticker"},
    {pattern="room:*",kind="room",join="anyone",history=3},
    {pattern="state:*",kind="state",join="anyone"},
    {pattern="doc:*",kind="doc",join="anyone",write="anyone"},
    {pattern="hall:*",kind="topic",join="anyone",write="anyone"},
]"#;

async fn store_opens_whole(release: Version, store: &[String; 2]) {
    let broker = SocketAddr::from(([127, 0, 0, 1], free_port()));
    let settings = [&store[0], &store[1], SOCKETS, CHANNELS, &format!("listen.mqtt={broker}"), "drain.delay=0s"];
    let plan = Plan { balancer: None, program: release.program, ..Plan::new(1) };
    let mut cluster = Cluster::start(plan.with(&settings)).await;
    let node = &mut cluster.nodes[0];
    let market = market::write(node).await;
    let history = topics::write_room(node).await;
    topics::write_state(node).await;
    topics::write_document(node).await;
    mqtt::write(broker).await;
    node.drain().await;
    expect_readable(store).await;

    node.program = binary();
    cluster.start_again(0).await;
    let node = &cluster.nodes[0];
    market::expect(node, &market).await;
    topics::expect_room(node, &history).await;
    topics::expect_state(node).await;
    topics::expect_document(node).await;
    mqtt::expect(broker).await;
    assert_eq!(node.metric("tickwire_store_unreadable_total", "").await, 0.0);
    cluster.assert_no_errors();
}

/// `tickwire store check` reads every row, also those that no client asks for.
async fn expect_readable([kind, place]: &[String; 2]) {
    let output = command(binary()).args(["store", "check", "--set", kind, "--set", place]).output().await.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[tokio::test]
#[ignore = "needs version 0.3.0"]
async fn folder_of_each_release_opens_whole() {
    for release in releases_since(FIRST_RELEASE) {
        let folder = tempfile::tempdir().unwrap();
        let store = ["store.kind=embedded".to_owned(), format!("store.path={}", folder.path().display())];
        store_opens_whole(release, &store).await;
    }
}

#[tokio::test]
#[ignore = "needs version 0.3.0 and PostgreSQL"]
async fn postgres_table_of_each_release_opens_whole() {
    for release in releases_since(FIRST_RELEASE) {
        store_opens_whole(release, &Database::start(Kind::Postgres).await.settings()).await;
    }
}

#[tokio::test]
#[ignore = "needs version 0.3.0 and Redis"]
async fn redis_keys_of_each_release_open_whole() {
    for release in releases_since(FIRST_RELEASE) {
        store_opens_whole(release, &Database::start(Kind::Redis).await.settings()).await;
    }
}
