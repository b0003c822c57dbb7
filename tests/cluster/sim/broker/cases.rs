//! Direct scenarios for single rules. The seed decides the store and the delays.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use tickwire_broker::{CommandOutcome, DropReason, Filter, Limits, Message, Qos, Refusal, StoreKind, UserDelivery};

use super::{
    checks::Weather,
    client::{Client, Leaving, Profile},
    links::Activity,
    node::{LIMITS, Setup},
    scenarios::{setup, setup_with_skew},
    world::{NODES, World},
};

fn subscriber(name: &str) -> Profile {
    Profile::named(name).subscribing("bus/#", Qos::ExactlyOnce)
}

fn device(will_delay: u32) -> Profile {
    Profile { will_delay: Some(will_delay), ..Profile::named("device") }
}

fn message(topic: &str, payload: &'static str) -> Message {
    Message::new(topic.into(), payload.into(), Bytes::new(), Qos::AtLeastOnce, false)
}

/// Publishes some messages, and waits until they are finished. Returns their payloads.
async fn publish(world: &World, client: &Client, topic: &str, qos: Qos, count: usize) -> Vec<String> {
    let payloads = (0..count).map(|_| client.publish(topic, qos, false)).collect();
    world.until_idle(client).await;
    payloads
}

/// A slow third node sends its messages to the former holder long after the move. Some of them reach both holders.
pub(super) fn move_behind_a_slow_publisher(seed: u64) -> u64 {
    World::run(seed, setup(seed), async |world| {
        let reader = world.connect(subscriber("reader"), 0).await;
        let writer = world.connect(Profile::named("writer"), 2).await;
        world.network.set_slow(&world.node(2).id, true);
        for step in 0..60 {
            writer.publish("bus/a", Qos::ExactlyOnce, false);
            if step % 20 == 10 {
                reader.move_to(1 - step / 20 % 2, Leaving::Vanishing);
            }
            world.run.pause(0..20).await;
        }
        world.conclude(Weather::Linked).await;
    })
}

/// The former connection gets and acknowledges messages until the moment of its end.
pub(super) fn move_with_a_backlog(seed: u64) -> u64 {
    World::run(seed, setup(seed), async |world| {
        let reader = world.connect(subscriber("reader"), 0).await;
        let writer = world.connect(Profile::named("writer"), 0).await;
        for node in [1, 0, 1, 0] {
            for step in 0..20 {
                writer.publish("bus/a", Qos::ExactlyOnce, false);
                if step == 5 {
                    reader.move_to(node, Leaving::Vanishing);
                }
                world.run.pause(0..2).await;
            }
        }
        world.conclude(Weather::Linked).await;
    })
}

/// A meter always uses the same packet identifier, and ends each exchange at the other node.
pub(super) fn release_at_another_node(seed: u64) -> u64 {
    World::run(seed, setup(seed), async |world| {
        world.connect(subscriber("reader"), 2).await;
        let meter = world.connect(Profile::named("meter"), 0).await;
        for reading in 1..6 {
            meter.publish("bus/a", Qos::ExactlyOnce, false);
            world.until("the reading is received", || meter.state().is_acknowledged()).await;
            meter.move_to(reading % 2, Leaving::Breaking);
            world.until_idle(&meter).await;
        }
        world.conclude(Weather::Linked).await;
    })
}

/// A publisher repeats its message at another node while the first attempt still waits for a slow subscriber.
pub(super) fn repeat_at_another_node(seed: u64) -> u64 {
    World::run(seed, setup(seed), async |world| {
        world.connect(subscriber("reader"), 2).await;
        let meter = world.connect(Profile::named("meter"), 0).await;
        world.node(2).process.set(Activity::Frozen);
        meter.publish("bus/a", Qos::ExactlyOnce, false);
        world.run.pause(10..20).await;
        meter.move_to(1, Leaving::Closing);
        world.run.pause(100..200).await;
        world.node(2).process.set(Activity::Running);
        world.conclude(Weather::Linked).await;
    })
}

