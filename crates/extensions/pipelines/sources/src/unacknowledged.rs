//! Decides up to which offset a partition may be acknowledged. Pure.
//!
//! A batch is done when each node that has handled its quotes has confirmed that they are on a disk. If such a node
//! dies first, the quotes are offered again.

use std::collections::{BTreeSet, VecDeque};

use tickwire_connectors::Record;
use tickwire_faults::mutated;
use tickwire_market::Receivers;
use tickwire_pubsub::{NodeId, View};

use crate::SourceMutation;

/// The partitions of a feed share this size, and pause above it. It is about a second at full speed, and a log is
/// synced ten times a second.
const BYTES_MAX: usize = 32 << 20;

/// Consecutive records, and the nodes that have their quotes only in memory.
#[derive(Debug, Default)]
pub(crate) struct Span {
    pub(crate) records: Vec<Record>,
    /// The offset to commit when they are done.
    pub(crate) next: u64,
    /// The nodes that have not confirmed yet, each with the `pseq` of its quotes. The entry of the reading node lists
    /// none, because if that node dies, the next reader repeats the records anyway.
    pub(crate) receivers: Receivers,
}

impl Span {
    /// Adds the records that follow.
    pub(crate) fn append(&mut self, later: Self) {
        self.records.extend(later.records);
        self.next = self.next.max(later.next);
        self.add_receivers(later.receivers);
    }

    pub(crate) fn add_receivers(&mut self, receivers: Receivers) {
        for (node, quotes) in receivers {
            self.receivers.entry(node).or_default().extend(quotes);
        }
    }
}

/// The nodes to ask for their confirmation.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Round {
    /// An answer only covers the spans up to this number, which were offered before the question.
    pub(crate) last: u64,
    pub(crate) nodes: BTreeSet<NodeId>,
}

/// The spans that were offered and are not done, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Unacknowledged {
    waiting: VecDeque<Waiting>,
    /// The receivers of all spans. Each batch asks whether they are alive, and very many spans can wait for a slow log.
    receivers: BTreeSet<NodeId>,
    pushed: u64,
    bytes: usize,
}

#[derive(Debug)]
struct Waiting {
    number: u64,
    bytes: usize,
    span: Span,
}

