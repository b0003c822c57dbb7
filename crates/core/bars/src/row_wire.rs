//! The bytes of a row of saved bars.
//!
//! Bars of a symbol are alike, so each price is stored as the difference to the one before it. That takes a fifth of the space.

use bytes::Bytes;
use prost::{
    Message as _,
    encoding::{self, WireType},
};
use tickwire_proto::mesh::v1 as pb;
use tickwire_pubsub::wire::WireError;
use tickwire_quotes::Decimal;

use super::{
    Bar, BarPrice, Interval, SeriesBar, TradeTotals,
    archive::row_bars,
    closing::ClosingTrade,
    compact::{CompactBar, CompactBars},
    compact_totals::CompactTotals,
    saved::RowBars,
    volume_wire::{Periods, closing_from_wire, closing_to_wire, decode_volumes, encode_volumes},
    wire::{bar_from_wire, bar_to_wire},
};

// The field numbers of `StoredBars`.
const SECONDS_TAG: u32 = 1;
const MINUTES_TAG: u32 = 2;
const DAYS_TAG: u32 = 3;
const MORE_TAG: u32 = 4;
const MORE_BARS_TAG: u32 = 2;

pub(super) fn encode_row<B: SeriesBar>(bars: &RowBars<B>) -> Bytes {
    RowEncoder::default().encode(bars, &[], &[])
}

/// Encodes rows one after the other. Most rows have only a few bars of each length, so allocating their lists would cost more than filling them.
#[derive(Debug, Default)]
pub(super) struct RowEncoder {
    series: pb::stored_bars::Series,
    field: Vec<u8>,
    bytes: Vec<u8>,
}

impl RowEncoder {
    /// Only the row with the newest bars of trades has closing auctions, and the bytes of a fold.
    pub(super) fn encode<B: SeriesBar>(&mut self, bars: &RowBars<B>, closing: &[ClosingTrade], fold: &[u8]) -> Bytes {
        let Self { series, field, bytes } = self;
        bytes.clear();
        // prost would measure every list again for each message around it, so this writes the fields of `StoredBars` itself.
        for (interval, bars) in Interval::ALL.into_iter().zip(bars).filter(|(_, bars)| !bars.is_empty()) {
            fill_series(series, bars, interval.micros(), Periods::OfParts);
            field.clear();
            series.encode_raw(field);
            let tag = match interval {
                Interval::Second => SECONDS_TAG,
                Interval::Minute => MINUTES_TAG,
                Interval::Day => DAYS_TAG,
                _ => {
                    let more = pb::stored_bars::Interval { seconds: interval.seconds(), bars: None };
                    let length = more.encoded_len() + encoding::bytes::encoded_len(MORE_BARS_TAG, field);
                    encoding::encode_key(MORE_TAG, WireType::LengthDelimited, bytes);
                    encoding::encode_varint(length as u64, bytes);
                    more.encode_raw(bytes);
                    MORE_BARS_TAG
                }
            };
            encoding::bytes::encode(tag, field, bytes);
        }
        if !closing.is_empty() {
            pb::StoredBars { closing: closing_to_wire(closing), ..pb::StoredBars::default() }.encode_raw(bytes);
        }
        bytes.extend_from_slice(fold);
        Bytes::copy_from_slice(bytes)
    }
}

/// `StoredBars` with its series still encoded, so that a reader decodes only those that it needs.
#[derive(prost::Message)]
struct RowOutline {
    #[prost(bytes = "bytes", optional, tag = "1")]
    seconds: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "2")]
    minutes: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "3")]
    days: Option<Bytes>,
    #[prost(message, repeated, tag = "4")]
    more: Vec<IntervalOutline>,
    #[prost(message, repeated, tag = "20")]
    closing: Vec<pb::ClosingTrade>,
}

#[derive(prost::Message)]
struct IntervalOutline {
    #[prost(uint32, tag = "1")]
    seconds: u32,
    #[prost(bytes = "bytes", optional, tag = "2")]
    bars: Option<Bytes>,
}

impl RowOutline {
    fn into_series(self) -> impl Iterator<Item = (Interval, Bytes)> {
        let known = [(Interval::Second, self.seconds), (Interval::Minute, self.minutes), (Interval::Day, self.days)];
        // A later version can have further intervals.
        let more = self.more.into_iter().filter_map(|more| Some((Interval::from_seconds(more.seconds)?, more.bars)));
        known.into_iter().chain(more).filter_map(|(interval, series)| Some((interval, series?)))
    }
}

/// Decodes rows one after the other, and keeps the memory of its lists in between.
#[derive(Debug, Default)]
pub(super) struct RowDecoder {
    series: pb::stored_bars::Series,
    compact: Vec<CompactBar>,
}

