//! The complete bars that an owner keeps. [`CompactBars`](super::CompactBars) are quicker to read, and take many times the memory.

use std::{collections::BTreeMap, ops::Range};

use tickwire_quotes::{Decimal, POWERS_OF_TEN};

use super::{AcceptedPeriod, Amount, AnyBar, Bar, Interval, SeriesBar, TradeTotals};
use crate::packed_rows::{PackedRows, join_wide, split_wide};

const COLUMNS: usize = 18;
const GAP_COLUMN: usize = 13;

/// Prices count in units of this many decimal places unless they need more, or are too large. So they do not jump when
/// a mid price has one more digit, and the common factor of a column removes the zeros.
const USUAL_SCALE: u8 = 9;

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
        self.rows.extend(&[row]);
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
        self.bar_of(self.rows.get(position)?)
    }

    fn bar_of(&self, row: [i64; COLUMNS]) -> Option<AnyBar> {
        self.long.get(&row[0]).copied().or_else(|| unpack(row))
    }

    pub(super) fn get<B: SeriesBar>(&self, position: usize) -> Option<B> {
        self.get_any(position).map(typed)
    }

    pub(super) fn range<B: SeriesBar>(&self, positions: Range<usize>) -> impl DoubleEndedIterator<Item = B> {
        self.rows.range(positions).filter_map(|row| self.bar_of(row).map(typed))
    }

    pub(super) fn iter_as<B: SeriesBar>(&self) -> impl DoubleEndedIterator<Item = B> {
        self.range(0..self.len())
    }

    #[cfg(test)]
    fn iter_any(&self) -> impl Iterator<Item = AnyBar> {
        self.rows.range(0..self.len()).filter_map(|row| self.bar_of(row))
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

    /// The start of the newest bar before a time.
    pub(super) fn newest_before(&self, time: i64) -> Option<i64> {
        self.start_at(self.before(time).checked_sub(1)?)
    }

    /// The start of the oldest bar with a gap.
    pub(super) fn first_gap(&self) -> Option<i64> {
        let long = self.long.values().find(|any| any.bar.gap).map(|any| any.bar.start);
        let short = self.rows.first_nonzero(GAP_COLUMN).and_then(|position| self.start_at(position));
        long.into_iter().chain(short).min()
    }

    /// The number of bars that start before this time.
    pub(super) fn before(&self, time: i64) -> usize {
        if self.newest() < Some(time) {
            return self.len();
        }
        // Most questions concern one of the two ends.
        if self.oldest() >= Some(time) {
            return 0;
        }

        let mut unknown = 1..self.len() - 1;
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
        let rows: Vec<_> = bars.into_iter().map(|bar| packed.row_for(bar)).collect();
        packed.rows.extend(&rows);
        packed
    }
}

pub(super) fn typed<B: SeriesBar>(AnyBar { bar, totals }: AnyBar) -> B {
    B::join(bar, B::make_totals(|| totals.unwrap_or(TradeTotals::ZERO)))
}

/// The four prices of a bar as multiples of one unit.
struct Prices {
    /// Open, high, low and close.
    units: [i64; 4],
    /// The decimal places of the unit.
    scale: u8,
    /// The fewest places of any price.
    scale_min: u8,
    /// For each price, five bits with the zeros at its end that it has beyond those places.
    zeros: i64,
}

impl Prices {
    fn of(bar: &Bar) -> Option<Self> {
        let prices = [bar.open, bar.high, bar.low, bar.close];
        let scale_min = prices.iter().map(|price| price.scale()).min()?;
        let scale_max = prices.iter().map(|price| price.scale()).max()?;

        let at = |scale: u8| {
            let units = |it: Decimal| i64::try_from(it.signed_mantissa()).ok()?.checked_mul(ten_to(scale - it.scale()));
            Some(([units(bar.open)?, units(bar.high)?, units(bar.low)?, units(bar.close)?], scale))
        };
        let (units, scale) = at(scale_max.max(USUAL_SCALE)).or_else(|| at(scale_max))?;

        let mut packed = Self { units, scale, scale_min, zeros: 0 };
        if scale_min < scale_max {
            let zeros = (0..4).rev().map(|index| prices[index].scale() - packed.shortest(index).1);
            packed.zeros = zeros.fold(0, |all, zeros| all << 5 | i64::from(zeros));
        }
        Some(packed)
    }

    /// The digits and the places of a price without those zeros.
    fn shortest(&self, index: usize) -> (i64, u8) {
        let mut digits = self.units[index];
        let usual_unit = ten_to(self.scale - self.scale_min);
        if digits % usual_unit == 0 {
            return (digits / usual_unit, self.scale_min);
        }

        let mut scale = self.scale;
        while scale > self.scale_min && digits % 10 == 0 {
            digits /= 10;
            scale -= 1;
        }
        (digits, scale)
    }

    /// Open, high, low and close.
    fn all(&self) -> Option<[Decimal; 4]> {
        let open = self.get(0)?;
        // Most short bars of most symbols have a single price.
        if self.zeros == 0 && self.units == [self.units[0]; 4] {
            return Some([open; 4]);
        }
        Some([open, self.get(1)?, self.get(2)?, self.get(3)?])
    }

    fn get(&self, index: usize) -> Option<Decimal> {
        let (digits, scale) = self.shortest(index);
        let zeros = (self.zeros >> (5 * index)).to_le_bytes()[0] & 31;
        Decimal::from_signed_parts((digits * ten_to(zeros)).into(), scale + zeros)
    }

