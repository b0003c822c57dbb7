//! Bars of trades in clusters of real processes: drains, crashes and restarts.

mod databases;
mod exact;
mod recorded;

use std::{path::Path, time::SystemTime};

use serde_json::{Value, json};
use tickwire_tests::{
    PUBLISH_KEY,
    cluster::{Cluster, Node, Plan},
    eventually, eventually_or,
};

const MINUTE_US: i64 = 60_000_000;

/// Enough symbols to have owners on all nodes.
const SYMBOLS: usize = 12;

/// Nodes with a store in a folder of their own.
fn plan_with_stores(nodes: usize, folder: &Path) -> Plan {
    let store = |index: usize| vec![format!("store.path={}", folder.join(index.to_string()).display())];
    let plan = Plan { sets_of_each: (0..nodes).map(store).collect(), ..Plan::new(nodes) };
    plan.with(&["store.kind=embedded", "drain.delay=0s", "drain.spread=0s"])
}

/// Sends lines of NDJSON until no rejection is worth another attempt. Returns the last report.
async fn publish(node: &Node, lines: &str) -> Value {
    eventually("the trades are accepted or refused", async || {
        let request = reqwest::Client::new().post(node.url("/v1/quotes")).bearer_auth(PUBLISH_KEY);
        let request = request.header("content-type", "application/x-ndjson").body(lines.to_owned());
        let report: Value = request.send().await.ok()?.json().await.ok()?;
        let is_final = report["rejected"].as_array()?.iter().all(|rejection| rejection["retryable"] == false);
        is_final.then_some(report)
    })
    .await
}

/// The start of a minute that is less than a day ago. The next ten minutes are in the same day.
fn first_minute() -> i64 {
    let now = i64::try_from(SystemTime::UNIX_EPOCH.elapsed().unwrap().as_micros()).unwrap();
    (now / (60 * MINUTE_US) - 1) * 60 * MINUTE_US
}

/// Sends this trade for each symbol.
async fn trade(node: &Node, mut trade: Value) {
    let line = |index| {
        trade["symbol"] = json!(format!("S{index}"));
        format!("{trade}\n")
    };
    let report = publish(node, &(0..SYMBOLS).map(line).collect::<String>()).await;
    assert_eq!(report["rejected_total"], 0, "{report}");
}

/// The bars of trades of a symbol. Empty if there are none.
async fn bars(node: &Node, symbol: &str, interval: &str) -> Vec<Value> {
    let answer = node.get(&format!("/v1/bars/{symbol}?price=trade&interval={interval}&limit=10000")).await;
    answer.and_then(|answer| answer["bars"].as_array().cloned()).unwrap_or_default()
}

