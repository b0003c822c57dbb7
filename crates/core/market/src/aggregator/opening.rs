//! How a shard adds a symbol that has no owner, and how it continues after a panic.

use std::sync::atomic::Ordering;

use tickwire_pubsub::{Epoch, NodeId, Stamp};

use super::{
    Aggregator, SymbolState, budget::memory_full, liveness::Liveness, stream::Stream, sweep::Swept, symbol::Ownership,
};
use crate::{
    Moment, Rejection, Symbol,
    acquired::ReadAt,
    ownership::{Owner, SymbolReplica},
    publication::Publications,
    update_ring::Ring,
};

impl Aggregator {
    /// The other node that owns a symbol. `None`: this shard may open the symbol.
    pub(super) fn owner_of(&self, symbol: &Symbol) -> Result<Option<NodeId>, Rejection> {
        match self.directory.as_ref().map(|directory| directory.owner_of(symbol)) {
            None | Some(Owner::This) => Ok(None),
            Some(Owner::Other(owner)) => Ok(Some(owner)),
            Some(Owner::Nobody) => Err(Rejection::OwnerUnreachable),
        }
    }

    /// Takes ownership of a symbol without an owner. The new epoch starts from the replica of the last one, if this
    /// node has a replica.
    pub(super) fn open(&mut self, symbol: &Symbol, now: Moment, out: &mut Publications<'_>) -> Result<u32, Rejection> {
        self.open_from(symbol, None, now, out)
    }

    pub(super) fn open_from(
        &mut self,
        symbol: &Symbol,
        saved: Option<SymbolReplica>,
        now: Moment,
        out: &mut Publications<'_>,
    ) -> Result<u32, Rejection> {
        if !self.config.symbols.take(symbol) {
            return Err(Rejection::UnknownSymbol(symbol.clone()));
        }
        self.budget.take()?;

        let replica = saved.or_else(|| self.directory.as_mut()?.take_replica(symbol));
        let had_owner = self.directory.as_ref().is_some_and(|directory| directory.last_claim(symbol).is_some());
        let is_taken_over = had_owner || replica.is_some();
        if !is_taken_over && self.budget.is_memory_full.load(Ordering::Relaxed) {
            self.budget.give_back();
            return Err(memory_full());
        }

        self.note_lost_owner(symbol, now);
        if had_owner {
            self.budget.acquired.note(symbol, ReadAt::AfterNextSaves);
        }

        let may_lack_past = is_taken_over || self.recovery.is_unloaded() || self.recovery.awaits_folders();
        let may_lack_trades = replica.as_ref().map_or(had_owner, |replica| replica.value.last_ts.is_some());
        let epoch = self.directory.as_ref().map_or(self.epoch, |directory| directory.open_epoch(now));
        let mut state = SymbolState::new(
            symbol.clone(),
            Liveness::unquoted(now, self.opened.unix_us),
            Stream::new(symbol, Stamp { epoch, seq: 0 }, Ring::default()),
            Ownership { resumes: may_lack_past, may_lack_past, may_lack_trades, ..Ownership::default() },
            &self.rules,
        );
        if let Some(replica) = &replica {
            state.begin_with(replica, &self.status_context(now));
        }

        let slot = self.insert(state);
        if is_taken_over {
            self.inherit_summary(slot, replica.as_ref(), had_owner, now);
            self.withhold(slot, now);
            self.begin_survey(symbol, now);
        }
        self.inherit_trades(slot, now);
        self.note_summary_change(slot);

        // Clients that joined before the first quote were given another epoch.
        if self.reopened || self.directory.is_some() {
            self.symbols[slot as usize].publish_snapshot(now, out);
        }
        Ok(slot)
    }

    /// Adds a symbol to the shard.
    pub(super) fn insert(&mut self, mut state: SymbolState) -> u32 {
        self.serials = self.serials.wrapping_add(1);
        state.publishers.serial = self.serials;
        let symbol = state.symbol.clone();
        let is_new = !state.ownership.may_lack_past && !state.value.is_known && state.ownership.handovers == 0;
        self.budget.acquired.note(&symbol, if is_new { ReadAt::FirstQuote } else { ReadAt::Now });

        if let Some(directory) = &self.directory {
            self.new_claims.push(symbol.clone());
            state.mark_replica_due(&mut self.replicas_due);
            if directory.better_owner(&symbol).is_some() {
                self.misplaced.push(symbol.clone());
            }
        }

        let slot = u32::try_from(self.symbols.vacant_key()).expect("the symbol budget fits into 32 bits");
        state.swept = Swept::in_slot(slot);
        state.mark_changed(&mut self.changes);
        self.symbols.insert(state);
        self.index.insert(symbol.clone(), slot);
        self.note_acquired(&symbol);
        self.names.insert(symbol, slot);
        slot
    }

    /// Starts a new epoch for all symbols, with their current values. A crash may have left a symbol half updated, so
    /// the old epoch gets no further stamps.
    pub(crate) fn reopen(&mut self, epoch: Epoch, now: Moment, out: &mut Publications<'_>) {
        (self.epoch, self.tag, self.opened, self.reopened) = (epoch, epoch.tag(), now, true);
        self.ring_bytes = 0;
        for (_, state) in &mut self.symbols {
            state.enter_epoch(epoch);
            // The crash may have been in the middle of a sweep.
            self.changes.unswept.push(state.swept.slot);
            state.mark_changed(&mut self.changes);
            if self.directory.is_some() {
                self.new_claims.push(state.symbol.clone());
            }
            state.publish_snapshot(now, out);
        }
    }
}
