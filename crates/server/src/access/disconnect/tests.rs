//! Sockets on several nodes.

use serde_json::{Value, json};

use crate::runtime::cluster::tests::{Guest, TestCluster};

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
