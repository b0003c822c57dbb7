//! The saves of other owners that share the database, as after a pause of this node or during a partition.
//!
//! A save has only the last trades, so merging it would mark the time of all others for good. The whole ledger comes
//! when the two owners meet. The save is only kept in case they never do.

use std::{collections::BTreeMap, time::Duration};

use tickwire_bars::LostTime;
use tickwire_pubsub::MemberState;

use super::Aggregator;
use crate::{
    Moment, Symbol,
    ownership::Directory,
    trades::{LedgerCopy, RunOrigin},
};

/// How long a ledger is expected after the last save of its owner.
const LEDGER_WAIT: Duration = Duration::from_secs(45);

/// The last such save of each own symbol, and when it was read.
#[derive(Debug, Default)]
pub(super) struct Rivals(BTreeMap<Symbol, (LedgerCopy, Moment)>);

impl Rivals {
    pub(super) fn note(&mut self, save: LedgerCopy, now: Moment) {
        if self.0.get(&save.symbol).is_none_or(|(known, _)| known.run.newest() < save.run.newest()) {
            self.0.insert(save.symbol.clone(), (save, now));
        }
    }

    pub(super) fn has(&self, symbol: &Symbol) -> bool {
        self.0.contains_key(symbol)
    }

    /// Drops a save whose trades have come with a ledger.
    pub(super) fn supersede(&mut self, ledger: &LedgerCopy) {
        if self.0.get(&ledger.symbol).is_some_and(|(save, _)| save.run.newest() <= ledger.run.newest()) {
            self.0.remove(&ledger.symbol);
        }
    }

    pub(super) fn forget(&mut self, symbol: &Symbol) {
        self.0.remove(symbol);
    }
}

impl Aggregator {
    /// Merges the saves whose ledgers are overdue. A node that drains waits for none.
    pub(super) fn give_up_rivals(&mut self, now: Moment) {
        let is_draining = self.directory.as_ref().and_then(Directory::state) == Some(MemberState::Draining);
        let is_overdue = |read: Moment| is_draining || now.since(read) >= LEDGER_WAIT;

        let overdue = Vec::from_iter(self.recovery.rivals.0.extract_if(.., |_, (_, read)| is_overdue(*read)));
        for (symbol, (save, _)) in overdue {
            let Some((&slot, key)) = self.index.get(&symbol).zip(self.trades.key_of(&symbol)) else { continue };
            let end = save.run.newest_ts();
            self.merge_fork(slot, key, save, RunOrigin::Rival, now);

            // Its owner may have gone on.
            if let Some(lost) = end.map(LostTime::around) {
                self.trades.at(key).ledger.lose(lost);
                self.mark_loss(slot, lost, now);
            }
        }
    }
}
