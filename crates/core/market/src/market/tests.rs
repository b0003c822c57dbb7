//! The public interface of the market: on a single node, during crashes, at capacity, and on two nodes.

mod bars;
mod labels;
mod model;
mod released_formats;
mod two_nodes;

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Wake, Waker},
    time::Duration,
};

use futures_util::FutureExt as _;
use tickwire_faults::{Unit, arm};
use tickwire_pubsub::{Broadcast, Delivery, LoneNode, NodeId, PubSub, ReaderQueue, Role, Sink, wake_sink};
use tokio_util::sync::CancellationToken;

use super::*;
use crate::{
    Quote, Resume, Symbols, TapUpdate,
    fixtures::{json_field, lone_market, quote, quote_with, symbol},
};

fn take(market: &Market, quotes: Vec<Quote>) -> IngestReport {
    match market.offer(Batch::from(quotes)) {
        Answer::Ready(report) => report,
        Answer::Waiting(_) => panic!("a single node owns every symbol"),
    }
}

fn snapshot_of(market: &Market, name: &str, since: Option<Since>) -> JoinSnapshot {
    match market.join(JoinRequest { symbol: symbol(name), since, merge_missed: false }) {
        Answer::Ready(snapshot) => snapshot.unwrap(),
        Answer::Waiting(_) => panic!("a single node owns every symbol"),
    }
}

/// The messages in the queue at this moment.
fn pending(queue: &ReaderQueue) -> Vec<Delivery> {
    queue.next().now_or_never().map(Result::unwrap).unwrap_or_default()
}

fn role_of(delivery: &Delivery) -> Role {
    match delivery.message.class {
        tickwire_pubsub::Class::Latest(role) => role,
        tickwire_pubsub::Class::Lossless => panic!("a ticker's messages are conflated"),
    }
}

fn codes(report: &IngestReport) -> Vec<(u32, &str)> {
    report.rejected.iter().map(|rejected| (rejected.index, rejected.rejection.code())).collect()
}

#[test]
fn report_lists_rejected_quotes_by_index() {
    let symbols = Symbols::Listed(["A", "B"].map(symbol).into_iter().collect());
    let (market, ..) = lone_market(MarketConfig { symbols, ..MarketConfig::default() });
    let mut batch = Batch::default();
    for name in ["A", "X", "", "B", "Y", "A"] {
        batch.push(Symbol::new(name).map_err(Rejection::from).map(|symbol| quote(symbol.as_str(), 1)));
    }
    let report = market.offer(batch).wait().now_or_never().unwrap();
    assert_eq!((report.accepted, report.duplicates), (3, 0));
    assert_eq!(codes(&report), [(1, "unknown_symbol"), (2, "invalid_symbol"), (4, "unknown_symbol")]);
    let refused = market.join(JoinRequest { symbol: symbol("X"), since: None, merge_missed: false });
    assert_eq!(refused.wait().now_or_never().unwrap(), Err(JoinRefusal::UnknownSymbol));
}

#[test]
fn sink_is_woken_once_for_a_batch_over_all_shards() {
    #[derive(Debug, Default)]
    struct Wakeups(AtomicUsize);
    impl Wake for Wakeups {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }
    #[derive(Debug)]
    struct Worker(Waker);
    impl Sink for Worker {
        fn deliver(&self, _: &[Arc<Broadcast>]) {
            wake_sink(&self.0);
        }
    }
    let (market, pubsub, _) = lone_market(MarketConfig::default());
    let wakeups = Arc::new(Wakeups::default());
    let sink = pubsub.attach(Arc::new(Worker(Arc::clone(&wakeups).into())));
    let names: Vec<_> = (0..100).map(|number| format!("S{number}")).collect();
    let _subscriptions: Vec<_> =
        names.iter().map(|name| pubsub.subscribe(&symbol(name).ticker_topic(), sink)).collect();
    assert_eq!(take(&market, names.iter().map(|name| quote(name, 1)).collect()).accepted, 100);
    assert_eq!(wakeups.0.load(Ordering::Relaxed), 1);
}

