//! Nodes that join a cluster although they are slow, their clock was set back, or their advertised address is wrong.

use std::{collections::BTreeMap, time::Duration};

use tickwire_faults::{MeshMutation, mutate};
use tickwire_market::{Market, Symbol};
use tickwire_pubsub::Epoch;

use crate::{for_each_seed, simulation::Simulation};

/// Seeds that are tried for each mutation.
const SEEDS: u64 = 16;

fn epochs(sim: &Simulation) -> BTreeMap<Symbol, Epoch> {
    let owned = sim.nodes().into_iter().flat_map(|node| node.market.list(None, Market::LIST_MAX));
    owned.map(|latest| (latest.symbol, latest.stamp.epoch)).collect()
}

/// The link between a new node and one of its peers takes longer than `join_timeout`.
fn slow_link_at_the_start(seed: u64) {
    let mut sim = Simulation::new(seed);
    sim.start("a", "a", &["c"]);
    sim.start("c", "c", &["a"]);
    sim.run_until_agreed(2);
    sim.run_until_newer_values();
    sim.run_for(Duration::from_secs(1));
    let before = epochs(&sim);
    sim.start("b", "b", &["a", "c"]);
    sim.network.hold("a", "b");
    let end = sim.network.elapsed() + Duration::from_millis(2_500);
    while sim.network.elapsed() < end {
        sim.network.step().unwrap();
        assert!(!sim.is_ready("b") || sim.is_linked("b", "a"), "{} is ready before it reaches its peer", sim.id("b"));
    }
    sim.heal();
    sim.assert_converges();
    assert_eq!(epochs(&sim), before, "the new node has taken symbols that had an owner");
}

fn restart_with_an_earlier_clock(seed: u64) {
    let mut sim = Simulation::with_three_nodes(seed);
    for is_orderly in [true, false] {
        let former = sim.id("b");
        if is_orderly {
            sim.run_on("b", |node| async move { node.leave().await });
        } else {
            sim.crash("b");
        }
        sim.set_clock_back();
        sim.restart("b");
        sim.run_until_agreed(3);
        assert!(sim.id("b") < former);
    }
    sim.assert_converges();
}

/// The node with the higher name advertises the address of no machine.
fn wrong_advertised_address(seed: u64) {
    let mut sim = Simulation::new(seed);
    sim.start("a", "a", &[]);
    sim.start_advertising("nowhere", "b", "b", &["a"]);
    sim.run_until_agreed(2);
    sim.run_until_newer_values();
}

#[test]
fn starting_node_takes_no_symbol_of_a_peer_that_it_links_late() {
    for_each_seed(slow_link_at_the_start);
}

#[test]
fn node_whose_clock_was_set_back_rejoins() {
    for_each_seed(restart_with_an_earlier_clock);
}

#[test]
fn one_direction_is_enough_for_a_link() {
    for_each_seed(wrong_advertised_address);
}

/// Runs with a seed. Panics if a check fails.
type Scenario = fn(u64);

/// The scenario that finds a mutation, and a part of its message.
const FOUND: &[(MeshMutation, Scenario, &str)] = &[
    (MeshMutation::LivingPeerNotAwaited, slow_link_at_the_start, "ready before it reaches"),
    (MeshMutation::EarlierIncarnationRefused, restart_with_an_earlier_clock, "all nodes see all others"),
    (MeshMutation::OnlyLowerNameOpens, wrong_advertised_address, "all nodes see all others"),
];

#[test]
fn each_mutation_of_the_mesh_is_found() {
    assert_eq!(FOUND.iter().map(|(mutation, ..)| *mutation).collect::<Vec<_>>(), MeshMutation::ALL);
    for (mutation, scenario, reason) in FOUND {
        let _active = mutate(*mutation);
        let failure = |seed| std::panic::catch_unwind(|| scenario(seed)).err()?.downcast::<String>().ok();
        assert!((0..SEEDS).filter_map(failure).any(|failure| failure.contains(reason)), "no seed finds {mutation:?}");
    }
}
