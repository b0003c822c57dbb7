//! Publishes with `POST /v1/quotes`: one connection, one batch after another.

use std::{
    io::{self, Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    time::{Duration, Instant},
};

use serde::Deserialize;
use tickwire_proto::v1::Quote;

use crate::{
    BenchError, Via,
    adapter::{DueQuote, PublishOutcome, Publisher, PublisherOptions},
    payload::{self, QuoteBuilder},
    report::record,
};

/// How long a response may take.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Largest response. A longer one is not from Tickwire.
const ANSWER_MAX: usize = 1 << 20;

/// An HTTP connection that sends one request after another.
#[derive(Debug)]
pub struct Connection {
    stream: TcpStream,
    address: SocketAddr,
    request: Vec<u8>,
    answer: Vec<u8>,
}

/// Publishes over HTTP.
pub(crate) struct HttpPublisher {
    connection: Connection,
    via: Via,
    /// The head of the request, without `Content-Length`.
    head: String,
    builder: QuoteBuilder,
    body: Vec<u8>,
    outcome: PublishOutcome,
}

/// The response to a batch.
#[derive(Debug, Deserialize)]
struct Answer {
    accepted: u64,
    #[serde(default)]
    rejected_total: u64,
    #[serde(default)]
    rejected: Vec<Rejected>,
}

#[derive(Debug, Deserialize)]
struct Rejected {
    error: String,
}

impl HttpPublisher {
    /// Connects.
    ///
    /// # Errors
    /// If the server cannot be reached.
    pub(crate) fn open(
        address: SocketAddr,
        host: &str,
        key: Option<&str>,
        via: Via,
        options: &PublisherOptions,
    ) -> Result<Self, BenchError> {
        let connection = Connection::open(address)?;
        let kind = match via {
            Via::Csv => "text/csv",
            Via::Ndjson => "application/x-ndjson",
            Via::Json | Via::Grpc => "application/json",
        };
        let key = key.map(|key| format!("Authorization: Bearer {key}\r\n")).unwrap_or_default();
        if key.bytes().filter(|byte| byte.is_ascii_control()).count() > 2 {
            return Err(BenchError::Option(
                "the API key contains characters that are not allowed in a header".to_owned(),
            ));
        }
        let head = format!("POST /v1/quotes HTTP/1.1\r\nHost: {host}\r\n{key}Content-Type: {kind}\r\n");
        Ok(Self {
            connection,
            via,
            head,
            builder: QuoteBuilder::new(options.payload),
            body: Vec::new(),
            outcome: PublishOutcome::new(),
        })
    }
}

impl Connection {
    /// Connects.
    ///
    /// # Errors
    /// If the server cannot be reached.
    pub fn open(address: SocketAddr) -> Result<Self, BenchError> {
        let unreachable = BenchError::unreachable(address);
        let stream = TcpStream::connect_timeout(&address, TIMEOUT).map_err(unreachable)?;
        stream.set_nodelay(true).map_err(unreachable)?;
        stream.set_read_timeout(Some(TIMEOUT)).map_err(unreachable)?;
        stream.set_write_timeout(Some(TIMEOUT)).map_err(unreachable)?;
        Ok(Self { stream, address, request: Vec::new(), answer: Vec::new() })
    }

    /// Sends a request and returns the status and body of the response. `head` has no `Content-Length` and no blank line.
    ///
    /// # Errors
    /// If the connection is lost, or the response is invalid.
    pub fn request(&mut self, head: &str, body: &[u8]) -> Result<(u16, Vec<u8>), BenchError> {
        self.request.clear();
        self.request.extend_from_slice(head.as_bytes());
        // Writing to a `Vec` does not fail.
        let _ = write!(self.request, "Content-Length: {}\r\n\r\n", body.len());
        self.request.extend_from_slice(body);
        let sent = self.stream.write_all(&self.request).and_then(|()| self.answer());
        sent.map_err(|error| self.refused(format!("the connection was lost: {error}")))
    }

    /// An error with the address of the server.
    pub fn refused(&self, problem: impl Into<String>) -> BenchError {
        BenchError::Refused { address: self.address.to_string(), problem: problem.into() }
    }

    /// Reads the status and the body of the next response.
    fn answer(&mut self) -> io::Result<(u16, Vec<u8>)> {
        loop {
            if let Some((status, body)) = split(&self.answer)? {
                let answer = (status, self.answer[body.clone()].to_vec());
                self.answer.drain(..body.end);
                return Ok(answer);
            }
            if self.answer.len() > ANSWER_MAX {
                return Err(io::Error::other("the response is too long"));
            }
            let mut chunk = [0; 4096];
            match self.stream.read(&mut chunk)? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                len => self.answer.extend_from_slice(&chunk[..len]),
            }
        }
    }
}

