//! How a shard gains and loses symbols: takeover, handover and lost claims. The ADR *claims* has the rules.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use hashbrown::HashSet;
use tickwire_faults::{Mutation, mutated};
use tickwire_pubsub::{Epoch, MemberState, NodeId, Stamp, View, unstable::Recipients};

use super::{Aggregator, SymbolState, attraction::Destination, recency::SWEEPS_AFTER_HANDOVER};
use crate::{
    Moment, State, Symbol, TakeoverMutation, TradeMutation,
    books::BookMutation,
    ownership::{
        Arrivals, Claim, ClaimMessage, ClaimOutcome, Directory, Freshness, HandoverState, Owner, SymbolReplica,
    },
    publication::Publications,
    trades::{Ledger, Tenure},
    unstable::RecoveryMutation,
    update_ring::Ring,
};

/// The most symbols, and the most updates of these symbols, in one handover. Together they have about 300 KiB.
const HANDOVER_SYMBOLS_MAX: usize = 256;
const HANDOVER_UPDATES_MAX: usize = 4_096;

/// This many levels of a book are as large as an update.
const LEVELS_PER_UPDATE: usize = 6;

/// After this many earlier trades of all shards for new replica nodes, further symbols wait for the next round.
const COPIED_TRADES_MAX: usize = 10_000;

