//! Zero and negative prices in last values, live bars and imported bars.

use serde_json::{Value, json};
use tickwire_tests::cluster::Node;

use super::{
    imports::import,
    market::{publish, read_symbol, time_us},
    seen,
    store::StoreKind,
};

pub(super) const SETTING: &str = r#"market.signed=["SPREAD","POWER","WTI"]"#;

const QUOTED: &str = "SPREAD";
const TRADED: &str = "POWER";
const IMPORTED: &str = "WTI";

const DAYS: &str = "start,open,high,low,close\n2020-04-17,19.9,20.2,17.3,18.27\n2020-04-20,17.73,17.85,-40.32,-37.63\n";

/// The format of a store with such prices. That of the embedded store also stands for its compression.
pub(super) fn format(kind: StoreKind) -> u32 {
    match kind {
        StoreKind::Embedded => 3,
        StoreKind::Postgres | StoreKind::Redis => 2,
    }
}

/// Imports and publishes prices, and returns what clients see of them.
pub(super) async fn write(node: &Node) -> Value {
    assert_eq!(import(node, &format!("{IMPORTED}?interval=1d"), DAYS).await["added"], 2);
    publish(node, &[quote(), trade(9, "4.5"), trade(8, "-12.25"), trade(7, "0")]).await;

    let seconds = json!({
        QUOTED: {"quote": {"bid": "-1.50", "ask": "0"}, "bars": {"1s": [{"close": "-0.75"}]}},
        TRADED: {"quote": {"last": "0"}, "bars": {"1s": [{"close": "4.5"}, {"close": "-12.25"}, {"close": "0"}]}},
        IMPORTED: {"bars": {"1d": [{"close": "18.27"}, {"low": "-40.32", "close": "-37.63"}]}},
    });
    seen::eventually_same(async || read(node).await, &seconds).await;
    read(node).await
}

pub(super) async fn expect(node: &Node, written: &Value) {
    seen::eventually_same(async || read(node).await, written).await;

    // The day goes on with its signs. A turnover would mislead, so it stays absent.
    publish(node, &[trade(6, "1")]).await;
    let days = async || read_symbol(node, TRADED).await["bars"]["1d"].take();
    seen::eventually_same(days, &json!([{"high": "4.5", "low": "-12.25", "volume": "8", "turnover": null}])).await;
}

/// Its ask is a price of zero, because it has a size.
pub(super) fn quote() -> Value {
    json!({"symbol": QUOTED, "bid": "-1.50", "ask": "0", "bid_size": "3", "ask_size": "4", "ts": time_us(7)})
}

pub(super) fn trade(age: i64, price: &str) -> Value {
    json!({"symbol": TRADED, "trade": age, "last": price, "last_size": "2", "ts": time_us(age)})
}

async fn read(node: &Node) -> Value {
    let mut seen = json!({});
    for symbol in [QUOTED, TRADED, IMPORTED] {
        seen[symbol] = read_symbol(node, symbol).await;
    }
    seen
}
