//! `tickwire store`, and the removal of symbols.

use std::process::Output;

use serde_json::{Value, json};
use tickwire_tests::{PUBLISH_KEY, Process, Signal, eventually};

/// Runs a command against a node. Returns its exit code and its output.
pub(crate) async fn run(server: &Process, arguments: &[&str]) -> (Option<i32>, String) {
    let mut command = server.cli(arguments);
    command.env("TICKWIRE_URL", server.url("/")).env("TICKWIRE_ADMIN_URL", format!("http://{}", server.admin));
    command.env("TICKWIRE_KEY", PUBLISH_KEY);
    let Output { status, stdout, stderr } = command.output().await.unwrap();
    (status.code(), [stdout, stderr].map(|text| String::from_utf8(text).unwrap()).concat())
}

async fn publish(server: &Process, symbols: &[&str]) {
    let quote = |symbol: &&str| json!({"symbol": symbol, "bid": "1.05", "ask": "1.06"});
    let report = server.publish(symbols.iter().map(quote).collect()).await;
    assert_eq!(report["accepted"], symbols.len(), "{report}");
}

/// The keys of an export.
fn keys(export: &str) -> Vec<String> {
    let key = |line: &str| serde_json::from_str::<Value>(line).unwrap()["key"].as_str().unwrap().to_owned();
    export.lines().map(key).collect()
}

#[tokio::test]
async fn forgotten_symbol_is_gone_from_the_node_and_its_store() {
    let folder = tempfile::tempdir().unwrap();
    let path = format!("store.path={}", folder.path().join("state").display());
    let settings = ["--set", "store.kind=embedded", "--set", &path];
    let mut server = Process::start(&["store.kind=embedded", &path]).await;
    // The names begin in the same way.
    publish(&server, &["BTC", "BTC/USD"]).await;
    eventually("both symbols are saved", async || {
        let (_, export) = run(&server, &["store", "export"]).await;
        let keys = keys(&export);
        ["bars/ BTC ", "bars/ BTC/USD ", "quote/BTC", "quote/BTC/USD"]
            .iter()
            .all(|prefix| keys.iter().any(|key| key.starts_with(prefix)))
            .then_some(())
    })
    .await;
    for other in ["BTC#1", "BTC?1"] {
        assert_ne!(run(&server, &["store", "forget", other]).await.0, Some(0), "{other} is not BTC");
    }
    let (code, output) = run(&server, &["store", "forget", "BTC"]).await;
    assert_eq!((code, output.contains("ok")), (Some(0), true), "{output}");
    assert_eq!(run(&server, &["store", "forget", "BTC"]).await.0, Some(1), "it is unknown now");
    assert_eq!((server.get("/v1/quotes/BTC").await.0, server.get("/v1/quotes/BTC%2FUSD").await.0), (404, 200));
    let (_, export) = run(&server, &["store", "export"]).await;
    assert!(keys(&export).iter().all(|key| key.contains("BTC/USD")), "{export}");
    assert!(export.contains(r#""quote":{"symbol":"BTC/USD","bid":"1.05""#), "{export}");

    let (_, status) = run(&server, &["store", "status"]).await;
    assert!(status.contains("folder") && status.contains("can be read by Tickwire"), "{status}");
    let (code, busy) = run(&server, &[&["store", "check"], &settings[..]].concat()).await;
    assert!(code == Some(1) && busy.contains("in use by a running node"), "{busy}");
    server.restart(Signal::KILL).await;
    assert_eq!((server.get("/v1/quotes/BTC").await.0, server.get("/v1/quotes/BTC%2FUSD").await.0), (404, 200));
    server.drain().await;

    let offline = async |arguments: &[&str]| run(&server, &[&["store"], arguments, &settings[..]].concat()).await;
    let (code, checked) = offline(&["check"]).await;
    assert!(code == Some(0) && checked.contains(" 0 problems"), "{checked}");
    assert_eq!(offline(&["compact"]).await.0, Some(0));
    let (_, export) = offline(&["export", "--offline"]).await;
    let file = folder.path().join("backup.jsonl");
    std::fs::write(&file, &export).unwrap();
    let copy = format!("store.path={}", folder.path().join("copy").display());
    let other = ["--set", "store.kind=embedded", "--set", &copy];
    let import = [&["store", "import", file.to_str().unwrap()], &other[..]].concat();
    let (code, output) = run(&server, &import).await;
    assert!(code == Some(0) && output.contains(" 0 older"), "{output}");
    assert_eq!(run(&server, &[&["store", "export", "--offline"], &other[..]].concat()).await.1, export);
    let restored = Process::start(&["store.kind=embedded", &copy]).await;
    assert_eq!(restored.get("/v1/quotes/BTC%2FUSD").await.1["bid"], "1.05");
}

#[tokio::test]
async fn symbol_without_quotes_is_removed_after_the_configured_time() {
    let folder = tempfile::tempdir().unwrap();
    let path = format!("store.path={}", folder.path().join("state").display());
    let server = Process::start(&["store.kind=embedded", &path, "store.keep=1s"]).await;
    publish(&server, &["OLD"]).await;
    eventually("the symbol is removed", async || {
        let is_gone = server.get("/v1/quotes/OLD").await.0 == 404;
        let (_, export) = run(&server, &["store", "export"]).await;
        (is_gone && !export.contains("quote/OLD")).then_some(())
    })
    .await;
}
