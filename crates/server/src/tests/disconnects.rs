//! Sockets on several nodes.

use std::sync::Arc;

use serde_json::{Value, json};
use tickwire_access::disconnect::{Clients, Disconnect, WAITING_MAX};
use tickwire_config::{Config, Sources};

use crate::{
    App,
    tests::cluster::{Guest, TestCluster, eventually},
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disconnect_closes_only_the_sockets_of_the_user_on_all_nodes() {
    let cluster = TestCluster::start(3, &[]).await;
    let (mut anns, mut bobs) = (Vec::new(), Vec::new());
    for node in &cluster.nodes {
        anns.push(Guest::join_as(node, "hall:1", "ann").await);
        bobs.push(Guest::join_as(node, "hall:1", "bob").await);
    }
    let answer = cluster.nodes[0].post("/v1/disconnect", json!({"user": "ann"}), &[]).await;
    assert_eq!(answer.status(), 202);
    let answer: Value = answer.json().await.unwrap();
    let node = |name: &str| json!({"node": name, "result": "ok"});
    assert_eq!(answer, json!({"nodes": [node("n0"), node("n1"), node("n2")]}));
    for ann in &mut anns {
        assert_eq!(ann.closed().await, 1001);
    }
    cluster.settle().await;
    bobs[0].shout(json!("where is she?")).await;
    assert_eq!(bobs[2].hears(1).await, [json!("where is she?")]);
    cluster.end().await;
}

/// The runtime has one thread, so the link sends nothing during a burst.
#[tokio::test]
async fn edge_node_gets_the_disconnects_that_overflow_the_queue_of_its_link() {
    const SECRET: &str = "site-key-0123456789abcdef";
    let keys = json!([{"name": "plant", "secret": SECRET, "scopes": ["edge"], "allow": ["ticker:*"]}]);
    let cluster = TestCluster::start(1, &[&format!("auth.key={keys}")]).await;
    let core = &cluster.nodes[0];
    let key_file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&key_file, SECRET).unwrap();
    let mut sets = ["http", "grpc", "admin"].map(|port| format!("listen.{port}=127.0.0.1:0")).to_vec();
    sets.push(format!(r#"edge.core=["http://{}"]"#, core.addresses.grpc));
    sets.extend([
        format!("edge.key_file={}", key_file.path().display()),
        "drain.delay=0s".to_owned(),
        "drain.spread=0s".to_owned(),
    ]);
    let app =
        App::build(Config::load(Sources { sets, ..Sources::default() }, crate::EXTENSIONS).unwrap()).await.unwrap();
    let edge = Arc::clone(app.node());
    let bursts = async {
        // The first two show that the edge node has caught up, and that it now relies on its link.
        for users in [0..1, 1..2, 2..4 * WAITING_MAX, 4 * WAITING_MAX..8 * WAITING_MAX] {
            for user in users.clone() {
                core.node.disconnects.apply(Disconnect::Clients(Clients::User(user.to_string().into()), 1));
            }
            eventually("each disconnect arrives once", async || edge.disconnects.position() == users.end as u64).await;
        }
        edge.lifecycle.stop.request();
    };
    tokio::join!(Box::pin(app.run()), bursts).0.unwrap();
    cluster.end().await;
}