impl RowDecoder {
    /// Replaces the content of `row`.
    pub(super) fn decode<B: SeriesBar>(&mut self, bytes: Bytes, row: &mut RowBars<B>) -> Result<(), WireError> {
        row.iter_mut().for_each(Vec::clear);
        for (interval, series) in RowOutline::decode(bytes)?.into_series() {
            self.read(series)?;
            add_series(&self.series, interval.micros(), &mut self.compact, &mut row[interval.index()])?;
        }
        Ok(())
    }

    /// Adds the bars of one interval in a row.
    fn decode_interval(
        &mut self,
        row: Bytes,
        interval: Interval,
        into: &mut Vec<CompactBar>,
        totals: &mut Vec<CompactTotals>,
    ) -> Result<(), WireError> {
        let found = RowOutline::decode(row)?.into_series().find(|(other, _)| *other == interval);
        let Some((_, series)) = found else { return Ok(()) };

        self.read(series)?;
        decode_compact(&self.series, interval.micros(), into)?;
        totals.extend(decode_totals(&self.series)?.into_iter().map(CompactTotals::from));
        Ok(())
    }

    fn read(&mut self, series: Bytes) -> Result<(), WireError> {
        self.series.clear();
        Ok(self.series.merge(series)?)
    }
}

pub(super) fn decode_row<B: SeriesBar>(bytes: Bytes) -> Result<RowBars<B>, WireError> {
    let mut row = RowBars::default();
    RowDecoder::default().decode(bytes, &mut row)?;
    Ok(row)
}

pub(super) fn decode_closing(newest_row: Bytes) -> Vec<ClosingTrade> {
    RowOutline::decode(newest_row).map(|row| closing_from_wire(row.closing)).unwrap_or_default()
}

/// The place for the bars that are in memory and follow those of the store.
const MORE_BARS: usize = 1_000;

/// Two years of minutes.
const BARS_RESERVED_MAX: usize = 1_100_000;

impl CompactBars {
    /// The bars of one interval in rows of the store, which are in the order of time. Returns also how many rows are unreadable.
    #[must_use]
    pub fn from_rows(interval: Interval, rows: impl IntoIterator<Item = Bytes>) -> (Self, usize) {
        let (rows, mut unreadable) = (rows.into_iter(), 0);
        // Copies of many bars cost more than memory that is not used in the end.
        let expected = rows.size_hint().0 * row_bars(interval);
        let mut bars = Vec::with_capacity((expected + expected.min(MORE_BARS)).min(BARS_RESERVED_MAX));
        let mut decoder = RowDecoder::default();
        let mut totals = Vec::new();
        for row in rows {
            let complete = bars.len();
            let with_totals = totals.len();
            let decoded = decoder.decode_interval(row, interval, &mut bars, &mut totals);
            // All rows must be of the same series.
            if decoded.is_err() || ![0, bars.len()].contains(&totals.len()) {
                bars.truncate(complete);
                totals.truncate(with_totals);
                unreadable += 1;
            }
        }
        (Self::from_parts(bars, totals), unreadable)
    }
}

/// The sums of a series, if it has any.
fn decode_totals(series: &pb::stored_bars::Series) -> Result<Vec<TradeTotals>, WireError> {
    let Some(volumes) = &series.volumes else { return Ok(Vec::new()) };
    let totals = match &series.bars[..] {
        [] => decode_volumes(volumes, series.counts.iter().copied()),
        bars => decode_volumes(volumes, bars.iter().map(|bar| bar.count)),
    };
    totals.ok_or(WireError::Field("stored_bars.volumes"))
}

fn prices(bar: &Bar) -> [Decimal; 4] {
    [bar.open, bar.high, bar.low, bar.close]
}

pub(super) fn encode_series<B: SeriesBar>(bars: &[B], length: i64, periods: Periods) -> pb::stored_bars::Series {
    let mut series = pb::stored_bars::Series::default();
    fill_series(&mut series, bars, length, periods);
    series
}

fn fill_series<B: SeriesBar>(series: &mut pb::stored_bars::Series, bars: &[B], length: i64, periods: Periods) {
    series.clear();
    if fill_lists(series, bars, length).is_none() {
        series.clear();
        series.bars.extend(bars.iter().map(B::bar).map(bar_to_wire));
    }
    series.volumes = (B::PRICE == BarPrice::Trade).then(|| encode_volumes(bars.iter().map(|bar| bar.any()), periods));
}

