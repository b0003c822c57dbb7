use tickwire_bars::{Bar, BarsAnswer, Interval};
use tickwire_market::{Decimal, statistics::Statistics};

use super::*;

const SECOND: i64 = 1_000_000;

fn bars(closes: &[u128]) -> Option<DerivedAnswer> {
    let bar = |(second, close): (i64, &u128)| {
        let price = Decimal::from_parts(*close, 0).unwrap();
        let start = second * SECOND;
        Bar { start, open: price, high: price, low: price, close: price, count: 1, revision: 0, gap: false }
    };
    let bars = (1..).zip(closes).map(bar).collect();
    Some(DerivedAnswer::open_bars(BarsAnswer { bars, ..BarsAnswer::default() }.into()))
}

fn topic() -> (Topic, DerivedTopic) {
    let symbol = "A".parse().unwrap();
    (Topic::new("bars:A:1s").unwrap(), DerivedTopic::Bars { symbol, interval: Interval::Second, price: None })
}

fn join(subscriptions: &mut Subscriptions, limit: usize, until: Instant) -> oneshot::Receiver<JoinResult> {
    let (topic, source) = topic();
    subscriptions.join(&topic, &source, limit, until).unwrap()
}

fn only(mut reads: Vec<Read>) -> Read {
    assert_eq!(reads.len(), 1, "{reads:?}");
    reads.remove(0)
}

fn closes(mut joined: oneshot::Receiver<JoinResult>) -> (String, Stamp) {
    let DerivedSnapshot { reply, position } = joined.try_recv().unwrap().unwrap();
    let reply: serde_json::Value = serde_json::from_slice(&reply).unwrap();
    let closes = reply["bars"].as_array().unwrap().iter().map(|bar| bar["close"].as_str().unwrap().to_owned());
    (closes.collect::<Vec<_>>().join(" "), position)
}

#[test]
fn joins_at_the_same_time_need_one_read() {
    let (mut subscriptions, now) = (Subscriptions::new(Epoch::default()), Instant::now());
    let (two, nine) = (join(&mut subscriptions, 2, now), join(&mut subscriptions, 9, now));
    let read = only(subscriptions.reads_for_joins());
    assert!(
        subscriptions.reads_for_joins().is_empty() && subscriptions.reads_for_tick().is_empty(),
        "the answer is awaited"
    );
    assert!(subscriptions.answer(read, bars(&[1, 2, 3]), now).is_empty());
    assert_eq!((closes(two).0.as_str(), closes(nine).0.as_str()), ("2 3", "1 2 3"));
}

#[test]
fn later_client_gets_what_others_know_and_then_the_same_events() {
    let (mut subscriptions, now) = (Subscriptions::new(Epoch::default()), Instant::now());
    let first = join(&mut subscriptions, 9, now);
    let read = only(subscriptions.reads_for_joins());
    subscriptions.answer(read, bars(&[1, 2]), now);
    let (_, position) = closes(first);
    let changes = only(subscriptions.reads_for_tick());
    let later = join(&mut subscriptions, 9, now);
    let read = only(subscriptions.reads_for_joins());
    subscriptions.answer(read, bars(&[1, 2, 3]), now);
    let (known, later_position) = closes(later);
    assert_eq!((known.as_str(), later_position), ("1 2", position));
    let events = subscriptions.answer(changes, bars(&[1, 2, 3]), now);
    assert_eq!(events.iter().map(|event| &*event.event).collect::<Vec<_>>(), ["bar", "bar_update"]);
    assert!(events.iter().all(|event| event.stamp.unwrap() > position));
}

#[test]
fn client_waits_for_the_owner_until_its_deadline() {
    let (mut subscriptions, now) = (Subscriptions::new(Epoch::default()), Instant::now());
    let mut joined = join(&mut subscriptions, 9, now + TICK);
    let read = only(subscriptions.reads_for_joins());
    subscriptions.answer(read, Some(DerivedAnswer::Elsewhere), now);
    let read = only(subscriptions.reads_for_tick());
    assert!(joined.try_recv().is_err(), "not decided");
    subscriptions.answer(read, None, now + TICK);
    assert_eq!(joined.try_recv().unwrap(), Err(DerivedError::OwnerUnreachable));
}

