//! The path between two nodes becomes slower and slower, but is never silent.

use std::time::Duration;

use tickwire_cluster::LinkMutation;
use tickwire_faults::mutate;
use tickwire_market::{Quote, QuoteFields, Symbol};

use crate::{for_each_seed, simulation::Simulation};

/// Adds 100 ms of latency between `a` and `b` in each step.
fn slow_down(sim: &mut Simulation, steps: std::ops::RangeInclusive<u32>) {
    for step in steps {
        sim.network.set_link_latency("a", "b", Duration::from_millis(100) * step);
        sim.run_for(Duration::from_millis(200));
    }
}

/// The age that a quote has when it has just come from `a` to its owner `b`.
fn age_after_forwarding(sim: &mut Simulation) -> Duration {
    let owner = sim.id("b");
    let symbol = sim.run_on("a", |node| async move {
        let mut symbols = (0..1_000).map(|number| Symbol::new(&format!("LATE{number}")).unwrap());
        let symbol = symbols.find(|symbol| node.market.owner_elsewhere(symbol).as_ref() == Some(&owner)).unwrap();
        let quote = Quote::new(QuoteFields { bid: "1".parse().ok(), ..QuoteFields::new(symbol.clone()) }).unwrap();
        drop(node.market.offer(vec![quote].into()));
        symbol
    });
    sim.run_on("b", |node| async move {
        loop {
            match node.market.latest(&symbol).wait().await {
                Ok(latest) => return latest.age,
                Err(_) => tokio::time::sleep(Duration::from_millis(10)).await,
            }
        }
    })
}

fn growing_latency(seed: u64) {
    let mut sim = Simulation::with_three_nodes(seed);
    sim.run_until("a and b are linked directly", |sim| sim.is_directly_linked("a", "b"));
    sim.run_for(Duration::from_secs(1));
    slow_down(&mut sim, 1..=15);
    assert!(age_after_forwarding(&mut sim) > Duration::from_secs(1), "the age lacks the delay");
    assert!(sim.is_directly_linked("a", "b"));
    slow_down(&mut sim, 16..=30);
    sim.run_for(Duration::from_secs(3));
    for _ in 0..100 {
        assert!(!sim.is_directly_linked("a", "b") && !sim.is_directly_linked("b", "a"), "a late link is in use");
        sim.run_for(Duration::from_millis(100));
    }
    assert!(sim.is_indirectly_linked("a", "b"));
    sim.network.set_link_latency("a", "b", Duration::from_millis(5));
    sim.run_until("the direct link is back", |sim| sim.is_directly_linked("a", "b"));
    sim.assert_converges();
}

/// The latency jumps beyond what `stale_after` allows, but not for long enough to count as silence.
fn sudden_latency(seed: u64) {
    let mut sim = Simulation::with_three_nodes(seed);
    sim.run_until("a and b are linked directly", |sim| sim.is_directly_linked("a", "b"));
    sim.run_for(Duration::from_secs(1));
    sim.run_on("b", |node| async move { *node.stale_after.lock().unwrap() = Duration::from_secs(5) });

    slow_down(&mut sim, 1..=15);
    sim.network.set_link_latency("a", "b", Duration::from_millis(3_300));
    sim.run_for(Duration::from_secs(6));
    let longest = sim.run_on("b", |node| async move { *node.longest_delay.lock().unwrap() });
    assert!(longest <= Duration::from_secs(3), "an overdue message was delivered");

    sim.network.set_link_latency("a", "b", Duration::from_millis(5));
    sim.run_until("the direct link is back", |sim| sim.is_directly_linked("a", "b"));
    sim.assert_converges();
}

#[test]
fn link_ends_before_it_delivers_an_overdue_price() {
    for_each_seed(sudden_latency);
}

#[test]
fn late_link_ages_its_quotes_and_then_gives_way_to_a_third_node() {
    for_each_seed(growing_latency);
}

#[test]
fn each_mutation_of_late_links_is_found() {
    let found = [
        (LinkMutation::LateLinkStays, growing_latency as fn(u64), "a late link is in use"),
        (LinkMutation::LinkDelayUntold, growing_latency, "the age lacks the delay"),
        (LinkMutation::OverdueLinkStays, sudden_latency, "an overdue message was delivered"),
    ];
    assert_eq!(found.map(|(mutation, ..)| mutation), LinkMutation::ALL);
    for (mutation, scenario, reason) in found {
        let _active = mutate(mutation);
        let failure = std::panic::catch_unwind(|| scenario(0)).unwrap_err();
        assert_eq!(failure.downcast_ref::<&str>(), Some(&reason));
    }
}
