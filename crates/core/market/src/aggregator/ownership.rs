//! How a shard gains and loses symbols: replicas, takeovers and lost claims. docs/design/ownership.md has the rules.

use std::{
    cmp::{Ordering, max_by_key},
    collections::BTreeSet,
    sync::Arc,
};

use bytes::Bytes;
use tickwire_faults::{Mutation, mutated};
use tickwire_pubsub::{Epoch, NodeId, Stamp, View};

use super::{Aggregator, SymbolState, liveness::StatusContext};
use crate::{
    Moment, RecoveryMutation, Symbol,
    ownership::{Claim, ClaimMessage, ClaimOutcome, Directory, Freshness, Owner, SymbolReplica},
    publication::Publications,
    summary::wire::EncodedSummary,
};

/// The effects of a claim by another node.
#[derive(Debug)]
pub(crate) struct ClaimEffect {
    /// Whether the claim was accepted.
    pub(crate) outcome: ClaimOutcome,
    /// The newest value of this shard, if the claim made it give up the symbol.
    pub(crate) gave_up: Option<SymbolReplica>,
    /// The other node that owned the symbol before the claim, or should have owned it.
    pub(crate) previous_owner: Option<NodeId>,
    /// A replica on this node that is newer than the value of the claim's owner.
    pub(crate) newer: Option<SymbolReplica>,
}

impl SymbolState {
    /// Gives a new symbol everything that a replica has.
    pub(super) fn begin_with(&mut self, replica: &SymbolReplica, context: &StatusContext) {
        self.publishers.marks = replica.marks.clone();
        self.liveness.take_lateness_of(replica);
        if let Some(trading) = &replica.caveats.trading {
            self.liveness.set_trading(Arc::clone(trading));
        }
        self.inherit(replica, context);
    }

    /// Takes the last value of another epoch, for an epoch without updates.
    fn inherit(&mut self, replica: &SymbolReplica, context: &StatusContext) {
        self.value = replica.value;
        self.ownership.inherited = replica.stamp;
        self.liveness.accept_inherited(&replica.value, replica.accepted);
        self.liveness.reset(self.verdict(context));
    }

    /// Adds the marks of a replica. Returns whether its value [is missing](Self::is_missing). The caller must then take
    /// that value, because the symbol now has its lateness and its positions in partitions.
    pub(super) fn merge_marks(&mut self, replica: &SymbolReplica) -> bool {
        self.publishers.marks.merge(&replica.marks);

        let is_news = self.is_missing(replica);
        if is_news {
            self.publishers.marks.replace_partitions(&replica.marks);
            self.liveness.take_lateness_of(replica);
        }
        is_news
    }

    pub(super) fn replica(&self) -> SymbolReplica {
        SymbolReplica {
            symbol: self.symbol.clone(),
            stamp: self.stream.stamp(),
            value: self.value,
            accepted: self.liveness.accepted(),
            marks: self.publishers.marks.clone(),
            caveats: self.liveness.caveats().clone(),
            summary: Some(EncodedSummary::of(&self.day.summary)),
            trades: None,
        }
    }

    pub(super) fn claim(&self, owner: &NodeId) -> Claim {
        Claim { epoch: self.stream.stamp().epoch, handovers: self.ownership.handovers, owner: owner.clone() }
    }

    fn claim_message(&self, owner: &NodeId) -> ClaimMessage {
        let fresh = self.value.is_known.then_some(Freshness::new(self.value.ts, self.liveness.accepted()));
        ClaimMessage { symbol: self.symbol.clone(), claim: self.claim(owner), seq: self.stream.stamp().seq, fresh }
    }

    /// Whether a replica from another epoch has a newer value. If this epoch continues that one and has no quotes yet, the sequence
    /// numbers decide. Otherwise the freshness decides.
    pub(super) fn is_missing(&self, replica: &SymbolReplica) -> bool {
        let is_inherited = replica.stamp.epoch == self.ownership.inherited.epoch;
        let is_known = replica.stamp.epoch == self.stream.stamp().epoch
            || (is_inherited && replica.stamp.seq <= self.ownership.inherited.seq);
        let is_completed = !is_inherited && replica.is_completed_by(self.stream.stamp().epoch, &self.value);
        if is_known || is_completed || !replica.value.is_known {
            return false;
        }
        let has_quote =
            self.stream.stamp().seq > 0 && self.ownership.withheld.as_ref().is_none_or(|withheld| withheld.has_quote());
        let own = Freshness::new(self.value.ts, self.liveness.accepted());
        !self.value.is_known || (is_inherited && !has_quote) || replica.freshness().is_newer_than(&own)
    }