    /// The digits of the turnover if all of a volume was traded at the open. The real one is usually near it.
    fn turnover_at_open(&self, volume: Amount, turnover_scale: u8) -> Option<u128> {
        let fewer = turnover_scale.checked_sub(volume.scale()).and_then(|scale| self.scale.checked_sub(scale));
        let open = fewer.map_or(0, |fewer| self.units[0] / ten_to(fewer));
        Some(volume.mantissa()?.wrapping_mul(open.unsigned_abs().into()))
    }
}

fn ten_to(power: u8) -> i64 {
    POWERS_OF_TEN[usize::from(power)].cast_signed()
}

/// Like [`split_wide`], but the upper half is also zero for a small negative number.
fn split_signed(number: u128) -> [i64; 2] {
    let [lower, upper] = split_wide(number);
    [lower, upper ^ lower >> 63]
}

fn join_signed(lower: i64, upper: i64) -> u128 {
    join_wide(lower, upper ^ lower >> 63)
}

/// The columns are mostly small, or zero. `None` if a number does not fit.
fn pack(AnyBar { bar, totals }: &AnyBar) -> Option<[i64; COLUMNS]> {
    let prices = Prices::of(bar)?;
    let [open, high, low, close] = prices.units;

    let sums = totals.unwrap_or(TradeTotals::ZERO);
    let [volume, volume_upper] = split_wide(sums.volume.mantissa()?);
    let expected = prices.turnover_at_open(sums.volume, sums.turnover.scale())?;
    let [turnover, turnover_upper] = split_signed(sums.turnover.mantissa()?.wrapping_sub(expected));
    let sum_scales = [sums.volume.scale(), sums.turnover.scale(), totals.is_some().into(), 0];
    let accepted = totals.map_or([0; 2], |sums| [sums.accepted.first, sums.accepted.last]);

    Some([
        bar.start.div_euclid(SECOND_US),
        open,
        close.checked_sub(open)?,
        high.checked_sub(open.max(close))?,
        open.min(close).checked_sub(low)?,
        bar.count.cast_signed(),
        u16::from_le_bytes([prices.scale_min, prices.scale ^ USUAL_SCALE]).into(),
        volume,
        turnover,
        accepted[0],
        accepted[1].wrapping_sub(accepted[0]),
        u32::from_le_bytes(sum_scales).into(),
        totals.map_or(0, |sums| sums.trades.wrapping_sub(bar.count).cast_signed()),
        bar.gap.into(),
        bar.revision.into(),
        prices.zeros,
        turnover_upper,
        volume_upper,
    ])
}

fn unpack(row: [i64; COLUMNS]) -> Option<AnyBar> {
    let [second, open, body, above, below, count, scales, volume, turnover, rest @ ..] = row;
    let [accepted, period, sum_scales, unpriced, gap, revision, zeros, turnover_upper, volume_upper] = rest;

    let [scale_min, scale, ..] = scales.to_le_bytes();
    let close = open + body;
    let units = [open, open.max(close) + above, open.min(close) - below, close];
    let prices = Prices { units, scale: scale ^ USUAL_SCALE, scale_min, zeros };
    let [open, high, low, close] = prices.all()?;
    let bar = Bar {
        start: second.saturating_mul(SECOND_US),
        open,
        high,
        low,
        close,
        count: count.cast_unsigned(),
        revision: revision.try_into().ok()?,
        gap: gap > 0,
    };

    let [volume_scale, turnover_scale, has_totals, ..] = sum_scales.to_le_bytes();
    if has_totals == 0 {
        return Some(bar.into());
    }

    let mut totals = TradeTotals::ZERO;
    totals.volume = Amount::from_parts(join_wide(volume, volume_upper), volume_scale)?;
    let expected = prices.turnover_at_open(totals.volume, turnover_scale)?;
    totals.turnover = Amount::from_parts(join_signed(turnover, turnover_upper).wrapping_add(expected), turnover_scale)?;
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
        assert_eq!(packed.first_gap(), Some(bars[0].bar.start));
        packed.remove_oldest(2);
        assert!(packed.long.is_empty() && packed.first_gap().is_none());
    }

    #[test]
    fn random_bars_keep_every_digit() {
        let mut random = fastrand::Rng::with_seed(3);
        let mut number = || {
            let digits = random.u128(..1_000) * 10_u128.pow(random.u32(..12));
            Decimal::from_parts(digits, random.u8(..=12)).unwrap().to_string()
        };
        let mut next =
            |minute| bar(minute, [number(), number(), number(), number()].each_ref().map(|it| &**it), &number());
        let bars: Vec<_> = (0..2_000).map(&mut next).collect();

        let packed: PackedBars = bars.iter().copied().collect();
        assert!(packed.long.len() < bars.len() / 2);
        assert_eq!(format!("{:?}", packed.iter_any().collect::<Vec<_>>()), format!("{bars:?}"));
    }

    #[test]
    fn minute_of_a_share_takes_6_bytes_and_14_with_its_sums() {
        let bars = (29_000_000..29_001_000).map(|minute| {
            let prices = [7, 11, 13, 17].map(|step| format!("182.{:02}", minute * step % 40));
            bar(minute, prices.each_ref().map(String::as_str), &(minute * 37 % 9_000).to_string())
        });
        let with_sums = bars.clone().collect::<PackedBars>().capacity_bytes();
        let prices = bars.map(|any| AnyBar::from(any.bar)).collect::<PackedBars>().capacity_bytes();
        assert!(prices <= 6_000 && with_sums <= 14_000, "{prices} and {with_sums} bytes");
    }
}
