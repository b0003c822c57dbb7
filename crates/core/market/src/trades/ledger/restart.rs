//! Keeps the remembered trades over a restart. A running node saves the newest ones with each value, and a single node also logs the others.

use tickwire_pubsub::{Epoch, Stamp};

use super::{Ledger, Tenure, TradeRun, position};
use crate::TradeAction;

/// A log that ends longer than this before the saved value lacks more than the last save, for example because the store was full.
const LOG_LAG_MAX_US: i64 = 500_000;

impl Ledger {
    /// At most this many of the newest records, for the store of a node that stops.
    pub(crate) fn final_run(&self, records_max: usize) -> TradeRun {
        let left_out = self.len().saturating_sub(records_max);
        let mut horizon = self.forgotten;
        self.records.iter().take(left_out).for_each(|record| horizon.add(&record));
        TradeRun { horizon, is_final: true, ..self.run(self.before() + left_out as u64, self.last.seq) }
    }

    /// All records, if they are from such a store and none has followed.
    pub(crate) fn restored_run(&self) -> Option<TradeRun> {
        (self.restored_seq == Some(self.last.seq)).then(|| self.final_run(usize::MAX))
    }

    /// Adds the missing records of such a run, because the ledger may have begun with an older value from another folder. Returns `false` if
    /// the ledger does not continue the run, and the run does not continue the ledger.
    pub(super) fn complete_from(&mut self, saved: &TradeRun, tenure: Option<Tenure>) -> bool {
        let is_behind = saved.last.seq > self.last.seq;
        let may_advance = tenure.is_some() && self.last.seq == self.epoch_start;
        let is_useful = if is_behind { may_advance } else { saved.before() < self.before() };
        if !is_useful || !self.has_same_past(saved) {
            return false;
        }
        let mut all = saved.clone();
        // Otherwise the own horizon only stands for records that are remembered again.
        if !saved.records.iter().any(|record| Some(record.ts) == self.forgotten.until) {
            all.horizon.merge(self.forgotten);
        }
        if is_behind {
            // Readers must not take the added records for new trades.
            let epoch = Epoch { node: self.last.epoch.node.wrapping_add(1), ..self.last.epoch };
            all.last = Stamp { epoch, ..saved.last };
            all.epoch_start = saved.last.seq;
        } else {
            all.records.extend(self.records.to_vec(position(saved.last.seq - self.before())..self.len()));
            all.last = self.last;
            all.epoch_start = self.epoch_start;
        }
        let Self { tenure, replicated, .. } = std::mem::take(self);
        self.replace(all);
        self.tenure = tenure;
        self.inherited = saved.last;
        self.replicated = replicated;
        true
    }

    /// At most this many of the newest records that this owner has added since the last call, and the number of the others.
    pub(crate) fn take_unlogged(&mut self, records_max: usize) -> Option<(TradeRun, u64)> {
        if self.tenure.is_none() || self.last.seq == self.epoch_start || self.logged == self.last {
            return None;
        }
        let logged = std::mem::replace(&mut self.logged, self.last);
        // A repeated record proves that a new epoch continues the earlier one.
        let after = if logged.epoch == self.last.epoch { logged.seq } else { self.epoch_start.saturating_sub(1) };
        let run = self.run(after.max(self.last.seq.saturating_sub(records_max as u64)), self.last.seq);
        let left_out = run.before().saturating_sub(after.max(self.epoch_start));
        Some((run, left_out))
    }

    /// Adds the logged records before those of the saved value. The horizon stays, because the log can have gaps.
    pub(crate) fn restore_logged(&mut self, mut logged: TradeRun) {
        if logged.records.is_empty() || logged.before() >= self.before() {
            return;
        }
        let mut horizon = self.forgotten;
        if let Some(unlogged) = logged.append(self.all()) {
            let logged_us = logged.records.iter().map(|record| record.accepted_us).max().unwrap_or_default();
            let is_next_save = unlogged.last.epoch == logged.last.epoch
                && unlogged.records.iter().all(|it| {
                    it.action == TradeAction::New && it.accepted_us.saturating_sub(logged_us) <= LOG_LAG_MAX_US
                });
            if !is_next_save || self.restored_seq.is_some() || self.tenure.is_some() {
                return;
            }
            // The node has crashed after saving the value, and before saving the log. The ledger continues from the log.
            unlogged.records.iter().for_each(|record| horizon.add(record));
        }
        let before = std::mem::take(self);
        self.replace(TradeRun { horizon, ..logged });
        self.tenure = before.tenure;
        self.inherited = before.inherited;
        self.logged = before.logged;
    }

    /// Whether both have the same records under the same numbers, or all records of this ledger are older.
    fn has_same_past(&self, saved: &TradeRun) -> bool {
        if self.last.seq <= saved.before() {
            let newest = saved.records.iter().map(|record| record.accepted_us).max();
            return self.records.iter().all(|own| Some(own.accepted_us) <= newest);
        }
        let mut numbered = self.records.iter().zip(self.before() + 1..);
        self.before() < saved.last.seq && numbered.all(|(own, seq)| saved.get(seq).is_none_or(|it| *it == *own))
    }
}
