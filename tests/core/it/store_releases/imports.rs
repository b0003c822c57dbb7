//! Imported bars, and the live bars that an import has replaced or removed.

use serde_json::{Value, json};
use tickwire_tests::{PUBLISH_KEY, cluster::Node, eventually};

use super::{
    market::{publish, read_symbol, time_us},
    seen,
};

/// Has only imported days of the mid price.
const HISTORICAL: &str = "GOLD";
/// Has live trades, whose minutes an import repairs.
const REPAIRED: &str = "IBM";

/// Far enough apart to be stored in two rows.
const DAYS: &str = "start,open,high,low,close\n2021-03-01,10.5,12.5,9.5,11.5\n2024-03-01,20.5,22.5,19.5,21.5\n";

/// Adds 11:50, removes 11:51 and replaces 11:52.
const MINUTES: &str = "start,open,high,low,close,volume,turnover,trades\n\
    2024-05-01T11:50:00Z,5.5,6.5,4.5,6.25,100,600,12\n\
    2024-05-01T11:52:00Z,6.5,7.5,5.5,6.75,200,1300,34\n";

/// Imports bars, and returns what clients see of them.
pub(super) async fn write(node: &Node) -> Value {
    import_days(node, HISTORICAL).await;

    let trade = |age| json!({"symbol": REPAIRED, "trade": age, "last": format!("{age}.25"), "last_size": "1", "ts": time_us(age)});
    publish(node, &[9, 8, 7].map(trade)).await;
    let minutes = async || read_symbol(node, REPAIRED).await["bars"]["1m"].take();
    seen::eventually_same(&minutes, &json!([{"close": "9.25"}, {"close": "8.25"}, {"close": "7.25"}])).await;
    let report = import(node, &format!("{REPAIRED}?interval=1m&replace=true"), MINUTES).await;
    seen::assert_same(&report, &json!({"added": 1, "replaced": 1, "removed": 1}));
    seen::eventually_same(&minutes, &json!([{"close": "6.25"}, {"close": "6.75"}, {"close": "7.25"}])).await;

    let written = read(node).await;
    assert_eq!(written[HISTORICAL]["bars"]["1d"][1]["close"], "21.5");
    assert_eq!(written[REPAIRED]["bars"]["1d"][0]["volume"], "301");
    written
}

pub(super) async fn expect(node: &Node, written: &Value) {
    seen::eventually_same(async || read(node).await, written).await;
    // The day was built from the repaired minutes, and goes on with the next live trade. Its open and close depend on the order of
    // arrival, which is reversed for saved data because the release wrote it with its clock ahead.
    publish(node, &[json!({"symbol": REPAIRED, "trade": 6, "last": "7.0", "last_size": "4", "ts": time_us(6)})]).await;
    let days = async || read_symbol(node, REPAIRED).await["bars"]["1d"].take();
    seen::eventually_same(days, &json!([{"high": "7.5", "volume": "305", "trades": 48}])).await;
}

pub(super) async fn import_days(node: &Node, symbol: &str) {
    assert_eq!(import(node, &format!("{symbol}?interval=1d"), DAYS).await["added"], 2);
}

pub(super) async fn import(node: &Node, target: &str, table: &'static str) -> Value {
    // A node is ready before it has loaded its bars, and answers 503 until then.
    let response = eventually("the node accepts imports", async || {
        let request = reqwest::Client::new().post(node.url(&format!("/v1/bars/{target}"))).bearer_auth(PUBLISH_KEY);
        let response = request.header("content-type", "text/csv").body(table).send().await.unwrap();
        (response.status() != 503).then_some(response)
    })
    .await;
    assert!(response.status().is_success(), "{target}: {}", response.text().await.unwrap());
    response.json().await.unwrap()
}

async fn read(node: &Node) -> Value {
    json!({HISTORICAL: read_symbol(node, HISTORICAL).await, REPAIRED: read_symbol(node, REPAIRED).await})
}