    /// Whether another node may have to get this symbol.
    pub(super) fn may_move(&self, directory: &Directory) -> bool {
        self.ownership.promised_to.is_some() || directory.better_owner(&self.symbol).is_some()
    }
}

impl Aggregator {
    /// The claims of this node to all symbols of this shard.
    pub(crate) fn claims(&self) -> Vec<ClaimMessage> {
        let Some(directory) = &self.directory else { return Vec::new() };
        self.symbols.iter().map(|(_, state)| state.claim_message(directory.local())).collect()
    }

    /// The claim of this node to a symbol, if it owns the symbol.
    pub(crate) fn own_claim(&self, symbol: &Symbol) -> Option<ClaimMessage> {
        Some(self.state(symbol)?.claim_message(self.directory.as_ref()?.local()))
    }

    /// The claims that were not sent to other nodes yet.
    pub(crate) fn take_new_claims(&mut self) -> Vec<ClaimMessage> {
        let claimed = std::mem::take(&mut self.new_claims);
        let Some(directory) = &self.directory else { return Vec::new() };
        claimed.iter().filter_map(|symbol| Some(self.state(symbol)?.claim_message(directory.local()))).collect()
    }

    /// The values that changed since the last call, each with a replica node that must receive it.
    pub(crate) fn take_due_replicas(&mut self) -> Vec<(NodeId, SymbolReplica)> {
        let next_round = Vec::with_capacity(self.replicas_due.len());
        let due = std::mem::replace(&mut self.replicas_due, next_round);
        let mut replicas = Vec::with_capacity(due.len());
        self.preload_values(&due);

        for symbol in due {
            let Some(&slot) = self.index.get(&symbol) else { continue };
            // A summary must not count trades that its node lacks. The next append brings the value with them.
            let lacks_trades = self.own_trades(slot).is_some_and(|trades| !trades.is_replicated());
            let state = &mut self.symbols[slot as usize];
            state.replica_due.leave();
            if lacks_trades {
                state.mark_replica_due(&mut self.replicas_due);
                continue;
            }

            let Some(directory) = self.directory.as_ref().filter(|_| !mutated(Mutation::NoCopies)) else { continue };
            let nodes = directory.replica_nodes(&symbol).take(if mutated(Mutation::OneHeir) { 1 } else { 2 });
            replicas.extend(nodes.map(|node| (node.clone(), state.replica())));
        }
        replicas
    }

    /// Schedules another replica of this symbol, because a replica node did not receive the last one.
    pub(crate) fn mark_replica_due(&mut self, symbol: &Symbol) {
        if let Some(&slot) = self.index.get(symbol) {
            self.symbols[slot as usize].mark_replica_due(&mut self.replicas_due);
        }
    }

    /// Schedules replicas for a node that was unreachable. It may have missed replicas of symbols that get no further quotes.
    pub(crate) fn mark_replicas_due_for(&mut self, replica_node: &NodeId) {
        let Some(directory) = &self.directory else { return };
        for (_, state) in &mut self.symbols {
            if !state.replica_due.is_queued()
                && directory.replica_nodes(&state.symbol).any(|other| other == replica_node)
            {
                state.mark_replica_due(&mut self.replicas_due);
            }
        }
    }

    /// The node that owns a symbol or should own it.
    pub(crate) fn owner(&self, symbol: &Symbol) -> Owner {
        match &self.directory {
            Some(directory) if !self.index.contains_key(symbol) => directory.owner_of(symbol),
            _ => Owner::This,
        }
    }

    /// Whether another node that is alive has claimed a symbol.
    pub(crate) fn is_claimed(&self, symbol: &Symbol) -> bool {
        self.directory.as_ref().is_some_and(|directory| directory.claim_of(symbol).is_some())
    }

    /// Whether a claim names the living node that owns its symbol instead of this one.
    pub(crate) fn has_other_owner(&self, message: &ClaimMessage) -> bool {
        let known = self.directory.as_ref().and_then(|directory| directory.claim_of(&message.symbol));
        known == Some(&message.claim) && !self.index.contains_key(&message.symbol)
    }

    /// The symbols that other nodes have claimed.
    pub(crate) fn claimed(&self) -> impl Iterator<Item = &Symbol> {
        self.directory.iter().flat_map(|directory| directory.claims().map(|(symbol, _)| symbol))
    }

