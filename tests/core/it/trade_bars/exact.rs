//! An acknowledged trade counts exactly once, and a correction reaches all that its trade has reached.

use serde_json::json;
use tickwire_tests::{
    PUBLISH_KEY,
    cluster::{Cluster, Node, Plan},
    eventually,
};

use super::{MINUTE_US, SYMBOLS, bars, busiest_owner, expect_bars, first_minute, plan_with_stores, publish, trade};

/// Waits until the day of each symbol has this low, volume and mark.
async fn expect_days(node: &Node, expected: (&str, &str, bool)) {
    for index in 0..SYMBOLS {
        eventually(&format!("the day of S{index} is {expected:?}"), async || {
            let day = node.get(&format!("/v1/quotes/S{index}")).await?["stats"]["day"].take();
            (day["low"] == expected.0 && day["volume"] == expected.1 && (day["gap"] == true) == expected.2)
                .then_some(())
        })
        .await;
    }
}

async fn assert_no_gaps(node: &Node) {
    for (index, interval) in (0..SYMBOLS).flat_map(|index| ["1s", "1m", "1d"].map(|interval| (index, interval))) {
        let bars = bars(node, &format!("S{index}"), interval).await;
        assert!(bars.iter().all(|bar| bar["gap"] != true), "S{index} {interval}: {bars:?}");
    }
}