/// The status and the range of the body, if the bytes contain a complete response.
fn split(bytes: &[u8]) -> io::Result<Option<(u16, std::ops::Range<usize>)>> {
    let Some(head) = memchr::memmem::find(bytes, b"\r\n\r\n") else { return Ok(None) };
    let text = String::from_utf8_lossy(&bytes[..head]);
    let mut lines = text.split("\r\n");
    let status = lines.next().and_then(|line| line.split(' ').nth(1)).and_then(|status| status.parse().ok());
    let length = lines.find_map(|line| {
        let (name, value) = line.split_once(':')?;
        name.eq_ignore_ascii_case("content-length").then(|| value.trim().parse().ok())?
    });
    match (status, length) {
        (Some(status), Some(length)) => {
            let body = head + 4..usize::saturating_add(head + 4, length);
            Ok((bytes.len() >= body.end).then_some((status, body)))
        }
        _ => Err(io::Error::other(format!("invalid response: {text}"))),
    }
}

/// Appends a batch as the body of a request.
fn write_body(builder: &mut QuoteBuilder, via: Via, batch: &[DueQuote], body: &mut Vec<u8>) {
    match via {
        Via::Csv => {
            for (index, due) in batch.iter().enumerate() {
                let quote = builder.quote(due);
                if index == 0 {
                    body.extend_from_slice(b"symbol,bid,ask,bid_size,ask_size,last,last_size,ts\n");
                }
                row(quote, body);
            }
        }
        Via::Json | Via::Ndjson | Via::Grpc => {
            let (open, between, close): (&[u8], &[u8], &[u8]) =
                if via == Via::Ndjson { (b"", b"}\n", b"}\n") } else { (b"[", b"},", b"}]") };
            body.extend_from_slice(open);
            for (index, due) in batch.iter().enumerate() {
                if index > 0 {
                    body.extend_from_slice(between);
                }
                payload::fields(builder.quote(due), body);
            }
            body.extend_from_slice(close);
        }
    }
}

fn row(quote: &Quote, body: &mut Vec<u8>) {
    let texts =
        [&quote.symbol, &quote.bid, &quote.ask, &quote.bid_size, &quote.ask_size, &quote.last, &quote.last_size];
    for text in texts {
        body.extend_from_slice(text.as_bytes());
        body.push(b',');
    }
    // Writing to a `Vec` does not fail.
    let _ = writeln!(body, "{}", quote.ts);
}

impl Publisher for HttpPublisher {
    fn send(&mut self, batch: &[DueQuote]) -> Result<(), BenchError> {
        self.body.clear();
        write_body(&mut self.builder, self.via, batch, &mut self.body);
        let began = Instant::now();
        let (status, body) = self.connection.request(&self.head, &self.body)?;
        record(&mut self.outcome.acknowledged, began.elapsed());
        let answer: Answer = match serde_json::from_slice(&body) {
            Ok(answer) if (200..300).contains(&status) => answer,
            _ => return Err(self.connection.refused(format!("{status}: {}", String::from_utf8_lossy(&body)))),
        };
        self.outcome.accepted += answer.accepted;
        self.outcome.rejected += answer.rejected_total.max(answer.rejected.len() as u64);
        if self.outcome.reason.is_none() {
            self.outcome.reason = answer.rejected.into_iter().next().map(|rejected| rejected.error);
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

    #[test]
    fn response_is_returned_when_it_is_complete() {
        let text = b"HTTP/1.1 200 OK\r\nContent-length: 14\r\n\r\n{\"accepted\":1}HTTP/1.1 ";
        assert_eq!(
            split(text).unwrap().map(|(status, body)| (status, &text[body])),
            Some((200, &b"{\"accepted\":1}"[..]))
        );
        for len in 0..text.len() - 9 {
            assert!(split(&text[..len]).unwrap().is_none(), "{len}");
        }
        assert!(split(b"HTTP/1.1 200 OK\r\n\r\n").is_err());
    }

    #[test]
    fn json_ndjson_and_csv_contain_the_same_quotes() {
        let batch = [0, 1].map(|symbol| DueQuote { symbol, seq: 7, due_us: 5, is_trade: false });
        let body = |via| {
            let mut body = Vec::new();
            write_body(&mut QuoteBuilder::new(200), via, &batch, &mut body);
            String::from_utf8(body).unwrap()
        };
        let array: Vec<serde_json::Value> = serde_json::from_str(&body(Via::Json)).unwrap();
        let lines: Vec<serde_json::Value> =
            body(Via::Ndjson).lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        assert_eq!(array, lines);
        assert_eq!((array.len(), &array[1]["symbol"]), (2, &"BENCH.00001".into()));
        let table = body(Via::Csv);
        let rows: Vec<usize> = table.lines().map(|line| line.split(',').count()).collect();
        assert_eq!(rows, [8, 8, 8]);
    }
}
