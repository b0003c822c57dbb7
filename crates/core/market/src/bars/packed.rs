//! The complete bars that an owner keeps. [`CompactBars`](super::CompactBars) are quicker to read, and take four times the memory.

use std::{collections::BTreeMap, ops::Range};

use super::{AcceptedPeriod, Amount, AnyBar, Bar, Interval, SeriesBar, TradeTotals};
use crate::{
    Decimal,
    packed_rows::{PackedRows, join_wide, split_wide},
};

const COLUMNS: usize = 16;

const SECOND_US: i64 = Interval::Second.micros();

/// Bars of one series, oldest first. They begin at whole seconds.
#[derive(Debug, Default)]
pub(super) struct PackedBars {
    rows: PackedRows<COLUMNS>,
    /// The bars with a number that does not fit, by their second. Their rows have only this second.
    long: BTreeMap<i64, AnyBar>,
}

impl PackedBars {
    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(super) fn push(&mut self, bar: AnyBar) {
        let row = self.row_for(bar);
        self.rows.push(&row);
    }

    /// Replaces the bar with the same start, or inserts it.
    pub(super) fn put(&mut self, any: AnyBar) {
        let position = self.before(any.bar.start);
        let row = self.row_for(any);
        self.rows.put(position, &row, self.start_at(position) == Some(any.bar.start));
    }

    fn row_for(&mut self, any: AnyBar) -> [i64; COLUMNS] {
        let second = any.bar.start.div_euclid(SECOND_US);
        self.long.remove(&second);
        pack(&any).unwrap_or_else(|| {
            self.long.insert(second, any);
            std::array::from_fn(|column| if column == 0 { second } else { 0 })
        })
    }

    pub(super) fn get_any(&self, position: usize) -> Option<AnyBar> {
        let row = self.rows.get(position)?;
        self.long.get(&row[0]).copied().or_else(|| unpack(row))
    }

    pub(super) fn get<B: SeriesBar>(&self, position: usize) -> Option<B> {
        let AnyBar { bar, totals } = self.get_any(position)?;
        Some(B::join(bar, B::make_totals(|| totals.unwrap_or(TradeTotals::ZERO))))
    }

    pub(super) fn range<B: SeriesBar>(&self, positions: Range<usize>) -> impl DoubleEndedIterator<Item = B> {
        positions.filter_map(|position| self.get(position))
    }

    pub(super) fn iter_as<B: SeriesBar>(&self) -> impl DoubleEndedIterator<Item = B> {
        self.range(0..self.len())
    }

    pub(super) fn iter_any(&self) -> impl Iterator<Item = AnyBar> {
        (0..).map_while(|position| self.get_any(position))
    }

    fn start_at(&self, position: usize) -> Option<i64> {
        self.rows.get(position).map(|[second]| second.saturating_mul(SECOND_US))
    }

    /// The start of the oldest bar.
    pub(super) fn oldest(&self) -> Option<i64> {
        self.start_at(0)
    }

    /// The start of the newest bar.
    pub(super) fn newest(&self) -> Option<i64> {
        self.start_at(self.len().checked_sub(1)?)
    }

    /// The number of bars that start before this time.
    pub(super) fn before(&self, time: i64) -> usize {
        if self.newest() < Some(time) {
            return self.len();
        }
        let mut unknown = 0..self.len() - 1;
        while !unknown.is_empty() {
            let middle = unknown.start.midpoint(unknown.end);
            unknown = if self.start_at(middle) < Some(time) { middle + 1..unknown.end } else { unknown.start..middle };
        }
        unknown.start
    }

    pub(super) fn remove_oldest(&mut self, count: usize) {
        self.rows.remove_oldest(count);
        if !self.long.is_empty() {
            let [first] = self.rows.get(0).unwrap_or([i64::MAX]);
            self.long = self.long.split_off(&first);
        }
    }

    pub(super) fn truncate(&mut self, len: usize) {
        if let Some([first_removed]) = self.rows.get(len) {
            self.long.split_off(&first_removed);
            self.rows.truncate(len);
        }
    }

    /// The allocated memory in bytes.
    pub(super) fn capacity_bytes(&self) -> usize {
        // The nodes of a tree that grows at its end are half full.
        self.rows.capacity_bytes() + 2 * self.long.len() * size_of::<AnyBar>()
    }
}

impl FromIterator<AnyBar> for PackedBars {
    fn from_iter<I: IntoIterator<Item = AnyBar>>(bars: I) -> Self {
        let mut packed = Self::default();
        bars.into_iter().for_each(|bar| packed.push(bar));
        packed
    }
}