#[test]
fn answer_for_earlier_subscribers_is_ignored() {
    let (mut subscriptions, now) = (Subscriptions::new(Epoch::default()), Instant::now());
    let _first = join(&mut subscriptions, 9, now);
    let old = only(subscriptions.reads_for_joins());
    subscriptions.leave(&topic().0);
    assert!(subscriptions.reads_for_tick().is_empty());
    let mut second = join(&mut subscriptions, 9, now);
    subscriptions.answer(old, bars(&[1]), now);
    assert!(second.try_recv().is_err());
    let read = only(subscriptions.reads_for_joins());
    subscriptions.answer(read, bars(&[1, 2]), now);
    assert_eq!(closes(second).0, "1 2");
}

#[test]
fn statistics_are_read_once_per_second_and_sent_after_changes() {
    let (mut subscriptions, now) = (Subscriptions::new(Epoch::default()), Instant::now());
    let (topic, source) = (Topic::new("stats:A").unwrap(), DerivedTopic::Statistics { symbol: "A".parse().unwrap() });
    let mut joined = subscriptions.join(&topic, &source, 1, now).unwrap();
    let read = only(subscriptions.reads_for_joins());
    subscriptions.answer(read, Some(DerivedAnswer::Statistics(SymbolStatistics::default())), now);
    assert_eq!(joined.try_recv().unwrap().unwrap().reply, r#"{"updates":0}"#);
    let price = Decimal::from_parts(5, 0).unwrap();
    let known = Statistics { open: price, high: price, low: price, close: price, updates: 1, gap: false };
    let mut events = 0;
    for _ in 0..3 * SLOW {
        for read in subscriptions.reads_for_tick() {
            events += subscriptions
                .answer(
                    read,
                    Some(DerivedAnswer::Statistics(SymbolStatistics {
                        mid: Some(known),
                        ..SymbolStatistics::default()
                    })),
                    now,
                )
                .len();
            events += 10;
        }
    }
    assert_eq!(events, 31, "three reads, and one event");
}

#[test]
fn unanswered_read_of_statistics_is_repeated_at_the_next_tick() {
    let (mut subscriptions, now) = (Subscriptions::new(Epoch::default()), Instant::now());
    let (topic, source) = (Topic::new("stats:A").unwrap(), DerivedTopic::Statistics { symbol: "A".parse().unwrap() });
    let answer = || Some(DerivedAnswer::Statistics(SymbolStatistics::default()));
    let _joined = subscriptions.join(&topic, &source, 1, now).unwrap();
    let read = only(subscriptions.reads_for_joins());
    subscriptions.answer(read, answer(), now);

    let read = only((0..SLOW).map(|_| subscriptions.reads_for_tick()).find(|reads| !reads.is_empty()).unwrap());
    subscriptions.answer(read, None, now);
    let repeated = only(subscriptions.reads_for_tick());
    subscriptions.answer(repeated, answer(), now);
    assert!(subscriptions.reads_for_tick().is_empty());
}

#[test]
fn known_statistics_name_the_nodes_that_are_absent_after_the_join() {
    let (mut subscriptions, now) = (Subscriptions::new(Epoch::default()), Instant::now());
    let (topic, source) = (Topic::new("stats:A").unwrap(), DerivedTopic::Statistics { symbol: "A".parse().unwrap() });
    let _first = subscriptions.join(&topic, &source, 1, now).unwrap();
    let read = only(subscriptions.reads_for_joins());
    subscriptions.answer(read, Some(DerivedAnswer::Statistics(SymbolStatistics::default())), now);
    let mut second = subscriptions.join(&topic, &source, 1, now).unwrap();
    subscriptions.set_missing(vec!["core".to_owned()]);
    assert!(subscriptions.reads_for_joins().is_empty());
    assert_eq!(second.try_recv().unwrap().unwrap().reply, r#"{"updates":0,"missing":["core"]}"#);
}

#[test]
fn number_of_topics_is_limited() {
    let (mut subscriptions, now) = (Subscriptions::new(Epoch::default()), Instant::now());
    let source = topic().1;
    let mut join = |name: usize| subscriptions.join(&Topic::new(&name.to_string()).unwrap(), &source, 1, now).map(drop);
    assert!((0..TOPICS_MAX).all(|name| join(name).is_ok()));
    assert_eq!(join(TOPICS_MAX), Err(DerivedError::TooManyTopics));
    assert_eq!(join(0), Ok(()));
}
