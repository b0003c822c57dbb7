//! The value and the state of a symbol outside its owner's shard.

use std::time::Duration;

use tickwire_faults::mutated;
use tickwire_pubsub::{Broadcast, Epoch, Stamp};
use tickwire_timing::event_us;

use crate::{
    Latest, Moment, RecoveryMutation, Status, Symbol,
    books::owned::HandedBook,
    caveats::{Caveats, Lateness},
    dedupe::{HandedId, PublisherMarks},
    halt::HaltMutation,
    recency::RecencyMutation,
    summary::{Summary, wire::EncodedSummary},
    trades::{LedgerCopy, TradeRun},
    value::Value,
};

/// The age of a value. The event time decides, and the acceptance time if there is no event time or it is equal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Freshness {
    /// The event time, if the publisher sent a time.
    pub(crate) ts: Option<i64>,
    /// When the quote was accepted, on the clock of this node.
    pub(crate) accepted: Moment,
}

impl Freshness {
    /// The freshness of a value from the time that its publisher sent.
    pub(crate) fn new(ts: Option<i64>, accepted: Moment) -> Self {
        Self { ts: ts.map(|ts| event_us(ts, accepted.unix_us)), accepted }
    }

    /// Whether this value is newer than a value that another node accepted.
    pub(crate) fn is_newer_than(&self, other: &Self) -> bool {
        match (self.ts, other.ts) {
            (Some(own), Some(others)) if own != others => own > others,
            _ => self.accepted.instant > other.accepted.instant,
        }
    }
}

/// The newest value of a symbol on a node that does not own it.
#[derive(Debug, Clone)]
pub(crate) struct SymbolReplica {
    pub(crate) symbol: Symbol,
    /// The owner's stamp. It identifies the quote on every node.
    pub(crate) stamp: Stamp,
    pub(crate) value: Value,
    pub(crate) accepted: Moment,
    /// The highest number of each publisher.
    pub(crate) marks: PublisherMarks,
    /// A halt, a late record or a failed source.
    pub(crate) caveats: Caveats,
    /// The day and the named fields. `None` in values that releases up to 0.6.0 have saved, and for what clients have seen.
    pub(crate) summary: Option<EncodedSummary>,
    /// The newest trades, if the symbol has any.
    pub(crate) trades: Option<Box<TradeRun>>,
}

impl SymbolReplica {
    /// A symbol of which only the trades are known. Its owner derives the value and the summary from them.
    pub(crate) fn of_trades(symbol: Symbol, run: TradeRun, now: Moment) -> Self {
        let age_us = run.records.last().map_or(0, |last| now.unix_us.abs_diff(last.booked_us()));
        Self {
            symbol,
            stamp: Stamp { epoch: run.last.epoch, seq: 0 },
            value: Value::default(),
            accepted: now.before(Duration::from_micros(age_us)),
            marks: PublisherMarks::default(),
            caveats: Caveats::default(),
            summary: Some(EncodedSummary::of(&Summary::unseeded())),
            trades: Some(Box::new(run)),
        }
    }

    /// Its trades, with the summary that counts them.
    pub(crate) fn ledger(&self) -> Option<LedgerCopy> {
        Some(self.with_run(self.trades.as_deref()?.clone()))
    }

    pub(crate) fn take_ledger(&mut self) -> Option<LedgerCopy> {
        let run = self.trades.take()?;
        Some(self.with_run(*run))
    }

    fn with_run(&self, run: TradeRun) -> LedgerCopy {
        LedgerCopy { symbol: self.symbol.clone(), run, summary: self.summary.clone() }
    }

    /// Whether it has the remembered trades of a node that has stopped. No other folder has them.
    pub(crate) fn has_final_trades(&self) -> bool {
        self.trades.as_ref().is_some_and(|run| run.is_final)
    }

    /// Adds the trades of the replica before this one, up to a limit. Beyond it, repeats of the earlier ones get `too_late`.
    pub(crate) fn keep_trades_of(&mut self, earlier: Self) {
        const TRADES_MAX: usize = 40_000;
        match (&mut self.trades, earlier.trades) {
            (Some(trades), Some(earlier)) if earlier.records.len() < TRADES_MAX => trades.prepend(*earlier),
            (None, earlier) => self.trades = earlier,
            (Some(_), _) => {}
        }
    }