/// A device connects again before its old connection has ended, at its own node and at others. One link to the watcher is slower than the others.
pub(super) fn quick_returns_of_a_device(seed: u64) -> u64 {
    World::run(seed, setup(seed), async |world| {
        world.connect(Profile::named("watcher").subscribing("status/#", Qos::AtLeastOnce), 2).await;
        let device = world.connect(device(0), 0).await;
        world.network.set_slow(&world.node(2).id, true);
        for node in [1, 1, 0, 1, 0, 1, 0] {
            device.move_to(node, Leaving::Vanishing);
            world.until_idle(&device).await;
        }
        assert_eq!(world.run.ledger().wills.len(), 7);
        world.conclude(Weather::Linked).await;
    })
}

/// An impatient device tries one node after the other, while one of them is slow. Its attempts overtake each other.
pub(super) fn simultaneous_connections(seed: u64) -> u64 {
    World::run(seed, setup_with_skew(seed), async |world| {
        let is_clean = world.run.chance(70);
        let expiry = if is_clean { 0 } else { 60 };
        let device = world.connect(Profile { is_clean, expiry, ..device(0) }, 0).await;
        world.network.set_slow(&world.node(world.run.index(NODES)).id, true);
        for _ in 0..3 {
            for _ in 0..4 {
                device.move_to(world.balancer.choose(), Leaving::Vanishing);
                world.run.pause(0..100).await;
            }
            world.until_idle(&device).await;
        }
        world.conclude(Weather::Linked).await;
    })
}

/// A return within the delay cancels a will. A clean start ends the session, so its will comes before the answer, at any node.
pub(super) fn delayed_wills(seed: u64) -> u64 {
    World::run(seed, setup(seed), async |world| {
        let device = world.connect(device(5), 0).await;
        for (node, is_clean, wills) in [(0, false, 0), (1, false, 0), (1, true, 1), (2, true, 2)] {
            device.leave(Leaving::Closing);
            world.run.pause(100..1_000).await;
            device.state().profile.is_clean = is_clean;
            device.move_to(node, Leaving::Closing);
            world.until_idle(&device).await;
            assert_eq!(world.run.ledger().wills.len(), wills);
        }
        device.leave(Leaving::Closing);
        world.restart(2).await;
        world.run.pause(4_000..4_001).await;
        assert_eq!(world.run.ledger().wills.len(), 2, "the delay moves with the session");
        world.run.pause(1_500..1_501).await;
        assert_eq!(world.run.ledger().wills.len(), 3);
        world.conclude(Weather::Linked).await;
    })
}

/// A device leaves a node that is cut off. That node notices the end of the connection later than the device says `online` elsewhere.
pub(super) fn will_behind_a_partition(seed: u64) -> u64 {
    World::run(seed, setup(seed), async |world| {
        let device = world.connect(device(0), 0).await;
        let [cut_off, second, third] = [0, 1, 2].map(|node| world.node(node).id.clone());
        [&second, &third].into_iter().for_each(|other| world.network.cut(&cut_off, other));
        device.move_to(1, Leaving::Vanishing);
        world.run.pause(4_000..5_000).await;
        [&second, &third].into_iter().for_each(|other| world.network.link(&cut_off, other));
        world.conclude(Weather::Broken).await;
    })
}

/// The delay of a will ends while its node is frozen. The device has said `online` elsewhere by the time that the node runs again.
pub(super) fn delayed_will_in_a_frozen_node(seed: u64) -> u64 {
    World::run(seed, setup(seed), async |world| {
        let device = world.connect(device(1), 0).await;
        device.leave(Leaving::Closing);
        world.run.pause(10..20).await;
        let change_nodes = async {
            world.run.pause(100..3_200).await;
            device.move_to(1, Leaving::Closing);
        };
        tokio::join!(biased; world.freeze(0), change_nodes);
        world.conclude(Weather::Broken).await;
    })
}

/// A frozen node reads a message long after its client has repeated it at another node, and retained a newer one.
pub(super) fn retained_message_in_a_frozen_node(seed: u64) -> u64 {
    World::run(seed, setup(seed), async |world| {
        let meter = world.connect(Profile::named("meter"), 0).await;
        let change_nodes = async {
            world.run.pause(10..20).await;
            meter.publish("kept/level", Qos::AtLeastOnce, true);
            world.run.pause(3_100..3_200).await;
            meter.move_to(1, Leaving::Closing);
            let newest = meter.publish("kept/level", Qos::AtLeastOnce, true);
            world.until_idle(&meter).await;
            newest
        };
        let ((), newest) = tokio::join!(biased; world.freeze(0), change_nodes);
        world.conclude(Weather::Broken).await;
        assert_eq!(world.retained(1, "kept/level"), Some(newest), "the older message has returned");
    })
}

