//! Bars of trades, and the newest trade.

use serde_json::{Value, json};
use tickwire_tests::{cluster::Node, eventually};

use super::{
    market::{publish, read_symbol, time_us},
    seen,
};

/// It has no quotes, so its bars are those of the trades.
const SYMBOL: &str = "ES=F";

/// In minutes.
const AGES: [i64; 4] = [1_380, 200, 8, 7];

/// Publishes trades, and returns the answers for their symbol.
pub(super) async fn write(node: &Node) -> Value {
    publish(node, &AGES.map(trade)).await;
    let seen = eventually("each trade has its bar", async || {
        Some(read_symbol(node, SYMBOL).await).filter(|seen| seen["bars"]["1s"].as_array().unwrap().len() == AGES.len())
    })
    .await;
    assert_eq!(seen["bars"]["1d"][1]["volume"], "7.5");
    seen
}

pub(super) async fn expect(node: &Node, written: &Value) {
    seen::eventually_same(async || read_symbol(node, SYMBOL).await, written).await;
    assert_eq!(publish(node, &[trade(7), trade(6)]).await["duplicates"], 1);
    let day = async || read_symbol(node, SYMBOL).await["bars"]["1d"][1].clone();
    seen::eventually_same(day, &json!({"volume": "10.0", "trades": 4})).await;
}

fn trade(age: i64) -> Value {
    json!({"symbol": SYMBOL, "trade": age, "last": format!("{age}.25"), "last_size": "2.5", "side": "buy", "ts": time_us(age)})
}
