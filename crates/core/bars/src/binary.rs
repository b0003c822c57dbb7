//! Bars as records of fixed size, for clients that read many of them. `docs/api.md` describes the format.

use std::ops::Range;

use tickwire_quotes::Decimal;

use super::{
    Amount, TradeBar,
    compact::{CompactBar, CompactBars},
};

/// The first bytes of every answer.
const MAGIC: [u8; 8] = *b"TWBARS01";
const HEADER_BYTES: usize = 16;
const RECORD_BYTES: usize = 48;

/// A record of trades also has volume, turnover and the number of trades.
const TRADE_RECORD_BYTES: usize = RECORD_BYTES + 24;

/// The most records in one part of [`BarRecords`]. A part stays in the cache of the processor until it is sent.
const PART_RECORDS: usize = (64 << 10) / RECORD_BYTES;

/// The powers of ten up to the most digits after the point.
const UNITS: [u64; Decimal::DIGITS_MAX as usize + 1] = {
    let mut units = [1; Decimal::DIGITS_MAX as usize + 1];
    let mut digits = 1;
    while digits < units.len() {
        units[digits] = 10 * units[digits - 1];
        digits += 1;
    }
    units
};

/// The bytes of [`CompactBars::to_records`] in parts. Each part is encoded when it is needed.
#[derive(Debug)]
pub struct BarRecords {
    bars: CompactBars,
    /// All prices fit into a record at this scale.
    scale: u8,
    /// The position of the next bar. `None`: the header comes next.
    next: Option<usize>,
}

impl BarRecords {
    /// `None` if a price has too many digits for 64 bits.
    #[must_use]
    pub fn new(bars: CompactBars) -> Option<Self> {
        let scale = bars.record_scale()?;
        Some(Self { bars, scale, next: None })
    }

    /// The size of all further parts.
    #[must_use]
    pub fn bytes_left(&self) -> usize {
        match self.next {
            None => HEADER_BYTES + self.bars.record_bytes() * self.bars.len(),
            Some(next) => self.bars.record_bytes() * (self.bars.len() - next),
        }
    }
}

impl Iterator for BarRecords {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        let Some(first) = self.next else {
            self.next = Some(0);
            return Some(self.bars.header(self.scale));
        };
        let end = self.bars.len().min(first + PART_RECORDS);
        self.next = Some(end);
        if first < end { self.bars.records(first..end, self.scale) } else { None }
    }
}

impl CompactBars {
    fn record_bytes(&self) -> usize {
        if self.iter_any().next().is_some_and(|any| any.totals.is_some()) { TRADE_RECORD_BYTES } else { RECORD_BYTES }
    }

    fn header(&self, scale: u8) -> Vec<u8> {
        let record_bytes = u32::try_from(self.record_bytes()).unwrap_or_default();
        [&MAGIC[..], &u32::from(scale).to_le_bytes()[..], &record_bytes.to_le_bytes()[..]].concat()
    }

    /// Encodes the bars. `None` if a price has too many digits for 64 bits.
    #[must_use]
    pub fn to_records(&self) -> Option<Vec<u8>> {
        let scale = self.record_scale()?;
        Some([self.header(scale), self.records(0..self.len(), scale)?].concat())
    }

    /// The largest number of digits after the point. `None` if a price with so many digits does not fit into 64 bits.
    fn record_scale(&self) -> Option<u8> {
        let mut scale = 0_u8;
        let mut largest = 0_u64;
        for bar in self.compact(0..self.len()) {
            scale = scale.max(bar.scale());
            largest = largest.max(bar.mantissa_bound());
        }
        // Usual prices are so small that they need no second look.
        let are_small = scaled(largest, scale).is_some();
        (are_small || self.compact(0..self.len()).all(|bar| bar.prices_at(scale).is_some())).then_some(scale)
    }

    fn records(&self, positions: Range<usize>, scale: u8) -> Option<Vec<u8>> {
        let prices = self.price_records(positions.clone(), scale)?;
        if self.record_bytes() == RECORD_BYTES {
            return Some(prices);
        }
        let mut records = Vec::with_capacity(positions.len() * TRADE_RECORD_BYTES);
        for (position, prices) in positions.zip(prices.chunks(RECORD_BYTES)) {
            let TradeBar { bar, totals } = self.get(position)?;
            let has_turnover = bar.low.is_positive() || totals.known_turnover().is_some();
            let turnover = if has_turnover { nearest_float(totals.turnover)? } else { f64::NAN };
            records.extend_from_slice(prices);
            records.extend_from_slice(&nearest_float(totals.volume)?.to_le_bytes());
            records.extend_from_slice(&turnover.to_le_bytes());
            records.extend_from_slice(&totals.trades.to_le_bytes());
        }
        Some(records)
    }

    fn price_records(&self, positions: Range<usize>, scale: u8) -> Option<Vec<u8>> {
        let mut records = Vec::<[[u8; 8]; RECORD_BYTES / 8]>::with_capacity(positions.len());
        for bar in self.compact(positions) {
            let [open, high, low, close] = bar.prices_at(scale)?;
            let (count, revision, gap) = bar.counts();
            let counts = u64::from(count) | (u64::from(revision) << 32) | (u64::from(gap) << 48);
            records.push([
                bar.start().to_le_bytes(),
                open.to_le_bytes(),
                high.to_le_bytes(),
                low.to_le_bytes(),
                close.to_le_bytes(),
                counts.to_le_bytes(),
            ]);
        }
        Some(records.into_flattened().into_flattened())
    }
}

