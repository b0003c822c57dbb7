//! Idempotency keys across nodes.

use std::time::Duration;

use serde_json::json;

use crate::tests::cluster::{Guest, TestCluster, eventually};

/// A client without an answer repeats its request at another node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idempotency_keys_are_valid_in_the_whole_cluster() {
    let cluster = TestCluster::start(3, &[]).await;
    let mut guest = Guest::join(&cluster.nodes[0], "hall:1").await;
    for key in ["a", "b", "c", "d"] {
        let body = json!({"event": "news", "payload": key});
        for (index, node) in cluster.nodes.iter().enumerate() {
            let send = async || {
                let path = "/v1/topics/hall:1/broadcast";
                let answer = node.post(path, body.clone(), &[("idempotency-key", key)]).await;
                (answer.status().as_u16(), answer.headers().contains_key("idempotent-replayed"))
            };
            // The owner of the key may learn the result after the response.
            eventually("the key is done", async || send().await != (409, false)).await;
            if index > 0 {
                assert_eq!(send().await, (202, true));
            }
        }
        assert_eq!(guest.hears(1).await, [json!(key)]);
    }
    assert_eq!(guest.next_within(Duration::from_millis(100)).await, None);
    cluster.end().await;
}
