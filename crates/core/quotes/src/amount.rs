//! Exact sums of sizes and of prices times sizes.

mod wide;

use std::{fmt, ops::Add};

use self::wide::Wide;
use crate::Decimal;

/// A non-negative sum that keeps every digit.
///
/// A [`Decimal`] is too small for this. The daily volume of a cheap coin can have more than 18 digits, and a product has the decimal places of both
/// factors. An amount has room for more than 10^24 products of the largest decimals. It has as many places as its longest term.
#[derive(Clone, Copy)]
pub struct Amount {
    mantissa: Wide,
    scale: u8,
}

impl Amount {
    /// The most digits after the point.
    pub const SCALE_MAX: u8 = 2 * Decimal::DIGITS_MAX;
    /// Zero, without a point.
    pub const ZERO: Self = Self { mantissa: Wide::ZERO, scale: 0 };

    /// The exact product of two decimals, without a sign.
    #[inline]
    #[must_use]
    pub fn product(one: Decimal, other: Decimal) -> Self {
        Self { mantissa: Wide::product(one.mantissa(), other.mantissa()), scale: one.scale() + other.scale() }
    }

    /// The number `mantissa / 10^scale`. `None` if the scale is above [`SCALE_MAX`](Self::SCALE_MAX).
    #[inline]
    #[must_use]
    pub fn from_parts(mantissa: u128, scale: u8) -> Option<Self> {
        (scale <= Self::SCALE_MAX).then(|| Self { mantissa: mantissa.into(), scale })
    }

    /// All digits as one integer. `None` if they need more than 128 bits.
    #[inline]
    #[must_use]
    pub fn mantissa(self) -> Option<u128> {
        self.mantissa.narrow()
    }

    /// The number of digits after the point.
    #[inline]
    #[must_use]
    pub fn scale(self) -> u8 {
        self.scale
    }

    /// Whether the value is zero.
    #[must_use]
    pub fn is_zero(self) -> bool {
        self.mantissa == Wide::ZERO
    }

    /// The difference. `None` if it is below zero.
    #[must_use]
    pub fn checked_sub(self, other: Self) -> Option<Self> {
        let scale = self.scale.max(other.scale);
        Some(Self { mantissa: self.at(scale).checked_sub(other.at(scale))?, scale })
    }

    /// The quotient with this many digits after the point, rounded half up. `None` if the divisor is zero, or if the result is not a [`Decimal`].
    #[must_use]
    pub fn divide(self, divisor: Self, places: u8) -> Option<Decimal> {
        let scale = self.scale.max(divisor.scale.checked_add(places)?);
        let (dividend, divisor) = (self.at(scale), divisor.at(scale - places));
        let (half, _) = divisor.divide_by(2);
        Decimal::from_parts(dividend.saturating_add(half).checked_div(divisor)?.narrow()?, places)
    }

    /// The number of zeros at the end of the mantissa. `None` for zero.
    #[must_use]
    #[inline]
    pub fn trailing_zeros(self) -> Option<u8> {
        if self.is_zero() {
            return None;
        }
        let mut rest = self.mantissa;
        let mut zeros = 0;
        while let (shorter, 0) = rest.divide_by(10) {
            rest = shorter;
            zeros += 1;
        }
        Some(zeros)
    }

    /// Appends the mantissa without its last `zeros` digits as a varint: seven bits in each byte, the lowest first.
    #[inline]
    pub fn write_varint(self, zeros: u8, out: &mut Vec<u8>) {
        let mut rest = (0..zeros).fold(self.mantissa, |rest, _| rest.divide_by(10).0);
        loop {
            let (higher, bits) = rest.divide_by(128);
            let [bits, ..] = bits.to_le_bytes();
            if higher == Wide::ZERO {
                return out.push(bits);
            }
            out.push(bits | 128);
            rest = higher;
        }
    }

    /// Reads the output of [`write_varint`](Self::write_varint), and removes it from `bytes`. `None` if it is not an amount.
    #[inline]
    pub fn read_varint(bytes: &mut &[u8], zeros: u8, scale: u8) -> Option<Self> {
        let (varint, rest) = bytes.split_at(bytes.iter().position(|byte| *byte < 128)? + 1);
        *bytes = rest;
        if varint.len() <= 9 && zeros == 0 {
            let mantissa = varint.iter().rfold(0, |sum, byte| sum << 7 | u64::from(byte & 127));
            return Self::from_parts(mantissa.into(), scale);
        }

        let add = |sum: Wide, byte: &u8| Some(sum.checked_mul(128)?.saturating_add(u128::from(byte & 127).into()));
        let mantissa = varint.iter().rev().try_fold(Wide::ZERO, add)?.with_zeros(zeros)?;
        (scale <= Self::SCALE_MAX).then_some(Self { mantissa, scale })
    }

    /// Adds `mantissa / 10^scale`. This is quick for the usual term, which has the same scale and changes only the lower bits.
    #[inline]
    pub(crate) fn add_parts(&mut self, mantissa: u128, scale: u8) {
        if scale != self.scale || !self.mantissa.add_to_lower(mantissa) {
            *self = *self + Self { mantissa: mantissa.into(), scale };
        }
    }

