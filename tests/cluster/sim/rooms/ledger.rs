//! What the clients of a run have sent and received.

use std::{
    fmt::{self, Write as _},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tickwire_pubsub::{Broadcast, NodeId, OriginId, Sink, Stamp, Topic};
use tickwire_rooms::PublishError;
use tokio::time::Instant;

#[derive(Debug)]
pub(super) struct Ledger {
    started: Instant,
    pub(super) records: Mutex<Records>,
}

#[derive(Debug, Default)]
pub(super) struct Records {
    /// The index is the number of a message, and its payload.
    pub(super) messages: Vec<SentMessage>,
    /// The index is the origin of the member.
    pub(super) stays: Vec<Stay>,
    pub(super) log: String,
}

#[derive(Debug)]
pub(super) struct SentMessage {
    pub(super) room: Topic,
    pub(super) node: NodeId,
    pub(super) stay: Option<usize>,
    pub(super) is_binary: bool,
    pub(super) sent_at: Duration,
    /// The linked nodes of whose members the sender's node knew.
    pub(super) followers: Vec<NodeId>,
    pub(super) answer: Option<(Duration, Result<(), PublishError>)>,
}

/// The time of a client in a room, from one join to its end.
#[derive(Debug, Clone)]
pub(super) struct Stay {
    pub(super) room: Topic,
    pub(super) node: NodeId,
    /// Whether it began before the node was ready.
    pub(super) is_early: bool,
    /// `None` until the reply.
    pub(super) joined_at: Option<Duration>,
    pub(super) history: Vec<(Stamp, usize)>,
    pub(super) floor: Option<Stamp>,
    /// All messages for the member's socket, also those that the floor filters out.
    pub(super) arrived: Vec<(Option<Stamp>, usize)>,
    pub(super) is_interrupted: bool,
    pub(super) has_ended: bool,
}

impl Stay {
    pub(super) fn is_joined(&self) -> bool {
        self.joined_at.is_some() && !self.has_ended
    }

    /// The history, and then the messages that the client has got.
    pub(super) fn received(&self) -> impl Iterator<Item = (Option<Stamp>, usize)> {
        let history = self.history.iter().map(|(stamp, number)| (Some(*stamp), *number));
        history.chain(self.arrived.iter().copied().filter(|(stamp, _)| stamp.is_none() || *stamp > self.floor))
    }
}

impl Ledger {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self { started: Instant::now(), records: Mutex::default() })
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    pub(super) fn log(&self, line: fmt::Arguments<'_>) {
        writeln!(self.records.lock().log, "{:>6} ms  {line}", self.elapsed().as_millis()).unwrap();
    }
}

pub(super) fn number_in(payload: &[u8]) -> usize {
    std::str::from_utf8(payload).unwrap().parse().unwrap()
}

/// The socket of a member.
#[derive(Debug)]
pub(super) struct MemberSocket {
    pub(super) ledger: Arc<Ledger>,
    pub(super) stay: usize,
}

impl Sink for MemberSocket {
    fn deliver(&self, batch: &[Arc<Broadcast>]) {
        let others = batch.iter().filter(|message| message.except != Some(OriginId(self.stay as u64)));
        let arrived = others.map(|message| (message.stamp, number_in(message.payload.bytes())));
        self.ledger.records.lock().stays[self.stay].arrived.extend(arrived);
    }
}
