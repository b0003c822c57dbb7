//! Late records, confirmations, failed sources and refused records.

use std::{task::Waker, time::Duration};

use prost::Message as _;
use serde_json::{Value, json};
use tickwire_proto::v1 as pb;
use tickwire_pubsub::ReaderQueue;
use tickwire_quotes::{Recency, ViewShape};

use super::*;
use crate::{
    Answer, Batch, Clock, IngestReport, Market, MarketConfig,
    decode::{decode_csv, decode_json, decode_ndjson, decode_publish},
    fixtures::{json_field, lone_market, symbol},
};

/// A market with `stale_after = "5s"`, and a stream that reads the symbol `A`.
struct Bench {
    market: Market,
    clock: Clock,
    reader: ReaderQueue,
}

impl Bench {
    /// Begins with a live bid of 1, and a trade.
    fn new() -> Self {
        let config = MarketConfig { stale_after: Duration::from_secs(5), ..MarketConfig::default() };
        let (market, pubsub, clock) = lone_market(config);
        let mut reader = ReaderQueue::new(&pubsub, 8, None);
        reader.subscribe(&symbol("A").ticker_topic()).unwrap().start(None);
        let mut bench = Self { market, clock, reader };
        let ts = bench.now_us();
        bench.send(json!([{"bid": 1, "ts": ts, "publisher": "p", "pseq": 5}, {"last": 1, "trade": true, "ts": ts}]));
        bench
    }

    fn now_us(&self) -> i64 {
        self.clock.now().unix_us
    }

    fn offer(&self, batch: Batch) -> IngestReport {
        let Answer::Ready(report) = self.market.offer(batch) else { panic!("a lone node answers at once") };
        report
    }

    /// The messages since the last call: `update`, or the state of a status.
    fn events(&mut self) -> String {
        let mut taken = Vec::new();
        self.reader.take(Waker::noop(), tokio::time::Instant::now(), &mut taken).unwrap();
        let states = taken.iter().map(|delivery| json_field(delivery.message.payload.bytes(), "state"));
        Vec::from_iter(states.map(|state| if state.is_empty() { "update".to_owned() } else { state })).join(" ")
    }

    fn send(&mut self, records: Value) -> String {
        self.offer(batch(records));
        self.events()
    }

    fn send_late(&mut self, record: Value, seconds: u64) -> String {
        self.offer(late(record, seconds));
        self.events()
    }

    fn notify(&mut self, ts: Option<i64>, notice: Notice, seconds: u64) -> String {
        assert_eq!(self.offer(delayed(Quote::new_notice(symbol("A"), ts, notice), seconds)), IngestReport::default());
        self.events()
    }

    fn wait(&mut self, seconds: u64) -> String {
        self.clock.advance(Duration::from_secs(seconds));
        self.market.sweep();
        self.events()
    }

    fn age(&self) -> u64 {
        self.market.list(None, 1)[0].age.as_secs()
    }

    /// The number of the book, and why it is stale.
    async fn book(&self) -> [String; 2] {
        let view = self.market.read_book(symbol("A"), ViewShape { depth: 1, step: None }).await.unwrap();
        ["book_seq", "reason"].map(|key| json_field(&view, key))
    }
}

fn batch(records: Value) -> Batch {
    let mut records = if let Value::Array(records) = records { records } else { vec![records] };
    records.iter_mut().for_each(|record| record["symbol"] = "A".into());
    decode_json(json!(records).to_string().as_bytes(), 9).unwrap()
}

fn delayed(mut record: Quote, seconds: u64) -> Batch {
    record.set_recency(Recency { delay: Duration::from_secs(seconds), is_stale: false });
    vec![record].into()
}

fn late(record: Value, seconds: u64) -> Batch {
    delayed(batch(record).quotes().next().unwrap().clone(), seconds)
}

fn confirmed(bid: &str) -> Notice {
    Notice::Confirmed { bid: bid.parse().ok(), ask: None }
}

fn book(kind: &str, publisher: &str, seq: u64, price: i64) -> Value {
    json!({"book": kind, "publisher": publisher, "book_seq": seq, "bids": [[price, seq]]})
}

#[test]
fn delay_counts_towards_the_age_and_the_status_precedes_a_late_update() {
    let mut bench = Bench::new();
    assert_eq!((bench.send_late(json!({"bid": 2}), 3).as_str(), bench.age()), ("update", 3));
    assert_eq!([bench.wait(1), bench.wait(1)], ["", "stale"]);
    assert_eq!((bench.send(json!({"bid": 3})).as_str(), bench.age()), ("update ok", 0));
    assert_eq!((bench.send_late(json!({"bid": 4}), 30).as_str(), bench.age()), ("stale update stale", 30));
}

