//! Centrifugo with its JSON protocol over WebSocket, <https://centrifugal.dev/docs/transports/client_protocol>. A message contains one or
//! more objects, each on its own line.
//!
//! Quotes are published with the HTTP API, over one connection, with one batch per request. A client could publish too, but then every
//! publication would contain information about that client.

use std::{
    io::Write as _,
    net::SocketAddr,
    time::{Duration, Instant},
};

use memchr::memmem;
use serde::Deserialize;

use crate::{
    BenchError,
    adapter::{DueQuote, MessageContext, PublishOutcome, Publisher, PublisherOptions, ServerAdapter, write_frame},
    frames::Opcode,
    http::Connection,
    payload::{self, QuoteBuilder},
    peer::EPOCH,
    report::record,
    scan,
    tickwire::upgrade,
};

const PATH: &str = "connection/websocket";
/// The first command of a client. The server is configured to accept clients without a token.
const CONNECT: &[u8] = br#"{"id":1,"connect":{}}"#;
/// The id of the first subscription of a socket.
const FIRST: u64 = 2;
/// The parts of a publication, for channels without history.
const PUSH: &[u8] = br#"{"push":{"channel":""#;
const DATA: &[u8] = br#"","pub":{"data":"#;
const END: &[u8] = b"}}}";

/// Largest number of quotes in a request. The response to a larger one would use chunked encoding, which [`Connection`] does not support.
const REQUEST_QUOTES: usize = 100;

/// A Centrifugo server.
#[derive(Debug)]
pub(crate) struct Centrifugo {
    /// The public port.
    pub(crate) socket: SocketAddr,
}

impl ServerAdapter for Centrifugo {
    fn address(&self) -> SocketAddr {
        self.socket
    }

    fn upgrade(&self) -> Vec<u8> {
        upgrade(&self.socket.to_string(), PATH, "")
    }

    fn subscribe(&self, symbols: &mut dyn Iterator<Item = usize>, out: &mut Vec<u8>) {
        let mut text = CONNECT.to_vec();
        for (symbol, id) in symbols.zip(FIRST..) {
            // Writing to a `Vec` does not fail.
            let _ = write!(text, "\n{{\"id\":{id},\"subscribe\":{{\"channel\":\"{}\"}}}}", payload::name(symbol));
        }
        write_frame(out, Opcode::Text, &text);
    }

    fn message(&self, payload: &[u8], context: &mut MessageContext<'_>) {
        for line in lines(payload) {
            match item(line) {
                Ok(Item::Data(json)) => match scan::payload(json) {
                    Some(update) => context.update(&update),
                    None => context.fail("received a publication that the bench did not publish".to_owned()),
                },
                Ok(Item::Ping) => context.reply(Opcode::Text, b"{}"),
                Ok(Item::Reply(id)) if id >= FIRST => {
                    let slot = usize::try_from(id - FIRST).unwrap_or(usize::MAX);
                    if slot < context.layout.topics_per_socket {
                        let symbol = context.layout.symbol(context.socket, slot);
                        context.joined(symbol, EPOCH.as_bytes(), 0);
                    }
                }
                Ok(Item::Reply(_)) => {}
                Err(problem) => context.fail(problem),
            }
        }
    }

    fn heartbeat(&self, _out: &mut Vec<u8>) {
        // The server sends pings, and the client only answers them.
    }

    fn publisher(&self, options: &PublisherOptions) -> Result<Box<dyn Publisher>, BenchError> {
        let connection = Connection::open(self.socket)?;
        let head = format!("POST /api/batch HTTP/1.1\r\nHost: {}\r\nContent-Type: application/json\r\n", self.socket);
        let (builder, outcome) = (QuoteBuilder::new(options.payload), PublishOutcome::new());
        Ok(Box::new(Sender { connection, head, builder, body: Vec::new(), outcome }))
    }
}

/// The objects of a message.
#[inline]
fn lines(message: &[u8]) -> impl Iterator<Item = &[u8]> {
    message.split(|byte| *byte == b'\n').filter(|line| !line.is_empty())
}

/// An object of a message.
#[derive(Debug, PartialEq, Eq)]
enum Item<'a> {
    /// A publication.
    Data(&'a [u8]),
    Ping,
    /// The reply to the command with this id.
    Reply(u64),
}

