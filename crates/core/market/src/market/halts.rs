//! Reads trading halts, and keeps them away from owners that would ignore them.

use std::sync::Arc;

use tickwire_faults::mutated;
use tickwire_pubsub::{NodeId, Stamp, Topic};
use tickwire_quotes::{TradingStatus, internal::Indexed};

use super::{Market, count_rejected};
use crate::{
    Rejected, Rejection, Symbol,
    halt::{Halt, HaltMutation, add_halt},
};

impl Market {
    /// The halt that this node's clients last heard of from another node.
    pub(super) fn shown_halt(&self, topic: &Topic) -> Option<Arc<Halt>> {
        let payload = self.0.publisher.pubsub.with_last_status(topic, |last| last.halted.clone())?;
        Halt::in_payload(&payload).filter(|_| !mutated(HaltMutation::HaltEndsWithLink))
    }

    /// Remembers the halt that clients got with the value at `stamp`, unless a status has followed that value.
    pub(super) fn note_shown_halt(&self, topic: &Topic, stamp: Option<Stamp>, halt: Option<&Halt>) {
        self.0.publisher.pubsub.with_last_status(topic, |last| {
            if stamp.is_none_or(|stamp| last.stamp < stamp) {
                last.note_halt(&add_halt("{}".into(), halt));
            }
        });
    }

    /// Removes the halts and resumptions if their owner cannot read them, and returns their rejections. Prices with the status `trading` pass,
    /// because nothing is halted at such an owner.
    pub(super) fn reject_unsupported_halts(&self, owner: &NodeId, quotes: &mut Vec<Indexed>) -> Vec<Rejected> {
        let is_linked = self.0.publisher.peers.knows_books(owner).is_some();
        let rejection = || match is_linked {
            true => Rejection::Remote {
                code: "halts_unsupported".to_owned(),
                message: format!(
                    "node {} owns the symbol, and its version has no trading halts; upgrade all nodes",
                    owner.name
                ),
                retryable: false,
            },
            false => Rejection::OwnerUnreachable,
        };
        let halts = quotes.extract_if(.., |Indexed { quote, .. }| {
            quote.is_only_status() || matches!(quote.trading_status(), Some(TradingStatus::Halted(_)))
        });
        let rejected: Vec<_> = halts.map(|halt| Rejected { index: halt.index, rejection: rejection() }).collect();
        count_rejected(&rejected);
        rejected
    }

    /// The halt of a symbol that this node owns, or follows as an edge node.
    #[must_use]
    pub fn own_halt(&self, symbol: &Symbol) -> Option<Arc<Halt>> {
        match self.upstream() {
            Some(upstream) => upstream.halt(symbol),
            None => self.shard(symbol).lock().halt_of(symbol),
        }
    }

    /// The halted symbols that this node owns.
    #[must_use]
    pub fn halted_symbols(&self) -> Vec<Symbol> {
        let mut symbols = Vec::new();
        self.0.shards.iter().for_each(|shard| symbols.extend(shard.lock().halted_symbols().cloned()));
        symbols
    }
}
