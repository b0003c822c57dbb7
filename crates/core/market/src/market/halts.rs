//! Reads trading halts, and remembers those that the clients of this node have been shown.

use std::sync::Arc;

use tickwire_faults::mutated;
use tickwire_pubsub::{Stamp, Topic};

use super::Market;
use crate::{
    Symbol,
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
