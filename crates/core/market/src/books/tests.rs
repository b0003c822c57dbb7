use std::time::Duration;

use serde_json::{Value, json};
use tickwire_quotes::{BooksConfig, ViewShape};

use crate::{
    LatestError, Market, MarketConfig,
    decode::decode_json,
    fixtures::{lone_market, symbol},
    partition_publisher,
};

/// `ok`, `duplicate`, or the code of the rejection.
async fn publish(market: &Market, name: &str, kind: &str, mut record: Value) -> String {
    record["symbol"] = name.into();
    record["book"] = kind.into();
    let report = market.ingest(decode_json(record.to_string().as_bytes(), 1).unwrap()).await;
    let accepted = if report.duplicates == 0 { "ok" } else { "duplicate" };
    report.rejected.first().map_or(accepted, |rejected| rejected.rejection.code()).to_owned()
}

async fn view(market: &Market, name: &str) -> Value {
    serde_json::from_slice(&market.read_book(symbol(name), ViewShape { depth: 1, step: None }).await.unwrap()).unwrap()
}

fn bids(count: u64, seq: u64) -> Value {
    json!({"bids": Vec::from_iter((1..=count).map(|price| [price, seq])), "book_seq": seq})
}

#[tokio::test]
async fn book_has_a_view_and_no_ticker() {
    let (market, _, clock) = lone_market(MarketConfig::default());
    let empty = json!({"symbol": "A", "bids": [], "asks": [], "status": "stale", "reason": "no_book"});
    assert_eq!(view(&market, "A").await, empty);
    publish(&market, "A", "snapshot", bids(2, 7)).await;
    let ts = clock.now().unix_us;
    let live = json!({"symbol": "A", "bids": [["2", "7"]], "asks": [], "book_seq": 7, "ts": ts, "status": "ok"});
    assert_eq!(view(&market, "A").await, live);
    assert_eq!(market.latest(&symbol("A")).wait().await.unwrap_err(), LatestError::UnknownSymbol);
}

#[tokio::test]
async fn heartbeat_ends_silence_and_a_duplicate_does_not() {
    let (market, _, clock) = lone_market(MarketConfig::default());
    let mut record = bids(1, 7);
    record["ts"] = clock.now().unix_us.into();
    publish(&market, "A", "snapshot", record.clone()).await;
    clock.advance(market.config().stale_after);
    assert_eq!(publish(&market, "A", "delta", record).await, "duplicate");
    assert_eq!(view(&market, "A").await["reason"], "silent");
    assert_eq!(publish(&market, "A", "delta", bids(0, 7)).await, "ok");
    assert_eq!(view(&market, "A").await["status"], "ok");
}

#[tokio::test]
async fn earlier_snapshot_replaces_only_a_stale_book() {
    let (market, _, clock) = lone_market(MarketConfig::default());
    let snapshot = |age_us| json!({"bids": [], "ts": clock.now().unix_us - age_us});
    publish(&market, "A", "snapshot", snapshot(1_i64)).await;
    assert_eq!(publish(&market, "A", "snapshot", snapshot(2)).await, "out_of_order");
    publish(&market, "A", "stale", json!({})).await;
    assert_eq!(publish(&market, "A", "snapshot", snapshot(2)).await, "ok");
}

#[tokio::test]
async fn broker_neither_repeats_a_snapshot_nor_makes_an_old_one_live() {
    let (market, _, clock) = lone_market(MarketConfig::default());
    let ts = clock.now().unix_us;
    let snapshot =
        |pseq: u64| json!({"bids": [], "ts": ts, "publisher": partition_publisher(1).as_str(), "pseq": pseq});
    publish(&market, "A", "snapshot", snapshot(2)).await;
    assert_eq!(publish(&market, "A", "snapshot", snapshot(1)).await, "duplicate");
    clock.advance(Duration::from_secs(3_600));
    assert_eq!(publish(&market, "A", "snapshot", snapshot(3)).await, "ok");
    assert_eq!(view(&market, "A").await["reason"], "silent");
}

#[tokio::test]
async fn full_memory_refuses_only_records_that_need_more() {
    let (market, ..) = lone_market(MarketConfig::default());
    market.book_budget().configure(BooksConfig { bytes_max: 4_000, ..BooksConfig::default() });
    for (name, kind, record, result) in [
        ("A", "snapshot", bids(100, 1), "ok"),
        ("B", "snapshot", bids(100, 1), "books_full"),
        ("A", "snapshot", bids(100, 2), "ok"),
        ("A", "delta", bids(100, 3), "ok"),
        ("A", "delta", bids(200, 4), "books_full"),
    ] {
        assert_eq!(publish(&market, name, kind, record).await, result, "{kind} of {name}");
    }
    let refused = view(&market, "A").await;
    assert_eq!([&refused["bids"], &refused["reason"]], [&json!([["100", "3"]]), &json!("gap")]);
    market.forget(vec![symbol("A")]);
    assert_eq!(publish(&market, "B", "snapshot", bids(100, 1)).await, "ok");
}

#[tokio::test]
async fn removed_symbol_can_get_a_new_book() {
    let (market, _, clock) = lone_market(MarketConfig::default());
    publish(&market, "A", "snapshot", bids(1, 1)).await;
    market.forget(vec![symbol("A")]);
    assert_eq!(view(&market, "A").await["reason"], "no_book");
    clock.advance(Duration::from_secs(1));
    publish(&market, "A", "snapshot", bids(1, 2)).await;
    market.sweep();
    assert_eq!(view(&market, "A").await["status"], "ok");
}
