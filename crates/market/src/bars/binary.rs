//! Bars as records of fixed size, for clients that read many of them. `docs/api.md` describes the format.

use super::compact::{CompactBar, CompactBars};
use crate::Decimal;

/// The first bytes of every answer.
const MAGIC: [u8; 8] = *b"TWBARS01";
const HEADER_BYTES: usize = 16;
const RECORD_BYTES: usize = 48;

impl CompactBars {
    /// Encodes the bars. `None` if a price has too many digits for 64 bits.
    #[must_use]
    pub fn to_records(&self) -> Option<Vec<u8>> {
        let scale = self.compact().map(CompactBar::scale).max().unwrap_or_default();
        let mut records = Vec::with_capacity(HEADER_BYTES + RECORD_BYTES * self.len());
        records.extend(MAGIC);
        records.extend(u32::from(scale).to_le_bytes());
        records.extend(u32::try_from(RECORD_BYTES).unwrap_or_default().to_le_bytes());
        for bar in self.compact() {
            let prices = bar.prices_at(scale)?;
            let (count, revision, gap) = bar.counts();
            let mut record = [0; RECORD_BYTES];
            record[..8].copy_from_slice(&bar.start().to_le_bytes());
            for (index, price) in prices.into_iter().enumerate() {
                record[8 * index + 8..8 * index + 16].copy_from_slice(&price.to_le_bytes());
            }
            record[40..44].copy_from_slice(&count.to_le_bytes());
            record[44..46].copy_from_slice(&revision.to_le_bytes());
            record[46] = gap.into();
            records.extend(record);
        }
        Some(records)
    }
}

impl CompactBar {
    /// The largest number of digits after the point.
    fn scale(&self) -> u8 {
        match self {
            Self::Short { digits, .. } => digits.iter().copied().max().unwrap_or_default(),
            Self::Long(bar) => {
                [bar.open, bar.high, bar.low, bar.close].map(Decimal::scale).into_iter().max().unwrap_or_default()
            }
        }
    }

    /// The prices as multiples of `10^-scale`.
    fn prices_at(&self, scale: u8) -> Option<[i64; 4]> {
        let mut prices = [0; 4];
        match self {
            Self::Short { prices: mantissas, digits, .. } => {
                for ((price, mantissa), digits) in prices.iter_mut().zip(mantissas).zip(digits) {
                    let unit = 10_u64.checked_pow((scale - digits).into())?;
                    *price = mantissa.checked_mul(unit)?.try_into().ok()?;
                }
            }
            Self::Long(bar) => {
                for (price, decimal) in prices.iter_mut().zip([bar.open, bar.high, bar.low, bar.close]) {
                    let unit = 10_u128.pow((scale - decimal.scale()).into());
                    *price = decimal.mantissa().checked_mul(unit)?.try_into().ok()?;
                }
            }
        }
        Some(prices)
    }

    /// Count, revision and gap. Larger counts are shown as the largest possible one.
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
    use super::super::Bar;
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
    }
}
