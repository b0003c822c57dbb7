//! The servers that can be measured, and their protocols.
//!
//! A [`ServerAdapter`] contains everything that differs between servers: how to open a socket, how to subscribe, how to read messages, and
//! how to publish. The rest is the same for all servers: sockets and readers (`socket`, `reader`), schedule and publishing threads
//! (`publisher`), checks of deliveries (`check`), payloads (`payload`) and the report.
//!
//! To add a server, implement [`ServerAdapter`] and [`Publisher`]:
//!
//! 1. The reader connects to [`ServerAdapter::address`], sends [`ServerAdapter::upgrade`] and waits for the response `101`. Protocols without WebSocket have
//!    another answer and other messages: [`ServerAdapter::accepted`] and [`ServerAdapter::split`]. Then it sends
//!    the frames of [`ServerAdapter::subscribe`], and passes each WebSocket message to [`ServerAdapter::message`], in order and without its
//!    frame. The reader itself answers WebSocket pings. A message can contain several deliveries, or a part of one.
//!    [`MessageContext::carry`] keeps the rest for the next message.
//! 2. `message` reports its content: [`MessageContext::joined`] once for each topic, [`MessageContext::update`] for each delivery, and
//!    [`MessageContext::fail`] for errors. [`MessageContext::reply`] sends a message back, for example the answer to a ping.
//! 3. Servers other than Tickwire do not add `epoch` and `seq`, so the publisher does. `payload::QuoteBuilder::update` writes the same JSON
//!    as Tickwire, with [`DueQuote::seq`] (1, 2, 3… for each symbol) and the epoch of `joined`. `scan::payload` reads it.
//! 4. [`ServerAdapter::publisher`] is called on the thread that publishes. [`Publisher::send`] receives the quotes that are due.
//!
//! Symbols are numbered from 0. `payload::name` returns their names.

use std::{
    fmt,
    net::SocketAddr,
    time::{Duration, Instant},
};

use hdrhistogram::Histogram;

use crate::{
    BenchError,
    check::TopicState,
    frames::{self, Frame, Opcode},
    precise_sleep,
    report::histogram,
    tally::Tally,
};

/// The protocol of a server that can be measured.
pub(crate) trait ServerAdapter: fmt::Debug + Send + Sync {
    /// The address for the sockets.
    fn address(&self) -> SocketAddr;

    /// The HTTP request that opens a socket, with its blank line. It can contain a token, so it must not be shown.
    fn upgrade(&self) -> Vec<u8>;

    /// The length of the answer to [`upgrade`](Self::upgrade), or 0 if it is incomplete. An error if the server has refused the socket.
    fn accepted(&self, bytes: &[u8]) -> Result<usize, String> {
        frames::head(bytes)
    }

    /// The first message in the data of the server, if it is complete.
    fn split<'a>(&self, bytes: &'a [u8]) -> Option<Frame<'a>> {
        frames::split(bytes)
    }

    /// Appends the frames that subscribe an open socket to symbols. Frames of clients are masked.
    fn subscribe(&self, symbols: &mut dyn Iterator<Item = usize>, out: &mut Vec<u8>);

    /// Reads a text or binary message of the server.
    fn message(&self, payload: &[u8], context: &mut MessageContext<'_>);

    /// Appends the frame that a socket sends every 25 s to stay connected, or nothing if the server needs none.
    fn heartbeat(&self, out: &mut Vec<u8>);

    /// Connects a publisher.
    ///
    /// # Errors
    /// If the server cannot be reached or refuses the publisher.
    fn publisher(&self, options: &PublisherOptions) -> Result<Box<dyn Publisher>, BenchError>;

    /// Connects a publisher to another node of the cluster. It must support [`Publisher::wait_for_acks`].
    ///
    /// # Errors
    /// Like [`publisher`](Self::publisher), or if the bench cannot do this for the server.
    fn publisher_at(
        &self,
        _address: SocketAddr,
        _options: &PublisherOptions,
    ) -> Result<Box<dyn Publisher>, BenchError> {
        Err(BenchError::Option("--spread works only for Tickwire and NATS; leave it out".to_owned()))
    }

    /// Whether its publishers send trades.
    fn has_trades(&self) -> bool {
        false
    }
}

