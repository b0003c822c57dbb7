//! Owners are lost while other nodes have shown newer values than the replicas. No client may go back to an older value.

use tickwire_market::TakeoverMutation;

use crate::{
    any_seed::try_all,
    mutations::{Found, check_found},
    publisher::quote,
    watcher::WITNESS,
    world::World,
};

const FOUND: &[Found<TakeoverMutation>] = &[
    (TakeoverMutation::ReplicaShownAtOnce, crash, 0, "goes back"),
    (TakeoverMutation::ShownValueUnreported, late_updates, 0, "goes back"),
    (TakeoverMutation::FormerOwnerFollowed, late_updates, 0, "goes back"),
    (TakeoverMutation::RepeatedQuoteShown, repeated_quotes, 0, "goes back"),
    (TakeoverMutation::WithheldSymbolHandedOver, quick_restart, 47, "no snapshot before"),
    (TakeoverMutation::OlderSnapshotAccepted, unreachable_witness, 29, "goes back"),
];

/// The parts that four nodes play.
struct Roles {
    /// It gets all quotes, and is lost.
    victim: &'static str,
    /// Its client stays with it.
    witness: &'static str,
    /// They have no clients at first, so they only have replicas.
    others: [&'static str; 2],
}

/// Starts the nodes, the publishers and the witness.
async fn start(world: &mut World) -> Roles {
    world.expect_rising_values();
    let mut names = ["a", "b", "c", "d"];
    names.iter().for_each(|name| world.start(name));
    world.wait_until_ready().await;
    world.random.shuffle(&mut names);
    let [victim, witness, others @ ..] = names;
    world.advance(300..400).await;
    world.publish_at(victim);
    world.start_publishers(&[]);
    world.advance(300..400).await;
    world.start_client(WITNESS, &[witness]);
    world.advance(400..600).await;
    Roles { victim, witness, others }
}

/// In half of the runs, no quote follows the fault.
fn maybe_stop_publishing(world: &mut World) {
    if world.random.bool() {
        world.stop_publishing();
    }
}

/// Lets some nodes take a running one for gone, before the remaining nodes do.
pub(crate) fn give_up(world: &mut World, victim: &str, others: [&str; 2]) {
    let lost = world.node(victim).unwrap();
    let mut goodbyes = Vec::new();
    lost.observe(|observer, _| goodbyes = observer.goodbye());
    for other in others {
        let node = world.node(other).unwrap();
        let (_, goodbye) = goodbyes.first().unwrap();
        node.observe(|observer, now| observer.receive(now, &lost.id, goodbye));
        world.cut(victim, other);
    }
}

/// All nodes and clients agree on values that are at least those of the witness. Quotes that no living node has shown may be lost.
async fn finish(world: &mut World) {
    world.settle().await;
    for (symbol, acknowledged) in world.shared.acknowledged.lock().unwrap().iter_mut() {
        *acknowledged = world.shown(WITNESS, symbol);
    }
    world.check();
}

/// An owner crashes or loses its power. Its client moves to any node.
pub(crate) fn crash(seed: u64) -> u64 {
    World::run(seed, async |world| {
        let Roles { victim, others, .. } = start(world).await;
        world.start_client(1, &[victim, others[0]]);
        world.advance(300..400).await;
        maybe_stop_publishing(world);
        world.crash(victim);
        finish(world).await;
    })
}

/// An owner starts again at once, and gets its symbols back.
pub(crate) fn quick_restart(seed: u64) -> u64 {
    World::run(seed, async |world| {
        let Roles { victim, .. } = start(world).await;
        world.stop_publishing();
        world.crash(victim);
        world.start(victim);
        finish(world).await;
    })
}

/// The next owners notice the end of an owner while its last updates still reach the witness.
fn late_updates(seed: u64) -> u64 {
    World::run(seed, async |world| {
        let Roles { victim, others, .. } = start(world).await;
        give_up(world, victim, others);
        world.advance(50..200).await;
        maybe_stop_publishing(world);
        world.crash(victim);
        finish(world).await;
    })
}

/// A publisher repeats quotes for which the lost owner has sent no answer.
fn repeated_quotes(seed: u64) -> u64 {
    World::run(seed, async |world| {
        let Roles { victim, others, .. } = start(world).await;
        world.stop_publishing();
        let repeat = |symbol| quote(symbol, world.shown(WITNESS, symbol).max(2) - 1);
        let symbols = World::symbols();
        let repeated: Vec<_> = symbols.iter().map(repeat).collect();
        give_up(world, victim, others);
        world.crash(victim);
        for other in others {
            drop(world.node(other).unwrap().market.offer(repeated.clone().into()));
        }
        finish(world).await;
    })
}

/// The next owner has no link to the witness, and gives up waiting for it.
pub(crate) fn unreachable_witness(seed: u64) -> u64 {
    World::run(seed, async |world| {
        let Roles { victim, witness, others } = start(world).await;
        world.stop_publishing();
        world.cut(witness, others[0]);
        world.crash(victim);
        world.advance(5_000..6_000).await;
        // The requests of these joins leave before the claims of the next owner have arrived.
        world.link(witness, others[0]);
        world.start_client(1, &[witness]);
        finish(world).await;
    })
}

/// An owner hears nothing for eight seconds, like a frozen one. It returns with values and epochs that the others do not know.
fn absence(seed: u64) -> u64 {
    World::run(seed, async |world| {
        let Roles { victim, witness, .. } = start(world).await;
        world.publish_at(witness);
        world.advance(200..300).await;
        maybe_stop_publishing(world);
        world.partition(&[victim]);
        world.advance(7_000..8_000).await;
        finish(world).await;
    })
}

#[test]
fn any_seed_crash_shows_no_older_value() {
    try_all(crash);
}

#[test]
fn any_seed_quick_restart_shows_no_older_value() {
    try_all(quick_restart);
}

#[test]
fn any_seed_late_updates_are_not_followed_by_an_older_value() {
    try_all(late_updates);
}

#[test]
fn any_seed_repeated_quotes_show_no_older_value() {
    try_all(repeated_quotes);
}

#[test]
fn any_seed_node_that_missed_a_takeover_shows_no_older_value() {
    try_all(unreachable_witness);
}

#[test]
fn any_seed_returning_owner_shows_no_older_value() {
    try_all(absence);
}

#[test]
fn simulator_finds_each_mutation_of_these_rules() {
    check_found(FOUND, TakeoverMutation::ALL);
}