#[test]
fn busy_node_rejects_all_quotes() {
    let (market, pubsub, _) = lone_market(MarketConfig::default());
    pubsub.pressure().raise();
    let report = take(&market, vec![quote("A", 1), quote("B", 1)]);
    assert_eq!((report.accepted, codes(&report)), (0, vec![(0, "busy"), (1, "busy")]));
    assert!(report.is_busy() && report.rejected[0].rejection.retryable());
    pubsub.pressure().release();
    assert_eq!(take(&market, vec![quote("A", 1)]).accepted, 1);
    assert_eq!(snapshot_of(&market, "A", None).seq, 1);
}

#[test]
fn symbols_that_stay_for_weeks_are_searched_once_a_minute() {
    let forget_after = Duration::from_hours(30 * 24);
    let (market, _, clock) = lone_market(MarketConfig { forget_after: Some(forget_after), ..MarketConfig::default() });
    take(&market, vec![quote("A", 1)]);
    let symbols_after = |seconds| {
        clock.advance(Duration::from_secs(seconds));
        market.sweep();
        market.symbols()
    };

    assert_eq!([forget_after.as_secs() - 1, 55, 5].map(symbols_after), [1, 1, 0]);
}

#[test]
fn halted_symbol_does_not_expire_in_memory_or_in_the_store() {
    let forget_after = Duration::from_hours(1);
    let config = MarketConfig { forget_after: Some(forget_after), ..MarketConfig::default() };
    let (market, _, clock) = lone_market(config.clone());
    let records = br#"[{"symbol":"A","bid":1},{"symbol":"A","status":"halted"},{"symbol":"B","bid":1}]"#;
    let report = market.ingest(crate::decode::decode_json(records, 3).unwrap());
    assert_eq!(futures_util::FutureExt::now_or_never(report).unwrap().accepted, 3);
    let saved: Vec<_> = market.take_unsaved().encode().into_iter().filter_map(|saved| saved.value).collect();

    clock.advance(2 * forget_after);
    market.sweep();
    assert_eq!(market.symbols(), 1);
    assert_eq!(saved.iter().filter(|value| market.has_saved_expired((*value).clone())).count(), 1);

    let (restarted, _, clock) = lone_market(config);
    clock.advance(2 * forget_after);
    restarted.restore(saved, false);
    assert_eq!(restarted.symbols(), 1);
    assert!(restarted.shard(&symbol("A")).lock().halt_of(&symbol("A")).is_some());
}

#[test]
fn symbol_without_quotes_is_removed_and_its_place_is_free() {
    let forget_after = Duration::from_secs(3600);
    let config = MarketConfig { symbols_max: 2, forget_after: Some(forget_after), ..MarketConfig::default() };
    let (market, pubsub, clock) = lone_market(config);
    let mut queue = ReaderQueue::new(&pubsub, 16, None);
    let subscription = queue.subscribe(&symbol("A").ticker_topic()).unwrap();
    take(&market, vec![quote("A", 1), quote("B", 1)]);
    assert!(market.take_unsaved().encode().iter().all(|saved| saved.value.is_some()));
    let before = snapshot_of(&market, "A", None);
    subscription.start(before.floor);
    clock.advance(forget_after / 2);
    take(&market, vec![quote("B", 2)]);
    clock.advance(forget_after / 2);
    market.sweep();
    let names = |list: Vec<Latest>| list.iter().map(|latest| latest.symbol.to_string()).collect::<Vec<_>>();
    assert_eq!((market.symbols(), names(market.list(None, 9))), (1, vec!["B".to_owned()]));
    let removed: Vec<_> = market.take_unsaved().encode().into_iter().filter(|saved| saved.value.is_none()).collect();
    assert!(!removed.is_empty());
    assert!(removed.iter().all(|removed| removed.symbol == symbol("A") && removed.stamp > before.floor.unwrap()));
    assert_eq!(take(&market, vec![quote("C", 1)]).accepted, 1, "there is room for another symbol");
    market.forget(vec![symbol("C")]);
    assert_eq!(take(&market, vec![quote("A", 3)]).accepted, 1);
    let after = snapshot_of(&market, "A", None);
    assert!(after.floor > before.floor && after.quote.is_some());
    let shown: Vec<_> = pending(&queue).iter().map(role_of).collect();
    assert_eq!(shown, [Role::Snapshot, Role::Update, Role::Status]);
}

#[test]
fn removal_of_an_unknown_symbol_leaves_its_later_quotes() {
    let (market, _, clock) = lone_market(MarketConfig::default());
    assert_eq!(market.forget(vec![symbol("A")]), 0);
    clock.advance(Duration::from_millis(1));
    take(&market, vec![quote("A", 1)]);
    clock.advance(Duration::from_secs(6));
    market.sweep();
    assert!(snapshot_of(&market, "A", None).quote.is_some());
}

