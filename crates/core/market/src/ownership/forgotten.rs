//! Symbols that were removed from the whole cluster.

use std::time::Duration;

use hashbrown::HashMap;
use tickwire_pubsub::{Epoch, Stamp};

use crate::{Moment, Symbol};

/// How long nodes remember that a symbol was removed. A node that was cut off for longer, or stopped, brings its value back.
const REMEMBERED: Duration = Duration::from_secs(3600);

/// A symbol that was removed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Forgotten {
    pub(crate) symbol: Symbol,
    pub(crate) at: Moment,
    /// Later than all epochs that the symbol had.
    pub(crate) epoch: Epoch,
    pub(crate) cause: RemovalCause,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RemovalCause {
    Command,
    /// The symbol had no quote for too long. Its saved bars stay.
    Expiry,
}

impl Forgotten {
    /// Whether a value is older than the removal. The epoch decides as well, because the age of a value can be unknown: it was on a disk while the clock
    /// was changed, or came with a snapshot.
    pub(crate) fn covers(&self, stamp: Stamp, accepted: Moment) -> bool {
        stamp.epoch < self.epoch || accepted.instant <= self.at.instant
    }
}

/// The symbols that were removed lately. Old values of them can still arrive: from the disk of this node, from a node that was cut off, or with a
/// handover that was under way.
#[derive(Debug, Default)]
pub(crate) struct ForgottenSymbols(HashMap<Symbol, Forgotten>);

impl ForgottenSymbols {
    /// Notes a removal. Returns `false` if a removal that is as late is already known.
    pub(crate) fn note(&mut self, forgotten: &Forgotten) -> bool {
        let is_news = self.0.get(&forgotten.symbol).is_none_or(|known| known.epoch < forgotten.epoch);
        if is_news {
            self.0.insert(forgotten.symbol.clone(), forgotten.clone());
        }
        is_news
    }

    /// Whether a symbol was removed after this epoch of it.
    pub(crate) fn is_removed_after(&self, symbol: &Symbol, epoch: Epoch) -> bool {
        self.0.get(symbol).is_some_and(|forgotten| epoch < forgotten.epoch)
    }

    /// When a symbol was last removed.
    pub(crate) fn removed_us(&self, symbol: &Symbol) -> Option<i64> {
        self.0.get(symbol).map(|removal| removal.at.unix_us)
    }

    /// The same, unless it has only expired.
    pub(crate) fn deleted_us(&self, symbol: &Symbol) -> Option<i64> {
        self.0.get(symbol).filter(|removal| removal.cause == RemovalCause::Command).map(|removal| removal.at.unix_us)
    }

    /// All removals that still matter.
    pub(crate) fn recent(&mut self, now: Moment) -> Vec<Forgotten> {
        self.0.retain(|_, forgotten| now.since(forgotten.at) < REMEMBERED);
        self.0.values().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{epoch, symbol};

    #[test]
    fn latest_removal_counts_for_an_hour() {
        let now = Moment::now();
        let mut symbols = ForgottenSymbols::default();
        let removal =
            |clock, at| Forgotten { symbol: symbol("X"), at, epoch: epoch(clock), cause: RemovalCause::Command };
        assert!(symbols.note(&removal(2, now)));
        assert!(!symbols.note(&removal(2, now)) && !symbols.note(&removal(1, now)));
        let later = now.after(Duration::from_secs(60));
        assert!(symbols.note(&removal(3, later)));
        assert_eq!(symbols.recent(now.after(REMEMBERED)), [removal(3, later)]);
        assert_eq!(symbols.recent(later.after(REMEMBERED)), []);
    }
}
