//! A socket for tests that receives recorded messages of real servers.

use crate::{
    adapter::{DueQuote, Layout, MessageContext, ServerAdapter},
    check::TopicState,
    payload::QuoteBuilder,
    peer::EPOCH,
    tally::{Tally, Window},
};

/// Two joins of a socket, for the symbols 2 and 3.
pub(super) const LAYOUT: Layout = Layout { symbols: 5, topics_per_socket: 2 };
const SOCKET: usize = 1;

/// The state of the socket.
pub(super) struct TestSocket {
    pub(super) topics: Vec<TopicState>,
    pub(super) tally: Tally,
    pub(super) outgoing: Vec<u8>,
    pub(super) answered: usize,
    carry: Vec<u8>,
}

impl TestSocket {
    pub(super) fn new() -> Self {
        let window = Window { baseline_us: 0, from_us: 0, interval_us: 10, ..Window::CLOSED };
        Self {
            topics: vec![TopicState::default(); LAYOUT.topics_per_socket],
            tally: Tally { window, ..Tally::new() },
            outgoing: Vec::new(),
            answered: 0,
            carry: Vec::new(),
        }
    }

    pub(super) fn receive(&mut self, adapter: &dyn ServerAdapter, message: &[u8]) {
        let mut context = MessageContext {
            topics: &mut self.topics,
            layout: LAYOUT,
            numbers: None,
            socket: SOCKET,
            now_us: 2_000_000,
            tally: &mut self.tally,
            carry: &mut self.carry,
            outgoing: &mut self.outgoing,
            answered: &mut self.answered,
        };
        adapter.message(message, &mut context);
    }

    /// The number of deliveries, and the first error.
    pub(super) fn results(&self) -> (u64, Option<&str>) {
        assert!(self.tally.checks.clean(), "{:?}", self.tally.checks);
        (self.tally.checks.deliveries, self.tally.failure.as_deref())
    }
}

/// The messages with which a socket subscribes.
pub(super) fn subscription(adapter: &dyn ServerAdapter) -> String {
    let mut frames = Vec::new();
    adapter.subscribe(&mut (0..LAYOUT.topics_per_socket).map(|slot| LAYOUT.symbol(SOCKET, slot)), &mut frames);
    text(&frames)
}

/// The payloads of several client frames, joined.
pub(super) fn text(frames: &[u8]) -> String {
    let mut payloads = Vec::new();
    let mut rest = frames;
    while let [_, len, after @ ..] = rest {
        assert_eq!(len & 0x80, 0x80, "frames of clients must be masked");
        let (len, after) = match len & 0x7f {
            126 => (usize::from(u16::from_be_bytes([after[0], after[1]])), &after[2..]),
            len => (usize::from(len), after),
        };
        let (mask, payload) = after.split_at(4);
        payloads.extend(payload[..len].iter().zip(mask.iter().cycle()).map(|(byte, mask)| byte ^ mask));
        rest = &payload[len..];
    }
    String::from_utf8(payloads).unwrap()
}

/// The payload of the update with this number.
pub(super) fn update(symbol: usize, seq: u64) -> String {
    let mut json = Vec::new();
    QuoteBuilder::new(200).update(&DueQuote { symbol, seq, due_us: 1_999_000, is_trade: false }, EPOCH, &mut json);
    String::from_utf8(json).unwrap()
}
