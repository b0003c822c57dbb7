//! The runs that a ledger sends to other nodes and to stores, and how a copy follows them.

use hashbrown::HashTable;
use tickwire_bars::TradeMutation;
use tickwire_faults::mutated;
use tickwire_pubsub::Stamp;

use super::{Horizon, Ledger, Lineage, TAIL_MAX, Tenure, TradeRun, position};

/// The most unacknowledged records in a saved value.
const SAVED_UNCOMMITTED_MAX: u64 = 5_000;

impl Ledger {
    /// All records and the head, for another owner.
    pub(crate) fn all(&self) -> TradeRun {
        TradeRun { head: self.head.clone(), ..self.records_after(0) }
    }

    /// The records with the newest time, for a store. If keepers may lack some, it reaches back to one that they have,
    /// which shows that their copies are from the same history.
    pub(crate) fn tail(&self) -> TradeRun {
        let tail = self.records.recent().iter().rev().take(position(TAIL_MAX));
        let newest_ts = self.records.recent().back().map(|record| record.ts);
        let same_time = tail.take_while(|record| Some(record.ts) == newest_ts).count() as u64;
        let overlapping = (self.uncommitted() + 1).min(SAVED_UNCOMMITTED_MAX);
        self.records_after(self.last.seq.saturating_sub(same_time.max(overlapping)))
    }

    /// How many of the last records are not acknowledged.
    fn uncommitted(&self) -> u64 {
        self.last.seq.saturating_sub(self.committed.max(self.epoch_start))
    }

    /// At most this many of the newest records, for the store of a node that stops.
    pub(crate) fn final_run(&self, records_max: usize) -> TradeRun {
        let left_out = self.len().saturating_sub(records_max);
        let mut horizon = self.forgotten;
        self.records.iter().take(left_out).for_each(|record| horizon.add(&record));
        TradeRun { horizon, is_final: true, ..self.records_after(self.before() + left_out as u64) }
    }

    /// The records after a number, with all that a copy needs beside the head.
    pub(crate) fn records_after(&self, after: u64) -> TradeRun {
        let run = self.run(after, self.last.seq);

        let mut horizon = if mutated(TradeMutation::HorizonNotSent) { Horizon::default() } else { self.forgotten };
        if run.before() > self.before() {
            horizon.merge(self.before_tail);
            let tail = self.records.recent().iter().rev().take(position(TAIL_MAX));
            tail.skip(run.records.len()).for_each(|record| horizon.add(record));
        }

        TradeRun {
            before_us: self.position_at(run.before()).accepted_us,
            horizon,
            lineage: Some(self.lineage),
            is_intact: self.is_intact,
            uncommitted: self.uncommitted(),
            unattended_until: self.unattended_until,
            ..run
        }
    }

    /// Continues where the former owner has stopped. Returns what [`follow`](Self::follow) does.
    pub(crate) fn resume(&mut self, mut all: TradeRun, tenure: Tenure) -> Option<TradeRun> {
        all.is_intact |= all.lineage.is_none();
        let given_up = self.follow(all);
        self.tenure = Some(tenure);
        self.is_live = true;
        given_up
    }

    /// Whether a run from anywhere but the present owner is more recent than this copy, or as recent.
    pub(crate) fn is_behind(&self, run: &TradeRun) -> bool {
        let is_same = run.newest() == self.newest();
        run.newest() > self.newest() || (is_same && (run.is_intact || !self.is_intact))
    }

    /// Makes this copy end with a run. Returns its former records if the owner may lack some of them.
    pub(crate) fn follow(&mut self, run: TradeRun) -> Option<TradeRun> {
        self.tenure = None;
        let shared = self.shared_until(&run);
        if run.last.epoch == self.last.epoch && run.last.seq < self.last.seq {
            self.extend_back(&run);
            return None;
        }
        if self.last.seq > 0 && shared == Some(self.last.seq) && run.before() >= self.before() {
            self.extend(run);
            return None;
        }

        let has_others = match shared {
            Some(shared) => shared < self.last.seq,
            None => {
                let Lineage { inherited, branch, .. } = lineage_of(&run);
                let is_other = self.newest() > inherited || self.lineage.branch > branch;
                self.last.seq > 0 && run.last.epoch != self.last.epoch && is_other
            }
        };
        let former = self.all();
        self.replace(run);
        self.extend_back(&former);
        if former.last.seq == 0 {
            self.forgotten.merge(former.horizon);
        }
        has_others.then_some(former)
    }

    /// Takes what another run has before the first record, and its head.
    pub(crate) fn extend_back(&mut self, other: &TradeRun) {
        if other.before() < self.before() && self.shared_until(other) >= Some(self.before()) {
            let mut all = self.all();
            all.records.splice(..0, other.records[..position(self.before() - other.before())].iter().cloned());
            all.before_us = other.before_us;
            all.horizon = other.horizon;

            let Self { tenure, committed, .. } = *self;
            self.replace(all);
            self.tenure = tenure;
            self.committed = committed;
        }
        if let Some(head) = &other.head {
            self.keep_head(head.clone());
        }
    }

    /// The highest number up to which a run has the same history. `None` if the two have nothing that shows it.
    pub(super) fn shared_until(&self, run: &TradeRun) -> Option<u64> {
        let from = self.before().max(run.before());
        let until = self.last.seq.min(run.last.seq);
        if from > until || run.position_at(from).is_some_and(|position| !self.contains(position)) {
            return None;
        }

        let is_continued = self.newest() == run.stamp_at(self.last.seq) || run.newest() == self.lineage.inherited;
        if run.last.epoch == self.last.epoch || (from == until && is_continued) {
            return Some(until);
        }
        // Two forks can get the same correction under the same number, so the first difference counts.
        let is_same = |seq: &u64| self.get(*seq).as_deref() == run.get(*seq);
        (from + 1..=until).take_while(is_same).last().or((from == 0).then_some(0))
    }

    fn extend(&mut self, run: TradeRun) {
        let known = position(self.last.seq - run.before());
        self.take_terms_of(&run);
        for record in run.records.into_iter().skip(known) {
            self.push(record);
        }
        if let Some(head) = run.head {
            self.keep_head(head);
        }
    }

    pub(super) fn replace(&mut self, run: TradeRun) {
        *self = Self {
            last: Stamp { seq: run.before(), ..run.last },
            before_us: run.before_us,
            accepted_us: run.before_us,
            forgotten: run.horizon,
            newest_ts: run.horizon.until,
            is_live: self.is_live,
            index: HashTable::with_capacity(run.records.iter().filter(|record| !record.id.is_empty()).count()),
            ..Self::default()
        };
        self.records.reserve(run.records.len());
        self.extend(run);
    }

    /// Takes all of a run but its records.
    fn take_terms_of(&mut self, run: &TradeRun) {
        self.last.epoch = run.last.epoch;
        self.epoch_start = run.epoch_start;
        self.lineage = lineage_of(run);
        self.is_intact = run.is_intact;
        self.committed = run.committed();
        self.unattended_until = run.unattended_until;
    }
}

/// A run without a lineage counts as the heir of all earlier epochs.
pub(super) fn lineage_of(run: &TradeRun) -> Lineage {
    let inherited = Stamp { seq: run.epoch_start, ..run.last };
    run.lineage.unwrap_or(Lineage { inherited, ..Lineage::default() })
}
