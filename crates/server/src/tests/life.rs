//! Nodes that join and leave.

use serde_json::{Value, json};
use tickwire_pubsub::MemberState;

use crate::tests::cluster::{Guest, TestCluster, eventually};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn draining_node_tells_its_peers_and_leaves() {
    let mut cluster = TestCluster::start(2, &["drain.delay=300ms"]).await;
    let going = cluster.nodes.remove(0);
    let mut guest = Guest::join(&going, "hall:1").await;
    let view = || cluster.nodes[0].node.mode.members().view();
    let began = std::time::Instant::now();
    going.node.lifecycle.stop.drain();
    eventually("it is unready", async || going.admin("/readyz").await.0 == 503).await;
    let is_ready = view().member(&going.id).is_some_and(|member| member.state == MemberState::Ready);
    assert!(is_ready || began.elapsed().as_millis() >= 300, "the delay comes first");
    eventually("its peer knows that it drains, or that it has gone", async || {
        view().member(&going.id).is_none_or(|member| member.state == MemberState::Draining)
    })
    .await;
    assert_eq!(guest.closed().await, 1012);
    drop(guest);
    going.ended.await.unwrap().unwrap();
    assert_eq!(view().members().len(), 1);
    // The last node stays ready.
    assert_eq!(cluster.nodes[0].admin("/readyz").await.0, 200);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn admin_port_reports_present_and_missing_nodes() {
    let cluster = TestCluster::start(2, &["cluster.expect=3", "node.zone=west"]).await;
    let (status, text) = cluster.nodes[0].admin("/readyz?verbose").await;
    assert!(status == 200 && text.contains("[+] cluster ok, but 3 nodes expected, 2 seen"), "{text}");
    let seen: Value = serde_json::from_str(&cluster.nodes[0].admin("/cluster").await.1).unwrap();
    assert_eq!((&seen["expected"], &seen["seen"]), (&json!(3), &json!(2)));
    let members = seen["members"].as_array().unwrap();
    let names: Vec<_> = members.iter().map(|member| (&member["node"], &member["self"], &member["state"])).collect();
    let ready = json!("ready");
    assert_eq!(names, [(&json!("n0"), &json!(true), &ready), (&json!("n1"), &json!(false), &ready)]);
    assert!(members.iter().all(|member| member["connections"].is_u64()), "each says what it has to do: {seen}");
    cluster.crash(1);
    let (status, text) = cluster.nodes[0].admin("/readyz?verbose").await;
    assert!(status == 200 && text.contains("ALONE"), "{text}");
    cluster.end().await;
}