#[test]
fn latest_values_are_listed_in_pages() {
    let (market, _, clock) = lone_market(MarketConfig::default());
    take(&market, ["D", "A", "C", "B"].map(|name| quote(name, 1)).into());
    clock.advance(Duration::from_millis(5));
    let page = |after: Option<&str>, limit| {
        market.list(after, limit).iter().map(|latest| latest.symbol.to_string()).collect::<Vec<_>>()
    };
    assert_eq!(page(None, 3), ["A", "B", "C"]);
    assert_eq!(page(Some("C"), 3), ["D"]);
    // A page may start after a name that does not exist. Names are in byte order.
    assert_eq!(
        (page(Some("BB"), 3), page(Some("D"), 3), page(None, 0)),
        (vec!["C".into(), "D".into()], vec![], vec![])
    );
    let many: Vec<_> = (0..500).map(|number| format!("M{}", number * 7 % 500)).collect();
    take(&market, many.iter().map(|name| quote(name, 1)).collect());
    let mut sorted = many.clone();
    sorted.sort();
    let (mut walked, mut last) = (Vec::new(), "D".to_owned());
    while let Some(next) = page(Some(&last), 64).last().cloned() {
        walked.extend(page(Some(&last), 64));
        last = next;
    }
    assert_eq!(walked, sorted);
    let latest = market.latest(&symbol("A")).wait().now_or_never().unwrap().unwrap();
    assert_eq!(
        (json_field(&latest.to_json(), "age_us"), json_field(&latest.to_json(), "status")),
        ("5000".into(), "ok".into())
    );
    let unknown = market.latest(&symbol("Z")).wait().now_or_never().unwrap();
    assert_eq!(unknown, Err(LatestError::UnknownSymbol));
}

/// Quotes that were stamped before the crash are published. The symbols of the shard continue in a new epoch from their last valid values,
/// and the rest of the batch is accepted.
#[test]
fn shard_crash_loses_one_quote_and_opens_a_new_epoch() {
    let (market, pubsub, _) = lone_market(MarketConfig { shards: 1, ..MarketConfig::default() });
    take(&market, vec![quote("A", 1), quote("B", 1)]);
    let old = snapshot_of(&market, "A", None);
    let mut queue = ReaderQueue::new(&pubsub, 10, None);
    queue.subscribe(&symbol("A").ticker_topic()).unwrap().start(old.floor);
    market.0.shards[0].lock().crash_on = Some(symbol("B"));
    let report = take(&market, vec![quote("A", 2), quote("B", 2), quote("A", 3)]);
    assert_eq!((report.accepted, codes(&report)), (2, vec![(1, "internal")]));
    let received: Vec<_> = pending(&queue)
        .iter()
        .map(|delivery| (role_of(delivery), delivery.n, delivery.message.stamp.unwrap().seq))
        .collect();
    assert_eq!(received, [(Role::Snapshot, 1, 0), (Role::Update, 1, 1)]);
    let [a, b] = ["A", "B"].map(|name| snapshot_of(&market, name, None));
    assert!(a.floor.unwrap().epoch > old.floor.unwrap().epoch);
    assert_eq!((json_field(&a.quote.unwrap(), "bid"), a.seq), ("3".to_owned(), 1));
    assert_eq!((json_field(&b.quote.unwrap(), "bid"), b.seq), ("1".to_owned(), 0));
    let resumed = snapshot_of(&market, "A", Some(Since::new(old.epoch.as_str(), old.seq).unwrap()));
    assert_eq!(resumed.resume, Resume::OtherEpoch);
}

#[test]
fn shard_crash_does_not_affect_other_shards() {
    let (market, ..) = lone_market(MarketConfig { shards: 2, ..MarketConfig::default() });
    let names: Vec<_> = (0..20).map(|name| format!("S{name}")).collect();
    take(&market, names.iter().map(|name| quote(name, 1)).collect());
    let epochs = || names.iter().map(|name| snapshot_of(&market, name, None).epoch).collect::<Vec<_>>();
    let before = epochs();
    market.0.shards[0].lock().crash_on = Some(symbol(&names[0]));
    market.0.shards[1].lock().crash_on = Some(symbol(&names[0]));
    take(&market, vec![quote(&names[0], 2)]);
    let (crashed, after) = (market.shard_of(&symbol(&names[0])), epochs());
    for ((name, before), after) in names.iter().zip(before).zip(after) {
        assert_eq!(before == after, market.shard_of(&symbol(name)) != crashed, "{name}");
    }
}

