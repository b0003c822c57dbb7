//! Keeps the quotes of a symbol in order while its owner changes. Pure.
//!
//! The old owner may refuse quotes that were already sent to it, and newer quotes may arrive before the refused ones are back. So while
//! requests to the old owner are in flight, newer quotes of the symbol are buffered here. Then all quotes are sent to the new owner in
//! their original order, refused ones first.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Instant,
};

use hashbrown::HashMap;
use tickwire_faults::{Mutation, mutated};
use tickwire_pubsub::NodeId;
use tokio::sync::oneshot;

use super::ForwardOrder;
use crate::{IngestReport, Quote, Symbol};

/// A buffered quote and the receiver of its result.
#[derive(Debug)]
pub(crate) struct BufferedQuote {
    pub(crate) quote: Quote,
    /// Gets the report on this quote.
    pub(crate) answer: oneshot::Sender<IngestReport>,
    /// When the quote was buffered first.
    pub(crate) since: Instant,
}

/// A request with quotes that an owner has not answered yet. Requests are ordered by the time they were sent.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct InFlight {
    number: u64,
    owner: NodeId,
}

#[derive(Debug, Default)]
struct SymbolBuffer {
    /// For each former owner, the last request that may return quotes.
    waits_for: BTreeMap<NodeId, u64>,
    /// Quotes that former owners refused, in the order in which they were sent.
    refused: BTreeMap<(InFlight, u32), BufferedQuote>,
    /// Quotes that arrived later.
    later: VecDeque<BufferedQuote>,
    /// When the quotes may be sent again. The new owner may need a moment to learn that it owns the symbol.
    not_before: Option<Instant>,
}

impl InFlight {
    /// The node that got the request.
    pub(crate) fn owner(&self) -> &NodeId {
        &self.owner
    }
}

/// The requests in flight and the symbols with buffered quotes.
#[derive(Debug, Default)]
pub(crate) struct ForwardBuffer {
    requests_started: u64,
    /// The unanswered requests to each owner.
    in_flight: HashMap<NodeId, BTreeSet<u64>>,
    /// Symbols that no node had claimed when their quotes were sent, with these requests. Their owner can change without a claim, when other nodes
    /// become ready.
    unclaimed: HashMap<Symbol, BTreeSet<InFlight>>,
    by_symbol: HashMap<Symbol, SymbolBuffer>,
    /// The node stops, and nothing sends buffered quotes any more.
    is_closed: bool,
}

impl ForwardBuffer {
    /// Registers a new request to an owner.
    pub(crate) fn start_request(&mut self, owner: &NodeId) -> InFlight {
        self.requests_started += 1;
        self.in_flight.entry(owner.clone()).or_default().insert(self.requests_started);
        InFlight { number: self.requests_started, owner: owner.clone() }
    }

    /// Notes a symbol in a request that goes to its preferred owner, because no node has claimed it.
    pub(crate) fn sent_unclaimed(&mut self, symbol: &Symbol, request: &InFlight) {
        if !mutated(Mutation::UnclaimedQuotesOvertaken) {
            self.unclaimed.entry(symbol.clone()).or_default().insert(request.clone());
        }
    }

    /// The symbols of such requests that have no answer yet.
    pub(crate) fn unclaimed(&self) -> impl Iterator<Item = &Symbol> {
        self.unclaimed.keys()
    }

    /// The nodes that have not answered all requests.
    pub(crate) fn busy_owners(&self) -> impl Iterator<Item = &NodeId> {
        self.in_flight.keys()
    }

    /// The order of a request among all requests to the same owner.
    pub(crate) fn order_of(&self, request: &InFlight) -> ForwardOrder {
        let first = self.in_flight.get(&request.owner).and_then(BTreeSet::first);
        ForwardOrder { number: request.number, first_unanswered: first.copied().unwrap_or(request.number) }
    }

    /// Removes a request that was answered or failed. Call [`push_refused`](Self::push_refused) for its refused quotes first. `unclaimed` are its
    /// symbols that no node had claimed.
    pub(crate) fn finish_request(&mut self, request: &InFlight, unclaimed: &[Symbol]) {
        for symbol in unclaimed {
            if let Some(requests) = self.unclaimed.get_mut(symbol) {
                requests.remove(request);
                if requests.is_empty() {
                    self.unclaimed.remove(symbol);
                }
            }
        }
        if let Some(open) = self.in_flight.get_mut(&request.owner) {
            open.remove(&request.number);
            if open.is_empty() {
                self.in_flight.remove(&request.owner);
            }
        }
    }

    /// Starts to buffer a symbol whose owner has changed, until all requests to the old owner are answered. Returns `false` if there are
    /// none.
    pub(crate) fn owner_changed(&mut self, symbol: &Symbol, old: &NodeId) -> bool {
        let Some(&last) = self.in_flight.get(old).and_then(BTreeSet::last) else { return false };
        self.by_symbol.entry(symbol.clone()).or_default().waits_for.entry(old.clone()).or_insert(last);
        true
    }

    /// Whether new quotes of a symbol must be buffered.
    pub(crate) fn is_buffering(&self, symbol: &Symbol) -> bool {
        self.by_symbol.contains_key(symbol) && !mutated(Mutation::NoDetour)
    }

    /// Whether no symbol has buffered quotes.
    pub(crate) fn is_empty(&self) -> bool {
        self.by_symbol.is_empty()
    }

