//! Tests MQTT with packets that libraries do not send, and with sizes that they need too long for.

use std::{collections::HashSet, net::SocketAddr};

use futures_util::{SinkExt as _, StreamExt as _};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpStream,
    time::timeout,
};
use tokio_tungstenite::{
    MaybeTlsStream, WebSocketStream,
    tungstenite::{
        Message,
        client::IntoClientRequest as _,
        protocol::frame::{
            Frame,
            coding::{Data, OpCode},
        },
    },
};

use crate::node::{PATIENCE, PUBLISHER, TestNode, eventually};

const V3_1: &[u8] = b"\0\x06MQIsdp\x03";
pub(crate) const V3_1_1: &[u8] = b"\0\x04MQTT\x04";
const BRIDGE: &[u8] = b"\0\x04MQTT\x84";
const V5: &[u8] = b"\0\x04MQTT\x05";

const CONNACK: u8 = 0x20;
const PUBLISH: u8 = 0x30;
const PUBACK: u8 = 0x40;
const SUBSCRIBE: u8 = 0x82;
const SUBACK: u8 = 0x90;
const PINGREQ: [u8; 2] = [0xc0, 0];
const PINGRESP: u8 = 0xd0;

async fn start(sets: &[&str]) -> TestNode {
    TestNode::start(&[&["listen.mqtt=127.0.0.1:0", "mqtt.websocket=true"], sets].concat()).await
}

fn text(text: &str) -> Vec<u8> {
    [&u16::try_from(text.len()).unwrap().to_be_bytes(), text.as_bytes()].concat()
}

fn packet(header: u8, fields: &[&[u8]]) -> Vec<u8> {
    let body = fields.concat();
    let mut packet = vec![header];
    let mut len = body.len();
    while len > 0x7f {
        packet.push(len.to_le_bytes()[0] | 0x80);
        len >>= 7;
    }
    packet.push(len.to_le_bytes()[0]);
    [packet, body].concat()
}

/// Empty properties, if the protocol has any.
fn properties(protocol: &[u8]) -> &'static [u8] {
    if protocol == V5 { &[0] } else { &[] }
}

/// The CONNECT of a publisher that keeps its session, with the topic of its will.
pub(crate) fn connect(protocol: &[u8], client_id: &str, will: Option<&str>) -> Vec<u8> {
    let flags = if will.is_some() { 0xc4 } else { 0xc0 };
    let will = will.map(|topic| [properties(protocol), &text(topic), &text("gone")].concat()).unwrap_or_default();
    packet(
        0x10,
        &[protocol, &[flags, 0, 0], properties(protocol), &text(client_id), &will, &text("x"), &text(PUBLISHER)],
    )
}

/// A client without a library.
pub(crate) struct Client {
    stream: BufReader<TcpStream>,
    protocol: &'static [u8],
}

impl Client {
    /// Sends the first bytes of a connection. Returns the flags and the code of the CONNACK.
    pub(crate) async fn begin(address: SocketAddr, protocol: &'static [u8], bytes: &[u8]) -> (Self, [u8; 2]) {
        let mut client = Self { stream: BufReader::new(TcpStream::connect(address).await.unwrap()), protocol };
        client.send(bytes).await;
        let answer = client.expect(CONNACK).await;
        (client, [answer[0], answer[1]])
    }

    async fn open(node: &TestNode, protocol: &'static [u8], client_id: &str) -> Self {
        let connect = connect(protocol, client_id, None);
        let (client, answer) = Self::begin(node.addresses.mqtt.unwrap(), protocol, &connect).await;
        assert_eq!(answer, [0, 0]);
        client
    }

