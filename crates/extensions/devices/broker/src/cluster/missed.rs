//! Keeps messages for nodes that are *away*: crashed, hanging, or on the other side of a network partition.
//!
//! While a node is away, the others keep the messages that their clients publish with QoS 1 and 2. The node fetches
//! them when it returns. If it does not, the nodes that take over its sessions fetch them.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
};

use hashbrown::HashMap;
use parking_lot::Mutex;
use tickwire_faults::mutated;
use tickwire_pubsub::NodeId;

use super::{DirectoryKey, WireMessage};
use crate::{BrokerMutation, Message};

/// How long messages are kept for a node.
pub(crate) const KEPT_MS: u64 = 10 * 60 * 1_000;

/// A response ends with the message that exceeds this many bytes.
const PAGE_BYTES: usize = 1024 * 1024;

/// The messages that other nodes have missed.
#[derive(Debug)]
pub(crate) struct MissedMessages {
    bytes_max: usize,
    log: Mutex<MissedLog>,
    /// Rises when a node leaves or returns.
    version: AtomicU64,
    /// How many messages were dropped and not counted yet.
    lost: AtomicUsize,
}

/// Selects among the messages that are kept for a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kept {
    /// All since the node has left.
    All,
    /// Those that were on their way to the node.
    OnTheirWay,
}

#[derive(Debug)]
struct MissedEntry {
    kept: WireMessage,
    /// The node that it was on its way to. `None` if it was published while a node was away.
    sent_to: Option<NodeId>,
}

#[derive(Debug, Default)]
struct MissedLog {
    messages: VecDeque<MissedEntry>,
    /// The position of the first message. Positions begin with 1.
    first: u64,
    bytes: usize,
    away: HashMap<NodeId, Away>,
}

#[derive(Debug)]
struct Away {
    /// The position of the first message that the node has missed.
    first: u64,
    since: u64,
}

impl MissedLog {
    fn end(&self) -> u64 {
        self.first + self.messages.len() as u64
    }

    fn pop(&mut self) {
        if let Some(entry) = self.messages.pop_front() {
            self.first += 1;
            self.bytes -= entry.kept.message.len();
        }
    }

    /// Drops messages that nobody needs any more.
    fn tidy(&mut self) {
        let needed = self.away.values().map(|away| away.first).min().unwrap_or(u64::MAX);
        while self.first < needed && !self.messages.is_empty() {
            self.pop();
        }
        if self.messages.is_empty() {
            self.messages.shrink_to_fit();
        }
    }
}

impl MissedMessages {
    pub(crate) fn new(bytes_max: usize) -> Self {
        let log = MissedLog { first: 1, ..MissedLog::default() };
        Self { bytes_max, log: log.into(), version: AtomicU64::new(0), lost: AtomicUsize::new(0) }
    }

    /// The memory of the messages.
    pub(crate) fn bytes(&self) -> usize {
        self.log.lock().bytes
    }

    /// Whether any node cannot be reached.
    pub(crate) fn is_any_away(&self) -> bool {
        self.version() > 0 && !self.log.lock().away.is_empty()
    }

    /// Rises when a node leaves or returns. A publisher that sees another version than before looks again for nodes
    /// with subscribers.
    pub(crate) fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// A node cannot be reached any more. Call this before its subscriptions are forgotten. `now` is in milliseconds.
    pub(crate) fn left(&self, node: &NodeId, now: u64) {
        let mut log = self.log.lock();
        let first = log.end();
        log.away.entry_ref(node).or_insert(Away { first, since: now });
        self.version.fetch_add(1, Ordering::Release);
    }

    /// A node has all messages.
    fn returned(&self, log: &mut MissedLog, node: &NodeId) {
        if log.away.remove(node).is_some() {
            log.tidy();
            self.version.fetch_add(1, Ordering::Release);
        }
    }

    /// Keeps a message if any node is away. Returns its position.
    pub(crate) fn add(&self, message: &Arc<Message>) -> Option<u64> {
        if self.version() == 0 || mutated(BrokerMutation::MissedForgotten) {
            return None;
        }
        let mut log = self.log.lock();
        if log.away.is_empty() {
            return None;
        }
        self.push(&mut log, MissedEntry { kept: WireMessage::new(message), sent_to: None });
        Some(log.end() - 1)
    }

    /// Notes the shared subscriptions in which a member has got the message at a position.
    pub(crate) fn note_served(&self, position: Option<u64>, served: &[DirectoryKey]) {
        let Some(position) = position.filter(|_| !served.is_empty()) else { return };
        let mut log = self.log.lock();
        let index = position.checked_sub(log.first).and_then(|index| usize::try_from(index).ok());
        if let Some(entry) = index.and_then(|index| log.messages.get_mut(index)) {
            entry.kept.served = served.to_vec();
        }
    }

