//! What operators see of a cluster.

use reqwest::StatusCode;
use serde_json::{Value, json};

use crate::{
    cluster::nodes,
    node::{ADMIN, Socket, TestNode, eventually},
};

async fn rows(node: &TestNode, view: &str) -> Vec<Value> {
    let shown: Value = node
        .client
        .get(node.admin(&format!("/observe/{view}")))
        .bearer_auth(ADMIN)
        .send()
        .await
        .unwrap()
        .json()
        .await
        .unwrap();
    assert_eq!(shown["missing"], json!([]), "{shown}");
    shown["rows"].as_array().unwrap().clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_node_lists_the_sockets_and_topics_of_all_nodes() {
    let nodes = nodes(3).await;
    let mut sockets = Vec::new();
    for node in &nodes {
        let mut socket = Socket::open(node, "").await;
        socket.join("ticker:EURUSD", json!({})).await;
        sockets.push(socket);
    }
    sockets[2].join("room:1", json!({})).await;
    let topics = rows(&nodes[0], "topics?sort=subscribers").await;
    assert_eq!((&topics[0]["topic"], &topics[0]["subscribers"]), (&json!("ticker:EURUSD"), &json!(3)));
    assert!(topics[0]["owner"].as_str().unwrap().starts_with('n'));
    let listed = rows(&nodes[0], "sockets?sort=joins").await;
    assert_eq!((listed.len(), &listed[0]["node"], &listed[0]["joins"]), (3, &json!("n2"), &json!(2)));
    assert_eq!(rows(&nodes[0], "sockets?node=n1").await.len(), 1);
    let members = rows(&nodes[1], "nodes").await;
    let names: Vec<_> = members.iter().map(|row| row["node"].as_str().unwrap()).collect();
    assert_eq!(names, ["n0", "n1", "n2"]);
    assert!(members.iter().all(|row| row["sockets"] == 1 && row["state"] == "ready"), "{members:#?}");
    for view in ["threads", "queues"] {
        assert!(rows(&nodes[0], view).await.len() > 3, "{view}");
    }

    let path = format!("/observe/sockets/n2/{}", listed[0]["socket"].as_str().unwrap());
    let closed = nodes[0].client.delete(nodes[0].admin(&path)).bearer_auth(ADMIN).send().await.unwrap();
    assert_eq!(closed.status(), StatusCode::OK);
    sockets[2].closed().await;
    let closed = rows(&nodes[1], "closed").await;
    assert_eq!((&closed[0]["node"], &closed[0]["reason"]), (&json!("n2"), &json!("disconnected")));
    for node in nodes {
        node.end().await;
    }
}

#[tokio::test]
async fn wrong_questions_are_explained() {
    let node = TestNode::start(&[]).await;
    for (path, status, part) in [
        ("/observe/rockets", 404, "only nodes, sockets"),
        ("/observe/topics?sort=size", 400, "expected one of: deliveries_per_second"),
        ("/observe/topics?limit=0", 400, "expected 1 to 1000"),
        ("/observe/topics?limit=many", 400, "limit"),
    ] {
        let answer = node.client.get(node.admin(path)).bearer_auth(ADMIN).send().await.unwrap();
        assert_eq!(answer.status(), status, "{path}");
        let problem = answer.text().await.unwrap();
        assert!(problem.contains(part), "{path}: {problem}");
    }
    node.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_that_stops_on_purpose_stays_listed_and_is_not_reported_as_lost() {
    let mut nodes = nodes(2).await;
    let listed = rows(&nodes[0], "nodes").await;
    assert_eq!(listed[1]["admin"], json!(nodes[1].addresses.admin));
    let has_event = async |node: &TestNode, name: &str| {
        rows(node, "events").await.into_iter().find(|row| row["event"] == name && row["node"] == "n1")
    };
    let stopping = nodes.pop().unwrap();
    // The first node reports a change only if it has looked at the cluster before. An event of its own shows such a look.
    eventually("the first node follows the cluster", async || {
        let refused = nodes[0].client.post(nodes[0].http("/v1/quotes")).bearer_auth("wrong").send().await.unwrap();
        assert_eq!(refused.status(), 401);
        rows(&nodes[0], "events?node=n0").await.iter().any(|row| row["event"] == "refused")
    })
    .await;
    stopping.stop.drain();
    stopping.ended.await.unwrap().unwrap();
    eventually("the event", async || has_event(&nodes[0], "node_left").await.is_some()).await;
    assert_eq!(has_event(&nodes[0], "node_left").await.unwrap()["detail"], "draining");
    let listed = rows(&nodes[0], "nodes?node=n1").await;
    assert_eq!((listed.len(), &listed[0]["state"], &listed[0]["problems"]), (1, &json!("stopped"), &json!([])));
    nodes.pop().unwrap().end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_client_is_marked_and_its_event_has_its_address() {
    let node = TestNode::start(&["limits.outbox_bytes=4MiB"]).await;
    let mut silent = Socket::open(&node, "").await;
    silent.join("room:a", json!({})).await;
    let address = rows(&node, "sockets").await[0]["address"].clone();
    let message = json!({"event": "news", "payload": {"text": "x".repeat(50_000)}});
    let send = async || {
        let request = node.client.post(node.http("/v1/topics/room:a/broadcast")).bearer_auth(ADMIN).json(&message);
        assert!(request.send().await.unwrap().status().is_success());
    };
    // The kernel can take more data after it has refused some. Then the client is no longer slow, and needs more messages.
    eventually("the client is marked, and the node names the problem", async || {
        let state = rows(&node, "sockets").await[0]["state"].clone();
        if state == "ok" {
            send().await;
            return false;
        }
        assert_eq!(state, "slow");
        let listed: Value = node
            .client
            .get(node.admin("/observe/nodes"))
            .bearer_auth(ADMIN)
            .send()
            .await
            .unwrap()
            .json()
            .await
            .unwrap();
        listed["rows"][0]["problems"].to_string().contains("1 client reads too slowly")
    })
    .await;
    for _ in 0..100 {
        send().await;
    }
    eventually("an event with the address", async || {
        rows(&node, "events").await.iter().any(|row| row["event"] == "slow_client" && row["address"] == address)
    })
    .await;
    node.end().await;
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn memory_of_the_program_is_a_part_of_its_own() {
    let node = TestNode::start(&[]).await;
    eventually("a measurement", async || !rows(&node, "memory").await.is_empty()).await;
    let parts = rows(&node, "memory").await;
    let bytes = |name: &str| parts.iter().find(|part| part["part"] == name).unwrap()["bytes"].as_u64().unwrap();
    assert!(bytes("program") > 1 << 20 && bytes("startup") > 0, "{parts:#?}");
    assert_eq!(bytes("symbols"), 0);
    node.end().await;
}
