//! Two nodes on an in-process network. Each of them can accept, own and subscribe to any symbol.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicUsize, Ordering},
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tickwire_pubsub::{Epoch, Inbound, Lane, MemberState, Part, ProtocolViolation, Stamp, View, testing::Network};

use super::*;
use crate::{
    Quote, QuoteFields, State, TradeTerms,
    ownership::{
        Claim, ClaimMessage, ForwardOrder, SymbolReplica,
        wire::{encode_claims, encode_replicas},
    },
    wire,
};

struct Node {
    pubsub: PubSub,
    market: Market,
}

impl Inbound for Node {
    fn linked(&self, peer: &NodeId) {
        self.pubsub.peer_up(peer);
        self.market.linked(peer);
    }

    fn unlinked(&self, peer: &NodeId) {
        self.pubsub.peer_down(peer);
        self.market.unlinked(peer);
    }

    fn messages(&self, from: &NodeId, lane: Lane, part: Part, batch: &[Bytes]) -> Result<(), ProtocolViolation> {
        let received = match part {
            Part::Market => self.market.receive(from, batch),
            _ => {
                self.pubsub.receive_messages(from, lane, batch);
                Ok(())
            }
        };
        received.map_err(|error| ProtocolViolation(error.to_string()))
    }

    fn request(&self, from: &NodeId, _: Lane, _: Part, bytes: Bytes) -> BoxFuture<'static, Bytes> {
        self.market.handle_request(from, bytes)
    }

    fn view_changed(&self, view: &Arc<View>) {
        self.market.view_changed(view);
    }
}

/// A node that counts requests. It gives all of them the same answer, or none.
#[derive(Default)]
struct StubNode {
    requests: AtomicUsize,
    answer: Option<Bytes>,
}

impl Inbound for StubNode {
    fn linked(&self, _: &NodeId) {}

    fn unlinked(&self, _: &NodeId) {}

    fn messages(&self, _: &NodeId, _: Lane, _: Part, _: &[Bytes]) -> Result<(), ProtocolViolation> {
        Ok(())
    }

    fn request(&self, _: &NodeId, _: Lane, _: Part, _: Bytes) -> BoxFuture<'static, Bytes> {
        self.requests.fetch_add(1, Ordering::Relaxed);
        match &self.answer {
            Some(answer) => Box::pin(std::future::ready(answer.clone())),
            None => Box::pin(std::future::pending()),
        }
    }

    fn view_changed(&self, _: &Arc<View>) {}
}

/// Starts node `a` or `b`. The symbols in these tests are chosen so that the first letter names the owner.
fn start(network: &Arc<Network>, id: &NodeId) -> Arc<Node> {
    start_with(network, id, Vec::new())
}

fn start_with(network: &Arc<Network>, id: &NodeId, taps: Vec<Arc<dyn UpdateTap>>) -> Arc<Node> {
    let view = network.endpoint(id);
    let pubsub = PubSub::with_shards(view.clone(), 2);
    let seams = MarketSeams {
        members: view.clone(),
        peers: view,
        pubsub: pubsub.clone(),
        clock: Clock::system(),
        bars: None,
        taps,
        recorder: None,
    };
    let node = Arc::new(Node { pubsub, market: Market::new(MarketConfig::default(), seams) });
    network.add_node(id, node.clone(), MemberState::Ready);
    node
}

fn pair() -> (Arc<Network>, Arc<Node>, Arc<Node>) {
    let network = Network::new();
    let [a, b] = ["a", "b"].map(|name| NodeId::new(name, 1));
    let nodes = (start(&network, &a), start(&network, &b));
    (network, nodes.0, nodes.1)
}

fn request(name: &str) -> JoinRequest {
    JoinRequest { symbol: symbol(name), since: None, merge_missed: false }
}

#[tokio::test]
async fn node_that_awaits_saved_values_keeps_following_another_owner() {
    let (_network, a, b) = pair();
    assert_eq!(b.market.ingest(Batch::from(vec![quote("B3", 1)])).await.accepted, 1);
    let mut queue = ReaderQueue::new(&a.pubsub, 16, None);
    let subscription = queue.subscribe(&symbol("B3").ticker_topic()).unwrap();
    subscription.start(a.market.join(request("B3")).wait().await.unwrap().floor);

    a.market.await_folders(true);
    a.market.refresh(&symbol("B3")).await;
    a.market.await_folders(false);
    assert_eq!(b.market.ingest(Batch::from(vec![quote("B3", 2)])).await.accepted, 1);

    let is_second = |it: &Delivery| role_of(it) == Role::Update && json_field(it.message.payload.bytes(), "bid") == "2";
    let arrival = async { while !queue.next().await.unwrap().iter().any(is_second) {} };
    tokio::time::timeout(std::time::Duration::from_secs(30), arrival).await.expect("the update arrives");
}

