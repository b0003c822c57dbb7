//! MQTT 3.1.1 over TCP, for Tickwire's own port and for other brokers. Sockets are devices with clean sessions. Quotes are published with QoS 0.

use std::net::SocketAddr;

use tickwire_mqtt::PacketLength;

use crate::{
    BenchError,
    adapter::{MessageContext, Publisher, PublisherOptions, ServerAdapter},
    frames::{Frame, Kind},
    payload,
    peer::{
        EPOCH,
        pinging::{Pinging, PingingPublisher, Received},
    },
    scan,
};

/// A CONNECT packet with a clean session and a keep-alive of 60 s. The server chooses the client identifier.
const CONNECT: &[u8] = b"\x10\x0c\0\x04MQTT\x04\x02\0\x3c\0\0";
const PINGREQ: &[u8] = b"\xc0\0";
/// The types of packets, in the upper half of their first byte.
const CONNACK: u8 = 0x20;
const PUBLISH: u8 = 0x30;
const SUBACK: u8 = 0x90;
const PINGRESP: u8 = 0xd0;
/// The longest packet. The bench publishes smaller ones.
const PACKET_MAX: usize = 1 << 20;

/// An MQTT server.
#[derive(Debug)]
pub(crate) struct Mqtt {
    pub(crate) address: SocketAddr,
}

/// Appends a packet.
fn write_packet(out: &mut Vec<u8>, kind: u8, parts: &[&[u8]]) {
    let mut len: usize = parts.iter().map(|part| part.len()).sum();
    out.push(kind);
    while len > 0x7f {
        out.push(u8::try_from(len & 0x7f).unwrap_or_default() | 0x80);
        len >>= 7;
    }
    out.push(u8::try_from(len).unwrap_or_default());
    parts.iter().for_each(|part| out.extend_from_slice(part));
}

/// The topic of a symbol, after its length.
fn topic(symbol: usize) -> Vec<u8> {
    let topic = format!("bench/{}", payload::name(symbol));
    [&u16::try_from(topic.len()).unwrap_or_default().to_be_bytes()[..], topic.as_bytes()].concat()
}

/// The length of the first packet, if it is complete.
fn packet_len(bytes: &[u8]) -> Result<Option<usize>, String> {
    match PacketLength::read(bytes, PACKET_MAX) {
        Ok(PacketLength::Known(len)) if len <= bytes.len() => Ok(Some(len)),
        Ok(_) => Ok(None),
        Err(error) => Err(format!("not MQTT: {error}")),
    }
}

/// The body of a packet, after its type and length.
fn body(packet: &[u8]) -> &[u8] {
    let digits = packet.iter().skip(1).take_while(|digit| **digit & 0x80 != 0).count();
    packet.get(digits + 2..).unwrap_or_default()
}

impl ServerAdapter for Mqtt {
    fn address(&self) -> SocketAddr {
        self.address
    }

    fn upgrade(&self) -> Vec<u8> {
        CONNECT.to_vec()
    }

    fn accepted(&self, bytes: &[u8]) -> Result<usize, String> {
        if bytes.first().is_some_and(|first| *first != CONNACK) {
            return Err("the first packet is not a CONNACK".to_owned());
        }
        let Some(len) = packet_len(bytes)? else { return Ok(0) };
        match body(&bytes[..len]) {
            [_, 0, ..] => Ok(len),
            [_, code, ..] => Err(format!("the return code is {code}")),
            _ => Err("the CONNACK is too short".to_owned()),
        }
    }

    fn split<'a>(&self, bytes: &'a [u8]) -> Option<Frame<'a>> {
        match packet_len(bytes) {
            Ok(len) => len.map(|len| Frame { kind: Kind::Message, payload: &bytes[..len], len }),
            Err(_) => Some(Frame { kind: Kind::Unexpected, payload: bytes, len: bytes.len() }),
        }
    }

    fn subscribe(&self, symbols: &mut dyn Iterator<Item = usize>, out: &mut Vec<u8>) {
        let filters: Vec<u8> = symbols.flat_map(|symbol| [&topic(symbol)[..], &[0]].concat()).collect();
        write_packet(out, 0x82, &[&[0, 1], &filters]);
    }

    fn message(&self, packet: &[u8], context: &mut MessageContext<'_>) {
        let body = body(packet);
        match packet.first().map(|first| first & 0xf0) {
            Some(PUBLISH) => {
                let topic_len = body.first_chunk().map_or(0, |len| usize::from(u16::from_be_bytes(*len)));
                match scan::payload(body.get(2 + topic_len..).unwrap_or_default()) {
                    Some(update) => context.update(&update),
                    None => context.fail("received a message that the bench did not publish".to_owned()),
                }
            }
            Some(SUBACK) if body.get(2..).is_some_and(|codes| codes.iter().all(|code| *code < 0x80)) => {
                context.joined_all(EPOCH.as_bytes());
            }
            Some(PINGRESP) => {}
            _ => context.fail(format!("the server refused something: {packet:02x?}")),
        }
    }

    fn heartbeat(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(PINGREQ);
    }

    fn publisher(&self, options: &PublisherOptions) -> Result<Box<dyn Publisher>, BenchError> {
        Ok(PingingPublisher::<Protocol>::connect(self.address, options)?)
    }
}

/// The protocol of publishers.
struct Protocol;

impl Pinging for Protocol {
    const HELLO: &[u8] = CONNECT;
    const PING: &[u8] = PINGREQ;

    fn write(symbol: usize, json: &[u8], out: &mut Vec<u8>) {
        write_packet(out, PUBLISH, &[&topic(symbol), json]);
    }

    fn split(bytes: &[u8]) -> Result<Option<(Received<'_>, usize)>, String> {
        let Some(len) = packet_len(bytes)? else { return Ok(None) };
        let item = match bytes[0] {
            PINGRESP => Received::Pong,
            CONNACK if body(bytes).get(1) == Some(&0) => Received::Other,
            _ => Received::Error(b"the server refused the publisher"),
        };
        Ok(Some((item, len)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer::testing::{TestSocket, update};

    fn server() -> Mqtt {
        Mqtt { address: "127.0.0.1:1".parse().unwrap() }
    }

    #[test]
    fn device_subscribes_and_reads_messages() {
        let server = server();
        assert_eq!(server.accepted(b"\x20\x02\0"), Ok(0));
        assert_eq!(server.accepted(b"\x20\x02\0\0rest"), Ok(4));
        assert!(server.accepted(b"\x20\x02\0\x05").is_err() && server.accepted(b"HTTP/1.1 400").is_err());
        let mut subscription = Vec::new();
        server.subscribe(&mut [2, 3].into_iter(), &mut subscription);
        assert_eq!(subscription, b"\x82\x2a\0\x01\0\x11bench/BENCH.00002\0\0\x11bench/BENCH.00003\0");
        let mut stream = b"\x90\x04\0\x01\0\0".to_vec();
        Protocol::write(2, update(2, 1).as_bytes(), &mut stream);
        Protocol::write(3, update(3, 1).as_bytes(), &mut stream);
        let mut socket = TestSocket::new();
        let mut rest = &stream[..];
        while let Some(frame) = server.split(rest) {
            socket.receive(&server, frame.payload);
            rest = &rest[frame.len..];
        }
        assert_eq!((rest.len(), socket.answered, socket.results()), (0, 2, (2, None)));
    }
}
