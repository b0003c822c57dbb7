//! Direct scenarios for single rules. The seed decides the store and the delays.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::join;
use tickwire_broker::CommandOutcome;
use tickwire_coap::{
    Peer, Transport,
    packet::{Block, Code, Packet, option},
};

use super::{
    client::{Client, UNAUTHORIZED},
    cluster::Cluster,
    gateway::SILENT_AFTER_MS,
    messages::{Request, payload_of},
    paths::over_udp,
};
use crate::broker::world::NODES;

const NOT_FOUND: Code = Code::new(4, 4);

const COMMANDS: &str = "device/meter/commands/#";

/// An observer that acknowledges nothing is lost after this time.
pub(super) const LOST_AFTER_MS: u64 = 10_000;

/// A reader of `hall/#` at node 0, and a writer at node 1.
pub(super) async fn reader_and_writer(cluster: &mut Cluster<'_>) -> (Arc<Client>, Arc<Client>) {
    let reader = cluster.client("reader", 0).await;
    reader.observe("hall/#").await;
    (reader, cluster.client("writer", 1).await)
}

pub(super) async fn assert_received(cluster: &Cluster<'_>, client: &Client, numbers: &[u64]) {
    cluster.wait(2_000).await;
    assert_eq!(client.state().numbers(), numbers, "{} has these messages", client.name);
}

async fn command(cluster: &Cluster<'_>, node: usize, wants_reply: bool) -> CommandOutcome {
    let payload = payload_of(cluster.paths.new_message_number(), 16).into();
    cluster.world.node(node).broker.send_command("meter", payload, wants_reply, Duration::from_secs(5)).await
}

/// A request arrives again while it runs, after its answer, from a new address, and minutes later.
pub(super) fn repeated_request(seed: u64) -> u64 {
    Cluster::run(seed, async |cluster| {
        let (reader, writer) = reader_and_writer(cluster).await;
        let request = writer.datagram(Request::on_topic(Code::POST, "hall/a").with_payload(payload_of(1, 16)));
        join(writer.exchange(None, &request), writer.exchange(None, &request)).await;
        for _ in 0..3 {
            assert_eq!(writer.exchange(None, &request).await.unwrap().code, Code::CHANGED);
            writer.change_address();
            cluster.wait(50_000).await;
        }
        assert_received(cluster, &reader, &[1]).await;
    })
}

pub(super) fn lost_observer(seed: u64) -> u64 {
    Cluster::run(seed, async |cluster| {
        let (reader, writer) = reader_and_writer(cluster).await;
        reader.state().is_deaf = true;
        let first = writer.publish("hall/a").await;
        let second = writer.publish("hall/large").await;
        cluster.wait(LOST_AFTER_MS).await;
        assert!(cluster.holders(&reader).is_empty(), "a lost observer leaves the list");
        let third = writer.publish("hall/b").await;
        reader.state().is_deaf = false;
        reader.change_address();
        reader.at(cluster.run.index(NODES)).probe().await;
        assert_received(cluster, &reader, &[first, second, third]).await;
    })
}

/// A reader restarts, and observes its filters again one by one.
pub(super) fn one_of_two_filters(seed: u64) -> u64 {
    Cluster::run(seed, async |cluster| {
        let (reader, writer) = reader_and_writer(cluster).await;
        reader.observe("door").await;
        reader.state().observations.clear();
        let mut numbers = Vec::new();
        for topic in ["hall/a", "door", "hall/b", "door"] {
            numbers.push(writer.publish(topic).await);
        }
        reader.at(cluster.run.index(NODES)).observe("door").await;
        assert_received(cluster, &reader, &[numbers[1], numbers[3]]).await;
        reader.observe("hall/#").await;
        assert_received(cluster, &reader, &[numbers[1], numbers[3], numbers[0], numbers[2]]).await;
    })
}

pub(super) fn blocks(seed: u64) -> u64 {
    Cluster::run(seed, async |cluster| {
        let (reader, writer) = reader_and_writer(cluster).await;
        let mut numbers = Vec::new();
        for topic in ["hall/large", "hall/large", "hall/a", "hall/large"] {
            numbers.push(writer.publish(topic).await);
        }
        assert_received(cluster, &reader, &numbers).await;
    })
}

