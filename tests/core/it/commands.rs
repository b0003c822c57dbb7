//! Commands against a real node: addresses, credentials, and what `tickwire check` leaves behind.

use std::process::Output;

use serde_json::{Value, json};
use tickwire_tests::{
    PUBLISH_KEY, Process, Signal, TOKEN_SECRET, binary, command, eventually, fixtures, socket::Socket, soon,
};

/// Runs a command without credentials or addresses in its environment.
async fn output(line: &str) -> Output {
    soon(line, command(binary()).args(line.split_whitespace()).output()).await.unwrap()
}

async fn succeeds(line: &str) -> String {
    let output = output(line).await;
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

async fn fails(line: &str, message: &str) {
    let output = output(line).await;
    assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains(message), "{output:?}");
}

#[tokio::test]
async fn check_symbol_is_readable_by_name_but_in_no_list() {
    let folder = tempfile::tempdir().unwrap();
    let mut server = Process::start(&["store.kind=embedded", &format!("store.path={}", folder.path().display())]).await;
    succeeds(&format!("check --url {} --key {PUBLISH_KEY}", server.url(""))).await;
    // Trades and a price change qualify a symbol for every ranking.
    for symbol in ["TICKWIRE.CHECK", "TSLA"] {
        let trade = |id| json!({"symbol": symbol, "trade": id, "last": id, "last_size": "1"});
        assert_eq!(server.publish(json!([trade("1"), trade("2")])).await["accepted"], 2);
    }
    for topic in ["top:movers", "top:active"] {
        let ranking = eventually(topic, async || {
            let (_, reply) = Socket::open(&server).await.join(topic, &json!({})).await.unwrap();
            String::from_utf8(reply.to_vec()).ok().filter(|reply| reply.contains("TSLA"))
        })
        .await;
        assert!(!ranking.contains("TICKWIRE"), "{ranking}");
    }
    assert_check_symbol_is_unlisted(&server).await;
    server.restart(Signal::TERM).await;
    assert_check_symbol_is_unlisted(&server).await;
}

async fn assert_check_symbol_is_unlisted(server: &Process) {
    assert_eq!(server.get("/v1/quotes/TICKWIRE.CHECK").await.1["last"], "2");
    for path in ["/v1/quotes", "/v1/quotes?limit=1", "/v1/symbols", "/v1/symbols?query=t", "/udf/search?query=t"] {
        let list = server.get(path).await.1.to_string();
        assert!(list.contains("TSLA") && !list.contains("TICKWIRE"), "{path}: {list}");
    }
}

#[tokio::test]
async fn check_of_a_locked_server_needs_only_a_key() {
    for lock in ["auth.anonymous.read=false", r#"channel=[{pattern="ticker:*",kind="ticker",join="token"}]"#] {
        let server = Process::start(&[lock]).await;
        let check = format!("check --url {}", server.url(""));
        succeeds(&format!("{check} --key {PUBLISH_KEY}")).await;
        fails(&check, "--token").await;
        fails(&format!("{check} --key wrong"), "--token").await;
        // The key must not hide that a token is refused.
        fails(&format!("{check} --key {PUBLISH_KEY} --token wrong"), "refused").await;
    }
}

#[tokio::test]
async fn key_is_read_from_a_file() {
    let server = Process::start(&[]).await;
    let folder = tempfile::tempdir().unwrap();
    let publish = format!("publish A --bid 1 --url {} --key overridden --key-file", server.url(""));
    let with = |text: &str| format!("{publish} {}", fixtures::write(folder.path(), "key", text).display());
    succeeds(&with(&format!("{PUBLISH_KEY}\r\n"))).await;
    fails(&with("two\nlines"), "single line").await;
    fails(&format!("{publish} missing.key"), "cannot read missing.key").await;
}

