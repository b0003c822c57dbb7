//! Scenarios: the events in a cluster, chosen by a seed, and the checks afterwards.

use std::time::Duration;

use tickwire_pubsub::{MemberState, Members as _};

use crate::{
    disks::Storage,
    publisher::quote,
    seeds::{catch_panic, tells_story},
    world::World,
};

pub(crate) const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];

/// Runs with a seed and returns the hash of the log. Panics if a check fails.
pub(crate) type Scenario = fn(u64) -> u64;

/// The message of the failed check, if any.
pub(crate) fn failure(scenario: Scenario, seed: u64) -> Option<String> {
    let outcome = catch_panic(|| scenario(seed));
    if tells_story() {
        println!("seed {seed} ends with {outcome:?}");
    }
    outcome.err()
}

/// Nodes join and leave gracefully, one after the other. No update may be lost.
pub(crate) fn rolling_restart(seed: u64) -> u64 {
    World::run(seed, async |world| {
        // Nodes that say goodbye must be noticed quickly.
        world.detection_max = Duration::from_secs(1);
        start_cluster(world).await;
        for _ in 0..12 {
            world.advance(50..4_000).await;
            let name = some_name(world);
            if !world.is_running(name) {
                world.start(name);
            } else if world.ready_count() > 1 {
                world.drain(name).await;
            }
        }
        world.settle().await;
        world.check();
        world.check_nothing_lost();
    })
}

/// Any faults. Afterwards, all nodes agree on the newest value.
pub(crate) fn random_faults(seed: u64) -> u64 {
    World::run(seed, async |world| {
        start_cluster(world).await;
        any_faults(world).await;
        world.settle().await;
        world.check();
    })
}

pub(crate) async fn any_faults(world: &mut World) {
    for _ in 0..12 {
        world.advance(50..4_000).await;
        let name = some_name(world);
        match world.random.u8(..14) {
            _ if !world.is_running(name) => world.start(name),
            0..3 if world.ready_count() > 1 => world.drain(name).await,
            3..5 if world.ready_count() > 1 => world.crash(name),
            5..7 => world.cut_random_link(),
            7..9 => world.split(),
            9..10 => world.blackhole_random_link(),
            10..12 => world.slow_random_node(),
            12 if world.ready_count() > 1 => world.replace(name),
            _ => world.heal_all(),
        }
    }
}

/// The last quotes before the close are published while links are broken. Once the links work again, all clients must show these quotes, although no
/// newer ones follow.
pub(crate) fn faults_before_the_close(seed: u64) -> u64 {
    World::run(seed, async |world| {
        start_cluster(world).await;
        for _ in 0..3 {
            world.advance(50..1_000).await;
            match world.random.u8(..5) {
                0..2 => world.cut_random_link(),
                2 => world.split(),
                3 => world.blackhole_random_link(),
                _ => world.slow_random_node(),
            }
        }
        world.advance(5..500).await;
        world.stop_publishing();
        world.advance(100..4_000).await;
        world.heal_all();
        world.advance(5_000..5_001).await;
        world.check();
        // All nodes but one crash at once. The last one can only use its own replicas.
        let names = NAMES.into_iter().filter(|name| world.is_running(name)).collect::<Vec<_>>();
        let survivor = names[world.random.usize(..names.len())];
        names.into_iter().filter(|name| *name != survivor).for_each(|name| world.crash(name));
        world.advance(8_000..8_001).await;
        world.check_last_node();
    })
}

/// Updates go through relays, and links and relays are lost around the last quotes. All clients must show these quotes, although no newer ones follow.
pub(crate) fn lost_relays(seed: u64) -> u64 {
    World::run(seed, async |world| {
        world.use_relays();
        NAMES.into_iter().for_each(|name| world.start(name));
        world.wait_until_ready().await;
        world.start_publishers(&[]);
        (0..4).for_each(|client| world.start_client(client, &[]));
        world.advance(500..1_000).await;
        world.cut_random_link();
        world.advance(5..300).await;
        if world.random.bool() {
            let name = some_name(world);
            world.isolate(name);
        }
        world.stop_publishing();
        world.advance(5..100).await;
        world.cut_random_link();
        world.settle().await;
        world.check();
    })
}

