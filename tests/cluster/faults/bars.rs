//! Bars during faults: a minute has the quotes of all nodes that owned its symbol.

use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};
use tickwire_tests::{
    PUBLISH_KEY, Signal,
    cluster::{Cluster, Node, Plan},
    eventually, eventually_or, soon,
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

/// Publishes trades of each symbol without a pause. Their price is their number.
async fn keep_trading(node: &Node) {
    let client = reqwest::Client::new();
    for number in 1..u32::MAX {
        let trade = |index| json!({"symbol": format!("S{index}"), "trade": number, "last": number, "last_size": 1});
        let trades: Vec<_> = (0..SYMBOLS).map(trade).collect();
        client.post(node.url("/v1/quotes")).bearer_auth(PUBLISH_KEY).json(&trades).send().await.unwrap();
    }
}

/// The number of each symbol's newest trade, if it has one.
async fn newest_trades(node: &Node) -> Vec<Option<u32>> {
    let mut numbers = Vec::new();
    for index in 0..SYMBOLS {
        let page = eventually("trades", async || node.get(&format!("/v1/trades/S{index}?limit=1")).await).await;
        numbers.push(page["trades"][0]["price"].as_str().map(|price| price.parse().unwrap()));
    }
    numbers
}

/// Otherwise a resent trade would count in the bars of both owners.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make test-faults: slow"]
async fn next_owner_knows_each_trade_that_was_saved_before_a_crash() {
    let folder = tempfile::tempdir().unwrap();
    let path = |node: usize| format!("store.path={}/{node}", folder.path().display());
    let sets_of_each = (0..2).map(|node| vec!["store.kind=embedded".to_owned(), path(node)]).collect();
    let plan = Plan { sets_of_each, ..Plan::new(2) };
    let mut cluster = Cluster::start(plan.with(&["market.attract_max=0"])).await;

    let crash_after_a_save = async {
        while cluster.nodes[1].metric("tickwire_store_saved_total", "").await < 50.0 {}
        cluster.nodes[1].signal(Signal::KILL);
    };
    tokio::select! {
        () = soon("some saves", crash_after_a_save) => {}
        () = keep_trading(&cluster.nodes[1]) => {}
    }
    cluster.nodes[1].ended().await;
    let known = newest_trades(&cluster.nodes[0]).await;

    // Alone, the crashed node shows what its store has.
    cluster.nodes[0].kill().await;
    cluster.nodes[1].spawn();
    cluster.nodes[1].ready().await;
    let saved = newest_trades(&cluster.nodes[1]).await;

    assert!(saved.iter().any(Option::is_some), "nothing was saved");
    assert!(saved.iter().zip(&known).all(|(saved, known)| saved <= known), "saved {saved:?}, but known {known:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make test-faults: slow"]
async fn former_owner_removes_expired_bars_soon_after_its_start() {
    /// More than the memory keeps, over two hours.
    const TIMES: i64 = 480;
    /// The first round of the retention can come before the node knows the owners.
    const SECOND_ROUND: std::time::Duration = std::time::Duration::from_secs(30);

    let folder = tempfile::tempdir().unwrap();
    let directory = |node: usize| folder.path().join(node.to_string());
    let sets_of_each = (0..2).map(|node| vec![format!("store.path={}", directory(node).display())]).collect();
    let plan = Plan { sets_of_each, ..Plan::new(2) };
    let mut cluster =
        Cluster::start(plan.with(&["store.kind=embedded", "bars.keep_1s=1h", "market.attract_max=0"])).await;
    let seconds = async |node: &Node, index| {
        let answer = node.get(&format!("/v1/bars/S{index}?interval=1s&limit=10000")).await?;
        answer["bars"].as_array().filter(|_| answer["missing"].is_null()).map(Vec::len)
    };

    // The first node saves all bars, and then half of the symbols leave it.
    cluster.nodes[1].drain().await;
    let first = first_minute() / MINUTE_US / 1_440 * 1_440 * MINUTE_US - 1_440 * MINUTE_US;
    for step in 0..TIMES {
        publish(&cluster, 0, first + step * MINUTE_US / 4, CLOSE).await;
    }
    cluster.start_again(1).await;
    cluster.agree().await;

    for (index, node) in cluster.nodes.iter_mut().enumerate() {
        node.drain().await;
        std::fs::remove_file(directory(index).join("retention.json")).unwrap();
    }
    cluster.start_all_again().await;
    tokio::time::sleep(SECOND_ROUND).await;
    for index in 0..SYMBOLS {
        let has_expired = |count: &usize| (1..usize::try_from(TIMES).unwrap()).contains(count);
        eventually("the first seconds are removed", async || {
            seconds(&cluster.nodes[0], index).await.filter(has_expired)
        })
        .await;
    }
}