#[tokio::test]
async fn forwarded_quote_is_stamped_by_its_owner_and_delivered_once() {
    let (_network, a, b) = pair();
    let mut queue = ReaderQueue::new(&a.pubsub, 16, None);
    let subscription = queue.subscribe(&symbol("B3").ticker_topic()).unwrap();
    let joined = a.market.join(request("B3")).wait().await.unwrap();
    assert_eq!((joined.quote, joined.seq, joined.status.state), (None, 0, State::Stale));
    subscription.start(joined.floor);
    for bid in 1..=50 {
        let batch = Batch::from(vec![quote("B3", bid), quote("A3", bid), quote("B5", bid)]);
        assert_eq!(a.market.ingest(batch).await.accepted, 3);
    }
    let mut seq = 0;
    while seq < 50 {
        for delivery in queue.next().await.unwrap() {
            if role_of(&delivery) == Role::Update {
                seq += delivery.n;
                let payload = delivery.message.payload.bytes();
                assert_eq!(
                    (json_field(payload, "seq"), json_field(payload, "bid")),
                    (seq.to_string(), seq.to_string())
                );
                assert_eq!(delivery.message.stamp.unwrap().epoch.node, NodeId::new("b", 1).fingerprint());
            }
        }
    }
    let names = |list: Vec<Latest>| list.iter().map(|latest| latest.symbol.to_string()).collect::<Vec<_>>();
    assert_eq!(names(a.market.list(None, 9)), ["A3"]);
    assert_eq!(names(b.market.list(None, 9)), ["B3", "B5"]);
    let latest = a.market.latest(&symbol("B5")).wait().await.unwrap();
    assert_eq!((json_field(&latest.quote, "bid"), latest.status.state), ("50".into(), State::Ok));
    assert_eq!(a.market.latest(&symbol("B7")).wait().await, Err(LatestError::UnknownSymbol));
}

/// The owner knows the subscription before it takes the snapshot, so no update is lost in between.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn join_across_nodes_has_no_gap_and_no_repeat() {
    const QUOTES: u64 = 2_000;
    let (_network, a, b) = pair();
    let publisher = {
        let market = b.market.clone();
        std::thread::spawn(move || {
            for bid in 1..=QUOTES {
                assert_eq!(take(&market, vec![quote("B3", bid)]).accepted, 1);
                std::thread::yield_now();
            }
        })
    };
    let mut last: Option<Since> = None;
    let mut seq = 0;
    while seq < QUOTES {
        let mut queue = ReaderQueue::new(&a.pubsub, 16, None);
        let subscription = queue.subscribe(&symbol("B3").ticker_topic()).unwrap();
        let joined = a.market.join(JoinRequest { since: last.clone(), ..request("B3") }).wait().await.unwrap();
        subscription.start(joined.floor);
        if joined.recovered() {
            assert_eq!(joined.missed.len() as u64, joined.seq - seq);
        }
        seq = joined.seq;
        for _ in 0..5 {
            for delivery in pending(&queue).iter().filter(|delivery| role_of(delivery) == Role::Update) {
                seq += delivery.n;
                assert_eq!(delivery.message.stamp.unwrap().seq, seq, "n explains every gap");
            }
            tokio::task::yield_now().await;
        }
        last = Some(Since::new(joined.epoch.as_str(), seq).unwrap());
    }
    publisher.join().unwrap();
}

/// An alert uses this number. The owner is not known to be dead, so no node takes its symbols over.
#[tokio::test]
async fn subscribed_symbols_of_unreachable_owners_are_counted() {
    let (network, a, b) = pair();
    assert_eq!(b.market.ingest(Batch::from(vec![quote("B3", 1), quote("B5", 1)])).await.accepted, 2);
    let mut queue = ReaderQueue::new(&a.pubsub, 16, None);
    let subscription = queue.subscribe(&symbol("B3").ticker_topic()).unwrap();
    subscription.start(a.market.join(request("B3")).wait().await.unwrap().floor);
    assert_eq!(a.market.unreachable(), 0);
    network.cut(&NodeId::new("a", 1), &NodeId::new("b", 1));
    assert_eq!((a.market.unreachable(), b.market.unreachable()), (1, 0));
    drop(queue);
    assert_eq!(a.market.unreachable(), 0);
}

