//! How a shard hands symbols to another node, and takes them from one. docs/design/ownership.md has the rules.

use std::{cmp::Ordering, collections::BTreeMap};

use hashbrown::HashSet;
use tickwire_bars::TradeMutation;
use tickwire_faults::{Mutation, mutated};
use tickwire_pubsub::{MemberState, NodeId};

use super::{
    Aggregator, SymbolState,
    attraction::Destination,
    liveness::Liveness,
    stream::Stream,
    symbol::{Ownership, Publishers},
};
use crate::{
    Moment, TakeoverMutation,
    dedupe::HandedId,
    ownership::{Arrivals, Claim, HandoverState, SymbolReplica},
    publication::Publications,
    recency::RecencyMutation,
    summary::SummaryMutation,
    trades::Ledger,
    update_ring::Ring,
};

/// The most symbols, and the most updates of these symbols, in one handover. Together they have about 300 KiB.
const HANDOVER_SYMBOLS_MAX: usize = 256;
const HANDOVER_UPDATES_MAX: usize = 4_096;

/// This many levels of a book are as large as an update.
const LEVELS_PER_UPDATE: usize = 6;

impl Aggregator {
    /// Removes symbols that another node should own, grouped by that node, and stops stamping them. The number is
    /// limited, so that clients notice no pause.
    pub(crate) fn release_misplaced(&mut self, now: Moment) -> BTreeMap<NodeId, Vec<HandoverState>> {
        let mut leaving = Vec::new();
        let mut serials = HashSet::new();
        let mut updates = 0;
        let mut unchecked = Vec::new();
        while leaving.len() < HANDOVER_SYMBOLS_MAX && updates < HANDOVER_UPDATES_MAX {
            let Some(symbol) = self.misplaced.pop() else { break };
            let Some(&slot) = self.index.get(&symbol) else { continue };
            // The next owner would show the value at once.
            if self.is_withheld(&symbol) && !mutated(TakeoverMutation::WithheldSymbolHandedOver) {
                continue;
            }
            if self.recovery.unknown_before(&symbol).is_some() || self.has_unsettled_trades(&symbol) {
                // The next owner would not wait for the saved trades, or mark the lost ones.
                unchecked.push(symbol);
                continue;
            }

            let Some(destination) = self.take_destination(slot) else { continue };
            let state = &self.symbols[slot as usize];
            let trades = self.trades.get(&symbol).map(Ledger::len);
            let levels = state.book.as_ref().map(|book| book.level_count());
            // A symbol that left and came back can be in the list twice.
            if serials.insert(state.publishers.serial) {
                updates += state.stream.ring().kept().len() + trades.unwrap_or_default();
                updates += levels.unwrap_or_default() / LEVELS_PER_UPDATE;
                leaving.push((destination, slot));
            }
        }
        self.misplaced.append(&mut unchecked);

        let mut ids = self.ids.of_symbols(&serials, now.instant);
        let mut released = BTreeMap::<NodeId, Vec<HandoverState>>::new();
        for (Destination { node: owner, attracts }, slot) in leaving {
            let trades = self.own_trades(slot).map(|trades| trades.ledger.all());
            self.leave_trades(slot);
            let state = self.remove(slot);
            let handovers = state.ownership.handovers + 1;
            if let Some(directory) = &mut self.directory {
                directory.set_claim(
                    &state.symbol,
                    Claim { epoch: state.stream.stamp().epoch, handovers, owner: owner.clone() },
                );
                // No other node has the value until the next owner has sent its replica. This node may be the one that
                // receives it.
                directory.keep_replica(state.replica());
            }

            let own_ids = ids.extract_if(.., |(serial, ..)| *serial == state.publishers.serial).map(|(_, id)| id);
            let mut handover = HandoverState {
                newest: state.replica(),
                handovers,
                ring: state.stream.ring().kept().map(|(accepted, value)| (now.at(accepted), *value)).collect(),
                ids: own_ids.collect(),
                status: state.liveness.status(),
                sides_us: state.liveness.sides_us(),
                is_attracted: attracts,
                trades,
                book: state.book.and_then(|book| book.hand_over(state.symbol)),
            };
            apply_mutations(&mut handover);
            released.entry(owner).or_default().push(handover);
        }
        released
    }

    /// Continues a symbol where its previous owner stopped. Returns `false` if this is not possible; the previous owner
    /// then keeps the symbol.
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
        let replaced = self.index.get(&symbol).copied().map(|slot| {
            self.leave_trades(slot);
            self.remove_keeping_budget(slot).replica()
        });
        if replaced.is_none() && self.budget.take().is_err() {
            return false;
        }
        let kept = self.directory.as_mut().and_then(|directory| directory.take_replica(&symbol));
        let slot = self.restore(handover, now, out);
        let state = &mut self.symbols[slot as usize];
        state.ownership.resumes = true;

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

    /// Takes a symbol back after a failed handover. If the other node may have accepted it, the symbol needs a new
    /// epoch.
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
        let is_own = self.index.contains_key(&symbol);
        if is_past || is_own {
            if !is_own {
                // That node may have been on the other side of a partition, and then lacks these trades.
                self.offer_fork(&symbol);
            }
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

    fn restore(&mut self, handover: HandoverState, now: Moment, out: &mut Publications<'_>) -> u32 {
        let HandoverState { newest, handovers, ring, ids, status, sides_us, is_attracted, trades, book } = handover;
        self.may_have_attracted |= is_attracted;

        let stamp = newest.stamp;
        let updates = ring.into_iter().map(|(accepted, value)| (accepted.instant, value));
        let stream = Stream::new(&newest.symbol, stamp, Ring::resumed(stamp.seq, updates, self.config.ring));
        let liveness = Liveness::handed_over(&newest, status, sides_us);
        let arrivals = if is_attracted { Arrivals::attracted(now.instant) } else { Arrivals::default() };
        let ownership = Ownership { handovers, arrivals, ..Ownership::default() };
        let state = SymbolState {
            value: newest.value,
            publishers: Publishers { marks: newest.marks.clone(), ..Publishers::default() },
            book: book.and_then(|book| self.resume_book(&book)),
            ..SymbolState::new(newest.symbol.clone(), liveness, stream, ownership, &self.rules)
        };

        self.ring_bytes += state.stream.ring().bytes();
        let slot = self.insert(state);
        self.resume_summary(slot, &newest);
        self.resume_trades(slot, trades, now);

        let state = &self.symbols[slot as usize];
        let serial = state.publishers.serial;
        let is_past = self.directory.as_ref().is_some_and(|directory| {
            directory.observe(stamp.epoch);
            let (last, own) = (directory.last_claim(&state.symbol), state.claim(directory.local()));
            last.is_some_and(|last| last.claim.order(&own) == Ordering::Greater)
        });
        if is_past {
            // The owner of a later epoch is gone, but clients may have followed that epoch.
            self.start_new_epoch(slot, now, out);
        }

        for HandedId { id, outcome, age } in ids {
            self.ids.insert(serial, &id, outcome, now.instant.checked_sub(age).unwrap_or(now.instant));
        }
        self.enforce_ring_limit();
        slot
    }
}

/// Leaves out a part of a handover, if the simulator asks for that bug.
fn apply_mutations(handover: &mut HandoverState) {
    if mutated(TradeMutation::TradesNotHandedOver) {
        handover.trades = None;
    }
    if mutated(RecencyMutation::AgeOfSidesNotHandedOver) {
        handover.sides_us = None;
    }
    if mutated(SummaryMutation::SummaryNotHandedOver) {
        handover.newest.summary = None;
    }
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
}
