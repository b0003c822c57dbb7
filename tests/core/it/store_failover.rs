//! A database loses commits that it has acknowledged, while the node keeps running.

use std::ops::Range;

use serde_json::json;
use tickwire_tests::{
    Process, Signal,
    databases::{Database, Kind},
    eventually,
};

use crate::store_commands::run;

/// The start of a day, in seconds.
const START: i64 = 20_000 * 86_400;

const NOTICE: &str = "the store has lost changes";

/// Publishes a trade in each of these seconds, and waits until its bar is saved.
async fn trade(server: &Process, symbol: &str, seconds: Range<i64>) {
    let record = |at: i64| json!({"symbol": symbol, "trade": at, "last": 1 + at, "last_size": 1, "ts": START + at});
    let report = server.publish(seconds.clone().map(record).collect()).await;
    assert_eq!(report["accepted"], seconds.end - seconds.start, "{report}");

    eventually("the last bar", async || (bars(server, symbol).await.last()?.0 == seconds.end - 1).then_some(())).await;
    let (code, output) = run(server, &["store", "export"]).await;
    assert_eq!(code, Some(0), "{output}");
}

/// The second of each bar, and whether it has a gap.
async fn bars(server: &Process, symbol: &str) -> Vec<(i64, bool)> {
    let (_, answer) = server.get(&format!("/v1/bars/{symbol}?interval=1s&price=trade&limit=10000")).await;
    let bars = answer["bars"].as_array().into_iter().flatten();
    bars.map(|bar| (bar["start"].as_i64().unwrap() / 1_000_000 - START, bar["gap"] == true)).collect()
}

/// The changes that the database will lose. The memory keeps 300 seconds.
async fn change(server: &Process) {
    trade(server, "SHORT", 450..650).await;
    trade(server, "LONG", 400..1300).await;
    assert_eq!(server.publish(json!([{"symbol": "SHORT", "status": "halted"}])).await["accepted"], 1);
    trade(server, "OTHER", 0..1).await;
    assert!(!server.log().contains(NOTICE), "{}", server.log());
}

async fn start(settings: [String; 2]) -> Process {
    let server = Process::start(&[&settings[0], &settings[1]]).await;
    server.settled().await;
    trade(&server, "SHORT", 0..450).await;
    trade(&server, "LONG", 0..400).await;
    server
}

async fn expect_saved_again_or_marked(mut server: Process) {
    server.restart(Signal::TERM).await;
    server.settled().await;

    let (_, quote) = server.get("/v1/quotes/SHORT").await;
    assert!(quote["last"] == "650" && quote.to_string().contains("halt"), "{quote}");

    // The newest bar may still have been open.
    let short = bars(&server, "SHORT").await;
    assert_eq!(short[..short.len() - 1], Vec::from_iter((0..649).map(|second| (second, false))));

    let long = bars(&server, "LONG").await;
    let after_holes = long.windows(2).filter(|pair| pair[1].0 > pair[0].0 + 1).map(|pair| pair[1]);
    assert!(matches!(Vec::from_iter(after_holes)[..], [(..=1000, true)]), "{long:?}");
    // The first minute had left the memory, so it was archived before the loss.
    assert_eq!((long[59].0, long[long.len() - 1].0), (59, 1299));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn failover_to_a_lagging_standby_leaves_no_silent_hole() {
    let mut primary = Database::start(Kind::Postgres).await;
    let standby = primary.start_standby().await;
    let [kind, url] = primary.settings();
    let url = format!("{},{}", url.strip_suffix("/postgres").unwrap(), standby.url().split_once('@').unwrap().1);
    let server = start([kind, url]).await;

    let has_all =
        format!("SELECT pg_last_wal_replay_lsn() >= '{}'", primary.execute("SELECT pg_current_wal_flush_lsn()"));
    eventually("the standby has caught up", async || (standby.execute(&has_all) == "t").then_some(())).await;
    standby.execute("SELECT pg_promote()");
    change(&server).await;

    primary.stop();
    server.publish(json!([{"symbol": "OTHER", "bid": 1}])).await;
    let has_quote = "SELECT count(*) FROM tickwire_state WHERE key = 'quote/OTHER'";
    eventually("the node saves to the standby", async || (standby.execute(has_quote) == "1").then_some(())).await;
    expect_saved_again_or_marked(server).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn return_to_a_snapshot_leaves_no_silent_hole() {
    let mut redis = Database::start(Kind::Redis).await;
    let server = start(redis.settings()).await;
    redis.execute("SAVE");
    change(&server).await;

    redis.stop();
    server.publish(json!([{"symbol": "OTHER", "bid": 1}])).await;
    eventually("the outage", async || server.log().contains("the store does not work").then_some(())).await;
    redis.start_again(&["--appendonly", "no"]).await;
    eventually("the node notices the loss", async || server.log().contains(NOTICE).then_some(())).await;
    expect_saved_again_or_marked(server).await;
}
