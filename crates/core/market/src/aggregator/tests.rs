//! The rules for stamps, rings, staleness, limits and resumes.

use std::time::Duration;

use bytes::Bytes;
use proptest::prelude::*;
use tickwire_pubsub::{Role, Stamp};

use super::*;
use crate::{
    Decimal, Resume, Since, State, Status, Symbols,
    fixtures::{Publication, epoch, json_field, mark, published, quote, quote_with, symbol},
    snapshot::Resumption,
};

/// An aggregator, the time, and the published messages.
struct Bench {
    aggregator: Aggregator,
    now: Moment,
    published: Vec<Publication>,
}

impl Bench {
    fn new(config: MarketConfig) -> Self {
        let now = Moment::now();
        let budget = Arc::new(SymbolBudget::new(config.symbols_max));
        let config = MarketConfig { shards: 1, ..config };
        Self { aggregator: Aggregator::new(Arc::new(config), budget, epoch(1), None, now), now, published: Vec::new() }
    }

    fn change<T>(&mut self, act: impl FnOnce(&mut Aggregator, Moment, &mut Publications<'_>) -> T) -> T {
        let (result, messages) = published(&["A", "B", "C"], |out| act(&mut self.aggregator, self.now, out));
        self.published.extend(messages);
        result
    }

    /// Returns `stamped`, `duplicate`, the owner of a remote symbol, or the code of the rejection.
    fn apply(&mut self, quote: &Quote) -> String {
        let applied = self.change(|aggregator, now, out| aggregator.apply(quote, now, out));
        match applied {
            Ok(Applied::Stamped(_) | Applied::StampedWithoutBar(_) | Applied::Traded(_)) => "stamped".to_owned(),
            Ok(Applied::Booked(_)) => "booked".to_owned(),
            Ok(Applied::Noted) => "noted".to_owned(),
            Ok(Applied::Duplicate) => "duplicate".to_owned(),
            Ok(Applied::Remote(owner)) => owner.to_string(),
            Err(rejection) => rejection.code().to_owned(),
        }
    }

    fn wait(&mut self, time: Duration) {
        self.now = self.now.after(time);
        self.change(|aggregator, now, out| aggregator.sweep(now, out));
    }

    fn reopen(&mut self, clock: u64) {
        self.change(|aggregator, now, out| aggregator.reopen(epoch(clock), now, out));
    }

    /// The messages since the last call: role, `seq` of the stamp, and the bid or the state.
    fn published(&mut self) -> Vec<(Role, u64, String)> {
        let tell = |publication: Publication| {
            let key = if publication.role == Role::Status { "state" } else { "bid" };
            (publication.role, publication.stamp.seq, json_field(&publication.payload, key))
        };
        self.published.drain(..).map(tell).collect()
    }

    /// The result of a resume and the bids of the missed updates.
    fn resume(&self, name: &str, clock: u64, seq: u64) -> (Resume, Vec<String>) {
        let since = Since::new(epoch(clock).tag().as_str(), seq).unwrap();
        let snapshot =
            self.aggregator.snapshot(&symbol(name), Some(&Resumption { since, merge_missed: false }), self.now);
        (snapshot.resume, snapshot.missed.iter().map(|update| json_field(update, "bid")).collect())
    }

    fn quote_of(&self, name: &str) -> Option<Bytes> {
        self.aggregator.snapshot(&symbol(name), None, self.now).quote
    }
}

fn bids(bids: std::ops::RangeInclusive<u64>) -> Vec<String> {
    bids.map(|bid| bid.to_string()).collect()
}

#[test]
fn sequence_numbers_are_per_symbol_and_the_first_update_ends_staleness() {
    let mut bench = Bench::new(MarketConfig::default());
    for (name, bid) in [("A", 1), ("B", 2), ("A", 3)] {
        assert_eq!(bench.apply(&quote(name, bid)), "stamped");
    }
    let ok = || "ok".to_owned();
    assert_eq!(
        bench.published(),
        [
            (Role::Update, 1, "1".to_owned()),
            (Role::Status, 1, ok()),
            (Role::Update, 1, "2".to_owned()),
            (Role::Status, 1, ok()),
            (Role::Update, 2, "3".to_owned()),
        ]
    );
}

#[test]
fn updates_without_subscribers_are_stamped_and_kept_but_not_published() {
    let mut bench = Bench::new(MarketConfig::default());
    for bid in 1..=3 {
        let wanted: &[_] = if bid == 3 { &["A", "B"] } else { &["B"] };
        let (_, messages) = published(wanted, |out| {
            ["A", "B"].map(|name| bench.aggregator.apply(&quote(name, bid), bench.now, out).unwrap())
        });
        bench.published.extend(messages);
    }
    let updates: Vec<_> = bench.published().into_iter().filter(|(role, ..)| *role == Role::Update).collect();
    let update = |seq: u64| (Role::Update, seq, seq.to_string());
    assert_eq!(updates, [update(1), update(2), update(3), update(3)]);
    assert_eq!(json_field(&bench.quote_of("A").unwrap(), "bid"), "3");
    assert_eq!(bench.resume("A", 1, 0), (Resume::Recovered, bids(1..=3)), "updates without subscribers are kept too");
}

#[test]
fn retries_are_detected_by_id_and_by_pseq() {
    let mut bench = Bench::new(MarketConfig::default());
    let with_id = |bid| quote_with("A", bid, |fields| fields.id = Some("x".into()));
    let with_mark = |publisher: &str, pseq| quote_with("A", 9, |fields| fields.mark = Some(mark(publisher, pseq)));
    assert_eq!([bench.apply(&with_id(1)), bench.apply(&with_id(2))], ["stamped", "duplicate"]);
    assert_eq!(bench.apply(&quote_with("B", 1, |fields| fields.id = Some("x".into()))), "stamped");
    let outcomes =
        [("p", 5), ("p", 5), ("p", 4), ("q", 4), ("p", 9)].map(|(name, pseq)| bench.apply(&with_mark(name, pseq)));
    assert_eq!(outcomes, ["stamped", "duplicate", "duplicate", "stamped", "stamped"]);
    bench.wait(Duration::from_secs(301));
    assert_eq!(bench.apply(&with_id(3)), "stamped", "an id is forgotten after its time");
}

#[test]
fn out_of_order_setting_decides_about_late_quotes() {
    let at = |ts| quote_with("A", 1, |fields| fields.ts = Some(ts));
    for (out_of_order, late) in [(OutOfOrder::Reject, "out_of_order"), (OutOfOrder::Accept, "stamped")] {
        let mut bench = Bench::new(MarketConfig { out_of_order, ..MarketConfig::default() });
        let outcomes = [at(10), at(10), at(9)].map(|quote| bench.apply(&quote));
        assert_eq!(outcomes, ["stamped", "stamped", late]);
    }
}

#[test]
fn quote_from_the_far_future_is_rejected() {
    let mut bench = Bench::new(MarketConfig::default());
    let ahead = |hours: i64| bench.now.unix_us + hours * 3_600_000_000;
    let [near, far] = [ahead(23), ahead(25)].map(|ts| quote_with("A", 1, |fields| fields.ts = Some(ts)));
    assert_eq!([bench.apply(&far), bench.apply(&near)], ["invalid_ts", "stamped"]);
}

#[test]
fn silent_symbol_is_visited_only_when_it_becomes_stale_and_when_its_updates_expire() {
    let mut bench = Bench::new(MarketConfig::default());
    bench.apply(&quote("A", 1));
    bench.wait(Duration::from_secs(2));

    let mut visits = Vec::new();
    for second in 3..100 {
        bench.now =
            Moment { instant: bench.now.instant + Duration::from_secs(1), unix_us: bench.now.unix_us + 1_000_000 };
        bench.aggregator.queue_planned_visits(bench.now);
        visits.extend(bench.aggregator.changes.unswept.iter().map(|_| second));
        bench.wait(Duration::ZERO);
    }

    // An update that is exactly as old as the limit stays.
    assert_eq!(visits, [15, 60, 61]);
    assert_eq!((bench.aggregator.live_symbols(), bench.aggregator.ring_bytes()), (0, 0));
}

#[test]
fn lag_is_the_age_of_a_new_quote_at_its_acceptance() {
    let mut bench = Bench::new(MarketConfig::default());
    let now = bench.now.unix_us;
    for (name, ts) in [("A", Some(now - 3_000_000)), ("B", Some(now + 5)), ("C", Some(now - 9)), ("C", None)] {
        bench.apply(&quote_with(name, 1, |fields| fields.ts = ts));
    }
    for lag in [Some(Duration::from_secs(3)), None] {
        bench.wait(Duration::from_millis(600));
        assert_eq!((bench.aggregator.live_symbols(), bench.aggregator.lag_max()), (3, lag));
    }
}

#[test]
fn publisher_whose_clock_is_ahead_does_not_block_the_others() {
    let mut bench = Bench::new(MarketConfig::default());
    let at = |ts: i64| quote_with("A", 1, |fields| fields.ts = Some(ts));
    let ahead = bench.now.unix_us + 3_600_000_000;
    assert_eq!(bench.apply(&at(ahead)), "stamped");
    let value = bench.quote_of("A").unwrap();
    assert_eq!(json_field(&value, "ts"), ahead.to_string(), "clients see the time that the publisher sent");
    let accepted = bench.now.unix_us;
    assert_eq!(bench.apply(&at(accepted - 1)), "out_of_order");
    bench.wait(Duration::from_millis(3));
    assert_eq!(bench.apply(&at(accepted + 1)), "stamped");
    assert_eq!(bench.apply(&at(accepted)), "out_of_order");
}

#[test]
fn market_without_orders_is_a_known_value() {
    let mut bench = Bench::new(MarketConfig::default());
    bench.apply(&quote("A", 1));
    bench.apply(&quote_with("A", 0, |fields| fields.ask = Some(Decimal::ZERO)));
    let value = bench.quote_of("A").unwrap();
    assert_eq!([json_field(&value, "bid"), json_field(&value, "seq")], [String::new(), "2".to_owned()]);
    assert_eq!(bench.aggregator.latest("A", bench.now).unwrap().quote, value);
    assert_eq!(bench.aggregator.quoted_after(None).count(), 1);
    assert_eq!(bench.resume("A", 1, 1), (Resume::Recovered, vec![String::new()]));
}

#[test]
fn symbols_max_and_listed_symbols_are_enforced() {
    let mut bench = Bench::new(MarketConfig { symbols_max: 2, ..MarketConfig::default() });
    let outcomes = ["A", "B", "C", "A"].map(|name| bench.apply(&quote(name, 1)));
    assert_eq!(outcomes, ["stamped", "stamped", "too_many_symbols", "stamped"]);
    let symbols = Symbols::Listed([symbol("A")].into_iter().collect());
    let mut bench = Bench::new(MarketConfig { symbols, ..MarketConfig::default() });
    assert_eq!(["A", "B"].map(|name| bench.apply(&quote(name, 1))), ["stamped", "unknown_symbol"]);
}

#[test]
fn resume_returns_all_missed_updates_or_a_reason() {
    let mut bench = Bench::new(MarketConfig { ring: 10, resume_max: 5, ..MarketConfig::default() });
    assert_eq!(bench.resume("A", 1, 0), (Resume::Recovered, vec![]), "there are no updates yet");
    assert_eq!(bench.resume("A", 1, 1).0, Resume::Ahead);
    for bid in 1..=20 {
        bench.apply(&quote("A", bid));
    }
    assert_eq!(bench.resume("A", 1, 20), (Resume::Recovered, vec![]));
    assert_eq!(bench.resume("A", 1, 17), (Resume::Recovered, bids(18..=20)));
    assert_eq!(bench.resume("A", 1, 15), (Resume::Recovered, bids(16..=20)));
    assert_eq!(bench.resume("A", 1, 14), (Resume::TooMany, vec![]));
    assert_eq!(bench.resume("A", 1, 21), (Resume::Ahead, vec![]));
    assert_eq!(bench.resume("A", 2, 17), (Resume::OtherEpoch, vec![]));
    bench.wait(Duration::from_secs(61));
    assert_eq!(bench.resume("A", 1, 19), (Resume::RingExceeded, vec![]));
    assert_eq!(bench.resume("A", 1, 20), (Resume::Recovered, vec![]));
    let fresh = bench.aggregator.snapshot(&symbol("A"), None, bench.now);
    assert_eq!((fresh.resume, fresh.seq, fresh.missed.len()), (Resume::NotAsked, 20, 0));
}

#[test]
fn silent_symbol_turns_stale_and_the_next_update_precedes_status_ok() {
    let mut bench = Bench::new(MarketConfig { stale_after: Duration::from_secs(10), ..MarketConfig::default() });
    bench.apply(&quote("A", 1));
    let accepted = bench.now.unix_us;
    bench.published();
    bench.wait(Duration::from_secs(9));
    assert_eq!(bench.published(), []);
    bench.wait(Duration::from_secs(1));
    assert_eq!(bench.published(), [(Role::Status, 1, "stale".to_owned())]);
    let snapshot = bench.aggregator.snapshot(&symbol("A"), None, bench.now);
    assert_eq!(snapshot.status, Status { state: State::Stale, since_us: accepted });
    assert_eq!((snapshot.age, bench.aggregator.live_symbols()), (Some(Duration::from_secs(10)), 0));
    bench.wait(Duration::from_secs(1));
    assert_eq!(bench.published(), [], "the status is published once");
    bench.apply(&quote("A", 2));
    assert_eq!(bench.published(), [(Role::Update, 2, "2".to_owned()), (Role::Status, 2, "ok".to_owned())]);
}

#[test]
fn rings_stay_within_ring_bytes() {
    let mut bench = Bench::new(MarketConfig { ring_bytes: 4_000, ..MarketConfig::default() });
    for bid in 1..=200 {
        bench.apply(&quote(["A", "B", "C"][(bid % 3) as usize], bid));
        assert!(bench.aggregator.ring_bytes() <= 4_000);
    }
    assert!(bench.aggregator.ring_bytes() > 3_000);
    assert_eq!(bench.resume("A", 1, 63).0, Resume::Recovered);
    assert_eq!(bench.resume("A", 1, 3).0, Resume::RingExceeded);
}

#[test]
fn reopened_shard_keeps_its_values_in_a_new_epoch() {
    let mut bench = Bench::new(MarketConfig::default());
    bench.apply(&quote("A", 1));
    bench.apply(&quote("A", 2));
    bench.published();
    bench.reopen(2);
    let kept = bench.quote_of("A").unwrap();
    assert_eq!(
        (json_field(&kept, "bid"), json_field(&kept, "seq"), json_field(&kept, "epoch")),
        ("2".into(), "0".into(), epoch(2).tag().to_string())
    );
    let snapshot = bench.published.pop().unwrap();
    assert_eq!((snapshot.role, snapshot.stamp), (Role::Snapshot, Stamp { epoch: epoch(2), seq: 0 }));
    assert_eq!(bench.resume("A", 1, 2).0, Resume::OtherEpoch);
    assert_eq!(bench.resume("A", 2, 0), (Resume::Recovered, vec![]));
    bench.apply(&quote("A", 3));
    assert_eq!(bench.published(), [(Role::Update, 1, "3".to_owned())]);
    assert_eq!(bench.resume("A", 2, 0), (Resume::Recovered, bids(3..=3)));
}

/// Clients may have joined the symbol before its first quote and before the shard reopened.
#[test]
fn first_quote_after_a_reopening_publishes_a_snapshot() {
    let mut bench = Bench::new(MarketConfig::default());
    let before = bench.aggregator.snapshot(&symbol("A"), None, bench.now);
    assert_eq!((before.quote.clone(), before.seq, before.status.state), (None, 0, State::Stale));
    bench.reopen(2);
    bench.apply(&quote("A", 1));
    let roles: Vec<_> = bench.published.iter().map(|publication| (publication.role, publication.stamp)).collect();
    let stamp = |seq| Stamp { epoch: epoch(2), seq };
    assert_eq!(roles, [(Role::Snapshot, stamp(0)), (Role::Update, stamp(1)), (Role::Status, stamp(1))]);
    assert_eq!(json_field(&bench.published[0].payload, "quote"), "");
}

proptest! {
    /// For any input, `seq` rises by one for each accepted quote, and a rejected quote changes nothing.
    #[test]
    fn sequence_numbers_have_no_gap(quotes in proptest::collection::vec((0..3_usize, 1..50_u64, 0..20_i64, 0..8_u64), 0..200)) {
        let mut bench = Bench::new(MarketConfig { ring: 7, ..MarketConfig::default() });
        let mut expected = [0_u64; 3];
        for (name, bid, ts, pseq) in quotes {
            let quote = quote_with(["A", "B", "C"][name], bid, |fields| {
                fields.ts = Some(ts);
                fields.mark = (pseq > 0).then(|| mark("p", pseq));
            });
            let outcome = bench.apply(&quote);
            let updates: Vec<_> = bench.published().into_iter().filter(|(role, ..)| *role == Role::Update).collect();
            if outcome == "stamped" {
                expected[name] += 1;
                prop_assert_eq!(updates, [(Role::Update, expected[name], bid.to_string())]);
            } else {
                prop_assert!(updates.is_empty());
            }
        }
        for (name, seq) in ["A", "B", "C"].into_iter().zip(expected) {
            let missed = bench.resume(name, 1, seq.saturating_sub(7));
            prop_assert_eq!((missed.0, missed.1.len() as u64), (Resume::Recovered, seq.min(7)));
        }
    }
}

#[test]
fn last_prices_do_not_keep_an_old_bid_live() {
    let mut bench = Bench::new(MarketConfig::default());
    let last = |name| {
        let fields = crate::QuoteFields { last: "50".parse().ok(), ..crate::QuoteFields::new(symbol(name)) };
        Quote::new(fields).unwrap()
    };
    let status = |bench: &Bench, name| bench.aggregator.latest(name, bench.now).unwrap().status;
    let quoted_us = bench.now.unix_us;
    bench.apply(&quote("A", 10));
    for expected in [State::Ok, State::Stale, State::Stale] {
        bench.wait(Duration::from_secs(8));
        bench.apply(&last("A"));
        bench.apply(&last("B"));
        assert_eq!([status(&bench, "A").state, status(&bench, "B").state], [expected, State::Ok]);
    }
    assert_eq!(status(&bench, "A").since_us, quoted_us);
    bench.apply(&quote("A", 49));
    assert_eq!(status(&bench, "A").state, State::Ok);
}
