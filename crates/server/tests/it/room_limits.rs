//! Tests the limits of room histories, and that the reply to a join names them.

use serde_json::{Value, json};

use crate::node::{PUBLISHER, Socket, TestNode};

const ROOMS: &str = r#"channel=[{pattern="room:*", kind="room", history=1000}]"#;

async fn fill(node: &TestNode, room: &str, messages: usize) {
    let message = json!({"event": "new_msg", "payload": {"body": "x".repeat(400)}});
    for _ in 0..messages {
        let request = node.client.post(node.http(&format!("/v1/topics/{room}/broadcast"))).bearer_auth(PUBLISHER);
        assert_eq!(request.json(&message).send().await.unwrap().status(), 202);
    }
}

/// Joins a room. Returns the length of its history, and the limit that the reply names.
async fn join(socket: &mut Socket, room: &str) -> (usize, Value) {
    let (_, reply) = socket.join(room, json!({})).await;
    (reply["history"].as_array().unwrap().len(), reply["limited_by"].clone())
}

#[tokio::test]
async fn history_of_a_thousand_chat_messages_is_whole() {
    let node = TestNode::start(&[ROOMS]).await;
    fill(&node, "room:a", 1_001).await;
    assert_eq!(join(&mut Socket::open(&node, "").await, "room:a").await, (1_000, Value::Null));
    node.end().await;
}

#[tokio::test]
async fn shortened_history_names_its_limit() {
    for limit in ["limits.room_history_bytes", "limits.rooms_bytes"] {
        let node = TestNode::start(&[ROOMS, &format!("{limit}=4KiB")]).await;
        let mut socket = Socket::open(&node, "").await;
        assert_eq!(join(&mut socket, "room:empty").await, (0, Value::Null));
        fill(&node, "room:a", 20).await;
        assert_eq!(join(&mut socket, "room:a").await, (8, json!(limit)));
        let metrics = node.metrics().await;
        assert!(!metrics.contains("tickwire_dropped_total{reason=\"room_history\"} 0\n"), "{metrics}");
        node.end().await;
    }
}

#[tokio::test]
async fn room_beyond_the_number_of_rooms_names_the_limit() {
    // One room has the events of the cluster.
    let node = TestNode::start(&[ROOMS, "limits.rooms=2"]).await;
    let mut socket = Socket::open(&node, "").await;
    assert_eq!(join(&mut socket, "room:a").await, (0, Value::Null));
    fill(&node, "room:b", 1).await;
    assert_eq!(join(&mut socket, "room:b").await, (0, json!("limits.rooms")));
    node.end().await;
}