#[tokio::test]
async fn commands_take_the_address_in_the_same_way() {
    let server = Process::start(&[]).await;
    let folder = tempfile::tempdir().unwrap();
    let ticks = fixtures::write(folder.path(), "ticks.csv", "symbol,time,bid,ask\nB,2026-01-05T13:00:00Z,1,2\n");
    let publish = format!("publish A --bid 1 --key {PUBLISH_KEY}");
    let replay = format!("replay {} --key {PUBLISH_KEY}", ticks.display());
    let check = format!("check --key {PUBLISH_KEY}");
    for url in [server.url("/"), format!("ws://{}/socket", server.http)] {
        for line in [&publish, &replay, &check, "watch A --count 1"] {
            succeeds(&format!("{line} --url {url}")).await;
        }
        for line in [&publish, &replay] {
            succeeds(&format!("{line} --to {url}")).await;
        }
    }
    for line in [&publish, &check, "watch A", "device list", "store forget A"] {
        fails(&format!("{line} --url grpc://{}", server.grpc), "this command uses HTTP").await;
    }
}

#[tokio::test]
async fn watch_takes_symbols_with_a_colon() {
    let token = succeeds(&format!("token --sub a --allow ticker:* --set auth.jwt.hs256_secret={TOKEN_SECRET}")).await;
    for sets in [&[][..], &["listen.mqtt=127.0.0.1:0"]] {
        let server = Process::start(sets).await;
        server.publish(json!([{"symbol": "OKX:BTCUSDT", "bid": "1"}, {"symbol": "okx:eth", "bid": "2"}])).await;
        for login in [String::new(), format!("--token {token}")] {
            let watch = format!("watch --count 1 --url {} {login}", server.url(""));
            for (symbol, bid) in [("OKX:BTCUSDT", Some("1")), ("okx:eth", Some("2")), ("OKX:NEW", None)] {
                let line: Value = serde_json::from_str(&succeeds(&format!("{watch} {symbol}")).await).unwrap();
                assert_eq!(line["topic"], format!("ticker:{symbol}"));
                assert_eq!(line["payload"]["quote"]["bid"].as_str(), bid);
            }
            fails(&format!("{watch} rom:lobby"), "cannot join \"rom:lobby\"").await;
        }
    }
}

#[tokio::test]
async fn watch_prefers_a_quoted_symbol_to_a_topic_of_the_same_name() {
    let server = Process::start(&["listen.mqtt=127.0.0.1:0"]).await;
    let watch = format!("watch OKX:BTCUSDT --count 1 --url {} --token {PUBLISH_KEY}", server.url(""));
    assert!(succeeds(&watch).await.contains(r#""topic":"OKX:BTCUSDT""#));
    server.publish(json!([{"symbol": "OKX:BTCUSDT", "bid": "1"}])).await;
    assert!(succeeds(&watch).await.contains(r#""topic":"ticker:OKX:BTCUSDT""#));
}

#[tokio::test]
#[ignore = "needs script of util-linux"]
async fn publish_shows_the_progress_of_a_file_only_on_a_terminal() {
    let server = Process::start(&[]).await;
    let folder = tempfile::tempdir().unwrap();
    let file = fixtures::write(folder.path(), "quotes.csv", "symbol,bid,ask\nA,1,2\n");
    let publish = format!("publish --file {} --url {} --key {PUBLISH_KEY}", file.display(), server.url(""));
    let mut terminal = command("script");
    terminal.args(["-qec", &format!("'{}' {publish}", binary().display()), "/dev/null"]);
    let shown = soon("publish ends", terminal.env("TERM", "xterm").output()).await.unwrap();
    let shown = String::from_utf8_lossy(&shown.stdout);
    assert!(shown.contains("100 %  1 accepted") && shown.ends_with("accepted 1, rejected 0\r\n"), "{shown:?}");
    assert_eq!(output(&publish).await.stderr, b"");
}

#[tokio::test]
async fn mistakes_with_tokens_get_a_hint() {
    let server = Process::start(&["auth.anonymous.read=false"]).await;
    fails(&format!("watch EURUSD --url {}", server.url("")), "with --token").await;
    let minted = output(&format!("token --sub ann --allow EURUSD --set auth.jwt.hs256_secret={TOKEN_SECRET}")).await;
    assert!(String::from_utf8_lossy(&minted.stderr).contains("write ticker:EURUSD"), "{minted:?}");
}
