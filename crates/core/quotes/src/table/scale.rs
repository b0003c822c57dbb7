//! Prices that a layout writes as multiples of a small unit. Their values show this, never their spelling: pandas writes 137450 as `137450.0`.

use super::TableError;
use crate::Decimal;

/// A layout whose prices can be whole multiples of a unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FixedPoint {
    /// The number of decimal places by which such prices are too large.
    shift: u8,
    /// If one price is below this number, all are plain.
    lowest_min: u64,
}

impl FixedPoint {
    /// Stocks and options of QuantConnect Lean.
    pub(super) const LEAN: Self = Self { shift: 4, lowest_min: 0 };
    /// Databento has the same columns for plain prices and for units of 1e-9.
    pub(super) const DATABENTO: Self = Self { shift: 9, lowest_min: 1_000_000 };

    /// The number of decimal places by which these prices are too large. Prices with fractions have been converted already.
    ///
    /// # Errors
    /// If the prices are large, and only a few of them have a fraction.
    pub(super) fn shift_of(self, prices: &[Decimal]) -> Result<u8, TableError> {
        // Zero fits any unit, and so does the -1 of a missing price.
        let minus_one = Decimal::from_signed_parts(-1, 0);
        let prices: Vec<_> = prices.iter().filter(|price| !price.is_zero() && Some(**price) != minus_one).collect();

        let scale = 10_u128.pow(self.shift.into());
        let lowest = prices.iter().map(|price| price.times(1)).min().unwrap_or_default();
        let highest = prices.iter().map(|price| price.times(1)).max().unwrap_or_default();
        let fractions = prices.iter().filter(|price| !price.is_whole()).count();
        match prices.iter().find(|price| !price.is_whole()) {
            None if lowest >= self.lowest_min.into() => Ok(self.shift),
            Some(price) if highest >= scale && 4 * fractions < prices.len() => Err(TableError::new(format!(
                "most prices are whole numbers, which this layout counts in 1/{scale}, but {price} is not; add scale={scale} to \
                 --columns, or scale=1 if the prices are plain"
            ))),
            _ => Ok(0),
        }
    }
}
