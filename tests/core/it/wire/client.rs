//! A WebSocket client that shares no code with the server. It reads and writes raw frames, and shows every frame that it gets.

use std::{
    io::{Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    time::{Duration, Instant},
};

use flate2::{Compress, Compression, Decompress, FlushCompress, FlushDecompress};
use serde::Deserialize;
use serde_json::{Value, json, value::RawValue};

/// Longer than any successful operation takes.
pub(super) const PATIENCE: Duration = Duration::from_secs(20);

/// The key in RFC 6455 §1.3, and the server's answer to it.
pub(super) const KEY: &str = "dGhlIHNhbXBsZSBub25jZQ==";
pub(super) const ACCEPT: &str = "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=";

pub(super) const TEXT: u8 = 0x81;
pub(super) const BINARY: u8 = 0x82;
/// The bit of permessage-deflate in the first frame of a message.
pub(super) const COMPRESSED: u8 = 0x40;
pub(super) const CLOSE: u8 = 0x88;
pub(super) const PING: u8 = 0x89;
pub(super) const PONG: u8 = 0x8a;
/// Without FIN: the first frame of a fragmented message, or one in the middle.
pub(super) const TEXT_BEGIN: u8 = 0x01;
pub(super) const MORE: u8 = 0x00;
pub(super) const END: u8 = 0x80;

const MASK: [u8; 4] = [0x37, 0xfa, 0x21, 0x3d];

/// A masked client frame. `first` is the first byte of the header.
pub(super) fn frame(first: u8, payload: &[u8]) -> Vec<u8> {
    let mut out = header(first, payload.len());
    out.extend_from_slice(&MASK);
    out.extend(payload.iter().zip(MASK.iter().cycle()).map(|(byte, mask)| byte ^ mask));
    out
}

/// A client's frame header up to the mask, with the shortest form of the length.
pub(super) fn header(first: u8, len: usize) -> Vec<u8> {
    let mut out = vec![first];
    match len {
        0..=125 => out.push(0x80 | u8::try_from(len).unwrap()),
        126..=0xffff => {
            out.push(0x80 | 126);
            out.extend_from_slice(&u16::try_from(len).unwrap().to_be_bytes());
        }
        _ => {
            out.push(0x80 | 127);
            out.extend_from_slice(&(len as u64).to_be_bytes());
        }
    }
    out
}

/// Compresses a message independently of others (RFC 7692 §7.2.1). `bits` is the size of the client's window.
pub(super) fn deflate(message: &[u8], bits: u8) -> Vec<u8> {
    let mut compressor = Compress::new_with_window_bits(Compression::default(), false, bits);
    let mut out = Vec::with_capacity(message.len() + message.len() / 8 + 64);
    compressor.compress_vec(message, &mut out, FlushCompress::Sync).unwrap();
    assert_eq!(compressor.total_in(), message.len() as u64);
    assert_eq!(out.split_off(out.len() - 4), [0, 0, 0xff, 0xff]);
    out
}

/// Decompresses the message in a server frame (RFC 7692 §7.2.2).
pub(super) fn inflate(compressed: &[u8]) -> Vec<u8> {
    let input = [compressed, &[0, 0, 0xff, 0xff]].concat();
    let (mut inflater, mut out) = (Decompress::new(false), Vec::new());
    loop {
        out.reserve(64 * 1024);
        let taken = usize::try_from(inflater.total_in()).unwrap();
        inflater.decompress_vec(&input[taken..], &mut out, FlushDecompress::Sync).unwrap();
        if out.len() < out.capacity() {
            assert_eq!(inflater.total_in(), input.len() as u64);
            return out;
        }
    }
}

/// A frame from the server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Got {
    Text(String),
    Binary(Vec<u8>),
    Pong(Vec<u8>),
    /// The code and the reason.
    Close(Option<u16>, String),
}

/// A reply whose payload keeps its exact text.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Reply {
    pub(super) status: String,
    pub(super) response: Box<RawValue>,
}

/// The response to an HTTP request.
#[derive(Debug)]
pub(super) struct Answer {
    pub(super) status: u16,
    headers: Vec<(String, String)>,
    pub(super) body: Vec<u8>,
}

