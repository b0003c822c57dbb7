//! Facts that released formats carry in the names of publishers and in ids. Stores and other nodes depend on each text.

use std::{sync::Arc, time::Duration};

use prost::Message as _;
use tickwire_proto::mesh::v1 as pb;
use tickwire_pubsub::{EpochClock, Member, MemberState, NodeId, View};
use tickwire_quotes::{Notice, Recency};

use crate::{
    CUSTOM_CODE_PREFIX, ComputedKind, ComputedTerms, InputAge, Market, MarketConfig, Moment, Quote, QuoteFields, State,
    aggregator::{Aggregator, SymbolBudget},
    copy_publisher,
    decode::decode_json,
    fixtures::{epoch, lone_market, mark, published, quote, quote_with, symbol},
    ownership::{
        Directory, packed_wire,
        wire::{Message, decode_message, decode_stored, encode_stored, handover_from_wire, handover_to_wire},
    },
    partition_publisher,
    wire::{quote_from_wire, quote_to_wire},
};

fn market_with(records: impl IntoIterator<Item = Quote>) -> Market {
    let (market, ..) = lone_market(MarketConfig::default());
    drop(market.offer(records.into_iter().collect()));
    market
}

fn stored(market: &Market) -> pb::StoredSymbol {
    pb::StoredSymbol::decode(market.all_values().encode().remove(0).value.unwrap()).unwrap()
}

/// The marks in the store. Also checks that a restart keeps them, and leads to this state.
async fn stored_marks(market: &Market, state: State) -> Vec<String> {
    let marks = |market: &Market| stored(market).newest.unwrap().marks;
    let restarted = market_with([]);
    assert_eq!(restarted.restore([stored(market).encode_to_vec().into()], false), 0);
    assert_eq!(marks(&restarted), marks(market));
    assert_eq!(restarted.latest(&symbol("A")).wait().await.unwrap().status.state, state);

    marks(market).iter().map(|mark| format!("{} {}", mark.publisher, mark.pseq)).collect()
}

fn late_quote() -> Quote {
    let mut late = quote_with("A", 1, |fields| fields.last = fields.bid);
    late.set_recency(Recency { delay: Duration::from_secs(2), is_stale: false });
    late
}

fn computed(kind: ComputedKind, is_stale: bool) -> Quote {
    let inputs = InputAge { age: Duration::from_micros(7), is_stale };
    ComputedTerms { kind, inputs, has_bar: true }.attach(quote("A", 1), mark("node", 3))
}

#[test]
fn origin_is_in_the_name_of_the_publisher() {
    assert_eq!(partition_publisher(0xab), "stream/00000000000000ab");
    assert_eq!(copy_publisher(0xab), "\u{1}delay/00000000000000ab");
    assert_eq!(CUSTOM_CODE_PREFIX, "tickwire-app-");
}

#[test]
fn terms_of_a_computed_quote_are_in_its_id() {
    for (kind, number) in [(ComputedKind::Status, 0), (ComputedKind::Repeat, 1), (ComputedKind::Update, 2)] {
        let sent = computed(kind, false);
        let encoded = quote_to_wire(&sent, Moment::now());
        assert_eq!(encoded.id, format!("tickwire-inputs/{number}/7/false/true/node/3"));
        assert_eq!(format!("{:?}", quote_from_wire(encoded).unwrap()), format!("{sent:?}"));
    }
}

#[tokio::test]
async fn age_of_inputs_is_a_mark() {
    let live = market_with([computed(ComputedKind::Update, false)]);
    assert_eq!(stored_marks(&live, State::Ok).await, ["node 3", "tickwire-inputs/ok 7"]);

    let stale = market_with([computed(ComputedKind::Update, true)]);
    assert_eq!(stored_marks(&stale, State::Stale).await, ["node 3", "tickwire-inputs/stale 7"]);
}