/// A device restarts with a new client identifier each time. Its old connections are dead, but no node knows that.
pub(super) fn command_after_restarts(seed: u64) -> u64 {
    World::run(seed, setup(seed), async |world| {
        for (run, node) in [0, 0, 1, 2].into_iter().enumerate() {
            world.clients.iter().for_each(|dead| dead.state().is_stalled = true);
            let profile = Profile { owner: "meter".to_owned(), ..Profile::named(&format!("run{run}")) };
            let device = world.connect(profile.subscribing("device/meter/commands/#", Qos::AtLeastOnce), node).await;
            for asked in 0..NODES {
                let broker = &world.node(asked).broker;
                let outcome = broker.send_command("meter", "open".into(), false, Duration::from_secs(1)).await;
                assert_eq!(outcome, CommandOutcome::Delivered, "run {run}, sent at node {asked}");
            }
            assert_eq!(device.state().received.len(), NODES);
        }
    })
}

/// A session without an expiry ends when another connection takes it over, even if that one wants to continue it.
pub(super) fn takeover_of_a_clean_session(seed: u64) -> u64 {
    World::run(seed, setup(seed), async |world| {
        let client = world.connect(Profile { expiry: 0, ..subscriber("reader") }, 0).await;
        for (node, sessions) in [(0, 2), (1, 3)] {
            client.move_to(node, Leaving::Vanishing);
            world.until_idle(&client).await;
            assert_eq!(client.state().new_sessions, sessions);
        }
    })
}

/// A client returns at another node with a smaller limit of unacknowledged messages.
pub(super) fn repeats_within_the_window(seed: u64) -> u64 {
    World::run(seed, setup(seed), async |world| {
        let reader = world.connect(subscriber("reader"), 0).await;
        let writer = world.connect(Profile::named("writer"), 0).await;
        reader.state().is_stalled = true;
        publish(world, &writer, "bus/a", Qos::AtLeastOnce, 10).await;
        reader.state().profile.window = 3;
        reader.move_to(1, Leaving::Closing);
        world.run.pause(500..501).await;
        assert_eq!(reader.state().received.iter().filter(|(_, attempt)| *attempt == 2).count(), 3);
    })
}

/// Bytes limit the queue of a connected client, and the count that of an offline one. A full subscriber loses only its own copies.
pub(super) fn burst_to_full_subscribers(seed: u64) -> u64 {
    let limits = Limits { session_messages: 10, session_bytes: 20_000, ..LIMITS };
    World::run(seed, Setup { limits, ..setup(seed) }, async |world| {
        let slow = world.connect(Profile { window: 1, ..subscriber("slow") }, 0).await;
        let offline = world.connect(subscriber("offline"), 0).await;
        let writer = world.connect(Profile::named("writer"), 1).await;
        offline.leave(Leaving::Closing);
        world.run.pause(10..11).await;
        let burst = publish(world, &writer, "bus/a", Qos::AtLeastOnce, 60).await;
        offline.move_to(2, Leaving::Closing);
        world.run.pause(1_000..1_001).await;
        assert_eq!(slow.state().payloads(), burst);
        assert_eq!(offline.state().payloads(), burst[50..]);
        assert_eq!(world.run.ledger().dropped, [(DropReason::QueueFull, 1); 50]);
        slow.state().is_stalled = true;
        for _ in 0..4 {
            publish(world, &writer, "bus/a", Qos::AtLeastOnce, 50).await;
        }
        assert!((19_000..=20_000).contains(&world.usages()[0].queued_bytes), "{:?}", world.usages());
        world.until("the other subscriber has all", || offline.state().received.len() == 210).await;
    })
}

