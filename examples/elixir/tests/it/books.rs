//! Book records that own code publishes, on three nodes.

use tickwire::{App, json};
use tickwire_testing::{eventually, start};

#[tokio::test]
async fn own_code_on_any_node_sees_a_gap_and_repairs_the_book() {
    let cluster = start(3, || App::new(async |node| Ok(node))).await;
    let record = |kind, seq, price| json!({"symbol": "ACME", "book": kind, "book_seq": seq, "bids": [[price, "1"]]});
    for index in 0..3 {
        let node = cluster.value(index);
        node.publish_acked(record("snapshot", 1, "9.50")).await.unwrap();
        assert_eq!(node.publish_acked(record("delta", 2, "x")).await.unwrap_err().code(), "invalid_book");
        assert_eq!(node.publish_acked(record("delta", 3, "9.60")).await.unwrap_err().code(), "book_gap");
    }
    cluster.value(0).publish(record("snapshot", 3, "9.70")).unwrap();
    cluster.value(0).publish_acked(record("delta", 4, "9.80")).await.unwrap();
    eventually("the repaired book", async || {
        let client = cluster.join(1, "book:ACME").await;
        client.response()["status"] == "ok" && client.response()["bids"] == json!([["9.80", "1"], ["9.70", "1"]])
    })
    .await;
    cluster.stop().await;
}
