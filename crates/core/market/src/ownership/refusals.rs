//! Keeps later quotes from overtaking refused ones. Pure.
//!
//! A node refuses forwarded quotes of symbols that it does not own, and the sender sends them again later. If this node comes to own the symbol in
//! between, it must also refuse the quotes that the sender sent before it knew of the refusal.

use std::collections::BTreeMap;

use hashbrown::HashMap;
use tickwire_faults::{Mutation, mutated};
use tickwire_pubsub::NodeId;

use crate::Symbol;

/// The position of a forwarded request among the requests of its sender.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ForwardOrder {
    /// Rises with each request.
    pub(crate) number: u64,
    /// The first request to the same node for which the sender has no answer yet.
    pub(crate) first_unanswered: u64,
}

/// For each peer, the symbols of which this node has refused quotes, with the last such request. A later request removes the symbols whose refusal the
/// peer knows.
#[derive(Debug, Default)]
pub(crate) struct Refusals(HashMap<NodeId, BTreeMap<Symbol, u64>>);

impl Refusals {
    /// Whether earlier quotes of a symbol were refused, and the sender did not know it when it sent this request.
    pub(crate) fn is_overtaking(&self, from: &NodeId, order: ForwardOrder, symbol: &Symbol) -> bool {
        let refused = self.0.get(from).and_then(|symbols| symbols.get(symbol));
        refused.is_some_and(|refused| order.first_unanswered <= *refused) && !mutated(Mutation::RefusedQuotesOvertaken)
    }

    /// Notes the symbols of which quotes in this request were refused.
    pub(crate) fn refused<'a>(
        &mut self,
        from: &NodeId,
        order: ForwardOrder,
        symbols: impl Iterator<Item = &'a Symbol>,
    ) {
        if let Some(known) = self.0.get_mut(from) {
            known.retain(|_, refused| order.first_unanswered <= *refused);
        }
        for symbol in symbols {
            self.0.entry(from.clone()).or_default().insert(symbol.clone(), order.number);
        }
    }

    /// The link to a peer is lost. All its requests have ended.
    pub(crate) fn remove_peer(&mut self, peer: &NodeId) {
        self.0.remove(peer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::symbol;

    #[test]
    fn quotes_are_refused_until_the_sender_knows_of_the_refusal() {
        let (peer, x, mut refusals) = (NodeId::new("a", 1), symbol("X"), Refusals::default());
        let order = |number, first_unanswered| ForwardOrder { number, first_unanswered };
        assert!(!refusals.is_overtaking(&peer, order(1, 1), &x));
        refusals.refused(&peer, order(1, 1), [&x].into_iter());
        assert!(
            refusals.is_overtaking(&peer, order(2, 1), &x) && !refusals.is_overtaking(&peer, order(2, 1), &symbol("Y"))
        );
        refusals.refused(&peer, order(2, 1), [&x].into_iter());
        assert!(refusals.is_overtaking(&peer, order(3, 2), &x), "the second refusal is not known yet");
        assert!(!refusals.is_overtaking(&peer, order(4, 4), &x));
        refusals.refused(&peer, order(4, 4), std::iter::empty());
        assert!(refusals.0[&peer].is_empty());
    }
}