/// A node whose queues are full refuses messages, also those of other nodes.
pub(super) fn full_node(seed: u64) -> u64 {
    let limits = Limits { queued_messages: 2, ..LIMITS };
    World::run(seed, Setup { limits, ..setup(seed) }, async |world| {
        world.connect(subscriber("offline"), 0).await.leave(Leaving::Closing);
        world.run.pause(10..11).await;
        for (node, result) in [(0, Ok(1)), (1, Ok(1)), (0, Err(Refusal::NodeFull)), (1, Err(Refusal::NodeFull))] {
            assert_eq!(world.node(node).broker.publish(message("bus/a", "x")).result().await, result);
        }
    })
}

/// The session of a member ends with messages that it has not acknowledged.
pub(super) fn member_ends(seed: u64) -> u64 {
    World::run(seed, setup(seed), async |world| {
        let member = |name| Profile::named(name).subscribing("$share/g/jobs/a", Qos::AtLeastOnce);
        let quitter = world.connect(Profile { expiry: 0, window: 2, ..member("quitter") }, 0).await;
        quitter.state().is_stalled = true;
        let backend = world.connect(Profile::named("backend"), 1).await;
        let jobs = publish(world, &backend, "jobs/a", Qos::AtLeastOnce, 5).await;
        let worker = world.connect(member("worker"), 2).await;
        quitter.leave(Leaving::Closing);
        world.until("the other member has the jobs", || worker.state().payloads() == jobs).await;
    })
}

/// Messages for an absent user are kept within their limit, move when their node stops, and are taken once at any node.
pub(super) fn absent_user(seed: u64) -> u64 {
    World::run(seed, setup(seed), async |world| {
        for (node, text) in ["a", "b", "c"].into_iter().enumerate() {
            assert_eq!(world.node(node).broker.send_to_user(message("user/ann", text)).await, Ok(UserDelivery::Kept));
        }
        assert_eq!(world.node(1).broker.send_to_user(message("user/ann", "d")).await, Err(Refusal::NoRoom));
        world.restart(0).await;
        let ann = world.connect(Profile::named("ann").subscribing("user/ann", Qos::AtLeastOnce), 0).await;
        world.until("the user has the messages", || ann.state().payloads() == ["a", "b", "c"]).await;
        assert!(world.node(2).broker.take_kept_messages(&Filter::new("user/ann").unwrap()).await.is_empty());
        world.conclude(Weather::Linked).await;
    })
}

/// A client gets none of its own messages through the node that it has left.
pub(super) fn no_echo_after_a_move(seed: u64) -> u64 {
    World::run(seed, setup(seed), async |world| {
        let bridge = world.connect(subscriber("bridge"), 0).await;
        bridge.leave(Leaving::Closing);
        bridge.publish("bus/a", Qos::AtLeastOnce, false);
        bridge.move_to(1, Leaving::Closing);
        world.conclude(Weather::Linked).await;
        assert!(bridge.state().received.is_empty());
    })
}

/// All nodes restart twice, one after the other. After each step, sessions move with messages between all nodes.
pub(super) fn two_rolling_restarts(seed: u64) -> u64 {
    World::run(seed, setup(seed), async |world| {
        let roamer = world.connect(subscriber("roamer"), 0).await;
        world.connect(subscriber("sleeper"), 0).await.leave(Leaving::Closing);
        let writer = world.connect(Profile::named("writer"), 1).await;
        for step in 0..2 * NODES {
            world.stop(step % NODES).await;
            world.start(step % NODES).await;
            for node in 0..NODES {
                world.run.pause(500..1_000).await;
                roamer.leave(Leaving::Closing);
                publish(world, &writer, "bus/a", Qos::AtLeastOnce, 2).await;
                roamer.move_to(node, Leaving::Closing);
                world.until_idle(&roamer).await;
            }
            world.run.pause(500..1_000).await;
        }
        assert_eq!(roamer.state().new_sessions, 1);
        world.conclude(Weather::Broken).await;
    })
}

/// A client leaves a node that drains. That node may give the session to a third one before it is asked for it.
pub(super) fn move_during_a_drain(seed: u64) -> u64 {
    World::run(seed, setup(seed), async |world| {
        let roamer = world.connect(subscriber("roamer"), 0).await;
        roamer.leave(Leaving::Closing);
        world.run.pause(500..1_000).await;
        let broker = Arc::clone(&world.node(0).broker);
        roamer.move_to(1 + world.run.index(2), Leaving::Closing);
        assert_eq!(broker.hand_over_sessions().await, 0);
        world.until_idle(&roamer).await;
        world.restart(0).await;
        let writer = world.connect(Profile::named("writer"), 0).await;
        publish(world, &writer, "bus/a", Qos::AtLeastOnce, 2).await;
        world.conclude(Weather::Broken).await;
    })
}