/// A request for a block of one message arrives again from a new address, while the first block of a shorter one is lost.
pub(super) fn late_block_request(seed: u64) -> u64 {
    Cluster::run(seed, async |cluster| {
        let (reader, writer) = reader_and_writer(cluster).await;
        let first = writer.publish("hall/large").await;
        assert_received(cluster, &reader, &[first]).await;
        reader.state().is_deaf = true;
        let second = writer.publish("hall/large").await;
        let request = reader.state().block_requests[0].clone();
        reader.change_address();
        reader.state().is_deaf = false;
        reader.send(0, &request);
        assert_received(cluster, &reader, &[first, second]).await;
    })
}

/// A program on a connection gets the first block of a message. Another one with the same login asks for the last block over UDP.
pub(super) fn block_request_over_another_transport(seed: u64) -> u64 {
    Cluster::run(seed, async |cluster| {
        let (reader, writer) = reader_and_writer(cluster).await;
        reader.state().is_deaf = true;
        writer.publish("hall/large").await;
        let peer = Peer { transport: Transport::Tcp, link: 1, ..over_udp(cluster.paths.new_address()) };
        let login = reader.state().login.clone().unwrap();
        let request = Request::on_topic(Code::GET, "hall/#");
        let registration = request.clone().with_number(option::OBSERVE, 0).with(option::URI_QUERY, login);
        cluster.paths.gateway(0).call(|server| server.link_opened(peer, None));
        cluster.paths.arrive(0, peer, &registration.write(None));
        cluster.wait(500).await;
        let last = Block { number: 2, has_more: false, exponent: Block::EXPONENT_MAX };
        reader.send(0, &reader.datagram(request.with_number(option::BLOCK2, last.bits())));
        cluster.wait(2_000).await;
        let messages = std::mem::take(&mut cluster.paths.state().unclaimed);
        let codes: Vec<_> = messages.iter().map(|(_, _, frame)| Packet::read_frame(frame).map(|it| it.code)).collect();
        assert_eq!(codes, [Code::SETTINGS, Code::CONTENT, Code::CONTENT].map(Ok));
    })
}

/// Somebody observes with the address of another host, which ignores all notifications.
pub(super) fn address_without_answers(seed: u64) -> u64 {
    Cluster::run(seed, async |cluster| {
        let (reader, writer) = reader_and_writer(cluster).await;
        let anonymous = Client::new(&cluster.paths, "anonymous", 2);
        for client in [&reader, &anonymous] {
            client.state().is_deaf = true;
            for filter in ["ticker/a", "room/a", "hall/#"] {
                client.observe(filter).await;
            }
        }
        for node in 0..NODES {
            writer.publish("hall/large").await;
            cluster.wait(LOST_AFTER_MS).await;
            reader.change_address();
            reader.at(node).probe().await;
        }
        assert_eq!(
            cluster.paths.gateway(2).call(|server| server.clients().filter(|it| it.user == Some("")).count()),
            0
        );
    })
}

pub(super) fn new_address(seed: u64) -> u64 {
    Cluster::run(seed, async |cluster| {
        let (reader, writer) = reader_and_writer(cluster).await;
        let mut numbers = Vec::new();
        for topic in ["hall/a", "hall/large"] {
            reader.change_address();
            numbers.push(writer.publish(topic).await);
            reader.probe().await;
            assert_received(cluster, &reader, &numbers).await;
        }
    })
}

pub(super) fn publisher_at_other_nodes(seed: u64) -> u64 {
    Cluster::run(seed, async |cluster| {
        let (reader, _) = reader_and_writer(cluster).await;
        let mut numbers = Vec::new();
        for node in [1, 2, 0, 1] {
            numbers.push(reader.at(node).publish("hall/a").await);
            cluster.wait(1_000).await;
            assert_eq!(cluster.holders(&reader), [0], "the session stays");
            assert_received(cluster, &reader, &numbers).await;
        }
    })
}

pub(super) fn crash_of_the_holder(seed: u64) -> u64 {
    Cluster::run(seed, async |cluster| {
        let meter = cluster.client("meter", 0).await;
        meter.observe(COMMANDS).await;
        cluster.wait(500).await;
        cluster.world.kill(0).await;
        meter.at(1).publish("hall/a").await;
        cluster.wait(2_000).await;
        assert_eq!(command(cluster, 2, false).await, CommandOutcome::Delivered, "the command arrives");
        cluster.start(0).await;
        cluster.wait(6_000).await;
        assert_eq!(command(cluster, 0, false).await, CommandOutcome::Delivered, "the command arrives");
        assert_eq!(meter.state().received.len(), 2);
    })
}

