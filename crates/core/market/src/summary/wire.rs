//! A summary as bytes, for replicas, handovers and stores.
//!
//! The layout is the format's number and then the fields in the order of the lists below. Times have 8 little-endian
//! bytes, counts are varints, and an optional value follows a byte that says whether it is there. A later version can
//! append fields, which this one ignores. The format is a part of the stored data.

use std::sync::Arc;

use prost::encoding::{decode_varint, encode_varint};
use smol_str::SmolStr;
use tickwire_bars::{AcceptedPeriod, Amount, TradeTotals};

use super::{
    FeedStart, StatedAt, Summary,
    checkpoint::DelayMark,
    fields::{Field, FieldValues},
    series::{Close, ClosingAuction, Day, Prices, Series},
    stated::{Figure, StatedDay, StatedDays},
};
use crate::Decimal;

const FORMAT: u8 = 1;

/// Enough for both series of a symbol without stated figures.
const BYTES_USUAL: usize = 384;

/// A summary outside its owner's shard. A replica node gets thousands a second, and reads few of them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct EncodedSummary(Arc<[u8]>);

impl EncodedSummary {
    pub(crate) fn of(summary: &Summary) -> Self {
        let mut bytes = Vec::with_capacity(BYTES_USUAL);
        bytes.push(FORMAT);
        summary.write(&mut bytes);
        Self(bytes.into())
    }

    /// `None` if there are no bytes, or they have a later format.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        (bytes.first() == Some(&FORMAT)).then(|| Self(bytes.into()))
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub(crate) fn version(&self) -> u64 {
        u64::read(&mut &self.0[1..]).unwrap_or_default()
    }

    /// `None` if the bytes are malformed.
    pub(crate) fn decode(&self) -> Option<Summary> {
        Summary::read(&mut &self.0[1..])
    }
}

trait Packed: Sized {
    fn write(&self, out: &mut Vec<u8>);

    /// `None` if the bytes end too early or are invalid.
    fn read(bytes: &mut &[u8]) -> Option<Self>;
}

/// An optional field after a semicolon takes no bytes if it is absent. Only the last one of all can be written so.
macro_rules! pack_fields {
    ($($name:ident { $($field:tt),* $(; $last:ident)? })*) => {$(
        impl Packed for $name {
            #[inline]
            fn write(&self, out: &mut Vec<u8>) {
                $(Packed::write(&self.$field, out);)*
                $(self.$last.iter().for_each(|last| last.write(out));)?
            }

            fn read(bytes: &mut &[u8]) -> Option<Self> {
                Some(Self { $($field: Packed::read(bytes)?,)* $($last: Packed::read(bytes))? })
            }
        }
    )*};
}

pack_fields! {
    Summary {
        version, mid, traded, stated, fields, start, interrupted_us, has_only_single_prices, awaits_bars, is_behind;
        delay_mark
    }
    Series { current, previous, missing }
    Day { start, prices, totals, changes, accepted_us, import, gap_us, is_close_doubtful, is_partial, needs_repair }
    Prices { open, high, low, close, count, first_ts, last_ts, auction }
    ClosingAuction { size, ts, price }
    Close { start, price, ts, count, import, auction_size, is_doubtful, needs_repair }
    StatedDays { 0 }
    StatedDay { start, figures, high, low, volume }
    Figure { value, at }
    FieldValues { 0 }
    Field { name, value, at }
    StatedAt { ts, accepted_us }
    AcceptedPeriod { first, last }
}

impl Packed for DelayMark {
    fn write(&self, out: &mut Vec<u8>) {
        let (Self::Revised(time) | Self::Checkpoint(time)) = self;
        matches!(self, Self::Checkpoint(_)).write(out);
        time.write(out);
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        let kind = if bool::read(bytes)? { Self::Checkpoint } else { Self::Revised };
        Some(kind(i64::read(bytes)?))
    }
}

impl Packed for u8 {
    #[inline]
    fn write(&self, out: &mut Vec<u8>) {
        out.push(*self);
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        bytes.split_off_first().copied()
    }
}