#[tokio::test]
async fn causes_of_staleness_are_bits_below_their_revision() {
    let late = market_with([late_quote()]);
    assert_eq!(stored_marks(&late, State::Ok).await, ["tickwire-inputs/ok 2000000", "tickwire-inputs/causes 257"]);

    for (notice, causes) in [
        (Notice::Stale, "tickwire-inputs/causes 515"),
        (Notice::Refused { has_sides: true, has_last: false }, "tickwire-inputs/causes 517"),
        (Notice::Refused { has_sides: false, has_last: true }, "tickwire-inputs/causes 521"),
    ] {
        let market = market_with([late_quote(), Quote::new_notice(symbol("A"), None, notice)]);
        assert_eq!(stored_marks(&market, State::Stale).await, ["tickwire-inputs/stale 2000000", causes]);
    }

    let punctual_again = market_with([late_quote(), quote("A", 2)]);
    assert_eq!(stored_marks(&punctual_again, State::Ok).await, ["tickwire-inputs/causes 512"]);
}

/// Version 0.6.0 writes the mark of the latest publisher last, and reads any order.
#[tokio::test]
async fn marks_of_lateness_can_precede_those_of_publishers() {
    let mut row = stored(&market_with([late_quote()]));
    row.newest.as_mut().unwrap().marks.push(pb::Mark { publisher: "desk".into(), pseq: 5 });

    let market = market_with([]);
    market.restore([row.encode_to_vec().into()], false);
    let expected = ["desk 5", "tickwire-inputs/ok 2000000", "tickwire-inputs/causes 257"];
    assert_eq!(stored_marks(&market, State::Ok).await, expected);
}

#[test]
fn packed_replica_ends_with_the_same_marks() {
    let now = Moment::now();
    let replica = decode_stored(stored(&market_with([late_quote()])).encode_to_vec().into(), now).unwrap();
    let packed = packed_wire::encode(std::slice::from_ref(&replica), now).unwrap();
    let marks = b"\x12\0tickwire-inputs/ok\x80\x84\x1e\0\0\0\0\0\x16\0tickwire-inputs/causes\x01\x01\0\0\0\0\0\0";
    let copies = pb::PackedCopies::decode(packed.clone()).unwrap().copies;
    assert!(copies.ends_with(marks), "{copies:?}");

    let decoded = decode_message(&packed, now).unwrap();
    let Message::Replicas(decoded) = decoded else { panic!("{decoded:?}") };
    assert_eq!(encode_stored(&decoded[0], now), encode_stored(&replica, now));
}

#[test]
fn tick_of_a_halt_has_the_status_in_its_id() {
    let halt = decode_json(br#"{"symbol":"A","status":"halted","reason":"T1: news"}"#, 1).unwrap();
    let halt = halt.quotes().next().unwrap();

    let tick = crate::tick::wire::status_tick(halt, halt.trading_status().unwrap(), 1);
    assert_eq!(tick.id.as_deref(), Some("halted:T1: news"));
    assert_eq!(tick.kind, crate::TickKind::Quote { sides: None, last: None });
}

#[test]
fn handover_has_the_ids_of_refused_records_behind_a_prefix() {
    let now = Moment::now();
    let node = |name| NodeId::new(name, 1);
    let member = |name| Member { node: node(name), state: MemberState::Ready, zone: "".into(), linked: true };
    let view = |members| Arc::new(View::new(node("a"), members));
    let directory = Directory::new(view(vec![member("a")]), Arc::new(EpochClock::new(&node("a"))));
    let mut shard = Aggregator::new(Arc::default(), Arc::new(SymbolBudget::new(1)), epoch(1), Some(directory), now);

    let refused = QuoteFields { id: Some("bad".into()), ..QuoteFields::new(symbol("B3")) };
    let refused = Quote::new_identified_notice(refused, Notice::Refused { has_sides: true, has_last: false }, None);
    published(&[], |out| {
        shard.apply(&quote_with("B3", 1, |fields| fields.id = Some("good".into())), now, out).unwrap();
        shard.apply(&refused, now, out).unwrap();
        shard.set_view(&view(vec![member("a"), member("b")]), now, out);
    });

    let handover = &shard.release_misplaced(now)[&node("b")][0];
    let encoded = handover_to_wire(handover, now);
    assert_eq!(Vec::from_iter(encoded.ids.iter().map(|it| &it.id)), ["good", "tickwire-refused/bad"]);
    assert_eq!(handover_from_wire(encoded, now).unwrap().ids, handover.ids);
}
