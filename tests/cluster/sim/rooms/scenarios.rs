//! The faults that a seed chooses from, and what rooms promise in spite of them.

use std::{sync::Arc, time::Duration};

use fastrand::Rng;
use futures_util::future::join;
use tickwire_pubsub::{Lane, MemberState};
use tickwire_rooms::RoomBounds;

use super::{
    checks::{JOIN_SPREADS, Promises, check},
    node::{Node, NodeSettings},
    world::{Setup, WHOLE_HISTORY, World},
};
use crate::seeds::tells_story;

pub(super) type Scenario = fn(u64) -> Outcome;

/// The end of a run.
#[derive(Debug)]
pub(super) struct Outcome {
    pub(super) log: String,
    violation: Option<String>,
}

/// The broken promise of a run.
pub(super) fn failure(scenario: Scenario, seed: u64) -> Option<String> {
    let Outcome { log, violation } = scenario(seed);
    if tells_story() {
        println!("{log}");
    }
    violation
}

/// Runs a future in virtual time.
pub(super) fn simulate<T>(run: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap().block_on(run)
}

fn run(seed: u64, setup: Setup, promises: Promises, faults: impl AsyncFnOnce(&Arc<World>)) -> Outcome {
    simulate(async {
        let world = World::start(seed, setup).await;
        world.talk(3, 20).await;
        faults(&world).await;
        for node in world.open_nodes() {
            world.link(&node.id, 0..10).await;
        }
        // In most runs, no later message reveals a loss.
        if world.chance(30) {
            world.talk(2, 20).await;
        }
        let violation = check(&world, promises).await.err();
        let log = std::mem::take(&mut world.ledger.records.lock().log);
        Outcome { log, violation }
    })
}

fn any_setup(seed: u64) -> Setup {
    let mut random = Rng::with_seed(!seed);
    Setup {
        nodes: [2, 3, 3, 3, 4][random.usize(..5)],
        settings: NodeSettings { bounds: RoomBounds::default(), has_relays: false },
        history: if random.u8(..4) == 0 { 3 } else { WHOLE_HISTORY },
        binary_percent: if random.u8(..4) == 0 { 30 } else { 0 },
        has_residents: random.u8(..4) > 0,
        movers: random.usize(..3),
    }
}

/// Some runs have four nodes with relays.
fn with_relays(seed: u64, setup: Setup) -> Setup {
    let relayed = Setup { nodes: 4, settings: NodeSettings { has_relays: true, ..setup.settings }, ..setup };
    if seed % 5 == 4 { relayed } else { setup }
}

/// Nodes are slow and clients move.
pub(super) fn no_faults(seed: u64) -> Outcome {
    let setup = Setup { binary_percent: 0, history: WHOLE_HISTORY, movers: 3, ..any_setup(seed) };
    let promises = Promises {
        has_one_home: true,
        refuses_nothing: true,
        spares_ordered: true,
        spares_unordered: true,
        ..Promises::default()
    };
    run(seed, setup, promises, async |world| {
        let slow = world.any_node();
        world.network.set_slow(&slow.id, world.chance(50));
        let stalls = async {
            for _ in 0..4 {
                world.stall(&world.any_node(), 10..80).await;
                world.sleep(0..15).await;
            }
        };
        join(stalls, world.talk(15, 200)).await;
    })
}

pub(super) fn full_lanes(seed: u64) -> Outcome {
    let setup = with_relays(seed, any_setup(seed));
    // A history that has all messages lets the members catch up.
    let spares_ordered = setup.history == WHOLE_HISTORY && setup.binary_percent == 0;
    run(seed, setup, Promises { has_one_home: true, spares_ordered, ..Promises::default() }, async |world| {
        for _ in 0..2 {
            fill_lanes(world, &world.victim()).await;
        }
    })
}

/// The queues of the rooms have room for one message, and sometimes the table for no room.
pub(super) fn full_queues(seed: u64) -> Outcome {
    let mut setup = any_setup(seed);
    setup.settings.bounds.waiting_bytes_max = 1;
    if seed % 3 == 2 {
        setup.settings.bounds.rooms_max = 0;
    }
    run(seed, setup, Promises { has_one_home: true, ..Promises::default() }, async |world| {
        fill_lanes(world, &world.victim()).await;
        join(world.stall(&world.any_node(), 50..600), world.talk(8, 40)).await;
    })
}