#[test]
fn punctual_trade_ends_the_delay_of_a_trade_but_not_of_bid_and_ask() {
    let mut bench = Bench::new();
    let trade = |price| json!({"last": price, "trade": true});
    assert_eq!(bench.send_late(trade(2), 30), "stale update stale");
    assert_eq!(bench.send(trade(3)), "update ok");
    bench.send_late(json!({"bid": 2}), 30);
    bench.wait(2);
    assert_eq!((bench.send(trade(4)).as_str(), bench.age()), ("update stale", 32));
}

#[test]
fn confirmation_of_equal_prices_restarts_the_age_without_an_update_or_a_write() {
    let mut bench = Bench::new();
    assert_eq!(bench.market.take_unsaved().encode().len(), 1);
    assert_eq!(bench.wait(5), "stale");
    assert_eq!(bench.notify(None, confirmed("2"), 0), "");
    assert_eq!((bench.notify(None, confirmed("1.00"), 0).as_str(), bench.age()), ("ok", 0));
    assert_eq!(bench.notify(None, confirmed("1"), 30), "", "another node's feed is late");
    assert_eq!(bench.wait(4), "");
    assert_eq!((bench.notify(None, confirmed("1"), 2).as_str(), bench.age()), ("", 2));
    assert_eq!(bench.wait(3), "stale");
    assert!(bench.market.take_unsaved().encode().is_empty());
}

#[test]
fn failed_source_makes_a_ticker_stale_unless_it_has_a_later_value() {
    let mut bench = Bench::new();
    let ts = bench.now_us();
    assert_eq!(bench.notify(Some(ts - 1), Notice::Stale, 0), "");
    assert_eq!(bench.notify(Some(ts), Notice::Stale, 0), "stale");
    assert_eq!(bench.notify(None, confirmed("1"), 0), "ok");
    assert_eq!(bench.notify(None, Notice::Stale, 0), "stale");
    assert_eq!(bench.send(json!({"bid": 2})), "update ok");
    bench.offer(vec![Quote::new_notice(symbol("B"), None, Notice::Stale)].into());
    assert_eq!(bench.market.symbols(), 1);
}