/// `None` if a number does not fit.
fn pack(AnyBar { bar, totals }: &AnyBar) -> Option<[i64; COLUMNS]> {
    let prices = [bar.open, bar.high, bar.low, bar.close];
    let scale = prices.iter().map(|price| price.scale()).max()?;
    let scaled =
        |price: Decimal| i64::try_from(price.mantissa()).ok()?.checked_mul(10_i64.pow((scale - price.scale()).into()));
    let open = scaled(bar.open)?;
    let sums = totals.unwrap_or(TradeTotals::ZERO);
    let [volume, volume_upper] = split_wide(sums.volume.mantissa()?);
    let [turnover, turnover_upper] = split_wide(sums.turnover.mantissa()?);
    let flags = [bar.gap.into(), sums.volume.scale(), sums.turnover.scale(), totals.is_some().into()];
    Some([
        bar.start.div_euclid(SECOND_US),
        open,
        scaled(bar.high)? - open,
        scaled(bar.low)? - open,
        scaled(bar.close)? - open,
        bar.count.cast_signed(),
        prices.iter().fold(0, |scales, price| scales << 5 | i64::from(price.scale())),
        volume,
        turnover,
        sums.accepted.first,
        sums.accepted.last.wrapping_sub(sums.accepted.first),
        turnover_upper,
        totals.map_or(0, |sums| sums.trades.wrapping_sub(bar.count).cast_signed()),
        u32::from_le_bytes(flags).into(),
        bar.revision.into(),
        volume_upper,
    ])
}

fn unpack(row: [i64; COLUMNS]) -> Option<AnyBar> {
    let [second, open, high, low, close, count, scales, rest @ ..] = row;
    let [volume, turnover, accepted, period, turnover_upper, unpriced, flags, revision, volume_upper] = rest;
    let [gap, volume_scale, turnover_scale, has_totals, ..] = flags.to_le_bytes();
    let scales = [15, 10, 5, 0].map(|shift: u8| (scales >> shift).to_le_bytes()[0] & 31);
    let longest = scales.into_iter().max()?;
    let price = |above_open: i64, scale: u8| {
        let mantissa = (open + above_open).cast_unsigned() / 10_u64.pow((longest - scale).into());
        Decimal::from_parts(mantissa.into(), scale)
    };
    let bar = Bar {
        start: second.saturating_mul(SECOND_US),
        open: price(0, scales[0])?,
        high: price(high, scales[1])?,
        low: price(low, scales[2])?,
        close: price(close, scales[3])?,
        count: count.cast_unsigned(),
        revision: revision.try_into().ok()?,
        gap: gap > 0,
    };
    if has_totals == 0 {
        return Some(bar.into());
    }
    let mut totals = TradeTotals::ZERO;
    totals.volume = Amount::from_parts(join_wide(volume, volume_upper), volume_scale)?;
    totals.turnover = Amount::from_parts(join_wide(turnover, turnover_upper), turnover_scale)?;
    totals.trades = count.wrapping_add(unpriced).cast_unsigned();
    totals.accepted = AcceptedPeriod { first: accepted, last: accepted.wrapping_add(period) };
    Some(AnyBar { bar, totals: Some(totals) })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bar(minute: i64, prices: [&str; 4], size: &str) -> AnyBar {
        let [open, high, low, close] = prices.map(|price| price.parse().unwrap());
        let size: Decimal = size.parse().unwrap();
        let start = minute * 60 * SECOND_US;
        let count = minute.unsigned_abs() % 50;
        let mut totals = TradeTotals::ZERO;
        totals.volume = size.into();
        totals.turnover = Amount::product(high, size);
        totals.trades = count + 1;
        totals.accepted = AcceptedPeriod { first: start, last: start + minute % 59 * SECOND_US };
        AnyBar { bar: Bar { start, open, high, low, close, count, revision: 2, gap: minute < 0 }, totals: Some(totals) }
    }

    #[test]
    fn packed_bars_keep_every_digit() {
        let long = "999999999999999999.999999999999999999";
        let bars = [
            bar(-1, ["1.10", "7.5", "0", "1.08255"], "0.010"),
            bar(0, ["1", long, "1", "1"], long),
            bar(1, ["1", "64000.12000000", "1", "1"], "900000000000.00000000"),
        ];
        let mut packed: PackedBars = bars.into_iter().collect();
        assert_eq!(format!("{:?}", packed.iter_any().collect::<Vec<_>>()), format!("{bars:?}"));
        assert_eq!([i64::MIN, 0, 1, i64::MAX].map(|time| packed.before(time)), [0, 1, 2, 3]);
        packed.remove_oldest(2);
        assert!(packed.long.is_empty());
    }

    #[test]
    fn minute_of_a_share_takes_14_bytes_and_32_with_its_sums() {
        let bars = (29_000_000..29_001_000).map(|minute| {
            let prices = [7, 11, 13, 17].map(|step| format!("182.{:02}", minute * step % 40));
            bar(minute, prices.each_ref().map(String::as_str), &(minute * 37 % 9_000).to_string())
        });
        let with_sums = bars.clone().collect::<PackedBars>().capacity_bytes();
        let prices = bars.map(|any| AnyBar::from(any.bar)).collect::<PackedBars>().capacity_bytes();
        assert!(prices <= 14_000 && with_sums <= 32_000, "{prices} and {with_sums} bytes");
    }
}