    async fn send(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).await.unwrap();
    }

    /// The first byte and the body of the next packet.
    async fn next(&mut self) -> (u8, Vec<u8>) {
        let header = timeout(PATIENCE, self.stream.read_u8()).await.unwrap().unwrap();
        let mut len = 0;
        for shift in (0..).step_by(7) {
            let byte = self.stream.read_u8().await.unwrap();
            len |= usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                break;
            }
        }
        let mut body = vec![0; len];
        self.stream.read_exact(&mut body).await.unwrap();
        (header, body)
    }

    async fn expect(&mut self, expected: u8) -> Vec<u8> {
        let (header, body) = self.next().await;
        assert_eq!(header, expected, "{body:x?}");
        body
    }

    /// Returns the code of the SUBACK.
    async fn subscribe(&mut self, filter: &str) -> u8 {
        self.send(&packet(SUBSCRIBE, &[&[0, 1], properties(self.protocol), &text(filter), &[0]])).await;
        self.expect(SUBACK).await.pop().unwrap()
    }

    /// Subscribes with version 5, these properties and these options.
    async fn subscribe_with(&mut self, filter: &str, properties: &[u8], options: u8) {
        self.send(&packet(SUBSCRIBE, &[&[0, 1], properties, &text(filter), &[options]])).await;
        assert_eq!(self.expect(SUBACK).await.pop(), Some(options & 3));
    }

    /// Publishes with QoS 1, and returns the code of the PUBACK.
    async fn publish(&mut self, topic: &str, retain: bool) -> u8 {
        let header = PUBLISH | 2 | u8::from(retain);
        self.send(&packet(header, &[&text(topic), &[0, 1], properties(self.protocol), b"1"])).await;
        self.expect(PUBACK).await.get(2).copied().unwrap_or(0)
    }

    /// Reads quotes until this many symbols had this bid.
    async fn read_quotes(&mut self, symbols: usize, bid: &str) {
        let bid = format!("\"bid\":\"{bid}\"");
        let mut seen = HashSet::new();
        while seen.len() < symbols {
            let (_, body) = self.next().await;
            let (topic, quote) = body[2..].split_at(usize::from(body[1]));
            if std::str::from_utf8(quote).unwrap().contains(&bid) {
                seen.insert(topic.to_vec());
            }
        }
    }
}

fn levels(level: &str, count: usize) -> String {
    format!("a{}", format!("/{level}").repeat(count - 1))
}

#[tokio::test]
async fn topics_and_filters_with_too_many_levels_are_refused() {
    let node = start(&[]).await;
    let mut subscriber = Client::open(&node, V5, "subscriber").await;
    let mut publisher = Client::open(&node, V5, "publisher").await;
    for count in [129, 8_000, 32_000] {
        let topic = levels("b", count);
        for filter in [levels("+", count), format!("$share/g/{}", levels("+", count)), topic.clone()] {
            assert_eq!(subscriber.subscribe(&filter).await, 0x8f, "{count}");
        }
        assert_eq!(publisher.publish(&topic, true).await, 0x90, "{count}");
        let with_will = connect(V5, "will", Some(&topic));
        assert_eq!(Client::begin(node.addresses.mqtt.unwrap(), V5, &with_will).await.1, [0, 0x90], "{count}");
    }
    assert_eq!(subscriber.subscribe(&format!("$share/g/{}", levels("+", 128))).await, 0);
    assert_eq!(publisher.publish(&levels("b", 128), false).await, 0);
    subscriber.expect(PUBLISH).await;
    node.end().await;
}

#[tokio::test]
async fn invalid_symbol_is_an_invalid_filter_in_a_suback() {
    let node = start(&[]).await;
    assert_eq!(Client::open(&node, V5, "five").await.subscribe("ticker/EUR USD").await, 0x8f);
    assert_eq!(Client::open(&node, V3_1_1, "three").await.subscribe("ticker/EUR USD").await, 0x80);
    node.end().await;
}

#[tokio::test]
async fn client_of_version_3_1_keeps_its_habits() {
    let node = start(&[]).await;
    drop(Client::open(&node, V3_1, "old").await);
    // The CONNACK does not say that the session is present, because version 3.1 has no such flag.
    let mut client = Client::open(&node, V3_1, "old").await;
    client.send(&packet(SUBSCRIBE | 8, &[&[0, 1], &text("a/in"), &[0]])).await;
    assert_eq!(client.expect(SUBACK).await, [0, 1, 0]);
    client.send(&packet(PUBLISH | 4, &[&text("a/out"), &[0, 2]])).await;
    client.expect(0x50).await;
    client.send(b"\x60\x82\0\0\x02").await;
    assert_eq!(client.expect(0x70).await, [0, 2]);
    node.end().await;
}

#[tokio::test]
async fn bridge_gets_messages_of_others_with_their_retain_flag_and_no_echo() {
    let node = start(&[]).await;
    let mut bridge = Client::open(&node, BRIDGE, "bridge").await;
    assert_eq!(bridge.subscribe("hall/#").await, 0);
    bridge.publish("hall/own", false).await;
    Client::open(&node, V3_1_1, "other").await.publish("hall/other", true).await;
    assert_eq!(bridge.expect(PUBLISH | 1).await, [text("hall/other"), b"1".to_vec()].concat());
    node.end().await;
}

const ROOMS: &str =
    r#"channel=[{pattern = "room:*", kind = "room", join = "token", write = "token", broadcast = ["say"]}]"#;
const IDENTIFIER_7: [u8; 3] = [2, 0x0b, 7];
const NO_LOCAL: u8 = 0x04;
const NO_RETAINED: u8 = 0x20;

fn contains(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}