    /// The symbols that the given nodes own, or owned until they died, in the order of their names.
    pub(crate) fn owned_by(&self, owners: &BTreeSet<NodeId>) -> Vec<Symbol> {
        let Some(directory) = self.directory.as_ref().filter(|_| !owners.is_empty()) else { return Vec::new() };
        // Symbols that this shard took over from these nodes are no longer theirs.
        let theirs =
            directory.claims().filter(|(symbol, owner)| owners.contains(owner) && !self.index.contains_key(*symbol));
        let mut symbols: Vec<_> = theirs.map(|(symbol, _)| symbol.clone()).collect();
        symbols.sort_unstable();
        symbols
    }

    /// The symbols whose last owners are dead, in the order of their names.
    pub(crate) fn without_owner(&self, view: &View) -> Vec<Symbol> {
        let owners = self.directory.iter().flat_map(|directory| directory.claims().map(|(_, owner)| owner));
        self.owned_by(&owners.filter(|owner| !view.is_alive(owner)).cloned().collect())
    }

    /// Whether [`owned_by`](Self::owned_by) contains a symbol for these nodes.
    pub(crate) fn is_owned_by(&self, symbol: &Symbol, owners: &BTreeSet<NodeId>) -> bool {
        let last = self.last_claim(symbol).filter(|_| !self.index.contains_key(symbol));
        last.is_some_and(|last| owners.contains(&last.claim.owner))
    }

    /// Stores a replica, in case this shard has to take the symbol over.
    pub(crate) fn keep_replica(&mut self, replica: SymbolReplica) {
        if let Some(directory) = &mut self.directory {
            directory.keep_replica(replica);
        }
    }

    /// Applies a new view of the cluster. Takes over symbols that lost their owner, and finds the symbols that another node should own.
    /// Returns how many symbols were taken over.
    pub(crate) fn set_view(&mut self, view: &Arc<View>, now: Moment, out: &mut Publications<'_>) -> usize {
        self.review_copies(view);
        let Some(directory) = &mut self.directory else { return 0 };
        let ready_nodes_changed = directory.set_view(view, now.instant);
        let orphans = directory.orphans();
        self.note_lost_owners(view, now);
        self.review_keepers();
        // If there is no capacity for a symbol now, its next quote tries to open it again.
        let is_taken = |symbol: &&Symbol| !self.index.contains_key(*symbol) && self.open(symbol, now, out).is_ok();
        let taken = orphans.iter().filter(is_taken).count();
        let Some(directory) = &mut self.directory else { return taken };
        if mutated(Mutation::ReplicasRemovedEarly) {
            directory.remove_unneeded_replicas(now.instant);
        }
        let states = self.symbols.iter().map(|(_, state)| state);
        self.misplaced = states.filter(|state| state.may_move(directory)).map(|state| state.symbol.clone()).collect();
        if ready_nodes_changed {
            self.replicas_due.clear();
            for (_, state) in &mut self.symbols {
                state.replica_due.leave();
                state.mark_replica_due(&mut self.replicas_due);
            }
        }
        taken
    }

    /// Applies the claim of another node. If this shard has the lower claim, it gives up the symbol. If the claim's owner is dead, the
    /// shard starts a higher epoch instead.
    pub(crate) fn apply_claim(
        &mut self,
        message: &ClaimMessage,
        now: Moment,
        out: &mut Publications<'_>,
    ) -> ClaimEffect {
        let none = ClaimEffect { outcome: ClaimOutcome::Accepted, gave_up: None, previous_owner: None, newer: None };
        let Some(directory) = &mut self.directory else { return none };
        if message.claim.owner == *directory.local() {
            self.apply_own_claim(message, now, out);
            return none;
        }
        let mut gave_up = None;
        if let Some(&slot) = self.index.get(&message.symbol) {
            let state = &self.symbols[slot as usize];
            let own = state.claim(directory.local());
            if own.order(&message.claim) != Ordering::Less {
                return ClaimEffect {
                    outcome: ClaimOutcome::Outranked(state.claim_message(directory.local())),
                    ..none
                };
            }
            if !directory.is_alive(&message.claim.owner) {
                directory.observe(message.claim.epoch);
                self.start_new_epoch(slot, now, out);
                return none;
            }
            let newest = state.replica();
            directory.keep_replica(newest.clone());
            self.leave_trades(slot);
            self.offer_fork(&message.symbol);
            gave_up = Some(newest);
            self.remove(slot);
        }
        let Some(directory) = &mut self.directory else { return none };
        let previous_owner = match directory.owner_of(&message.symbol) {
            Owner::Other(owner) => Some(owner),
            Owner::This | Owner::Nobody => None,
        };
        let outcome = directory.apply_claim(message);
        let is_newer = |replica: &&SymbolReplica| {
            // Only the folder of this node may have these trades, or this bid and ask.
            let is_saved = directory.is_to_offer(&replica.symbol) && !mutated(RecoveryMutation::TradesOfOlderValueKept);
            replica.stamp.epoch != message.claim.epoch
                && (is_saved
                    || replica.caveats.trading.is_some()
                    || message.fresh.is_none_or(|fresh| replica.freshness().is_newer_than(&fresh))
                    || replica.stated_us().is_some())
        };
        let newer = directory
            .replica_of(&message.symbol)
            .filter(is_newer)
            .filter(|_| matches!(outcome, ClaimOutcome::Accepted))
            .cloned();
        if directory.replica_of(&message.symbol).is_some() && directory.is_orphan(&message.symbol) {
            // The claim names a dead node. If there is no capacity for the symbol now, its next quote tries again.
            drop(self.open(&message.symbol, now, out));
        }
        ClaimEffect { outcome, gave_up, previous_owner, newer }
    }

