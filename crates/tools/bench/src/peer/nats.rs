//! NATS over WebSocket, with the client protocol of <https://docs.nats.io/reference/reference-protocols/nats-protocol>. The protocol is a
//! stream of bytes in binary messages. A message can contain several lines, or a part of one.
//!
//! Quotes are published over plain TCP with `PUB`, which the server does not acknowledge. It answers a `PING` after it has read everything
//! before it.

use std::{borrow::Cow, io::Write as _, net::SocketAddr};

use crate::{
    BenchError,
    adapter::{MessageContext, Publisher, PublisherOptions, ServerAdapter, write_frame},
    frames::Opcode,
    payload,
    peer::{
        EPOCH,
        pinging::{Pinging, PingingPublisher, Received},
    },
    scan,
    tickwire::upgrade,
};

/// The first line of a client. It requests no acknowledgements and no headers.
const CONNECT: &[u8] =
    b"CONNECT {\"verbose\":false,\"pedantic\":false,\"echo\":false,\"headers\":false,\"lang\":\"tickwire-bench\",\"version\":\"1\",\"protocol\":1}\r\n";
/// Longest control line. The longest one is the `INFO` of the server.
const LINE_MAX: usize = 16 << 10;
/// Largest payload. The bench publishes smaller ones.
const PAYLOAD_MAX: usize = 1 << 20;

/// A NATS server.
#[derive(Debug)]
pub(crate) struct Nats {
    /// The WebSocket port.
    pub(crate) socket: SocketAddr,
    /// The port for clients.
    pub(crate) clients: SocketAddr,
}

impl ServerAdapter for Nats {
    fn address(&self) -> SocketAddr {
        self.socket
    }

    fn upgrade(&self) -> Vec<u8> {
        upgrade(&self.socket.to_string(), "", "")
    }

    fn subscribe(&self, symbols: &mut dyn Iterator<Item = usize>, out: &mut Vec<u8>) {
        let mut text = CONNECT.to_vec();
        for (symbol, id) in symbols.zip(1u32..) {
            // Writing to a `Vec` does not fail.
            let _ = write!(text, "SUB {} {id}\r\n", payload::name(symbol));
        }
        // The server answers after it has processed the subscriptions.
        text.extend_from_slice(b"PING\r\n");
        write_frame(out, Opcode::Binary, &text);
    }

    fn message(&self, payload: &[u8], context: &mut MessageContext<'_>) {
        let carried = std::mem::take(context.carry());
        let (bytes, carried) = if carried.is_empty() {
            (Cow::Borrowed(payload), carried)
        } else {
            let mut whole = carried;
            whole.extend_from_slice(payload);
            (Cow::Owned(whole), Vec::new())
        };
        let mut rest = &bytes[..];
        loop {
            match split(rest) {
                Ok(Some((item, len))) => {
                    rest = &rest[len..];
                    take(&item, context);
                }
                Ok(None) => break,
                Err(problem) => return context.fail(problem),
            }
        }
        *context.carry() = carried;
        context.carry().extend_from_slice(rest);
    }

    fn heartbeat(&self, _out: &mut Vec<u8>) {
        // The server sends pings every two minutes, and the client only answers them.
    }

    fn publisher(&self, options: &PublisherOptions) -> Result<Box<dyn Publisher>, BenchError> {
        self.publisher_at(self.clients, options)
    }

    fn publisher_at(&self, address: SocketAddr, options: &PublisherOptions) -> Result<Box<dyn Publisher>, BenchError> {
        Ok(PingingPublisher::<Protocol>::connect(address, options)?)
    }
}

#[inline]
fn take(item: &Item<'_>, context: &mut MessageContext<'_>) {
    match *item {
        Item::Message(json) => match scan::payload(json) {
            Some(update) => context.update(&update),
            None => context.fail("received a message that the bench did not publish".to_owned()),
        },
        Item::Ping => context.reply(Opcode::Binary, b"PONG\r\n"),
        Item::Pong => context.joined_all(EPOCH.as_bytes()),
        Item::Error(text) => context.fail(format!("the server reported {}", String::from_utf8_lossy(text))),
        Item::Other => {}
    }
}

