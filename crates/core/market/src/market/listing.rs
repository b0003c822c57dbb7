//! The list of this node's symbols. It must be complete while symbols move.

use std::{
    collections::BTreeMap,
    ops::Bound,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use super::Market;
use crate::{Answer, Latest, Moment, Symbol, ownership::HandoverState};

/// How long a symbol is still listed after it moved. A caller that combines the lists of all nodes gets them at different times: the next
/// owner's may be from before the move, and this node's from after it.
const MOVED_KEPT: Duration = Duration::from_secs(3);

/// The symbol that `tickwire check` publishes.
pub const CHECK_SYMBOL: &str = "TICKWIRE.CHECK";

/// Whether a symbol appears in lists, searches and rankings. [`CHECK_SYMBOL`] is not an instrument, so clients can only read it by name.
#[must_use]
pub fn is_discoverable(symbol: &Symbol) -> bool {
    symbol.as_str() != CHECK_SYMBOL
}

/// Symbols that other nodes took over recently, with their last values on this node.
#[derive(Debug, Default)]
pub(super) struct MovedSymbols(Mutex<BTreeMap<Symbol, (Instant, Latest)>>);

impl MovedSymbols {
    pub(super) fn note(&self, handovers: &[HandoverState], now: Moment) {
        let latest = handovers.iter().filter_map(|handover| handover.latest(now));
        self.0.lock().extend(latest.map(|latest| (latest.symbol.clone(), (now.instant, latest))));
    }

    /// Removes old entries.
    pub(super) fn expire(&self, now: Moment) {
        self.0.lock().retain(|_, (left, _)| now.instant.saturating_duration_since(*left) < MOVED_KEPT);
    }

    pub(super) fn remove(&self, symbol: &Symbol) {
        self.0.lock().remove(symbol);
    }

    fn names(&self, after: Option<&str>, limit: usize) -> Vec<Symbol> {
        let moved_symbols = self.0.lock();
        let after = moved_symbols.range::<str, _>((after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded));
        after.take(limit).map(|(symbol, _)| symbol.clone()).collect()
    }

    fn latest(&self, symbol: &Symbol) -> Option<Latest> {
        self.0.lock().get(symbol).map(|(_, latest)| latest.clone())
    }
}

impl Market {
    /// The most symbols that [`list`](Self::list) returns.
    pub const LIST_MAX: usize = 1_000;

    /// The newest values of this node's symbols with names after `after`, in order. The result has at most `limit` and at most
    /// [`LIST_MAX`](Self::LIST_MAX) symbols. It can include symbols that have just moved to another node. There the value with the higher
    /// stamp is the newer one. The symbol of `tickwire check` is left out.
    #[must_use]
    pub fn list(&self, after: Option<&str>, limit: usize) -> Vec<Latest> {
        let limit = limit.min(Self::LIST_MAX);
        // One extra value keeps the page full, because callers take a short page for the last one.
        let values = self.values_after(after, limit + 1).into_iter();
        values.filter(|latest| is_discoverable(&latest.symbol)).take(limit).collect()
    }

    fn values_after(&self, after: Option<&str>, limit: usize) -> Vec<Latest> {
        if let Some(upstream) = self.upstream() {
            return upstream.list(after, limit);
        }
        loop {
            let names = self.names(after, limit);
            let now = self.0.publisher.clock.now();
            let latest = |symbol: &Symbol| {
                let own = self.shard(symbol).lock().latest(symbol.as_str(), now);
                own.or_else(|| self.0.peer_state.moved_symbols.latest(symbol))
            };
            let list: Vec<_> = names.iter().filter_map(latest).collect();
            // A symbol was given up in the meantime. Callers would take a shorter list for the last page.
            if list.len() == names.len() {
                return list;
            }
        }
    }

    /// The symbols of the whole cluster in no order: this node's own, and all that other nodes have claimed. A symbol that is moving can be in
    /// the list twice. The symbol of `tickwire check` is left out.
    #[must_use]
    pub fn known_symbols(&self) -> Vec<Symbol> {
        let mut symbols = self.upstream().map(|upstream| upstream.symbols()).unwrap_or_default();
        for shard in &self.0.shards {
            let shard = shard.lock();
            symbols.extend(shard.quoted_after(None).chain(shard.claimed()).cloned());
        }
        symbols.extend(self.0.peer_state.moved_symbols.names(None, usize::MAX));
        symbols.retain(is_discoverable);
        symbols
    }

    fn names(&self, after: Option<&str>, limit: usize) -> Vec<Symbol> {
        let mut names = Vec::new();
        for shard in &self.0.shards {
            names.extend(shard.lock().quoted_after(after).take(limit).cloned());
        }
        // The order matters: a symbol that left its shard before the loop reached it is already here.
        names.extend(self.0.peer_state.moved_symbols.names(after, limit));
        names.sort_unstable();
        names.dedup();
        names.truncate(limit);
        names
    }

    /// Whether a node of the cluster owns a symbol, or an edge node has a value of it.
    #[must_use]
    pub fn is_known(&self, symbol: &Symbol) -> bool {
        if let Some(upstream) = self.upstream() {
            return matches!(Self::latest_of(upstream, symbol), Answer::Ready(Ok(_)));
        }
        let shard = self.shard(symbol).lock();
        shard.stamp_of(symbol).is_some() || shard.last_claim(symbol).is_some()
    }
}