    /// The replica that corresponds to the last message that this node delivered to its clients.
    pub(crate) fn from_broadcast(symbol: &Symbol, message: &Broadcast, now: Moment) -> Option<Self> {
        let (value, age) = Value::from_json(message.payload.bytes())?;
        Some(Self {
            symbol: symbol.clone(),
            stamp: message.stamp?,
            value,
            accepted: now.at(message.accepted_at).before(age),
            marks: PublisherMarks::default(),
            caveats: Caveats::default(),
            summary: None,
            trades: None,
        })
    }

    /// Whether it may be [what clients have seen](Self::from_broadcast), which says nothing about lateness.
    pub(crate) fn is_bare(&self) -> bool {
        self.marks.is_empty() && self.caveats.lateness.is_none()
    }

    /// Gives a bare replica the recency of the one before it.
    #[inline]
    pub(crate) fn inherit_recency(&mut self, earlier: &Self) {
        if earlier.caveats.recency().is_some() && self.is_bare() {
            self.caveats.lateness = earlier.caveats.lateness;
        }
    }

    /// Gives both replicas the later of their trading states. Returns whether this one had it.
    #[inline]
    pub(crate) fn share_trading(&mut self, other: &mut Self) -> bool {
        if mutated(HaltMutation::HaltFollowsValue) {
            return false;
        }
        if let Some(later) = self.caveats.trading_after(&other.caveats) {
            other.caveats.trading = Some(later);
            return true;
        }
        self.caveats.trading.clone_from(&other.caveats.trading);
        false
    }

    /// The freshness of the value.
    pub(crate) fn freshness(&self) -> Freshness {
        Freshness::new(self.value.ts, self.accepted)
    }

    /// Whether this replica is newer than another one. Within an epoch the sequence number decides, whatever the publisher's clock says.
    pub(crate) fn replaces(&self, other: &Self) -> bool {
        if self.stamp.epoch == other.stamp.epoch {
            let revisions = || self.caveats.recency_revision().cmp(&other.caveats.recency_revision());
            self.stamp.seq.cmp(&other.stamp.seq).then_with(revisions).is_gt() || self.revises_inputs_of(other)
        } else {
            other.is_completed_by(self.stamp.epoch, &self.value)
                || (!self.is_completed_by(other.stamp.epoch, &other.value)
                    && self.freshness().is_newer_than(&other.freshness()))
        }
    }

    /// Whether a later epoch has only added saved parts to this value. Both were accepted at the same time, but their
    /// ages differ by their ways through the cluster, so either can seem newer.
    pub(crate) fn is_completed_by(&self, epoch: Epoch, value: &Value) -> bool {
        epoch > self.stamp.epoch && value.completes(&self.value) && !mutated(RecoveryMutation::CompletedValueSeemsOlder)
    }

    /// Whether this is the same computed value with later news about its inputs. Only the mark of that news shows it.
    fn revises_inputs_of(&self, other: &Self) -> bool {
        self.stamp == other.stamp
            && matches!(self.caveats.lateness, Some(Lateness::Computed(_)))
            && self.marks.iter().any(|mark| !other.marks.covers(mark))
            && !mutated(RecencyMutation::RevisedInputsIgnored)
    }
}

/// The full state of a symbol that moves to the next owner. With it the next owner continues without a visible change.
#[derive(Debug, Clone)]
pub(crate) struct HandoverState {
    pub(crate) newest: SymbolReplica,
    /// The number of handovers of the epoch, this one included.
    pub(crate) handovers: u32,
    /// The last updates with their acceptance times, oldest first, the newest included.
    pub(crate) ring: Vec<(Moment, Value)>,
    /// The ids of the last records.
    pub(crate) ids: Vec<HandedId>,
    pub(crate) status: Status,
    /// When bid and ask were accepted, if only last prices have followed them.
    pub(crate) sides_us: Option<i64>,
    /// Whether the symbol moves because its quotes arrive at the next owner.
    pub(crate) is_attracted: bool,
    /// All remembered trades, if the symbol has any.
    pub(crate) trades: Option<TradeRun>,
    pub(crate) book: Option<HandedBook>,
}

impl HandoverState {
    /// The newest value, if there is one.
    pub(crate) fn latest(&self, now: Moment) -> Option<Latest> {
        let SymbolReplica { symbol, stamp, value, accepted, caveats, .. } = &self.newest;
        value.is_known.then(|| Latest {
            symbol: symbol.clone(),
            quote: value.to_json(symbol, stamp.seq, &stamp.epoch.tag()),
            stamp: *stamp,
            status: self.status,
            age: now.since(*accepted) + caveats.recency().unwrap_or_default().delay,
            halt: caveats.halt().cloned(),
        })
    }
}
