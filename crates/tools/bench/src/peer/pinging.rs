//! A publisher for protocols without acknowledgements. The server answers a ping after it has read everything before it.

use std::{
    collections::VecDeque,
    marker::PhantomData,
    net::SocketAddr,
    time::{Duration, Instant},
};

use crate::{
    BenchError,
    adapter::{DueQuote, PublishOutcome, Publisher, PublisherOptions},
    payload::QuoteBuilder,
    peer::{ACK_TIMEOUT, EPOCH, link::Link},
    report::record,
};

/// How often a publisher sends a ping to check that the server keeps up.
const PING_INTERVAL: Duration = Duration::from_millis(50);
/// Largest number of unanswered pings. Then the publisher waits, and its quotes become late.
const PENDING_PINGS_MAX: usize = 4;

/// A protocol with pings.
pub(super) trait Pinging: Send + 'static {
    /// The first bytes of a publisher.
    const HELLO: &[u8];
    const PING: &[u8];

    /// Appends a message for the subscribers of a symbol.
    fn write(symbol: usize, json: &[u8], out: &mut Vec<u8>);

    /// The first item in the data of the server, and its length, if it is complete.
    fn split(bytes: &[u8]) -> Result<Option<(Received<'_>, usize)>, String>;
}

/// A packet for a publisher.
pub(super) enum Received<'a> {
    /// The answer to a ping.
    Pong,
    /// The server expects this answer.
    Expects(&'static [u8]),
    Error(&'a [u8]),
    Other,
}

/// The connection of a publisher.
pub(super) struct PingingPublisher<P> {
    link: Link,
    builder: QuoteBuilder,
    ping_interval: Duration,
    outgoing: Vec<u8>,
    json: Vec<u8>,
    incoming: Vec<u8>,
    /// The times when the unanswered pings were sent.
    pending_pings: VecDeque<Instant>,
    pinged_at: Instant,
    sent: u64,
    outcome: PublishOutcome,
    protocol: PhantomData<P>,
}

impl<P: Pinging> PingingPublisher<P> {
    pub(super) fn connect(address: SocketAddr, options: &PublisherOptions) -> Result<Box<Self>, BenchError> {
        let mut link = Link::connect(address)?;
        link.send(P::HELLO)?;
        Ok(Box::new(Self {
            link,
            builder: QuoteBuilder::new(options.payload),
            ping_interval: if options.acknowledged { Duration::ZERO } else { PING_INTERVAL },
            outgoing: Vec::new(),
            json: Vec::new(),
            incoming: Vec::new(),
            pending_pings: VecDeque::new(),
            pinged_at: Instant::now(),
            sent: 0,
            outcome: PublishOutcome::new(),
            protocol: PhantomData,
        }))
    }

    /// Handles the messages of the server.
    fn receive(&mut self) -> Result<(), BenchError> {
        let mut used = 0;
        while let Some((item, len)) = P::split(&self.incoming[used..]).map_err(|problem| self.link.refused(problem))? {
            used += len;
            match item {
                Received::Pong => {
                    if let Some(since) = self.pending_pings.pop_front() {
                        record(&mut self.outcome.acknowledged, since.elapsed());
                    }
                }
                Received::Expects(answer) => self.outgoing.extend_from_slice(answer),
                Received::Error(text) => return Err(self.link.refused(String::from_utf8_lossy(text).into_owned())),
                Received::Other => {}
            }
        }
        self.incoming.drain(..used);
        Ok(())
    }

    fn send_ping(&mut self) {
        self.outgoing.extend_from_slice(P::PING);
        self.pinged_at = Instant::now();
        self.pending_pings.push_back(self.pinged_at);
    }

    fn flush(&mut self) -> Result<(), BenchError> {
        self.link.send(&self.outgoing)?;
        self.outgoing.clear();
        Ok(())
    }
}

impl<P: Pinging> Publisher for PingingPublisher<P> {
    fn send(&mut self, batch: &[DueQuote]) -> Result<(), BenchError> {
        for due in batch {
            self.json.clear();
            self.builder.update(due, EPOCH, &mut self.json);
            P::write(due.symbol, &self.json, &mut self.outgoing);
        }
        if self.pinged_at.elapsed() >= self.ping_interval {
            self.send_ping();
        }
        self.flush()?;
        self.sent += batch.len() as u64;
        self.link.read_available(&mut self.incoming)?;
        self.receive()?;
        self.wait_for_acks(PENDING_PINGS_MAX, ACK_TIMEOUT)
    }

    /// Waits until at most `open` pings are unanswered.
    fn wait_for_acks(&mut self, open: usize, timeout: Duration) -> Result<(), BenchError> {
        let deadline = Instant::now() + timeout;
        while self.pending_pings.len() > open {
            self.link.wait(&mut self.incoming, deadline)?;
            self.receive()?;
        }
        Ok(())
    }

    fn finish(mut self: Box<Self>, timeout: Duration) -> Result<PublishOutcome, BenchError> {
        self.send_ping();
        self.flush()?;
        self.wait_for_acks(0, timeout)?;
        Ok(PublishOutcome { accepted: self.sent, ..self.outcome })
    }
}
