//! Nodes that have only a part of what was saved: two failures at once, a crash during a drain, and staggered starts.

use std::time::Duration;

use tickwire_market::{LatestError, Quote, QuoteFields, RecoveryMutation, State, Symbol, TradeTerms};
use tickwire_pubsub::{MemberState, Members as _};
use tokio::time::{Instant, sleep, timeout};

use crate::{
    any_seed::try_all,
    disks::Storage,
    mutations::{Found, check_found},
    node::Node,
    publisher::quote,
    trades::clients::trade,
    world::World,
};

const FOUND: &[Found<RecoveryMutation>] = &[
    (RecoveryMutation::RowsOfLostOwnerUnread, two_failures, 0, "counts twice"),
    (RecoveryMutation::UncheckedTradeCounts, two_failures, 2, "counts twice"),
    (RecoveryMutation::FirstFolderShown, staggered_start, 0, "before the other folders"),
    (RecoveryMutation::TradesOfOlderValueKept, staggered_start, 0, "counts twice"),
    (RecoveryMutation::SavedSidesDropped, last_prices_before_the_other_folders, 0, "the saved bid"),
    (RecoveryMutation::LastPriceErased, quotes_at_the_former_owner, 0, "the last price"),
    (RecoveryMutation::OwnValuesOffered, restart_of_all_nodes, 0, "symbols of another node"),
    (RecoveryMutation::JoiningNodeNotAwaited, trades_while_nodes_join, 0, "counts twice"),
    (RecoveryMutation::CompletedValueSeemsOlder, last_prices_before_the_other_folders, 167, "the saved bid"),
    (RecoveryMutation::ValuesKeptFromNewNode, restart_with_a_new_node, 0, "lacks saved values"),
];

const NAMES: [&str; 3] = ["a", "b", "c"];

const TRADES: u64 = 5;

fn symbols() -> impl Iterator<Item = Symbol> {
    (0..12).map(|number| Symbol::new(&format!("T{number}")).unwrap())
}

fn trades(count: u64) -> Vec<Quote> {
    symbols().flat_map(|symbol| (1..=count).map(move |id| trade(&symbol, id))).collect()
}

/// A trade whose id is its price.
fn trade_at(symbol: Symbol, price: &str, ts: Option<i64>) -> Quote {
    let fields = QuoteFields { last: price.parse().ok(), ts, ..QuoteFields::new(symbol) };
    Quote::new_trade(fields, Some(price.into()), TradeTerms::default()).unwrap()
}

async fn start_all(world: &mut World, storage: Storage) {
    world.save_values(storage);
    NAMES.iter().for_each(|name| world.start(name));
    world.wait_until_ready().await;
    world.advance(1_500..1_600).await;
}

/// Publishes the first trades of all symbols, and waits until they are saved.
async fn publish(world: &mut World, name: &str, count: u64) {
    while world
        .node(name)
        .unwrap()
        .market
        .ingest(trades(count).into())
        .await
        .rejected
        .iter()
        .any(|it| it.rejection.retryable())
    {
        world.advance(50..60).await;
    }
    world.advance(1_500..1_600).await;
}

/// Sends all trades again and again. Returns whether the last attempt had final answers.
async fn repeat(node: &Node, time: Duration) -> bool {
    let began = Instant::now();
    loop {
        let report = node.market.ingest(trades(TRADES).into()).await;
        assert_eq!(report.accepted, report.duplicates, "a repeated trade counts twice");
        if began.elapsed() >= time {
            return report.rejected.iter().all(|it| !it.rejection.retryable());
        }
        sleep(Duration::from_millis(40)).await;
    }
}

async fn assert_newest_price(node: &Node, symbol: &Symbol) {
    let latest = node.market.latest(symbol).wait().await.unwrap();
    let shown: serde_json::Value = serde_json::from_slice(&latest.quote).unwrap();
    assert_eq!(shown["last"], TRADES.to_string(), "the last price of {symbol}");
}

