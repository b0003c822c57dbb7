//! Scenarios for the habits of real devices: they sleep, renew their observations, and upload without a Request-Tag.

use std::{collections::BTreeSet, sync::Arc};

use tickwire_coap::packet::{Block, Code, option};

use super::{
    cases::{LOST_AFTER_MS, assert_received, reader_and_writer},
    client::Client,
    cluster::Cluster,
    gateway::ACK_TIMEOUT_MS,
    messages::{Request, number_in, payload_of},
};
use crate::broker::world::NODES;

const INCOMPLETE: Code = Code::new(4, 8);

/// The node has sent its last repeat, and still waits.
const AFTER_LAST_REPEAT_MS: u64 = 25 * ACK_TIMEOUT_MS;

/// A node does not take a session back within this time.
const AFTER_TAKEOVER_MS: u64 = 5_000;

/// Sends a block of a message with an even number, which has two.
async fn send_block(client: &Client, message: u64, number: u32) -> Code {
    let block = Block { number, has_more: number == 0, exponent: Block::EXPONENT_MAX };
    let payload = payload_of(message, if block.has_more { block.size() } else { 16 });
    let request = Request::on_topic(Code::POST, "hall/large").with_number(option::BLOCK1, block.bits());
    client.ask(request.with_payload(payload)).await.unwrap()
}

async fn wake(client: &Arc<Client>, node: usize) {
    client.change_address();
    client.state().is_deaf = false;
    client.at(node).probe().await;
}

pub(super) fn uploads_of_two_programs(seed: u64) -> u64 {
    Cluster::run(seed, async |cluster| {
        let (reader, writer) = reader_and_writer(cluster).await;
        let other = Client::new(&cluster.paths, "writer", 1);
        other.state().login = writer.state().login.clone();
        for (number, code) in [(0, Code::CONTINUE), (1, Code::CHANGED)] {
            let codes = [send_block(&writer, 2, number).await, send_block(&other, 4, number).await];
            assert_eq!(codes, [code; 2], "both uploads continue");
        }
        assert_received(cluster, &reader, &[2, 4]).await;
    })
}

pub(super) fn uploads_of_one_endpoint(seed: u64) -> u64 {
    Cluster::run(seed, async |cluster| {
        let (reader, writer) = reader_and_writer(cluster).await;
        assert_eq!(send_block(&writer, 2, 1).await, INCOMPLETE);
        assert_eq!(send_block(&writer, 2, 0).await, Code::CONTINUE);
        assert_eq!(send_block(&writer, 4, 0).await, Code::TOO_MANY_REQUESTS, "the second upload waits");
        assert_eq!(send_block(&writer, 2, 1).await, Code::CHANGED);
        assert_eq!(send_block(&writer, 4, 0).await, Code::CONTINUE);
        // The client gives that one up. It begins the next one twice, and its address changes.
        cluster.wait(AFTER_LAST_REPEAT_MS).await;
        assert_eq!([send_block(&writer, 6, 0).await, send_block(&writer, 6, 0).await], [Code::CONTINUE; 2]);
        writer.change_address();
        assert_eq!(send_block(&writer, 6, 1).await, Code::CHANGED);
        assert_received(cluster, &reader, &[2, 6]).await;
    })
}

pub(super) fn quiet_observation(seed: u64) -> u64 {
    Cluster::run(seed, async |cluster| {
        let (reader, writer) = reader_and_writer(cluster).await;
        let first = writer.publish("hall/a").await;
        cluster.wait(300_000).await;
        let second = writer.publish("hall/a").await;
        assert_received(cluster, &reader, &[first, second]).await;
    })
}

/// Two holders crash, each after notifications that its record does not count.
pub(super) fn numbers_after_crashes(seed: u64) -> u64 {
    Cluster::run(seed, async |cluster| {
        let (reader, writer) = reader_and_writer(cluster).await;
        let mut numbers = Vec::new();
        for node in 0..NODES {
            reader.at(node).probe().await;
            cluster.wait(2_000).await;
            for _ in 0..5 {
                numbers.push(writer.at(node).publish("hall/a").await);
            }
            assert_received(cluster, &reader, &numbers).await;
            if node + 1 < NODES {
                cluster.world.kill(node).await;
                cluster.start(node).await;
                cluster.wait(6_000).await;
            }
        }
    })
}

