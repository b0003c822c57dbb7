//! Each example works on three nodes as the guide says.

use serde_json::{Value, json};
use tickwire_examples::{chat, orders, presence, refresh, telemetry, ticker};
use tickwire_testing::{Client, eventually, start, start_with};

fn quote(bid: &str) -> Value {
    json!({"symbol": "EURUSD", "bid": bid, "ask": "2"})
}

#[tokio::test]
async fn chat_message_reaches_all_nodes() {
    let cluster = start(3, chat::app).await;
    let mut clients = Vec::new();
    for node in 0..3 {
        clients.push(cluster.join(node, "chat:lobby").await);
    }
    assert_eq!(clients[0].push("message", json!({"text": "hello"})).await, Ok(json!({})));
    for client in &mut clients {
        assert_eq!(client.receive("message").await, json!({"text": "hello"}));
    }
    cluster.stop().await;
}

#[tokio::test]
async fn ticker_returns_the_newest_quote_and_answers_pings() {
    let cluster = start(3, ticker::app).await;
    let unknown = cluster.join_as(0, "quote:EURUSD", json!({}), json!({})).await;
    assert_eq!(unknown.unwrap_err(), json!({"reason": "unknown symbol"}));
    for node in 0..3 {
        cluster.publish(0, quote("1.1")).await;
        let client = cluster.join(node, "quote:EURUSD").await;
        assert_eq!(client.response()["bid"], "1.1");
        assert_eq!(client.push("ping", json!({})).await, Ok(json!({"pong": 1})));
        assert_eq!(client.push("ping", json!({})).await, Ok(json!({"pong": 2})));
        cluster.publish(1, quote("1.2")).await;
        assert_eq!(client.push("latest", json!({})).await.unwrap()["bid"], "1.2");
        assert_eq!(client.push("other", json!({})).await, Err(json!({"reason": "unknown event"})));
    }
    cluster.stop().await;
}

async fn sum(client: &mut Client, expected: Value) {
    eventually(&expected.to_string(), async || client.receive("sum").await == expected).await;
}

#[tokio::test]
async fn orders_of_all_nodes_are_added_up_also_after_a_crash() {
    let mut cluster = start_with(3, &["app.amount_max=10", "app.sum_every=20ms"], orders::app).await;
    let guest = cluster.join_as(0, "orders:all", json!({"sub": "eve"}), json!({})).await;
    assert_eq!(guest.unwrap_err(), json!({"reason": "only for traders"}));
    let trader = |user: &str| json!({"sub": user, "role": "trader"});
    let ann = cluster.join_as(1, "orders:all", trader("ann"), json!({})).await.unwrap();
    let mut bob = cluster.join_as(2, "orders:all", trader("bob"), json!({})).await.unwrap();
    assert_eq!(ann.push("order", json!({"amount": 11})).await, Err(json!({"reason": "too large"})));
    assert_eq!(ann.push("order", json!({})).await.unwrap_err()["reason"], "invalid_payload");
    bob.push("order", json!({"amount": 1})).await.unwrap();
    ann.push("order", json!({"amount": 10})).await.unwrap();
    assert_eq!(bob.receive("order").await, json!({"user": "ann", "amount": 10}), "not the own order");
    sum(&mut bob, json!({"orders": 2, "by": "n0"})).await;
    let counts: Vec<_> = cluster.call(0, "count", Value::Null).await.iter().map(|it| it["answer"].clone()).collect();
    assert_eq!(counts, [0, 1, 1]);
    assert_eq!(cluster.observe(0, "nodes").await[2]["program"], env!("CARGO_PKG_VERSION"));
    cluster.kill(0).await;
    // The crash may have cost a broadcast, so the client is told to join again.
    bob.receive("phx_error").await;
    sum(&mut bob, json!({"orders": 2, "by": "n1"})).await;
    cluster.stop().await;
}

#[tokio::test]
async fn symbol_is_refreshed_on_all_other_nodes() {
    let cluster = start(3, refresh::app).await;
    assert_eq!(cluster.value(1).refresh_others("EURUSD").await, ["n0", "n2"]);
    cluster.publish(0, quote("1.1")).await;
    assert_eq!(cluster.value(1).refresh_others("EURUSD").await, [""; 0]);
    for (node, is_cached) in [(0, true), (1, false), (2, true)] {
        assert_eq!(cluster.value(node).quotes.lock().await.contains_key("EURUSD"), is_cached, "node {node}");
    }
    cluster.stop().await;
}

#[tokio::test]
async fn floor_lists_its_users_and_keeps_its_notice_after_a_crash() {
    let settings = [r#"channel=[{pattern="floor:*",kind="app",presence=true}]"#];
    let mut cluster = start_with(3, &settings, presence::app).await;
    let mut ann = cluster.join_as(0, "floor:fx", json!({"sub": "ann"}), json!({})).await.unwrap();
    assert!(ann.receive("presence_state").await.get("ann").is_some());
    let bob = cluster.join_as(1, "floor:fx", json!({"sub": "bob"}), json!({})).await.unwrap();
    eventually("bob joins", async || ann.receive("presence_diff").await["joins"].get("bob").is_some()).await;
    assert_eq!(ann.push("who", json!({})).await, Ok(json!({"users": ["ann", "bob"]})));
    bob.push("notice", json!({"text": "closed at noon"})).await.unwrap();
    assert_eq!(ann.receive("notice").await, json!({"text": "closed at noon"}));
    drop(bob);
    eventually("bob leaves", async || ann.receive("presence_diff").await["leaves"].get("bob").is_some()).await;
    cluster.kill(1).await;
    assert_eq!(cluster.join(2, "floor:fx").await.response(), &json!({"notice": {"text": "closed at noon"}}));
    // The entry for the own channel has not replaced the built-in ones.
    cluster.join(2, "ticker:EURUSD").await;
    cluster.stop().await;
}

#[tokio::test]
async fn requests_are_measured_on_their_node_and_events_reach_all() {
    let cluster = start(3, telemetry::app).await;
    cluster.publish(0, quote("1.1")).await;
    let client = cluster.join(1, "prices").await;
    client.push("ask", json!({"symbol": "EURUSD"})).await.unwrap();
    client.push("ask", json!({"symbol": "XAU"})).await.unwrap_err();
    assert_eq!(cluster.metric(1, "prices_request_seconds_count").await, Some(2.0));
    assert_eq!(cluster.metric(1, r#"prices_request_seconds_bucket{le="10"}"#).await, Some(2.0));
    assert_eq!(cluster.metric(1, r#"prices_requests_total{found="false"}"#).await, Some(1.0));
    assert_eq!(cluster.metric(0, "prices_request_seconds_count").await, None);
    let is_meant = |row: &Value| row["event"] == "price_unknown" && row["detail"] == "XAU" && row["node"] == "n1";
    eventually("the event arrives", async || cluster.observe(2, "events").await.iter().any(is_meant)).await;
    cluster.stop().await;
}

#[tokio::test]
async fn traders_continue_after_a_crash() {
    let mut cluster = start_with(3, &["app.sum_every=10ms"], orders::app).await;
    let refused = cluster.join_as(1, "orders:all", json!({"sub": "bob"}), json!({})).await;
    assert_eq!(refused.unwrap_err(), json!({"reason": "only for traders"}));
    cluster.kill(0).await;
    let mut ann = cluster.join_as(1, "orders:all", json!({"role": "trader"}), json!({})).await.unwrap();
    assert_eq!(ann.receive("sum").await["by"], "n1");
    cluster.stop().await;
}