/// Options of a publisher.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PublisherOptions {
    /// The approximate size of the JSON payload that sockets receive, in bytes.
    pub(crate) payload: usize,
    /// Whether to request an acknowledgement for each batch, to measure its time. Otherwise the publisher uses the cheapest method that
    /// still reports rejected quotes at the end.
    pub(crate) acknowledged: bool,
}

/// A quote that is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DueQuote {
    pub(crate) symbol: usize,
    /// The number of the quote among the quotes of its symbol, from 1.
    pub(crate) seq: u64,
    /// The time when the quote is due, in microseconds since 1970. It becomes the `ts` of the quote.
    pub(crate) due_us: i64,
    /// Whether this is the trade before the quote with the same fields.
    pub(crate) is_trade: bool,
}

/// A connection that publishes. It stays on one thread.
pub(crate) trait Publisher {
    /// Sends a batch immediately, and waits while the server accepts no more.
    ///
    /// # Errors
    /// If the connection is lost, or the server refuses the batch.
    fn send(&mut self, batch: &[DueQuote]) -> Result<(), BenchError>;

    /// Waits until `time`, and keeps the connection alive in the meantime.
    ///
    /// # Errors
    /// If the connection is lost.
    fn wait_until(&mut self, time: Instant) -> Result<(), BenchError> {
        precise_sleep::sleep_until(time);
        Ok(())
    }

    /// Waits until at most `open` batches are unacknowledged. It needs [`PublisherOptions::acknowledged`]. The default suits a publisher
    /// whose `send` waits for the answer.
    ///
    /// # Errors
    /// If this takes longer than `timeout`, or the connection is lost.
    fn wait_for_acks(&mut self, _open: usize, _timeout: Duration) -> Result<(), BenchError> {
        Ok(())
    }

    /// Waits until the server has processed all quotes, and returns the result.
    ///
    /// # Errors
    /// If this takes longer than `patience`, or the connection is lost.
    fn finish(self: Box<Self>, timeout: Duration) -> Result<PublishOutcome, BenchError>;
}

/// The result of publishing.
#[derive(Debug)]
pub(crate) struct PublishOutcome {
    /// Accepted quotes, as counted by the server. If the server does not count, all quotes that were sent.
    pub(crate) accepted: u64,
    pub(crate) rejected: u64,
    /// The reason of the first rejection.
    pub(crate) reason: Option<String>,
    /// Time from sending a batch to its acknowledgement, in microseconds. Empty without acknowledgements.
    pub(crate) acknowledged: Histogram<u64>,
}

impl PublishOutcome {
    pub(crate) fn new() -> Self {
        Self { accepted: 0, rejected: 0, reason: None, acknowledged: histogram() }
    }
}

/// An update as read from a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Update<'a> {
    pub(crate) symbol: usize,
    pub(crate) epoch: &'a [u8],
    pub(crate) seq: u64,
    /// The number of published updates that this one represents.
    pub(crate) n: u64,
    /// The time when the quote was due, in microseconds since 1970.
    pub(crate) ts: i64,
}

/// The socket that received a message. A dialect reports the content of the message here.
pub(crate) struct MessageContext<'a> {
    pub(crate) topics: &'a mut [TopicState],
    /// Maps symbols to indexes of `pairs`.
    pub(crate) layout: Layout,
    /// The numbers in the names of the symbols, in order. With `None`, the numbers are 0, 1, 2…
    pub(crate) numbers: Option<&'a [usize]>,
    pub(crate) socket: usize,
    pub(crate) now_us: i64,
    pub(crate) tally: &'a mut Tally,
    pub(crate) carry: &'a mut Vec<u8>,
    pub(crate) outgoing: &'a mut Vec<u8>,
    /// Topics that have been joined on this connection.
    pub(crate) answered: &'a mut usize,
}