/// Two of three nodes with one database crash. In half of the runs, one of them is handing its symbols over.
fn two_failures(seed: u64) -> u64 {
    World::run(seed, async |world| {
        start_all(world, Storage::Shared).await;
        publish(world, "c", TRADES).await;
        if seed % 8 >= 4 {
            let draining = world.node("a").unwrap();
            draining.announce(MemberState::Draining);
            let _ = timeout(Duration::from_millis(world.random.u64(..60)), draining.market.hand_over()).await;
        }
        world.crash("b");
        world.crash("a");
        let survivor = world.node("c").unwrap();
        assert!(repeat(&survivor, 2 * world.detection_max).await, "trades still wait");
        for symbol in symbols() {
            assert_newest_price(&survivor, &symbol).await;
        }
    })
}

/// One of three nodes with their own folders crashes just after another one has begun to drain.
fn crash_during_a_drain(seed: u64) -> u64 {
    World::run(seed, async |world| {
        start_all(world, Storage::Folders).await;
        publish(world, "c", TRADES).await;

        let draining = world.node("a").unwrap();
        draining.announce(MemberState::Draining);
        world.tasks.spawn(async move { draining.market.hand_over().await });
        world.advance(40..150).await;
        world.crash("b");

        assert!(repeat(&world.node("c").unwrap(), world.detection_max).await, "trades still wait");
    })
}

/// The first trades come while the owner is cut off, and that node gets a later quote.
fn quotes_at_the_former_owner(seed: u64) -> u64 {
    World::run(seed, async |world| {
        start_all(world, Storage::Folders).await;
        let former = world.node("a").unwrap();
        let quotes = |ts| Vec::from_iter(symbols().map(|symbol| quote(&symbol, ts))).into();
        former.market.ingest(quotes(1)).await;
        world.advance(500..600).await;

        world.partition(&["a"]);
        world.advance(9_000..10_000).await;
        publish(world, "c", TRADES).await;
        former.market.ingest(quotes(1 << 40)).await;

        world.heal_all();
        world.advance(5_000..6_000).await;
        for symbol in symbols() {
            assert_newest_price(&former, &symbol).await;
        }
    })
}

/// Starts a node that waits for the other folders.
fn start(world: &mut World, name: &str) {
    world.start(name);
    world.shared.running_nodes.lock().unwrap().values().for_each(|node| node.market.await_folders(true));
}

/// All nodes stop, and the one with the oldest folder starts first. Half of the symbols get quotes before the others start.
pub(crate) fn staggered_start(seed: u64) -> u64 {
    World::run(seed, async |world| {
        start_all(world, Storage::Folders).await;
        publish(world, "c", 1).await;
        world.drain("a").await;
        publish(world, "c", TRADES).await;
        world.stop_all();
        world.advance(1_000..2_000).await;
        start(world, "a");
        world.wait_until_ready().await;
        let first = world.node("a").unwrap();
        for symbol in symbols() {
            let latest = first.market.latest(&symbol).wait().await;
            assert_eq!(latest.err(), Some(LatestError::OwnerUnreachable), "it answers before the other folders");
        }
        first.market.ingest(Vec::from_iter(symbols().take(6).map(|symbol| quote(&symbol, 1 << 40))).into()).await;
        for name in &NAMES[1..] {
            repeat(&first, Duration::from_secs(2)).await;
            start(world, name);
            world.wait_until_ready().await;
        }
        world.advance(300..400).await;
        NAMES.iter().for_each(|name| world.node(name).unwrap().market.await_folders(false));
        assert!(repeat(&first, Duration::from_secs(3)).await, "trades still wait");
        for symbol in symbols() {
            assert_newest_price(&first, &symbol).await;
        }
    })
}