    /// Handles a claim of this node that comes back from another one. That node refuses all lower claims. So if this node has forgotten the claim, it
    /// starts a new epoch.
    fn apply_own_claim(&mut self, message: &ClaimMessage, now: Moment, out: &mut Publications<'_>) {
        let Some(directory) = self.directory.as_ref().filter(|_| !mutated(Mutation::OwnClaimForgotten)) else { return };
        let own = self.state(&message.symbol).map(|state| state.claim(directory.local()));
        let last = own.or_else(|| Some(directory.last_claim(&message.symbol)?.claim));
        // In the same epoch, the claim may be about a handover that is still on its way here.
        if last.is_some_and(|last| last.epoch >= message.claim.epoch) {
            return;
        }
        directory.observe(message.claim.epoch);
        match self.index.get(&message.symbol) {
            Some(&slot) => self.start_new_epoch(slot, now, out),
            // If there is no capacity for the symbol now, its next quote tries to open it again.
            None => drop(self.open(&message.symbol, now, out)),
        }
    }

    /// Brings what the arrival of replicas reads into the processor's cache.
    pub(crate) fn preload_replicas<'s>(&self, symbols: impl Iterator<Item = &'s Symbol> + Clone) {
        if let Some(directory) = &self.directory {
            directory.preload_replicas(symbols);
        }
    }

    /// Stores a replica from the current epoch of a living owner, as nearly all are. Returns any other one, which needs
    /// [`merge_replica`](Self::merge_replica).
    pub(crate) fn keep_if_current(&mut self, mut replica: SymbolReplica, now: Moment) -> Option<SymbolReplica> {
        let claim = self.directory.as_ref().and_then(|directory| directory.claim_of(&replica.symbol));
        if claim.is_none_or(|claim| claim.epoch != replica.stamp.epoch) || self.index.contains_key(&replica.symbol) {
            return Some(replica);
        }

        match replica.take_ledger() {
            Some(copy) => self.merge_trades(copy, self.recovery.store_origin(&replica.symbol), now),
            None => self.refresh_summary(&replica),
        }
        self.keep_replica(replica);
        None
    }

    /// Merges a replica from another epoch. An owner accepts the value if it is newer than its own. Other nodes store the replica, in case
    /// they have to take the symbol over. Returns another node that has to get the replica.
    pub(crate) fn merge_replica(
        &mut self,
        replica: SymbolReplica,
        now: Moment,
        out: &mut Publications<'_>,
    ) -> Option<(NodeId, SymbolReplica)> {
        if let Some(copy) = replica.ledger() {
            self.merge_trades(copy, self.recovery.store_origin(&replica.symbol), now);
        }
        if let Some(&slot) = self.index.get(&replica.symbol) {
            self.merge_into_own(slot, replica, now, out);
            return None;
        }

        let directory = self.directory.as_mut()?;
        let symbol = replica.symbol.clone();
        let for_owner = directory.owner_for(&replica).map(|(owner, adds)| (owner.clone(), replica.clone(), adds));
        let is_newest = directory.keep_replica(replica);
        if directory.is_orphan(&symbol) {
            let _ = self.open(&symbol, now, out);
        }
        let (owner, replica, may_add_trades) = for_owner?;
        (is_newest || may_add_trades).then_some((owner, replica))
    }

    fn merge_into_own(&mut self, slot: u32, replica: SymbolReplica, now: Moment, out: &mut Publications<'_>) {
        self.merge_trading(slot, &replica.caveats, now, out);
        self.merge_summary(slot, &replica, now);
        let value = self.with_own_trade(slot, replica.value);
        let state = &mut self.symbols[slot as usize];
        state.swept.visit_next(&mut self.changes.unswept);
        let is_news = state.merge_marks(&replica);
        let lacks_sides = self.recovery.lacks_sides_of(state, &replica);

        if let Some(directory) = &self.directory
            && replica.stamp.epoch > state.stream.stamp().epoch
        {
            // Some clients follow a later epoch that this owner did not know. They would ignore all updates of the
            // owner's epoch as old. They have also seen the replica's value, so they must not get the older one again.
            directory.observe(replica.stamp.epoch);
            if is_news {
                state.mark_replica_due(&mut self.replicas_due);
                self.replace_value(slot, &SymbolReplica { value, ..replica }, now);
            } else if lacks_sides {
                // A saved epoch is later than a new one if the clock of its owner was ahead.
                self.take_saved_sides(slot, &replica, now, out);
            } else {
                self.take_later_trade(slot, &replica, now, out);
            }
            return self.start_new_epoch(slot, now, out);
        }

        if lacks_sides {
            self.take_saved_sides(slot, &replica, now, out);
        } else if is_news {
            // Acceptance times never decrease within an epoch.
            let accepted = max_by_key(replica.accepted, state.liveness.accepted(), |accepted| accepted.instant);
            state.ownership.inherited = replica.stamp;
            state.liveness.accept_inherited(&value, accepted);
            self.stamp(slot, &value, None, now, out);
        } else {
            self.complete_withheld(slot, &replica, now, out);
            self.take_later_trade(slot, &replica, now, out);
        }
    }

    /// Drops the updates of a symbol for the newer value of another epoch. The symbol must enter a new epoch next.
    pub(super) fn replace_value(&mut self, slot: u32, newer: &SymbolReplica, now: Moment) {
        let context = self.status_context(now);
        let state = &mut self.symbols[slot as usize];
        self.ring_bytes -= state.stream.ring().bytes();
        state.stream.enter_epoch(state.stream.stamp().epoch);
        state.inherit(newer, &context);
    }

    /// The updates after a stamp with their payloads, if all of them are still in the ring.
    pub(crate) fn updates_after(&self, symbol: &Symbol, after: Stamp) -> Option<Vec<(Stamp, Bytes)>> {
        let state = self.state(symbol).filter(|state| state.stream.stamp().epoch == after.epoch)?;
        let kept = state.stream.ring().after(after.seq)?;
        Some(kept.map(|(seq, value)| (Stamp { seq, ..after }, state.update_json(seq, value))).collect())
    }

    /// The newest stamp of a symbol that this shard owns.
    pub(crate) fn stamp_of(&self, symbol: &Symbol) -> Option<Stamp> {
        self.state(symbol).map(|state| state.stream.stamp())
    }

    /// Starts a new epoch of a symbol with its current value. Clients of other nodes may have seen a newer one.
    pub(super) fn start_new_epoch(&mut self, slot: u32, now: Moment, out: &mut Publications<'_>) {
        let Some(directory) = &self.directory else { return };
        let epoch = directory.open_epoch(now);
        self.new_claims.push(self.symbols[slot as usize].symbol.clone());
        self.withhold(slot, now);
        self.continue_in(epoch, slot, now, out);
    }

    /// Continues a symbol in another epoch.
    pub(super) fn continue_in(&mut self, epoch: Epoch, slot: u32, now: Moment, out: &mut Publications<'_>) {
        let state = &mut self.symbols[slot as usize];
        self.ring_bytes -= state.stream.ring().bytes();
        state.enter_epoch(epoch);
        state.mark_changed(&mut self.changes);
        state.publish_snapshot(now, out);
    }

    /// The highest known claim of another node to a symbol.
    pub(crate) fn last_claim(&self, symbol: &Symbol) -> Option<ClaimMessage> {
        self.directory.as_ref()?.last_claim(symbol)
    }

    pub(super) fn remove(&mut self, slot: u32) -> SymbolState {
        self.budget.give_back();
        self.remove_keeping_budget(slot)
    }

    /// Removes a symbol but keeps its capacity, which the caller uses at once.
    pub(super) fn remove_keeping_budget(&mut self, slot: u32) -> SymbolState {
        let state = self.symbols.remove(slot as usize);
        self.index.swap_remove(&state.symbol);
        self.names.remove(&state.symbol);
        self.withheld.remove(&state.symbol);
        self.recovery.release(&state.symbol);
        self.changes.note(&state.symbol);
        self.sweeps.forget(&state.swept);
        self.ring_bytes -= state.stream.ring().bytes();
        state
    }
}

#[cfg(test)]
mod tests;
