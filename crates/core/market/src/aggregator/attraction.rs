//! The symbols of a shard that move to the node where their quotes arrive.

use std::time::Duration;

use tickwire_faults::{AttractionMutation, mutated};
use tickwire_pubsub::{MemberState, NodeId};

use super::{Aggregator, Slot};
use crate::{
    Moment, Symbol,
    ownership::{Arrivals, Hint, Origin},
};

/// The next owner of a symbol.
#[derive(Debug)]
pub(super) struct Destination {
    pub(super) node: NodeId,
    /// Whether the quotes of the symbol arrive there.
    pub(super) attracts: bool,
}

impl Aggregator {
    /// Notes where the quote came from that a symbol has just got.
    pub(crate) fn note_arrival(&mut self, slot: Slot, origin: Origin, now: Moment, stay_time: Duration) -> Hint {
        self.symbols[slot.0 as usize].ownership.arrivals.note(origin, now.instant, stay_time)
    }

    /// Where the quotes of each symbol arrive.
    pub(crate) fn arrivals(&self) -> impl Iterator<Item = (&Symbol, &Arrivals)> {
        self.symbols.iter().map(|(_, state)| (&state.symbol, &state.ownership.arrivals))
    }

    /// Lets a symbol move to the node where its quotes arrive, with the next handovers.
    pub(crate) fn promise(&mut self, symbol: Symbol, node: &NodeId) {
        if let Some(&slot) = self.index.get(&symbol) {
            self.symbols[slot as usize].ownership.promised_to = Some(Box::new(node.clone()));
            self.misplaced.push(symbol);
        }
    }

    /// Lets the attracted symbols go back to their preferred owners if no quote has arrived here for this time. Returns their number.
    pub(crate) fn expire_attracted(&mut self, now: Moment, stay_time: Duration) -> usize {
        if !self.may_have_attracted {
            return 0;
        }
        self.may_have_attracted = false;
        let before = self.misplaced.len();
        for (_, state) in &mut self.symbols {
            if state.ownership.arrivals.expire(now.instant, stay_time) {
                self.misplaced.push(state.symbol.clone());
            }
            self.may_have_attracted |= state.ownership.arrivals.is_attracted();
        }
        self.misplaced.len() - before
    }

    /// The node that a symbol must be handed to now. A promise counts once: if the handover fails, further quotes must lead to a new one.
    pub(super) fn take_destination(&mut self, slot: u32) -> Option<Destination> {
        let directory = self.directory.as_ref()?;
        let state = &mut self.symbols[slot as usize];
        if let Some(node) = state.ownership.promised_to.take().filter(|node| directory.accepts_symbols(node)) {
            return Some(Destination { node: *node, attracts: true });
        }
        let may_keep =
            directory.state() == Some(MemberState::Ready) || mutated(AttractionMutation::AttractedNotDrained);
        let owner =
            directory.better_owner(&state.symbol).filter(|_| !(may_keep && state.ownership.arrivals.is_attracted()))?;
        Some(Destination { node: owner.clone(), attracts: false })
    }
}
