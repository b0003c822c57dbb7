//! The records after the head of a symbol's bars, with which any node can bring these up to date.

use std::borrow::Cow;

use tickwire_bars::{Head, Position, TradeMutation};
use tickwire_faults::mutated;

use super::{Booking, Ledger, TradeRecord, position};
use crate::TradeAction;

/// A record, and what it has changed.
#[derive(Debug)]
pub(crate) struct Replayed {
    pub(crate) record: TradeRecord,
    /// `None` for the change of a trade that is forgotten.
    pub(crate) booking: Option<Booking>,
}

impl Ledger {
    /// Whether a position is in this history, and all records after it are remembered.
    pub(crate) fn contains(&self, position: Position) -> bool {
        let is_unknown = position.seq == self.before() && self.before_us == 0;
        (self.before()..=self.last.seq).contains(&position.seq)
            && (is_unknown || self.position_at(position.seq) == position)
    }

    pub(crate) fn position_at(&self, seq: u64) -> Position {
        Position { seq, accepted_us: self.get(seq).map_or(self.before_us, |record| record.booked_us()) }
    }

    /// The latest event time of the records up to a number.
    pub(crate) fn newest_ts_at(&self, seq: u64) -> Option<i64> {
        let earlier = self.records.iter().take(position(seq.saturating_sub(self.before())));
        earlier.map(|record| record.order().0).max().max(self.forgotten.until)
    }

    /// The last record before this epoch and its first one, as far as they are remembered.
    pub(crate) fn around_epoch_start(&self) -> (Option<TradeRecord>, Option<TradeRecord>) {
        let record = |seq| self.get(seq).map(Cow::into_owned);
        (record(self.epoch_start), record(self.epoch_start + 1))
    }

    /// The latest event time before this epoch.
    pub(crate) fn inherited_ts(&self) -> Option<i64> {
        self.newest_ts_at(self.epoch_start)
    }

    pub(crate) fn head(&self) -> Option<&Head> {
        self.head.as_ref()
    }

    /// Takes a head, unless it is older than the known one or from another history. Returns whether it did.
    pub(crate) fn keep_head(&mut self, head: Head) -> bool {
        let seq = head.position.seq;
        if !self.contains(head.position) || self.head.as_ref().is_some_and(|known| known.position.seq > seq) {
            return false;
        }

        // The replay of a correction needs the trade as it was before.
        self.replayed_after = self.changed_after(seq).min().map_or(seq, |original| original.saturating_sub(1).min(seq));
        self.head = Some(head);
        true
    }

    /// The numbers of the trades that the records after a number correct or cancel.
    pub(crate) fn changed_after(&self, after: u64) -> impl Iterator<Item = u64> {
        let records = (after.max(self.before()) + 1..=self.last.seq).filter_map(|seq| self.get(seq));
        records.filter(|record| record.action != TradeAction::New).map(|record| record.original)
    }

    /// The number after which a second node or a replay needs the records.
    pub(crate) fn needed_after(&self, has_heads: bool) -> u64 {
        let uncommitted_after =
            if self.tenure.is_some() { self.committed.max(self.epoch_start) } else { self.last.seq };
        // An owner of 0.7.0 sends no heads, and its trades are never intact.
        let expects_head = has_heads && (self.head.is_some() || self.is_intact || self.tenure.is_some());
        if expects_head { uncommitted_after.min(self.replayed_after) } else { uncommitted_after }
    }

    /// The records after a number.
    pub(crate) fn replay(&self, after: u64) -> impl Iterator<Item = Replayed> {
        let first = after + 1 + u64::from(mutated(TradeMutation::ReplaySkipsFirst));
        (first..=self.last.seq).filter_map(|seq| {
            let record = self.get(seq)?.into_owned();
            let booking = if record.action == TradeAction::New {
                Some(Booking::of(None, &record))
            } else {
                let earlier = self.changes.range((record.original, 0)..(record.original, seq)).next_back();
                let old = self.get(earlier.map_or(record.original, |(_, change)| *change));
                old.map(|old| Booking::of(Some(&old), &record))
            };
            Some(Replayed { record, booking })
        })
    }
}