/// Links break, but no node is given up.
pub(super) fn broken_links(seed: u64) -> Outcome {
    run(
        seed,
        with_relays(seed, any_setup(seed)),
        Promises { has_one_home: true, ..Promises::default() },
        async |world| {
            for _ in 0..2 {
                break_link(world, &world.victim()).await;
            }
        },
    )
}

/// A node is too slow to answer those that catch up with it.
pub(super) fn late_answers(seed: u64) -> Outcome {
    run(seed, any_setup(seed), Promises { has_one_home: true, ..Promises::default() }, async |world| {
        let node = world.victim();
        break_link(world, &node).await;
        // The last message must be sent before the stall, which is longer than `JOIN_SPREADS`.
        tokio::task::yield_now().await;
        world.stall(&node, 2_050..2_300).await;
    })
}

/// A client waits for the home's answer. Before its node reads the answer, one message is dropped and the next one arrives.
pub(super) fn join_during_a_gap(seed: u64) -> Outcome {
    let setup = Setup { has_residents: true, ..any_setup(seed) };
    run(seed, setup, Promises { has_one_home: true, ..Promises::default() }, async |world| {
        let home = world.home();
        let follower = world.open_nodes().into_iter().find(|node| node.id != home.id).unwrap();
        world.cut(&home.id, &follower.id);
        world.network.link(&home.id, &follower.id);
        world.sleep(1..2).await;
        world.add_residents(&follower);
        tokio::task::yield_now().await;
        let messages = async {
            // The home answers when it has given up waiting for the follower's copy.
            world.sleep(520..521).await;
            for lanes in [&[Lane::Publish][..], &[]] {
                world.sleep(10..20).await;
                home.links.set_full(lanes);
                world.send_at(&home);
            }
        };
        join(world.stall(&follower, 600..700), messages).await;
    })
}

/// Members on other nodes keep the acknowledged messages, also if the lanes to them were full.
pub(super) fn crash(seed: u64) -> Outcome {
    let setup = with_relays(seed, Setup { has_residents: true, ..any_setup(seed) });
    run(seed, setup, Promises::default(), async |world| {
        let node = world.victim();
        if world.chance(30) {
            node.links.set_full(&[Lane::Publish]);
        }
        crash_node(world, &node).await;
    })
}

pub(super) fn long_freeze(seed: u64) -> Outcome {
    run(seed, any_setup(seed), Promises { follows_time: true, ..Promises::default() }, async |world| {
        freeze_node(world, &world.victim()).await;
    })
}

pub(super) fn partition(seed: u64) -> Outcome {
    run(seed, any_setup(seed), Promises::default(), async |world| cut_off(world, &world.victim()).await)
}

/// Histories move with their homes, also those of empty rooms.
pub(super) fn rolling_restart(seed: u64) -> Outcome {
    run(seed, any_setup(seed), Promises { spares_unordered: true, ..Promises::default() }, async |world| {
        if world.chance(50) {
            tokio::time::sleep(JOIN_SPREADS).await;
        }
        for node in world.open_nodes().iter().take(3) {
            drain_node(world, node).await;
        }
    })
}

/// Slow messages reach a draining home after its successor has taken the history.
pub(super) fn slow_messages_to_a_former_home(seed: u64) -> Outcome {
    let setup = Setup { nodes: 3, has_residents: false, movers: 0, ..any_setup(seed) };
    run(seed, setup, Promises::default(), async |world| {
        let home = world.home();
        let slow = world.open_nodes().into_iter().find(|node| node.id != home.id).unwrap();
        world.network.set_slow(&slow.id, true);
        (0..3).for_each(|_| world.send_at(&slow));
        world.sleep(1..2).await;
        world.network.set_slow(&slow.id, false);
        world.network.set_state(&home.id, MemberState::Draining);
        world.sleep(250..251).await;
        leave(world, &home).await;
    })
}

/// Two faults at a time.
pub(super) fn random_faults(seed: u64) -> Outcome {
    let setup = any_setup(seed);
    let setup = Setup { nodes: setup.nodes.max(3), ..setup };
    run(seed, setup, Promises { may_lose_with_nodes: true, ..Promises::default() }, async |world| {
        let first = world.victim();
        let other = world.others(&first.id).swap_remove(0);
        let second = world.open_nodes().into_iter().find(|node| node.id == other).unwrap();
        let later = async {
            world.sleep(0..[50, 500, 3_000][usize::from(world.chance(60)) + usize::from(world.chance(50))]).await;
            any_fault(world, &second).await;
        };
        join(any_fault(world, &first), later).await;
    })
}

