//! Simple blocking clients that do one step at a time and check every message.

use std::{
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::{SocketAddr, TcpStream},
};

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::Value;

use crate::server::PATIENCE;

// The first bytes of WebSocket frames.
const TEXT: u8 = 0x81;
const PING: u8 = 0x89;
const PONG: u8 = 0x8a;

/// A connection that speaks HTTP/1.1.
pub(crate) struct Http(pub(crate) BufReader<TcpStream>);

impl Http {
    pub(crate) fn connect(address: SocketAddr) -> Result<Self> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        Ok(Self(BufReader::new(stream)))
    }

    pub(crate) fn send(&mut self, bytes: &[u8]) -> Result<()> {
        Ok(self.0.get_mut().write_all(bytes)?)
    }

    /// The status line of a response, and the length of its body if there is a content-length.
    pub(crate) fn head(&mut self) -> Result<(String, Option<usize>)> {
        let (mut status, mut length) = (String::new(), None);
        loop {
            let mut line = String::new();
            ensure!(self.0.read_line(&mut line)? > 0, "the server closed the connection");
            let line = line.trim_end();
            if line.is_empty() {
                return Ok((status, length));
            }
            if status.is_empty() {
                status = line.to_owned();
            } else if let Some((name, value)) = line.split_once(':')
                && name.eq_ignore_ascii_case("content-length")
            {
                length = Some(value.trim().parse().context("content-length")?);
            }
        }
    }

    pub(crate) fn body(&mut self, length: usize) -> Result<Vec<u8>> {
        let mut body = vec![0; length];
        self.0.read_exact(&mut body)?;
        Ok(body)
    }
}

/// A Phoenix WebSocket with protocol version 1 or 2.
pub(crate) struct Socket {
    http: Http,
    format: Format,
    next_ref: u32,
    skips_status: bool,
}

/// The format of messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    V1,
    V2,
    /// V2 with compressed messages from the server.
    Deflate,
}

impl Socket {
    pub(crate) fn open(address: SocketAddr, format: Format) -> Result<Self> {
        let mut http = Http::connect(address)?;
        let vsn = if format == Format::V1 { "1.0.0" } else { "2.0.0" };
        let extension = if format == Format::Deflate { "sec-websocket-extensions: permessage-deflate\r\n" } else { "" };
        // The headers of a typical browser, because parsing them is part of the cost.
        let request = format!(
            "GET /socket/websocket?vsn={vsn} HTTP/1.1\r\nhost: {address}\r\nconnection: Upgrade\r\npragma: no-cache\r\n\
             cache-control: no-cache\r\nuser-agent: Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 Chrome/140.0.0.0\r\n\
             upgrade: websocket\r\norigin: http://{address}\r\nsec-websocket-version: 13\r\naccept-encoding: gzip, deflate, br\r\n\
             accept-language: en-GB,en;q=0.9\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n{extension}\r\n"
        );
        http.send(request.as_bytes())?;
        let (status, _) = http.head()?;
        ensure!(status.starts_with("HTTP/1.1 101"), "expected status 101 for the upgrade, got {status}");
        Ok(Self { http, format, next_ref: 0, skips_status: false })
    }

    /// Ignores `status` events. The owner of a symbol may confirm its status after a join at another node.
    pub(crate) fn skipping_status(self) -> Self {
        Self { skips_status: true, ..self }
    }

    /// Sends a message and waits for the reply.
    pub(crate) fn ask(&mut self, topic: &str, event: &str, payload: &str) -> Result<()> {
        self.reply_to(topic, event, payload).map(drop)
    }

