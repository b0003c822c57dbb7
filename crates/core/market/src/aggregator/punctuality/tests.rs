use std::time::Duration;

use serde_json::{Value, json};

use crate::{Answer, Clock, Market, MarketConfig, OutOfOrder, State, decode::decode_json, fixtures::lone_market};

const HOUR: u64 = 3_600;

/// A publisher of the symbol `A`, whose prices all differ. A value is stale after 15 seconds.
struct Publisher {
    market: Market,
    clock: Clock,
    price: u32,
}

impl Publisher {
    fn new(out_of_order: OutOfOrder) -> Self {
        let (market, _, clock) = lone_market(MarketConfig { out_of_order, ..MarketConfig::default() });
        Self { market, clock, price: 0 }
    }

    fn wait(&self, seconds: u64) {
        self.clock.advance(Duration::from_secs(seconds));
        self.market.sweep();
    }

    /// Continues with a new market, which has the saved values, after so many seconds.
    fn restart_node(&mut self, seconds: u64) {
        let saved = self.market.all_values().encode().into_iter().filter_map(|saved| saved.value);
        let until_us = self.clock.now().after(Duration::from_secs(seconds)).unix_us;

        *self = Self { price: self.price, ..Self::new(OutOfOrder::Reject) };
        self.clock.advance(super::duration(until_us - self.clock.now().unix_us));
        assert_eq!(self.market.restore(saved, false), 0);
    }

    /// Sends a record that is so many seconds old. Returns whether the ticker is live, and its age.
    fn send(&self, mut record: Value, age: u64) -> (bool, u64) {
        record["symbol"] = "A".into();
        record["ts"] = self.clock.now().before(Duration::from_secs(age)).unix_us.into();
        let batch = decode_json(record.to_string().as_bytes(), 1).unwrap();
        assert!(matches!(self.market.offer(batch), Answer::Ready(_)));

        let latest = &self.market.list(None, 1)[0];
        (latest.status.state == State::Ok, latest.age.as_secs())
    }

    fn quote(&mut self, age: u64) -> (bool, u64) {
        self.price += 1;
        self.send(json!({"bid": self.price}), age)
    }

    fn index(&mut self, age: u64) -> (bool, u64) {
        self.price += 1;
        self.send(json!({"last": self.price}), age)
    }

    fn trade(&mut self, age: u64) -> (bool, u64) {
        self.price += 1;
        self.send(json!({"last": self.price, "trade": self.price}), age)
    }
}

#[test]
fn delay_beyond_the_usual_one_counts_towards_the_age() {
    for send in [Publisher::quote, Publisher::trade] {
        for usual in [0, 900] {
            let mut publisher = Publisher::new(OutOfOrder::Reject);
            assert_eq!(send(&mut publisher, usual), (true, 0));

            publisher.wait(21);
            assert_eq!(send(&mut publisher, usual + 20), (false, 20));
            assert_eq!(send(&mut publisher, usual + 5), (true, 5));
            assert_eq!(send(&mut publisher, usual), (true, 0));
        }
    }
}

#[test]
fn publisher_that_falls_behind_slowly_is_noticed() {
    let mut publisher = Publisher::new(OutOfOrder::Reject);
    let mut send_after_pause = |age| {
        publisher.wait(2);
        publisher.quote(age).0
    };

    assert_eq!((0..30).find(|age| !send_after_pause(*age)), Some(15));
}

#[test]
fn new_owner_learns_the_usual_delay_from_the_value() {
    for send in [Publisher::quote, Publisher::index, Publisher::trade] {
        let mut publisher = Publisher::new(OutOfOrder::Reject);
        send(&mut publisher, 60);

        for late in [0, 20, 30] {
            publisher.restart_node(21);
            assert_eq!(send(&mut publisher, 60 + late), (late == 0, late));
        }
    }
}

#[test]
fn replay_is_never_late() {
    let mut publisher = Publisher::new(OutOfOrder::Accept);
    publisher.quote(0);

    for age in [48 * HOUR, 48 * HOUR + 50, 48 * HOUR + 100] {
        publisher.wait(60);
        assert_eq!(publisher.quote(age), (true, 0));
    }
}

#[test]
fn old_records_that_change_nothing_leave_the_ticker_live() {
    let mut publisher = Publisher::new(OutOfOrder::Reject);
    publisher.send(json!({"bid": 100}), 0);

    for age in [10, 20, 30] {
        publisher.wait(10);
        assert_eq!(publisher.send(json!({"bid": 100}), age), (true, 0), "a poller repeats its quote");
    }

    publisher.trade(0);
    for age in [60, 48 * HOUR] {
        assert_eq!([publisher.trade(age), publisher.quote(age)], [(true, 0); 2]);
    }

    publisher.wait(21);
    assert!(!publisher.quote(20).0, "the back-fill has not become the usual delay");
}

#[test]
fn delayed_trades_are_not_late_beside_punctual_quotes() {
    let mut publisher = Publisher::new(OutOfOrder::Reject);
    for _ in 0..3 {
        assert_eq!([publisher.quote(0), publisher.trade(900)], [(true, 0); 2]);
        publisher.wait(1);
    }
}

#[test]
fn delay_that_stays_the_same_for_an_hour_becomes_the_usual_one() {
    let mut publisher = Publisher::new(OutOfOrder::Reject);
    publisher.quote(0);
    let mut send_after_pause = |age| {
        publisher.wait(HOUR / 2);
        publisher.quote(age).0
    };

    assert_eq!([600, 700, 800, 900].map(&mut send_after_pause), [false; 4]);
    assert_eq!([900, 900].map(&mut send_after_pause), [false, true]);
}
