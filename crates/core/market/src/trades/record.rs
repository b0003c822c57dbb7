//! An accepted trade, its JSON, and runs of such trades.

use smol_str::SmolStr;
use tickwire_pubsub::{Epoch, Stamp};
use tickwire_quotes::{Auction, write_integer};

use super::Horizon;
use crate::{Decimal, TapTrade, TradeAction, TradeEffect, TradeSide, bars::Interval, clock::event_us};

/// Many venues begin their ids again with each trading day. Trades that are this far apart are different, whatever their ids are.
pub(super) const ID_REUSE_US: i64 = 4 * Interval::Hour.micros();

/// A trade, or the whole trade again after its correction or cancellation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TradeRecord {
    /// Empty if the venue has no ids.
    pub(super) id: SmolStr,
    pub(super) price: Decimal,
    pub(super) size: Option<Decimal>,
    /// The publisher's time of the original trade, or its acceptance if it had none.
    pub(super) ts: i64,
    /// When the original trade was accepted. Both times are microseconds since the Unix epoch, so that every node finds the same bar.
    pub(super) accepted_us: i64,
    /// The number of the original trade. It orders trades with the same time.
    pub(super) original: u64,
    /// The time that the publisher has sent with a correction, or 0.
    pub(super) changed_ts: i64,
    pub(super) action: TradeAction,
    pub(super) side: Option<TradeSide>,
    pub(super) effect: TradeEffect,
    pub(super) auction: Option<Auction>,
}

impl TradeRecord {
    /// Its place among the trades of the symbol by time.
    pub(super) fn order(&self) -> (i64, u64) {
        (event_us(self.ts, self.accepted_us), self.original)
    }

    /// Whether a trade with the same id is this one. Without the times of both, only the id counts.
    pub(super) fn is_repeated_by(&self, ts: Option<i64>, price: Decimal) -> bool {
        let Some(ts) = ts.filter(|_| self.sent_ts().is_some()) else { return true };
        let day = |ts: i64| ts.div_euclid(Interval::Day.micros());
        ts.abs_diff(self.ts) < ID_REUSE_US.unsigned_abs() && (day(ts) == day(self.ts) || price == self.price)
    }

    /// The publisher's time, if the trade had one.
    pub(super) fn sent_ts(&self) -> Option<i64> {
        (self.ts != self.accepted_us).then_some(self.ts)
    }

    pub(super) fn sets_last(&self) -> bool {
        self.effect == TradeEffect::All && self.action != TradeAction::Cancel
    }

    /// The trade as it counts in bars. `None` if it is cancelled.
    pub(super) fn for_taps(&self) -> Option<TapTrade> {
        (self.action != TradeAction::Cancel).then(|| TapTrade {
            ts: self.order().0,
            price: self.price,
            size: self.size.unwrap_or(Decimal::ZERO),
            effect: self.effect,
        })
    }

    /// Appends the trade as clients get it.
    pub(super) fn write_json(&self, out: &mut Vec<u8>) {
        let write_name = |out: &mut Vec<u8>, key: &[u8], name: &str| {
            out.extend_from_slice(key);
            out.extend_from_slice(name.as_bytes());
        };
        out.push(b'{');
        if !self.id.is_empty() {
            out.extend_from_slice(b"\"trade\":");
            serde_json::to_writer(&mut *out, self.id.as_str()).expect("a text can be written to memory");
            out.push(b',');
        }
        out.extend_from_slice(b"\"price\":\"");
        self.price.write(out);
        if let Some(size) = self.size {
            out.extend_from_slice(b"\",\"size\":\"");
            size.write(out);
        }
        if let Some(side) = self.side {
            write_name(out, b"\",\"side\":\"", side.as_str());
        }
        if self.effect != TradeEffect::All {
            write_name(out, b"\",\"effect\":\"", self.effect.as_str());
        }
        if let Some(auction) = self.auction {
            write_name(out, b"\",\"auction\":\"", auction.as_str());
        }
        write_name(out, b"\",\"action\":\"", self.action.as_str());
        out.extend_from_slice(b"\",\"ts\":");
        write_integer(out, self.ts.unsigned_abs());
        out.push(b'}');
    }
}

/// Records of a symbol whose numbers follow each other.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct TradeRun {
    /// The position of the last record. Without records, the position at which the run ends.
    pub(crate) last: Stamp,
    /// The number of the last record before this epoch. Numbers continue in a new epoch.
    pub(super) epoch_start: u64,
    pub(crate) records: Vec<TradeRecord>,
    /// Covers all earlier trades. Readers do not get it.
    pub(super) horizon: Horizon,
    /// Whether the owner has saved the run when it stopped.
    pub(crate) is_final: bool,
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
        self.horizon = earlier.horizon;
    }

    /// Continues with a later run, which replaces the records from its start on. Returns that run if it does not continue this one.
    pub(crate) fn append(&mut self, later: Self) -> Option<Self> {
        let is_next = self.last == Stamp { seq: later.before(), ..later.last };
        let overlaps = self.get(later.before() + 1).is_some_and(|record| later.records.first() == Some(record));
        if !is_next && !overlaps {
            return Some(later);
        }
        self.records.truncate(usize::try_from(later.before() - self.before()).unwrap_or(usize::MAX));
        self.records.extend(later.records);
        self.last = later.last;
        self.epoch_start = later.epoch_start;
        None
    }

    /// The record with a number.
    pub(super) fn get(&self, seq: u64) -> Option<&TradeRecord> {
        self.records.get(usize::try_from(seq.checked_sub(self.before() + 1)?).ok()?)
    }

    /// The number before the first record.
    pub(super) fn before(&self) -> u64 {
        self.last.seq - self.records.len() as u64
    }
}
