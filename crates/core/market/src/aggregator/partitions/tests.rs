use std::sync::Arc;

use super::*;
use crate::{
    MarketConfig, OutOfOrder, PublisherMark, QuoteFields, State, TradeTerms,
    aggregator::SymbolBudget,
    fixtures::{epoch, json_field, published, quote_with, symbol},
    partition_publisher,
};

struct Bench {
    shard: Aggregator,
    now: Moment,
}

impl Bench {
    fn new(out_of_order: OutOfOrder) -> Self {
        let config = Arc::new(MarketConfig { out_of_order, ..MarketConfig::default() });
        let now = Moment::now();
        Self { shard: Aggregator::new(config, Arc::new(SymbolBudget::new(1)), epoch(1), None, now), now }
    }

    fn ago(&self, seconds: i64) -> Option<i64> {
        Some(self.now.unix_us - seconds * 1_000_000)
    }

    /// Whether a quote gets a stamp. Its bid is its number in the partition.
    fn stamps(&mut self, partition: Option<u64>, bid: u64, seconds_ago: i64) -> bool {
        let mut quote = quote_with("A", bid, |fields| {
            fields.ts = self.ago(seconds_ago);
            fields.mark = partition.map(|hash| PublisherMark { publisher: partition_publisher(hash), pseq: bid });
        });
        quote.decode_labels();
        matches!(published(&[], |out| self.shard.apply(&quote, self.now, out)).0, Ok(Applied::Stamped(_)))
    }

    fn shown(&self) -> (String, State) {
        let latest = self.shard.latest("A", self.now).unwrap();
        (json_field(&latest.quote, "bid"), latest.status.state)
    }
}

#[test]
fn symbol_is_stale_while_its_quotes_are_a_backlog() {
    let mut bench = Bench::new(OutOfOrder::Reject);
    assert!(bench.stamps(Some(1), 1, 60));
    assert_eq!(bench.shown(), ("1".into(), State::Stale));
    assert!(bench.stamps(Some(1), 2, 10));
    assert!(!bench.stamps(Some(1), 3, 50), "it is late");
    assert_eq!(bench.shown(), ("2".into(), State::Ok));
    bench.now = bench.now.after(Duration::from_secs(6));
    assert!(bench.stamps(Some(1), 4, 15));
    assert_eq!(bench.shown(), ("4".into(), State::Stale));
    assert!(bench.stamps(Some(1), 5, 14));
    assert_eq!(bench.shown(), ("5".into(), State::Ok));
    published(&[], |out| bench.shard.sweep(bench.now.after(Duration::from_secs(1)), out));
    assert_eq!(bench.shown(), ("5".into(), State::Stale));
}

#[test]
fn old_quote_of_another_publisher_makes_its_symbol_live() {
    let mut bench = Bench::new(OutOfOrder::Reject);
    assert!(bench.stamps(None, 1, 60));
    assert_eq!(bench.shown(), ("1".into(), State::Ok));
}

#[test]
fn symbol_is_stale_while_its_trades_are_a_backlog() {
    let mut bench = Bench::new(OutOfOrder::Reject);
    for (pseq, seconds_ago, state) in [(1, 60, State::Stale), (2, 1, State::Ok)] {
        let mark = Some(PublisherMark { publisher: partition_publisher(1), pseq });
        let last = Some("1".parse().unwrap());
        let fields = QuoteFields { last, ts: bench.ago(seconds_ago), mark, ..QuoteFields::new(symbol("A")) };
        let mut trade = Quote::new_trade(fields, None, TradeTerms::default()).unwrap();
        trade.set_origin(RecordOrigin::Partition);
        published(&[], |out| {
            bench.shard.apply(&trade, bench.now, out).unwrap();
            bench.shard.stamp_traded(bench.now, out, None);
        });
        bench.shard.finish_traded(bench.now, |_| false, |_, _| {}, |_, _| {});
        assert_eq!(bench.shown().1, state);
    }
}

#[test]
fn quotes_are_not_shown_until_the_value_without_a_mark_is_found_among_them() {
    for rule in [OutOfOrder::Reject, OutOfOrder::Accept] {
        let mut bench = Bench::new(rule);
        assert!(bench.stamps(None, 3, 1));
        let stamped = [(1, 2), (2, 1), (3, 1), (4, 1), (4, 1)].map(|(bid, ago)| bench.stamps(Some(1), bid, ago));
        assert_eq!(stamped, [false, false, false, true, false], "{rule:?}");
    }
}

#[test]
fn older_partition_is_accepted_after_a_minute_if_the_settings_permit_it() {
    let mut bench = Bench::new(OutOfOrder::Accept);
    assert!(bench.stamps(None, 1, 0));
    bench.now = bench.now.after(REPEATED_WITHIN);
    assert!(bench.stamps(Some(1), 2, 3_600));
}

#[test]
fn quote_with_a_used_offset_is_shown_if_it_is_later_than_the_arrival_of_the_value() {
    let mut bench = Bench::new(OutOfOrder::Reject);
    assert!(bench.stamps(Some(1), 900, 2));
    assert!(!bench.stamps(Some(1), 5, 1));
    bench.now = bench.now.after(Duration::from_secs(5));
    assert!(bench.stamps(Some(1), 6, 1) && bench.stamps(Some(1), 7, 1));
}

#[test]
fn next_reader_of_a_queue_continues_within_the_same_second() {
    let mut bench = Bench::new(OutOfOrder::Reject);
    assert!(bench.stamps(Some(1), 8, 1) && bench.stamps(Some(2), 1, 1));
}

#[test]
fn symbol_in_two_partitions_is_reported_once() {
    let mut bench = Bench::new(OutOfOrder::Reject);
    assert!(bench.stamps(Some(1), 1, 9) && bench.stamps(Some(2), 2, 8) && bench.stamps(Some(2), 3, 7));
    assert_eq!(bench.shard.take_interleaved(), [], "the symbol has only moved to another partition");
    assert!(bench.stamps(Some(1), 4, 6) && bench.stamps(Some(2), 5, 5));
    assert_eq!(bench.shard.take_interleaved(), [symbol("A")]);
}