#[test]
fn refused_price_makes_a_ticker_stale_in_every_format() {
    let quote = pb::Quote { symbol: "A".into(), bid: "-1".into(), ..pb::Quote::default() };
    let trade = pb::Quote { symbol: "A".into(), last: "2".into(), trade: "7".into(), ..pb::Quote::default() };
    let invalid_side = pb::Quote { side: "bid".into(), ..trade };
    for batch in [
        decode_json(br#"{"symbol":"A","last":2,"trade":7,"day_high":Infinity}"#, 9),
        decode_json(br#"{"symbol":"A","last":2,"trade":7,"size":5}"#, 9),
        decode_json(br#"{"symbol":"A","price":2,"trade":7}"#, 9),
        decode_json(br#"{"symbol":"A","bid":2,"ask_size":5}"#, 9),
        decode_json(br#"{"symbol":"A","last":NaN}"#, 9),
        decode_json(br#"{"symbol":"A","last":0}"#, 9),
        decode_json(br#"{"symbol":"A","price":2}"#, 9),
        decode_json(br#"{"symbol":"A","b":2,"a":3}"#, 9),
        decode_json(br#"{"symbol":"A","bidPrice":2}"#, 9),
        decode_json(br#"{"symbol":"A","bid":2,"ts":"soon"}"#, 9),
        decode_csv(b"symbol,last\nA,NaN", 9),
        decode_ndjson(br#"{"symbol":"A","bid":2,"pseq":"x"}"#, 9),
        decode_csv(b"symbol,last,day_high\nA,2,high", 9),
        decode_csv(b"symbol,last,trade,side\nA,2,7,bid", 9),
        decode_publish(&pb::PublishRequest { quotes: vec![invalid_side] }.encode_to_vec(), 9),
        decode_json(br#" {"symbol":"A","bid":-1}"#, 9),
        decode_json(br#"[ {"symbol":"A","bid":0,"bid_size":1}]"#, 9),
        decode_json(br#"{"symbol":"A","last":0,"trade":7}"#, 9),
        decode_ndjson(br#"{"symbol":"A","bid":Infinity}"#, 9),
        decode_csv(b"bid,symbol\n\n-1,A", 9),
        decode_publish(&pb::PublishRequest { quotes: vec![quote] }.encode_to_vec(), 9),
    ] {
        let batch = batch.unwrap();
        let mut bench = Bench::new();
        assert_eq!((batch.len(), batch.quotes().len()), (1, 0));
        assert_eq!(
            bench.offer(batch.clone()),
            IngestReport { rejected: batch.rejected().to_vec(), ..IngestReport::default() }
        );
        assert_eq!(bench.events(), "stale", "{batch:?}");
    }
}

#[test]
fn price_with_an_undeclared_field_makes_a_ticker_stale() {
    let fields = [("gamma".to_owned(), "1".to_owned())].into();
    let quote = pb::Quote { symbol: "A".into(), bid: "2".into(), fields, ..pb::Quote::default() };
    let mut bench = Bench::new();

    let report = bench.offer(decode_publish(&pb::PublishRequest { quotes: vec![quote] }.encode_to_vec(), 9).unwrap());
    assert_eq!((report.accepted, report.rejected.len(), bench.events().as_str()), (0, 1, "stale"));
}

#[test]
fn record_without_any_value_keeps_no_last_price_live() {
    let mut bench = Bench::new();
    assert_eq!(bench.send(json!({"bid": null, "ask": null, "last": null})), "stale update stale");
    assert_eq!(bench.send(json!({"bid": null, "ask": null})), "update ok");
}

#[test]
fn only_a_later_price_for_the_same_part_ends_a_refusal() {
    let mut bench = Bench::new();
    assert_eq!(bench.send(json!([{"bid": -1}, {"bid": 2}])), "update ok");
    assert_eq!(bench.send(json!([{"bid": 3}, {"bid": -1}])), "update stale");
    assert_eq!(bench.notify(None, confirmed("3"), 0), "");
    assert_eq!(bench.send(json!([{"last": 2, "trade": true}, {"last": -1, "trade": true}])), "update stale");
    assert_eq!(bench.send(json!({"bid": 4})), "update stale");
    assert_eq!(bench.send(json!({"last": 2, "trade": true})), "update ok");
}

#[test]
fn old_repeated_and_routinely_rejected_records_change_no_status() {
    let mut bench = Bench::new();
    let earlier = bench.now_us() - 1;
    for record in [
        json!({"bid": 2, "ts": earlier}),
        json!({"bid": -1, "ts": earlier}),
        json!({"last": -1, "trade": 7, "ts": earlier}),
        json!({"last": -1, "trade": 8, "action": "correct"}),
        json!({"bid": -1, "publisher": "p", "pseq": 4}),
        json!({"bid": 2, "ts": "2001-01-02 09:30:00"}),
        json!({"bid": 2, "timestamp": earlier}),
        json!({"day_high": "x"}),
        json!({"last": 2, "trade_id": 7, "action": "cancel"}),
        json!({"last": 2, "trade": 7, "size": 5, "timestamp": earlier}),
    ] {
        assert_eq!(bench.send(record.clone()), "", "{record}");
    }
    bench.offer(decode_csv(format!("symbol,bid,ts\nA,-1,{earlier}").as_bytes(), 9).unwrap());
    assert_eq!(bench.events(), "");
    let retried = json!([{"bid": -1, "id": "x"}, {"bid": 2, "id": "y"}]);
    assert_eq!([bench.send(retried.clone()), bench.send(retried)], ["update ok", ""]);
    assert_eq!(bench.send(json!({"bid": 3, "id": "x"})), "update");
}

#[tokio::test]
async fn late_book_follows_its_deltas_and_yields_only_to_a_punctual_publisher() {
    let mut bench = Bench::new();
    bench.send(book("snapshot", "p", 1, 1));
    bench.send_late(book("delta", "p", 2, 1), 30);
    assert_eq!(bench.book().await, ["2", "late"]);
    bench.send_late(book("delta", "p", 3, 1), 4);
    assert_eq!(bench.book().await, ["3", ""]);
    bench.wait(1);
    assert_eq!(bench.book().await, ["3", "late"]);
    assert_eq!(bench.offer(late(book("snapshot", "q", 9, 1), 4)).rejected[0].rejection.code(), "book_taken");
    bench.send(book("snapshot", "q", 9, 1));
    assert_eq!(bench.book().await, ["9", ""]);
}

#[tokio::test]
async fn malformed_delta_of_its_publisher_makes_a_book_stale_until_it_is_corrected() {
    let mut bench = Bench::new();
    bench.send(json!([book("snapshot", "p", 1, 1), book("delta", "q", 2, -1), book("delta", "p", 1, -1)]));
    assert_eq!(bench.book().await, ["1", ""]);
    let heartbeat = json!({"book": "delta", "publisher": "p", "book_seq": 1});
    assert_eq!(bench.send(json!([book("delta", "p", 2, -1), heartbeat])), "");
    assert_eq!(bench.book().await, ["1", "gap"]);
    bench.send(book("delta", "p", 2, 1));
    assert_eq!(bench.book().await, ["2", ""]);
    let unnumbered =
        pb::Quote { symbol: "A".into(), book: "delta".into(), publisher: "p".into(), ..pb::Quote::default() };
    bench.offer(decode_publish(&pb::PublishRequest { quotes: vec![unnumbered] }.encode_to_vec(), 9).unwrap());
    assert_eq!(bench.book().await, ["2", "gap"]);
}
