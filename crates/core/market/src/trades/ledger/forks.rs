//! Unites an owner's ledger with another history of its symbol, as after a partition.
//!
//! One of the two stays. The records that only the other one has are submitted again, and duplicates are dropped.

use hashbrown::HashMap;
use tickwire_bars::{LostTime, TakenFork, TradeMutation};
use tickwire_faults::mutated;
use tickwire_pubsub::{Epoch, Stamp};

use super::{Booking, Ledger, Lineage, TradeRecord, TradeRun, copies::lineage_of, position};
use crate::{TradeAction, trades::RunOrigin};

/// The result of [`Ledger::merge`].
#[derive(Debug, Default)]
pub(crate) struct Fork {
    /// Whether the other history has replaced this one. It ends at the number where the new epoch starts.
    pub(crate) adopted_until: Option<u64>,
    /// The records that were added.
    pub(crate) bookings: Vec<Booking>,
    /// The latest event time before them.
    pub(crate) newest_ts: Option<i64>,
    /// Whether the history that was given up has had records of its own.
    pub(crate) has_diverged: bool,
    /// The time in which its trades may be missing, because one of the two has forgotten them.
    pub(crate) lost: Option<LostTime>,
}

impl Ledger {
    /// Takes what a run has that this owner's ledger lacks.
    pub(crate) fn merge(&mut self, mut run: TradeRun, origin: RunOrigin) -> Fork {
        if run.last.seq == 0 {
            self.forgotten.merge(run.horizon);
            return Fork::default();
        }
        // Only a keeper knows that no trade was acknowledged after the save.
        if origin != RunOrigin::Node && (!self.is_live || self.lineage.patched > lineage_of(&run).patched) {
            run.uncommitted = 0;
        }

        self.extend_back(&run);
        let shared = self.shared_until(&run);
        let is_foreign = self.is_foreign(&run);
        if !self.should_adopt(&run, origin, shared, is_foreign) {
            let own_after = shared.or(is_foreign.then(|| self.fork_of(&run)));
            return self.resubmit(run, own_after, origin);
        }

        let mut former = self.all();
        // The keeper's copy has all that the last owner has acknowledged, and a save of that owner can have more.
        let is_unused_save = !self.is_intact && self.last.seq == self.epoch_start;
        if is_unused_save && run.is_intact && origin == RunOrigin::Node && run.newest().epoch == self.newest().epoch {
            former.uncommitted = former.last.seq.saturating_sub(run.last.seq);
        }

        let tenure = self.tenure;
        self.replace(run);
        self.extend_back(&former);
        let own_after = shared.unwrap_or_else(|| self.fork_of(&former));

        // Readers must not take the other records for new ones.
        self.lineage = self.next_lineage(former.last.epoch);
        if matches!(origin, RunOrigin::Database | RunOrigin::Rival) {
            // A takeover has found a later save, whose owner may have gone on.
            self.note_branch();
        }
        self.last.epoch = Epoch { node: former.last.epoch.node.wrapping_add(1), ..former.last.epoch };
        self.epoch_start = self.last.seq;
        self.tenure = tenure;
        self.committed = 0;
        Fork { adopted_until: Some(self.epoch_start), ..self.resubmit(former, Some(own_after), RunOrigin::Node) }
    }

    /// The last other history whose records it has taken.
    pub(crate) fn taken_fork(&self) -> Option<TakenFork> {
        let Lineage { merged, has_lost_fork, .. } = self.lineage;
        (merged.seq > 0).then_some(TakenFork { end: merged.seq, is_whole: !has_lost_fork })
    }

    /// Whether a run is a save of another history that may go on beside this one.
    pub(crate) fn has_rival(&self, run: &TradeRun, origin: RunOrigin) -> bool {
        let is_partial = match origin {
            RunOrigin::Node | RunOrigin::Folder => false,
            RunOrigin::Database => !run.is_intact || self.shared_until(run).is_none(),
            RunOrigin::Rival => true,
        };
        let is_other = || self.is_foreign(run) || self.lacks_trades_of(run, run.committed());
        is_partial && self.is_live && self.is_intact && run.has_lineage() && is_other()
    }

