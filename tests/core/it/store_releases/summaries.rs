//! The summary of the trading day that is saved with each value: derived figures, stated figures and named fields.

use serde_json::{Value, json};
use tickwire_tests::cluster::Node;

use super::{
    market::{publish, time_us},
    seen,
};

pub(super) const FIELDS: &str = r#"market.fields=["open_interest","delta"]"#;
pub(super) const WITHOUT_BARS: &str = r#"bars.price={"UNCHARTED"="none"}"#;

/// Its figures come from its trades. It has no bars, so only its summary knows them.
const DERIVED: &str = "UNCHARTED";
/// Its exchange has stated all figures, which differ from those of its trades.
const STATED: &str = "CLG7";
/// Has named fields, but no price yet.
const UNPRICED: &str = "CLG7-C80";

/// An age in minutes that falls into the previous day.
const YESTERDAY: i64 = 800;

/// Publishes two days, and returns what clients see of them.
pub(super) async fn write(node: &Node) -> Value {
    for symbol in [DERIVED, STATED] {
        publish(node, &[trade(symbol, YESTERDAY, "70"), trade(symbol, 9, "72"), trade(symbol, 8, "71")]).await;
    }
    let statement = json!({
        "symbol": STATED, "previous_close": "70.85", "day_open": "70.90", "day_high": "73.45", "day_low": "70.10",
        "day_volume": "313119", "open_interest": "2104518", "ts": time_us(7),
    });
    publish(node, &[statement, named_fields()]).await;

    let expected = json!({
        DERIVED: {"day": {"open": "72", "last": "71", "volume": "20", "previous_close": "70"}},
        STATED: {
            "day": {"open": "70.90", "high": "73.45", "last": "71", "volume": "313119", "previous_close": "70.85"},
            "fields": {"open_interest": "2104518"},
        },
    });
    seen::eventually_same(async || read(node).await, &expected).await;
    read(node).await
}

pub(super) async fn expect(node: &Node, written: &Value) {
    seen::eventually_same(async || read(node).await, written).await;

    // A later trade continues each day, and the first price of a symbol brings out its saved fields.
    publish(node, &[DERIVED, STATED, UNPRICED].map(|symbol| trade(symbol, 6, "70.5"))).await;
    let continued = json!({
        DERIVED: {"day": {"high": "72", "low": "70.5", "volume": "30", "previous_close": "70"}},
        STATED: {"day": {"high": "73.45", "low": "70.10", "volume": "313129", "previous_close": "70.85"}},
    });
    seen::eventually_same(async || read(node).await, &continued).await;
    let fields = async || read_stats(node, UNPRICED).await["fields"].take();
    seen::eventually_same(fields, &json!({"open_interest": "12", "delta": "-0.250"})).await;
}

pub(super) fn named_fields() -> Value {
    json!({"symbol": UNPRICED, "open_interest": "12", "delta": "-0.250", "ts": time_us(7)})
}

fn trade(symbol: &str, age: i64, price: &str) -> Value {
    json!({"symbol": symbol, "trade": age, "last": price, "last_size": "10", "ts": time_us(age)})
}

async fn read(node: &Node) -> Value {
    json!({DERIVED: read_stats(node, DERIVED).await, STATED: read_stats(node, STATED).await})
}

/// Without `gap`, which a restart can set.
async fn read_stats(node: &Node, symbol: &str) -> Value {
    let mut stats = node.get(&format!("/v1/quotes/{symbol}")).await.unwrap_or_default()["stats"].take();
    if let Some(day) = stats["day"].as_object_mut() {
        day.remove("gap");
    }
    json!({"day": stats["day"], "fields": stats["fields"]})
}