#[tokio::test]
async fn rejections_of_a_remote_owner_keep_their_index() {
    let (_network, a, b) = pair();
    let late = |bid: i64| quote_with("B3", 1, |fields| fields.ts = Some(10 - bid));
    let batch = vec![quote("A3", 1), late(1), late(2), quote("A3", 2), late(3)];
    let report = a.market.ingest(Batch::from(batch)).await;
    assert_eq!((report.accepted, codes(&report)), (3, vec![(2, "out_of_order"), (4, "out_of_order")]));
    assert!(!report.rejected[0].rejection.retryable());
    b.pubsub.pressure().raise();
    let report = a.market.ingest(Batch::from(vec![quote("B3", 1), quote("A3", 3)])).await;
    assert!(report.is_busy());
    assert_eq!((report.accepted, codes(&report)), (1, vec![(0, "busy")]));
}

#[tokio::test]
async fn market_without_orders_is_known_on_both_nodes() {
    let (_network, a, b) = pair();
    let empty = quote_with("B3", 0, |fields| fields.ask_size = Some(crate::Decimal::ZERO));
    assert_eq!(a.market.ingest(Batch::from(vec![quote("B3", 1), empty])).await.accepted, 2);
    for node in [&a, &b] {
        let joined = node.market.join(request("B3")).wait().await.unwrap();
        let latest = node.market.latest(&symbol("B3")).wait().await.unwrap();
        assert_eq!(joined.quote.as_ref(), Some(&latest.quote));
        assert_eq!((json_field(&latest.quote, "bid"), json_field(&latest.quote, "seq")), (String::new(), "2".into()));
    }
    assert_eq!(b.market.list(None, 9).len(), 1);
}

#[tokio::test]
async fn removed_symbol_is_gone_on_both_nodes_until_its_next_quote() {
    let (_network, a, b) = pair();
    let mut queue = ReaderQueue::new(&a.pubsub, 16, None);
    let subscription = queue.subscribe(&symbol("B3").ticker_topic()).unwrap();
    assert_eq!(a.market.ingest(Batch::from(vec![quote("B3", 7), quote("B5", 1)])).await.accepted, 2);
    let joined = a.market.join(request("B3")).wait().await.unwrap();
    subscription.start(joined.floor);
    // The owner is the other node, so this one has nothing to remove.
    assert_eq!(a.market.forget(vec![symbol("B3")]), 0);
    for node in [&a, &b] {
        while node.market.latest(&symbol("B3")).wait().await != Err(LatestError::UnknownSymbol) {
            tokio::task::yield_now().await;
        }
    }
    assert_eq!((b.market.symbols(), b.market.list(None, 9).len()), (1, 1));
    let shown = &queue.next().await.unwrap()[0];
    assert_eq!((role_of(shown), json_field(shown.message.payload.bytes(), "quote")), (Role::Snapshot, String::new()));
    let removed_in = shown.message.stamp.unwrap();
    assert_eq!(a.market.ingest(Batch::from(vec![quote("B3", 8)])).await.accepted, 1);
    let is_update = |delivery: &Delivery| role_of(delivery) == Role::Update;
    let update = loop {
        let shown = queue.next().await.unwrap();
        if let Some(update) = shown.into_iter().find(is_update) {
            break update.message;
        }
    };
    assert_eq!(json_field(update.payload.bytes(), "bid"), "8");
    assert!(update.stamp.unwrap().epoch > removed_in.epoch);
}

