//! Values that outlive the process: which ones changed, and how a shard continues from them.

use tickwire_pubsub::{Epoch, NodeId};

use super::Aggregator;
use crate::{
    Moment,
    ownership::{Owner, SymbolReplica},
    publication::Publications,
};

impl Aggregator {
    /// The values that changed since the last call. The first call returns all of them.
    pub(crate) fn take_unsaved(&mut self) -> Vec<SymbolReplica> {
        let Some(unsaved) = self.changes.unsaved.replace(Vec::new()) else { return self.replicas() };
        let mut values = Vec::with_capacity(unsaved.len());
        self.preload_values(&unsaved);
        for symbol in unsaved {
            // Another node may own the symbol by now.
            let Some(&slot) = self.index.get(&symbol) else { continue };
            if self.recovery.is_unread(&symbol) {
                // The row of the lost owner must be read before it is replaced.
                self.changes.unsaved.get_or_insert_default().push(symbol);
                continue;
            }
            self.symbols[slot as usize].unsaved.leave();
            values.push(self.replica_with_trades(&self.symbols[slot as usize]));
        }
        values
    }

    /// All values of this shard.
    pub(crate) fn replicas(&self) -> Vec<SymbolReplica> {
        self.symbols.iter().map(|(_, state)| self.replica_with_trades(state)).collect()
    }

    /// The number of remembered records of each own symbol with trades.
    pub(crate) fn remembered_trades(&self) -> Vec<usize> {
        self.symbols.iter().filter_map(|(_, state)| Some(self.trades.get(&state.symbol)?.len())).collect()
    }

    /// The values of these symbols, each with at most so many records.
    pub(crate) fn final_values(&self, records_max: usize) -> Vec<SymbolReplica> {
        let read = self.symbols.iter().filter(|(_, state)| !self.recovery.is_unread(&state.symbol));
        let values = read.filter_map(|(_, state)| {
            let run = self.trades.get(&state.symbol)?.final_run(records_max);
            Some(SymbolReplica { trades: Some(Box::new(run)), ..state.replica() })
        });
        values.collect()
    }

    /// Saved values that other nodes should continue from.
    pub(crate) fn offers(&mut self, is_new: impl Fn(&NodeId) -> bool) -> Vec<(NodeId, SymbolReplica)> {
        self.directory.as_mut().map(|directory| directory.offers(is_new)).unwrap_or_default()
    }

    /// Continues from saved values, as if their last owner had just died. `epoch` is later than all epochs of these values. If `is_offered`, other nodes
    /// may not have these values. Then returns them with their current owners.
    pub(crate) fn restore_saved(
        &mut self,
        values: Vec<SymbolReplica>,
        epoch: Epoch,
        is_offered: bool,
        now: Moment,
        out: &mut Publications<'_>,
    ) -> Vec<(NodeId, SymbolReplica)> {
        let mut for_owners = Vec::new();
        if let Some(directory) = &mut self.directory {
            directory.check_replicas_later(now.instant);
            for value in values {
                if let Owner::Other(owner) = self.owner(&value.symbol)
                    && is_offered
                {
                    for_owners.push((owner, value.clone()));
                }
                if let Some(directory) = self.directory.as_mut().filter(|_| is_offered) {
                    directory.offer_later(&value.symbol);
                }
                self.merge_replica(value, now, out);
            }
            return for_owners;
        }
        // Symbols that are quoted for the first time must not return to an epoch that clients know from the last run.
        (self.epoch, self.tag, self.reopened) = (epoch, epoch.tag(), true);
        for mut value in values {
            if let Some(copy) = value.take_ledger() {
                self.merge_trades(copy, self.recovery.store_origin(&value.symbol), now);
            }
            let Some(&slot) = self.index.get(&value.symbol) else {
                let symbol = value.symbol.clone();
                // If there is no room for the symbol, its next quote reports it.
                let _ = self.open_from(&symbol, Some(value), now, out);
                continue;
            };
            // The symbol was quoted before its saved value was loaded.
            self.merge_trading(slot, &value.caveats, now, out);
            self.merge_summary(slot, &value, now);
            let state = &mut self.symbols[slot as usize];
            let is_later = value.stamp.epoch > state.stream.stamp().epoch;
            state.swept.visit_next(&mut self.changes.unswept);
            let is_news = state.merge_marks(&value);
            if is_news {
                self.replace_value(slot, &value, now);
            }
            if is_news || is_later {
                self.continue_in(epoch, slot, now, out);
            }
        }
        for_owners
    }
}
