//! Runs the rule by which a site catches up with disconnects. Its line is cut, and the nodes of the core are replaced and have wrong clocks.

use std::{collections::BTreeSet, time::Duration};

use tickwire_faults::mutate;
use tickwire_pubsub::{DISCONNECTS_KEPT, DisconnectLog, DisconnectMutation};

use crate::seeds::{mutate_named, try_seeds};

const USERS: u8 = 12;

struct Node {
    log: DisconnectLog<u8>,
    uptime: Duration,
    clock_us: i64,
}

impl Node {
    fn new(capacity: usize, clock_us: i64) -> Self {
        Self { log: DisconnectLog::new(capacity), uptime: Duration::ZERO, clock_us }
    }

    /// Returns the users that it disconnects, and for how long the other node knows all disconnects.
    fn catch_up(&mut self, other: &Self) -> (BTreeSet<u8>, Duration) {
        let recent = other.log.recent(DISCONNECTS_KEPT, other.uptime);
        let complete_for = recent.complete_for;
        (self.log.merge(recent, self.uptime).into_iter().map(|past| past.whose).collect(), complete_for)
    }
}

fn cuts(seed: u64) -> Result<(), String> {
    let mut random = fastrand::Rng::with_seed(seed);
    let capacity = random.usize(4..=2 * usize::from(USERS));
    let mut core = [(); 3].map(|()| Node::new(capacity, random.i64(1..60_000_000)));
    let mut site = Node::new(capacity, 0);
    // Since when the line is cut, and the disconnects since then.
    let mut cut: Option<(Duration, BTreeSet<u8>)> = None;
    for _ in 0..300 {
        for node in core.iter_mut().chain([&mut site]) {
            node.uptime += Duration::from_secs(1);
            node.clock_us += 1_000_000;
        }
        let index = random.usize(..core.len());
        match random.u8(..10) {
            0 => {
                let mut new = Node::new(capacity, core[index].clock_us);
                new.catch_up(&core[(index + 1) % core.len()]);
                core[index] = new;
            }
            1 | 2 => match cut.take() {
                None => cut = Some((site.uptime, BTreeSet::new())),
                Some((since, missed)) => {
                    let (applied, complete_for) = site.catch_up(&core[index]);
                    let is_reported = complete_for < site.uptime.saturating_sub(since);
                    if !applied.is_subset(&missed) {
                        return Err(format!("a disconnect is applied twice: {applied:?} after {missed:?}"));
                    }
                    if applied != missed && (!is_reported || capacity >= usize::from(USERS)) {
                        return Err(format!("a disconnect is lost: {applied:?} after {missed:?}"));
                    }
                }
            },
            _ => {
                let user = random.u8(..USERS);
                let version = core[index].log.next_version(core[index].clock_us);
                let mut reached = core.iter_mut().chain(cut.is_none().then_some(&mut site));
                if !reached.all(|node| node.log.add(user, version, node.uptime)) {
                    return Err("a disconnect is lost: it counts as a repeat".to_owned());
                }
                cut.iter_mut().for_each(|(_, missed)| _ = missed.insert(user));
            }
        }
    }
    Ok(())
}

#[test]
fn any_seed_applies_each_missed_disconnect_once_at_an_edge_node() {
    let _active = mutate_named(DisconnectMutation::ALL);
    try_seeds(|seed| cuts(seed).err());
}

#[test]
fn simulator_finds_each_mutation_of_disconnects() {
    let found = [
        (DisconnectMutation::DisconnectRepeated, "applied twice"),
        (DisconnectMutation::SecondDisconnectMissed, "is lost"),
        (DisconnectMutation::DisconnectByClock, "is lost"),
    ];
    assert_eq!(found.map(|(mutation, _)| mutation), DisconnectMutation::ALL);
    for (mutation, reason) in found {
        let _active = mutate(mutation);
        let is_found = (0..100).filter_map(|seed| cuts(seed).err()).any(|failure| failure.contains(reason));
        assert!(is_found, "no seed finds {mutation:?}");
    }
}