/// A reader renews a topic and a filter: as it is, from a new address, and at another node.
pub(super) fn renewals(seed: u64) -> u64 {
    Cluster::run(seed, async |cluster| {
        let (reader, writer) = reader_and_writer(cluster).await;
        reader.observe("door").await;
        let retain = async |topic| {
            let number = cluster.paths.new_message_number();
            let request = Request::on_topic(Code::POST, topic).with(option::URI_QUERY, "retain=1");
            writer.ask(request.with_payload(payload_of(number, 16))).await;
            number
        };
        let renew = async |filter| number_in(&reader.register(filter).await.unwrap().payload);
        let mut numbers = Vec::new();
        for topic in ["door", "hall/a"] {
            numbers.extend([retain(topic).await, writer.publish(topic).await]);
        }
        assert_received(cluster, &reader, &numbers).await;
        for node in [0, 0, 2] {
            reader.at(node);
            assert_eq!([renew("hall/#").await, renew("door").await], [None; 2], "a renewal brings no older value");
            assert_received(cluster, &reader, &numbers).await;
            reader.change_address();
        }
        let newest = retain("door").await;
        assert_eq!(renew("door").await, Some(newest));
    })
}

pub(super) fn renewal_of_one_filter(seed: u64) -> u64 {
    Cluster::run(seed, async |cluster| {
        let (reader, writer) = reader_and_writer(cluster).await;
        reader.observe("door").await;
        let mut numbers = Vec::new();
        for node in [0, 2] {
            reader.change_address();
            reader.at(node).observe("door").await;
            numbers.push(writer.publish("hall/a").await);
            assert_received(cluster, &reader, &numbers).await;
        }
    })
}

/// A device sleeps through some or all repeats of a notification. It wakes at its holder, or at the next node.
fn sleeps(seed: u64, step: usize) -> u64 {
    Cluster::run(seed, async |cluster| {
        let (reader, writer) = reader_and_writer(cluster).await;
        let mut numbers = Vec::new();
        let times = [AFTER_LAST_REPEAT_MS, 0, LOST_AFTER_MS, cluster.run.number(0..LOST_AFTER_MS)];
        for (round, asleep_ms) in (1..).zip(times) {
            reader.state().is_deaf = true;
            numbers.push(writer.publish("hall/a").await);
            cluster.wait(asleep_ms).await;
            wake(&reader, round * step % NODES).await;
            assert_received(cluster, &reader, &numbers).await;
            cluster.wait(AFTER_TAKEOVER_MS).await;
        }
    })
}

pub(super) fn waking_at_the_holder(seed: u64) -> u64 {
    sleeps(seed, 0)
}

pub(super) fn waking_at_other_nodes(seed: u64) -> u64 {
    sleeps(seed, 1)
}

/// A device sends a request, and sleeps again before its message arrives.
pub(super) fn short_waking(seed: u64) -> u64 {
    Cluster::run(seed, async |cluster| {
        let (reader, writer) = reader_and_writer(cluster).await;
        reader.state().is_deaf = true;
        let number = writer.publish("hall/a").await;
        cluster.wait(LOST_AFTER_MS).await;
        reader.probe().await;
        cluster.wait(LOST_AFTER_MS).await;
        wake(&reader, cluster.run.index(NODES)).await;
        assert_received(cluster, &reader, &[number]).await;
    })
}

/// An equal id would be rare, so the check compares the ranges from which ids are taken in turn.
pub(super) fn ids_after_losses(seed: u64) -> u64 {
    Cluster::run(seed, async |cluster| {
        let (reader, writer) = reader_and_writer(cluster).await;
        let mut numbers = Vec::new();
        let mut earlier: Vec<BTreeSet<u16>> = Vec::new();
        for _ in 0..20 {
            reader.state().is_deaf = true;
            numbers.extend([writer.publish("hall/a").await, writer.publish("hall/a").await]);
            cluster.wait(LOST_AFTER_MS).await;
            wake(&reader, cluster.run.index(NODES)).await;
            assert_received(cluster, &reader, &numbers).await;
            let ranges = reader.state().message_ids.drain(..).map(|id| id / 1_024).collect();
            assert!(earlier.iter().rev().take(5).all(|it| it.is_disjoint(&ranges)), "the ids are new");
            earlier.push(ranges);
        }
    })
}