/// Such a replica was on its way, or comes from a node that was cut off.
#[tokio::test]
async fn replica_from_before_the_removal_does_not_bring_a_symbol_back() {
    let (_network, a, _b) = pair();
    a.market.settled().await;
    let old = crate::Moment::now();
    a.market.forget(vec![symbol("A3")]);
    let value = crate::value::Value::default().with(&quote("A3", 1));
    let stamp = Stamp { epoch: Epoch { clock: 5, incarnation: 1, node: 9 }, seq: 1 };
    let late = SymbolReplica {
        symbol: symbol("A3"),
        stamp,
        value,
        accepted: old,
        marks: Default::default(),
        caveats: Default::default(),
        trades: None,
        summary: None,
    };
    let replicas = encode_replicas([&late].into_iter(), crate::Moment::now());
    a.market.receive(&NodeId::new("b", 1), &[replicas]).unwrap();
    assert_eq!(a.market.symbols(), 0);
    // In a later epoch, only its age shows that the value is old.
    let stamp = Stamp { epoch: Epoch { clock: u64::MAX / 2, ..stamp.epoch }, seq: 1 };
    let late = SymbolReplica { stamp, accepted: old.before(Duration::from_secs(60)), ..late };
    let replicas = encode_replicas([&late].into_iter(), crate::Moment::now());
    a.market.receive(&NodeId::new("b", 1), &[replicas]).unwrap();
    assert_eq!(a.market.symbols(), 1);
    a.market.sweep();
    assert_eq!(a.market.symbols(), 0);
}