pub(super) fn drain_of_the_holder(seed: u64) -> u64 {
    Cluster::run(seed, async |cluster| {
        let (reader, writer) = reader_and_writer(cluster).await;
        let first = writer.publish("hall/a").await;
        assert_received(cluster, &reader, &[first]).await;
        cluster.stop(0).await;
        let second = writer.publish("hall/a").await;
        assert_received(cluster, &reader, &[first]).await;
        assert_eq!(reader.state().ends, [Code::UNAVAILABLE]);
        reader.at(2).observe("hall/#").await;
        assert_received(cluster, &reader, &[first, second]).await;
        cluster.start(0).await;
    })
}

pub(super) fn replies(seed: u64) -> u64 {
    Cluster::run(seed, async |cluster| {
        let meter = cluster.client("meter", 0).await;
        meter.observe(COMMANDS).await;
        for node in 0..NODES {
            let reply = async {
                cluster.world.until("the command is there", || meter.state().received.len() > node).await;
                let topic = meter.state().received[node].0.replace("commands", "replies");
                meter.at(node).ask(Request::on_topic(Code::POST, &topic).with_payload("done")).await
            };
            let (outcome, code) = join(command(cluster, cluster.run.index(NODES), true), reply).await;
            assert_eq!(outcome, CommandOutcome::Replied(Bytes::from("done")), "the reply counts at n{node}");
            assert_eq!(code, Some(Code::CHANGED));
        }
    })
}

/// One client says nothing, one talks to another node, and one only answers pings.
pub(super) fn silence(seed: u64) -> u64 {
    Cluster::run(seed, async |cluster| {
        let silent = cluster.client("silent", 0).await;
        let talker = cluster.client("talker", 0).await;
        let observer = cluster.client("observer", 0).await;
        observer.observe("door").await;
        for quarter in 1..9 {
            cluster.wait(SILENT_AFTER_MS / 4 + 100).await;
            assert_eq!(cluster.holders(&silent).len(), usize::from(quarter < 4), "after {quarter} quarters");
            assert_eq!([cluster.holders(&talker), cluster.holders(&observer)], [[0], [0]], "the session stays");
            talker.at(1).publish("hall/a").await;
        }
        assert_eq!(silent.at(2).probe().await, Some(NOT_FOUND));
        cluster.world.until("the client is back", || cluster.holders(&silent) == [2]).await;
    })
}

pub(super) fn logout(seed: u64) -> u64 {
    Cluster::run(seed, async |cluster| {
        let (reader, writer) = reader_and_writer(cluster).await;
        for node in 0..NODES {
            assert_eq!(reader.at(node).probe().await, Some(NOT_FOUND));
        }
        reader.state().is_deaf = true;
        writer.publish("hall/a").await;
        reader.at(cluster.run.index(NODES)).log_out().await;
        cluster.assert_token_has_ended(&reader).await;
        assert!(cluster.holders(&reader).is_empty());
        reader.state().is_deaf = false;
        reader.log_in().await;
        reader.observe("hall/#").await;
        assert_received(cluster, &reader, &[]).await;
    })
}

/// Sends a request with the present token to node 1, which then renews the record. Node 0 does something else at about the same time.
async fn during_a_renewal(cluster: &Cluster<'_>, client: &Client, other: impl Future<Output = ()>) -> Vec<u8> {
    cluster.wait(SILENT_AFTER_MS / 8).await;
    let request = client.datagram(Request::on_topic(Code::GET, "nothing"));
    let renewal = async {
        cluster.run.pause(0..12).await;
        client.exchange(Some(1), &request).await
    };
    join(other, renewal).await;
    request
}

pub(super) fn logout_during_a_renewal(seed: u64) -> u64 {
    Cluster::run(seed, async |cluster| {
        let meter = cluster.client("meter", 2).await;
        for _ in 0..12 {
            meter.at(2).log_in().await;
            during_a_renewal(cluster, &meter, meter.at(0).log_out()).await;
            cluster.assert_token_has_ended(&meter).await;
        }
    })
}

pub(super) fn login_during_a_renewal(seed: u64) -> u64 {
    Cluster::run(seed, async |cluster| {
        let meter = cluster.client("meter", 0).await;
        for _ in 0..12 {
            let login = async {
                meter.at(0).log_in().await;
                // The request with the token before may be refused.
                meter.state().is_logged_in = false;
            };
            let earlier = during_a_renewal(cluster, &meter, login).await;
            for node in 0..NODES {
                let code = meter.exchange(Some(node), &earlier).await.unwrap().code;
                assert_eq!(code, UNAUTHORIZED, "the token before has ended at n{node}");
                assert_eq!(meter.at(node).probe().await, Some(NOT_FOUND), "the new token is valid at n{node}");
            }
        }
        meter.log_out().await;
    })
}