/// A node joins or leaves while the last quotes are published. All clients must show these quotes, although their owner is new and no newer ones follow.
pub(crate) fn last_handover(seed: u64) -> u64 {
    World::run(seed, async |world| {
        start_cluster(world).await;
        world.advance(500..1_000).await;
        if world.random.u8(..4) == 0 {
            let name = some_name(world);
            world.drain(name).await;
        } else if let Some(name) = NAMES.into_iter().find(|name| !world.is_running(name)) {
            world.start(name);
            while world.node(name).is_none() {
                world.advance(1..2).await;
            }
        }
        world.advance(0..150).await;
        world.stop_publishing();
        world.settle().await;
        world.check();
    })
}

/// A node returns from a split, and hands symbols to a node that receives nothing. It tells the third node about the new owner, and crashes.
pub(crate) fn lost_handover(seed: u64) -> u64 {
    World::run(seed, async |world| {
        start_cluster(world).await;
        let mut names = ["a", "b", "c"];
        world.random.shuffle(&mut names);
        let [returning, next_owner, third] = names;
        world.advance(500..1_000).await;
        world.isolate(returning);
        world.advance(4_000..4_500).await;
        world.blackhole(returning, next_owner);
        world.link(returning, next_owner);
        world.advance(100..200).await;
        world.link(returning, third);
        world.advance(100..200).await;
        world.crash(returning);
        world.settle().await;
        world.check();
    })
}

/// Links break during a handover to a new node. The node that has the symbol must continue alone.
pub(crate) fn interrupted_handover(seed: u64) -> u64 {
    World::run(seed, async |world| {
        start_cluster(world).await;
        for _ in 0..5 {
            world.advance(200..600).await;
            let Some(name) = NAMES.into_iter().find(|name| !world.is_running(name)) else { break };
            world.start(name);
            world.advance(5..150).await;
            world.isolate(name);
            world.advance(50..1_500).await;
            world.heal_all();
            world.advance(200..600).await;
            let name = some_name(world);
            if world.ready_count() > 2 {
                world.drain(name).await;
            }
        }
        world.settle().await;
        world.check();
    })
}