impl Answer {
    pub(super) fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }
}

pub(super) struct Raw {
    pub(super) stream: TcpStream,
    received: Vec<u8>,
    heartbeats: u64,
    /// Whether permessage-deflate was negotiated.
    deflate: bool,
}

impl Raw {
    pub(super) fn connect(address: SocketAddr) -> Self {
        let stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream.set_write_timeout(Some(PATIENCE)).unwrap();
        stream.set_nodelay(true).unwrap();
        Self { stream, received: Vec::new(), heartbeats: 0, deflate: false }
    }

    /// Opens a socket.
    #[track_caller]
    pub(super) fn open(address: SocketAddr, query: &str) -> Self {
        Self::open_with(address, query, b"")
    }

    /// Opens a socket and sends its first frames in the same segment as the upgrade request.
    #[track_caller]
    pub(super) fn open_with(address: SocketAddr, query: &str, behind: &[u8]) -> Self {
        let mut client = Self::connect(address);
        let mut request = request(&format!("/socket/websocket?{query}"), &upgrade_headers()).into_bytes();
        request.extend_from_slice(behind);
        client.write(&request);
        let answer = client.answer();
        assert_eq!(answer.status, 101, "{answer:?}");
        client
    }

    /// Opens a V2 socket that offers extensions. Also returns the extensions in the response.
    #[track_caller]
    pub(super) fn offer(address: SocketAddr, offer: &str) -> (Self, Option<String>) {
        let mut client = Self::connect(address);
        let mut headers = upgrade_headers();
        headers.push(("Sec-WebSocket-Extensions", offer));
        client.write(request("/socket/websocket?vsn=2.0.0", &headers).as_bytes());
        let answer = client.answer();
        assert_eq!(answer.status, 101, "{answer:?}");
        let extensions = answer.header("sec-websocket-extensions").map(str::to_owned);
        client.deflate = extensions.is_some();
        (client, extensions)
    }

    #[track_caller]
    pub(super) fn v2(address: SocketAddr) -> Self {
        Self::open(address, "vsn=2.0.0")
    }

    #[track_caller]
    pub(super) fn v1(address: SocketAddr) -> Self {
        Self::open(address, "vsn=1.0.0")
    }