/// After an interrupted publication it is unknown which subscribers got which messages. So all subscribers get snapshots.
#[test]
fn crash_while_publishing_loses_no_quote() {
    let (market, pubsub, _) = lone_market(MarketConfig { shards: 1, ..MarketConfig::default() });
    take(&market, vec![quote("CUT", 1), quote("OTHER", 1)]);
    let mut queue = ReaderQueue::new(&pubsub, 10, None);
    for name in ["CUT", "OTHER"] {
        let floor = snapshot_of(&market, name, None).floor;
        queue.subscribe(&symbol(name).ticker_topic()).unwrap().start(floor);
    }
    let armed = arm(Unit::Publish, "ticker:CUT", 1);
    assert_eq!(take(&market, vec![quote("CUT", 2), quote("OTHER", 2)]).accepted, 2);
    assert_eq!(armed.fired(), 1);
    let roles: Vec<_> = pending(&queue).iter().map(role_of).collect();
    assert_eq!(roles, [Role::Snapshot, Role::Snapshot]);
    assert_eq!(json_field(&snapshot_of(&market, "CUT", None).quote.unwrap(), "bid"), "2");
}

#[test]
fn market_is_unhealthy_after_many_shard_crashes() {
    let (market, ..) = lone_market(MarketConfig { shards: 1, ..MarketConfig::default() });
    let armed = arm(Unit::Shard, "OFTEN", 10_000);
    for _ in 0..10_000 {
        assert_eq!(codes(&take(&market, vec![quote("OFTEN", 1)])), [(0, "internal")]);
    }
    assert!(armed.fired() == 10_000 && !market.is_healthy());
    assert_eq!(take(&market, vec![quote("OFTEN", 1)]).accepted, 1);
}

#[derive(Debug, Default)]
struct Recorder(parking_lot::Mutex<Vec<(String, u64)>>);

impl UpdateTap for Recorder {
    fn offer(&self, updates: &[TapUpdate]) {
        self.0.lock().extend(updates.iter().map(|update| (update.symbol.to_string(), update.stamp.seq)));
        assert!(self.0.lock().len() < 3, "intended crash");
    }
}

#[test]
fn tap_gets_every_update_and_its_panic_affects_no_quote() {
    let node = Arc::new(LoneNode::new(NodeId::new("lone", 1)));
    let recorder = Arc::new(Recorder::default());
    let tap: Arc<dyn UpdateTap> = Arc::clone(&recorder) as _;
    let pubsub = PubSub::new(node.clone());
    let seams = MarketSeams {
        members: node.clone(),
        peers: node,
        pubsub,
        clock: Clock::system(),
        bars: None,
        taps: vec![tap],
        recorder: None,
    };
    let market = Market::new(MarketConfig { shards: 1, ..MarketConfig::default() }, seams);
    for bid in 1..=4 {
        assert_eq!(take(&market, vec![quote("A", bid)]).accepted, 1);
    }
    assert_eq!(*recorder.0.lock(), (1..=4).map(|seq| ("A".to_owned(), seq)).collect::<Vec<_>>());
    assert_eq!(snapshot_of(&market, "A", None).seq, 4);
}

#[tokio::test(start_paused = true)]
async fn sweeper_marks_silent_symbols_stale() {
    let (market, pubsub, clock) = lone_market(MarketConfig::default());
    take(&market, vec![quote("A", 1)]);
    let mut queue = ReaderQueue::new(&pubsub, 10, None);
    queue.subscribe(&symbol("A").ticker_topic()).unwrap().start(snapshot_of(&market, "A", None).floor);
    clock.advance(market.config().stale_after);
    let cancel = CancellationToken::new();
    let (received, ()) = tokio::join!(
        async {
            let received = queue.next().await.unwrap();
            cancel.cancel();
            received
        },
        market.clone().run(cancel.clone()),
    );
    assert_eq!(
        (role_of(&received[0]), json_field(received[0].message.payload.bytes(), "state")),
        (Role::Status, "stale".into())
    );
}
