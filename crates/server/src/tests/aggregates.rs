//! Bars of symbols whose owner changes or is unreachable.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::tests::cluster::{Guest, PATIENCE, TestCluster, TestNode};

const MINUTE: i64 = 60_000_000;

/// The start of a recorded hour, in 2024.
const HOUR: i64 = 1_714_554_000_000_000;

/// Publishes a quote with a time in this minute of the hour. The price is the number of the minute.
async fn publish(node: &TestNode, symbol: &str, minute: i64) {
    let quote = json!({"symbol": symbol, "bid": minute, "ask": minute, "ts": HOUR + minute * MINUTE});
    let answer: Value = node.post("/v1/quotes", quote, &[]).await.json().await.unwrap();
    assert_eq!(answer["accepted"], 1, "{answer}");
}

/// The closing prices that a client knows, by minute. It reads events until the bar of a minute has arrived.
async fn until(guest: &mut Guest, minute: i64) -> BTreeMap<i64, String> {
    let mut known = BTreeMap::new();
    let mut keep = |bar: &Value| {
        let start = (bar["start"].as_i64().unwrap() - HOUR) / MINUTE;
        known.insert(start, bar["close"].as_str().unwrap().to_owned());
        start == minute
    };
    let mut is_there = guest.joined["bars"].as_array().unwrap().iter().any(&mut keep);
    while !is_there {
        is_there = keep(&guest.next().await[4]);
    }
    known
}

fn minutes(minutes: std::ops::RangeInclusive<i64>) -> BTreeMap<i64, String> {
    minutes.map(|minute| (minute, minute.to_string())).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bars_topic_continues_when_its_symbol_moves() {
    let mut cluster = TestCluster::start(3, &[]).await;
    let symbol = cluster.symbol_of(0);
    publish(&cluster.nodes[1], &symbol, 1).await;
    let topic = format!("bars:{symbol}:1m");
    let mut guests = Vec::new();
    for node in &cluster.nodes[1..] {
        guests.push(Guest::join(node, &topic).await);
    }
    publish(&cluster.nodes[1], &symbol, 2).await;
    let going = cluster.nodes.remove(0);
    going.node.lifecycle.stop.drain();
    tokio::time::timeout(PATIENCE, going.ended).await.expect("the drain ends").unwrap().unwrap();
    for minute in 3..=5 {
        publish(&cluster.nodes[0], &symbol, minute).await;
    }
    for guest in &mut guests {
        assert_eq!(until(guest, 5).await, minutes(1..=5));
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bars_of_each_interval_come_from_the_owner() {
    let cluster = TestCluster::start(2, &[]).await;
    let symbol = cluster.symbol_of(1);
    for minute in 10..=12 {
        publish(&cluster.nodes[0], &symbol, minute).await;
    }
    let mut guest = Guest::join(&cluster.nodes[0], &format!("bars:{symbol}:1m")).await;
    let mut merged = Guest::join(&cluster.nodes[0], &format!("bars:{symbol}:5m")).await;
    publish(&cluster.nodes[0], &symbol, 16).await;
    let mut expected = minutes(10..=12);
    expected.extend(minutes(16..=16));
    assert_eq!(until(&mut guest, 16).await, expected);
    assert_eq!(until(&mut merged, 15).await, BTreeMap::from([(10, "12".to_owned()), (15, "16".to_owned())]));
    let quote: Value =
        reqwest::get(cluster.nodes[0].http(&format!("/v1/quotes/{symbol}"))).await.unwrap().json().await.unwrap();
    assert_eq!(quote["bid"], json!("16"));
    // The owner answers, but these quotes are older than 24 hours.
    let statistics = Guest::join(&cluster.nodes[0], &format!("stats:{symbol}")).await;
    assert_eq!((&statistics.joined["updates"], &quote["stats"]["updates"]), (&json!(0), &json!(0)));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn join_is_refused_if_the_owner_is_unreachable() {
    let cluster = TestCluster::start(2, &[]).await;
    let symbol = cluster.symbol_of(1);
    publish(&cluster.nodes[0], &symbol, 1).await;
    cluster.network.cut(&cluster.nodes[0].id, &cluster.nodes[1].id);
    let refused = Guest::try_join(&cluster.nodes[0], &format!("bars:{symbol}:1m"), "").await.unwrap_err();
    assert_eq!(refused["response"]["reason"], "owner_unreachable");
    let stream = reqwest::get(cluster.nodes[0].http(&format!("/v1/stream?topics=stats:{symbol}"))).await.unwrap();
    assert_eq!(stream.status(), 503);
    cluster.end().await;
}