    #[track_caller]
    pub(super) fn write(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).expect("the server accepts the bytes");
    }

    /// Reads the response to a request. A response with status 101 has no body.
    #[track_caller]
    pub(super) fn answer(&mut self) -> Answer {
        self.answer_to("GET")
    }

    #[track_caller]
    pub(super) fn answer_to(&mut self, method: &str) -> Answer {
        let end = loop {
            match self.received.windows(4).position(|window| window == b"\r\n\r\n") {
                Some(end) => break end + 4,
                None => assert!(self.fill(), "the connection ended within a response header: {:?}", self.received),
            }
        };
        let head = String::from_utf8(self.received.drain(..end).collect()).unwrap();
        let mut lines = head.trim_end().split("\r\n");
        let status_line = lines.next().unwrap();
        assert!(status_line.starts_with("HTTP/1.1 "), "{status_line}");
        let status = status_line[9..12].parse().unwrap();
        let headers: Vec<_> = lines
            .map(|line| line.split_once(':').unwrap())
            .map(|(name, value)| (name.to_ascii_lowercase(), value.trim().to_owned()))
            .collect();
        let mut answer = Answer { status, headers, body: Vec::new() };
        if status == 101 || method == "HEAD" {
            return answer;
        }
        let length: usize = answer.header("content-length").map_or(0, |length| length.parse().unwrap());
        while self.received.len() < length {
            assert!(self.fill(), "the connection ended within a response body");
        }
        answer.body = self.received.drain(..length).collect();
        answer
    }

    /// Reads the available bytes; `false` at the end of the connection.
    fn fill(&mut self) -> bool {
        let mut buffer = vec![0; 1 << 16];
        let read = match self.stream.read(&mut buffer) {
            Ok(read) => read,
            // If a server closes a connection before it has read everything, the client sees a reset.
            Err(error) if error.kind() == std::io::ErrorKind::ConnectionReset => 0,
            // The exit of a process that another test has started interrupts the read with a signal.
            Err(error) if error.kind() == std::io::ErrorKind::Interrupted => return self.fill(),
            Err(error) => panic!("timed out waiting for the server: {error}"),
        };
        self.received.extend_from_slice(&buffer[..read]);
        read > 0
    }

    /// Sends a text frame.
    #[track_caller]
    pub(super) fn send(&mut self, text: &str) {
        self.write(&frame(TEXT, text.as_bytes()));
    }

    /// Sends a JSON message.
    #[track_caller]
    pub(super) fn send_json(&mut self, message: &Value) {
        self.send(&message.to_string());
    }

    #[track_caller]
    pub(super) fn send_binary(&mut self, data: &[u8]) {
        self.write(&frame(BINARY, data));
    }

    /// The next frame; `None` at the end of the connection.
    #[track_caller]
    pub(super) fn next(&mut self) -> Option<Got> {
        let next = self.next_or_cut();
        assert!(next.is_some() || self.received.is_empty(), "the connection ended within a frame");
        next
    }

    /// Like [`next`](Self::next), but the connection may end within a frame.
    #[track_caller]
    pub(super) fn next_or_cut(&mut self) -> Option<Got> {
        loop {
            if let Some((got, len)) = parse(&self.received, self.deflate) {
                self.received.drain(..len);
                return Some(got);
            }
            if !self.fill() {
                return None;
            }
        }
    }

    #[track_caller]
    pub(super) fn text(&mut self) -> String {
        match self.next() {
            Some(Got::Text(text)) => text,
            other => panic!("expected a text, got {other:?}"),
        }
    }

    #[track_caller]
    pub(super) fn binary(&mut self) -> Vec<u8> {
        match self.next() {
            Some(Got::Binary(data)) => data,
            other => panic!("expected a binary frame, got {other:?}"),
        }
    }

    /// Expects this message next. The order of object keys does not matter, but there must be no others.
    #[track_caller]
    pub(super) fn expect(&mut self, message: &Value) {
        let text = self.text();
        let got: Value = serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}"));
        assert_eq!(got, *message);
    }

    /// Expects a V2 reply with the status `ok`.
    #[track_caller]
    pub(super) fn expect_ok(&mut self, join_ref: &str, msg_ref: &str, topic: &str, response: &Value) {
        self.expect(&json!([join_ref, msg_ref, topic, "phx_reply", {"status": "ok", "response": response}]));
    }

    /// Joins with V2 and expects the reply.
    #[track_caller]
    pub(super) fn join(&mut self, join_ref: &str, topic: &str, params: &Value) {
        self.send_json(&json!([join_ref, join_ref, topic, "phx_join", params]));
        self.expect_ok(join_ref, join_ref, topic, &json!({}));
    }

    /// The next message, which must be a V2 reply. Its payload keeps its exact text.
    #[track_caller]
    pub(super) fn raw_reply(&mut self) -> (Vec<Value>, Reply) {
        let text = self.text();
        let parts: Vec<Box<RawValue>> = serde_json::from_str(&text).unwrap();
        assert_eq!((parts.len(), parts[3].get()), (5, "\"phx_reply\""), "{text}");
        let head = parts[..3].iter().map(|part| serde_json::from_str(part.get()).unwrap()).collect();
        (head, serde_json::from_str(parts[4].get()).unwrap())
    }

    /// Checks that the server has sent nothing more: the next message must be the reply to a heartbeat.
    #[track_caller]
    pub(super) fn expect_nothing(&mut self) {
        self.heartbeats += 1;
        let msg_ref = format!("hb-{}", self.heartbeats);
        self.send_json(&json!([null, msg_ref, "phoenix", "heartbeat", {}]));
        self.expect(&json!([null, msg_ref, "phoenix", "phx_reply", {"status": "ok", "response": {}}]));
    }

    /// Like [`expect_nothing`](Self::expect_nothing), for V1.
    #[track_caller]
    pub(super) fn expect_nothing_v1(&mut self) {
        self.heartbeats += 1;
        let msg_ref = format!("hb-{}", self.heartbeats);
        self.send_json(&json!({"topic": "phoenix", "event": "heartbeat", "payload": {}, "ref": msg_ref}));
        self.expect(&json!({
            "topic": "phoenix", "event": "phx_reply", "payload": {"status": "ok", "response": {}}, "ref": msg_ref
        }));
    }

    /// Expects a close frame with this code, and then the end of the connection.
    #[track_caller]
    pub(super) fn expect_close(&mut self, code: u16) {
        match self.next() {
            Some(Got::Close(Some(got), reason)) => assert_eq!(got, code, "{reason}"),
            other => panic!("expected a close frame with {code}, got {other:?}"),
        }
        assert_eq!(self.next(), None, "expected the end of the connection after the close frame");
    }
}