impl Packed for bool {
    #[inline]
    fn write(&self, out: &mut Vec<u8>) {
        out.push((*self).into());
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        Some(u8::read(bytes)? != 0)
    }
}

impl Packed for u64 {
    #[inline]
    fn write(&self, out: &mut Vec<u8>) {
        encode_varint(*self, out);
    }

    /// No count is so large that it could overflow later.
    fn read(bytes: &mut &[u8]) -> Option<Self> {
        decode_varint(bytes).ok().filter(|count| *count < 1 << 62)
    }
}

impl Packed for i64 {
    #[inline]
    fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.to_le_bytes());
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        Some(Self::from_le_bytes(bytes.split_off(..8)?.try_into().ok()?))
    }
}

impl Packed for Decimal {
    #[inline]
    fn write(&self, out: &mut Vec<u8>) {
        out.push(self.scale());
        self.split().iter().for_each(|part| part.write(out));
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        let scale = u8::read(bytes)?;
        Self::join([u64::read(bytes)?, u64::read(bytes)?], scale)
    }
}

impl Packed for Amount {
    fn write(&self, out: &mut Vec<u8>) {
        out.push(self.scale());
        self.write_varint(0, out);
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        let scale = u8::read(bytes)?;
        Self::read_varint(bytes, 0, scale)
    }
}

impl Packed for TradeTotals {
    fn write(&self, out: &mut Vec<u8>) {
        self.volume.write(out);
        self.turnover.write(out);
        self.trades.write(out);
        self.accepted.write(out);
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        let mut totals = Self::ZERO;
        totals.volume = Packed::read(bytes)?;
        totals.turnover = Packed::read(bytes)?;
        totals.trades = Packed::read(bytes)?;
        totals.accepted = Packed::read(bytes)?;
        Some(totals)
    }
}

impl Packed for SmolStr {
    fn write(&self, out: &mut Vec<u8>) {
        (self.len() as u64).write(out);
        out.extend_from_slice(self.as_bytes());
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        let length = u64::read(bytes)?.try_into().ok()?;
        Some(std::str::from_utf8(bytes.split_off(..length)?).ok()?.into())
    }
}

impl Packed for FeedStart {
    fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::NotYet => out.push(0),
            Self::InTime => out.push(1),
            Self::Late(day) => {
                out.push(2);
                day.write(out);
            }
        }
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        match u8::read(bytes)? {
            0 => Some(Self::NotYet),
            1 => Some(Self::InTime),
            2 => Packed::read(bytes).map(Self::Late),
            _ => None,
        }
    }
}

impl<T: Packed> Packed for Option<T> {
    #[inline]
    fn write(&self, out: &mut Vec<u8>) {
        self.is_some().write(out);
        self.iter().for_each(|value| value.write(out));
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        Some(if bool::read(bytes)? { Some(T::read(bytes)?) } else { None })
    }
}

impl<T: Packed> Packed for Box<T> {
    fn write(&self, out: &mut Vec<u8>) {
        T::write(self, out);
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        T::read(bytes).map(Self::new)
    }
}

impl<T: Packed> Packed for Vec<T> {
    #[inline]
    fn write(&self, out: &mut Vec<u8>) {
        (self.len() as u64).write(out);
        self.iter().for_each(|item| item.write(out));
    }

    /// Each item has at least one byte, so a wrong length ends soon.
    fn read(bytes: &mut &[u8]) -> Option<Self> {
        let mut items: Self = (0..u64::read(bytes)?).map(|_| T::read(bytes)).collect::<Option<_>>()?;
        items.shrink_to_fit();
        Some(items)
    }
}

impl<T: Packed, const N: usize> Packed for [T; N] {
    fn write(&self, out: &mut Vec<u8>) {
        self.iter().for_each(|item| item.write(out));
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        (0..N).map(|_| T::read(bytes)).collect::<Option<Vec<_>>>()?.try_into().ok()
    }
}
