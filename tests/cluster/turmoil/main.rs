//! Runs the real mesh over a simulated network (turmoil) that delays and loses packets and has partitions. Several nodes run in one thread
//! and in virtual time, each with its links, gossip, discovery and membership task.
//!
//! `tests/cluster/sim` checks the rules of the protocol, and a seed reproduces its runs exactly. These tests run the released code with only the
//! sockets replaced. The code also uses random numbers of its own, so a seed determines the network and the scenario, but not every detail.
//! So the tests check the final state of each scenario.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::print_stdout,
    reason = "a test fails by panicking, and prints its log"
)]

mod encryption;
mod forming;
mod indirect;
mod late;
mod log;
mod network;
mod node;
mod quotes;
mod simulation;

use std::{env, time::Duration};

use bytes::Bytes;
use log::Log;
use simulation::Simulation;
use tickwire_pubsub::{Lane, Part, Peers as _};

/// The number of seeds in a run of the test suite. `make turmoil` tries more.
const SEEDS: u64 = 1;

const MINUTE: Duration = Duration::from_secs(60);

/// Runs a scenario with each seed, and reports the seed of a failure.
fn for_each_seed(scenario: fn(u64)) {
    let number = |name: &str| env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let seeds = match number("TICKWIRE_TURMOIL_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..number("TICKWIRE_TURMOIL_RUNS").unwrap_or(SEEDS),
    };
    for seed in seeds {
        let (log, recording) = Log::begin();
        let outcome = std::panic::catch_unwind(|| scenario(seed));
        drop(recording);
        let has_passed = outcome.is_ok() && !log.text().contains(" ERROR ");
        if !has_passed || env::var_os("TICKWIRE_TURMOIL_SEED").is_some() {
            println!("{}", log.text());
        }
        assert!(has_passed, "failed with seed {seed}; run it again with: make turmoil SEED={seed}");
    }
}

#[test]
fn nodes_link_and_answer_requests() {
    for_each_seed(|seed| {
        let mut sim = Simulation::with_three_nodes(seed);
        for (from, to) in [("a", "b"), ("b", "c"), ("c", "a")] {
            for lane in Lane::ALL {
                let (to, body) = (sim.id(to), Bytes::from(format!("{lane:?}?")));
                let request = body.clone();
                let answer = sim.run_on(from, |node| node.cluster.request(&to, lane, Part::Server, request, MINUTE));
                assert_eq!(answer, Ok(body));
            }
        }
        sim.assert_converges();
    });
}

/// One seed has a node, one has a closed port, and one is the address of no machine.
#[test]
fn one_reachable_seed_is_enough() {
    for_each_seed(|seed| {
        let mut sim = Simulation::new(seed);
        sim.network.host("idle", std::future::pending);
        sim.start("a", "a", &[]);
        sim.start("b", "b", &["idle", "a", "nowhere"]);
        sim.start("c", "c", &["nowhere", "idle", "b"]);
        sim.assert_converges();
    });
}

/// During the partition, each side is a cluster with an owner for every symbol.
#[test]
fn partitioned_cluster_heals() {
    for_each_seed(|seed| {
        let mut sim = Simulation::with_three_nodes(seed);
        sim.network.partition("a", "b");
        sim.network.partition("a", "c");
        sim.run_until("each side sees only itself", |sim| {
            sim.sees("a", &["a"]) && sim.sees("b", &["b", "c"]) && sim.sees("c", &["b", "c"])
        });
        sim.run_until_newer_values();
        sim.heal();
        sim.assert_converges();
    });
}

/// Nodes that receive packets only in one direction cannot be linked directly, but both stay members.
#[test]
fn one_way_partition_ends_the_direct_link_but_no_node() {
    for_each_seed(|seed| {
        let mut sim = Simulation::with_three_nodes(seed);
        let (from, to) = if sim.random.bool() { ("a", "b") } else { ("b", "a") };
        sim.network.partition_oneway(from, to);
        sim.run_until("they are linked indirectly", |sim| {
            sim.is_indirectly_linked("a", "b") && sim.is_indirectly_linked("b", "a")
        });
        sim.run_for(Duration::from_secs(10));
        for name in ["a", "b", "c"] {
            assert!(sim.sees(name, &["a", "b", "c"]), "{name}: a running node was declared dead");
        }
        assert!(sim.is_indirectly_linked("a", "b") && sim.is_indirectly_linked("b", "a"));
        sim.heal();
        sim.assert_converges();
    });
}

/// This happens when a switch or a virtual machine is paused: all delayed packets arrive at once.
#[test]
fn delayed_packets_are_delivered_once() {
    for_each_seed(|seed| {
        let mut sim = Simulation::with_three_nodes(seed);
        for _ in 0..4 {
            let (one, other) = sim.random_pair();
            sim.network.hold(one, other);
            let time = sim.random.u64(200..6_000);
            sim.run_for(Duration::from_millis(time));
            sim.heal();
        }
        sim.assert_converges();
    });
}

#[test]
fn cluster_converges_after_packet_loss_and_delay() {
    for_each_seed(|seed| {
        let mut sim = Simulation::with_three_nodes(seed);
        sim.network.set_max_message_latency(Duration::from_millis(300));
        sim.network.set_fail_rate(0.003);
        sim.run_for(Duration::from_secs(20));
        sim.network.set_fail_rate(0.0);
        sim.network.set_max_message_latency(Duration::from_millis(20));
        sim.assert_converges();
    });
}

#[test]
fn crashed_node_is_detected_and_rejoins_as_a_new_incarnation() {
    for_each_seed(|seed| {
        let mut sim = Simulation::with_three_nodes(seed);
        let former = sim.id("b");
        sim.crash("b");
        sim.run_until("b is declared dead", |sim| sim.sees("a", &["a", "c"]) && sim.sees("c", &["a", "c"]));
        sim.restart("b");
        sim.run_until_agreed(3);
        assert!(sim.id("b") > former);
        // The machine never returns, and its node starts on another one before any node has noticed the crash.
        sim.crash("b");
        sim.start("elsewhere", "b", &["a", "b"]);
        sim.assert_converges();
        assert!(sim.sees("a", &["a", "b", "c"]));
    });
}

#[test]
fn goodbye_removes_a_node_at_once() {
    for_each_seed(|seed| {
        let mut sim = Simulation::with_three_nodes(seed);
        sim.run_on("b", |node| async move { node.leave().await });
        for name in ["a", "c"] {
            assert!(sim.sees(name, &["a", "c"]), "{name} has not handled the goodbye");
        }
        sim.run_for(Duration::from_secs(5));
        sim.restart("b");
        sim.run_until_agreed(3);
        sim.assert_converges();
    });
}

/// The faults follow each other at random, and begin while the nodes start.
#[test]
fn cluster_converges_after_random_faults() {
    for_each_seed(|seed| {
        let mut sim = Simulation::starting(seed);
        for _ in 0..12 {
            let time = sim.random.u64(1..5_000);
            sim.run_for(Duration::from_millis(time));
            let (one, other) = sim.random_pair();
            match sim.random.u8(..7) {
                0 => sim.network.partition(one, other),
                1 => sim.network.partition_oneway(one, other),
                2 => sim.network.hold(one, other),
                3 if sim.is_up(one) => sim.crash(one),
                4 if sim.is_up(one) => sim.run_on(one, |node| async move { node.leave().await }),
                3 | 4 => sim.restart(one),
                _ => sim.heal(),
            }
        }
        sim.heal();
        for name in ["a", "b", "c"] {
            if !sim.is_up(name) {
                sim.restart(name);
            }
        }
        sim.assert_converges();
    });
}