/// A message of the server.
#[derive(Debug, PartialEq, Eq)]
enum Item<'a> {
    /// The payload of a `MSG`.
    Message(&'a [u8]),
    Ping,
    Pong,
    /// The text of an `-ERR`.
    Error(&'a [u8]),
    /// `INFO` or `+OK`.
    Other,
}

/// The first message and its length, if it is complete.
#[inline]
fn split(bytes: &[u8]) -> Result<Option<(Item<'_>, usize)>, String> {
    let Some(end) = memchr::memchr(b'\n', &bytes[..bytes.len().min(LINE_MAX)]) else {
        let problem = || format!("not NATS: a line has more than {LINE_MAX} bytes");
        return if bytes.len() < LINE_MAX { Ok(None) } else { Err(problem()) };
    };
    let line = bytes[..end].trim_ascii_end();
    let head = end + 1;
    if let Some(arguments) = line.strip_prefix(b"MSG ") {
        let len = arguments.rsplit(|byte| *byte == b' ').next().and_then(number);
        let Some(len) = len.filter(|len| *len <= PAYLOAD_MAX) else {
            return Err(format!("a MSG has no valid length: {:?}", String::from_utf8_lossy(line)));
        };
        return match bytes.get(head..head + len + 2) {
            Some([payload @ .., b'\r', b'\n']) => Ok(Some((Item::Message(payload), head + len + 2))),
            Some(_) => Err("a MSG is longer than its length".to_owned()),
            None => Ok(None),
        };
    }
    let item = match line {
        b"PING" => Item::Ping,
        b"PONG" => Item::Pong,
        b"+OK" => Item::Other,
        _ if line.starts_with(b"INFO ") => Item::Other,
        _ => match line.strip_prefix(b"-ERR ") {
            Some(text) => Item::Error(text),
            None => return Err(format!("not NATS: {:?}", String::from_utf8_lossy(&line[..line.len().min(80)]))),
        },
    };
    Ok(Some((item, head)))
}

#[inline]
fn number(digits: &[u8]) -> Option<usize> {
    std::str::from_utf8(digits).ok()?.parse().ok()
}

/// The protocol of publishers.
struct Protocol;

impl Pinging for Protocol {
    const HELLO: &[u8] = CONNECT;
    const PING: &[u8] = b"PING\r\n";

    fn write(symbol: usize, json: &[u8], out: &mut Vec<u8>) {
        // Writing to a `Vec` does not fail.
        let _ = write!(out, "PUB {} {}\r\n", payload::name(symbol), json.len());
        out.extend_from_slice(json);
        out.extend_from_slice(b"\r\n");
    }

    fn split(bytes: &[u8]) -> Result<Option<(Received<'_>, usize)>, String> {
        let item = |item| match item {
            Item::Ping => Received::Expects(b"PONG\r\n"),
            Item::Pong => Received::Pong,
            Item::Error(text) => Received::Error(text),
            Item::Message(_) | Item::Other => Received::Other,
        };
        Ok(split(bytes)?.map(|(received, len)| (item(received), len)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer::testing::{TestSocket, subscription, update};

    fn server() -> Nats {
        Nats { socket: "127.0.0.1:1".parse().unwrap(), clients: "127.0.0.1:2".parse().unwrap() }
    }

    /// A message of NATS 2.15.2.
    const INFO: &str = "INFO {\"server_id\":\"NAPG\",\"version\":\"2.15.2\",\"proto\":1,\"headers\":true,\"max_payload\":1048576} \r\n";

    fn msg(symbol: usize, id: u32, seq: u64) -> String {
        let json = update(symbol, seq);
        format!("MSG BENCH.{symbol:05} {id} {}\r\n{json}\r\n", json.len())
    }

    #[test]
    fn subscriptions_end_with_a_ping() {
        let received = subscription(&server());
        assert!(received.starts_with("CONNECT {"), "{received}");
        assert!(received.ends_with("}\r\nSUB BENCH.00002 1\r\nSUB BENCH.00003 2\r\nPING\r\n"), "{received}");
    }

    #[test]
    fn deliveries_do_not_depend_on_message_boundaries() {
        let server = server();
        let stream =
            [INFO, "PONG\r\n", INFO, &msg(2, 1, 1), &msg(3, 2, 1), "PING\r\n", "+OK\r\n", &msg(2, 1, 2)].concat();
        for size in [1, 7, 100, stream.len()] {
            let mut test_socket = TestSocket::new();
            for piece in stream.as_bytes().chunks(size) {
                test_socket.receive(&server, piece);
            }
            assert_eq!((test_socket.answered, test_socket.results()), (2, (3, None)), "{size}");
            assert_eq!(crate::peer::testing::text(&test_socket.outgoing), "PONG\r\n");
        }
    }

    #[test]
    fn errors_and_invalid_lines_are_reported() {
        let long = "x".repeat(LINE_MAX);
        for (received, expected) in [
            ("-ERR 'Slow Consumer'\r\n", "Slow Consumer"),
            ("HTTP/1.1 400 Bad Request\r\n", "not NATS"),
            ("MSG BENCH.00002 1 many\r\n", "no valid length"),
            ("MSG BENCH.00002 1 9999999999\r\n", "no valid length"),
            ("MSG BENCH.00002 1 1\r\nabc\r\n", "longer than its length"),
            ("MSG BENCH.00002 1 5\r\nhello\r\n", "did not publish"),
            (&long, "a line has more than"),
        ] {
            let mut test_socket = TestSocket::new();
            test_socket.receive(&server(), received.as_bytes());
            let (deliveries, failure) = test_socket.results();
            assert!(
                deliveries == 0 && failure.is_some_and(|failure| failure.contains(expected)),
                "{received}: {failure:?}"
            );
        }
    }
}
