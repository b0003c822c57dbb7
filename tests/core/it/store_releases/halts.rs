//! Trading halts, and the marks with which a node recognises a repeated one.

use serde_json::{Value, json};
use tickwire_tests::cluster::Node;

use super::{
    market::{publish, quote, time_us},
    seen, topics,
};

const HALTED: &str = "GME";
const RESUMED: &str = "AMC";

pub(super) const REASON: &str = "LUDP";

pub(super) async fn write(node: &Node) {
    publish(node, &[quote(HALTED, 9), quote(RESUMED, 9)]).await;
    publish(node, &[HALTED, RESUMED].map(halt)).await;
    publish(node, &[resumption(RESUMED)]).await;
    expect_tickers(node).await;
}

pub(super) async fn expect(node: &Node) {
    expect_tickers(node).await;

    // A publisher's retry must not undo the resumption.
    assert_eq!(publish(node, &[halt(RESUMED)]).await["duplicates"], 1);
    expect_tickers(node).await;

    publish(node, &[quote(HALTED, 6)]).await;
    expect_ticker(node, HALTED, json!({"quote": {"bid": "6.25"}, "status": "stale", "halt": {"reason": REASON}})).await;

    publish(node, &[resumption(HALTED)]).await;
    expect_ticker(node, HALTED, json!({"quote": {"bid": "6.25"}, "halt": null})).await;
}

pub(super) async fn expect_tickers(node: &Node) {
    let halt = json!({"reason": REASON, "since_us": time_us(8)});
    expect_ticker(node, HALTED, json!({"quote": {"bid": "9.25"}, "halt": halt})).await;
    expect_ticker(node, RESUMED, json!({"quote": {"bid": "9.25"}, "halt": null})).await;
}

/// Waits until the join reply of a ticker has these fields.
pub(super) async fn expect_ticker(node: &Node, symbol: &str, fields: Value) {
    let topic = format!("ticker:{symbol}");
    seen::eventually_same(async || topics::try_join(node, &topic).await.unwrap_or_default(), &fields).await;
}

pub(super) fn halt(symbol: &str) -> Value {
    json!({"symbol": symbol, "status": "halted", "reason": REASON, "ts": time_us(8), "publisher": "venue", "pseq": 1})
}

pub(super) fn resumption(symbol: &str) -> Value {
    json!({"symbol": symbol, "status": "trading", "ts": time_us(7), "publisher": "venue", "pseq": 2})
}
