//! Ownership rules of a shard. There are two nodes, `a` and `b`. The first letter of a symbol names the node that should own it.

use std::time::Duration;

use tickwire_pubsub::{Epoch, EpochClock, Member, MemberState, Role};

use super::*;
use crate::{
    MarketConfig, State, Status,
    aggregator::{Applied, SymbolBudget},
    fixtures::{epoch, json_field, published, quote, quote_with, symbol},
    ownership::HandoverState,
};

fn node(name: &str) -> NodeId {
    NodeId::new(name, 1)
}

fn view(local: &str, names: &[&str]) -> Arc<View> {
    let member = |name: &&str| Member { node: node(name), state: MemberState::Ready, zone: "".into(), linked: true };
    Arc::new(View::new(node(local), names.iter().map(member).collect()))
}

/// A shard of node `a`.
fn shard() -> Aggregator {
    let config = MarketConfig { shards: 1, symbols_max: 1, ..MarketConfig::default() };
    let budget = Arc::new(SymbolBudget::new(config.symbols_max));
    let directory = Directory::new(view("a", &["a", "b"]), Arc::new(EpochClock::new(&node("a"))));
    Aggregator::new(Arc::new(config), budget, epoch(1), Some(directory), Moment::now())
}

fn act<T>(shard: &mut Aggregator, act: impl FnOnce(&mut Aggregator, Moment, &mut Publications<'_>) -> T) -> T {
    published(&[], |out| act(shard, Moment::now(), out)).0
}

fn publish(shard: &mut Aggregator, name: &str, bid: u64) -> Stamp {
    let applied = act(shard, |shard, now, out| shard.apply(&quote(name, bid), now, out).unwrap());
    assert!(matches!(applied, Applied::Stamped(_)), "{applied:?}");
    shard.stamp_of(&symbol(name)).unwrap()
}

fn see(shard: &mut Aggregator, names: &[&str]) {
    act(shard, |shard, now, out| shard.set_view(&view("a", names), now, out));
}

fn replica(name: &str, bid: u64, clock: u64) -> SymbolReplica {
    let stamp = Stamp { epoch: Epoch { clock, ..epoch(1) }, seq: 5 };
    let value = crate::value::Value::default().with(&quote(name, bid));
    SymbolReplica {
        symbol: symbol(name),
        stamp,
        value,
        accepted: Moment::now(),
        marks: Default::default(),
        caveats: Default::default(),
        trades: None,
        summary: None,
    }
}

fn state(name: &str, bid: u64, clock: u64) -> HandoverState {
    let newest = replica(name, bid, clock);
    let status = Status { state: State::Ok, since_us: 0 };
    HandoverState {
        book: None,
        ring: vec![(newest.accepted, newest.value)],
        newest,
        is_attracted: false,
        trades: None,
        handovers: 1,
        ids: vec![],
        sides_us: None,
        status,
    }
}

fn claimed(name: &str, clock: u64, owner: &str) -> ClaimMessage {
    let claim = Claim { epoch: Epoch { clock, ..epoch(1) }, handovers: 0, owner: node(owner) };
    ClaimMessage { symbol: symbol(name), claim, seq: 5, fresh: None }
}

/// Otherwise clients would see a live value marked stale when the link to `b` breaks.
#[test]
fn symbol_no_longer_belongs_to_its_previous_owner_after_a_handover() {
    let mut shard = shard();
    act(&mut shard, |shard, now, out| shard.apply_claim(&claimed("A3", 7, "b"), now, out));
    let owners = BTreeSet::from([node("b")]);
    assert_eq!(shard.owned_by(&owners), [symbol("A3")]);
    assert!(act(&mut shard, |shard, now, out| shard.accept_handover(state("A3", 1, 7), now, out)));
    assert!(shard.owned_by(&owners).is_empty() && !shard.is_owned_by(&symbol("A3"), &owners));
}

/// The replica node of the new owner is the previous owner, which has not received a replica yet.
#[test]
fn previous_owner_restores_a_symbol_if_the_new_owner_dies_at_once() {
    let mut shard = shard();
    see(&mut shard, &["a"]);
    publish(&mut shard, "B3", 1);
    see(&mut shard, &["a", "b"]);
    assert_eq!(shard.release_misplaced(Moment::now()).len(), 1);
    see(&mut shard, &["a"]);
    assert!(shard.latest("B3", Moment::now()).is_some());
}

/// Clients that followed the later epoch would ignore the updates of a lower one.
#[test]
fn owner_opens_an_epoch_above_a_later_epoch_whose_owner_is_gone() {
    let later = |clock| Epoch { clock, ..epoch(1) };
    let far = u64::MAX / 2;
    let mut shard = shard();
    assert!(publish(&mut shard, "A3", 1).epoch < later(far));
    assert_eq!(shard.take_due_replicas().len(), 1);
    let ((), published) = published(&["A3"], |out| {
        let now = Moment::now();
        shard.merge_replica(replica("A3", 2, far), now, out);
        assert!(shard.reveal(&symbol("A3"), shard.stamp_of(&symbol("A3")).unwrap().epoch, now, out));
    });
    assert!(shard.stamp_of(&symbol("A3")).unwrap().epoch > later(far));
    let texts: Vec<_> = published.iter().map(|message| String::from_utf8_lossy(&message.payload)).collect();
    assert!(texts[0].contains(r#""bid":"2""#), "clients must not get the old value again: {texts:?}");
    assert_eq!(shard.take_due_replicas().len(), 1, "the replica node has not received this value");

    let mut shard = self::shard();
    see(&mut shard, &["a", "b", "c"]);
    act(&mut shard, |shard, now, out| shard.apply_claim(&claimed("A3", far, "c"), now, out));
    see(&mut shard, &["a", "b"]);
    assert!(act(&mut shard, |shard, now, out| shard.accept_handover(state("A3", 3, 7), now, out)));
    assert!(shard.stamp_of(&symbol("A3")).unwrap().epoch > later(far));
}

/// A value with this time, which was accepted some milliseconds ago.
fn replica_at(bid: u64, ts: i64, age: u64, clock: u64) -> SymbolReplica {
    let quote = quote_with("A3", bid, |fields| fields.ts = Some(ts));
    let accepted = Moment::now().before(Duration::from_millis(age));
    SymbolReplica { value: crate::value::Value::default().with(&quote), accepted, ..replica("A3", bid, clock) }
}

#[test]
fn clock_of_a_publisher_that_is_ahead_does_not_matter_on_the_next_owner() {
    let now = Moment::now();
    let ahead = replica_at(1, now.unix_us + 3_600_000_000, 5_000, 7);
    let correct = quote_with("A3", 2, |fields| fields.ts = Some(now.unix_us - 1_000_000));
    let late = quote_with("A3", 3, |fields| fields.ts = Some(now.unix_us - 9_000_000));
    let apply = |shard: &mut Aggregator, quote| act(shard, |shard, now, out| shard.apply(quote, now, out).is_ok());
    let handed = |newest: SymbolReplica| HandoverState { newest, ..state("A3", 1, 7) };
    let mut from_handover = shard();
    assert!(act(&mut from_handover, |shard, now, out| shard.accept_handover(handed(ahead.clone()), now, out)));
    let mut from_replica = shard();
    see(&mut from_replica, &["a", "b"]);
    act(&mut from_replica, |shard, now, out| shard.merge_replica(ahead, now, out));
    for mut shard in [from_handover, from_replica] {
        assert!(!apply(&mut shard, &late));
        assert!(apply(&mut shard, &correct));
    }
}

#[test]
fn after_a_split_the_later_value_wins_over_one_from_a_clock_that_is_ahead() {
    let now = Moment::now();
    let ahead = replica_at(1, now.unix_us + 3_600_000_000, 9_000, 7);
    let correct = replica_at(2, now.unix_us - 5_000_000, 5_000, 9);
    assert!(correct.replaces(&ahead) && !ahead.replaces(&correct));
    let slightly = replica_at(3, now.unix_us - 4_999_000, 5_500, 7);
    assert!(slightly.replaces(&correct), "small differences between clocks do not change the order of the publisher");
}

#[test]
fn handover_replaces_an_older_epoch_of_the_same_symbol() {
    let mut shard = shard();
    publish(&mut shard, "A3", 1);
    let far = u64::MAX / 2;
    assert!(act(&mut shard, |shard, now, out| shard.accept_handover(state("A3", 2, far), now, out)));
    assert!(
        !act(&mut shard, |shard, now, out| shard.accept_handover(state("A5", 2, far), now, out)),
        "the node is at its limit of symbols"
    );
    assert_eq!(shard.budget.taken(), 1);
}

/// There may be no further quote that would tell them.
#[test]
fn subscribers_of_a_replaced_epoch_get_a_snapshot_of_the_new_one() {
    let mut shard = shard();
    publish(&mut shard, "A3", 1);
    let (is_accepted, messages) =
        published(&["A3"], |out| shard.accept_handover(state("A3", 2, u64::MAX / 2), Moment::now(), out));
    assert!(is_accepted);
    let messages: Vec<_> =
        messages.iter().map(|publication| (publication.role, publication.stamp.epoch.clock)).collect();
    assert_eq!(messages, [(Role::Snapshot, u64::MAX / 2)]);
}

/// A shard that has taken `A3` over from a replica, and has published nothing.
fn taken_over(replica: SymbolReplica) -> Aggregator {
    let mut shard = shard();
    assert_eq!(shown(&mut shard, |shard, now, out| drop(shard.merge_replica(replica, now, out))), []);
    assert!(shard.is_withheld(&symbol("A3")));
    shard
}

/// The role and the bid of each message that an action publishes.
fn shown(
    shard: &mut Aggregator,
    action: impl FnOnce(&mut Aggregator, Moment, &mut Publications<'_>),
) -> Vec<(Role, String)> {
    let ((), published) = published(&["A3"], |out| action(shard, Moment::now(), out));
    let bid = |payload: &[u8]| crate::value::Value::from_json(payload).and_then(|(value, _)| value.sides.bid);
    published
        .iter()
        .map(|message| (message.role, bid(&message.payload).unwrap_or(crate::Decimal::ZERO).to_string()))
        .collect()
}

fn reveal(shard: &mut Aggregator) -> Vec<(Role, String)> {
    let epoch = shard.stamp_of(&symbol("A3")).unwrap().epoch;
    shown(shard, |shard, now, out| assert!(shard.reveal(&symbol("A3"), epoch, now, out)))
}

/// Another value of the epoch that [`replica`] has with the clock 7. It seems older, as delays between nodes can cause.
fn report(shard: &mut Aggregator, bid: u64, seq: u64) {
    let mut replica = replica("A3", bid, 7);
    replica.stamp.seq = seq;
    replica.accepted = replica.accepted.before(Duration::from_secs(1));
    assert_eq!(shown(shard, |shard, now, out| drop(shard.merge_replica(replica, now, out))), []);
}

#[test]
fn new_epoch_begins_with_the_latest_reported_value() {
    let mut shard = taken_over(replica("A3", 1, 7));
    for (bid, seq) in [(2, 6), (4, 8), (3, 7)] {
        report(&mut shard, bid, seq);
    }
    assert_eq!(reveal(&mut shard), [(Role::Snapshot, "4".to_owned())]);
}

#[test]
fn new_quote_is_shown_without_waiting_for_other_nodes() {
    for ts in [None, Some(Moment::now().unix_us + 500_000)] {
        let mut shard = taken_over(replica("A3", 1, 7));
        let quote = quote_with("A3", 2, |fields| fields.ts = ts);
        let published = shown(&mut shard, |shard, now, out| drop(shard.apply(&quote, now, out)));
        assert_eq!(published, [(Role::Snapshot, "2".to_owned())], "{ts:?}");
        assert!(shard.withheld_claims().is_empty());
    }
}

#[test]
fn trade_after_a_takeover_does_not_bring_back_an_old_bid() {
    let mut shard = taken_over(replica("A3", 1, 7));
    let trade = quote_with("A3", 1, |fields| {
        fields.bid = None;
        fields.last = Some("9".parse().unwrap());
    });
    assert_eq!(shown(&mut shard, |shard, now, out| drop(shard.apply(&trade, now, out).unwrap())), []);
    report(&mut shard, 2, 6);
    assert_eq!(reveal(&mut shard), [(Role::Snapshot, "2".to_owned())]);
    assert_eq!(json_field(&shard.latest("A3", Moment::now()).unwrap().quote, "last"), "9");
}

#[test]
fn late_report_does_not_replace_the_quotes_of_an_epoch_in_between() {
    let mut shard = taken_over(replica("A3", 1, 7));
    publish(&mut shard, "A3", 5);
    act(&mut shard, |shard, now, out| shard.apply_claim(&claimed("A3", u64::MAX / 2, "gone"), now, out));
    report(&mut shard, 2, 6);
    assert_eq!(reveal(&mut shard), [(Role::Snapshot, "5".to_owned())]);
}

#[test]
fn handover_of_an_older_value_than_clients_have_seen_is_not_shown() {
    let mut shard = shard();
    let mut older = state("A3", 1, u64::MAX / 2);
    older.newest.accepted = older.newest.accepted.before(Duration::from_secs(1));
    publish(&mut shard, "A3", 2);
    assert_eq!(shown(&mut shard, |shard, now, out| assert!(shard.accept_handover(older, now, out))), []);
    assert_eq!(reveal(&mut shard), [(Role::Snapshot, "2".to_owned())]);
}