impl MessageContext<'_> {
    /// The index in `pairs` for the symbol with this number in its name.
    #[inline]
    fn slot(&self, number: usize) -> Option<usize> {
        let symbol = match self.numbers {
            Some(numbers) => numbers.binary_search(&number).ok()?,
            None => number,
        };
        self.layout.slot(self.socket, symbol)
    }

    /// A topic was joined, or continues after a snapshot. The next update follows `seq`.
    pub(crate) fn joined(&mut self, symbol: usize, epoch: &[u8], seq: u64) {
        let Some(topic) = self.slot(symbol).and_then(|slot| self.topics.get_mut(slot)) else {
            return self.tally.fail(format!("a reply for symbol {symbol}, which was not joined"));
        };
        if topic.start(epoch, seq) {
            *self.answered += 1;
        }
    }

    /// All topics of the socket were joined at the start of an epoch.
    pub(crate) fn joined_all(&mut self, epoch: &[u8]) {
        for slot in 0..self.layout.topics_per_socket {
            self.joined(self.layout.symbol(self.socket, slot), epoch, 0);
        }
    }

    /// An update arrived.
    #[inline]
    pub(crate) fn update(&mut self, update: &Update<'_>) {
        let topic = self.slot(update.symbol).and_then(|slot| self.topics.get_mut(slot));
        let Some(topic) = topic else {
            return self.tally.fail(format!("an update of symbol {}, which was not joined", update.symbol));
        };
        topic.deliver(update.epoch, update.seq, update.n, &mut self.tally.checks);
        self.tally.time(update.ts, update.n, self.now_us);
    }

    /// An error occurred.
    pub(crate) fn fail(&mut self, problem: String) {
        self.tally.fail(problem);
    }

    /// Bytes that are kept from one message of this socket to the next. They are cleared when the socket reconnects.
    pub(crate) fn carry(&mut self) -> &mut Vec<u8> {
        self.carry
    }

    /// Sends a message to the server.
    pub(crate) fn reply(&mut self, opcode: Opcode, payload: &[u8]) {
        write_frame(self.outgoing, opcode, payload);
    }
}

/// Appends a masked frame, as clients must send it. The mask can be constant here, because it protects nothing.
pub(crate) fn write_frame(out: &mut Vec<u8>, opcode: Opcode, payload: &[u8]) {
    tickwire_channels::websocket::write_masked_frame(out, opcode, payload, [1, 2, 3, 4]);
}

/// Assigns symbols to sockets. Socket `i` joins `topics_per_socket` symbols from number `i` × `topics_per_socket` on. After the last symbol
/// it continues with the first one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Layout {
    pub(crate) symbols: usize,
    pub(crate) topics_per_socket: usize,
}

impl Layout {
    /// The symbol at an index of a socket.
    pub(crate) fn symbol(&self, socket: usize, slot: usize) -> usize {
        (socket * self.topics_per_socket + slot) % self.symbols
    }

    /// The index of a symbol on a socket.
    #[inline]
    pub(crate) fn slot(&self, socket: usize, symbol: usize) -> Option<usize> {
        let first = self.symbol(socket, 0);
        let slot = (symbol + self.symbols).checked_sub(first)? % self.symbols;
        (slot < self.topics_per_socket).then_some(slot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn symbol_and_index_match_for_each_join() {
        let layout = Layout { symbols: 5, topics_per_socket: 2 };
        for socket in 0..4 {
            for slot in 0..layout.topics_per_socket {
                assert_eq!(layout.slot(socket, layout.symbol(socket, slot)), Some(slot));
            }
            let joined = (0..layout.symbols).filter(|symbol| layout.slot(socket, *symbol).is_some()).count();
            assert_eq!(joined, layout.topics_per_socket);
        }
    }
}