/// The rounds without such trades after a link was full.
const COPY_PAUSE_ROUNDS: u32 = 20;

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
    /// Continues from the last value of another epoch. The symbol must be new, or must enter a new epoch next.
    pub(super) fn inherit(&mut self, replica: SymbolReplica, now: Moment, stale_after: Duration) {
        (self.value, self.accepted, self.marks, self.inherited) =
            (replica.value, replica.accepted, replica.marks, replica.stamp);
        self.sides_us = self.value.sides_us(self.accepted.unix_us);
        self.status = self.status_at(now, stale_after);
        self.stamp.seq = 0;
    }

    pub(super) fn replica(&self) -> SymbolReplica {
        SymbolReplica {
            symbol: self.symbol.clone(),
            stamp: self.stamp,
            value: self.value,
            accepted: self.accepted,
            marks: self.marks.clone(),
            trades: None,
        }
    }

    fn claim(&self, owner: &NodeId) -> Claim {
        Claim { epoch: self.stamp.epoch, handovers: self.handovers, owner: owner.clone() }
    }

    fn claim_message(&self, owner: &NodeId) -> ClaimMessage {
        let fresh = self.value.is_known.then_some(Freshness::new(self.value.ts, self.accepted));
        ClaimMessage { symbol: self.symbol.clone(), claim: self.claim(owner), seq: self.stamp.seq, fresh }
    }

    /// Whether a replica from another epoch has a newer value. If this epoch continues that one and has no quotes yet, the sequence
    /// numbers decide. Otherwise the freshness decides.
    pub(super) fn is_missing(&self, replica: &SymbolReplica) -> bool {
        let is_inherited = replica.stamp.epoch == self.inherited.epoch;
        let is_known =
            replica.stamp.epoch == self.stamp.epoch || (is_inherited && replica.stamp.seq <= self.inherited.seq);
        if is_known || !replica.value.is_known {
            return false;
        }
        let has_quote = self.stamp.seq > 0 && self.withheld.as_ref().is_none_or(|withheld| withheld.has_quote());
        let own = Freshness::new(self.value.ts, self.accepted);
        !self.value.is_known || (is_inherited && !has_quote) || replica.freshness().is_newer_than(&own)
    }

    /// Whether another node may have to get this symbol.
    pub(super) fn may_move(&self, directory: &Directory) -> bool {
        self.promised_to.is_some() || directory.better_owner(&self.symbol).is_some()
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

    /// The values that changed since the last call, each with a replica node that must receive it. With `repeats_trades`, each has the
    /// newest trades of its symbol, even if they were sent before.
    pub(crate) fn take_due_replicas(&mut self, repeats_trades: bool) -> Vec<(NodeId, SymbolReplica)> {
        self.trades.copy_pause = self.trades.copy_pause.saturating_sub(1);
        let budget = if self.trades.copy_pause > 0 { 0 } else { COPIED_TRADES_MAX / self.config.shards.max(1) };

        let due = std::mem::take(&mut self.replicas_due);
        self.take_replicas(due, repeats_trades, budget)
    }

    /// The same between two rounds, for the symbols with new trades.
    pub(crate) fn take_replicas_with_trades(&mut self, repeats_trades: bool) -> Vec<(NodeId, SymbolReplica)> {
        let has_new_trades = |symbol: &mut Symbol| self.trades.get(symbol).is_some_and(Ledger::has_unreplicated);
        let due = self.replicas_due.extract_if(.., has_new_trades).collect();
        self.take_replicas(due, repeats_trades, 0)
    }

    /// `budget` is the number of earlier trades that new replica nodes may get.
    fn take_replicas(
        &mut self,
        mut due: Vec<Symbol>,
        repeats_trades: bool,
        mut budget: usize,
    ) -> Vec<(NodeId, SymbolReplica)> {
        let mut replicas = Vec::with_capacity(due.len());
        self.preload_values(&due);
        for symbol in due.drain(..) {
            let Some(&slot) = self.index.get(&symbol) else { continue };
            let mut trades = self.take_unreplicated(slot, repeats_trades);
            let state = &mut self.symbols[slot as usize];
            state.replica_due = false;
            let Some(directory) = self.directory.as_ref().filter(|_| !mutated(Mutation::NoCopies)) else { continue };
            let mut nodes =
                directory.replica_nodes(&symbol).take(if mutated(Mutation::OneHeir) { 1 } else { 2 }).peekable();
            let mut ledger = trades.as_ref().and_then(|_| self.trades.get_mut(&symbol));
            if let Some(ledger) = &mut ledger {
                ledger.copied_to.retain(|node| directory.replica_nodes(&symbol).any(|other| other == node));
            }
            while let Some(node) = nodes.next() {
                let mut trades = if nodes.peek().is_some() { trades.clone() } else { trades.take() };
                if let (Some(ledger), Some(run)) = (&mut ledger, &mut trades) {
                    state.replica_due |= !ledger.complete_copy(node, run, &mut budget);
                }
                replicas.push((node.clone(), SymbolReplica { trades, ..state.replica() }));
            }
            if state.replica_due {
                self.replicas_due.push(symbol.clone());
            }
        }
        due.append(&mut self.replicas_due);
        self.replicas_due = due;
        replicas
    }

    /// Schedules another replica of this symbol, because a replica node did not receive the last one.
    pub(crate) fn mark_replica_lost(&mut self, symbol: &Symbol, replica_node: &NodeId) {
        self.trades.copy_again(symbol, replica_node);
        self.trades.copy_pause = COPY_PAUSE_ROUNDS;
        self.mark_replica_due(symbol);
    }

    fn mark_replica_due(&mut self, symbol: &Symbol) {
        if let Some(&slot) = self.index.get(symbol) {
            self.symbols[slot as usize].mark_replica_due(&mut self.replicas_due);
        }
    }

    /// Schedules replicas for a node that was unreachable. It may have missed replicas of symbols that get no further quotes.
    pub(crate) fn mark_replicas_due_for(&mut self, replica_node: &NodeId) {
        let Some(directory) = &self.directory else { return };
        for (_, state) in &mut self.symbols {
            self.trades.copy_again(&state.symbol, replica_node);
            if !state.replica_due && directory.replica_nodes(&state.symbol).any(|other| other == replica_node) {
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
        let Some(directory) = &mut self.directory else { return 0 };
        let ready_nodes_changed = directory.set_view(view, now.instant);
        let orphans = directory.orphans();
        self.note_lost_owners(view, now);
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
                state.replica_due = true;
                self.replicas_due.push(state.symbol.clone());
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
            let trades = self
                .trades
                .get(&message.symbol)
                .map(|ledger| Box::new(ledger.restored_run().unwrap_or_else(|| ledger.tail())));
            let newest = SymbolReplica { trades, ..state.replica() };
            directory.keep_replica(newest.clone());
            self.give_up_trades(&newest);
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
                    || replica.marks.trading.is_some()
                    || message.fresh.is_none_or(|fresh| replica.freshness().is_newer_than(&fresh)))
        };
        let newer = directory
            .replica_of(&message.symbol)
            .filter(is_newer)
            .filter(|_| matches!(outcome, ClaimOutcome::Accepted))
            .cloned();
        // The winner must know the trades of this epoch even if its own value is newer. Otherwise their repetitions would count again.
        let with_trades = gave_up.clone().filter(|own| own.trades.is_some() && own.stamp.epoch != message.claim.epoch);
        let newer = with_trades.or(newer);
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
        let Some(directory) = &self.directory else { return Some(replica) };
        let claim = directory.claim_of(&replica.symbol).filter(|claim| claim.epoch == replica.stamp.epoch);
        let tenure = claim.map(|claim| Tenure { epoch: claim.epoch, handovers: claim.handovers });
        if tenure.is_none() || self.index.contains_key(&replica.symbol) {
            return Some(replica);
        }
        self.merge_trades(&replica.symbol, replica.trades.take(), now);
        if let Some(key) = self.trades.key_of(&replica.symbol) {
            self.trades.at(key).replica_of = tenure;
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
        self.merge_trades(&replica.symbol, replica.trades.clone(), now);
        if let Some(&slot) = self.index.get(&replica.symbol) {
            self.merge_trading(slot, &replica.marks, now, out);
            let value = self.with_own_trade(slot, replica.value);
            let state = &mut self.symbols[slot as usize];
            let (is_news, is_of_later_run) = (state.is_missing(&replica), replica.stamp.epoch > state.stamp.epoch);
            state.marks.merge(&replica.marks);
            if is_news {
                state.marks.replace_partitions(&replica.marks);
            }
            if let Some(directory) = self.directory.as_ref().filter(|_| is_of_later_run) {
                // Some clients follow a later epoch that this owner did not know. They would ignore all updates of the owner's epoch as
                // old. They have also seen the replica's value, so they must not get the older one again.
                directory.observe(replica.stamp.epoch);
                if is_news {
                    let marks = std::mem::take(&mut state.marks);
                    state.inherit(SymbolReplica { value, marks, ..replica }, now, self.config.stale_after);
                    let symbol = state.symbol.clone();
                    self.mark_replica_due(&symbol);
                } else if self.recovery.lacks_sides_of(state, &replica) {
                    // A saved epoch is later than a new one if the clock of its owner was ahead.
                    self.take_saved_sides(slot, &replica, now, out);
                }
                self.start_new_epoch(slot, now, out);
                return None;
            }
            if self.recovery.lacks_sides_of(state, &replica) {
                self.take_saved_sides(slot, &replica, now, out);
            } else if is_news {
                state.inherited = replica.stamp;
                // Acceptance times never decrease within an epoch.
                let accepted =
                    if replica.accepted.since(state.accepted).is_zero() { state.accepted } else { replica.accepted };
                state.sides_us = value.sides_us(accepted.unix_us);
                state.accepted = accepted;
                state.announce_late_update(now, self.config.stale_after, out);
                self.stamp(slot, value, None, accepted, out);
                // An old value does not make the symbol live.
                if now.since(accepted) < self.config.stale_after {
                    self.set_live(slot, accepted, out);
                }
            } else {
                self.complete_withheld(slot, &replica, now, out);
                self.take_later_trade(slot, &replica, out);
            }
            return None;
        }
        let directory = self.directory.as_mut()?;
        let symbol = replica.symbol.clone();
        let for_owner = directory.owner_for(&replica).map(|owner| (owner.clone(), replica.clone()));
        let is_newest = directory.keep_replica(replica);
        if directory.is_orphan(&symbol) {
            let _ = self.open(&symbol, now, out);
        }
        for_owner.filter(|(_, replica)| is_newest || replica.has_final_trades())
    }

    /// Removes symbols that another node should own, grouped by that node, and stops stamping them. The number is limited, so that clients
    /// notice no pause. A symbol with a book stays if that node keeps no books.
    pub(crate) fn release_misplaced(
        &mut self,
        now: Moment,
        knows_books: impl Fn(&NodeId) -> bool,
    ) -> BTreeMap<NodeId, Vec<HandoverState>> {
        let (mut leaving, mut serials, mut updates) = (Vec::new(), HashSet::new(), 0);
        let mut unchecked = Vec::new();
        while leaving.len() < HANDOVER_SYMBOLS_MAX && updates < HANDOVER_UPDATES_MAX {
            let Some(symbol) = self.misplaced.pop() else { break };
            let Some(&slot) = self.index.get(&symbol) else { continue };
            // The next owner would show the value at once.
            if self.is_withheld(&symbol) && !mutated(TakeoverMutation::WithheldSymbolHandedOver) {
                continue;
            }
            if self.recovery.unknown_before(&symbol).is_some() {
                // The next owner would not wait for the saved trades.
                unchecked.push(symbol);
                continue;
            }
            let Some(destination) = self.take_destination(slot) else { continue };
            let state = &self.symbols[slot as usize];
            let trades = self.trades.get(&symbol).map(Ledger::len);
            let is_draining = self.directory.as_ref().and_then(Directory::state) == Some(MemberState::Draining);
            let levels = state.book.as_ref().map(|book| book.level_count());
            let needs_books = levels.is_some() && !is_draining && !mutated(BookMutation::BookLeftToOlderNode);
            // A symbol that left and came back can be in the list twice.
            if (!needs_books || knows_books(&destination.node)) && serials.insert(state.serial) {
                updates += state.ring.kept().len() + trades.unwrap_or_default();
                updates += levels.unwrap_or_default() / LEVELS_PER_UPDATE;
                leaving.push((destination, slot));
            }
        }
        self.misplaced.append(&mut unchecked);
        let mut ids = self.ids.of_symbols(&serials, now.instant);
        let mut released = BTreeMap::<NodeId, Vec<HandoverState>>::new();
        for (Destination { node: owner, attracts }, slot) in leaving {
            let trades = self.own_trades(slot).map(|trades| trades.ledger.all());
            let state = self.remove(slot);
            let handovers = state.handovers + 1;
            if let Some(directory) = &mut self.directory {
                directory.set_claim(&state.symbol, Claim { epoch: state.stamp.epoch, handovers, owner: owner.clone() });
                // No other node has the value until the next owner has sent its replica. This node may be the one that receives it.
                directory.keep_replica(state.replica());
            }
            let own_ids = ids.extract_if(.., |(serial, ..)| *serial == state.serial).map(|(_, id, age)| (id, age));
            let mut handover = HandoverState {
                newest: state.replica(),
                handovers,
                ring: state.ring.kept().map(|(accepted, value)| (now.at(accepted), *value)).collect(),
                ids: own_ids.collect(),
                status: state.status,
                is_attracted: attracts,
                trades: trades.filter(|_| !mutated(TradeMutation::TradesNotHandedOver)),
                book: state.book.and_then(|book| book.hand_over(state.symbol)),
            };
            if mutated(Mutation::NoRing) {
                handover.ring.clear();
            }
            if mutated(Mutation::NoIds) {
                handover.ids.clear();
            }
            if mutated(Mutation::NoMarks) {
                handover.newest.marks = Default::default();
            }
            if mutated(Mutation::SeqAgain) && handover.ring.pop().is_some() {
                handover.newest.stamp.seq -= 1;
            }
            released.entry(owner).or_default().push(handover);
        }
        released
    }

    /// Continues a symbol where its previous owner stopped. Returns `false` if this is not possible; the previous owner then keeps the
    /// symbol.
    pub(crate) fn accept_handover(&mut self, handover: HandoverState, now: Moment, out: &mut Publications<'_>) -> bool {
        let (symbol, epoch) = (handover.newest.symbol.clone(), handover.newest.stamp.epoch);
        let Some(directory) = &self.directory else { return false };
        let claim = Claim { epoch, handovers: handover.handovers, owner: directory.local().clone() };
        let own = self.state(&symbol).map(|state| state.claim(directory.local()));
        let known = own.as_ref().or_else(|| directory.claim_of(&symbol));
        if known.is_some_and(|known| known.order(&claim) == Ordering::Greater)
            || directory.state() == Some(MemberState::Draining)
            || !self.config.symbols.take(&symbol)
        {
            return false;
        }
        // The new state uses the capacity of the replaced one. No other shard may take this capacity in between.
        let replaced = self.index.get(&symbol).copied().map(|slot| self.remove_keeping_budget(slot).replica());
        if replaced.is_none() && self.budget.take().is_err() {
            return false;
        }
        if let Some(replaced) = &replaced {
            self.give_up_trades(replaced);
        }
        let kept = self.directory.as_mut().and_then(|directory| directory.take_replica(&symbol));
        let slot = self.restore(handover, now, out);
        let state = &mut self.symbols[slot as usize];
        state.resumes = true;
        let is_newer = |replica: &SymbolReplica| state.is_missing(replica) && replica.value != state.value;
        if replaced.iter().chain(&kept).any(is_newer) {
            // Clients have seen a newer value than this epoch has, so they must not get its snapshot.
            self.start_new_epoch(slot, now, out);
        } else if replaced.is_some() {
            // Subscribers of the replaced epoch know no other epoch, and there may never be another update.
            state.publish_snapshot(now, out);
        }
        for replica in replaced.into_iter().chain(kept) {
            self.merge_replica(replica, now, out);
        }
        true
    }

    /// Takes a symbol back after a failed handover. If the other node may have accepted it, the symbol needs a new epoch.
    pub(crate) fn cancel_handover(
        &mut self,
        handover: HandoverState,
        is_refused: bool,
        now: Moment,
        out: &mut Publications<'_>,
    ) {
        let symbol = handover.newest.symbol.clone();
        let Some(directory) = &mut self.directory else { return };
        // Another node has already continued the symbol.
        let is_past = directory
            .claim_of(&symbol)
            .is_some_and(|claim| (claim.epoch, claim.handovers) > (handover.newest.stamp.epoch, handover.handovers));
        if is_past || self.index.contains_key(&symbol) {
            self.merge_replica(handover.newest, now, out);
            return;
        }
        if is_refused && self.budget.take().is_ok() {
            // Other nodes may know the claim of the refused handover. The new claim is higher.
            directory.take_replica(&symbol);
            self.restore(
                HandoverState { handovers: handover.handovers + 1, is_attracted: false, ..handover },
                now,
                out,
            );
        } else {
            directory.keep_replica(handover.newest);
            let _ = self.open(&symbol, now, out);
        }
    }

    /// The updates after a stamp with their payloads, if all of them are still in the ring.
    pub(crate) fn updates_after(&self, symbol: &Symbol, after: Stamp) -> Option<Vec<(Stamp, Bytes)>> {
        let state = self.state(symbol).filter(|state| state.stamp.epoch == after.epoch)?;
        let kept = state.ring.after(after.seq)?;
        Some(kept.map(|(seq, value)| (Stamp { seq, ..after }, state.update_json(seq, value))).collect())
    }

    /// The newest stamp of a symbol that this shard owns.
    pub(crate) fn stamp_of(&self, symbol: &Symbol) -> Option<Stamp> {
        self.state(symbol).map(|state| state.stamp)
    }

    /// Starts a new epoch of a symbol with its current value. Clients of other nodes may have seen a newer one.
    fn start_new_epoch(&mut self, slot: u32, now: Moment, out: &mut Publications<'_>) {
        let Some(directory) = &self.directory else { return };
        let epoch = directory.open_epoch(now);
        self.new_claims.push(self.symbols[slot as usize].symbol.clone());
        self.withhold(slot, now);
        self.continue_in(epoch, slot, now, out);
    }

    /// Continues a symbol in another epoch.
    pub(super) fn continue_in(&mut self, epoch: Epoch, slot: u32, now: Moment, out: &mut Publications<'_>) {
        let state = &mut self.symbols[slot as usize];
        self.ring_bytes -= state.ring.bytes();
        state.enter_epoch(epoch);
        state.mark_unsaved(&mut self.unsaved);
        state.publish_snapshot(now, out);
    }

    /// The highest known claim of another node to a symbol.
    pub(crate) fn last_claim(&self, symbol: &Symbol) -> Option<ClaimMessage> {
        self.directory.as_ref()?.last_claim(symbol)
    }

    fn restore(&mut self, handover: HandoverState, now: Moment, out: &mut Publications<'_>) -> u32 {
        let HandoverState { newest, handovers, ring, ids, status, is_attracted, trades, book } = handover;
        self.may_have_attracted |= is_attracted;
        let (symbol, stamp) = (newest.symbol, newest.stamp);
        let ring = ring.into_iter().map(|(accepted, value)| (accepted.instant, value));
        let state = SymbolState {
            topic: symbol.ticker_topic(),
            recipients: Recipients::default(),
            symbol,
            value: newest.value,
            payload: std::cell::OnceCell::new(),
            stamp,
            tag: stamp.epoch.tag(),
            handovers,
            inherited: Stamp::default(),
            serial: 0,
            replica_due: false,
            is_unsaved: false,
            resumes: false,
            may_lack_past: false,
            ring: Ring::resumed(stamp.seq, ring, self.config.ring),
            marks: newest.marks,
            has_partition_trades: false,
            is_interleaved: false,
            sweeps_until_repeat: SWEEPS_AFTER_HANDOVER,
            has_just_resumed: false,
            quote_ts: None,
            accepted: newest.accepted,
            sides_us: (status.state == State::Stale).then_some(status.since_us),
            status,
            arrivals: if is_attracted { Arrivals::attracted(now.instant) } else { Arrivals::default() },
            promised_to: None,
            withheld: None,
            book: book.and_then(|book| self.resume_book(&book)),
        };
        self.ring_bytes += state.ring.bytes();
        let slot = self.insert(state);
        if let Some(all) = trades {
            self.resume_trades(slot, all, now);
        }
        let state = &self.symbols[slot as usize];
        let serial = state.serial;
        let is_past = self.directory.as_ref().is_some_and(|directory| {
            directory.observe(stamp.epoch);
            let (last, own) = (directory.last_claim(&state.symbol), state.claim(directory.local()));
            last.is_some_and(|last| last.claim.order(&own) == Ordering::Greater)
        });
        if is_past {
            // The owner of a later epoch is gone, but clients may have followed that epoch.
            self.start_new_epoch(slot, now, out);
        }
        for (id, age) in ids {
            self.ids.insert(serial, &id, now.instant.checked_sub(age).unwrap_or(now.instant));
        }
        self.enforce_ring_limit();
        slot
    }

    pub(super) fn remove(&mut self, slot: u32) -> SymbolState {
        self.budget.give_back();
        self.remove_keeping_budget(slot)
    }

    /// Removes a symbol but keeps its capacity, which the caller uses at once.
    fn remove_keeping_budget(&mut self, slot: u32) -> SymbolState {
        let state = self.symbols.remove(slot as usize);
        self.index.swap_remove(&state.symbol);
        self.names.remove(&state.symbol);
        self.withheld.remove(&state.symbol);
        self.ring_bytes -= state.ring.bytes();
        state
    }
}

#[cfg(test)]
mod tests;
