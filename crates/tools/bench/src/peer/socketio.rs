//! Socket.IO with version 5 of its protocol, only over WebSocket: <https://socket.io/docs/v4/socket-io-protocol/>. The server is
//! `bench/peers/server.mjs`. A socket names its rooms when it connects, and each room receives the updates that are published for it.

use std::{
    collections::VecDeque,
    io::Write as _,
    net::SocketAddr,
    time::{Duration, Instant},
};

use crate::{
    BenchError,
    adapter::{DueQuote, MessageContext, PublishOutcome, Publisher, PublisherOptions, ServerAdapter, write_frame},
    frames::Opcode,
    payload::{self, QuoteBuilder},
    peer::{ACK_TIMEOUT, EPOCH, link::WebSocket},
    report::record,
    scan,
    tickwire::upgrade,
};

const PATH: &str = "socket.io/?EIO=4&transport=websocket";
/// The parts of an update: an event (2) in a message (4).
const UPDATE: &[u8] = br#"42["update","#;
const END: &[u8] = b"]";
/// The event that confirms that a socket is in its rooms.
const JOINED: &[u8] = br#"42["joined"]"#;
/// Largest number of unacknowledged batches. Then the publisher waits, and its quotes become late.
const PENDING_ACKS_MAX: usize = 64;

/// A Socket.IO server.
#[derive(Debug)]
pub(crate) struct SocketIo {
    /// The port.
    pub(crate) socket: SocketAddr,
}

impl ServerAdapter for SocketIo {
    fn address(&self) -> SocketAddr {
        self.socket
    }

    fn upgrade(&self) -> Vec<u8> {
        upgrade(&self.socket.to_string(), PATH, "")
    }

    fn subscribe(&self, symbols: &mut dyn Iterator<Item = usize>, out: &mut Vec<u8>) {
        let names: Vec<String> = symbols.map(|symbol| format!("\"{}\"", payload::name(symbol))).collect();
        write_frame(out, Opcode::Text, format!("40{{\"rooms\":[{}]}}", names.join(",")).as_bytes());
    }

    fn message(&self, payload: &[u8], context: &mut MessageContext<'_>) {
        match item(payload) {
            Ok(Item::Update(json)) => match scan::payload(json) {
                Some(update) => context.update(&update),
                None => context.fail("received an update that the bench did not publish".to_owned()),
            },
            Ok(Item::Joined) => context.joined_all(EPOCH.as_bytes()),
            Ok(Item::Ping) => context.reply(Opcode::Text, b"3"),
            Ok(Item::Connected | Item::Ack) => {}
            Err(problem) => context.fail(problem),
        }
    }

    fn heartbeat(&self, _out: &mut Vec<u8>) {
        // The server sends pings, and the client only answers them.
    }

    fn publisher(&self, options: &PublisherOptions) -> Result<Box<dyn Publisher>, BenchError> {
        let mut socket = WebSocket::open(self.socket, &self.upgrade())?;
        socket.queue(br#"40{"rooms":[]}"#);
        socket.flush()?;
        let mut connected = false;
        let deadline = Instant::now() + ACK_TIMEOUT;
        while !connected {
            socket.receive(Some(deadline), |message| {
                connected |= item(message)? == Item::Joined;
                Ok(())
            })?;
        }
        let (builder, outcome) = (QuoteBuilder::new(options.payload), PublishOutcome::new());
        Ok(Box::new(Sender { socket, builder, text: Vec::new(), open: VecDeque::new(), sent: 0, outcome }))
    }
}

/// A message of the server.
#[derive(Debug, PartialEq, Eq)]
enum Item<'a> {
    Update(&'a [u8]),
    Joined,
    Ping,
    /// The connection is open, on the level of Engine.IO or Socket.IO.
    Connected,
    /// A batch was received.
    Ack,
}

#[inline]
fn item(message: &[u8]) -> Result<Item<'_>, String> {
    if let Some(rest) = message.strip_prefix(UPDATE) {
        return rest.strip_suffix(END).map(Item::Update).ok_or_else(|| unexpected(message));
    }
    match message {
        JOINED => Ok(Item::Joined),
        [b'2', ..] => Ok(Item::Ping),
        [b'0', b'{', ..] | [b'4', b'0', ..] => Ok(Item::Connected),
        [b'4', b'3', ..] => Ok(Item::Ack),
        _ => Err(unexpected(message)),
    }
}