    /// Descriptions of the requests in flight and the buffered quotes.
    #[cfg(feature = "testing")]
    pub(crate) fn unfinished(&self) -> Vec<String> {
        let in_flight =
            self.in_flight.iter().map(|(owner, open)| format!("{owner:?} has not answered {} requests", open.len()));
        let waiting = |buffer: &SymbolBuffer| buffer.refused.len() + buffer.later.len();
        let buffered =
            self.by_symbol.iter().map(|(symbol, buffer)| format!("{symbol}: {} quotes wait", waiting(buffer)));
        in_flight.chain(buffered).collect()
    }

    /// Drops all quotes, now and later. Their publishers learn that no owner was reached.
    pub(crate) fn close(&mut self) {
        self.is_closed = true;
        self.by_symbol.clear();
    }

    /// Appends a quote to the buffer of its symbol.
    pub(crate) fn push(&mut self, quote: BufferedQuote) {
        if self.is_closed {
            return;
        }
        self.by_symbol.entry(quote.quote.symbol().clone()).or_default().later.push_back(quote);
    }

    /// Puts a quote back that [`take_ready`](Self::take_ready) has returned too early.
    pub(crate) fn postpone(&mut self, quote: BufferedQuote, not_before: Instant) {
        let buffer = self.by_symbol.entry(quote.quote.symbol().clone()).or_default();
        buffer.not_before.get_or_insert(not_before);
        buffer.later.push_back(quote);
    }

    /// Buffers a quote that a node refused because it does not own the symbol. `not_before` is the time of the next attempt.
    pub(crate) fn push_refused(
        &mut self,
        request: &InFlight,
        position: u32,
        quote: BufferedQuote,
        not_before: Instant,
    ) {
        if self.is_closed {
            return;
        }
        // Later requests may have taken quotes of this symbol to the same node before the symbol was buffered.
        let last = self.in_flight.get(&request.owner).and_then(BTreeSet::last).map_or(request.number, |last| *last);
        let buffer = self.by_symbol.entry(quote.quote.symbol().clone()).or_default();
        buffer.waits_for.entry(request.owner.clone()).or_insert(last);
        buffer.refused.insert((request.clone(), position), quote);
        buffer.not_before = Some(not_before);
    }

    /// Removes and returns the quotes that need not wait any longer, in order, symbol by symbol. The caller must send them before any newer
    /// quotes.
    pub(crate) fn take_ready(&mut self, now: Instant) -> Vec<BufferedQuote> {
        let Self { in_flight, by_symbol, .. } = self;
        let is_open = |(owner, waits_for): (&NodeId, &u64)| {
            in_flight.get(owner).and_then(BTreeSet::first).is_some_and(|first| first <= waits_for)
        };
        let due = by_symbol.extract_if(|_, buffer| {
            !buffer.waits_for.iter().any(is_open) && buffer.not_before.is_none_or(|time| time <= now)
        });
        let mut due: Vec<_> = due.collect();
        // The order of a hash map is random, and simulations must be reproducible.
        due.sort_unstable_by(|left, right| left.0.cmp(&right.0));
        due.into_iter().flat_map(|(_, buffer)| buffer.refused.into_values().chain(buffer.later)).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::fixtures::{quote, symbol};

    fn held(bid: u64, now: Instant) -> BufferedQuote {
        BufferedQuote { quote: quote("X", bid), answer: oneshot::channel().0, since: now }
    }

    fn bids(held: &[BufferedQuote]) -> Vec<String> {
        held.iter().map(|held| held.quote.sides().unwrap().bid.unwrap().to_string()).collect()
    }

    #[test]
    fn refused_quotes_go_before_later_ones() {
        let (now, old) = (Instant::now(), NodeId::new("a", 1));
        let mut buffer = ForwardBuffer::default();
        assert!(!buffer.owner_changed(&symbol("X"), &old), "no request is in flight");
        let [first, second] = [(); 2].map(|()| buffer.start_request(&old));
        assert!(buffer.owner_changed(&symbol("X"), &old) && buffer.is_buffering(&symbol("X")));
        buffer.push(held(4, now));
        buffer.push_refused(&second, 0, held(3, now), now);
        buffer.finish_request(&second, &[]);
        assert!(buffer.take_ready(now).is_empty());
        buffer.push_refused(&first, 0, held(1, now), now);
        buffer.push_refused(&first, 1, held(2, now), now + Duration::from_millis(5));
        buffer.finish_request(&first, &[]);
        assert!(buffer.take_ready(now).is_empty(), "the new owner needs time to learn of the change");
        assert_eq!(bids(&buffer.take_ready(now + Duration::from_millis(5))), ["1", "2", "3", "4"]);
        assert!(buffer.is_empty() && buffer.in_flight.is_empty());
    }

    #[test]
    fn buffered_quotes_do_not_wait_for_requests_sent_after_the_owner_change() {
        let (now, old) = (Instant::now(), NodeId::new("a", 1));
        let mut buffer = ForwardBuffer::default();
        let first = buffer.start_request(&old);
        buffer.owner_changed(&symbol("X"), &old);
        let _later = buffer.start_request(&old);
        buffer.push(held(1, now));
        buffer.finish_request(&first, &[]);
        assert_eq!(bids(&buffer.take_ready(now)), ["1"]);
    }
}
