//! Quotes, the positions of their publishers, and bars.

use serde_json::{Value, json};
use tickwire_tests::{PUBLISH_KEY, cluster::Node, eventually};

use super::seen;

const SYMBOLS: [&str; 2] = ["EURUSD", "BTC/USD"];
pub(super) const REMOVED: &str = "MISSPELT";
const INTERVALS: [&str; 7] = ["1s", "5s", "1m", "5m", "15m", "1h", "1d"];

/// The ages of the quotes of each symbol in minutes. They are within the day for which bars of seconds are kept.
const AGES: [i64; 6] = [1_380, 700, 200, 9, 8, 7];

/// The time so many minutes before noon of 1 May 2024. Bars expire by the times of later quotes, and not by the clock.
pub(super) fn time_us(age: i64) -> i64 {
    1_714_564_800_000_000 - age * 60_000_000
}

/// Publishes quotes, and returns what clients see of them.
pub(super) async fn write(node: &Node) -> Value {
    let quotes: Vec<_> = SYMBOLS.iter().flat_map(|symbol| AGES.map(|age| quote(symbol, age))).collect();
    publish(node, &quotes).await;
    // The bars of seconds are read first. If they are complete, so are all later answers.
    let has_all = |symbol: &Value| symbol["bars"]["1s"].as_array().is_some_and(|bars| bars.len() == AGES.len());
    let seen = eventually("each quote has its bar", async || {
        Some(read(node).await).filter(|seen| SYMBOLS.iter().all(|symbol| has_all(&seen[symbol])))
    })
    .await;
    assert_eq!(seen["BTC/USD"]["quote"]["bid"], "7.25");
    assert_eq!(seen["BTC/USD"]["bars"]["1m"][0]["close"], "1380.50");
    seen
}

pub(super) async fn expect(node: &Node, written: &Value) {
    seen::eventually_same(async || read(node).await, written).await;
    assert_eq!(publish(node, &[quote("EURUSD", 7)]).await["duplicates"], 1);
    assert_eq!(publish(node, &[quote("EURUSD", 6)]).await["duplicates"], 0);
}

/// Leaves the record of a removed symbol.
pub(super) async fn write_removal(node: &Node) {
    publish(node, &[quote(REMOVED, 7)]).await;
    let request = reqwest::Client::new().delete(node.url(&format!("/v1/quotes/{REMOVED}"))).bearer_auth(PUBLISH_KEY);
    request.send().await.unwrap().error_for_status().unwrap();
}

pub(super) async fn expect_removal(node: &Node) {
    let response = reqwest::get(node.url(&format!("/v1/quotes/{REMOVED}"))).await.unwrap();
    assert_eq!(response.status(), 404);
}

pub(super) fn quote(symbol: &str, age: i64) -> Value {
    json!({
        "symbol": symbol, "bid": format!("{age}.25"), "ask": format!("{age}.75"), "bid_size": "100", "ask_size": "0.50",
        "last": "7.5", "last_size": "3", "ts": time_us(age), "publisher": "feed", "pseq": 10_000 - age,
    })
}

/// Returns the report of the node, which must accept all records.
pub(super) async fn publish(node: &Node, records: &[Value]) -> Value {
    let request = reqwest::Client::new().post(node.url("/v1/quotes")).bearer_auth(PUBLISH_KEY).json(records);
    let report: Value = request.send().await.unwrap().json().await.unwrap();
    assert_eq!(report["accepted"], records.len(), "{report}");
    report
}

async fn read(node: &Node) -> Value {
    let mut seen = json!({});
    for symbol in SYMBOLS {
        seen[symbol] = read_symbol(node, symbol).await;
    }
    seen
}

/// The quote and the bars of a symbol, without the fields that a restart changes.
pub(super) async fn read_symbol(node: &Node, symbol: &str) -> Value {
    let quote = node.get(&format!("/v1/quotes/{symbol}")).await.unwrap_or_default();
    let names = ["symbol", "bid", "ask", "bid_size", "ask_size", "last", "last_size", "last_ts", "ts"];
    let mut seen = json!({"quote": fields(&quote, &names)});
    for interval in INTERVALS {
        let answer = node.get(&format!("/v1/bars/{symbol}?interval={interval}")).await.unwrap_or_default();
        let bars = answer["bars"].as_array().into_iter().flatten();
        let names = ["start", "open", "high", "low", "close", "count", "volume", "turnover", "trades"];
        seen["bars"][interval] = bars.map(|bar| fields(bar, &names)).collect();
    }
    seen
}

fn fields(object: &Value, names: &[&str]) -> Value {
    names.iter().filter_map(|name| Some((*name, object.get(name)?.clone()))).collect()
}
