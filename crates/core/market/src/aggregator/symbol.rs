//! What an owner knows about one symbol.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use tickwire_pubsub::{Epoch, NodeId, Role, Stamp};
use tickwire_quotes::RecordOrigin;

use super::{
    SymbolBudget,
    days::OwnDay,
    liveness::{Liveness, Provenance, StatusContext, Verdict},
    punctuality::Punctuality,
    stream::Stream,
    sweep::Swept,
};
use crate::{
    Moment, Symbol,
    books::owned::OwnedBook,
    dedupe::PublisherMarks,
    halt::{Halt, status_json},
    ownership::{Arrivals, Withheld},
    publication::Publications,
    summary::DayRules,
    value::Value,
};

/// How much older than the acceptance of a value without `ts` the next quote can be.
const UNTIMED_US: i64 = 60_000_000;

/// A symbol that this shard owns.
#[derive(Debug)]
pub(super) struct SymbolState {
    pub(super) symbol: Symbol,
    pub(super) value: Value,
    pub(super) day: OwnDay,
    pub(super) liveness: Liveness,
    pub(super) punctuality: Punctuality,
    pub(super) stream: Stream,
    pub(super) ownership: Ownership,
    pub(super) publishers: Publishers,
    pub(super) book: Option<Box<OwnedBook>>,
    /// Whether the newest value still has to be sent to the replica nodes.
    pub(super) replica_due: Queued,
    /// Whether the newest value still has to be saved.
    pub(super) unsaved: Queued,
    /// Whether its followers still have to learn of a change.
    pub(super) unreported: Queued,
    pub(super) swept: Swept,
}

/// How this node came to own a symbol, and where the symbol may go next.
#[derive(Debug, Default)]
pub(super) struct Ownership {
    /// How often the epoch was handed over from one owner to the next.
    pub(super) handovers: u32,
    /// The stamp of the newest value that was taken over from another epoch.
    pub(super) inherited: Stamp,
    /// Whether an earlier owner may have accepted trades that no replica and no loaded value shows.
    pub(super) may_lack_past: bool,
    /// Whether an earlier owner has had trades, or may have had some, as far as that shows without a ledger.
    pub(super) may_lack_trades: bool,
    /// Whether taps must be told that earlier updates were stamped by another node or in another epoch.
    pub(super) resumes: bool,
    /// Set while clients must not see this epoch yet.
    pub(super) withheld: Option<Box<Withheld>>,
    pub(super) arrivals: Arrivals,
    /// The node that gets the symbol next, because its quotes arrive there.
    pub(super) promised_to: Option<Box<NodeId>>,
}

/// Who has published a symbol, and how far. This is how the owner recognises duplicates.
#[derive(Debug, Default)]
pub(super) struct Publishers {
    pub(super) marks: PublisherMarks,
    /// Identifies the symbol among the ids that its shard remembers. Serials are never reused.
    pub(super) serial: u32,
    /// Whether a trade from a partition has arrived here. Trades leave no marks.
    pub(super) has_partition_trades: bool,
    /// Whether the symbol was found in two partitions.
    pub(super) is_interleaved: bool,
}

impl Publishers {
    #[inline]
    fn has_partition(&self) -> bool {
        self.has_partition_trades || self.marks.latest_of(RecordOrigin::Partition).is_some()
    }
}

/// The symbols of a shard that have changed.
#[derive(Debug)]
pub(super) struct Changes {
    /// Those that still have to be saved. `None` if nothing is saved.
    pub(super) unsaved: Option<Vec<Symbol>>,
    /// Those whose followers do not know it yet. `None` while this node has no followers.
    pub(super) unreported: Option<Vec<Symbol>>,
    /// The slots of those that the next sweep visits.
    pub(super) unswept: Vec<u32>,
    shared: Arc<SymbolBudget>,
}

impl Changes {
    pub(super) fn new(shared: Arc<SymbolBudget>) -> Self {
        Self { unsaved: None, unreported: None, unswept: Vec::new(), shared }
    }

    /// Tells the followers of a symbol to read it again.
    pub(super) fn note(&mut self, symbol: &Symbol) {
        let Some(queue) = &mut self.unreported else { return };
        if queue.is_empty() {
            self.shared.changed.notify_one();
        }
        queue.push(symbol.clone());
    }
}

/// Keeps a symbol from being in a queue of its shard twice.
#[derive(Debug, Default)]
pub(super) struct Queued(bool);

impl Queued {
    #[inline(always)]
    fn enter(&mut self, symbol: &Symbol, queue: &mut Vec<Symbol>) {
        if !self.0 {
            self.0 = true;
            queue.push(symbol.clone());
        }
    }

    /// Notes that the symbol was taken from the queue.
    pub(super) fn leave(&mut self) {
        self.0 = false;
    }

    pub(super) fn is_queued(&self) -> bool {
        self.0
    }
}