/// Kills a node right after the answer, and sends the last trade again.
async fn crash_costs_nothing(mut cluster: Cluster, is_restarted: bool) {
    let minute = first_minute();
    let numbered = |id: i64| json!({"trade": id, "last": "2", "last_size": "1", "ts": minute + id});
    trade(&cluster.nodes[0], numbered(1)).await;
    expect_bars(&cluster.nodes[0], "1m", &["2 1 2"]).await;
    let owner = busiest_owner(&cluster).await;

    for id in 2..=9 {
        trade(&cluster.nodes[owner], numbered(id)).await;
    }
    cluster.nodes[owner].kill().await;
    if is_restarted {
        cluster.start_again(owner).await;
    } else {
        cluster.agree().await;
    }

    let node = &cluster.nodes[(owner + 1) % cluster.nodes.len()];
    trade(node, numbered(9)).await;
    trade(node, numbered(10)).await;
    expect_bars(node, "1m", &["2 10 20"]).await;
    expect_bars(node, "1d", &["2 10 20"]).await;
    expect_days(node, ("2", "10", false)).await;
    assert_no_gaps(node).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn crash_of_an_owner_costs_no_trade_even_without_a_store() {
    crash_costs_nothing(Cluster::start(Plan::new(3).with(&["market.attract_max=0"])).await, false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn crash_of_an_owner_marks_no_day_while_its_store_is_away() {
    let folder = tempfile::tempdir().unwrap();
    crash_costs_nothing(Cluster::start(plan_with_stores(3, folder.path())).await, false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn crash_of_a_node_without_peers_costs_no_trade() {
    let folder = tempfile::tempdir().unwrap();
    crash_costs_nothing(Cluster::start(plan_with_stores(1, folder.path())).await, true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cancelled_price_leaves_the_day_or_marks_it() {
    let cluster = Cluster::start(Plan::new(1).with(&["trades.remembered_min=2", "trades.remembered_max=2"])).await;
    let node = &cluster.nodes[0];
    let minute = first_minute();
    let priced = |id: i64, price| json!({"trade": id, "last": price, "last_size": "1", "ts": minute + id * MINUTE_US});

    for (id, price) in [(1, "5"), (2, "4"), (3, "6"), (4, "1")] {
        trade(node, priced(id, price)).await;
    }
    trade(node, json!({"trade": 4, "action": "cancel"})).await;
    expect_days(node, ("4", "3", false)).await;

    for index in 0..SYMBOLS {
        let oldest = async || Some(node.get(&format!("/v1/trades/S{index}")).await?["trades"][0]["trade"].take());
        eventually("the first trade is forgotten", async || oldest().await.filter(|id| id != "1")).await;
    }
    let forgotten = |index| format!("{}\n", json!({"symbol": format!("S{index}"), "trade": 1, "action": "cancel"}));
    let report = publish(node, &(0..SYMBOLS).map(forgotten).collect::<String>()).await;
    assert_eq!(report["rejected"][0]["code"], "unknown_trade");
    expect_days(node, ("4", "3", true)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn publisher_that_counts_again_loses_no_record() {
    let cluster = Cluster::start(Plan::new(1)).await;
    let node = &cluster.nodes[0];
    let minute = first_minute();

    for (ts, price) in [(minute, "2"), (minute + 1_000, "3"), (minute + 1_000, "3")] {
        trade(node, json!({"trade": 1, "last": price, "last_size": "1", "ts": ts})).await;
        trade(node, json!({"id": "1", "bid": price, "ask": "9", "ts": ts})).await;
    }

    expect_bars(node, "1m", &["3 2 5"]).await;
    assert_eq!(node.get("/v1/quotes/S0").await.unwrap()["bid"], "3");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn filled_minutes_of_an_outage_have_a_gap_on_every_page() {
    let cluster = Cluster::start(Plan::new(1)).await;
    let node = &cluster.nodes[0];
    let first = first_minute();
    trade(node, json!({"trade": 1, "last": "2", "last_size": "1", "ts": first})).await;
    trade(node, json!({"trade": 2, "last": "2", "last_size": "1", "ts": first + 2 * MINUTE_US})).await;
    trade(node, json!({"trade": 3, "last": "2", "last_size": "1", "ts": first + 9 * MINUTE_US})).await;
    let invalid = json!({"symbol": "S0", "trade": 4, "last": "-2", "last_size": "1", "ts": first + 9 * MINUTE_US + 1});
    assert_eq!(publish(node, &invalid.to_string()).await["rejected_total"], 1);
    eventually("the last bar has a gap", async || bars(node, "S0", "1m").await.pop().filter(|bar| bar["gap"] == true))
        .await;

    let gaps = async |query: String| {
        let page = node.get(&format!("/v1/bars/S0?interval=1m&fill=true{query}")).await.unwrap();
        Vec::from_iter(page["bars"].as_array().unwrap().iter().map(|bar| bar["gap"] == true))
    };
    let whole = gaps(String::new()).await;
    assert_eq!((whole[1], &whole[3..]), (false, &[true; 7][..]));
    for minutes in [2, 5, 9] {
        let before = first + i64::try_from(minutes).unwrap() * MINUTE_US;
        assert_eq!(gaps(format!("&before={before}")).await, whole[..minutes]);
    }
}

/// As docs/history.md says.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn imported_second_removes_a_bad_trade_from_all_intervals() {
    let folder = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(plan_with_stores(1, folder.path())).await;
    let node = &cluster.nodes[0];
    let first = first_minute();
    for (after_us, price) in [(0, "5"), (1, "900"), (2 * MINUTE_US, "6")] {
        trade(node, json!({"trade": price, "last": price, "last_size": "1", "ts": first + after_us})).await;
    }
    expect_bars(node, "1d", &["900 3 911"]).await;

    for index in 0..SYMBOLS {
        let url = node.url(&format!("/v1/bars/S{index}?interval=1s&price=trade&replace=true"));
        let request = reqwest::Client::new().post(url).bearer_auth(PUBLISH_KEY).header("content-type", "text/csv");
        let table = format!("time,open,high,low,close,volume,turnover\n{first},5,5,5,5,1,5\n");
        let response = request.body(table).send().await.unwrap();
        assert!(response.status().is_success(), "{:?}", response.text().await);
    }
    for interval in ["1s", "5s", "1m"] {
        expect_bars(node, interval, &["5 1 5", "6 1 6"]).await;
    }
    expect_bars(node, "1d", &["6 2 11"]).await;
}