impl Unacknowledged {
    /// Adds a span whose quotes are all accepted or rejected for good.
    pub(crate) fn push(&mut self, span: Span) {
        let bytes = span.records.iter().map(size_of_record).sum();
        self.receivers.extend(span.receivers.keys().cloned());
        self.pushed += 1;
        self.bytes += bytes;
        self.waiting.push_back(Waiting { number: self.pushed, bytes, span });
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether more records may be read while the node reads this many partitions.
    pub(crate) fn has_room(&self, partitions: usize) -> bool {
        self.bytes < BYTES_MAX / partitions.max(1)
    }

    /// `None` if nothing waits.
    pub(crate) fn round(&self) -> Option<Round> {
        Some(Round { last: self.waiting.back()?.number, nodes: self.receivers.clone() })
    }

    /// The records of a round, with the `pseq` of the quotes that a node has not confirmed.
    pub(crate) fn received_by(&self, node: &NodeId, last: u64) -> impl Iterator<Item = (&[Record], &[u64])> {
        let spans = self.waiting.iter().take_while(move |waiting| waiting.number <= last);
        spans.filter_map(move |Waiting { span, .. }| Some((&span.records[..], &span.receivers.get(node)?[..])))
    }

    /// Notes that the quotes of a node in a round are on a disk.
    pub(crate) fn confirm(&mut self, node: &NodeId, last: u64) {
        for waiting in self.waiting.iter_mut().take_while(|waiting| waiting.number <= last) {
            waiting.span.receivers.remove(node);
        }
        if !self.waiting.iter().any(|waiting| waiting.span.receivers.contains_key(node)) {
            self.receivers.remove(node);
        }
    }

    /// The last record that [`take_done`](Self::take_done) would remove.
    pub(crate) fn last_done(&self) -> Option<&Record> {
        self.waiting.iter().take_while(|waiting| waiting.span.receivers.is_empty()).last()?.span.records.last()
    }

    /// Removes the oldest spans that are done. Returns the offset after them.
    pub(crate) fn take_done(&mut self) -> Option<u64> {
        let count = self.waiting.iter().take_while(|waiting| waiting.span.receivers.is_empty()).count();
        self.bytes -= self.waiting.range(..count).map(|waiting| waiting.bytes).sum::<usize>();
        self.waiting.drain(..count).next_back().map(|waiting| waiting.span.next)
    }

    /// Removes all spans if a receiver has died. Returns them as one, with the `pseq` of the quotes to offer before it
    /// is pushed again.
    pub(crate) fn take_back(&mut self, view: &View) -> Option<(Span, Vec<u64>)> {
        if self.receivers.iter().all(|node| view.is_alive(node)) {
            return None;
        }
        let mut all = Span::default();
        self.waiting.drain(..).for_each(|waiting| all.append(waiting.span));
        self.receivers.clear();
        self.bytes = 0;
        let dead: Vec<_> = all.receivers.keys().filter(|node| !view.is_alive(node)).cloned().collect();
        let lost: Vec<_> = dead.iter().filter_map(|node| all.receivers.remove(node)).flatten().collect();
        Some((all, if mutated(SourceMutation::LostQuotesNotRepeated) { Vec::new() } else { lost }))
    }
}

fn size_of_record(record: &Record) -> usize {
    let headers: usize = record.headers.iter().map(|(name, value)| name.len() + value.len()).sum();
    size_of::<Record>() + record.key.as_ref().map_or(0, |key| key.len()) + record.value.len() + headers
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(name: &str) -> NodeId {
        NodeId::new(name, 1)
    }

    /// One record, whose quote has its offset as `pseq`.
    fn span(offset: u64, receivers: &[&str]) -> Span {
        let receivers = receivers.iter().map(|name| (node(name), vec![offset])).collect();
        Span { records: vec![Record { offset, ..Record::default() }], next: offset + 1, receivers }
    }

    #[test]
    fn answer_covers_only_the_spans_before_its_question() {
        let mut waiting = Unacknowledged::default();
        waiting.push(span(0, &["a", "b"]));
        waiting.push(span(1, &["a"]));
        let round = waiting.round().unwrap();
        waiting.push(span(2, &["a"]));
        waiting.confirm(&node("a"), round.last);
        assert_eq!(waiting.take_done(), None, "a later span is done, but not the first one");
        waiting.confirm(&node("b"), round.last);
        assert_eq!(waiting.take_done(), Some(2));
        assert_eq!(waiting.round(), Some(Round { last: 3, nodes: [node("a")].into() }));
        assert_eq!(waiting.bytes(), size_of::<Record>());
    }

    #[test]
    fn earlier_answer_does_not_cover_quotes_that_are_offered_again() {
        let mut waiting = Unacknowledged::default();
        waiting.push(span(0, &["a"]));
        assert!(waiting.take_back(&View::alone(node("a"))).is_none());
        waiting.push(span(1, &["b"]));
        let round = waiting.round().unwrap();
        let (again, lost) = waiting.take_back(&View::alone(node("a"))).unwrap();
        assert_eq!((again.records.len(), again.next, lost), (2, 2, vec![1]));
        waiting.push(again);
        waiting.confirm(&node("a"), round.last);
        assert_eq!(waiting.take_done(), None);
    }

    #[test]
    fn reading_pauses_while_too_much_is_unconfirmed() {
        let mut waiting = Unacknowledged::default();
        let mut large = span(0, &["a"]);
        large.records[0].value = vec![0; BYTES_MAX].into();
        waiting.push(large);
        assert!(!waiting.has_room(1));
        waiting.confirm(&node("a"), 1);
        assert_eq!((waiting.take_done(), waiting.has_room(1)), (Some(1), true));
    }
}
