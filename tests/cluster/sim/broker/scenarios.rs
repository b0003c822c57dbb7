//! Runs in which the seed decides the store, the faults, and what the clients do.

use std::sync::Arc;

use tickwire_broker::{Qos, StoreKind};

use super::{
    checks::Weather,
    client::{Leaving, Profile},
    node::{LIMITS, Setup},
    world::{Habit, NODES, World},
};

/// Each third seed has no store, a folder for each node, or a database for all.
pub(crate) fn setup(seed: u64) -> Setup {
    let store = [None, Some(StoreKind::Own), Some(StoreKind::Shared)][usize::try_from(seed % 3).unwrap()];
    Setup { store, limits: LIMITS, skew_ms: 0 }
}

/// Clocks may differ while nodes are linked. Otherwise they decide which connection is the newest.
pub(super) fn setup_with_skew(seed: u64) -> Setup {
    Setup { skew_ms: if seed.is_multiple_of(2) { 0 } else { 200 }, ..setup(seed) }
}

/// Connects subscribers, publishers, members of a shared subscription, and devices with wills.
async fn populate(world: &mut World, weather: Weather) {
    let publishes = |topic, qos, retain| Habit::Publishes { topic, qos, retain };
    let is_clean = world.run.chance(50);
    let will_delay = Some(u32::from(world.run.chance(30)));
    let device = Profile { is_clean, expiry: if is_clean { 0 } else { 60 }, will_delay, ..Profile::named("device") };
    let clients = [
        (Profile::named("watcher").subscribing("status/#", Qos::AtLeastOnce), vec![]),
        (Profile::named("exact").subscribing("bus/#", Qos::ExactlyOnce), vec![Habit::Moves, Habit::Moves]),
        (Profile::named("plain").subscribing("bus/a", Qos::AtLeastOnce), vec![Habit::Moves]),
        (Profile::named("worker1").subscribing("$share/g/jobs/a", Qos::AtLeastOnce), vec![Habit::Moves]),
        (Profile::named("worker2").subscribing("$share/g/jobs/a", Qos::AtLeastOnce), vec![Habit::Moves]),
        (device, vec![Habit::Moves]),
        (
            Profile::named("meter"),
            vec![
                publishes("bus/a", Qos::ExactlyOnce, false),
                publishes("bus/b", Qos::ExactlyOnce, false),
                publishes("kept/a", Qos::AtLeastOnce, true),
                Habit::Moves,
            ],
        ),
        (
            Profile::named("backend"),
            vec![
                publishes("bus/a", Qos::AtLeastOnce, false),
                publishes("bus/b", Qos::ExactlyOnce, false),
                publishes("jobs/a", Qos::AtLeastOnce, false),
                publishes("kept/a", Qos::AtLeastOnce, true),
            ],
        ),
    ];
    for (profile, habits) in clients {
        let may_move = weather > Weather::Still || profile.will_delay.is_some();
        let client = world.connect(profile, world.balancer.choose()).await;
        let habits = habits.into_iter().filter(|habit| may_move || !matches!(habit, Habit::Moves));
        world.habits.extend(habits.map(|habit| (Arc::clone(&client), habit)));
    }
}

async fn slowness(world: &World) {
    let node = world.run.index(NODES);
    match world.run.index(4) {
        0 => world.slow_down(node).await,
        1 => world.stall(node, 20..100).await,
        2 => world.stall(node, 100..1_900).await,
        _ => world.pass(20..60).await,
    }
}

/// Nodes are slow, and only a device with a will moves.
pub(super) fn slow_nodes(seed: u64) -> u64 {
    World::run(seed, setup_with_skew(seed), async |world| {
        populate(world, Weather::Still).await;
        for _ in 0..3 {
            slowness(world).await;
        }
        world.conclude(Weather::Still).await;
    })
}

/// Clients move between slow nodes, which are restarted one after the other in each second run.
pub(super) fn moves_and_restarts(seed: u64) -> u64 {
    World::run(seed, setup_with_skew(seed), async |world| {
        populate(world, Weather::Linked).await;
        let has_restarts = world.run.chance(50);
        for node in 0..NODES {
            slowness(world).await;
            if has_restarts {
                world.restart(node).await;
            } else {
                slowness(world).await;
            }
        }
        world.conclude(Weather::Linked).await;
    })
}

/// Clients move while nodes crash, freeze, are cut off and restart.
pub(super) fn faults(seed: u64) -> u64 {
    World::run(seed, setup(seed), async |world| {
        populate(world, Weather::Broken).await;
        for _ in 0..2 {
            slowness(world).await;
            let node = world.run.index(NODES);
            match world.run.index(7) {
                0 | 1 => world.freeze(node).await,
                2 | 3 => world.split(node).await,
                4 | 5 => crash(world, node).await,
                _ => world.restart(node).await,
            }
            // A node that fails while it keeps messages for another one loses them.
            world.pass(1_500..2_500).await;
        }
        world.conclude(Weather::Broken).await;
    })
}

/// Without a store, sessions and their messages are lost with their node. Clients then rely only on new subscriptions.
async fn crash(world: &mut World, node: usize) {
    world.crash(node).await;
    for client in world.clients.iter().filter(|_| world.setup.store.is_none()) {
        client.state().subscribed_step = None;
        client.move_to(world.balancer.choose(), Leaving::Closing);
    }
}