#[tokio::test]
async fn undecodable_message_is_counted_and_the_rest_of_its_batch_is_applied() {
    let (_network, a, _b) = pair();
    let b = NodeId::new("b", 1);
    let claim = |name| {
        let claim = Claim { epoch: crate::fixtures::epoch(7), handovers: 0, owner: b.clone() };
        encode_claims(&[ClaimMessage { symbol: symbol(name), claim, seq: 0, fresh: None }], false, crate::Moment::now())
    };
    let batch = [claim("A3"), Bytes::from_static(b"\xff\xff"), claim("A5")];
    let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
    ::metrics::with_local_recorder(&recorder, || a.market.receive(&b, &batch)).unwrap();
    for name in ["A3", "A5"] {
        assert_eq!(a.market.owner_elsewhere(&symbol(name)), Some(b.clone()), "{name}");
    }
    let rendered = recorder.handle().render();
    assert!(rendered.contains(r#"_skipped_total{kind="message"} 1"#), "{rendered}");
}

/// Without a time in the quote, only its age says whether another value is newer.
#[test]
fn value_in_a_snapshot_keeps_its_age() {
    let (market, _, clock) = crate::fixtures::lone_market(MarketConfig::default());
    let accepted = clock.now();
    take(&market, vec![quote("A3", 1)]);
    clock.advance(Duration::from_secs(3));
    let snapshot = market.local_snapshot(&symbol("A3"), None).unwrap();
    let topic = symbol("A3").ticker_topic();
    let message = market.0.publisher.message(topic, Role::Snapshot, snapshot.to_json(), Stamp::default(), clock.now());
    assert_eq!(SymbolReplica::from_broadcast(&symbol("A3"), &message, clock.now()).unwrap().accepted, accepted);
}

#[tokio::test]
async fn forwarded_quote_is_not_forwarded_again() {
    let (_network, a, _b) = pair();
    let sent = [Indexed { index: 0, quote: quote("B3", 1) }];
    let order = ForwardOrder { number: 1, first_unanswered: 1 };
    let request = wire::EncodedForward::new(sent.iter(), crate::Moment::now()).finish(order, 0, None);
    let answer = a.market.handle_request(&NodeId::new("b", 1), request).await;
    let report = wire::decode_report(answer, 1).unwrap();
    assert_eq!((report.accepted, codes(&report)), (0, vec![(0, "not_owner")]));
    assert!(report.rejected[0].rejection.retryable());
}

#[tokio::test(start_paused = true)]
async fn unresponsive_owner_affects_only_its_symbols() {
    let network = Network::new();
    let a = start(&network, &NodeId::new("a", 1));
    network.add_node(&NodeId::new("b", 1), Arc::new(StubNode::default()), MemberState::Ready);
    let report = a.market.ingest(Batch::from(vec![quote("B3", 1), quote("A3", 1)])).await;
    assert_eq!((report.accepted, codes(&report)), (1, vec![(0, "owner_unreachable")]));
    assert!(report.rejected[0].rejection.retryable());
    let since = Some(Since::new("whatever", 3).unwrap());
    let joined = a.market.join(JoinRequest { since, ..request("B3") }).wait().await.unwrap();
    assert_eq!((joined.quote, joined.floor, joined.resume), (None, None, Resume::OwnerUnreachable));
    assert_eq!(joined.status.state, State::Stale);
    assert_eq!(a.market.latest(&symbol("B3")).wait().await, Err(LatestError::OwnerUnreachable));
}

/// The old owner would refuse the quote, and later ones would reach the new owner first.
#[tokio::test]
async fn quote_is_buffered_if_its_owner_changes_before_forwarding() {
    let (network, a, _b) = pair();
    assert_eq!(a.market.ingest(Batch::from(vec![quote("B3", 1)])).await.accepted, 1);
    let c = NodeId::new("c", 1);
    network.add_node(&c, Arc::new(StubNode::default()), MemberState::Ready);
    while a.market.shard(&symbol("B3")).lock().last_claim(&symbol("B3")).is_none() {
        tokio::task::yield_now().await;
    }
    let quotes = [Indexed { index: 0, quote: quote("B3", 2) }];
    let owner_changes = a.market.0.forwarding.owner_changes();
    let remote = a.market.ingest_local(&quotes, Origin::HERE).remote;
    let claim = Claim { epoch: Epoch::LAST, handovers: 0, owner: c.clone() };
    let message = ClaimMessage { symbol: symbol("B3"), claim, seq: 0, fresh: None };
    a.market.receive(&c, &[encode_claims(&[message], false, crate::Moment::now())]).unwrap();
    let _asked = a.market.forward(&quotes, remote, owner_changes, Origin::HERE);
    assert!(a.market.forward_buffer().is_buffering(&symbol("B3")));
}

/// The symbol may have come to this node, while earlier quotes are on their way back from its old owner.
#[tokio::test]
async fn quote_is_not_stamped_if_an_owner_changes_before_its_shard_is_locked() {
    let (_network, a, _b) = pair();
    let quotes = [Indexed { index: 4, quote: quote("A3", 1) }];
    let outcome = a.market.ingest_unless(&quotes, Origin::HERE, &|| true);
    assert_eq!((outcome.report.accepted, outcome.remote.len(), outcome.late), (0, 0, vec![0]));
    let _asked = a.market.hold_back_late(quotes.to_vec());
    assert!(a.market.forward_buffer().is_buffering(&symbol("A3")));
}

/// Lanes can overtake each other, so replicas may arrive before the claims. A node that was paused would open a higher epoch than the new
/// owner's, with the old value.
#[tokio::test]
async fn claims_apply_before_replicas_on_a_new_link() {
    let network = Network::new();
    let a = start(&network, &NodeId::new("a", 1));
    assert_eq!(take(&a.market, vec![quote("A3", 1)]).accepted, 1);
    let b = NodeId::new("b", 1);
    network.add_node(&b, Arc::new(StubNode::default()), MemberState::Ready);
    let (name, now, stamp) = (symbol("A3"), crate::Moment::now(), Stamp { epoch: Epoch::LAST, seq: 3 });
    let value = crate::value::Value::default().with(&quote("A3", 2));
    let replica = SymbolReplica {
        symbol: name.clone(),
        stamp,
        value,
        accepted: now,
        marks: Default::default(),
        caveats: Default::default(),
        trades: None,
        summary: None,
    };
    let owned = || a.market.shard(&name).lock().stamp_of(&name);
    let before = owned();
    a.market.receive(&b, &[encode_replicas([&replica].into_iter(), now)]).unwrap();
    assert_eq!(owned(), before, "the symbol may have a new owner");
    let claim = Claim { epoch: stamp.epoch, handovers: 0, owner: b.clone() };
    let message = ClaimMessage { symbol: name.clone(), claim, seq: stamp.seq, fresh: None };
    a.market.receive(&b, &[encode_claims(&[message], true, now)]).unwrap();
    assert_eq!(owned(), None);
}

/// Each attempt costs both nodes the transfer of the state, and the clients a delay.
#[tokio::test(start_paused = true)]
async fn refused_handover_is_retried_with_growing_pauses() {
    let network = Network::new();
    let a = start(&network, &NodeId::new("a", 1));
    assert_eq!(take(&a.market, vec![quote("B3", 1)]).accepted, 1);
    let b = Arc::new(StubNode { answer: Some(wire::encode_handover_response(vec![0])), ..StubNode::default() });
    network.add_node(&NodeId::new("b", 1), b.clone(), MemberState::Ready);
    let upkeep = a.market.clone().run(CancellationToken::new());
    assert!(tokio::time::timeout(Duration::from_secs(20), upkeep).await.is_err());
    let asked = b.requests.load(Ordering::Relaxed);
    assert!((8..16).contains(&asked), "asked {asked} times");
    assert_eq!(take(&a.market, vec![quote("B3", 2)]).accepted, 1);
}

/// A panic in any of the market's tasks ends them all, and they start again.
#[tokio::test(start_paused = true)]
async fn trade_is_sent_to_its_keeper_again_after_a_restart_of_the_tasks() {
    let network = Network::new();
    let a = start(&network, &NodeId::new("a", 1));
    let b = Arc::new(StubNode::default());
    network.add_node(&NodeId::new("b", 1), b.clone(), MemberState::Ready);
    let fields = QuoteFields { last: "2".parse().ok(), ..QuoteFields::new(symbol("A3")) };
    let trade = Quote::new_trade(fields, Some("1".into()), TradeTerms::default()).unwrap();
    let _report = a.market.offer(Batch::from(vec![trade]));

    for requests in 1..=2 {
        let tasks = a.market.clone().run(CancellationToken::new());
        assert!(tokio::time::timeout(Duration::from_millis(100), tasks).await.is_err());
        assert_eq!(b.requests.load(Ordering::Relaxed), requests);
    }
}

/// A tap whose state is its name and the number of updates.
#[derive(Debug)]
struct StatefulTap {
    name: &'static str,
    updates: Mutex<BTreeMap<Symbol, usize>>,
    merged: Mutex<Vec<(Symbol, Bytes)>>,
    sent: Mutex<Vec<(Symbol, bool)>>,
}

impl StatefulTap {
    fn new(name: &'static str) -> Arc<Self> {
        Arc::new(Self { name, updates: Mutex::default(), merged: Mutex::default(), sent: Mutex::default() })
    }

    fn merged(&self) -> Vec<(String, String)> {
        let merged = self.merged.lock();
        merged.iter().map(|(symbol, state)| (symbol.to_string(), String::from_utf8_lossy(state).into())).collect()
    }
}

impl UpdateTap for StatefulTap {
    fn offer(&self, updates: &[TapUpdate]) {
        let mut counts = self.updates.lock();
        for update in updates {
            *counts.entry(update.symbol.clone()).or_default() += 1;
        }
    }

    fn state_name(&self) -> Option<&'static str> {
        Some(self.name)
    }

    fn remove_state(&self, symbol: &Symbol) -> Option<Bytes> {
        let count = self.updates.lock().remove(symbol)?;
        Some(format!("{} {count}", self.name).into())
    }

    fn state_sent(&self, symbol: &Symbol, is_taken: bool) {
        self.sent.lock().push((symbol.clone(), is_taken));
    }

    fn merge_state(&self, symbol: &Symbol, state: Bytes) {
        self.merged.lock().push((symbol.clone(), state));
    }
}

#[tokio::test(start_paused = true)]
async fn state_of_every_tap_follows_a_symbol_to_its_next_owner() {
    let network = Network::new();
    let taps = |names: [&'static str; 2]| names.map(StatefulTap::new);
    let dynamic = |taps: &[Arc<StatefulTap>]| taps.iter().map(|tap| Arc::clone(tap) as _).collect();
    let old = taps(["bars", "statistics"]);
    let a = start_with(&network, &NodeId::new("a", 1), dynamic(&old));
    assert_eq!(take(&a.market, vec![quote("B3", 1), quote("B3", 2)]).accepted, 2);
    let new = taps(["statistics", "bars"]);
    let b = start_with(&network, &NodeId::new("b", 1), dynamic(&new));
    let transfer = async {
        while new.iter().any(|tap| tap.merged().is_empty()) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::select! {
        () = a.market.clone().run(CancellationToken::new()) => unreachable!("it was not cancelled"),
        done = tokio::time::timeout(Duration::from_secs(20), transfer) => done.expect("both states arrive within 20 s"),
    }
    assert!(b.market.owner_elsewhere(&symbol("B3")).is_none());
    for tap in &new {
        assert_eq!(tap.merged(), [("B3".to_owned(), format!("{} 2", tap.name))]);
    }
}

#[tokio::test(start_paused = true)]
async fn new_owner_answers_for_bars_when_they_have_arrived_or_after_a_second() {
    let network = Network::new();
    let old = StatefulTap::new("bars");
    let a = start_with(&network, &NodeId::new("a", 1), vec![old.clone()]);
    assert_eq!(take(&a.market, vec![quote("B3", 1), quote("B5", 1)]).accepted, 2);
    old.updates.lock().remove(&symbol("B5"));
    let b = start_with(&network, &NodeId::new("b", 1), vec![StatefulTap::new("bars")]);
    let has_states = || ["B3", "B5"].map(|name| b.market.has_derived_state(&symbol(name)));
    while b.market.owned_symbols().len() < 2 {
        a.market.hand_over_misplaced().await;
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let outdated = wire::DerivedState { symbol: symbol("B3"), tap: "bars".into(), state: "old".into() };
    b.market.accept_derived(&NodeId::new("c", 1), vec![outdated]);
    assert_eq!(has_states(), [false, false]);
    let _ = tokio::time::timeout(Duration::from_millis(100), a.market.run_derived_transfer()).await;
    assert_eq!(has_states(), [true, false], "the previous owner has no state of B5");
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(has_states(), [true, true]);
}

/// After a pause, a former owner sends its old state while the symbol is on its way back to it.
#[tokio::test(start_paused = true)]
async fn state_stays_until_the_next_owner_has_taken_its_symbol() {
    let network = Network::new();
    let tap = StatefulTap::new("bars");
    let a = start_with(&network, &NodeId::new("a", 1), vec![tap.clone()]);
    assert_eq!(take(&a.market, vec![quote("B3", 1)]).accepted, 1);
    let silent = Arc::new(StubNode::default());
    network.add_node(&NodeId::new("b", 1), silent.clone(), MemberState::Ready);
    let handover = async {
        while a.market.owner_elsewhere(&symbol("B3")).is_none() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        a.market.accept_derived(
            &NodeId::new("c", 1),
            vec![wire::DerivedState { symbol: symbol("B3"), tap: "bars".into(), state: "old".into() }],
        );
        tokio::time::sleep(MarketConfig::default().owner_timeout / 2).await;
    };
    tokio::select! {
        () = a.market.clone().run(CancellationToken::new()) => unreachable!("it was not cancelled"),
        done = tokio::time::timeout(Duration::from_secs(20), handover) => done.expect("the handover begins within 20 s"),
    }
    assert_eq!(tap.merged(), [("B3".to_owned(), "old".to_owned())]);
    assert!(tap.updates.lock().contains_key(&symbol("B3")), "the state has left before the symbol");
}

/// A node that was away has the state of symbols on its disk that other nodes own now.
#[tokio::test(start_paused = true)]
async fn loaded_state_goes_to_the_owners_of_its_symbols() {
    let network = Network::new();
    let taps = [StatefulTap::new("bars"), StatefulTap::new("bars")];
    let [a, b] = [("a", &taps[0]), ("b", &taps[1])]
        .map(|(id, tap)| start_with(&network, &NodeId::new(id, 1), vec![tap.clone()]));
    assert_eq!(take(&b.market, vec![quote("B3", 1)]).accepted, 1);
    let loaded = BTreeSet::from(["A3", "B3"].map(symbol));
    taps[0].updates.lock().extend(loaded.iter().map(|symbol| (symbol.clone(), 7)));
    let waiting = a.market.send_loaded_state(loaded, true);
    assert_eq!(waiting, BTreeSet::from([symbol("A3")]), "A3 has no owner yet");
    let transfer = async {
        while taps[0].sent.lock().is_empty() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::select! {
        () = a.market.clone().run(CancellationToken::new()) => unreachable!("it was not cancelled"),
        done = tokio::time::timeout(Duration::from_secs(20), transfer) => done.expect("the state arrives within 20 s"),
    }
    assert_eq!(taps[1].merged(), [("B3".to_owned(), "bars 7".to_owned())]);
    assert_eq!(*taps[0].sent.lock(), [(symbol("B3"), true)]);
    assert_eq!(take(&a.market, vec![quote("A3", 1)]).accepted, 1);
    assert!(a.market.send_loaded_state(waiting, true).is_empty(), "the state stays with its owner");
    assert!(taps[0].updates.lock().contains_key(&symbol("A3")));
}

#[tokio::test(start_paused = true)]
async fn state_waits_for_a_link_to_its_owner() {
    let network = Network::new();
    let ids = ["a", "b"].map(|name| NodeId::new(name, 1));
    let taps = [StatefulTap::new("bars"), StatefulTap::new("bars")];
    let [a, b] = [0, 1].map(|index| start_with(&network, &ids[index], vec![taps[index].clone()]));
    assert_eq!(take(&b.market, vec![quote("B3", 1)]).accepted, 1);
    taps[0].updates.lock().insert(symbol("B3"), 7);
    let transfer = async {
        network.cut(&ids[0], &ids[1]);
        a.market.transfer_derived(std::iter::once(symbol("B3")));
        tokio::time::sleep(Duration::from_millis(500)).await;
        network.link(&ids[0], &ids[1]);
        while taps[0].sent.lock().is_empty() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::select! {
        () = a.market.clone().run(CancellationToken::new()) => unreachable!("it was not cancelled"),
        done = tokio::time::timeout(Duration::from_secs(20), transfer) => done.expect("the state is sent within 20 s"),
    }
    assert_eq!(taps[1].merged(), [("B3".to_owned(), "bars 7".to_owned())]);
}

#[tokio::test]
async fn derived_state_without_a_tap_name_reaches_the_bars() {
    use prost::Message as _;
    use tickwire_proto::mesh::v1 as pb;
    let taps = ["statistics", "bars"].map(StatefulTap::new);
    let network = Network::new();
    let dynamic = taps.iter().map(|tap| Arc::clone(tap) as _).collect();
    let a = start_with(&network, &NodeId::new("a", 1), dynamic);
    let of = pb::derived_request::Of { symbol: Bytes::from_static(b"A3"), state: Bytes::from_static(b"old bars") };
    let request = pb::DerivedRequest { symbols: vec![of], ..Default::default() };
    let request = pb::Request { body: Some(pb::request::Body::Derived(request)) }.encode_to_vec();
    let response = a.market.handle_request(&NodeId::new("b", 1), request.into()).await;
    assert!(wire::is_derived_response(response));
    assert_eq!(taps.map(|tap| tap.merged()), [vec![], vec![("A3".to_owned(), "old bars".to_owned())]]);
}

#[tokio::test(start_paused = true)]
async fn new_symbol_waits_one_second_for_a_peer_that_never_confirms() {
    let network = Network::new();
    let [a, b] = ["a", "b"].map(|name| NodeId::new(name, 1));
    network.add_node(&a, Arc::new(StubNode::default()), MemberState::Joining);
    network.add_node(&b, Arc::new(StubNode::default()), MemberState::Ready);
    let view = network.endpoint(&a);
    let (pubsub, clock) = (PubSub::new(view.clone()), Clock::of_runtime(1));
    let seams =
        MarketSeams { members: view.clone(), peers: view, pubsub, clock, bars: None, taps: Vec::new(), recorder: None };
    let market = Market::new(MarketConfig::default(), seams);
    network.set_state(&a, MemberState::Ready);
    market.view_changed(&market.0.members.view());

    let start = tokio::time::Instant::now();
    let twice = vec![quote_with("A3", 1, |fields| fields.id = Some("1".into())); 2];
    let report = tokio::select! {
        report = market.ingest(twice.into()) => report,
        () = market.clone().run(CancellationToken::new()) => unreachable!("nothing cancels it"),
    };
    assert_eq!((report.accepted, report.duplicates, start.elapsed().as_secs()), (2, 1, 1));
}

#[tokio::test(start_paused = true)]
async fn join_asks_the_next_owner_if_a_handover_overtakes_its_snapshot() {
    let (network, a, b) = pair();
    assert_eq!(a.market.ingest(Batch::from(vec![quote("B3", 1)])).await.accepted, 1);
    let mut later = b.market.local_snapshot(&symbol("B3"), None).unwrap();
    let epoch = later.floor.unwrap().epoch;
    later.floor = Some(Stamp { epoch, seq: 3 });
    let c = NodeId::new("c", 1);
    let next_owner = StubNode { answer: Some(wire::encode_snapshot(Some(later))), ..StubNode::default() };
    network.add_node(&c, Arc::new(next_owner), MemberState::Ready);
    let pause = || tokio::time::sleep(std::time::Duration::from_millis(1));
    pause().await;
    let mut joining = Box::pin(a.market.join(request("B3")).wait());
    assert!(futures_util::FutureExt::now_or_never(&mut joining).is_none());
    pause().await;
    let claim = Claim { epoch, handovers: 1, owner: c.clone() };
    let message = ClaimMessage { symbol: symbol("B3"), claim, seq: 2, fresh: None };
    a.market.receive(&c, &[encode_claims(&[message], false, crate::Moment::now())]).unwrap();
    assert_eq!(joining.await.unwrap().seq, 3);
}
