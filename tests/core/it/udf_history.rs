//! TradingView's protocol with bars that are only in the store.

use serde_json::{Value, json};
use tickwire_tests::{PUBLISH_KEY, Process, eventually};

/// A midnight in 2024, in seconds.
const FIRST: i64 = 1_723_075_200;
const DAY: i64 = 86_400;

/// More minutes than the memory keeps.
const LATER_MINUTES: i64 = 1_000;

/// Publishes quotes for three minutes of one day and for many of the next one.
async fn publish(server: &Process) {
    let minutes = (0..3).chain((0..LATER_MINUTES).map(|minute| DAY / 60 + minute));
    let quotes: Vec<_> =
        minutes.map(|minute| json!({"symbol": "EURUSD", "bid": 1, "ask": 1, "ts": FIRST + minute * 60})).collect();
    let request = reqwest::Client::new().post(server.url("/v1/quotes")).bearer_auth(PUBLISH_KEY).json(&quotes);
    let report: Value = request.send().await.unwrap().json().await.unwrap();
    assert_eq!(report["accepted"], quotes.len(), "{report}");
}

#[tokio::test]
async fn chart_finds_older_bars_in_the_store() {
    let folder = tempfile::tempdir().unwrap();
    let server = Process::start(&["store.kind=embedded", &format!("store.path={}", folder.path().display())]).await;
    publish(&server).await;
    let history = async |range: String| server.get(&format!("/udf/history?symbol=EURUSD&resolution=1&{range}")).await.1;
    let all = eventually("all minutes are there", async || {
        let all = history(format!("to={}&countback=5000", FIRST + 2 * DAY)).await;
        (all["t"].as_array()?.len() == 3 + usize::try_from(LATER_MINUTES).unwrap()).then_some(all)
    })
    .await;
    assert_eq!((&all["t"][2], &all["t"][3]), (&json!(FIRST + 120), &json!(FIRST + DAY)));
    let pause = format!("from={}&to={}", FIRST + 600, FIRST + 1_200);
    assert_eq!(history(pause).await, json!({"s": "no_data", "nextTime": FIRST + 120}));
    let across = format!("from={}&to={}&countback=2", FIRST + 600, FIRST + DAY + 1);
    assert_eq!(history(across).await["t"], json!([FIRST + 120, FIRST + DAY]));
    assert_eq!(history(format!("to={FIRST}&countback=2")).await, json!({"s": "no_data"}));
}