    /// Whether a run has acknowledged records that this history cannot have inherited, and has not taken yet.
    fn is_foreign(&self, run: &TradeRun) -> bool {
        let newest = run.newest_committed();
        let merged = self.lineage.merged;
        // A fork can have gone on in a later epoch before it was taken.
        let has = |record: &TradeRecord| !record.id.is_empty() && self.find(record).is_some() && !self.lacks(record);
        let is_known = || run.records.iter().all(has);
        let is_merged = newest <= merged && (newest.epoch == merged.epoch || is_known());
        let Lineage { inherited, branch, .. } = self.lineage;
        let last_common = if lineage_of(run).branch == branch { inherited } else { branch };
        let is_inherited = newest.epoch == inherited.epoch && newest.seq <= inherited.seq;
        newest.epoch != self.last.epoch && newest > last_common && !is_inherited && !is_merged
    }

    /// The number after which a foreign run has its own records, if no common one shows it.
    fn fork_of(&self, run: &TradeRun) -> u64 {
        let first = self.before().max(run.before());
        let is_known = first <= self.last.seq && first <= run.last.seq;
        let differs = is_known && run.position_at(first).is_some_and(|position| !self.contains(position));
        self.fork_by_lineage(run).min(if differs { first.saturating_sub(1) } else { u64::MAX })
    }

    fn fork_by_lineage(&self, run: &TradeRun) -> u64 {
        let Lineage { inherited, branch, .. } = self.lineage;
        if lineage_of(run).branch != branch {
            return if self.is_parent_of(run) { lineage_of(run).branch.seq } else { branch.seq };
        }
        if run.newest().epoch == inherited.epoch { inherited.seq } else { run.epoch_start.min(self.last.seq) }
    }

    /// Whether the owner of a run has taken over a part of this history.
    fn is_parent_of(&self, run: &TradeRun) -> bool {
        let taken = lineage_of(run).branch;
        let is_part = |end: Stamp| end.epoch == taken.epoch && taken.seq <= end.seq;
        taken > self.lineage.branch && (is_part(self.last) || is_part(self.lineage.inherited))
    }

    /// The last time in which acknowledged trades may be missing.
    pub(crate) fn lost(&self) -> Option<LostTime> {
        self.lineage.lost
    }

    /// The time of the trades since this history has branched, or since it has begun.
    pub(crate) fn time_since_branch(&self) -> Option<LostTime> {
        let first = self.lineage.inherited_ts.filter(|_| self.lineage.branch.seq > 0);
        let first = first.or_else(|| Some(self.get(self.before() + 1)?.order().0))?;
        Some(LostTime { until: self.newest_ts?, ..LostTime::around(first) })
    }

    pub(crate) fn lose(&mut self, time: LostTime) {
        self.lineage.has_lost_fork &= self.lineage.lost.is_some_and(|earlier| earlier.until >= time.from);
        self.lineage.lost = Some(time.after(self.lineage.lost));
    }

    /// Whether this history began from nothing after the end of a run, as when trades arrive before the store is loaded.
    fn has_begun_after(&self, run: &TradeRun) -> bool {
        let times = self.get(1).zip(run.records.last()).map(|(first, last)| (first.accepted_us, last.booked_us()));
        let is_unrelated = self.lineage.branch.seq == 0 && !self.is_parent_of(run);
        is_unrelated && times.is_some_and(|(first_us, last_us)| last_us <= first_us)
    }

