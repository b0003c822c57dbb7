//! A closing auction, and the trades that a node saves at its shutdown so that they can still be cancelled.

use serde_json::{Value, json};
use tickwire_tests::cluster::Node;

use super::{
    market::{publish, read_symbol, time_us},
    seen,
};

const SYMBOL: &str = "SAP";

pub(super) async fn write(node: &Node) {
    let mut auction = trade(8);
    auction["auction"] = "close".into();
    publish(node, &[trade(9), auction, trade(7)]).await;
    expect_day(node, json!({"high": "9.5", "close": "8.5", "trades": 3})).await;
}

pub(super) async fn expect(node: &Node) {
    let trades = async || node.get(&format!("/v1/trades/{SYMBOL}")).await.unwrap_or_default()["trades"].take();
    seen::eventually_same(trades, &json!([{"trade": "9"}, {"trade": "8", "auction": "close"}, {"trade": "7"}])).await;
    // A later trade does not replace the auction as the close of the day.
    publish(node, &[trade(6)]).await;
    expect_day(node, json!({"high": "9.5", "close": "8.5", "trades": 4})).await;
    publish(node, &[json!({"symbol": SYMBOL, "trade": 9, "action": "cancel"})]).await;
    expect_day(node, json!({"high": "8.5", "close": "8.5", "trades": 3})).await;
}

async fn expect_day(node: &Node, day: Value) {
    seen::eventually_same(async || read_symbol(node, SYMBOL).await["bars"]["1d"][0].clone(), &day).await;
}

fn trade(age: i64) -> Value {
    json!({"symbol": SYMBOL, "trade": age, "last": format!("{age}.5"), "last_size": "10", "ts": time_us(age)})
}