    /// Keeps a message that could not be sent to a node. `false`: the node is not away.
    pub(crate) fn add_for(&self, node: &NodeId, message: &WireMessage) -> bool {
        let mut log = self.log.lock();
        let is_away = log.away.contains_key(node);
        if is_away {
            self.push(&mut log, MissedEntry { kept: message.clone(), sent_to: Some(node.clone()) });
        }
        is_away
    }

    /// How many messages were dropped since the last call, because there were too many.
    pub(crate) fn take_lost(&self) -> usize {
        if self.lost.load(Ordering::Relaxed) == 0 { 0 } else { self.lost.swap(0, Ordering::Relaxed) }
    }

    fn push(&self, log: &mut MissedLog, entry: MissedEntry) {
        log.bytes += entry.kept.message.len();
        log.messages.push_back(entry);
        while log.bytes > self.bytes_max && log.messages.len() > 1 {
            log.pop();
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// The next page of the messages that a node has missed, and the position of the last one. When the node itself has
    /// fetched them all, it no longer counts as away.
    pub(crate) fn page(&self, node: &NodeId, kept: Kept, after: u64, is_itself: bool) -> (Vec<WireMessage>, u64) {
        let mut log = self.log.lock();
        let Some(away) = log.away.get(node) else { return (Vec::new(), after) };
        let start = after.saturating_add(1).max(away.first).max(log.first);
        let index = usize::try_from(start - log.first).unwrap_or(usize::MAX);
        let mut page = Vec::new();
        let mut bytes = 0;
        let mut last = after;
        for (position, entry) in (start..).zip(log.messages.iter().skip(index)) {
            if bytes >= PAGE_BYTES {
                break;
            }
            last = position;
            if kept == Kept::All || entry.sent_to.as_ref() == Some(node) {
                bytes += entry.kept.message.len();
                page.push(entry.kept.clone());
            }
        }
        if page.is_empty() && is_itself {
            self.returned(&mut log, node);
        }
        (page, last)
    }

    /// The nodes that are away, each with the number of messages that wait for it.
    pub(crate) fn waiting(&self) -> BTreeMap<NodeId, usize> {
        let log = self.log.lock();
        let count = |away: &Away| usize::try_from(log.end() - away.first.max(log.first)).unwrap_or(usize::MAX);
        log.away.iter().map(|(node, away)| (node.clone(), count(away))).collect()
    }

    /// Forgets nodes that have been away for long.
    pub(crate) fn forget_old(&self, now: u64) {
        let mut log = self.log.lock();
        let before = log.away.len();
        log.away.retain(|_, away| away.since + KEPT_MS > now);
        if log.away.len() < before {
            log.tidy();
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::Qos;

    fn message(text: &'static str) -> Arc<Message> {
        Arc::new(Message::new("t".into(), Bytes::from_static(text.as_bytes()), Bytes::new(), Qos::AtLeastOnce, false))
    }

    fn texts(page: &[WireMessage]) -> Vec<&str> {
        page.iter().map(|kept| std::str::from_utf8(&kept.message.payload).unwrap()).collect()
    }

    #[test]
    fn node_gets_what_it_has_missed() {
        let missed = MissedMessages::new(10_000);
        let [a, b, c] = ["a", "b", "c"].map(|name| NodeId::new(name, 1));
        assert_eq!(missed.add(&message("before")), None);
        missed.left(&a, 0);
        missed.note_served(missed.add(&message("1")), &[DirectoryKey(7)]);
        missed.left(&b, 0);
        let second = WireMessage::new(&message("2"));
        assert!(missed.add_for(&a, &second) && !missed.add_for(&c, &second));
        let (page, last) = missed.page(&a, Kept::All, 0, true);
        assert_eq!((texts(&page), &page[0].served[..]), (vec!["1", "2"], &[DirectoryKey(7)][..]));
        assert_eq!(texts(&missed.page(&a, Kept::OnTheirWay, 0, false).0), ["2"]);
        missed.add(&message("3"));
        assert_eq!(texts(&missed.page(&b, Kept::All, 0, false).0), ["2", "3"]);
        let (page, last) = missed.page(&a, Kept::All, last, true);
        assert_eq!(texts(&page), ["3"]);
        let version = missed.version();
        assert!(missed.page(&a, Kept::All, last, true).0.is_empty());
        assert_eq!(missed.version(), version + 1, "it is back");
        assert!(!missed.add_for(&a, &second));
        missed.forget_old(KEPT_MS);
        assert_eq!(missed.bytes(), 0);
    }

    #[test]
    fn oldest_messages_are_dropped_and_counted_when_there_are_too_many() {
        let missed = MissedMessages::new(3 * message("1").len());
        let a = NodeId::new("a", 1);
        missed.left(&a, 0);
        for text in ["1", "2", "3", "4"] {
            missed.add(&message(text));
        }
        assert_eq!(texts(&missed.page(&a, Kept::All, 0, false).0), ["2", "3", "4"]);
        assert_eq!((missed.take_lost(), missed.take_lost()), (1, 0));
    }
}