#[cold]
fn unexpected(message: &[u8]) -> String {
    format!("unexpected message: {}", String::from_utf8_lossy(&message[..message.len().min(200)]))
}

/// The connection of a publisher.
struct Sender {
    socket: WebSocket,
    builder: QuoteBuilder,
    text: Vec<u8>,
    /// The times when the unacknowledged batches were sent.
    open: VecDeque<Instant>,
    sent: u64,
    outcome: PublishOutcome,
}

impl Sender {
    fn receive(&mut self, deadline: Option<Instant>) -> Result<(), BenchError> {
        let Self { socket, open, outcome, .. } = self;
        let mut pinged = false;
        socket.receive(deadline, |message| {
            match item(message)? {
                Item::Ack => {
                    if let Some(since) = open.pop_front() {
                        record(&mut outcome.acknowledged, since.elapsed());
                    }
                }
                Item::Ping => pinged = true,
                Item::Update(_) | Item::Joined | Item::Connected => {}
            }
            Ok(())
        })?;
        if pinged {
            socket.queue(b"3");
        }
        socket.flush()
    }

    /// Waits until at most `open` batches are unacknowledged.
    fn wait_for_acks(&mut self, open: usize, timeout: Duration) -> Result<(), BenchError> {
        let deadline = Instant::now() + timeout;
        while self.open.len() > open {
            self.receive(Some(deadline))?;
        }
        Ok(())
    }
}

impl Publisher for Sender {
    fn send(&mut self, batch: &[DueQuote]) -> Result<(), BenchError> {
        self.text.clear();
        let mut before: &[u8] = b"420[\"publish\",[";
        for due in batch {
            self.text.extend_from_slice(before);
            // Writing to a `Vec` does not fail.
            let _ = write!(self.text, "\"{}\",", payload::name(due.symbol));
            self.builder.update(due, EPOCH, &mut self.text);
            before = b",";
        }
        self.text.extend_from_slice(b"]]");
        self.socket.queue(&self.text);
        self.socket.flush()?;
        self.open.push_back(Instant::now());
        self.sent += batch.len() as u64;
        self.receive(None)?;
        self.wait_for_acks(PENDING_ACKS_MAX, ACK_TIMEOUT)
    }

    fn finish(mut self: Box<Self>, timeout: Duration) -> Result<PublishOutcome, BenchError> {
        self.wait_for_acks(0, timeout)?;
        Ok(PublishOutcome { accepted: self.sent, ..self.outcome })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer::testing::{TestSocket, subscription, text, update};

    fn server() -> SocketIo {
        SocketIo { socket: "127.0.0.1:1".parse().unwrap() }
    }

    #[test]
    fn rooms_are_sent_when_connecting() {
        assert_eq!(subscription(&server()), r#"40{"rooms":["BENCH.00002","BENCH.00003"]}"#);
    }

    #[test]
    fn messages_of_the_server_are_recognized() {
        let mut test_socket = TestSocket::new();
        // Messages of Socket.IO 4.8.4.
        let opening = [
            r#"0{"sid":"vMFWhSTdYISp27kpAAAA","upgrades":[],"pingInterval":25000,"pingTimeout":20000,"maxPayload":1000000}"#,
            r#"40{"sid":"6-3ARseSigFJMfm3AAAA"}"#,
            r#"42["joined"]"#,
        ];
        for message in opening {
            test_socket.receive(&server(), message.as_bytes());
        }
        assert_eq!((test_socket.answered, test_socket.results()), (2, (0, None)));
        for message in [format!(r#"42["update",{}]"#, update(2, 1)), "2".to_owned(), "430[]".to_owned()] {
            test_socket.receive(&server(), message.as_bytes());
        }
        assert_eq!((test_socket.results(), text(&test_socket.outgoing)), ((1, None), "3".to_owned()));
    }

    #[test]
    fn refusals_and_unknown_messages_are_reported() {
        for (received, expected) in [
            (r#"44{"message":"not authorized"}"#, "not authorized"),
            (r#"42["update",{"x":1}]"#, "did not publish"),
            (r#"42["update",{"x":1}"#, "unexpected message"),
            ("41", "unexpected message"),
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