    /// The mantissa at a scale that is not smaller than its own.
    #[inline]
    fn at(self, scale: u8) -> Wide {
        if scale == self.scale {
            return self.mantissa;
        }
        self.mantissa.with_zeros(scale - self.scale).unwrap_or(Wide::MAX)
    }
}

impl From<Decimal> for Amount {
    #[inline]
    fn from(decimal: Decimal) -> Self {
        Self { mantissa: decimal.mantissa().into(), scale: decimal.scale() }
    }
}

impl Add for Amount {
    type Output = Self;

    #[inline]
    fn add(self, other: Self) -> Self {
        let scale = self.scale.max(other.scale);
        Self { mantissa: self.at(scale).saturating_add(other.at(scale)), scale }
    }
}

impl PartialEq for Amount {
    fn eq(&self, other: &Self) -> bool {
        let scale = self.scale.max(other.scale);
        self.at(scale) == other.at(scale)
    }
}

impl Eq for Amount {}

impl fmt::Display for Amount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let places = usize::from(self.scale);
        let digits = format!("{:0>width$}", self.mantissa.digits(), width = places + 1);
        match digits.split_at(digits.len() - places) {
            (whole, "") => f.write_str(whole),
            (whole, fraction) => write!(f, "{whole}.{fraction}"),
        }
    }
}

impl fmt::Debug for Amount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const LARGEST: &str = "999999999999999999.999999999999999999";

    fn decimal(text: &str) -> Decimal {
        text.parse().unwrap()
    }

    fn product(one: &str, other: &str) -> Amount {
        Amount::product(decimal(one), decimal(other))
    }

    #[test]
    fn products_keep_every_digit() {
        for (price, size, expected) in [
            ("61000.01000000", "0.00100000", "61.0000100000000000"),
            ("0.000000000000000001", "0.000000000000000003", "0.000000000000000000000000000000000003"),
            ("0.00000000123", "900000000000000000", "1107000000.00000000000"),
            ("7", "0", "0"),
            (LARGEST, LARGEST, "999999999999999999999999999999999998.000000000000000000000000000000000001"),
        ] {
            assert_eq!(product(price, size).to_string(), expected);
        }
    }

    #[test]
    fn sum_of_the_largest_products_does_not_overflow() {
        let sum = (0..64).fold(product(LARGEST, LARGEST), |sum, _| sum + sum);
        let expected = "18446744073709551615999999999999999963106511852580896768.000000000000000018446744073709551616";
        assert_eq!(sum.to_string(), expected);
        assert_eq!(sum.divide(sum, 2), Some(decimal("1.00")));
    }

    #[test]
    fn quotient_is_rounded_half_up() {
        let amount = |text| Amount::from(decimal(text));
        let quotient = |one, other, places| amount(one).divide(amount(other), places).map(|it| it.to_string());
        assert_eq!(quotient("2", "3", 4).as_deref(), Some("0.6667"));
        assert_eq!(quotient("0.125", "1", 2).as_deref(), Some("0.13"));
        assert_eq!(quotient("1", "0.0", 2), None);
        assert_eq!(product(LARGEST, LARGEST).divide(amount(LARGEST), 18), Some(decimal(LARGEST)));
    }

    #[test]
    fn malformed_varints_are_refused() {
        let read = |mut bytes: &[u8], zeros, scale| Amount::read_varint(&mut bytes, zeros, scale);
        assert_eq!(read(&[129, 1], 1, 2), Amount::from_parts(1_290, 2));
        assert_eq!([read(&[], 0, 0), read(&[129], 0, 0), read(&[1], 200, 0), read(&[1], 0, 37)], [None; 4]);
        assert_eq!(read(&[[255; 50], [1; 50]].concat(), 0, 0), None);
    }

    fn decimals() -> impl Strategy<Value = Decimal> {
        "(0|[1-9][0-9]{0,17})(\\.[0-9]{1,18})?".prop_map(|text| decimal(&text))
    }

    proptest! {
        #[test]
        fn subtraction_undoes_addition(price in decimals(), size in decimals(), other in decimals()) {
            let (one, other) = (Amount::product(price, size), Amount::from(other));
            prop_assert_eq!((one + other).checked_sub(other), Some(one));
            prop_assert_eq!(one.checked_sub(one + other).is_some(), other.is_zero());
        }

        #[test]
        fn division_undoes_multiplication(price in decimals(), size in decimals()) {
            let quotient = Amount::product(price, size).divide(size.into(), price.scale());
            prop_assert_eq!(quotient, (!size.is_zero()).then_some(price));
        }

        #[test]
        fn varint_round_trips(price in decimals(), size in decimals()) {
            let amount = Amount::product(price, size);
            let zeros = amount.trailing_zeros().unwrap_or(3);
            let mut bytes = Vec::new();
            amount.write_varint(zeros, &mut bytes);
            let read = Amount::read_varint(&mut &bytes[..], zeros, amount.scale());
            prop_assert_eq!(read.map(|it| it.to_string()), Some(amount.to_string()));
        }
    }
}
