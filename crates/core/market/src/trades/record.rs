//! An accepted trade and its JSON.

use smol_str::SmolStr;
use tickwire_bars::Interval;
use tickwire_quotes::{Auction, write_integer};
use tickwire_timing::event_us;

use crate::{Decimal, LastTrade, TapTrade, TradeAction, TradeEffect, TradeSide};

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
    /// When a correction, a cancellation or a record of another history was accepted, or 0.
    pub(super) changed_us: i64,
    pub(super) action: TradeAction,
    pub(super) side: Option<TradeSide>,
    pub(super) effect: TradeEffect,
    pub(super) auction: Option<Auction>,
    /// Whether trades before this one are missing.
    pub(super) follows_gap: bool,
}

impl TradeRecord {
    /// Its place among the trades of the symbol by time.
    pub(super) fn order(&self) -> (i64, u64) {
        (event_us(self.ts, self.accepted_us), self.original)
    }

    /// When this record was accepted.
    pub(crate) fn booked_us(&self) -> i64 {
        if self.changed_us == 0 { self.accepted_us } else { self.changed_us }
    }

    /// The same, but a trade of another history has the time that it has there, so that their bars are not added up.
    pub(crate) fn counted_us(&self) -> i64 {
        if self.action == TradeAction::New { self.accepted_us } else { self.booked_us() }
    }

    /// The time at which the trade counts, and its auction.
    pub(crate) fn time(&self) -> (i64, Option<Auction>) {
        (self.order().0, self.auction)
    }

    /// Whether a trade with the same id is this one.
    ///
    /// Two feeds can give one trade slightly different times. Other values without the same time are another trade, as
    /// from a publisher that has begun to count again.
    pub(super) fn is_repeated_by(&self, ts: Option<i64>, LastTrade { price, size }: LastTrade) -> bool {
        let distance = ts.zip(self.sent_ts()).map(|(one, other)| one.abs_diff(other));
        let has_same_values = price == self.price && size.zip(self.size).is_none_or(|(one, other)| one == other);
        distance == Some(0) || (has_same_values && distance < Some(ID_REUSE_US.unsigned_abs()))
    }

    pub(super) fn last_trade(&self) -> LastTrade {
        LastTrade { price: self.price, size: self.size }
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
