//! Quotes and bars.

use std::time::SystemTime;

use serde_json::{Value, json};
use tickwire_tests::{PUBLISH_KEY, cluster::Node, eventually, eventually_or};

const SYMBOLS: [&str; 2] = ["EURUSD", "BTC/USD"];
const INTERVALS: [&str; 7] = ["1s", "5s", "1m", "5m", "15m", "1h", "1d"];

/// The ages of the quotes of each symbol in minutes. They are within the day for which bars of seconds are kept.
const AGES: [i64; 6] = [1_380, 700, 200, 9, 8, 7];

const MINUTE_US: i64 = 60_000_000;

/// Publishes quotes, and returns what clients see of them.
pub(super) async fn write(node: &Node) -> Value {
    let now = i64::try_from(SystemTime::UNIX_EPOCH.elapsed().unwrap().as_micros()).unwrap();
    let quote = |symbol, age| {
        let ts = now - age * MINUTE_US;
        json!({"symbol": symbol, "bid": format!("{age}.25"), "ask": format!("{age}.75"), "last": "7.5", "ts": ts})
    };
    let quotes: Vec<_> = SYMBOLS.iter().flat_map(|symbol| AGES.map(|age| quote(symbol, age))).collect();
    let request = reqwest::Client::new().post(node.url("/v1/quotes")).bearer_auth(PUBLISH_KEY).json(&quotes);
    let report: Value = request.send().await.unwrap().json().await.unwrap();
    assert_eq!(report["accepted"], quotes.len(), "{report}");
    // The bars of seconds are read first. If they are complete, so are all later answers.
    let has_all = |symbol: &Value| symbol["1s"].as_array().is_some_and(|bars| bars.len() == AGES.len());
    let seen = eventually("each quote has its bar", async || {
        Some(read(node).await).filter(|seen| SYMBOLS.iter().all(|symbol| has_all(&seen[symbol])))
    })
    .await;
    assert_eq!(seen["BTC/USD"]["quote"]["bid"], "7.25");
    assert_eq!(seen["BTC/USD"]["1m"][0]["close"], "1380.50");
    seen
}

pub(super) async fn expect(node: &Node, written: &Value) {
    // Bars return after the node is ready.
    eventually_or(async || read(node).await == *written).await;
    assert_eq!(read(node).await, *written);
}

/// The quote and the bars of each symbol, without the fields that a restart changes.
async fn read(node: &Node) -> Value {
    let mut seen = json!({});
    for symbol in SYMBOLS {
        let quote = node.get(&format!("/v1/quotes/{symbol}")).await.unwrap_or_default();
        seen[symbol]["quote"] = fields(&quote, &["symbol", "bid", "ask", "last", "ts"]);
        for interval in INTERVALS {
            let answer = node.get(&format!("/v1/bars/{symbol}?interval={interval}")).await.unwrap_or_default();
            let bars = answer["bars"].as_array().into_iter().flatten();
            seen[symbol][interval] =
                bars.map(|bar| fields(bar, &["start", "open", "high", "low", "close", "count"])).collect();
        }
    }
    seen
}

fn fields(object: &Value, names: &[&str]) -> Value {
    names.iter().map(|name| (*name, object[name].clone())).collect()
}
