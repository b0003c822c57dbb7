//! Decides which runs each keeper gets next, and when the trades in them are committed.

use std::collections::VecDeque;

use tickwire_bars::Head;

use super::{Keeper, Ledgers, SymbolTrades};
use crate::{
    Symbol, metrics,
    trades::{TradeRun, Urgency, keepers::Progress},
};

impl SymbolTrades {
    pub(super) fn needed_after(&self) -> u64 {
        self.ledger.needed_after(self.has_heads).max(self.ledger.before())
    }

    /// Whether each keeper has all records.
    pub(crate) fn is_replicated(&self) -> bool {
        let is_behind = |it: &Progress| it.keeper != Keeper::Store && it.confirmed(u64::MAX) != Some(self.ledger.seq());
        !self.keepers.iter().any(is_behind)
    }

    pub(crate) fn has_unconfirmed_keepers(&self) -> bool {
        self.keepers.iter().any(|it| it.keeper != Keeper::Store && it.confirmed(u64::MAX).is_none())
    }

    pub(crate) fn is_logged(&self) -> bool {
        self.keepers.iter().any(|progress| progress.keeper == Keeper::Store)
    }

    /// A record is committed when each keeper has it. Without keepers, nothing could make it safer.
    fn advance_commit(&mut self) {
        let needed_after = self.needed_after();
        let confirmed = self.keepers.iter().map(|progress| progress.confirmed(needed_after).unwrap_or(0)).min();
        self.ledger.commit(confirmed.unwrap_or(u64::MAX));
    }
}

impl Ledgers {
    /// Sets the keepers of an own symbol. Those that stay keep their progress.
    pub(crate) fn set_keepers(&mut self, key: usize, keepers: &[Keeper]) {
        let trades = &mut self.all[key];
        if trades.keepers.iter().map(|progress| &progress.keeper).eq(keepers) && !keepers.is_empty() {
            return;
        }

        let mut former = std::mem::take(&mut trades.keepers);
        for keeper in keepers {
            let known = former.iter().position(|progress| progress.keeper == *keeper).map(|at| former.remove(at));
            trades.keepers.push(known.unwrap_or_else(|| Progress::new(keeper.clone())));
        }

        if trades.is_logged() {
            trades.ledger.commit_inherited();
        } else {
            self.schedule(key, Urgency::Copy);
            self.schedule(key, Urgency::Backfill);
        }
        // The keepers that stay may have confirmed all that another one has held up.
        self.all[key].advance_commit();
        if self.all[key].is_logged() {
            self.request_commit(key);
        }
    }

    /// Has the keepers of a symbol get its uncommitted records next. Returns whether there are any.
    #[inline]
    pub(crate) fn request_commit(&mut self, key: usize) -> bool {
        let trades = &mut self.all[key];
        if trades.keepers.is_empty() {
            trades.ledger.commit(u64::MAX);
        }
        let is_due = trades.ledger.committed() < trades.ledger.seq();
        if is_due {
            self.schedule(key, Urgency::Commit);
        }
        is_due
    }

    /// Takes the head of an own symbol, and passes it on.
    pub(crate) fn keep_head(&mut self, key: usize, head: Head) {
        let trades = &mut self.all[key];
        if trades.ledger.keep_head(head) && !trades.is_logged() {
            trades.keepers.iter_mut().for_each(|progress| progress.has_head = false);
            self.schedule(key, Urgency::Head);
        }
    }

    fn schedule(&mut self, key: usize, urgency: Urgency) {
        for Progress { keeper, is_due, .. } in &mut self.all[key].keepers {
            if std::mem::replace(&mut is_due[urgency as usize], true) {
                continue;
            }
            if !self.due.contains_key(keeper) {
                self.due.insert(keeper.clone(), Default::default());
            }
            self.due.get_mut(keeper).into_iter().for_each(|due| due.0[urgency as usize].push_back(key));
        }
    }

    /// The keepers that must get something of at least this urgency.
    pub(crate) fn due_keepers(&self, urgency: Urgency) -> impl Iterator<Item = &Keeper> {
        let is_due = move |queues: &[_]| queues[..=urgency as usize].iter().any(|it: &VecDeque<_>| !it.is_empty());
        self.due.iter().filter(move |(_, due)| is_due(&due.0)).map(|(keeper, _)| keeper)
    }

    /// The next run for a keeper. It has at most one of each symbol on its way at a time.
    pub(crate) fn next_run(&mut self, keeper: &Keeper, urgency: Urgency) -> Option<(Symbol, TradeRun)> {
        while let Some(key) = self.due.get_mut(keeper)?.0[urgency as usize].pop_front() {
            // The symbol may have left, and another one may have its key.
            let Some(trades) = self.all.get_mut(key) else { continue };
            let needed_after = trades.needed_after();
            let Some(progress) = trades.keepers.iter_mut().find(|progress| progress.keeper == *keeper) else {
                continue;
            };

            progress.is_due[urgency as usize] = false;
            if let Some(run) = progress.next_run(&trades.ledger, needed_after, urgency) {
                metrics::trades_unlogged(run.uncommitted.saturating_sub(run.records.len() as u64));
                return Some((trades.symbol.clone(), run));
            }
        }
        None
    }

    /// Takes a keeper's answer to a run: the number after which it has all records, or `None` after a failure.
    pub(crate) fn answered(&mut self, key: usize, keeper: &Keeper, until: u64, holds_after: Option<u64>) {
        let trades = &mut self.all[key];
        let needed_after = trades.needed_after();
        let Some(progress) = trades.keepers.iter_mut().find(|progress| progress.keeper == *keeper) else { return };
        progress.answered(until, holds_after);
        let is_behind = holds_after.is_none() || progress.confirmed(needed_after).is_none();

        trades.advance_commit();
        if !is_behind {
            return;
        }
        if trades.is_logged() {
            self.request_commit(key);
        } else {
            self.schedule(key, Urgency::Copy);
            self.schedule(key, Urgency::Backfill);
        }
    }

    /// Forgets the queues of the keepers that are gone.
    pub(crate) fn retain_keepers(&mut self, is_alive: impl Fn(&Keeper) -> bool) {
        self.due.retain(|keeper, _| is_alive(keeper));
    }
}