    /// This history stays if it can, because the bars in memory continue it.
    fn should_adopt(&self, run: &TradeRun, origin: RunOrigin, shared: Option<u64>, is_foreign: bool) -> bool {
        if run.last.epoch == self.last.epoch || (shared.is_none() && !is_foreign) {
            return false;
        }

        // Both sides of a partition can save to one database. The trades of the other side come when it has healed.
        if origin == RunOrigin::Rival && self.is_live && self.is_intact {
            return false;
        }

        // A save of the last owner can be ahead of its keeper, but only by records that were never acknowledged.
        let is_patched = self.lineage.patched > lineage_of(run).patched;
        let is_keepers_copy = self.is_live && self.is_intact && !is_patched;
        let is_of_last_owner = [run.newest(), run.newest_committed()].iter().any(|it| it.epoch == self.newest().epoch);
        let adds_unacknowledged = is_keepers_copy && !run.is_intact && is_of_last_owner;
        let is_old_copy = self.is_intact && shared == Some(run.last.seq) && run.last.seq < self.epoch_start;
        if is_old_copy || (adds_unacknowledged && shared == Some(self.last.seq)) {
            return false;
        }

        let is_continued =
            (run.is_intact || !self.is_intact) && shared == Some(self.last.seq) && run.last.seq > self.last.seq;
        if is_continued || (is_foreign && self.has_begun_after(run)) {
            return true;
        }

        let is_longer = run.last.seq > self.last.seq;
        let remembers_own = shared.is_some() || self.before() <= self.fork_of(run).min(self.epoch_start);
        let is_run_patched = lineage_of(run).patched > self.lineage.patched;
        if is_patched {
            return (run.is_intact && remembers_own) || (is_foreign && is_longer);
        }

        // Without records of its own, a ledger has nothing to lose, and only the run knows whether it is intact,
        // unless it has begun at the end of this one.
        let knows_start = is_keepers_copy && lineage_of(run).inherited == self.newest();
        let continues_all = is_longer && self.fork_of(run) >= self.last.seq && !knows_start;
        let is_later = is_foreign && (is_longer || run.newest() > self.newest());
        let is_superseded = is_later && (!is_run_patched || continues_all) && self.last.seq == self.epoch_start;
        let run_remembers_own = shared.is_some() || run.before() <= self.fork_of(run);
        let keeps_more = remembers_own && !run_remembers_own && is_longer;
        is_superseded || (keeps_more && (run.is_intact || self.fits_after(run)))
    }

    /// Whether a run would take all records that this history has had since the two have parted.
    fn fits_after(&self, run: &TradeRun) -> bool {
        let mut own = (self.fork_of(run) + 1..=self.last.seq).map(|seq| self.get(seq));
        own.all(|record| record.is_some_and(|record| !run.horizon.covers(record.ts)))
    }

    /// Adds the records that this ledger lacks. Those after `own_after` are known to be from another history.
    fn resubmit(&mut self, run: TradeRun, own_after: Option<u64>, origin: RunOrigin) -> Fork {
        let mut fork = Fork { newest_ts: self.newest_ts, ..Fork::default() };
        if mutated(TradeMutation::ForkDropped) {
            return fork;
        }
        let committed = run.committed();
        // Two owners that share a database outbid each other with epochs, which then say little about their fork.
        let own_after = own_after.filter(|after| !self.lacks_trades_of(&run, committed.min(*after)));
        let own_after = own_after.unwrap_or_else(|| self.known_until(&run));

        if own_after < committed {
            let has_further_fork = lineage_of(&run).merged > self.lineage.merged;
            self.lineage.merged = self.lineage.merged.max(run.newest());
            // The other side may have applied a change that it has forgotten since.
            let has_forgotten = run.before() > own_after.min(self.lineage.branch.seq.max(lineage_of(&run).branch.seq));
            let keeps_loss = has_forgotten || has_further_fork;
            fork.lost = lineage_of(&run).lost.filter(|lost| keeps_loss && Some(*lost) != self.lineage.lost);
        }
        if own_after < run.before().min(committed) {
            let later = if self.is_parent_of(&run) { lineage_of(&run) } else { self.lineage };
            let until = run.horizon.until.or(self.newest_ts).unwrap_or_default();
            let since = if own_after == 0 {
                [self.lineage, lineage_of(&run)].map(|it| it.inherited_ts).into_iter().flatten().min()
            } else {
                later.inherited_ts
            };
            fork.lose(LostTime::around(since.unwrap_or(until)).from);
            fork.lose(until);
        }

        // An owner that has acknowledged unknown trades may have gone on after the end of its save.
        let may_go_on = origin != RunOrigin::Node && !run.is_intact && own_after < committed;
        if let Some(end) = run.newest_ts().filter(|_| may_go_on && self.lacks_trades_of(&run, committed)) {
            let LostTime { from, until } = LostTime::around(end);
            fork.lose(from);
            fork.lose(until);
        }

        let mut unnamed = self.unnamed_trades(&run);
        let first = run.before() + 1;
        for (record, seq) in run.records.into_iter().zip(first..) {
            if self.get(seq).is_some_and(|own| *own == record) {
                continue;
            }
            fork.has_diverged |= seq > own_after;
            // The publisher sends an unacknowledged trade again, and without an id, it would then count twice.
            if record.id.is_empty() && (seq <= own_after || seq > committed || take(&mut unnamed, &record)) {
                continue;
            }

            let ts = record.order().0;
            match self.add_foreign(record) {
                Ok(booking) => fork.bookings.extend(booking),
                Err(Forgotten) if (own_after + 1..=committed).contains(&seq) => fork.lose(ts),
                Err(Forgotten) => {}
            }
        }

        if let Some(lost) = fork.lost {
            self.lose(lost);
            self.lineage.has_lost_fork = true;
        }
        fork
    }