/// The node with the oldest folder starts first, and gets only last prices.
pub(crate) fn last_prices_before_the_other_folders(seed: u64) -> u64 {
    World::run(seed, async |world| {
        start_all(world, Storage::Folders).await;
        for bid in [1, 2] {
            world
                .node("c")
                .unwrap()
                .market
                .ingest(Vec::from_iter(symbols().map(|symbol| quote(&symbol, bid))).into())
                .await;
            world.advance(1_500..1_600).await;
            if bid == 1 {
                world.drain("a").await;
            }
        }
        world.stop_all();
        world.advance(1_000..2_000).await;
        start(world, "a");
        world.wait_until_ready().await;
        let first = world.node("a").unwrap();
        let last = |symbol| trade_at(symbol, "5", None);
        first.market.ingest(Vec::from_iter(symbols().map(last)).into()).await;
        let read = async |symbol: &Symbol| {
            let latest = first.market.latest(symbol).wait().await.unwrap();
            (serde_json::from_slice::<serde_json::Value>(&latest.quote).unwrap(), latest.status.state)
        };
        for symbol in symbols() {
            let (shown, state) = read(&symbol).await;
            assert!(shown["bid"].is_null() || state == State::Stale, "{symbol} is live with an old bid");
        }
        NAMES[1..].iter().for_each(|name| start(world, name));
        world.wait_until_ready().await;
        world.advance(300..400).await;
        NAMES.iter().for_each(|name| world.node(name).unwrap().market.await_folders(false));
        world.advance(3_000..3_100).await;
        let check = async || {
            for symbol in symbols() {
                let (shown, _) = read(&symbol).await;
                assert_eq!([&shown["bid"], &shown["last"]], ["2", "5"], "the saved bid of {symbol}");
            }
        };
        check().await;

        // The replicas must have it too.
        let lost = NAMES[1 + usize::from(world.random.bool())];
        world.crash(lost);
        world.advance(8_000..9_000).await;
        check().await;
    })
}

/// All nodes stop, and return one after the other. Each has the saved values of exactly its own symbols.
fn restart_of_all_nodes(seed: u64) -> u64 {
    World::run(seed, async |world| {
        start_all(world, Storage::Folders).await;
        publish(world, "c", TRADES).await;
        let owned = |world: &World| NAMES.map(|name| world.node(name).map_or(0, |node| node.market.symbols()));
        let before = owned(world);
        world.stop_all();
        world.advance(1_000..2_000).await;

        for name in NAMES {
            start(world, name);
            for _ in 0..200 {
                world.advance(5..6).await;
                let is_within = owned(world).into_iter().zip(before).all(|(now, before)| now <= before);
                assert!(is_within, "a node has taken the symbols of another node");
            }
        }

        NAMES.iter().for_each(|name| world.node(name).unwrap().market.await_folders(false));
        let first = world.node("a").unwrap();
        assert!(repeat(&first, Duration::from_secs(3)).await, "trades still wait");
        assert_eq!(owned(world), before);
    })
}

/// All nodes stop. The first one to return gets all trades again, from before or just after it has seen the others.
fn trades_while_nodes_join(seed: u64) -> u64 {
    World::run(seed, async |world| {
        start_all(world, Storage::Folders).await;
        publish(world, "c", TRADES).await;
        world.stop_all();
        world.advance(1_000..2_000).await;
        start(world, "a");
        world.wait_until_ready().await;

        let first = world.node("a").unwrap();
        NAMES[1..].iter().for_each(|name| start(world, name));
        let others_seen = async || {
            while first.members.view().members().len() < NAMES.len() {
                sleep(Duration::from_millis(1)).await;
            }
        };
        let release = async {
            others_seen().await;
            first.market.joins_ended().await;
            first.market.await_folders(false);
        };
        let publisher = async {
            if seed.is_multiple_of(2) {
                others_seen().await;
            }
            repeat(&first, Duration::from_secs(2)).await;
        };
        tokio::join!(biased; release, publisher);

        world.wait_until_ready().await;
        NAMES.iter().for_each(|name| world.node(name).unwrap().market.await_folders(false));
        assert!(repeat(&first, Duration::from_secs(3)).await, "trades still wait");
        for symbol in symbols() {
            assert_newest_price(&first, &symbol).await;
        }
    })
}