/// `None` if a price has too many digits for the lists.
fn fill_lists<B: SeriesBar>(series: &mut pb::stored_bars::Series, bars: &[B], length: i64) -> Option<()> {
    let digits = bars.iter().map(|bar| prices(bar.bar()).map(Decimal::scale));
    let scale = digits.clone().flatten().max().unwrap_or_default();
    series.scale = scale.into();
    let mut interval = 0;
    let mut price = 0;
    for (bar, position) in bars.iter().map(B::bar).zip(0..) {
        let next = bar.start / length;
        series.starts.push(next - std::mem::replace(&mut interval, next));
        for decimal in prices(bar) {
            let next = multiple(decimal, scale)?;
            series.prices.push(next.checked_sub(std::mem::replace(&mut price, next))?);
        }
        series.counts.push(bar.count);
        series.revisions.push(bar.revision);
        if bar.gap {
            series.gaps.push(position);
        }
    }
    if series.revisions.iter().all(|revision| *revision == 0) {
        series.revisions.clear();
    }
    // Usually, a mid price has at most one digit fewer than the others. Then two bits for each price suffice.
    if digits.clone().flatten().all(|digits| scale - digits < 4) {
        series.shorter = digits.map(|bar| bar.iter().rfold(0, |bits, digits| bits << 2 | (scale - digits))).collect();
    } else {
        series.digits = digits.flatten().collect();
    }
    Some(())
}

/// A price as a multiple of `10^-scale`. `None` if that has too many digits.
fn multiple(price: Decimal, scale: u8) -> Option<i64> {
    let factor = 10_i64.checked_pow((scale - price.scale()).into())?;
    i64::try_from(price.signed_mantissa()).ok()?.checked_mul(factor)
}

pub(super) fn decode_series<B: SeriesBar>(series: &pb::stored_bars::Series, length: i64) -> Result<Vec<B>, WireError> {
    let mut bars = Vec::new();
    add_series(series, length, &mut Vec::with_capacity(series.starts.len()), &mut bars)?;
    Ok(bars)
}

/// `compact` is its workspace.
fn add_series<B: SeriesBar>(
    series: &pb::stored_bars::Series,
    length: i64,
    compact: &mut Vec<CompactBar>,
    into: &mut Vec<B>,
) -> Result<(), WireError> {
    compact.clear();
    decode_compact(series, length, compact)?;
    let totals = decode_totals(series)?;
    if B::PRICE == BarPrice::Trade && totals.len() != compact.len() {
        return Err(WireError::Field("stored_bars.volumes"));
    }

    into.extend(compact.iter().enumerate().map(|(index, bar)| B::join(bar.bar(), B::make_totals(|| totals[index]))));
    Ok(())
}

/// Adds the bars of a series. After an error, some of them can be there.
fn decode_compact(series: &pb::stored_bars::Series, length: i64, into: &mut Vec<CompactBar>) -> Result<(), WireError> {
    let malformed = || WireError::Field("stored_bars.series");
    if series.bars.is_empty() {
        return read_lists(series, length, into).ok_or_else(malformed);
    }
    let bars: Vec<Bar> = series.bars.iter().map(bar_from_wire).collect::<Result<_, _>>()?;
    let is_aligned = bars.iter().all(|bar| bar.start.rem_euclid(length) == 0);
    into.extend(bars.iter().map(CompactBar::from));
    if is_aligned { Ok(()) } else { Err(malformed()) }
}

fn read_lists(series: &pb::stored_bars::Series, length: i64, into: &mut Vec<CompactBar>) -> Option<()> {
    let pb::stored_bars::Series { starts, prices, digits, counts, revisions, shorter, .. } = series;
    let scale = u8::try_from(series.scale).ok().filter(|scale| *scale <= Decimal::DIGITS_MAX)?;
    let digits_of = |index: usize| match shorter.get(index) {
        Some(&bits) => {
            let [open, high, low, close] = [bits & 3, bits >> 2 & 3, bits >> 4 & 3, bits >> 6];
            Some([
                scale.checked_sub(open)?,
                scale.checked_sub(high)?,
                scale.checked_sub(low)?,
                scale.checked_sub(close)?,
            ])
        }
        None => digits.get(4 * index..4 * index + 4)?.try_into().ok(),
    };
    let is_complete = prices.len() == 4 * starts.len() && counts.len() == starts.len();
    if !is_complete {
        return None;
    }
    let (mut interval, mut price, first) = (0_i64, 0_i64, into.len());
    for (index, ((step, steps), count)) in starts.iter().zip(prices.as_chunks::<4>().0).zip(counts).enumerate() {
        interval = interval.checked_add(*step)?;
        let digits = digits_of(index)?;
        let mantissas = [
            next_mantissa(&mut price, steps[0], scale.checked_sub(digits[0])?)?,
            next_mantissa(&mut price, steps[1], scale.checked_sub(digits[1])?)?,
            next_mantissa(&mut price, steps[2], scale.checked_sub(digits[2])?)?,
            next_mantissa(&mut price, steps[3], scale.checked_sub(digits[3])?)?,
        ];
        let start = interval.checked_mul(length)?;
        let revision = revisions.get(index).copied().unwrap_or_default();
        into.push(CompactBar::new(start, mantissas, digits, *count, revision)?);
    }
    for position in &series.gaps {
        into.get_mut(first.checked_add(usize::try_from(*position).ok()?)?)?.set_gap();
    }
    Some(())
}

