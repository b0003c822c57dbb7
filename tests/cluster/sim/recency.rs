//! A feed is late, fails, or confirms resting prices, while links break and owners change. No client may take an old value for a live one.

mod days;
mod halts;

use std::{sync::Arc, time::Duration};

use tickwire_market::{
    BookFields, BookRecord, ComputedKind, ComputedTerms, InputAge, Notice, PublisherMark, Quote, QuoteFields, Recency,
    RecencyMutation, State, Symbol, ViewShape, decode::decode_json,
};
use tokio::time::sleep;

use crate::{
    any_seed::try_all,
    disks::Storage,
    mutations::{Found, check_found},
    publisher::quote,
    world::World,
};

const FOUND: &[Found<RecencyMutation>] = &[
    (RecencyMutation::DelayNotForwarded, late_feed, 0, "with a late feed"),
    (RecencyMutation::NoticeNotReplicated, notices, 0, "after a takeover"),
    (RecencyMutation::RecencyOfReplicaLost, late_feed, 0, "after a takeover"),
    (RecencyMutation::NewerUpdateTakenForLive, late_feed, 0, "after a broken link"),
    (RecencyMutation::StatusNotRepeated, notices_around_a_handover, 0, "differs from its owner"),
    (RecencyMutation::DelayOfBookNotHandedOver, late_books, 0, "is not late"),
    (RecencyMutation::AgeOfSidesNotHandedOver, old_sides, 0, "beside an old bid"),
    (RecencyMutation::RevisedInputsIgnored, stale_inputs, 0, "after a takeover"),
];

/// Starts four nodes. The feed runs on `a`, and the clients stay at `a` and `b`.
async fn start(world: &mut World, first: impl Fn(&Symbol) -> Quote) {
    ["a", "b", "c", "d"].iter().for_each(|name| world.start(name));
    world.wait_until_ready().await;
    world.advance(1_000..1_100).await;
    offer(world, first).await;
    world.stop_publishing();
    world.start_client(0, &["a"]);
    world.start_client(1, &["b"]);
    world.advance(1_000..1_100).await;
}

/// Offers a record for each symbol. It is repeated, because a link may be full.
async fn offer(world: &mut World, record: impl Fn(&Symbol) -> Quote) {
    for _ in 0..3 {
        world.node("a").unwrap().market.ingest(World::symbols().iter().map(&record).collect()).await;
        world.advance(200..300).await;
    }
}

fn late(mut record: Quote) -> Quote {
    record.set_recency(Recency { delay: Duration::from_secs(30), is_stale: false });
    record
}

fn failure(symbol: &Symbol) -> Quote {
    Quote::new_notice(symbol.clone(), None, Notice::Stale)
}

fn confirmation(symbol: &Symbol) -> Quote {
    Quote::new_notice(symbol.clone(), None, Notice::Confirmed { bid: "1.0".parse().ok(), ask: None })
}

/// Checks the status that all clients show, for so many milliseconds.
async fn expect(world: &World, state: State, milliseconds: u32, when: &str) {
    for _ in 0..milliseconds.div_ceil(5) {
        for ((client, symbol), seen) in world.shared.seen.lock().unwrap().iter() {
            assert_eq!(seen.state, state.as_str(), "{symbol} at client {client} {when}");
        }
        sleep(Duration::from_millis(5)).await;
    }
}

fn late_feed(seed: u64) -> u64 {
    World::run(seed, async |world| {
        // Answers then take time, so that updates can overtake a snapshot.
        world.expect_rising_values();
        start(world, |symbol| late(quote(symbol, 1))).await;
        let entrance = world.node("a").unwrap();
        let feed = world.tasks.spawn(async move {
            for number in 2..1_000_000 {
                entrance.market.ingest(World::symbols().iter().map(|it| late(quote(it, number))).collect()).await;
                sleep(Duration::from_millis(10)).await;
            }
        });
        expect(world, State::Stale, 300, "with a late feed").await;
        for owner in ["a", "c", "d"] {
            world.cut("b", owner);
            world.advance(100..200).await;
            world.link("b", owner);
            expect(world, State::Stale, 400, "after a broken link").await;
        }
        world.drain("d").await;
        expect(world, State::Stale, 1_000, "after a handover").await;
        feed.abort();
        world.crash("c");
        expect(world, State::Stale, 9_000, "after a takeover").await;
        offer(world, |symbol| quote(symbol, 1_000_000)).await;
        expect(world, State::Ok, 1, "with a punctual feed").await;
    })
}

fn notices(seed: u64) -> u64 {
    World::run(seed, async |world| {
        start(world, |symbol| quote(symbol, 1)).await;
        world.drain("d").await;
        for _ in 0..20 {
            offer(world, confirmation).await;
            expect(world, State::Ok, 200, "although it is confirmed").await;
        }
        let state = if world.random.bool() { State::Ok } else { State::Stale };
        offer(world, if state == State::Ok { confirmation } else { failure }).await;
        expect(world, state, 1, "after the last notice").await;
        world.crash("c");
        world.advance(9_000..9_100).await;
        expect(world, state, 1, "after a takeover").await;
        offer(world, confirmation).await;
        expect(world, State::Ok, 1, "after a confirmation").await;
    })
}

