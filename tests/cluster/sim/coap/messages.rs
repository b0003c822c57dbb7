//! Requests and responses as clients see them, and payloads of which each block says the number of its message.

use tickwire_coap::packet::{Block, Code, Header, Outgoing, Packet, Token, option};

/// The size of the smallest block.
const CELL_BYTES: usize = 16;

/// A payload of a multiple of 16 bytes.
pub(super) fn payload_of(number: u64, len: usize) -> Vec<u8> {
    format!("message {number:08}").repeat(len / CELL_BYTES).into()
}

/// The number of the message that a payload or a block belongs to.
pub(super) fn number_in(payload: &[u8]) -> Option<u64> {
    str::from_utf8(payload.get(..CELL_BYTES)?).ok()?.strip_prefix("message ")?.parse().ok()
}

#[derive(Debug, Clone)]
pub(super) struct Request {
    pub(super) method: Code,
    pub(super) path: String,
    pub(super) token: Token,
    pub(super) options: Vec<(u16, Vec<u8>)>,
    pub(super) payload: Vec<u8>,
}

impl Request {
    pub(super) fn new(method: Code, path: &str) -> Self {
        Self { method, path: path.to_owned(), token: Token::default(), options: Vec::new(), payload: Vec::new() }
    }

    pub(super) fn on_topic(method: Code, topic: &str) -> Self {
        Self::new(method, &format!("ps/{topic}"))
    }

    pub(super) fn with(mut self, option: u16, value: impl Into<Vec<u8>>) -> Self {
        self.options.push((option, value.into()));
        self
    }

    pub(super) fn with_number(self, option: u16, number: u32) -> Self {
        self.with(option, &number.to_be_bytes()[number.leading_zeros() as usize / 8..])
    }

    pub(super) fn with_payload(self, payload: impl Into<Vec<u8>>) -> Self {
        Self { payload: payload.into(), ..self }
    }

    /// A datagram, or without a header a frame.
    pub(super) fn write(&self, header: Option<Header>) -> Vec<u8> {
        let mut message = Outgoing::new(header, self.method, self.token);
        for segment in self.path.split('/').filter(|_| !self.path.is_empty()) {
            message.bytes(option::URI_PATH, segment.as_bytes());
        }
        for (option, value) in &self.options {
            message.bytes(*option, value);
        }
        let mut bytes = Vec::new();
        message.write(&self.payload, &mut bytes);
        bytes
    }
}

/// An acknowledgement or a reset.
pub(super) fn empty(header: Header) -> Vec<u8> {
    Request::new(Code::EMPTY, "").write(Some(header))
}

/// A response or a notification.
#[derive(Debug, Clone)]
pub(super) struct Response {
    pub(super) code: Code,
    /// The topic of a notification for a filter.
    pub(super) topic: String,
    pub(super) block: Option<Block>,
    pub(super) etag: Option<Vec<u8>>,
    pub(super) payload: Vec<u8>,
}

impl Response {
    pub(super) fn of(packet: &Packet<'_>) -> Self {
        let levels = packet.options.filter(|(number, _)| *number == option::LOCATION_PATH);
        Self {
            code: packet.code,
            topic: levels.map(|(_, level)| String::from_utf8_lossy(level)).collect::<Vec<_>>().join("/"),
            block: packet.options.get(option::BLOCK2).and_then(Block::read),
            etag: packet.options.get(option::ETAG).map(<[u8]>::to_vec),
            payload: packet.payload.to_vec(),
        }
    }

    pub(super) fn has_more(&self) -> bool {
        self.block.is_some_and(|block| block.has_more)
    }
}
