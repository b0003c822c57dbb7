//! Two nodes that lose only the link between them exchange their messages through a third one.

use std::{panic::AssertUnwindSafe, time::Duration};

use bytes::Bytes;
use tickwire_faults::{Mutation, mutate};
use tickwire_pubsub::{Lane, Part, Peers as _};

use crate::{MINUTE, for_each_seed, simulation::Simulation};

/// Seeds that are tried for each mutation.
const SEEDS: u64 = 64;

fn cut(sim: &mut Simulation, one: &'static str, other: &'static str) {
    sim.network.partition(one, other);
    run_until_indirectly_linked(sim, one, other);
}

fn run_until_indirectly_linked(sim: &mut Simulation, one: &'static str, other: &'static str) {
    sim.run_until("they are linked indirectly", |sim| {
        sim.is_indirectly_linked(one, other) && sim.is_indirectly_linked(other, one)
    });
}

fn heal(sim: &mut Simulation, one: &'static str, other: &'static str) {
    sim.heal();
    sim.run_until("the direct link is back", |sim| {
        sim.is_directly_linked(one, other) && sim.is_directly_linked(other, one)
    });
}

#[test]
fn third_node_forwards_all_messages_until_the_link_is_back() {
    for_each_seed(|seed| {
        let mut sim = Simulation::with_three_nodes(seed);
        cut(&mut sim, "a", "b");
        sim.run_until_newer_values();
        for (from, to) in [("a", "b"), ("b", "a")] {
            for lane in Lane::ALL {
                let (to, body) = (sim.id(to), Bytes::from(format!("{lane:?}?")));
                let request = body.clone();
                let answer = sim.run_on(from, |node| node.cluster.request(&to, lane, Part::Server, request, MINUTE));
                assert_eq!(answer, Ok(body));
            }
        }
        sim.run_for(Duration::from_secs(10));
        assert!(sim.is_indirectly_linked("a", "b") && sim.is_indirectly_linked("b", "a"));
        for name in ["a", "b", "c"] {
            assert!(sim.sees(name, &["a", "b", "c"]), "{name}: a running node was declared dead");
        }
        heal(&mut sim, "a", "b");
        sim.assert_converges();
    });
}

/// The machines form a chain. Its ends have no common neighbour, and no message takes more than one step over a third node.
#[test]
fn messages_are_forwarded_only_once() {
    for_each_seed(|seed| {
        let mut sim = Simulation::new(seed);
        for name in ["a", "b", "c", "d"] {
            sim.start(name, name, &["a", "b", "c", "d"]);
        }
        sim.run_until_agreed(4);
        sim.network.partition("a", "d");
        sim.network.partition("a", "c");
        cut(&mut sim, "b", "d");
        sim.run_until("a and c are linked indirectly", |sim| sim.is_indirectly_linked("a", "c"));
        sim.run_for(Duration::from_secs(10));
        assert!(!sim.is_linked("a", "d") && !sim.is_linked("d", "a"));
        for name in ["a", "b", "c", "d"] {
            assert!(sim.sees(name, &["a", "b", "c", "d"]), "{name}: a running node was declared dead");
        }
        sim.heal();
        sim.run_until_agreed(4);
        sim.assert_numbers_in_order();
    });
}

/// The connection between two nodes breaks again and again. In between, a node ends the indirect link, as parts do when a lane is full.
fn flapping_link(seed: u64) {
    let mut sim = Simulation::with_three_nodes(seed);
    for _ in 0..6 {
        let (one, other) = sim.random_pair();
        cut(&mut sim, one, other);
        let peer = sim.id(other);
        sim.run_on(one, |node| async move { node.cluster.relink(&peer) });
        sim.run_until("the indirect link has ended", |sim| !sim.is_linked(one, other) && !sim.is_linked(other, one));
        run_until_indirectly_linked(&mut sim, one, other);
        let time = sim.random.u64(1..500);
        sim.run_for(Duration::from_millis(time));
        heal(&mut sim, one, other);
        sim.run_for(Duration::from_millis(200));
    }
    sim.assert_numbers_in_order();
}

#[test]
fn flapping_link_loses_messages_only_with_a_link() {
    for_each_seed(flapping_link);
}

/// Each of these bugs makes the scenario fail with this message.
#[test]
fn mutations_are_found() {
    for (mutation, reason) in [(Mutation::EndedLinkHeard, " after "), (Mutation::IndirectLinkStays, "is linked twice")]
    {
        let _active = mutate(mutation);
        let found = (0..SEEDS).filter_map(|seed| {
            let failure = std::panic::catch_unwind(AssertUnwindSafe(|| flapping_link(seed))).err()?;
            failure.downcast_ref::<String>().cloned()
        });
        let found =
            found.inspect(|failure| println!("{mutation:?}: {failure}")).any(|failure| failure.contains(reason));
        assert!(found, "no seed finds {mutation:?}");
    }
}
