//! Bars of trades in a database that all nodes share.

use serde_json::json;
use tickwire_tests::{
    PUBLISH_KEY,
    cluster::{Cluster, Plan},
    databases::{Database, Kind},
};

use super::{MINUTE_US, SYMBOLS, expect_bars, first_minute, publish, trade};

/// Restarts a cluster while its database is down, and repeats a trade.
async fn volumes_survive_a_start_without_the_database(kind: Kind) {
    let mut database = Database::start(kind).await;
    let [kind, url] = database.settings();
    let mut cluster = Cluster::start(Plan::new(2).with(&[&kind, &url, "drain.delay=0s", "drain.spread=0s"])).await;
    let minute = first_minute();
    let mut first = json!({"trade": 1, "last": "2", "last_size": "0.1", "ts": minute});
    trade(&cluster.nodes[0], first.clone()).await;
    trade(&cluster.nodes[1], json!({"trade": 2, "last": "9", "last_size": "5", "ts": minute + MINUTE_US})).await;
    trade(&cluster.nodes[0], json!({"trade": 2, "action": "correct", "last": "3", "last_size": "20"})).await;
    expect_bars(&cluster.nodes[0], "1m", &["2 0.1 0.2", "3 20 60"]).await;
    for node in &mut cluster.nodes {
        node.drain().await;
    }
    database.stop();
    cluster.start_all_again_despite(&["formation", "store"]).await;
    let view = cluster.nodes[0].admin("/cluster").await.unwrap();
    assert!(view["pending"].as_array().unwrap().contains(&json!("store")), "{view}");

    first["symbol"] = json!("S0");
    let request = reqwest::Client::new().post(cluster.nodes[0].url("/v1/quotes")).bearer_auth(PUBLISH_KEY);
    let refusal = request.json(&first).send().await.unwrap().text().await.unwrap();
    assert!(refusal.contains("store_not_open"), "{refusal}");
    database.start_again(&[]).await;
    cluster.agree().await;
    assert_eq!(publish(&cluster.nodes[0], &first.to_string()).await["duplicates"], 1);
    trade(&cluster.nodes[1], json!({"trade": 3, "last": "4", "last_size": "300", "ts": minute + MINUTE_US + 1})).await;
    expect_bars(&cluster.nodes[0], "1m", &["2 0.1 0.2", "4 320 1260"]).await;
    expect_bars(&cluster.nodes[1], "1d", &["4 320.1 1260.2"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn postgres_keeps_volumes_and_repetitions_wait_for_it() {
    volumes_survive_a_start_without_the_database(Kind::Postgres).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn redis_keeps_volumes_and_repetitions_wait_for_it() {
    volumes_survive_a_start_without_the_database(Kind::Redis).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn repetitions_wait_for_one_absent_database_of_two() {
    let mut databases = [Database::start(Kind::Redis).await, Database::start(Kind::Redis).await];
    let urls = format!("store.url={:?}", databases.each_ref().map(Database::url));
    let mut cluster =
        Cluster::start(Plan::new(1).with(&["store.kind=redis", &urls, "drain.delay=0s", "drain.spread=0s"])).await;
    let mut first = json!({"trade": 1, "last": "2", "last_size": "1", "ts": first_minute()});
    trade(&cluster.nodes[0], first.clone()).await;
    cluster.nodes[0].drain().await;
    databases[1].stop();
    cluster.start_all_again_despite(&["formation", "store"]).await;
    for index in 0..SYMBOLS {
        first["symbol"] = json!(format!("S{index}"));
        let request = reqwest::Client::new().post(cluster.nodes[0].url("/v1/quotes")).bearer_auth(PUBLISH_KEY);
        let answer = request.json(&first).send().await.unwrap().text().await.unwrap();
        assert!(answer.contains("store_not_loaded") || answer.contains(r#""accepted":1"#), "{answer}");
    }
    assert!(cluster.nodes[0].metric("tickwire_trades_accepted_total", "").await < 1.0, "a repetition has counted");
}