/// A node stops while it keeps messages for one that has crashed.
pub(super) fn drain_with_missed_messages(seed: u64) -> u64 {
    World::run(seed, setup(seed), async |world| {
        let writer = world.connect(Profile::named("writer"), 0).await;
        world.kill(2).await;
        publish(world, &writer, "bus/a", Qos::AtLeastOnce, 3).await;
        world.stop(0).await;
        assert_eq!(world.run.ledger().dropped, [(DropReason::NodeUnreachable, 3)]);
    })
}

/// A session returns to its node by a detour, while that node is cut off from the publisher. The link heals when the node looks for missed messages.
pub(super) fn return_to_a_lost_node(seed: u64) -> u64 {
    World::run(seed, Setup { store: Some(StoreKind::Shared), ..setup(seed) }, async |world| {
        world.connect(subscriber("reader"), 0).await;
        let roamer = world.connect(Profile::named("roamer"), 0).await;
        let writer = world.connect(Profile::named("writer"), 1).await;
        let [lost, keeper] = [0, 1].map(|node| world.node(node).id.clone());
        world.network.cut(&lost, &keeper);
        publish(world, &writer, "bus/a", Qos::AtLeastOnce, 3).await;
        world.run.pause(1_000..1_001).await;
        for node in [1, 2, 0] {
            roamer.move_to(node, Leaving::Closing);
            world.until_idle(&roamer).await;
        }
        world.network.set_slow(&keeper, true);
        world.run.pause(0..300).await;
        world.network.link(&lost, &keeper);
        world.conclude(Weather::Broken).await;
    })
}

/// The node of a subscriber stalls with a message in its socket, and then the node of the publisher with the answer in its own.
pub(super) fn stalls_of_both_nodes(seed: u64) -> u64 {
    World::run(seed, setup(seed), async |world| {
        world.connect(subscriber("reader"), 1).await;
        let writer = world.connect(Profile::named("writer"), 0).await;
        for _ in 0..2 {
            writer.publish("bus/a", Qos::AtLeastOnce, false);
        }
        world.stall(1, 2_600..2_601).await;
        world.stall(0, 2_600..2_601).await;
        world.conclude(Weather::Still).await;
    })
}

/// A message for an absent user waits for its full time, also behind an older one.
pub(super) fn late_message_for_an_absent_user(seed: u64) -> u64 {
    let limits = Limits { session_expiry_max: 20, ..LIMITS };
    World::run(seed, Setup { limits, ..setup(seed) }, async |world| {
        for (node, text) in ["a", "b"].into_iter().enumerate() {
            assert_eq!(world.node(node).broker.send_to_user(message("user/ann", text)).await, Ok(UserDelivery::Kept));
            world.pass(15_000..15_001).await;
        }

        let kept = world.node(2).broker.take_kept_messages(&Filter::new("user/ann").unwrap()).await;
        assert_eq!(kept.last().map(|message| &*message.payload), Some(&b"b"[..]));
    })
}

/// A user has a full session and one that takes its messages, on the same node or on different ones.
pub(super) fn full_session_of_a_user(seed: u64) -> u64 {
    let limits = Limits { session_messages: 2, ..LIMITS };
    World::run(seed, Setup { limits, ..setup(seed) }, async |world| {
        let of_ann = |name| Profile::named(name).subscribing("user/ann", Qos::AtLeastOnce);
        world.connect(of_ann("tablet"), 0).await.leave(Leaving::Closing);
        let phone = world.connect(of_ann("phone"), world.run.index(2)).await;
        for (node, text) in [(0, "a"), (0, "b"), (0, "c"), (1, "d"), (2, "e")] {
            let sent = world.node(node).broker.send_to_user(message("user/ann", text)).await;
            assert_eq!(sent, Ok(UserDelivery::Delivered));
            world.until("the phone has the message", || phone.state().payloads().contains(&text.to_owned())).await;
        }
        assert_eq!(world.run.ledger().dropped, [(DropReason::QueueFull, 1); 3]);
    })
}
