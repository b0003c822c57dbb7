//! Trades are sent twice while owners leave or crash and messages get lost. Readers move between the nodes. Each trade reaches them once and in order,
//! and they can see any loss.

pub(crate) mod clients;
mod commits;
mod exact;

use std::time::Duration;

use tickwire_bars::TradeMutation;
use tickwire_market::{Quote, QuoteFields, Symbol, TradeAction, TradeTerms, TradesConfig};
use tickwire_pubsub::Lane;

use self::{
    clients::Clients,
    commits::silent_keeper,
    exact::{freezes, healing_partition, partitions, single_faults_with_a_database, single_faults_with_folders},
};
use crate::{
    any_seed::try_all,
    mutations::{Found, check_found},
    world::World,
};

const FOUND: &[Found<TradeMutation>] = &[
    (TradeMutation::TradesNotHandedOver, rolling_restart, 0, "without a crash"),
    (TradeMutation::HorizonNotSent, rolling_restart, 0, "counts twice"),
    (TradeMutation::EpochContinuedAfterCrash, crash, 0, "hides the crash"),
    (TradeMutation::MissingTradesSkipped, lost_messages, 0, "leaves out"),
    (TradeMutation::QuietSymbolUnchecked, lost_messages, 0, "has stopped at"),
    (TradeMutation::EarlierTradesNotReplicated, crash_after_rolling_restart, 0, "cannot be cancelled"),
    (TradeMutation::EarlyAnswer, silent_keeper, 0, "an uncommitted trade is acknowledged"),
    (TradeMutation::EarlyDuplicate, silent_keeper, 0, "the duplicate"),
    (TradeMutation::EarlySave, silent_keeper, 0, "is saved"),
    (TradeMutation::ReplaySkipsFirst, single_faults_with_folders, 0, "not exact"),
    (TradeMutation::ArchiveAheadOfHead, single_faults_with_a_database, 0, "not exact"),
    (TradeMutation::SurveySkipped, single_faults_with_a_database, 4, "not exact"),
    (TradeMutation::ForkDropped, partitions, 0, "unknown_trade"),
    (TradeMutation::ForkCountsTwice, partitions, 0, "counts twice"),
    (TradeMutation::ForkNotAwaited, healing_partition, 0, "beside the last price"),
    (TradeMutation::RivalNotAwaited, freezes, 27, "not exact"),
];

const NAMES: [&str; 3] = ["a", "b", "c"];

/// Runs a scenario on three nodes while clients publish and read.
fn with_clients(seed: u64, remembered: usize, scenario: impl AsyncFnOnce(&mut World, &Clients)) -> u64 {
    World::run(seed, async |world| {
        NAMES.iter().for_each(|name| start(world, name, remembered));
        world.wait_until_ready().await;
        world.advance(300..400).await;
        let clients = Clients::new(world, remembered);
        tokio::select! {
            biased;
            () = clients.run() => {}
            () = async {
                scenario(world, &clients).await;
                clients.pause().await;
                world.advance(2_500..2_600).await;
                clients.check_all_arrived().await;
            } => {}
        }
    })
}

fn start(world: &mut World, name: &str, remembered: usize) {
    let config = TradesConfig { remembered_min: remembered, remembered_max: remembered, ..TradesConfig::default() };
    world.start(name);
    world.shared.running_nodes.lock().unwrap().values().for_each(|node| node.market.remember_trades(config));
}

/// Nodes leave and return. In half of the runs, they remember so few trades that most repetitions are of forgotten ones.
fn rolling_restart(seed: u64) -> u64 {
    let remembered = if seed % 8 < 4 { 20 } else { 2_000 };
    with_clients(seed, remembered, async |world, _| {
        for name in &NAMES[..2] {
            world.advance(300..600).await;
            world.drain(name).await;
            world.advance(100..300).await;
            start(world, name, remembered);
            world.wait_until_ready().await;
        }
        world.advance(300..400).await;
    })
}

