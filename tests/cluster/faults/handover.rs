//! An MQTT client changes between healthy nodes: nothing is lost or repeated, and its old connection does not act after the new one.

use std::{net::SocketAddr, time::Duration};

use tickwire_tests::cluster::{Cluster, Plan};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpStream,
    time::timeout,
};

use crate::devices::with_mqtt;

const PATIENCE: Duration = Duration::from_secs(30);
const MOVES: u8 = 30;

const CONNACK: u8 = 0x20;
const PUBLISH: u8 = 0x30;
const RETAIN: u8 = 1;
const QOS_1: u8 = 2;
const QOS_2: u8 = 4;
const PUBACK: u8 = 0x40;
const PUBREC: u8 = 0x50;
const PUBREL: u8 = 0x62;
const PUBCOMP: u8 = 0x70;
const SUBSCRIBE: u8 = 0x82;
const SUBACK: u8 = 0x90;

/// A client of version 3.1.1 that keeps its session. Libraries cannot change nodes in the middle of an exchange. All packets are below 128 bytes.
struct Client(BufReader<TcpStream>);

fn text(text: &str) -> Vec<u8> {
    [&[0, u8::try_from(text.len()).unwrap()], text.as_bytes()].concat()
}

impl Client {
    /// With a topic, its will is the retained message `offline`.
    async fn connect(node: SocketAddr, name: &str, will: Option<&str>) -> Self {
        let stream = TcpStream::connect(node).await.unwrap();
        stream.set_nodelay(true).unwrap();
        let mut client = Self(BufReader::new(stream));
        let flags = if will.is_some() { 0x2c } else { 0 };
        let will = will.map(|topic| [text(topic), text("offline")].concat()).unwrap_or_default();
        client.send(0x10, &[&text("MQTT"), &[4, flags, 0, 0], &text(name), &will]).await;
        assert_eq!(client.expect(CONNACK).await[1], 0);
        client
    }

    async fn send(&mut self, header: u8, fields: &[&[u8]]) {
        let body = fields.concat();
        self.0.write_all(&[&[header, u8::try_from(body.len()).unwrap()], &body[..]].concat()).await.unwrap();
    }

    async fn next(&mut self) -> (u8, Vec<u8>) {
        let header = timeout(PATIENCE, self.0.read_u8()).await.unwrap().unwrap();
        let mut body = vec![0; self.0.read_u8().await.unwrap().into()];
        self.0.read_exact(&mut body).await.unwrap();
        (header, body)
    }

    async fn expect(&mut self, expected: u8) -> Vec<u8> {
        let (header, body) = self.next().await;
        assert_eq!(header, expected, "{body:x?}");
        body
    }

    async fn subscribe(&mut self, filter: &str, qos: u8) {
        self.send(SUBSCRIBE, &[&[0, 1], &text(filter), &[qos]]).await;
        assert_eq!(self.expect(SUBACK).await, [0, 1, qos]);
    }
}

/// The client always uses the same packet identifier, and releases it at the next node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn readings_with_qos_2_arrive_once_while_their_sender_moves() {
    let (plan, nodes) = with_mqtt(Plan::new(3));
    let _cluster = Cluster::start(plan).await;
    let mut reader = Client::connect(nodes[2], "reader", None).await;
    reader.subscribe("meter/1", 0).await;
    let mut meter = Client::connect(nodes[0], "meter", None).await;
    for reading in 1..=MOVES {
        meter.send(PUBLISH | QOS_2, &[&text("meter/1"), &[0, 1], &[reading]]).await;
        meter.expect(PUBREC).await;
        meter = Client::connect(nodes[usize::from(reading % 2)], "meter", None).await;
        meter.send(PUBREL, &[&[0, 1]]).await;
        meter.expect(PUBCOMP).await;
        assert_eq!(reader.expect(PUBLISH).await.last(), Some(&reading));
    }
}

/// A third node publishes while the session moves.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn orders_with_qos_2_arrive_once_and_in_order_while_their_receiver_moves() {
    let (plan, nodes) = with_mqtt(Plan::new(3));
    let _cluster = Cluster::start(plan).await;
    let mut device = Client::connect(nodes[0], "device", None).await;
    device.subscribe("orders/1", 2).await;
    let mut office = Client::connect(nodes[2], "office", None).await;
    let mut unreleased = None;
    for order in 1..=MOVES {
        office.send(PUBLISH | QOS_2, &[&text("orders/1"), &[0, order], &[order]]).await;
        device = Client::connect(nodes[usize::from(order % 2)], "device", None).await;
        office.expect(PUBREC).await;
        loop {
            let (header, body) = device.next().await;
            // The PUBCOMP of the order before may not have reached the old node.
            if header == PUBREL {
                device.send(PUBCOMP, &[&body]).await;
                if unreleased.take_if(|id| *id == body).is_some() {
                    break;
                }
                continue;
            }
            assert_eq!((body.last(), &unreleased), (Some(&order), &None));
            let id = body[text("orders/1").len()..][..2].to_vec();
            device.send(PUBREC, &[&id]).await;
            unreleased = Some(id);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn will_comes_before_the_messages_of_the_next_connection() {
    let (plan, nodes) = with_mqtt(Plan::new(3));
    let _cluster = Cluster::start(plan).await;
    let mut watcher = Client::connect(nodes[2], "watcher", None).await;
    watcher.subscribe("status/1", 0).await;
    let mut connections = Vec::new();
    for step in 0..MOVES {
        let mut device = Client::connect(nodes[usize::from(step % 2)], "device", Some("status/1")).await;
        device.send(PUBLISH | QOS_1 | RETAIN, &[&text("status/1"), &[0, 1], b"online"]).await;
        device.expect(PUBACK).await;
        connections.push(device);
        if step > 0 {
            assert!(watcher.expect(PUBLISH).await.ends_with(b"offline"));
        }
        assert!(watcher.expect(PUBLISH).await.ends_with(b"online"));
    }
    let mut late = Client::connect(nodes[1], "late", None).await;
    late.subscribe("status/1", 0).await;
    assert!(late.expect(PUBLISH | RETAIN).await.ends_with(b"online"));
}

/// Most of the rooms have their home on another node than their only member.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn device_gets_the_messages_of_rooms_with_a_history_from_their_homes() {
    let (plan, nodes) = with_mqtt(Plan::new(3));
    let channels = r#"channel=[{pattern="room:*",kind="room",write="anyone",broadcast=["say"],history=10}]"#;
    let _cluster = Cluster::start(plan.with(&[channels])).await;
    let mut reader = Client::connect(nodes[0], "reader", None).await;
    let mut writer = Client::connect(nodes[1], "writer", None).await;
    for room in (0..8).map(|number| format!("room/{number}")) {
        reader.subscribe(&room, 0).await;
        // The subscription reaches the home a moment after its acknowledgement.
        let writing = async {
            let mut ticks = tokio::time::interval(Duration::from_millis(50));
            loop {
                ticks.tick().await;
                writer.send(PUBLISH, &[&text(&room), b"{}"]).await;
            }
        };
        tokio::select! {
            message = reader.expect(PUBLISH) => assert!(message.starts_with(&text(&room))),
            () = writing => {}
        }
        // Further messages of this room must not be taken for answers.
        reader = Client::connect(nodes[0], &room, None).await;
    }
}
