//! The day and the named fields of a symbol follow its value to each new owner, and are marked if prices may be lost.

use std::time::Duration;

use tickwire_market::{NamedFields, Quote, QuoteFields, SummaryMutation, Symbol, SymbolSummary};

use super::start;
use crate::{
    any_seed::try_all,
    disks::Storage,
    mutations::{Found, check_found},
    world::World,
};

const FOUND: &[Found<SummaryMutation>] = &[
    (SummaryMutation::SummaryNotHandedOver, changing_owners, 0, "after a handover"),
    (SummaryMutation::SummaryFollowsValue, changing_owners, 0, "after a takeover"),
    (SummaryMutation::TakeoverUnmarked, changing_owners, 0, "has no mark"),
];

const NODES: [&str; 4] = ["a", "b", "c", "d"];

fn price(number: u32) -> impl Fn(&Symbol) -> Quote {
    move |symbol| {
        let price = number.to_string().parse().ok();
        Quote::new(QuoteFields { bid: price, ask: price, ..QuoteFields::new(symbol.clone()) }).unwrap()
    }
}

fn previous_close(number: u32) -> impl Fn(&Symbol) -> Quote {
    move |symbol| {
        let fields = NamedFields::from_assignments([format!("previous_close={number}").as_str()]).unwrap();
        Quote::with_named_fields(QuoteFields::new(symbol.clone()), fields, Quote::new).unwrap()
    }
}

/// Offers a record for each symbol until all are accepted.
async fn offer(world: &mut World, record: impl Fn(&Symbol) -> Quote) {
    let entrance = world.node("a").unwrap();
    while !entrance.market.ingest(World::symbols().iter().map(&record).collect()).await.rejected.is_empty() {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    world.advance(1_000..1_100).await;
}

fn summary_at(world: &World, name: &str, symbol: &Symbol) -> Option<SymbolSummary> {
    world.node(name).filter(|_| world.is_running(name))?.market.summary(symbol, &"".parse().unwrap())
}

/// Checks the high, the close and the previous close of all symbols, and returns those with a mark.
fn expect_days(world: &World, expected: &str, when: &str) -> Vec<Symbol> {
    let is_marked = |symbol: &Symbol| {
        let summary = NODES.iter().find_map(|name| summary_at(world, name, symbol)).expect("each symbol has an owner");
        let day = summary.days.newest().unwrap_or_else(|| panic!("{symbol} has no day {when}"));
        let previous = day.previous_close.map(|close| close.to_string()).unwrap_or_default();
        assert_eq!(format!("{} {} {previous}", day.daily.bar.high, day.daily.bar.close), expected, "{symbol} {when}");
        day.daily.bar.gap
    };
    World::symbols().into_iter().filter(is_marked).collect()
}

async fn start_day(world: &mut World) {
    world.has_exact_clocks = true;
    start(world, price(9)).await;
    offer(world, price(9)).await;
    offer(world, price(5)).await;
    offer(world, previous_close(4)).await;
}

fn changing_owners(seed: u64) -> u64 {
    World::run(seed, async |world| {
        start_day(world).await;
        world.drain("d").await;
        world.advance(1_000..1_100).await;
        assert_eq!(expect_days(world, "9 5 4", "after a handover"), [], "marked after a handover");

        offer(world, previous_close(3)).await;
        let lost: Vec<_> = World::symbols().into_iter().filter(|it| summary_at(world, "c", it).is_some()).collect();
        world.crash("c");
        world.advance(9_000..9_100).await;
        assert_eq!(expect_days(world, "9 5 3", "after a takeover"), lost, "a symbol of the lost owner has no mark");
    })
}

/// The data directory of a drained node keeps an earlier summary.
fn restart(seed: u64) -> u64 {
    World::run(seed, async |world| {
        world.save_values(if seed.is_multiple_of(2) { Storage::Shared } else { Storage::Folders });
        start_day(world).await;
        world.drain("d").await;
        offer(world, price(12)).await;
        offer(world, previous_close(3)).await;
        world.advance(2_000..2_100).await;

        world.stop_all();
        NODES.iter().for_each(|name| world.start(name));
        world.advance(9_000..9_100).await;
        expect_days(world, "12 12 3", "after a restart");
    })
}

/// Symbols that have never had a price keep their fields too.
fn restart_without_prices(seed: u64) -> u64 {
    World::run(seed, async |world| {
        world.has_exact_clocks = true;
        world.save_values(if seed.is_multiple_of(2) { Storage::Shared } else { Storage::Folders });
        start(world, previous_close(4)).await;
        world.drain("d").await;
        offer(world, previous_close(3)).await;
        world.advance(2_000..2_100).await;

        world.stop_all();
        NODES.iter().for_each(|name| world.start(name));
        world.advance(9_000..9_100).await;
        offer(world, price(5)).await;
        expect_days(world, "5 5 3", "after a restart");
    })
}

#[test]
fn any_seed_fields_without_a_price_outlast_a_restart() {
    try_all(restart_without_prices);
}

#[test]
fn any_seed_day_outlives_its_owners() {
    try_all(changing_owners);
}

#[test]
fn any_seed_later_day_wins_after_a_restart() {
    try_all(restart);
}

#[test]
fn simulator_finds_each_mutation_of_these_rules() {
    check_found(FOUND, SummaryMutation::ALL);
}
