//! Last values in a store, across the ends of real processes.

use std::path::Path;

use rustix::process::{Pid, kill_process};
use serde_json::{Value, json};
use tickwire_tests::{
    Process, Signal, binary, command,
    databases::{Database, Kind},
    eventually, ready_addresses, soon,
};
use tokio::process::{Child, Command};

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

#[tokio::test]
async fn plain_nodes_keep_their_data_apart_and_find_it_again() {
    let home = tempfile::tempdir().unwrap();
    let first = PlainNode::start(home.path()).await;
    let second = PlainNode::start(home.path()).await;
    first.trade("FIRST").await;
    second.trade("SECOND").await;
    first.stop().await;
    second.stop().await;

    let status = plain(home.path(), &["store", "status", "--offline"]).output().await.unwrap();
    let shown = String::from_utf8(status.stdout).unwrap();
    assert!(status.status.success() && shown.contains(".local/share/tickwire/node-"), "{shown}");

    let first = PlainNode::start(home.path()).await;
    let second = PlainNode::start(home.path()).await;
    assert_eq!([first.has("FIRST").await, first.has("SECOND").await], [true, false]);
    assert_eq!([second.has("FIRST").await, second.has("SECOND").await], [false, true]);
}

#[tokio::test]
async fn node_does_not_start_without_a_directory_that_it_can_use() {
    let folder = tempfile::tempdir().unwrap();
    let _owner = start(&folder, &[]).await;
    let file = folder.path().join("file");
    std::fs::write(&file, "").unwrap();

    let taken = format!("--set=store.path={}", folder.path().join("state").display());
    let mut homeless = plain(folder.path(), &["serve"]);
    homeless.env_remove("HOME");
    for (mut serve, cause) in [
        (plain(folder.path(), &["serve", &taken]), "in use by another process"),
        (plain(&file, &["serve"]), "Not a directory"),
        (homeless, "neither HOME nor XDG_DATA_HOME"),
    ] {
        let output = soon("the node exits", serve.output()).await.unwrap();
        let log = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(!output.status.success() && log.contains(cause), "{log}");
        assert!(log.contains("set store.path") && log.contains(r#"store.kind = "none""#), "{log}");
    }
}

/// A command of a user who sets nothing about the store.
fn plain(home: &Path, arguments: &[&str]) -> Command {
    let mut tickwire = command(binary());
    tickwire.env_clear().env("HOME", home).env("XDG_RUNTIME_DIR", home).args(arguments);
    for set in ["http", "grpc", "admin"].map(|port| format!("listen.{port}=127.0.0.1:0")) {
        tickwire.args(["--set", &set]);
    }
    tickwire.args(["--set=auth.publish=open", "--set=drain.spread=0s", "--set=log.format=json"]);
    tickwire
}

struct PlainNode {
    child: Child,
    quotes_url: String,
}

impl PlainNode {
    async fn start(home: &Path) -> Self {
        tickwire_trust::install_crypto_provider();
        let log = tempfile::NamedTempFile::new_in(home).unwrap();
        let output = || log.as_file().try_clone().unwrap();
        let child = plain(home, &["serve"]).stdout(output()).stderr(output()).spawn().unwrap();

        let [http, ..] = eventually("the node is ready", async || {
            std::fs::read_to_string(log.path()).unwrap().lines().find_map(ready_addresses)
        })
        .await;
        Self { child, quotes_url: format!("http://{http}/v1/quotes") }
    }

    async fn trade(&self, symbol: &str) {
        let trade = json!({"symbol": symbol, "trade": 1, "last": "10", "last_size": "5"});
        let response = reqwest::Client::new().post(&self.quotes_url).json(&trade).send().await.unwrap();
        assert_eq!(response.json::<Value>().await.unwrap()["accepted"], 1);
    }

    async fn has(&self, symbol: &str) -> bool {
        reqwest::get(format!("{}/{symbol}", self.quotes_url)).await.unwrap().status().is_success()
    }

    async fn stop(mut self) {
        let pid = Pid::from_raw(self.child.id().unwrap().cast_signed()).unwrap();
        kill_process(pid, Signal::TERM).unwrap();
        assert!(soon("the node exits", self.child.wait()).await.unwrap().success());
    }
}

#[tokio::test]
async fn quotes_of_a_feed_do_not_wait_behind_trades_that_cannot_be_saved() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("store.url=redis://{}", silent.local_addr().unwrap());
    let server = Process::start(&["store.kind=redis", &url, "feed=[{kind='simulated', rate=200}]"]).await;

    let has_many = |quote: Value| quote["seq"].as_u64().filter(|seq| *seq > 10);
    eventually("many quotes", async || has_many(server.get("/v1/quotes/EURUSD").await.1)).await;
    assert!(server.admin("/metrics").await.1.contains("store_not_open"), "the feed has no trades");
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn node_takes_quotes_but_no_trades_until_its_database_is_there() {
    let mut database = Database::start(Kind::Redis).await;
    let [kind, url] = database.settings();
    let mut first = Process::start(&[&kind, &url]).await;
    publish(&first, "OLD", "1", 1).await;
    publish(&first, "BOTH", "1", 1).await;
    first.drain().await;

    database.stop();
    let second = Process::start(&[&kind, &url]).await;
    let trade = json!({"symbol": "NEW", "trade": 1, "last": "10", "last_size": "5"});
    let report = second.publish(json!([{"symbol": "BOTH", "bid": "2", "ask": "2", "ts": 2}, trade])).await;
    assert!(report["accepted"] == 1 && report.to_string().contains("store_not_open"), "{report}");
    assert_eq!(second.get("/v1/quotes/OLD").await.0, 404);
    let (status, checks) = second.admin("/readyz?verbose").await;
    assert!(status == 200 && checks.contains("trades are refused"), "{checks}");

    database.start_again(&[]).await;
    eventually("the old value is loaded", async || (bid(&second, "OLD").await == "1").then_some(())).await;
    assert_eq!(bid(&second, "BOTH").await, "2", "a saved value does not replace a newer one");
    assert_eq!(second.publish(json!([trade])).await["accepted"], 1);
}