    /// The number up to which a run without a common record is taken for an old copy. Its epoch makes it look like
    /// one, unless it has an acknowledged trade that this ledger has never had.
    fn known_until(&self, run: &TradeRun) -> u64 {
        let has_diverged = self.lacks_trades_of(run, run.committed());
        if has_diverged && run.last.epoch != self.lineage.merged.epoch { 0 } else { run.last.seq }
    }

    /// Whether this ledger lacks any record of a run up to a number.
    fn lacks_trades_of(&self, run: &TradeRun, until: u64) -> bool {
        run.records.iter().take(position(until.saturating_sub(run.before()))).any(|record| self.lacks(record))
    }

    /// Whether it has certainly never had a record.
    fn lacks(&self, record: &TradeRecord) -> bool {
        match record.action {
            _ if record.id.is_empty() => false,
            TradeAction::New => !self.forgotten.covers(record.ts) && self.find(record).is_none(),
            _ => self.find(record).is_some_and(|known| replaces(record, &known)),
        }
    }

    /// How often this ledger has each trade without an id. An earlier merge may have added those of a run.
    fn unnamed_trades(&self, run: &TradeRun) -> HashMap<(i64, i64), usize> {
        let mut counts = HashMap::new();
        if run.records.iter().any(|record| record.id.is_empty()) {
            for record in self.records.iter().filter(|record| record.id.is_empty()) {
                *counts.entry((record.ts, record.accepted_us)).or_default() += 1;
            }
        }
        counts
    }

    /// Applies a record of another history. `None` for a duplicate.
    fn add_foreign(&mut self, record: TradeRecord) -> Result<Option<Booking>, Forgotten> {
        // With its own time, it could get a position that the other history has too.
        let record = TradeRecord { changed_us: record.booked_us().saturating_add(1), ..record };
        let known = if record.id.is_empty() { None } else { self.find(&record) };
        match (record.action, known) {
            (TradeAction::New, Some(_)) if !mutated(TradeMutation::ForkCountsTwice) => Ok(None),
            (TradeAction::New, None) if self.forgotten.covers(record.ts) => Err(Forgotten),
            (TradeAction::New, _) => Ok(Some(self.add(TradeRecord { original: self.last.seq + 1, ..record }))),
            (_, None) => Err(Forgotten),
            (_, Some(old)) => {
                let old = old.into_owned();
                let TradeRecord { ts, accepted_us, original, .. } = old;
                let new = TradeRecord { ts, accepted_us, original, ..record };
                Ok(replaces(&new, &old).then(|| self.add_change(&old, new)))
            }
        }
    }
}

/// The ledger cannot tell whether it has had a trade.
struct Forgotten;

impl Fork {
    fn lose(&mut self, ts: i64) {
        self.lost = Some(self.lost.unwrap_or(LostTime::at(ts)).with(LostTime::at(ts)));
    }
}

/// Of the changes to one trade in two histories, a cancellation counts, or else the later correction.
fn replaces(new: &TradeRecord, old: &TradeRecord) -> bool {
    let values = |it: &TradeRecord| (it.price, it.size, it.side, it.effect, it.auction);
    let is_later = (new.changed_ts, new.changed_us) > (old.changed_ts, old.changed_us);
    match (new.action, old.action) {
        (_, TradeAction::Cancel) => false,
        (TradeAction::Cancel, _) => true,
        _ => is_later && values(new) != values(old),
    }
}

/// Whether a trade without an id is among the counted ones, from which it is then removed.
fn take(counts: &mut HashMap<(i64, i64), usize>, record: &TradeRecord) -> bool {
    let count = counts.get_mut(&(record.ts, record.accepted_us)).filter(|count| **count > 0);
    count.map(|count| *count -= 1).is_some()
}
