//! A part of a ledger on its way to another node, to a store or to a reader.

use tickwire_bars::{Head, LostTime, Position};
use tickwire_pubsub::{Epoch, Stamp};

use super::{Horizon, TradeRecord};
use crate::{Symbol, summary::wire::EncodedSummary};

/// Records of a symbol whose numbers follow each other. Readers get only the first three fields.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct TradeRun {
    /// The position of the last record. Without records, the position at which the run ends.
    pub(crate) last: Stamp,
    /// The number of the last record before this epoch. Numbers continue in a new epoch.
    pub(super) epoch_start: u64,
    pub(crate) records: Vec<TradeRecord>,
    /// When the record before the first one was accepted. 0 if that is not known.
    pub(super) before_us: i64,
    /// Covers all earlier trades.
    pub(super) horizon: Horizon,
    /// `None` in what releases up to 0.7.0 have sent or saved.
    pub(super) lineage: Option<Lineage>,
    /// Whether only the store that has saved the run has all of its records.
    pub(crate) is_final: bool,
    /// Whether it lacks no acknowledged trade, except for losses that are marked.
    pub(crate) is_intact: bool,
    /// So many of the last records were never acknowledged.
    pub(super) uncommitted: u64,
    /// So many of the last records are not in the summary that comes with the run.
    pub(crate) unfolded: u64,
    pub(crate) head: Option<Head>,
    /// The end of a long time in which no node took trades, until the next one comes.
    pub(super) unattended_until: Option<i64>,
}

/// How an epoch continues the earlier ones. It tells a fork from an old copy if the two have no record in common.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Lineage {
    /// The last record before the epoch, with the epoch that accepted it.
    pub(super) inherited: Stamp,
    /// The same before the last takeover, after which the former owner may have gone on.
    pub(super) branch: Stamp,
    /// The latest event time up to there, or else that of the first record.
    pub(super) inherited_ts: Option<i64>,
    /// The clock of the last epoch that began although trades before it may have been missing, or 0.
    pub(super) patched: u64,
    /// The end of the last fork whose records were taken.
    pub(super) merged: Stamp,
    /// The last time in which acknowledged trades may be missing.
    pub(super) lost: Option<LostTime>,
    /// Whether some of these are trades of a fork, which only its bars have.
    pub(super) has_lost_fork: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RunOrigin {
    /// The memory of a node, with all that it remembers.
    Node,
    /// A saved value, which may have only the newest trades.
    Folder,
    /// The same from a database, as the last owner has left it.
    Database,
    /// A later save to that database, as by the other side of a partition.
    Rival,
}

/// The remembered trades of a symbol, with the summary that counts them.
#[derive(Debug, Clone)]
pub(crate) struct LedgerCopy {
    pub(crate) symbol: Symbol,
    pub(crate) run: TradeRun,
    pub(crate) summary: Option<EncodedSummary>,
}

impl TradeRun {
    /// Stands for trades of which only the latest time is known.
    pub(crate) fn forgotten_until(epoch: Epoch, ts: i64) -> Self {
        Self { last: Stamp { epoch, seq: 0 }, horizon: Horizon { until: Some(ts), ahead: None }, ..Self::default() }
    }

    /// Puts the records of an earlier run first, if this run continues it.
    pub(crate) fn prepend(&mut self, mut earlier: Self) {
        let overlap = earlier.last.seq.checked_sub(self.before()).and_then(|overlap| usize::try_from(overlap).ok());
        let added = overlap.and_then(|overlap| earlier.records.len().checked_sub(overlap));
        let Some(added) = added.filter(|_| earlier.last.epoch == self.last.epoch) else { return };
        earlier.records.truncate(added);
        earlier.records.append(&mut self.records);
        self.records = earlier.records;
        self.before_us = earlier.before_us;
        self.horizon = earlier.horizon;
    }

    /// Continues with a later run, which replaces the records from its start on. Returns that run if it does not
    /// continue this one.
    pub(crate) fn append(&mut self, mut later: Self) -> Option<Self> {
        let is_next = self.last == Stamp { seq: later.before(), ..later.last };
        let overlaps = self.get(later.before() + 1).is_some_and(|record| later.records.first() == Some(record));
        if !is_next && !overlaps {
            return Some(later);
        }

        let kept = usize::try_from(later.before() - self.before()).unwrap_or(usize::MAX);
        let mut records = std::mem::take(&mut self.records);
        records.truncate(kept);
        records.append(&mut later.records);
        // The logs of releases up to 0.7.0 have no horizons.
        let horizon = if self.lineage.is_some() { self.horizon } else { later.horizon };
        *self = Self { records, before_us: self.before_us, horizon, ..later };
        None
    }

    /// Completes the run of a saved value with that of the trade log, which can begin earlier and end later.
    pub(crate) fn with_log(self, mut logged: Self) -> Self {
        let has_last = self.records.last().is_some_and(|last| logged.get(self.last.seq) == Some(last));
        let is_next = logged.before() == self.last.seq && (self.last.seq == 0 || logged.last.epoch == self.last.epoch);
        if logged.last.seq > self.last.seq && (has_last || is_next) {
            let unfolded = logged.last.seq - self.last.seq;
            let mut joined = self;
            if let Some(whole) = joined.append(logged) {
                let horizon = if whole.lineage.is_some() { whole.horizon } else { joined.horizon };
                joined = Self { horizon, ..whole };
            }
            return Self { unfolded, uncommitted: 0, is_final: true, ..joined };
        }

        if logged.before() >= self.before() || logged.last.seq > self.last.seq {
            return self;
        }
        let is_final = self.is_intact;
        logged.append(self).unwrap_or(Self { is_final, uncommitted: 0, ..logged })
    }

    /// Whether a log has all trades of its symbol, whose value may not have been saved yet.
    pub(crate) fn is_whole_log(&self) -> bool {
        self.lineage.is_some() && self.before() == 0 && !self.records.is_empty()
    }

    /// Releases up to 0.7.0 have sent and saved none.
    pub(crate) fn has_lineage(&self) -> bool {
        self.lineage.is_some()
    }

    /// The latest event time of its records.
    pub(crate) fn newest_ts(&self) -> Option<i64> {
        self.records.iter().map(|record| record.order().0).max()
    }

    /// The record with a number.
    pub(super) fn get(&self, seq: u64) -> Option<&TradeRecord> {
        self.records.get(usize::try_from(seq.checked_sub(self.before() + 1)?).ok()?)
    }

    /// The position of one of its records or of the one before them, if the run knows it.
    pub(super) fn position_at(&self, seq: u64) -> Option<Position> {
        let accepted_us = self.get(seq).map_or(self.before_us, TradeRecord::booked_us);
        (accepted_us != 0).then_some(Position { seq, accepted_us })
    }

    /// The number before the first record.
    pub(crate) fn before(&self) -> u64 {
        self.last.seq - self.records.len() as u64
    }

    /// The last record, with the epoch that accepted it.
    pub(crate) fn newest(&self) -> Stamp {
        self.stamp_at(self.last.seq)
    }

    /// The same for the last record that may have been acknowledged.
    pub(super) fn newest_committed(&self) -> Stamp {
        self.stamp_at(self.committed())
    }

    /// The number of that record.
    pub(super) fn committed(&self) -> u64 {
        self.last.seq.saturating_sub(self.uncommitted)
    }

    /// The same for any record of this epoch, or for the last one before it.
    pub(super) fn stamp_at(&self, seq: u64) -> Stamp {
        match self.lineage {
            Some(lineage) if seq <= self.epoch_start => lineage.inherited,
            _ => Stamp { seq, ..self.last },
        }
    }
}