/// An owner says goodbye while a quote is on its way to it, and the claim of the next owner is slow. A later quote must not overtake the refused one.
pub(crate) fn goodbye_with_a_quote_in_flight(seed: u64) -> u64 {
    World::run(4 * seed, async |world| {
        ["a", "b", "c"].into_iter().for_each(|name| world.start(name));
        world.wait_until_ready().await;
        world.advance(1_000..1_001).await;
        let [sender, next, owner] = ["a", "b", "c"].map(|name| world.node(name).unwrap());
        let view = sender.members.view();
        let moves_to_next = |name: &String| {
            view.preferred_owner(name) == Some(&owner.id) && view.replica_nodes(name, &owner.id).eq([&next.id])
        };
        let symbol = (0..).map(|number| format!("S{number}")).find(moves_to_next).unwrap().parse().unwrap();
        let offer = |number| sender.market.offer(vec![quote(&symbol, number)].into()).wait();
        assert_eq!(offer(1).await.accepted, 1);
        world.set_slow(&next.id, true);
        owner.announce(MemberState::Draining);
        owner.market.hand_over().await;
        let first = offer(2);
        owner.update_members(|observer, _| observer.goodbye());
        let second = async {
            while sender.members.view().is_alive(&owner.id) {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            offer(3).await
        };
        let (first, second) = tokio::join!(biased; first, second);
        for rejected in first.rejected.iter().chain(&second.rejected) {
            assert!(rejected.rejection.retryable(), "{rejected:?}");
        }
    })
}

/// Values that are no longer quoted and that no client shows. The replicas of an owner must have them.
pub(crate) fn successive_losses(seed: u64) -> u64 {
    World::run(seed, async |world| {
        ["a", "b", "c"].into_iter().for_each(|name| world.start(name));
        world.wait_until_ready().await;
        world.start_publishers(&[]);
        world.advance(500..1_000).await;
        // The last quotes are published while one link is broken.
        world.cut_random_link();
        world.advance(20..200).await;
        world.stop_publishing();
        world.advance(200..300).await;
        world.heal_all();
        world.advance(400..500).await;
        crash_one_by_one(world).await;
        world.settle().await;
        world.check();
    })
}

/// All nodes stop at once, and others start. Each symbol continues from the newest saved value, wherever that is.
pub(crate) fn cold_start(seed: u64) -> u64 {
    World::run(seed, async |world| {
        let storage = if world.random.bool() { Storage::Folders } else { Storage::Shared };
        world.save_values(storage);
        start_cluster(world).await;
        for _ in 0..3 {
            world.advance(50..2_000).await;
            let name = some_name(world);
            match world.random.u8(..4) {
                _ if !world.is_running(name) => world.start(name),
                0 if world.ready_count() > 1 => world.drain(name).await,
                1 if world.ready_count() > 1 => world.crash(name),
                2 => world.split(),
                _ => world.cut_random_link(),
            }
        }
        world.heal_all();
        world.advance(3_000..4_000).await;
        world.stop_publishing();
        world.advance(300..301).await;
        world.stop_all();
        world.advance(100..9_000).await;
        let mut names = NAMES;
        world.random.shuffle(&mut names);
        // With folders, a value is lost if its node does not return.
        for name in names {
            if storage == Storage::Folders || world.random.bool() || name == names[0] {
                world.start(name);
            }
            world.advance(0..300).await;
        }
        world.settle().await;
        // All values are stale by then.
        world.advance(15_000..15_001).await;
        world.check();
    })
}

/// Any faults, while nodes that start again load old values. These must never replace newer ones.
pub(crate) fn faults_with_saved_values(seed: u64) -> u64 {
    World::run(seed, async |world| {
        let storage = if world.random.bool() { Storage::Folders } else { Storage::Shared };
        world.save_values(storage);
        start_cluster(world).await;
        any_faults(world).await;
        world.settle().await;
        world.check();
    })
}

/// Symbols are removed. Then nodes return that still have the old values on their disks. They do not bring the symbols back.
pub(crate) fn removed_symbols(seed: u64) -> u64 {
    World::run(seed, async |world| {
        world.save_values(Storage::Folders);
        start_cluster(world).await;
        world.advance(50..2_000).await;
        for name in NAMES {
            match world.random.u8(..4) {
                _ if !world.is_running(name) => world.start(name),
                0 if world.ready_count() > 1 => world.drain(name).await,
                1 if world.ready_count() > 1 => world.crash(name),
                _ => {}
            }
            world.advance(50..2_000).await;
        }
        world.stop_publishing();
        // Quotes that were accepted later would count.
        world.advance(4_000..5_000).await;
        world.forget_all();
        for name in NAMES {
            world.advance(0..1_000).await;
            if !world.is_running(name) {
                world.start(name);
            }
        }
        world.settle().await;
        world.advance(6_000..6_001).await;
        world.check_removed();
    })
}

/// Nodes start at the same time. The first quotes of a symbol reach several nodes that each consider themselves its owner. Only one may open it.
pub(crate) fn simultaneous_start(seed: u64) -> u64 {
    World::run(seed, async |world| {
        ["a", "b", "c"].into_iter().for_each(|name| world.start(name));
        world.publish_to_all(Duration::from_millis(300)).await;
        world.settle().await;
        world.check();
        world.shared.ledger.check_opened_once();
    })
}

/// Starts three nodes, publishers and clients.
pub(crate) async fn start_cluster(world: &mut World) {
    ["a", "b", "c"].into_iter().for_each(|name| world.start(name));
    world.wait_until_ready().await;
    world.start_publishers_and_clients();
}

pub(crate) fn some_name(world: &mut World) -> &'static str {
    NAMES[world.random.usize(..NAMES.len())]
}

/// Crashes one node after the other. Each crash is detected before the next one.
async fn crash_one_by_one(world: &mut World) {
    for _ in 0..3 {
        // A new node that has just taken over its share, and has hardly sent any replicas yet.
        if let Some(name) = NAMES.into_iter().find(|name| !world.is_running(name)) {
            world.start(name);
            world.advance(30..900).await;
            world.crash(name);
            world.advance(4_000..4_100).await;
        }
        world.cut_random_link();
        world.advance(50..300).await;
        world.heal_all();
        world.advance(400..500).await;
        let name = some_name(world);
        if world.ready_count() > 1 {
            world.crash(name);
        }
        world.advance(4_000..4_100).await;
        if !world.is_running(name) {
            world.start(name);
        }
        world.advance(1_000..1_500).await;
    }
}
