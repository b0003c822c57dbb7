//! Epochs that clients do not see yet, because other nodes may have shown a newer value. docs/design/ownership.md has the rules.

use tickwire_faults::mutated;
use tickwire_pubsub::Epoch;

use super::{Aggregator, SymbolState};
use crate::{
    Moment, Quote, Symbol, TakeoverMutation,
    ownership::{ClaimMessage, Directory, SymbolReplica, Withheld},
    publication::Publications,
};

impl Aggregator {
    /// Whether this shard owns a symbol whose value clients must not see yet, or cannot say yet that it has none.
    pub(crate) fn is_withheld(&self, symbol: &Symbol) -> bool {
        self.withheld.contains(symbol) || self.recovery.unknown_before(symbol).is_some() && self.state(symbol).is_none()
    }

    /// Whether the value of a symbol is a saved one, and a node that has not started yet may have a newer one.
    pub(super) fn awaits_folders(&self, state: &SymbolState) -> bool {
        self.recovery.awaits_folders()
            && state.ownership.withheld.as_ref().is_some_and(|withheld| !withheld.has_quote())
    }

    pub(crate) fn has_withheld(&self) -> bool {
        !self.withheld.is_empty()
    }

    /// The claims to the symbols that only wait for the answers of the other nodes.
    pub(crate) fn withheld_claims(&self) -> Vec<ClaimMessage> {
        let states = self.withheld.iter().filter_map(|symbol| self.state(symbol));
        states.filter(|state| !self.awaits_folders(state)).filter_map(|state| self.own_claim(&state.symbol)).collect()
    }

    /// Whether a symbol waits to be shown after a takeover, or to leave for another node.
    pub(crate) fn has_pending_handovers(&self) -> bool {
        !self.misplaced.is_empty() || self.withheld.iter().any(|symbol| self.state(symbol).is_some())
    }

    /// Shows a symbol after the other nodes have answered the claim to this epoch. Returns whether the epoch was still withheld.
    pub(crate) fn reveal(&mut self, symbol: &Symbol, epoch: Epoch, now: Moment, out: &mut Publications<'_>) -> bool {
        let Some(&slot) = self.index.get(symbol) else { return false };
        let state = &self.symbols[slot as usize];
        let is_due = state.ownership.withheld.is_some() && state.stream.stamp().epoch == epoch;
        if is_due {
            self.reveal_slot(slot, now, out);
        }
        is_due
    }

    /// Publishes nothing about a symbol until it is revealed, if there are other nodes.
    pub(super) fn withhold(&mut self, slot: u32, now: Moment) {
        let has_peers = self.directory.as_ref().is_some_and(Directory::has_peers) || self.recovery.awaits_folders();
        if has_peers && !mutated(TakeoverMutation::ReplicaShownAtOnce) {
            let state = &mut self.symbols[slot as usize];
            state.ownership.withheld.get_or_insert_with(|| Box::new(Withheld::new(now)));
            self.withheld.insert(state.symbol.clone());
        }
    }

    /// Shows a symbol at once if its latest quote is newer than anything that other nodes can report.
    #[cold]
    pub(super) fn note_withheld_quote(&mut self, slot: u32, quote: &Quote, now: Moment, out: &mut Publications<'_>) {
        let state = &mut self.symbols[slot as usize];
        let is_newest = state.ownership.withheld.as_mut().is_some_and(|withheld| withheld.note(quote, &state.value));
        if is_newest || mutated(TakeoverMutation::RepeatedQuoteShown) {
            self.reveal_slot(slot, now, out);
        }
    }

    /// Takes those parts of a reported value that no quote has replaced since the takeover. A trade must not bring back an old bid.
    pub(super) fn complete_withheld(
        &mut self,
        slot: u32,
        replica: &SymbolReplica,
        now: Moment,
        out: &mut Publications<'_>,
    ) {
        let state = &mut self.symbols[slot as usize];
        let Some(withheld) = state.ownership.withheld.as_ref().filter(|withheld| withheld.has_quote()) else { return };
        if !replica.value.is_known
            || replica.stamp <= state.ownership.inherited
            || replica.stamp.epoch == state.stream.stamp().epoch
        {
            return;
        }
        let value = withheld.complete(state.value, &replica.value);
        state.ownership.inherited = replica.stamp;
        if value != state.value {
            self.stamp(slot, &value, None, now, out);
        }
    }

    fn reveal_slot(&mut self, slot: u32, now: Moment, out: &mut Publications<'_>) {
        let state = &mut self.symbols[slot as usize];
        state.ownership.withheld = None;
        self.withheld.remove(&state.symbol);
        self.changes.note(&state.symbol);
        state.publish_snapshot(now, out);
        if self.directory.as_ref().is_some_and(|directory| state.may_move(directory)) {
            self.misplaced.push(state.symbol.clone());
        }
    }
}