impl SymbolState {
    /// A symbol without a value.
    pub(super) fn new(
        symbol: Symbol,
        liveness: Liveness,
        stream: Stream,
        ownership: Ownership,
        rules: &DayRules,
    ) -> Self {
        Self {
            day: OwnDay::new(&symbol, rules),
            symbol,
            value: Value::default(),
            liveness,
            punctuality: Punctuality::default(),
            stream,
            ownership,
            publishers: Publishers::default(),
            book: None,
            replica_due: Queued::default(),
            unsaved: Queued::default(),
            unreported: Queued::default(),
            swept: Swept::default(),
        }
    }

    /// The time of the current value, with which the `ts` of new quotes is compared.
    pub(super) fn event_us(&self) -> i64 {
        // A publisher whose clock is ahead must not keep out the quotes of the others. Nor must one that sends no `ts`
        // and is a little faster.
        let accepted = self.liveness.accepted().unix_us;
        self.value.ts.map_or(accepted.saturating_sub(UNTIMED_US), |ts| ts.min(accepted))
    }

    pub(super) fn halt(&self) -> Option<&Arc<Halt>> {
        self.liveness.caveats().halt()
    }

    /// Whether the current value is live.
    #[inline(always)]
    pub(super) fn verdict(&self, context: &StatusContext) -> Verdict {
        self.liveness.decide(&self.value, self.provenance(), context)
    }

    /// For how long a live value certainly stays so.
    pub(super) fn live_for(&self, context: &StatusContext) -> Duration {
        self.liveness.time_left(&self.value, self.provenance(), context)
    }

    #[inline(always)]
    fn provenance(&self) -> Provenance {
        Provenance { is_from_partition: self.publishers.has_partition(), is_of_this_epoch: self.stream.stamp().seq > 0 }
    }

    /// Publishes the value that has just been stamped. The status `stale` precedes it and the status `ok` follows it,
    /// so clients never see an old price marked as live.
    #[inline(always)]
    pub(super) fn publish_update(&mut self, context: &StatusContext, out: &mut Publications<'_>) {
        let verdict = self.verdict(context);
        if self.liveness.before_update(verdict) {
            let Stamp { epoch, seq } = self.stream.stamp();
            self.publish_status_at(Stamp { epoch, seq: seq - 1 }, false, out);
        }

        if self.is_shown() {
            self.stream.publish_update(&self.symbol, &self.value, out);
        }

        if self.liveness.after_update(verdict) {
            self.publish_status(out);
        }
    }

    /// Publishes the status of a value that stays, if it has changed.
    pub(super) fn revise_status(&mut self, context: &StatusContext, out: &mut Publications<'_>) {
        if self.liveness.revise(self.verdict(context)) {
            self.publish_status(out);
        }
    }

    pub(super) fn publish_status(&self, out: &mut Publications<'_>) {
        self.publish_status_at(self.stream.stamp(), self.halt().is_some(), out);
    }

    pub(super) fn publish_status_with_value(&self, out: &mut Publications<'_>) {
        self.publish_status_at(self.stream.stamp(), true, out);
    }

    fn publish_status_at(&self, stamp: Stamp, repeats_value: bool, out: &mut Publications<'_>) {
        if self.is_shown() {
            out.push(self.stream.topic(), Role::Status, stamp, || {
                let quote = if repeats_value { self.payload() } else { None };
                status_json(self.liveness.status(), quote.as_deref(), self.halt().map(Arc::as_ref))
            });
        }
    }

    /// Publishes the snapshot with which clients begin the current epoch.
    pub(super) fn publish_snapshot(&self, now: Moment, out: &mut Publications<'_>) {
        if self.is_shown() {
            out.push(self.stream.topic(), Role::Snapshot, self.stream.stamp(), || self.snapshot(now).to_json());
        }
    }

    fn is_shown(&self) -> bool {
        self.ownership.withheld.is_none()
    }

    /// The JSON of the current value. `None` until the first quote is accepted.
    pub(super) fn payload(&self) -> Option<Bytes> {
        self.value.is_known.then(|| self.stream.payload(&self.symbol, &self.value))
    }

    /// Replaces the epoch and keeps the value. The book is dropped, because it may be half updated, or another node may
    /// have got its deltas.
    pub(super) fn enter_epoch(&mut self, epoch: Epoch) {
        if self.stream.stamp().seq > 0 {
            self.ownership.inherited = self.stream.stamp();
        }
        self.ownership.handovers = 0;
        self.stream.enter_epoch(epoch);
        self.book = None;
    }

    /// Queues the symbol for the next sweep, and for the next save and its followers if the node has any.
    #[inline(always)]
    pub(super) fn mark_changed(&mut self, changes: &mut Changes) {
        self.swept.visit_next(&mut changes.unswept);
        if let Some(queue) = &mut changes.unsaved {
            self.unsaved.enter(&self.symbol, queue);
        }
        if changes.unreported.is_some() && !std::mem::replace(&mut self.unreported.0, true) {
            changes.note(&self.symbol);
        }
    }

    /// Queues the symbol for the next round of replication.
    #[inline(always)]
    pub(super) fn mark_replica_due(&mut self, due: &mut Vec<Symbol>) {
        self.replica_due.enter(&self.symbol, due);
    }
}
