//! Real nodes with several databases, and with a cache in front of one.

use std::process::Command;

use serde_json::{Value, json};
use tickwire_tests::{
    Process, Signal,
    databases::{Database, Kind},
    eventually,
};

/// The answer of Redis to a command, as redis-cli prints it.
fn ask(redis: &Database, command: &[&str]) -> String {
    let output = Command::new("redis-cli").args(["-u", &redis.url()]).args(command).output().unwrap();
    String::from_utf8(output.stdout).unwrap().trim_end().to_owned()
}

async fn start(urls: &[String], more: &[&str]) -> Process {
    let url = format!("store.url={}", json!(urls));
    Process::start(&[&["store.kind=postgres", &url], more].concat()).await
}

async fn publish(server: &Process, symbols: impl Iterator<Item = u32>, bid: &str) {
    let quotes: Vec<_> = symbols.map(|symbol| json!({"symbol": format!("S{symbol}"), "bid": bid})).collect();
    let report = server.publish(json!(quotes)).await;
    assert_eq!(report["accepted"], quotes.len(), "{report}");
}

async fn bid(server: &Process, symbol: u32) -> Value {
    server.get(&format!("/v1/quotes/S{symbol}")).await.1["bid"].clone()
}

/// Waits until the store has this many values, and none waits.
async fn saved(server: &Process, values: f64) {
    eventually("the values are saved", async || {
        let is_saved = server.metric("tickwire_store_saved_total", "").await >= values;
        (is_saved && server.metric("tickwire_store_lag_seconds", "").await == 0.0).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and Redis"]
async fn node_starts_from_the_cache_and_then_reads_the_store() {
    let (mut postgres, mut redis) = (Database::start(Kind::Postgres).await, Database::start(Kind::Redis).await);
    let cache = format!("store.cache.url={}", redis.url());
    let mut server = start(&[postgres.url()], &[&cache]).await;
    publish(&server, 0..20, "1.05").await;
    saved(&server, 20.0).await;
    let cached = eventually("the cache is complete", async || {
        let json = ask(&redis, &["HGET", "{tickwire}:quotes", "S7"]);
        let is_complete = ask(&redis, &["HEXISTS", "{tickwire}:quotes:saved", ""]) == "1";
        (is_complete && !json.is_empty()).then_some(json)
    })
    .await;
    // Other programs read what the API returns, except the keys that change with time.
    let mut cached: Value = serde_json::from_str(&cached).unwrap();
    let (_, mut answer) = server.get("/v1/quotes/S7").await;
    assert!(cached.as_object_mut().unwrap().remove("accepted_us").unwrap().as_u64() > Some(1_700_000_000_000_000));
    answer.as_object_mut().unwrap().retain(|key, _| key != "age_us" && key != "status");
    assert_eq!(cached, answer);

    // The values are there before the database answers.
    postgres.stop();
    server.restart(Signal::TERM).await;
    assert_eq!(bid(&server, 7).await, "1.05");
    assert!(server.log().contains("loaded the last values from the cache"), "{}", server.log());
    publish(&server, 7..8, "1.07").await;
    postgres.start_again(&[]).await;
    eventually("the database is loaded", async || server.log().contains("loaded the saved values").then_some(())).await;
    assert_eq!([bid(&server, 7).await, bid(&server, 8).await], ["1.07", "1.05"]);
    saved(&server, 1.0).await;

    // An empty cache delays nothing, and is filled again.
    ask(&redis, &["FLUSHALL"]);
    server.restart(Signal::KILL).await;
    assert_eq!([bid(&server, 7).await, bid(&server, 8).await], ["1.07", "1.05"]);
    eventually("the cache is filled again", async || {
        (ask(&redis, &["HLEN", "{tickwire}:quotes"]) == "20").then_some(())
    })
    .await;

    // Without the cache, only a warning appears.
    redis.stop();
    let before = server.metric("tickwire_store_saved_total", "").await;
    publish(&server, 9..10, "1.09").await;
    eventually("the cache is reported", async || {
        (server.metric("tickwire_store_cache_up", "").await == 0.0).then_some(())
    })
    .await;
    saved(&server, before + 1.0).await;
    let (status, checks) = server.admin("/readyz?verbose").await;
    assert!(status == 200 && checks.contains("the cache does not work"), "{checks}");
    server.restart(Signal::KILL).await;
    assert_eq!([bid(&server, 9).await, bid(&server, 8).await], ["1.09", "1.05"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn database_is_added_and_others_continue_without_it() {
    let (first, mut second) = (Database::start(Kind::Postgres).await, Database::start(Kind::Postgres).await);
    let mut server = start(&[first.url()], &[]).await;
    publish(&server, 0..50, "1").await;
    saved(&server, 50.0).await;
    server.drain().await;

    let urls = [first.url(), second.url()];
    let mut server = start(&urls, &[]).await;
    assert_eq!([bid(&server, 0).await, bid(&server, 49).await], ["1", "1"]);
    publish(&server, 0..50, "2").await;
    saved(&server, 50.0).await;

    // The values of the second database wait until it works again.
    second.stop();
    publish(&server, 0..50, "3").await;
    eventually("the values of one database are saved, and the others wait", async || {
        let is_partly_saved = server.metric("tickwire_store_saved_total", "").await > 50.0;
        (is_partly_saved && server.metric("tickwire_store_lag_seconds", "").await > 0.5).then_some(())
    })
    .await;
    assert_eq!(server.metric("tickwire_store_up", "").await, 1.0);
    second.start_again(&[]).await;
    saved(&server, 100.0).await;
    server.restart(Signal::KILL).await;
    for symbol in 0..50 {
        assert_eq!(bid(&server, symbol).await, "3");
    }
}
