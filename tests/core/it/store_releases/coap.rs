//! A CoAP login with an observation.

use std::net::SocketAddr;

use serde_json::{Value, json};
use tickwire_tests::soon;
use tokio::net::UdpSocket;

const SECRET: &str = "the-secret-of-the-meter-in-the-tests";
const RESOURCE: &str = "ps/device/meter/level";

const GET: u8 = 0x01;
const POST: u8 = 0x02;
const CREATED: u8 = 0x41;
const CONTENT: u8 = 0x45;

const OBSERVE: u8 = 6;
const URI_PATH: u8 = 11;
const URI_QUERY: u8 = 15;

/// The CoAP tokens, by which answers and notifications are told apart.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Exchange {
    Login = 1,
    Observation = 2,
    Publication = 3,
}

/// The key of the device in the settings of the node.
pub(super) fn key() -> Value {
    json!({"name": "meter", "secret": SECRET})
}

/// Returns the session token.
pub(super) async fn write(gateway: SocketAddr) -> String {
    let client = Client::connect(gateway).await;
    client.send(Exchange::Login, POST, &format!("login?id=meter&expiry={}", u32::MAX), SECRET).await;
    let token = client.receive(Exchange::Login, CREATED).await;
    client.send(Exchange::Observation, GET, &format!("{RESOURCE}?t={token}"), "").await;
    client.receive(Exchange::Observation, CONTENT).await;
    token
}

pub(super) async fn expect(gateway: SocketAddr, token: &str) {
    let client = Client::connect(gateway).await;
    client.send(Exchange::Login, GET, &format!("login?t={token}"), "").await;
    client.receive(Exchange::Login, CONTENT).await;
    // Only this device may send on the topic, so its identity was kept too.
    client.send(Exchange::Publication, POST, &format!("{RESOURCE}?t={token}"), "42").await;
    assert_eq!(client.receive(Exchange::Observation, CONTENT).await, "42");
}

/// The part of RFC 7252 that these requests need.
struct Client(UdpSocket);

impl Client {
    async fn connect(gateway: SocketAddr) -> Self {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        socket.connect(gateway).await.unwrap();
        Self(socket)
    }

    async fn send(&self, exchange: Exchange, method: u8, uri: &str, payload: &str) {
        let (path, query) = uri.split_once('?').unwrap();
        let mut options = Vec::from_iter((exchange == Exchange::Observation).then_some((OBSERVE, "")));
        options.extend(path.split('/').map(|part| (URI_PATH, part)));
        options.extend(query.split('&').map(|part| (URI_QUERY, part)));
        // Confirmable, with the exchange as its message id and its token.
        let mut packet = vec![0x41, method, 0, exchange as u8, exchange as u8];
        let mut previous = 0;
        for (number, value) in options {
            let length = u8::try_from(value.len()).unwrap();
            packet.push(((number - previous) << 4) | length.min(13));
            packet.extend(length.checked_sub(13));
            packet.extend(value.bytes());
            previous = number;
        }
        packet.extend((!payload.is_empty()).then_some(0xff));
        packet.extend(payload.bytes());
        self.0.send(&packet).await.unwrap();
    }

    /// Checks the code of the next message of an exchange, and returns its text.
    async fn receive(&self, exchange: Exchange, code: u8) -> String {
        loop {
            let mut packet = Vec::with_capacity(1_500);
            soon("a CoAP message", self.0.recv_buf(&mut packet)).await.unwrap();
            let is_confirmable = packet[0] & 0x30 == 0;
            if is_confirmable {
                self.0.send(&[0x60, 0, packet[2], packet[3]]).await.unwrap();
            }
            if packet.get(4) == Some(&(exchange as u8)) {
                // UTF-8 never contains the byte that marks the payload.
                let text = String::from_utf8_lossy(packet.rsplit(|byte| *byte == 0xff).next().unwrap());
                assert_eq!(packet[1], code, "{text}");
                return text.into_owned();
            }
        }
    }
}