/// Prices are refused at a node that may not own them. Then the whole cluster starts again.
fn refused_prices(seed: u64) -> u64 {
    World::run(seed, async |world| {
        world.save_values(if seed.is_multiple_of(2) { Storage::Shared } else { Storage::Folders });
        start(world, |symbol| quote(symbol, 1)).await;
        for symbol in World::symbols() {
            let body = format!(r#"[{{"symbol":"{symbol}","bid":2}},{{"symbol":"{symbol}","bid":-1}}]"#);
            let report = world.node("a").unwrap().market.ingest(decode_json(body.as_bytes(), 2).unwrap()).await;
            assert_eq!((report.accepted, report.rejected.len()), (1, 1), "{report:?}");
        }
        world.advance(2_000..2_100).await;
        expect(world, State::Stale, 1, "after a refused price").await;
        world.stop_all();
        ["a", "b", "c", "d"].iter().for_each(|name| world.start(name));
        expect(world, State::Stale, 4_000, "after a restart").await;
    })
}

/// The status of a symbol changes in the last moment at its old owner, and in the first one at the new owner.
fn notices_around_a_handover(seed: u64) -> u64 {
    World::run(seed, async |world| {
        start(world, |symbol| quote(symbol, 1)).await;
        let nodes = ["a", "b", "c", "d"].map(|name| world.node(name).unwrap());
        let leaving = Arc::clone(&nodes[3]);
        let mut moving: Vec<_> = leaving.market.owned_symbols();
        let change = async {
            for _ in 0..300 {
                for node in &nodes {
                    for latest in node.market.list(None, 100) {
                        let is_due =
                            moving.contains(&latest.symbol) && node.market.owner_elsewhere(&latest.symbol).is_none();
                        if is_due {
                            let notice = if latest.status.state == State::Ok { failure } else { confirmation };
                            node.market.ingest(vec![notice(&latest.symbol)].into()).await;
                            moving.retain(|symbol| *symbol != latest.symbol || node.id == leaving.id);
                        }
                    }
                }
                sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::join!(biased; change, world.drain("d"));
        world.advance(4_000..4_100).await;
        for symbol in World::symbols() {
            let status = nodes[0].market.latest(&symbol).wait().await.unwrap().status;
            for client in 0..2 {
                let shown = world.shared.seen.lock().unwrap()[&(client, symbol.clone())].state.clone();
                assert_eq!(shown, status.state.as_str(), "{symbol} at client {client} differs from its owner");
            }
        }
    })
}

/// Only last prices follow a bid, and the symbols move while that bid is still recent.
fn old_sides(seed: u64) -> u64 {
    let last_price = |symbol: &Symbol| {
        Quote::new(QuoteFields { last: "1".parse().ok(), ..QuoteFields::new(symbol.clone()) }).unwrap()
    };
    World::run(seed, async |world| {
        start(world, |symbol| quote(symbol, 1)).await;
        world.advance(7_000..7_100).await;
        offer(world, last_price).await;
        expect(world, State::Ok, 1, "with a recent bid").await;

        world.drain("d").await;
        world.advance(7_000..7_100).await;
        offer(world, last_price).await;
        expect(world, State::Stale, 1, "beside an old bid").await;
    })
}

/// An input of computed symbols becomes stale, which changes their status without an update.
fn stale_inputs(seed: u64) -> u64 {
    let computed = |symbol: &Symbol, kind, pseq| {
        let inputs = InputAge { age: Duration::ZERO, is_stale: kind == ComputedKind::Status };
        let mark = PublisherMark { publisher: "script".into(), pseq };
        ComputedTerms { kind, inputs, has_bar: true }.attach(quote(symbol, 1), mark)
    };
    World::run(seed, async |world| {
        start(world, |symbol| computed(symbol, ComputedKind::Update, 1)).await;
        expect(world, State::Ok, 1, "with live inputs").await;
        offer(world, |symbol| computed(symbol, ComputedKind::Status, 2)).await;

        world.crash("c");
        expect(world, State::Stale, 9_000, "after a takeover").await;
    })
}

fn late_books(seed: u64) -> u64 {
    World::run(seed, async |world| {
        let empty = || BookRecord::new(BookFields::default()).unwrap();
        start(world, |symbol| late(Quote::new_book(QuoteFields::new(symbol.clone()), empty()).unwrap())).await;
        world.drain("d").await;
        world.advance(500..600).await;
        for symbol in World::symbols() {
            let view =
                world.node("b").unwrap().market.read_book(symbol, ViewShape { depth: 1, step: None }).await.unwrap();
            assert!(view.ends_with(br#""reason":"late"}"#), "{view:?} is not late");
        }
    })
}

#[test]
fn any_seed_late_feed_is_never_live() {
    try_all(late_feed);
}

#[test]
fn any_seed_notices_outlive_the_owner() {
    try_all(notices);
}

#[test]
fn any_seed_refused_price_is_stale_after_a_restart() {
    try_all(refused_prices);
}

#[test]
fn any_seed_status_of_the_new_owner_wins() {
    try_all(notices_around_a_handover);
}

#[test]
fn any_seed_bid_keeps_its_age_in_a_handover() {
    try_all(old_sides);
}

#[test]
fn any_seed_stale_input_outlives_the_owner() {
    try_all(stale_inputs);
}

#[test]
fn any_seed_late_book_is_late_after_a_handover() {
    try_all(late_books);
}

#[test]
fn simulator_finds_each_mutation_of_these_rules() {
    check_found(FOUND, RecencyMutation::ALL);
}