/// Parses the first complete frame and checks the rules for server frames.
fn parse(bytes: &[u8], deflate: bool) -> Option<(Got, usize)> {
    let (&first, &second) = (bytes.first()?, bytes.get(1)?);
    let compressed = deflate && matches!(first & 0x0f, 0x1 | 0x2);
    let bits = if compressed { 0xc0 } else { 0x80 };
    assert_eq!(
        first & 0xf0,
        bits,
        "server frames must not be fragmented, and are compressed if that was negotiated: {first:#x}"
    );
    assert_eq!(second & 0x80, 0, "server frames must not be masked");
    let (len, start) = match second {
        126 => (u64::from(u16::from_be_bytes(bytes.get(2..4)?.try_into().unwrap())), 4),
        127 => (u64::from_be_bytes(bytes.get(2..10)?.try_into().unwrap()), 10),
        len => (u64::from(len), 2),
    };
    assert!(start == 2 || len > 125 && (start == 4 || len > 0xffff), "the length must have its shortest form: {len}");
    let end = start + usize::try_from(len).unwrap();
    let payload = bytes.get(start..end)?;
    let payload = if compressed { inflate(payload) } else { payload.to_vec() };
    let got = match first & 0x0f {
        0x1 => Got::Text(String::from_utf8(payload).unwrap()),
        0x2 => Got::Binary(payload),
        0x8 if payload.is_empty() => Got::Close(None, String::new()),
        0x8 => {
            let (code, reason) = payload.split_first_chunk().unwrap();
            Got::Close(Some(u16::from_be_bytes(*code)), String::from_utf8(reason.to_vec()).unwrap())
        }
        0xa => Got::Pong(payload),
        opcode => panic!("unexpected opcode from the server: {opcode:#x}"),
    };
    Some((got, end))
}

pub(super) fn upgrade_headers() -> Vec<(&'static str, &'static str)> {
    vec![
        ("Host", "localhost"),
        ("Connection", "Upgrade"),
        ("Upgrade", "websocket"),
        ("Sec-WebSocket-Version", "13"),
        ("Sec-WebSocket-Key", KEY),
    ]
}

/// A GET request.
pub(super) fn request(target: &str, headers: &[(&str, &str)]) -> String {
    method_request("GET", target, headers)
}

pub(super) fn method_request(method: &str, target: &str, headers: &[(&str, &str)]) -> String {
    let headers: String = headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
    format!("{method} {target} HTTP/1.1\r\n{headers}\r\n")
}

/// A binary client message.
pub(super) fn push(join_ref: &str, msg_ref: &str, topic: &str, event: &str, data: &[u8]) -> Vec<u8> {
    let mut out = vec![0];
    for field in [join_ref, msg_ref, topic, event] {
        out.push(u8::try_from(field.len()).unwrap());
    }
    for field in [join_ref, msg_ref, topic, event] {
        out.extend_from_slice(field.as_bytes());
    }
    out.extend_from_slice(data);
    out
}

/// Waits until a condition holds.
#[track_caller]
pub(super) fn eventually(what: &str, mut so: impl FnMut() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !so() {
        assert!(Instant::now() < deadline, "timed out: {what}");
        std::thread::yield_now();
    }
}

/// Waits between two actions of a client. No assertion may depend on it.
#[expect(clippy::disallowed_methods, reason = "it only makes a client slow; there is no condition to wait for")]
pub(super) fn pause(moment: Duration) {
    std::thread::sleep(moment);
}