/// Adds a step to a price, and returns the price without its last `fewer` digits.
#[inline]
fn next_mantissa(price: &mut i64, step: i64, fewer: u8) -> Option<i64> {
    *price = price.checked_add(step)?;
    let value = *price;
    // Nearly all prices have all digits or one fewer, and a division by a constant is fast.
    match fewer {
        0 => Some(value),
        1 => Some(value / 10),
        _ => Some(value / 10_i64.checked_pow(fewer.into())?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bar(start: i64, [open, high, low, close]: [&str; 4]) -> Bar {
        let price = |text: &str| text.parse().unwrap();
        let (open, high, low, close) = (price(open), price(high), price(low), price(close));
        Bar { start, open, high, low, close, count: 3, revision: 1, gap: start == 0 }
    }

    #[test]
    fn rows_keep_every_digit() {
        let long = "999999999999999999.999999999999999999";
        let usual = [bar(-60_000_000, ["1.0825", "1.10", "1", "1.08255"]), bar(0, ["0", "7.50", "0.0", "7.5"])];
        let mut row = RowBars::default();
        row[Interval::Second.index()] = vec![bar(0, [long, long, "0", "1"])];
        row[Interval::Minute.index()] = usual.to_vec();
        row[Interval::QuarterHour.index()] = vec![bar(900_000_000, ["1", "3", "0.50", "2"])];
        let read: RowBars = decode_row(encode_row(&row)).unwrap();
        assert_eq!(format!("{read:?}"), format!("{row:?}"));

        let mut encoder = RowEncoder::default();
        for _ in Interval::ALL {
            row.rotate_left(1);
            assert_eq!(encoder.encode(&row, &[], &[]), encode_row(&row), "nothing remains of the row before");
        }
    }

    #[test]
    fn row_has_nothing_of_the_row_before() {
        let minutes = [bar(0, ["1.00001", "3", "1", "2"]), bar(60_000_000, ["2", "2", "2", "2"])];
        let row = |interval: Interval, bar: Bar| {
            let mut row = RowBars::default();
            row[interval.index()] = vec![bar];
            encode_row(&row)
        };
        let first = row(Interval::Minute, minutes[0]);
        let cut_off = first.slice(..first.len() - 1);
        let rows = [first, row(Interval::Second, minutes[0]), cut_off, row(Interval::Minute, minutes[1])];
        let (bars, unreadable) = CompactBars::from_rows(Interval::Minute, rows);
        assert_eq!(format!("{:?}", bars.iter().collect::<Vec<_>>()), format!("{minutes:?}"));
        assert_eq!(unreadable, 1);
    }

    #[test]
    fn row_of_a_minute_is_small() {
        let price = |index: usize| format!("1.08{:03}", 250 + index * 7 % 40);
        let bars = (0..60).map(|index| {
            let [open, high, low] = [price(index), price(index + 1), price(index + 2)];
            bar(1_790_000_040_000_000 + index as i64 * 1_000_000, [&open, &high, &low, &open])
        });
        let mut row = RowBars::default();
        row[0] = bars.collect();
        let bytes = encode_row(&row).len();
        assert!(bytes < 60 * 13, "{bytes} bytes");
    }

    #[test]
    fn malformed_rows_are_errors() {
        let good = encode_series(&[bar(0, ["1", "1", "1", "1"])], 1, Periods::OfParts);
        assert!(decode_series::<Bar>(&good, 1).is_ok());
        let with = |change: fn(&mut pb::stored_bars::Series)| {
            let mut series = good.clone();
            change(&mut series);
            decode_series::<Bar>(&series, 1)
        };
        assert!(with(|series| series.counts.clear()).is_err());
        assert!(with(|series| series.prices.truncate(3)).is_err());
        assert!(with(|series| series.prices.fill(i64::MAX)).is_err());
        assert!(with(|series| series.scale = 99).is_err());
        assert!(with(|series| series.gaps.push(1)).is_err());
        assert!(with(|series| series.shorter = vec![1].into()).is_err());
        assert!(with(|series| series.shorter.clear()).is_err());
    }
}