#[tokio::test]
async fn room_obeys_no_local_and_the_subscription_identifier() {
    let node = start(&[ROOMS]).await;
    let mut client = Client::open(&node, V5, "bridge").await;
    client.subscribe_with("room/a", &IDENTIFIER_7, NO_LOCAL).await;
    assert_eq!(client.publish("room/a", false).await, 0);
    let mut other = Client::open(&node, V5, "other").await;
    other.send(&packet(PUBLISH, &[&text("room/a"), &[0], b"2"])).await;
    let message = client.expect(PUBLISH).await;
    assert!(message.ends_with(b"2") && contains(&message, &IDENTIFIER_7[1..]), "{message:x?}");
    node.end().await;
}

#[tokio::test]
async fn room_refuses_a_retained_message() {
    let node = start(&[ROOMS]).await;
    assert_eq!(Client::open(&node, V5, "five").await.publish("room/a", true).await, 0x83);
    node.end().await;
}

#[tokio::test]
async fn ticker_obeys_retain_handling_and_the_subscription_identifier() {
    let node = start(&[]).await;
    publish_symbols(&node, 1, "1").await;
    let mut with_retained = Client::open(&node, V5, "first").await;
    with_retained.subscribe_with("ticker/S0", &IDENTIFIER_7, 0).await;
    assert!(contains(&with_retained.expect(PUBLISH | 1).await, &IDENTIFIER_7[1..]));
    let mut client = Client::open(&node, V5, "second").await;
    client.subscribe_with("ticker/S0", &IDENTIFIER_7, NO_RETAINED).await;
    // The answer shows that the subscription has begun.
    client.send(&PINGREQ).await;
    client.expect(PINGRESP).await;
    publish_symbols(&node, 1, "2").await;
    let update = client.expect(PUBLISH).await;
    assert!(contains(&update, br#""bid":"2""#) && contains(&update, &IDENTIFIER_7[1..]), "{update:x?}");
    node.end().await;
}

#[tokio::test]
async fn first_level_can_be_a_mac_address() {
    let node = start(&[]).await;
    let mut subscriber = Client::open(&node, V3_1_1, "subscriber").await;
    assert_eq!(subscriber.subscribe("aa:bb:cc/+").await, 0);
    Client::open(&node, V3_1_1, "sensor").await.publish("aa:bb:cc/temp", false).await;
    assert_eq!(subscriber.expect(PUBLISH).await, [text("aa:bb:cc/temp"), b"1".to_vec()].concat());
    assert_eq!(Client::open(&node, V5, "five").await.publish("device:other/commands", false).await, 0x90);
    node.end().await;
}

#[tokio::test]
async fn connack_names_a_shortened_session_expiry() {
    let node = start(&["mqtt.session_expiry_max=60s"]).await;
    let an_hour = [5, 0x11, 0, 0, 0x0e, 0x10];
    let connect = packet(0x10, &[V5, &[0xc0, 0, 0], &an_hour, &text("five"), &text("x"), &text(PUBLISHER)]);
    let stream = BufReader::new(TcpStream::connect(node.addresses.mqtt.unwrap()).await.unwrap());
    let mut client = Client { stream, protocol: V5 };
    client.send(&connect).await;
    assert!(contains(&client.expect(CONNACK).await, &[0x11, 0, 0, 0, 60]));
    node.end().await;
}

/// The subscriber acknowledges nothing until all messages wait for it.
#[tokio::test]
async fn connected_subscriber_gets_a_burst_beyond_the_count_for_offline_clients() {
    const BURST: usize = 4_000;
    let node = start(&[]).await;
    let mut subscriber = Client::open(&node, V5, "subscriber").await;
    subscriber.subscribe_with("home/#", &[0], 1).await;
    let mut publisher = Client::open(&node, V5, "publisher").await;
    for _ in 0..BURST {
        assert_eq!(publisher.publish("home/a", false).await, 0);
    }
    for _ in 0..BURST {
        let message = subscriber.expect(PUBLISH | 2).await;
        subscriber.send(&packet(PUBACK, &[&message[text("home/a").len()..][..2]])).await;
    }
    node.end().await;
}

type WebSocket = WebSocketStream<MaybeTlsStream<TcpStream>>;

async fn open_websocket(node: &TestNode, path: &str, subprotocol: &str) -> WebSocket {
    let mut request = format!("ws://{}{path}", node.addresses.http).into_client_request().unwrap();
    request.headers_mut().insert("sec-websocket-protocol", subprotocol.parse().unwrap());
    tokio_tungstenite::connect_async(request).await.unwrap().0
}

async fn next_message(socket: &mut WebSocket) -> Message {
    timeout(PATIENCE, socket.next()).await.unwrap().unwrap().unwrap()
}

#[tokio::test]
async fn websocket_accepts_the_old_subprotocol_and_empty_path_segments() {
    let node = start(&[]).await;
    for (path, subprotocol) in [("/mqtt", "mqttv3.1"), ("/mqtt/", "mqtt"), ("//mqtt", "mqtt"), ("//mqtt/?a=1", "mqtt")]
    {
        let mut socket = open_websocket(&node, path, subprotocol).await;
        socket.send(Message::Ping("early".into())).await.unwrap();
        socket.send(Message::binary(connect(V3_1, path, None))).await.unwrap();
        assert_eq!(next_message(&mut socket).await, Message::Pong("early".into()));
        assert_eq!(next_message(&mut socket).await, Message::binary(vec![CONNACK, 2, 0, 0]), "{path}");
    }
    node.end().await;
}

#[tokio::test]
async fn packets_in_websocket_messages_are_limited_one_by_one() {
    let node = start(&["mqtt.packet_bytes=8KiB"]).await;
    let mut socket = open_websocket(&node, "/mqtt", "mqtt").await;
    let message = |bytes| packet(PUBLISH, &[&text("a/b"), &vec![b'x'; bytes]]);
    let many = [message(8_000).repeat(100), PINGREQ.to_vec()].concat();
    let pong = Message::binary(vec![PINGRESP, 0]);
    socket.send(Message::binary([connect(V3_1_1, "web", None), many.clone()].concat())).await.unwrap();
    assert_eq!(next_message(&mut socket).await.into_data()[0], CONNACK);
    assert_eq!(next_message(&mut socket).await, pong);
    let (first, second) = many.split_at(12_345);
    for (part, kind) in [(first, Data::Binary), (second, Data::Continue)] {
        let frame = Frame::message(part.to_vec(), OpCode::Data(kind), kind == Data::Continue);
        socket.send(Message::Frame(frame)).await.unwrap();
    }
    assert_eq!(next_message(&mut socket).await, pong);
    socket.send(Message::binary(message(9_000))).await.unwrap();
    let closed = next_message(&mut socket).await;
    assert!(matches!(&closed, Message::Close(Some(frame)) if u16::from(frame.code) == 1009), "{closed:?}");
    node.end().await;
}

#[tokio::test]
async fn websocket_text_is_refused_before_its_end() {
    let node = start(&[]).await;
    let mut socket = open_websocket(&node, "/mqtt", "mqtt").await;
    socket.send(Message::binary(connect(V3_1_1, "web", None))).await.unwrap();
    assert_eq!(next_message(&mut socket).await.into_data()[0], CONNACK);
    socket.send(Message::Frame(Frame::message("text", OpCode::Data(Data::Text), false))).await.unwrap();
    assert!(next_message(&mut socket).await.is_close());
    node.end().await;
}

const SYMBOLS: usize = 12_000;

async fn publish_symbols(node: &TestNode, symbols: usize, bid: &str) {
    let quote = |number| json!({"symbol": format!("S{number}"), "bid": bid, "ask": "187.27", "last": "187.26"});
    for quotes in (0..symbols).map(quote).collect::<Vec<Value>>().chunks(1_000) {
        // A node whose workers are behind refuses quotes.
        eventually("the quotes are accepted", async || {
            let request = node.client.post(node.http("/v1/quotes")).bearer_auth(PUBLISHER).json(quotes);
            request.send().await.unwrap().json::<Value>().await.unwrap()["accepted"] == quotes.len()
        })
        .await;
    }
}

/// The client reads nothing while the first values and several updates of each symbol arrive.
#[tokio::test]
async fn slow_subscriber_of_all_tickers_gets_the_newest_quote_of_each() {
    let node = start(&[]).await;
    publish_symbols(&node, SYMBOLS, "1").await;
    let mut client = Client::open(&node, V3_1_1, "display").await;
    assert_eq!(client.subscribe("ticker/#").await, 0);
    for bid in ["2", "3"] {
        publish_symbols(&node, SYMBOLS, bid).await;
    }
    client.read_quotes(SYMBOLS, "3").await;
    node.end().await;
}

#[tokio::test]
async fn subscriber_of_many_tickers_by_name_gets_each_first_value() {
    const NAMES: usize = 10_000;
    let node = start(&[]).await;
    publish_symbols(&node, NAMES, "1").await;
    let mut client = Client::open(&node, V3_1_1, "display").await;
    let filters: Vec<u8> =
        (0..NAMES).flat_map(|number| [text(&format!("ticker/S{number}")), vec![0]].concat()).collect();
    client.send(&packet(SUBSCRIBE, &[&[0, 1], &filters])).await;
    client.expect(SUBACK).await;
    publish_symbols(&node, NAMES, "2").await;
    client.read_quotes(NAMES, "1").await;
    node.end().await;
}