/// Sums have up to 96 digits, which no integer of a record could keep.
fn nearest_float(amount: Amount) -> Option<f64> {
    amount.to_string().parse().ok()
}

/// A mantissa with more zeros at its end. `None` if that is too large for a record.
#[inline]
fn scaled(mantissa: u64, zeros: u8) -> Option<i64> {
    i64::try_from(mantissa.checked_mul(UNITS[usize::from(zeros)])?).ok()
}

impl CompactBar {
    /// The largest number of digits after the point.
    #[inline]
    fn scale(&self) -> u8 {
        match self {
            Self::Short { digits, .. } => digits[0].max(digits[1]).max(digits[2]).max(digits[3]),
            Self::Long(bar) => bar.open.scale().max(bar.high.scale()).max(bar.low.scale()).max(bar.close.scale()),
        }
    }

    /// No mantissa of a short bar is larger. A long bar has the largest possible number.
    #[inline]
    fn mantissa_bound(&self) -> u64 {
        match self {
            Self::Short { prices, .. } => prices[0] | prices[1] | prices[2] | prices[3],
            Self::Long(_) => u64::MAX,
        }
    }

    /// The prices as multiples of `10^-scale`.
    #[inline]
    fn prices_at(&self, scale: u8) -> Option<[i64; 4]> {
        match self {
            Self::Short { prices, digits, .. } => Some([
                scaled(prices[0], scale - digits[0])?,
                scaled(prices[1], scale - digits[1])?,
                scaled(prices[2], scale - digits[2])?,
                scaled(prices[3], scale - digits[3])?,
            ]),
            Self::Long(bar) => {
                let price = |price: Decimal| i64::try_from(price.mantissa_at(scale)).ok();
                Some([price(bar.open)?, price(bar.high)?, price(bar.low)?, price(bar.close)?])
            }
        }
    }

    /// Count, revision and gap. Larger counts are shown as the largest possible one.
    #[inline]
    fn counts(&self) -> (u32, u16, bool) {
        match self {
            Self::Short { count, revision, gap, .. } => (*count, *revision, *gap),
            Self::Long(bar) => {
                (bar.count.try_into().unwrap_or(u32::MAX), bar.revision.try_into().unwrap_or(u16::MAX), bar.gap)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Bar, SeriesBar as _};
    use super::*;

    #[test]
    fn records_have_exact_prices_at_one_scale() {
        let price = |text: &str| text.parse().unwrap();
        let bar = |start, open, count| Bar {
            start,
            open: price(open),
            high: price("2.5"),
            low: price("1"),
            close: price("1.25"),
            count,
            revision: 2,
            gap: true,
        };
        let bars: CompactBars = [bar(-60_000_000, "1.082", 7), bar(0, "1", u64::MAX)].into_iter().collect();
        let bytes = bars.to_records().unwrap();
        assert_eq!(bytes.len(), HEADER_BYTES + 2 * RECORD_BYTES);
        assert_eq!((&bytes[..8], &bytes[8..16]), (&MAGIC[..], &[3, 0, 0, 0, 48, 0, 0, 0][..]));
        let numbers: Vec<_> = bytes[16..56].chunks(8).map(|it| i64::from_le_bytes(it.try_into().unwrap())).collect();
        assert_eq!(numbers, [-60_000_000, 1_082, 2_500, 1_000, 1_250]);
        assert_eq!(bytes[56..64], [7, 0, 0, 0, 2, 0, 1, 0]);
        assert_eq!(bytes[104..108], [0xff; 4]);
        let long: CompactBars = [bar(0, "999999999999999999.5", 1)].into_iter().collect();
        assert_eq!(long.to_records(), None);
        assert!(BarRecords::new(long).is_none());
    }

    #[test]
    fn records_of_trades_have_their_sums() {
        let [price, size] = ["2.5", "0.1"].map(|text| text.parse().unwrap());
        let bar =
            Bar { start: 0, open: price, high: price, low: price, close: price, count: 3, revision: 0, gap: false };
        let traded = TradeBar::new(bar, Amount::from(size), Amount::product(price, size));
        let bars: CompactBars = [traded.any()].into_iter().collect();
        let bytes = bars.to_records().unwrap();
        assert_eq!((bytes[12], bytes[24], bytes.len()), (72, 25, HEADER_BYTES + 72));
        assert_eq!(bytes[64..], [0.1_f64.to_le_bytes(), 0.25_f64.to_le_bytes(), 3_u64.to_le_bytes()].concat());
        let parts = BarRecords::new(bars).unwrap();
        assert_eq!((parts.bytes_left(), parts.flatten().collect()), (bytes.len(), bytes));
    }

    #[test]
    fn parts_have_the_bytes_of_all_records() {
        let bar = |index: usize| {
            // Prices with many digits need the second look.
            let price = Decimal::from_parts(1_000_000_000_000 + index as u128, 10).unwrap();
            let start = i64::try_from(index).unwrap();
            Bar { start, open: price, high: price, low: price, close: price, count: 1, revision: 0, gap: false }
        };
        for number in [0, 1, PART_RECORDS, 2 * PART_RECORDS + 1] {
            let bars: CompactBars = (0..number).map(bar).collect();
            let whole = bars.to_records().unwrap();
            let mut parts = BarRecords::new(bars).unwrap();
            let mut bytes = Vec::<u8>::new();
            while parts.bytes_left() > 0 {
                assert_eq!(bytes.len() + parts.bytes_left(), whole.len());
                bytes.extend(parts.next().unwrap());
            }
            assert!(bytes == whole && parts.next().is_none(), "{number} bars");
        }
    }
}
