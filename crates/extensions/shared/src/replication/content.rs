//! What differs between states and documents.

use std::{
    fmt::Debug,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use tickwire_pubsub::{Broadcast, EpochClock};
use tickwire_state::{Accepted, Fold, Log};
use tickwire_store::StoreStamp;

use super::SharedTopic;

/// The content of a shared topic, with its encodings for other nodes, the store and clients.
pub trait Content: Fold {
    /// Turns changes into messages for the clients of this node.
    type Sent: ClientUpdates<Self>;

    /// The approximate memory in bytes.
    fn memory(&self) -> usize;

    /// Whether something has expired.
    fn is_due(&self, now_us: i64) -> bool;

    /// Removes expired content, and if nodes were lost, the content that belongs to their clients. Returns whether the
    /// content counts as changed.
    fn expire(&mut self, accepted: Accepted, is_alive: Option<&dyn Fn((u64, u64)) -> bool>) -> bool;

    /// Removes everything, because nobody has used the topic for a long time. Returns whether there was anything.
    fn clear(&mut self, accepted: Accepted) -> bool;

    /// The beginning of the keys of all rows in the store. It ends with a slash.
    const ROWS: &'static [u8];

    /// What [`encode_unsaved`](Self::encode_unsaved) needs.
    type Unsaved: Debug + Send + 'static;

    /// Names this kind in requests between nodes, and in metrics.
    const KIND: SharedKind;

    /// Work for the compute threads, if some is due. `idle` is the time since the last change.
    fn job(&mut self, idle: Duration, now: Instant) -> Option<Job<Self>> {
        let _ = (idle, now);
        None
    }

    /// Notes the rows that the store has from an earlier run or another node, by their key suffixes.
    fn found_in_store(&mut self, rows: &[Bytes]) {
        let _ = rows;
    }

    /// The changes after a position, for the store. The position 0 means everything.
    fn take_unsaved(&mut self, after: u64) -> Self::Unsaved;

    /// The rows of the store that must change. `newest` is the stamp of the newest change of the topic.
    fn encode_unsaved(unsaved: &Self::Unsaved, newest: StoreStamp) -> Vec<Row>;

    /// Reads the rows of a topic, given as key suffixes and values. `None` if any of them is unreadable.
    fn decode_rows(rows: Vec<(Bytes, Bytes)>) -> Option<Self::Part>;

    fn encode_change(change: &Self::Change) -> Bytes;

    fn decode_change(bytes: Bytes) -> Option<Self::Change>;

    fn encode_part(part: &Self::Part) -> Bytes;

    fn decode_part(bytes: Bytes) -> Option<Self::Part>;

    fn encode_refusal(refusal: &Self::Refusal) -> Bytes;

    fn decode_refusal(bytes: Bytes) -> Option<Self::Refusal>;
}

/// A kind of shared topics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SharedKind {
    State,
    Document,
}

impl SharedKind {
    /// The name as a metric label.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::State => "state",
            Self::Document => "doc",
        }
    }
}

/// Work that runs without the topic's lock, such as a compaction. Its result is then applied under the lock.
pub(crate) type Job<C> = Box<dyn FnOnce() -> Finish<C> + Send>;
pub(crate) type Finish<C> = Box<dyn FnOnce(&mut C) + Send>;

/// A row of the store.
#[derive(Debug)]
pub struct Row {
    /// The key suffix, which follows the topic's name. It is not empty.
    pub key: Bytes,
    pub stamp: StoreStamp,
    /// `None`: the row is deleted.
    pub value: Option<Bytes>,
}

/// Tracks what the clients of this node have been sent, and builds their next messages.
pub trait ClientUpdates<C: Content>: Debug + Send + 'static {
    fn new(epochs: &EpochClock) -> Self;

    /// The `tick` of the topic's channel rule: the shortest time between two messages.
    fn tick(&self) -> Duration {
        Duration::ZERO
    }

    /// The messages to send now, or the time at which to ask again. Without clients, there is nothing to send.
    fn take(
        &mut self,
        topic: &Arc<SharedTopic<C>>,
        log: &Log<C>,
        has_clients: bool,
        now: Instant,
    ) -> Result<Vec<Arc<Broadcast>>, Instant>;

    /// Sends the replies that have waited for the messages which [`take`](Self::take) has returned.
    fn send_replies(&mut self) {}

    /// The size of the replies that wait for the next message.
    fn waiting_bytes(&self) -> usize {
        0
    }
}