    fn reply_to(&mut self, topic: &str, event: &str, payload: &str) -> Result<Vec<u8>> {
        self.next_ref += 1;
        let number = self.next_ref;
        let text = match self.format {
            Format::V1 => {
                format!(
                    r#"{{"topic":"{topic}","event":"{event}","payload":{payload},"ref":"{number}","join_ref":"1"}}"#
                )
            }
            // Messages on a channel have the join's ref as their join_ref. Heartbeats have none.
            Format::V2 | Format::Deflate if topic == "phoenix" => {
                format!(r#"[null,"{number}","{topic}","{event}",{payload}]"#)
            }
            Format::V2 | Format::Deflate if event == "phx_join" => {
                format!(r#"["{number}","{number}","{topic}","{event}",{payload}]"#)
            }
            Format::V2 | Format::Deflate => format!(r#"["1","{number}","{topic}","{event}",{payload}]"#),
        };
        self.send(TEXT, text.as_bytes())?;
        let (_, answer) = self.message()?;
        // Compressed replies are not checked.
        let ok = self.format == Format::Deflate || contains(&answer, br#""status":"ok""#);
        ensure!(ok, "expected an ok reply to {text}, got {}", String::from_utf8_lossy(&answer));
        Ok(answer)
    }

    pub(crate) fn join(&mut self, topic: &str) -> Result<()> {
        self.ask(topic, "phx_join", "{}")
    }

    /// Returns the response in the reply. It needs [`Format::V2`].
    pub(crate) fn join_ticker(&mut self, symbol: &str, parameters: &Value) -> Result<Value> {
        let reply = self.reply_to(&format!("ticker:{symbol}"), "phx_join", &parameters.to_string())?;
        Ok(serde_json::from_slice::<Value>(&reply)?[4]["response"].take())
    }

    fn send(&mut self, first_byte: u8, text: &[u8]) -> Result<()> {
        const MASK: [u8; 4] = [0x37, 0xfa, 0x21, 0x3d];
        let mut frame = vec![first_byte];
        match u8::try_from(text.len()) {
            Ok(len) if len < 126 => frame.push(0x80 | len),
            _ => {
                frame.push(0x80 | 126);
                frame.extend(u16::try_from(text.len()).context("messages must be shorter than 64 KiB")?.to_be_bytes());
            }
        }
        frame.extend(MASK);
        frame.extend(text.iter().zip(MASK.iter().cycle()).map(|(byte, mask)| byte ^ mask));
        self.http.send(&frame)
    }

    /// Reads this number of broadcasts. Conflated or unread updates would make a run cheaper than the other, so they are errors.
    pub(crate) fn deliveries(&mut self, event: &str, count: usize) -> Result<()> {
        let event = format!("\"{event}\"");
        for _ in 0..count {
            let (compressed, payload) = self.message()?;
            ensure!(compressed == (self.format == Format::Deflate), "unexpected compression of a frame");
            let good = compressed || contains(&payload, event.as_bytes()) && !contains(&payload, br#","n":"#);
            ensure!(good, "expected one {event}, got {}", String::from_utf8_lossy(&payload));
        }
        Ok(())
    }

    /// Reads updates until their `n` adds up to this number. It needs [`Format::V2`].
    pub(crate) fn conflated_updates(&mut self, mut count: usize) -> Result<()> {
        while count > 0 {
            let text = String::from_utf8(self.message()?.1)?;
            let n = text.rsplit_once(r#","n":"#).map_or(Ok(1), |(_, n)| n.trim_end_matches("}]").parse())?;
            ensure!(text.contains(r#""update""#) && n <= count, "expected up to {count} updates, got {text}");
            count -= n;
        }
        Ok(())
    }

    /// Reads the rows of a watchlist, whose first field is `seq`, until they stand for this number of updates.
    pub(crate) fn rows(&mut self, count: usize) -> Result<()> {
        let mut left = count as u64;
        while left > 0 {
            let event = serde_json::from_slice::<Value>(&self.message()?.1)?[4].take();
            let sum = |list: &str, column: usize| -> u64 {
                event[list].as_array().into_iter().flatten().filter_map(|row| row[column].as_u64()).sum()
            };
            let updates = sum("whole", 2) + sum("changed", 1);
            ensure!((1..=left).contains(&updates), "expected up to {left} updates, got {event}");
            left -= updates;
        }
        Ok(())
    }

    /// Reads the next frame that is not skipped.
    fn message(&mut self) -> Result<(bool, Vec<u8>)> {
        loop {
            let (compressed, payload) = self.frame()?;
            if !(self.skips_status && contains(&payload, br#","status","#)) {
                return Ok((compressed, payload));
            }
        }
    }

    /// Reads a frame. Returns whether it is compressed, and its payload.
    fn frame(&mut self) -> Result<(bool, Vec<u8>)> {
        let stream = &mut self.http.0;
        let mut head = [0; 2];
        stream.read_exact(&mut head)?;
        let len = match head[1] {
            126 => {
                let mut len = [0; 2];
                stream.read_exact(&mut len)?;
                u16::from_be_bytes(len).into()
            }
            127.. => bail!("expected an unmasked frame below 64 KiB, got the header {head:?}"),
            len => usize::from(len),
        };
        let mut payload = vec![0; len];
        stream.read_exact(&mut payload)?;
        if head[0] == PING {
            self.send(PONG, &payload)?;
            return self.frame();
        }
        ensure!(head[0] & !0x40 == TEXT, "expected a text frame, got {head:?} {}", String::from_utf8_lossy(&payload));
        Ok((head[0] & 0x40 != 0, payload))
    }
}

/// A stream of server-sent events.
pub(crate) struct Events(BufReader<TcpStream>);

impl Events {
    /// Opens a stream and reads the initial snapshot.
    pub(crate) fn open(address: SocketAddr, topic: &str) -> Result<Self> {
        let mut http = Http::connect(address)?;
        http.send(format!("GET /v1/stream?topics={topic} HTTP/1.1\r\nhost: {address}\r\n\r\n").as_bytes())?;
        let (status, _) = http.head()?;
        ensure!(status.starts_with("HTTP/1.1 200"), "expected status 200 for the stream, got {status}");
        let mut events = Self(http.0);
        events.deliveries("snapshot", 1)?;
        Ok(events)
    }

    /// Reads this number of events of one kind.
    pub(crate) fn deliveries(&mut self, event: &str, count: usize) -> Result<()> {
        let mut line = String::new();
        let mut seen = 0;
        while seen < count {
            line.clear();
            ensure!(self.0.read_line(&mut line)? > 0, "the stream ended early");
            ensure!(!line.contains(r#","n":"#), "{line}");
            if let Some(kind) = line.strip_prefix("event:") {
                ensure!(kind.trim() == event, "expected {event}, got {line}");
            }
            seen += usize::from(line.starts_with("data:"));
        }
        Ok(())
    }
}

fn contains(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}