/// Batches of trades get lost between the nodes, also the last ones.
fn lost_messages(seed: u64) -> u64 {
    with_clients(seed, 2_000, async |world, clients| {
        let nodes = NAMES.map(|name| world.node(name).unwrap().id.clone());
        for is_lossy in [true, false, true, false, true] {
            world.advance(100..300).await;
            for (from, to) in nodes.iter().flat_map(|from| nodes.iter().map(move |to| (from, to))) {
                world.network.set_lossy(from, to, Lane::Publish, is_lossy);
            }
        }
        clients.stop_moving();
        world.advance(600..700).await;
    })
}

/// An owner crashes. Readers may have seen trades that were not acknowledged, so a new epoch begins.
fn crash(seed: u64) -> u64 {
    with_clients(seed, 2_000, async |world, clients| {
        world.advance(600..800).await;
        let is_replicated = seed % 8 < 4;
        if is_replicated {
            clients.pause().await;
        }
        let symbol = &clients.symbols()[0];
        let owner = world.node("a").unwrap().market.owner_elsewhere(symbol);
        let epoch = clients.epoch_of(symbol).await;
        clients.expect_crash(is_replicated);
        world.crash(owner.as_ref().map_or("a", |owner| &owner.name));
        clients.resume();
        tokio::time::sleep(world.detection_max + Duration::from_millis(500)).await;
        assert_ne!(clients.epoch_of(symbol).await, epoch, "the epoch of {symbol} hides the crash");
    })
}

/// All nodes are replaced while no trades arrive. Then one crashes.
fn crash_after_rolling_restart(seed: u64) -> u64 {
    World::run(seed, async |world| {
        NAMES.iter().for_each(|name| start(world, name, 2_000));
        world.wait_until_ready().await;
        world.advance(1_500..1_600).await;
        let symbols: Vec<_> = (0..6).map(|number| Symbol::new(&format!("T{number}")).unwrap()).collect();
        for symbol in &symbols {
            let trades: Vec<_> = (1..=300).map(|id| clients::trade(symbol, id)).collect();
            assert_eq!(world.node("a").unwrap().market.ingest(trades.into()).await.accepted, 300);
        }
        for name in NAMES {
            world.drain(name).await;
            world.advance(100..300).await;
            start(world, name, 2_000);
            world.wait_until_ready().await;
            world.advance(300..600).await;
        }
        world.advance(3_000..3_100).await;
        let owner = world.node("a").unwrap().market.owner_elsewhere(&symbols[0]);
        world.crash(owner.as_ref().map_or("a", |owner| &owner.name));
        tokio::time::sleep(world.detection_max + Duration::from_secs(1)).await;
        let survivor = world.node(if owner.is_some() { "a" } else { "b" }).unwrap();
        let report = survivor.market.ingest(Vec::from_iter(symbols.iter().map(|it| cancellation(it, 1))).into()).await;
        assert!(report.rejected.is_empty(), "the first trade cannot be cancelled: {:?}", report.rejected);
    })
}

fn cancellation(symbol: &Symbol, id: u64) -> Quote {
    let terms = TradeTerms { action: TradeAction::Cancel, ..TradeTerms::default() };
    Quote::new_trade(QuoteFields::new(symbol.clone()), Some(id.to_string().into()), terms).unwrap()
}

#[test]
fn any_seed_trades_count_once_in_a_rolling_restart() {
    try_all(rolling_restart);
}

#[test]
fn any_seed_lost_trades_are_fetched() {
    try_all(lost_messages);
}

#[test]
fn any_seed_crash_is_visible_in_the_trades() {
    try_all(crash);
}

#[test]
fn any_seed_new_replica_nodes_get_the_earlier_trades() {
    try_all(crash_after_rolling_restart);
}

#[test]
fn simulator_finds_each_mutation_of_trades() {
    check_found(FOUND, TradeMutation::ALL);
}
