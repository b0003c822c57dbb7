//! Tells the next heirs of symbols which trades have been counted.
//!
//! A handover or a drain gives a symbol other replica nodes, which its owner updates only in a later round. If it
//! crashed before that, they would count repeated trades again. So the node that lets go sends them its newest trades.

use std::collections::BTreeMap;

use tickwire_faults::mutated;
use tickwire_pubsub::{NodeId, View};

use super::Aggregator;
use crate::{RecoveryMutation, Symbol, ownership::SymbolReplica};

impl Aggregator {
    /// The replicas with trades that this shard has of these symbols, by the other nodes that would take them over.
    pub(crate) fn trades_for_heirs<'s>(
        &self,
        symbols: impl Iterator<Item = &'s Symbol>,
        view: &View,
    ) -> BTreeMap<NodeId, Vec<SymbolReplica>> {
        let mut by_heir = BTreeMap::<_, Vec<_>>::new();
        for (owner, replica) in symbols.filter_map(|symbol| self.current_trades(symbol)) {
            for heir in view.replica_nodes(replica.symbol.as_str(), &owner).filter(|heir| *heir != view.local()) {
                by_heir.entry(heir.clone()).or_default().push(replica.clone());
            }
        }
        by_heir
    }

    /// The other node that owns a symbol, and a replica from its epoch.
    fn current_trades(&self, symbol: &Symbol) -> Option<(NodeId, SymbolReplica)> {
        let ledger = self.trades.get(symbol).filter(|_| !mutated(RecoveryMutation::NextHeirUntold))?;
        let claim = self.last_claim(symbol)?.claim;
        let replica = self.directory.as_ref()?.replica_of(symbol).filter(|it| it.stamp.epoch == claim.epoch)?;
        Some((claim.owner, SymbolReplica { trades: Some(Box::new(ledger.tail())), ..replica.clone() }))
    }
}