#[inline]
fn item(line: &[u8]) -> Result<Item<'_>, String> {
    if let Some(rest) = line.strip_prefix(PUSH) {
        let data = memmem::find(rest, DATA).and_then(|at| rest[at + DATA.len()..].strip_suffix(END));
        return data.map(Item::Data).ok_or_else(|| unexpected(line));
    }
    if line == b"{}" {
        return Ok(Item::Ping);
    }
    let Some(rest) = line.strip_prefix(br#"{"id":"#) else { return Err(unexpected(line)) };
    let digits = rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let id = std::str::from_utf8(&rest[..digits]).ok().and_then(|digits| digits.parse().ok());
    match id {
        Some(id) if !rest[digits..].starts_with(br#","error":"#) => Ok(Item::Reply(id)),
        _ => Err(unexpected(line)),
    }
}

#[cold]
fn unexpected(line: &[u8]) -> String {
    format!("unexpected message: {}", String::from_utf8_lossy(&line[..line.len().min(200)]))
}

/// The connection of a publisher.
struct Sender {
    connection: Connection,
    head: String,
    builder: QuoteBuilder,
    body: Vec<u8>,
    outcome: PublishOutcome,
}

/// The response to a batch.
#[derive(Debug, Deserialize)]
struct Answer {
    replies: Vec<Reply>,
}

#[derive(Debug, Deserialize)]
struct Reply {
    error: Option<Refusal>,
}

#[derive(Debug, Deserialize)]
struct Refusal {
    code: u32,
    message: String,
}

impl Sender {
    fn write(&mut self, batch: &[DueQuote]) {
        self.body.clear();
        let mut before: &[u8] = b"{\"commands\":[";
        for due in batch {
            self.body.extend_from_slice(before);
            // Writing to a `Vec` does not fail.
            let _ = write!(self.body, "{{\"publish\":{{\"channel\":\"{}\",\"data\":", payload::name(due.symbol));
            self.builder.update(due, EPOCH, &mut self.body);
            self.body.extend_from_slice(b"}}");
            before = b",";
        }
        self.body.extend_from_slice(b"]}");
    }

    fn take(&mut self, answer: Answer) {
        for reply in answer.replies {
            match reply.error {
                None => self.outcome.accepted += 1,
                Some(Refusal { code, message }) => {
                    self.outcome.rejected += 1;
                    self.outcome.reason.get_or_insert_with(|| format!("{code}: {message}"));
                }
            }
        }
    }
}

impl Publisher for Sender {
    fn send(&mut self, batch: &[DueQuote]) -> Result<(), BenchError> {
        for part in batch.chunks(REQUEST_QUOTES) {
            self.write(part);
            let began = Instant::now();
            let (status, body) = self.connection.request(&self.head, &self.body)?;
            record(&mut self.outcome.acknowledged, began.elapsed());
            match serde_json::from_slice(&body) {
                Ok(answer) if status == 200 => self.take(answer),
                _ => return Err(self.connection.refused(format!("{status}: {}", String::from_utf8_lossy(&body)))),
            }
        }
        Ok(())
    }

    fn finish(self: Box<Self>, _patience: Duration) -> Result<PublishOutcome, BenchError> {
        Ok(self.outcome)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer::testing::{TestSocket, subscription, text, update};

    fn server() -> Centrifugo {
        Centrifugo { socket: "127.0.0.1:1".parse().unwrap() }
    }

    /// Messages of Centrifugo 6.9.1.
    const SUBSCRIBED: &str = concat!(
        r#"{"id":1,"connect":{"client":"081a1697-3373-4469-b0f5-1cf0ea0142c4","version":"6.9.1 OSS","ping":25,"pong":true}}"#,
        "\n",
        r#"{"id":2,"subscribe":{}}"#,
        "\n",
        r#"{"id":3,"subscribe":{}}"#,
    );

    fn push(symbol: usize, seq: u64) -> String {
        format!(r#"{{"push":{{"channel":"BENCH.{symbol:05}","pub":{{"data":{}}}}}}}"#, update(symbol, seq))
    }

    #[test]
    fn connect_and_subscriptions_are_sent_in_one_message() {
        let expected = [
            r#"{"id":1,"connect":{}}"#,
            r#"{"id":2,"subscribe":{"channel":"BENCH.00002"}}"#,
            r#"{"id":3,"subscribe":{"channel":"BENCH.00003"}}"#,
        ];
        assert_eq!(subscription(&server()), expected.join("\n"));
    }

    #[test]
    fn replies_publications_and_pings_are_recognized() {
        let mut test_socket = TestSocket::new();
        test_socket.receive(&server(), SUBSCRIBED.as_bytes());
        assert_eq!((test_socket.answered, test_socket.results()), (2, (0, None)));
        test_socket.receive(&server(), [push(2, 1), push(3, 1), "{}".to_owned(), push(2, 2)].join("\n").as_bytes());
        assert_eq!((test_socket.results(), text(&test_socket.outgoing)), ((3, None), "{}".to_owned()));
    }

    #[test]
    fn refusals_and_unknown_messages_are_reported() {
        for (received, expected) in [
            (r#"{"id":2,"error":{"code":103,"message":"permission denied"}}"#, "permission denied"),
            (r#"{"push":{"channel":"BENCH.00002","pub":{"data":{"x":1}}}}"#, "did not publish"),
            (r#"{"push":{"channel":"BENCH.00002","unsubscribe":{"code":2500}}}"#, "unsubscribe"),
            ("garbage", "garbage"),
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
