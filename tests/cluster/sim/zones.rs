//! A cluster with three zones of two nodes each. Measures the effect for clients in two zones when the third zone is lost.

use std::{collections::BTreeMap, time::Duration};

use tickwire_market::Symbol;
use tokio::time::Instant;

use crate::{any_seed::try_all, world::World};

const ZONES: [&str; 3] = ["north", "south", "west"];

/// The maximum time until every symbol has an owner again and every remaining client gets updates.
const RECOVERY_MAX: Duration = Duration::from_secs(5);

/// The interval of checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// The way in which a zone is lost.
#[derive(Debug, Clone, Copy)]
enum Loss {
    /// All its nodes crash.
    Crash,
    /// Its nodes keep running with their clients, but are cut off from the other zones.
    CutOff,
}

/// Starts six nodes and returns the nodes of each zone. The seed assigns the zones.
fn start(world: &mut World) -> Vec<[&'static str; 2]> {
    let mut names = ["a", "b", "c", "d", "e", "f"];
    world.random.shuffle(&mut names);
    let zones: Vec<[_; 2]> = names.as_chunks::<2>().0.iter().map(|pair| [pair[0], pair[1]]).collect();
    for (zone, names) in ZONES.into_iter().zip(&zones) {
        names.iter().for_each(|name| world.set_zone(name, zone));
    }
    names.sort_unstable();
    names.iter().for_each(|name| world.start(name));
    zones
}

/// The bids that the first `clients` clients show.
fn shown(world: &World, clients: usize) -> BTreeMap<(usize, Symbol), u64> {
    let all = (0..clients).flat_map(|client| World::symbols().into_iter().map(move |symbol| (client, symbol)));
    all.map(|(client, symbol)| ((client, symbol.clone()), world.shown(client, &symbol))).collect()
}

/// Measures the loss of a zone: the time until the remaining nodes own all symbols, and the longest time without an update for any client and symbol.
async fn measure(world: &World, nodes: &[&'static str]) -> (Duration, Duration) {
    let began = Instant::now();
    let (mut recovered_after, mut longest) = (None, Duration::ZERO);
    let mut newest = BTreeMap::new();
    while began.elapsed() < 2 * RECOVERY_MAX {
        tokio::time::sleep(CHECK_INTERVAL).await;
        for (place, shown) in shown(world, nodes.len()) {
            let (last, at) = newest.entry(place).or_insert((shown, began));
            longest = longest.max(at.elapsed());
            if shown > *last {
                (*last, *at) = (shown, Instant::now());
            }
        }
        let owned: usize = nodes.iter().filter_map(|name| world.node(name)).map(|node| node.market.symbols()).sum();
        if owned < World::symbols().len() {
            recovered_after = None;
        } else {
            recovered_after.get_or_insert_with(|| began.elapsed());
        }
    }
    (recovered_after.expect("every symbol has an owner again"), longest)
}

fn lose_zone(seed: u64, loss: Loss) -> u64 {
    World::run(seed, async |world| {
        let zones = start(world);
        let (lost, remaining) = (zones[0], zones[1..].concat());
        world.wait_until_ready().await;
        world.start_publishers(&remaining);
        for (client, node) in remaining.iter().chain(&lost).enumerate() {
            world.start_client(client, &[*node]);
        }
        world.advance(1_000..2_000).await;
        match loss {
            Loss::Crash => lost.iter().for_each(|name| world.crash(name)),
            Loss::CutOff => world.partition(&lost),
        }
        let (recovered_after, longest) = measure(world, &remaining).await;
        println!(
            "{loss:?} of a zone, seed {seed}: all symbols owned after {recovered_after:.2?}, at most {longest:.2?} without updates"
        );
        assert!(recovered_after < RECOVERY_MAX && longest < RECOVERY_MAX);
        for name in lost.iter().filter(|name| !world.is_running(name)).collect::<Vec<_>>() {
            world.start(name);
        }
        world.settle().await;
        world.check();
    })
}

#[test]
fn any_seed_symbols_of_a_lost_zone_recover_in_time() {
    try_all(|seed| lose_zone(seed, if seed % 2 == 0 { Loss::Crash } else { Loss::CutOff }));
}

/// Values that are no longer quoted. The zones are lost one after the other, and the last one must still have the values.
#[test]
fn any_seed_value_survives_the_loss_of_its_zone() {
    try_all(successive_losses);
}

pub(crate) fn successive_losses(seed: u64) -> u64 {
    World::run(seed, async |world| {
        let zones = start(world);
        world.wait_until_ready().await;
        world.start_publishers(&[]);
        world.advance(500..1_000).await;
        world.stop_publishing();
        world.advance(200..300).await;
        world.wait_for_replicas().await;
        for zone in &zones[1..] {
            zone.iter().for_each(|name| world.crash(name));
            // A silent machine is only detected after some seconds. The replicas are assigned to other nodes after that.
            world.advance(4_000..4_500).await;
        }
        world.settle().await;
        world.check();
    })
}

/// A client may have seen a quote that was accepted just before the loss. The client's node must send this value to the next owner.
#[test]
fn any_seed_shown_values_survive_the_loss_of_another_zone() {
    try_all(|seed| {
        World::run(seed, async |world| {
            let zones = start(world);
            let remaining = zones[1..].concat();
            world.wait_until_ready().await;
            world.start_publishers(&[]);
            for (client, node) in remaining.iter().enumerate() {
                world.start_client(client, &[*node]);
            }
            world.advance(500..1_000).await;
            world.stop_publishing();
            zones[0].iter().for_each(|name| world.crash(name));
            // Messages between the remaining nodes still arrive.
            tokio::time::sleep(Duration::from_millis(20)).await;
            let before = shown(world, remaining.len());
            tokio::time::sleep(RECOVERY_MAX).await;
            for ((client, symbol), now) in shown(world, remaining.len()) {
                let freshest = before.iter().filter(|((_, other), _)| *other == symbol).map(|(_, bid)| *bid).max();
                assert!(
                    Some(now) >= freshest,
                    "clients had seen {freshest:?} for {symbol}, but client {client} now shows {now}"
                );
            }
        })
    });
}
