//! Direct scenarios for things that have waited: publishers for slow clients, commands on their way, old folders, and the messages of sites.

use std::time::Duration;

use bytes::Bytes;
use tickwire_broker::{CommandOutcome, Limits, Message, Qos, StoreKind};

use super::{
    client::{Leaving, Profile},
    node::{LIMITS, Setup},
    scenarios::setup,
    try_all,
    world::{NODES, World},
};

fn retained(topic: &str, payload: &'static str) -> Message {
    Message::new(topic.into(), payload.into(), Bytes::new(), Qos::AtLeastOnce, true)
}

/// Each burst is twice as large as the queue of the reader.
pub(super) fn slow_reader(seed: u64) -> u64 {
    let limits = Limits { session_bytes: 4_000, ..LIMITS };
    World::run(seed, Setup { limits, ..setup(seed) }, async |world| {
        let reader = Profile { window: 1, ..Profile::named("reader") }.subscribing("bus/#", Qos::AtLeastOnce);
        let reader = world.connect(reader, 0).await;
        let writer = world.connect(Profile::named("writer"), world.run.index(2)).await;
        let bursts = async || {
            let mut sent = Vec::new();
            for _ in 0..10 {
                sent.extend((0..40).map(|_| writer.publish("bus/a", Qos::AtLeastOnce, false)));
                world.until_idle(&writer).await;
            }
            sent
        };
        let sent = bursts().await;
        world.run.pause(1_000..1_001).await;
        assert!(reader.state().payloads() == sent, "a slow reader has lost messages");
        reader.state().is_stalled = true;
        let began = world.run.now_ms();
        bursts().await;
        assert!(world.run.now_ms() - began < 6_000, "a dead reader stops its publisher");
        assert!(world.usages()[0].queued_bytes <= 4_000);
    })
}

/// One command goes into a dead connection, and one to a node that stalls.
pub(super) fn late_commands(seed: u64) -> u64 {
    World::run(seed, setup(seed), async |world| {
        let valve =
            world.connect(Profile::named("valve").subscribing("device/valve/commands/#", Qos::AtLeastOnce), 0).await;
        let broker = &world.node(2).broker;
        let send =
            |payload: &'static str| broker.send_command("valve", payload.into(), false, Duration::from_millis(500));
        let ((), outcome) = tokio::join!(biased; world.stall(0, 2_000..2_500), send("stalled"));
        assert_eq!(outcome, CommandOutcome::Timeout);
        world.run.pause(100..101).await;
        valve.leave(Leaving::Vanishing);
        assert_eq!(send("unacknowledged").await, CommandOutcome::Timeout);
        valve.move_to(world.run.index(2), Leaving::Closing);
        world.until_idle(&valve).await;
        // The third node must learn of the move.
        world.run.pause(100..101).await;
        assert_eq!(send("in time").await, CommandOutcome::Delivered);
        assert_eq!(valve.state().payloads(), ["in time"], "an expired command has arrived");
    })
}

/// A node returns after two days. The others have restarted in that time.
pub(super) fn old_folder(seed: u64) -> u64 {
    World::run(seed, Setup { store: Some(StoreKind::Own), ..setup(seed) }, async |world| {
        let topics = ["kept/removed", "kept/expired", "kept/same"];
        let broker = &world.node(0).broker;
        for topic in topics {
            broker.publish(retained(topic, "old")).result().await.unwrap();
        }
        world.stop(2).await;
        broker.publish(retained(topics[0], "")).result().await.unwrap();
        broker.publish(retained(topics[1], "new").expiring(Some(broker.after(60)))).result().await.unwrap();
        world.run.skip(Duration::from_hours(48));
        world.pass(6_000..6_001).await;
        world.restart(0).await;
        world.restart(1).await;
        world.start(2).await;
        world.pass(1_000..1_001).await;
        for node in 0..NODES {
            assert_eq!(
                topics.map(|topic| world.retained(node, topic).is_some()),
                [false, false, true],
                "a removed message is back"
            );
        }
    })
}

/// Two sites have sent on one topic, and the older message arrives last.
pub(super) fn retained_at_sites(seed: u64) -> u64 {
    World::run(seed, setup(seed), async |world| {
        let reader = world.connect(Profile::named("reader").subscribing("kept/#", Qos::AtLeastOnce), 2).await;
        for (node, payload, age_s) in [(0, "first", 30), (1, "third", 10), (0, "second", 20)] {
            let broker = &world.node(node).broker;
            let message =
                broker.admit_from_edge(retained("kept/level", payload), world.run.unix_us() - age_s * 1_000_000);
            broker.publish_from_edge(message, None, false).result().await.unwrap();
        }
        world.until("the reader has all", || reader.state().received.len() == 3).await;
        for node in 0..NODES {
            assert_eq!(world.retained(node, "kept/level").as_deref(), Some("third"), "an older message is retained");
        }
    })
}

#[test]
fn any_seed_lets_publishers_wait_for_a_slow_reader_but_not_for_a_dead_one() {
    try_all(slow_reader);
}

#[test]
fn any_seed_delivers_no_expired_command() {
    try_all(late_commands);
}

#[test]
fn any_seed_keeps_removed_messages_away_when_an_old_folder_returns() {
    try_all(old_folder);
}

#[test]
fn any_seed_retains_the_message_that_was_sent_last_at_any_site() {
    try_all(retained_at_sites);
}