/// Waits until each symbol has these bars, written as high, volume and turnover.
async fn expect_bars(node: &Node, interval: &str, expected: &[&str]) {
    let shown = |bar: &Value| ["high", "volume", "turnover"].map(|name| bar[name].as_str().unwrap()).join(" ");
    for index in 0..SYMBOLS {
        let mut seen = Vec::new();
        eventually_or(async || {
            seen = bars(node, &format!("S{index}"), interval).await.iter().map(shown).collect();
            seen == expected
        })
        .await;
        assert_eq!(seen, expected, "S{index} {interval} at {}", node.name);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn minutes_add_up_to_their_day_through_restarts_and_corrections() {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(plan_with_stores(3, folder.path())).await;
    let minute = first_minute();
    trade(&cluster.nodes[0], json!({"trade": 1, "last": "2", "last_size": "1", "ts": minute})).await;
    expect_bars(&cluster.nodes[0], "1d", &["2 1 2"]).await;
    for node in &mut cluster.nodes {
        node.drain().await;
    }
    cluster.start_all_again().await;
    trade(&cluster.nodes[0], json!({"trade": 2, "last": "9", "last_size": "20", "ts": minute + 1})).await;
    trade(&cluster.nodes[0], json!({"trade": 3, "last": "3", "last_size": "300", "ts": minute + 5 * MINUTE_US})).await;
    let changes = [
        json!({"trade": 4, "last": "8", "last_size": "4000", "ts": minute + 2 * MINUTE_US}),
        json!({"trade": 2, "action": "cancel"}),
        json!({"trade": 4, "action": "correct", "last": "4", "last_size": "0.5"}),
    ];
    // Each node comes back with saved versions of bars that have changed since.
    for (index, change) in changes.into_iter().enumerate() {
        cluster.nodes[index].drain().await;
        trade(&cluster.nodes[(index + 1) % 3], change).await;
        cluster.start_again(index).await;
        cluster.agree().await;
    }
    expect_bars(&cluster.nodes[0], "1m", &["2 1 2", "4 0.5 2.0", "3 300 900"]).await;
    expect_bars(&cluster.nodes[1], "1d", &["4 301.5 904.0"]).await;
    cluster.assert_no_errors();
}

/// The index of the node that has built bars from the most trades.
async fn busiest_owner(cluster: &Cluster) -> usize {
    let mut trades = Vec::new();
    for node in &cluster.nodes {
        trades.push(node.metric("tickwire_bars_updates_total", "").await);
    }
    (0..trades.len()).max_by(|one, other| trades[*one].total_cmp(&trades[*other])).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topics_name_the_node_that_is_away_with_its_volumes() {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(plan_with_stores(2, folder.path())).await;
    trade(&cluster.nodes[0], json!({"trade": 1, "last": "2", "last_size": "1"})).await;
    // A node notes its peers with each save, before it saves values.
    let saved = async || cluster.nodes[0].metric("tickwire_store_saved_total", "").await;
    eventually("the trades are saved", async || (saved().await > 0.0).then_some(())).await;
    cluster.nodes[1].kill().await;
    cluster.agree().await;
    let expected = format!(r#""missing":["{}"]"#, cluster.nodes[1].name);
    for topic in ["stats:S0", "bars:S0:1m:trade", "top:active"] {
        let mut events = reqwest::get(cluster.nodes[0].url(&format!("/v1/stream?topics={topic}"))).await.unwrap();
        let mut text = String::new();
        while !(text.contains("snapshot") && text.ends_with("\n\n")) {
            text.push_str(std::str::from_utf8(&events.chunk().await.unwrap().unwrap()).unwrap());
        }
        assert!(text.contains(&expected), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_that_starts_first_shows_no_older_price() {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(plan_with_stores(3, folder.path()).with(&["market.stale_after=1m"])).await;
    let minute = first_minute();
    for (index, last) in ["1", "2", "3"].into_iter().enumerate() {
        trade(&cluster.nodes[2], json!({"trade": last, "last": last, "ts": minute + i64::try_from(index).unwrap()}))
            .await;
        let is_saved =
            async || (cluster.nodes[index].metric("tickwire_store_saved_total", "").await > 0.0).then_some(());
        eventually("the node has saved", is_saved).await;
        cluster.nodes[index].drain().await;
    }
    let prices = async |node: &Node| {
        let price = async |index| Some(node.get(&format!("/v1/quotes/S{index}")).await?["last"].clone());
        futures_util::future::join_all((0..SYMBOLS).map(price)).await
    };
    cluster.start_again(0).await;
    assert_eq!(prices(&cluster.nodes[0]).await, vec![None; SYMBOLS]);
    cluster.start_again(1).await;
    cluster.start_again(2).await;
    let first = eventually("all have a price", async || {
        prices(&cluster.nodes[0]).await.into_iter().collect::<Option<Vec<_>>>()
    })
    .await;
    assert_eq!(first, ["3"; SYMBOLS]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg(target_os = "linux")]
async fn node_with_full_memory_refuses_only_new_symbols() {
    let cluster = Cluster::start(Plan::new(1).with(&["limits.memory=80MiB"])).await;
    let node = &cluster.nodes[0];
    let line = |number| format!("{}\n", json!({"symbol": format!("S{number}"), "trade": true, "last": "1"}));
    let mut numbers = 0..;
    let refusal = eventually("a symbol is refused", async || {
        let report = publish(node, &numbers.by_ref().take(1_000).map(line).collect::<String>()).await;
        report["rejected"].get(0).cloned()
    })
    .await;
    assert_eq!(refusal["code"], "memory_full");
    assert_eq!(publish(node, &line(0)).await["accepted"], 1);
    assert!(node.metric("tickwire_memory_history_ratio", "").await < 0.5);
}