async fn any_fault(world: &Arc<World>, node: &Arc<Node>) {
    match world.number(0..7) {
        0 => fill_lanes(world, node).await,
        1 => break_link(world, node).await,
        2 => crash_node(world, node).await,
        3 => freeze_node(world, node).await,
        4 => cut_off(world, node).await,
        5 => drain_node(world, node).await,
        _ => join(world.stall(node, 100..1_000), world.talk(5, 500)).await.0,
    }
}

async fn fill_lanes(world: &Arc<World>, node: &Node) {
    world.ledger.log(format_args!("the lanes of {} are full", node.id));
    node.links.set_full(&[Lane::Publish]);
    world.talk(5, world.number(10..400)).await;
    world.sleep(0..10).await;
    world.ledger.log(format_args!("the lanes of {} have room", node.id));
    node.links.set_full(&[]);
    world.talk(world.number(0..3), 10).await;
}

async fn break_link(world: &Arc<World>, node: &Node) {
    let other = world.others(&node.id).swap_remove(0);
    world.talk(3, 4).await;
    world.cut(&node.id, &other);
    world.talk(4, world.number(5..300)).await;
    world.link(&node.id, 0..10).await;
}

async fn crash_node(world: &Arc<World>, node: &Arc<Node>) {
    world.talk(3, 8).await;
    world.send_at(node);
    world.sleep(1..5).await;
    world.end(node).await;
    world.talk(world.number(0..4), 100).await;
    if world.chance(60) {
        world.restart(node).await;
    }
}

/// Freezes a node until the others have given it up. It continues with its old view.
async fn freeze_node(world: &Arc<World>, node: &Arc<Node>) {
    world.talk(2, 4).await;
    world.ledger.log(format_args!("{} is frozen", node.id));
    node.links.freeze();
    if world.chance(50) {
        silence(world, node);
    }
    world.talk(3, 100).await;
    world.sleep(2_300..2_500).await;
    for other in world.others(&node.id) {
        world.cut(&node.id, &other);
        world.sleep(0..20).await;
        world.give_up(&other, &node.id);
    }
    world.talk(4, 100).await;
    world.sleep(0..1_500).await;
    world.thaw(node);
    world.send_at(node);
    world.sleep(1..10).await;
    node.reader.resume();
    world.send_at(node);
    join(world.link(&node.id, 1..60), world.talk(world.number(0..4), 60)).await;
}

/// Separates a node from the others until both sides have their own home.
async fn cut_off(world: &Arc<World>, node: &Arc<Node>) {
    silence(world, node);
    world.talk(3, world.number(5..500)).await;
    for other in world.others(&node.id) {
        world.cut(&node.id, &other);
        world.sleep(0..20).await;
        world.give_up(&other, &node.id);
        world.give_up(&node.id, &other);
    }
    world.talk(3, 100).await;
    world.sleep(0..2_000).await;
    world.send_at(node);
    join(world.link(&node.id, 1..100), world.talk(world.number(0..5), 100)).await;
}

/// Loses all messages from and to a node until its links are cut.
fn silence(world: &World, node: &Node) {
    world.ledger.log(format_args!("the links of {} are silent", node.id));
    for other in world.others(&node.id).iter().filter(|other| world.network.is_linked(&node.id, other)) {
        world.network.blackhole(&node.id, other);
        world.network.blackhole(other, &node.id);
    }
}

/// Ends a node in order, and starts it again. The nodes learn of it at different times.
async fn drain_node(world: &Arc<World>, node: &Arc<Node>) {
    let late = world.any_node();
    let announce = async {
        world.ledger.log(format_args!("{} drains", node.id));
        world.network.set_state(&node.id, MemberState::Draining);
        world.send_at(&late);
        world.talk(world.number(0..5), 30).await;
    };
    join(world.stall(&late, 0..40), announce).await;
    leave(world, node).await;
    world.restart(node).await;
    world.talk(world.number(0..3), 20).await;
}

async fn leave(world: &Arc<World>, node: &Node) {
    node.closed.cancel();
    let left = Arc::clone(&node.links).on_node(node.rooms.leave());
    let left = tokio::time::timeout(Duration::from_secs(5), left).await;
    world.ledger.log(format_args!("{} has left: {left:?}", node.id));
    world.end(node).await;
}
