//! Last values in a store, across the ends of real processes.

use serde_json::{Value, json};
use tickwire_tests::{Process, Signal, eventually};

/// A node that keeps its values in this folder.
async fn start(folder: &tempfile::TempDir, more: &[&str]) -> Process {
    let path = format!("store.path={}", folder.path().join("state").display());
    Process::start(&[&["store.kind=embedded", &path], more].concat()).await
}

async fn publish(server: &Process, symbol: &str, bid: &str, ts: i64) {
    let report = server.publish(json!([{"symbol": symbol, "bid": bid, "ask": bid, "ts": ts}])).await;
    assert_eq!(report["accepted"], 1, "{report}");
}

async fn bid(server: &Process, symbol: &str) -> Value {
    server.get(&format!("/v1/quotes/{symbol}")).await.1["bid"].clone()
}

#[tokio::test]
async fn values_and_bars_survive_a_kill() {
    const MINUTE_US: i64 = 60_000_000;
    let folder = tempfile::tempdir().unwrap();
    let mut server = start(&folder, &[]).await;
    let first = 1_790_000_040_000_000;
    publish(&server, "EURUSD", "1.05", first).await;
    publish(&server, "EURUSD", "1.07", first + MINUTE_US).await;
    // Two values of quotes, or one if both were saved together, and the bars of a second, a minute and a day.
    eventually("everything is saved", async || {
        let is_saved = server.metric("tickwire_store_saved_total", "").await >= 4.0;
        (is_saved && server.metric("tickwire_store_lag_seconds", "").await == 0.0).then_some(())
    })
    .await;
    server.restart(Signal::KILL).await;
    assert_eq!(bid(&server, "EURUSD").await, "1.07");
    let (_, answer) = server.get("/v1/bars/EURUSD?interval=1m").await;
    assert_eq!((&answer["bars"][0]["close"], &answer["bars"][0]["gap"]), (&json!("1.05"), &Value::Null), "{answer}");
    // After an orderly end, nothing is missing.
    publish(&server, "EURUSD", "1.09", first + 2 * MINUTE_US).await;
    server.restart(Signal::TERM).await;
    assert_eq!(bid(&server, "EURUSD").await, "1.09");
}

/// The store is in use by another process until that one ends.
#[tokio::test]
async fn node_serves_without_its_store_and_loads_it_later() {
    let folder = tempfile::tempdir().unwrap();
    let mut first = start(&folder, &[]).await;
    publish(&first, "OLD", "1", 1).await;
    publish(&first, "BOTH", "1", 1).await;
    eventually("the values are saved", async || {
        (first.metric("tickwire_store_saved_total", "").await >= 2.0).then_some(())
    })
    .await;
    let second = start(&folder, &["store.load_timeout=200ms"]).await;
    // On a busy machine, the first attempt can end by the timeout.
    eventually("the cause is reported", async || {
        let (status, checks) = second.admin("/readyz?verbose").await;
        assert!(status == 200 && checks.contains("[-] store: "), "{checks}");
        checks.contains("in use").then_some(())
    })
    .await;
    assert_eq!(second.metric("tickwire_store_up", "").await, 0.0);
    publish(&second, "BOTH", "2", 2).await;
    assert_eq!(second.get("/v1/quotes/OLD").await.0, 404);
    first.drain().await;
    eventually("the old value is loaded", async || (bid(&second, "OLD").await == "1").then_some(())).await;
    assert_eq!(bid(&second, "BOTH").await, "2", "a saved value does not replace a newer one");
    // The values are served before the rest of the store is loaded.
    eventually("the store is up", async || (second.metric("tickwire_store_up", "").await == 1.0).then_some(())).await;
}
