//! A trading halt lasts until it is resumed, whatever happens to prices, links and owners.

use tickwire_market::{HaltMutation, PublisherMark, Quote, QuoteFields, State, Symbol, TradingStatus};

use super::{expect, offer, start};
use crate::{
    any_seed::try_all,
    disks::Storage,
    mutations::{Found, check_found},
    publisher::quote,
    world::World,
};

const FOUND: &[Found<HaltMutation>] = &[
    (HaltMutation::HaltNotReplicated, changing_owners, 0, "during a takeover"),
    (HaltMutation::HaltFollowsValue, changing_owners, 0, "during a takeover"),
    (HaltMutation::OtherOwnerIgnored, partition, 0, "after a partition"),
    (HaltMutation::NumbersNotCopied, changing_owners, 0, "after an old resumption"),
    (HaltMutation::HaltEndsWithLink, changing_owners, 0, "with a broken link"),
];

/// Builds the halts with this reason, or the resumptions without one.
fn status(reason: Option<&str>, pseq: u64) -> impl Fn(&Symbol) -> Quote {
    move |symbol| {
        let mark = Some(PublisherMark { publisher: "exchange".into(), pseq });
        let status = reason.map_or(TradingStatus::Trading, |reason| TradingStatus::Halted(reason.into()));
        Quote::new_status(QuoteFields { mark, ..QuoteFields::new(symbol.clone()) }, status).unwrap()
    }
}

/// Checks the halt that all clients show, for so many milliseconds.
async fn expect_halt(world: &mut World, reason: Option<&str>, milliseconds: u32, when: &str) {
    for _ in 0..milliseconds.div_ceil(10) {
        for ((client, symbol), seen) in world.shared.seen.lock().unwrap().iter() {
            assert_eq!(seen.halt.as_deref(), reason, "{symbol} at client {client} {when}");
            assert!(reason.is_none() || seen.state == "stale", "{symbol} is live at client {client} {when}");
        }
        world.advance(10..11).await;
    }
}

fn changing_owners(seed: u64) -> u64 {
    World::run(seed, async |world| {
        // The clients learn of this halt from their snapshots, before the first price.
        start(world, status(Some("IPO"), 2)).await;
        for owner in ["a", "c", "d"] {
            world.cut("b", owner);
            expect_halt(world, Some("IPO"), 200, "with a broken link").await;
            world.link("b", owner);
            expect_halt(world, Some("IPO"), 400, "with a new link").await;
        }
        offer(world, |symbol| quote(symbol, 1)).await;
        world.drain("d").await;
        expect_halt(world, Some("IPO"), 1_000, "after a handover").await;
        offer(world, status(None, 1)).await;
        expect_halt(world, Some("IPO"), 1, "after an old resumption").await;
        offer(world, status(Some("LUDP"), 3)).await;
        world.crash("c");
        expect_halt(world, Some("LUDP"), 9_000, "during a takeover").await;
        offer(world, |symbol| quote(symbol, 2)).await;
        offer(world, status(None, 4)).await;
        offer(world, status(Some("LUDP"), 3)).await;
        expect_halt(world, None, 1, "after an old halt").await;
        expect(world, State::Ok, 1, "after the resumption").await;
    })
}

/// One side of a network partition gets the halt or the resumption, and the other side gets newer prices.
fn partition(seed: u64) -> u64 {
    World::run(seed, async |world| {
        let reason = world.random.bool().then_some("LUDP");
        start(world, |symbol| quote(symbol, 1)).await;
        offer(world, status(Some("T1"), 1)).await;
        world.partition(&["a", "c"]);
        world.advance(15_000..15_100).await;
        offer(world, status(reason, 2)).await;
        world.node("b").unwrap().market.ingest(World::symbols().iter().map(|it| quote(it, 2)).collect()).await;
        world.heal_all();
        world.advance(15_000..15_100).await;
        expect_halt(world, reason, 1, "after a partition").await;
    })
}

/// The data directory of a drained node keeps an earlier halt.
fn restart(seed: u64) -> u64 {
    World::run(seed, async |world| {
        let reason = world.random.bool().then_some("LUDP");
        world.save_values(if seed.is_multiple_of(2) { Storage::Shared } else { Storage::Folders });
        start(world, status(Some("T1"), 1)).await;
        if world.random.bool() {
            offer(world, |symbol| quote(symbol, 1)).await;
        }
        world.drain("d").await;
        offer(world, status(reason, 2)).await;
        world.advance(2_000..2_100).await;
        world.stop_all();
        ["a", "b", "c", "d"].iter().for_each(|name| world.start(name));
        world.advance(9_000..9_100).await;
        expect_halt(world, reason, 1, "after a restart").await;
    })
}

#[test]
fn any_seed_halt_outlives_links_and_owners() {
    try_all(changing_owners);
}

#[test]
fn any_seed_later_status_wins_after_a_partition() {
    try_all(partition);
}

#[test]
fn any_seed_later_status_wins_after_a_restart() {
    try_all(restart);
}

#[test]
fn simulator_finds_each_mutation_of_these_rules() {
    check_found(FOUND, HaltMutation::ALL);
}
