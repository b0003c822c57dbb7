//! Bars during faults: a minute has the quotes of all nodes that owned its symbol.

use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};
use tickwire_tests::{
    PUBLISH_KEY, Signal,
    cluster::{Cluster, Plan},
    eventually, eventually_or,
};

use crate::rooms::freeze;

/// Enough symbols to have owners on all nodes.
const SYMBOLS: usize = 12;
const MINUTE_US: i64 = 60_000_000;

/// The prices before, during and after a fault. Each one is another value of the bar, so a repeated quote changes nothing.
const LOW: i64 = 1;
const HIGH: i64 = 9;
const CLOSE: i64 = 5;

/// The start of a minute in the past.
fn first_minute() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_micros();
    (i64::try_from(now).unwrap() / MINUTE_US - 10) * MINUTE_US
}

/// Publishes a price of each symbol at a node, until no quote is rejected.
async fn publish(cluster: &Cluster, node: usize, ts: i64, price: i64) {
    let quote = |index| json!({"symbol": format!("S{index}"), "bid": price, "ask": price, "ts": ts});
    let quotes: Vec<_> = (0..SYMBOLS).map(quote).collect();
    eventually("all quotes are accepted", async || {
        let request = reqwest::Client::new().post(cluster.nodes[node].url("/v1/quotes")).bearer_auth(PUBLISH_KEY);
        let report: Value = request.json(&quotes).send().await.ok()?.json().await.ok()?;
        (report["accepted"].as_u64()? + report["duplicates"].as_u64()? == SYMBOLS as u64).then_some(())
    })
    .await;
}

/// Waits until every node has this many minutes of each symbol, each with all three prices.
async fn expect_whole_minutes(cluster: &Cluster, minutes: usize) {
    let has =
        |bar: &Value, name: &str, price: i64| bar[name].as_str().and_then(|text| text.parse().ok()) == Some(price);
    let is_whole = |bar: &Value| has(bar, "low", LOW) && has(bar, "high", HIGH) && has(bar, "close", CLOSE);
    for node in cluster.running() {
        for index in 0..SYMBOLS {
            let mut answer = Value::Null;
            let is_complete = eventually_or(async || {
                answer = node.get(&format!("/v1/bars/S{index}?interval=1m")).await.unwrap_or_default();
                answer["bars"].as_array().is_some_and(|bars| bars.len() == minutes && bars.iter().all(is_whole))
            });
            assert!(is_complete.await, "{} has {answer}", node.name);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rolling_restart_leaves_all_minutes_whole() {
    let mut cluster = Cluster::start(Plan::new(3).with(&["market.attract_max=0"])).await;
    let mut minute = first_minute();
    for index in 0..3 {
        let other = (index + 1) % 3;
        publish(&cluster, other, minute, LOW).await;
        cluster.nodes[index].drain().await;
        publish(&cluster, other, minute + 1, HIGH).await;
        cluster.start_again(index).await;
        cluster.agree().await;
        publish(&cluster, other, minute + 2, CLOSE).await;
        minute += MINUTE_US;
    }
    expect_whole_minutes(&cluster, 3).await;
    cluster.assert_no_errors();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn frozen_owner_adds_its_part_of_a_minute() {
    let cluster = Cluster::start(Plan::new(3).with(&["market.attract_max=0"])).await;
    let minute = first_minute();
    publish(&cluster, 0, minute, LOW).await;
    freeze(&cluster, 2).await;
    publish(&cluster, 0, minute + 1, HIGH).await;
    cluster.nodes[2].signal(Signal::CONT);
    cluster.agree().await;
    publish(&cluster, 0, minute + 2, CLOSE).await;
    expect_whole_minutes(&cluster, 1).await;
    cluster.assert_no_errors();
}
