//! Configurations that used to open more, or offer less, than their authors expected.

use std::time::Duration;

use serde_json::{Value, json};

use crate::{
    catch_all::MqttClient,
    node::{Socket, TestNode},
};

const MINUTE: Duration = Duration::from_secs(60);
const LOCKED: &str = "auth.anonymous.read=false";
const ONLY_ROOMS: &str = "channel=[{pattern='room:*', kind='room'}]";

async fn get(node: &TestNode, path: &str, token: &str) -> reqwest::Response {
    node.client.get(node.http(path)).bearer_auth(token).send().await.unwrap()
}

#[tokio::test]
async fn token_limits_its_symbols_without_a_rule_for_tickers() {
    let node = TestNode::start(&[ONLY_ROOMS, LOCKED, "topics.built_in=[]"]).await;
    node.publish(json!([{"symbol": "FREE", "bid": "1"}, {"symbol": "PAID", "bid": "2"}])).await;
    let token = node.token("ann", &["ticker:FREE", "book:*"], MINUTE);
    assert_eq!(get(&node, "/v1/quotes/FREE", &token).await.status(), 200);
    for route in ["quotes", "trades", "bars", "books"] {
        assert_eq!(get(&node, &format!("/v1/{route}/PAID"), &token).await.status(), 403, "{route}");
    }
    node.end().await;
}

#[tokio::test]
async fn pages_of_quotes_name_only_readable_symbols() {
    let node = TestNode::start(&[LOCKED]).await;
    node.publish(('A'..='J').map(|symbol| json!({"symbol": symbol, "bid": "1"})).collect()).await;
    let token = node.token("ann", &["ticker:C", "ticker:D", "ticker:H"], MINUTE);
    for limit in 1..=11 {
        let mut seen = String::new();
        let mut after = Some(String::new());
        while let Some(position) = after {
            assert!(seen.ends_with(&position), "next is {position} after {seen}");
            let path = format!("/v1/quotes?limit={limit}&after={position}");
            let page: Value = get(&node, &path, &token).await.json().await.unwrap();
            let quotes = page["quotes"].as_array().unwrap();
            assert!(quotes.len() <= limit);
            seen.extend(quotes.iter().map(|quote| quote["symbol"].as_str().unwrap()));
            after = page["next"].as_str().map(str::to_owned);
        }
        assert_eq!(seen, "CDH", "limit {limit}");
    }
    node.end().await;
}

#[tokio::test]
async fn node_serves_market_data_beside_devices_and_rooms_and_nothing_unnamed() {
    for set in ["log.level=info", "mqtt.websocket=true", ONLY_ROOMS] {
        let node = TestNode::start(&["channel=[]", set]).await;
        let join = async |topic| Socket::open(&node, "").await.join(topic, json!({})).await.0;
        for topic in ["ticker:A", "trades:A", "book:A", "bars:A:1m", "stats:A", "top:active"] {
            assert_eq!(join(topic).await, "ok", "{topic} with {set}");
        }
        for (topic, exists) in [("room:a", set == ONLY_ROOMS), ("state:a", false), ("doc:a", false)] {
            assert_eq!(join(topic).await == "ok", exists, "{topic} with {set}");
        }
        node.end().await;
    }
}

#[tokio::test]
async fn reader_of_a_book_cannot_write_it_on_a_node_with_mqtt() {
    let node = TestNode::start(&["mqtt.websocket=true", "channel=[]", LOCKED]).await;
    let token = node.token("ann", &["ticker:A", "book:A"], MINUTE);
    let mut socket = Socket::open(&node, &format!("&token={token}")).await;
    assert_eq!(socket.join("book:A", json!({})).await.0, "ok");

    socket.send(json!(["1", "2", "book:A", "message", {"bids": [["1", "1"]]}])).await;
    assert_eq!(socket.reply().await.1["reason"], "unhandled event");
    node.end().await;
}

#[tokio::test]
async fn wildcard_of_mqtt_leaves_out_the_symbol_of_check() {
    let node = TestNode::start(&["mqtt.websocket=true"]).await;
    node.publish(json!({"symbol": "TICKWIRE.CHECK", "bid": "1"})).await;
    let mut client = MqttClient::connect(&node, &node.token("ann", &["*"], MINUTE)).await;
    assert!(client.subscribe("ticker/#").await);
    for symbol in ["FIRST", "SECOND"] {
        node.publish(json!({"symbol": symbol, "bid": "1"})).await;
        let received = String::from_utf8_lossy(&client.next().await).into_owned();
        assert!(received.contains(symbol) && !received.contains("TICKWIRE"), "{received}");
    }
    drop(client);
    node.end().await;
}