/// All nodes stop, and a further one is ready first. It waits for no folder, so it needs their values at once.
fn restart_with_a_new_node(seed: u64) -> u64 {
    World::run(seed, async |world| {
        start_all(world, Storage::Folders).await;
        publish(world, "c", TRADES).await;
        let owned = world.node("a").unwrap().market.symbols();
        world.stop_all();
        world.advance(1_000..2_000).await;
        world.start("d");
        world.wait_until_ready().await;

        world.start_prepared("a", |market| {
            market.set_former_peers(vec!["b".into(), "c".into()]);
            market.await_folders(true);
        });
        let new = world.node("d").unwrap();
        let has_all = async {
            while new.market.symbols() < owned {
                sleep(Duration::from_millis(1)).await;
            }
        };
        assert!(timeout(Duration::from_secs(5), has_all).await.is_ok(), "the new node lacks saved values");
    })
}

/// A node that is cut off gets quotes. It knows no trades of the symbols that the others own.
fn quotes_at_a_lone_node(seed: u64) -> u64 {
    World::run(seed, async |world| {
        start_all(world, Storage::Folders).await;
        publish(world, "c", TRADES).await;

        world.partition(&["a"]);
        world.advance(9_000..10_000).await;
        let lone = world.node("a").unwrap();
        lone.market.ingest(Vec::from_iter(symbols().map(|symbol| quote(&symbol, 1 << 40))).into()).await;
        world.advance(500..600).await;

        world.heal_all();
        world.advance(5_000..6_000).await;
        for symbol in symbols() {
            assert_newest_price(&lone, &symbol).await;
        }
    })
}

/// The row in the database has only the newest trade. The complete replica knows better which earlier times are free.
fn delayed_trades_after_one_crash(seed: u64) -> u64 {
    World::run(seed, async |world| {
        start_all(world, Storage::Shared).await;
        publish(world, "c", TRADES).await;
        world.crash("a");
        let survivor = world.node("c").unwrap();
        repeat(&survivor, 2 * world.detection_max).await;
        let report = survivor
            .market
            .ingest(Vec::from_iter(symbols().map(|symbol| trade_at(symbol, "99", Some(2)))).into())
            .await;
        assert!(report.rejected.is_empty(), "{:?}", report.rejected);
    })
}

#[test]
fn any_seed_crash_during_a_drain_counts_no_trade_twice() {
    try_all(crash_during_a_drain);
}

#[test]
fn any_seed_delayed_trade_counts_after_one_crash() {
    try_all(delayed_trades_after_one_crash);
}

#[test]
fn any_seed_saved_bid_returns_beside_a_new_last_price() {
    try_all(last_prices_before_the_other_folders);
}

#[test]
fn any_seed_survivor_of_two_failures_continues_from_the_database() {
    try_all(two_failures);
}

#[test]
fn any_seed_first_node_waits_for_the_other_folders() {
    try_all(staggered_start);
}

#[test]
fn any_seed_restart_of_all_nodes_moves_no_symbol() {
    try_all(restart_of_all_nodes);
}

#[test]
fn any_seed_last_price_outlasts_a_partition() {
    try_all(quotes_at_a_lone_node);
}

#[test]
fn new_node_gets_the_saved_values_of_a_joining_one() {
    restart_with_a_new_node(0);
}

#[test]
fn any_seed_trade_counts_once_while_nodes_join() {
    try_all(trades_while_nodes_join);
}

#[test]
fn simulator_finds_each_mutation_of_recovery() {
    check_found(FOUND, RecoveryMutation::ALL);
}

#[test]
fn any_seed_later_quote_of_the_other_side_keeps_the_last_price() {
    try_all(quotes_at_the_former_owner);
}
