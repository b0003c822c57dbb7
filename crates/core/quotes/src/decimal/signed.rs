//! Decimals with a sign.
//!
//! In the fields of a quote, a plain zero says that there is no price. So a price of zero has the sign too. It equals
//! any other zero, and is written like one.

use super::{Decimal, DecimalError, POWERS_OF_TEN, UNIT};

/// The bit of [`Decimal::high`].
pub(super) const SIGN: u64 = 1 << 63;

/// The bit of [`Decimal::scale_with_sign`].
const SIGN_IN_SCALE: u8 = 1 << 6;

impl Decimal {
    /// Parses any spelling of a number, with or without a minus sign.
    ///
    /// # Errors
    /// If the text is not a number, or the number is too large or too small.
    pub fn parse_signed(text: &[u8]) -> Result<Self, DecimalError> {
        match Self::parse(text) {
            Err(DecimalError::Negative) => Self::parse(&text.trim_ascii()[1..]).map(Self::negated),
            parsed => parsed,
        }
    }

    /// Whether it is below zero.
    #[inline]
    #[must_use]
    pub fn is_negative(self) -> bool {
        if !self.has_sign() {
            return false;
        }
        std::hint::cold_path();
        !self.is_zero()
    }

    /// Whether it is above zero.
    #[inline]
    #[must_use]
    pub fn is_positive(self) -> bool {
        !self.has_sign() && !self.is_zero()
    }

    /// Whether it is below zero, or a [price](Self::as_price) of zero.
    #[inline]
    #[must_use]
    pub const fn has_sign(self) -> bool {
        self.high & SIGN != 0
    }

    /// Whether a quote takes it for a price.
    #[inline]
    #[must_use]
    pub fn is_price(self) -> bool {
        self.split() != [0, 0]
    }

    /// The same number, which a quote takes for a price even if it is zero.
    #[inline]
    #[must_use]
    pub fn as_price(self) -> Self {
        self.with_sign(!self.is_positive())
    }

    /// The number without its sign.
    #[inline]
    #[must_use]
    pub fn magnitude(self) -> Self {
        self.with_sign(false)
    }

    /// The number on the other side of zero.
    #[must_use]
    pub fn negated(self) -> Self {
        self.with_sign(self.is_positive())
    }

    #[inline]
    fn with_sign(self, has_sign: bool) -> Self {
        Self { high: if has_sign { self.high | SIGN } else { self.high & !SIGN }, ..self }
    }

    /// The value times `10^scale`.
    #[inline]
    #[must_use]
    pub fn signed_mantissa(self) -> i128 {
        let mantissa = self.mantissa().cast_signed();
        if self.has_sign() { -mantissa } else { mantissa }
    }

    /// The reverse of [`Self::signed_mantissa`]. `None` if the number has too many digits.
    #[inline]
    #[must_use]
    pub fn from_signed_parts(mantissa: i128, scale: u8) -> Option<Self> {
        Some(Self::from_parts(mantissa.unsigned_abs(), scale)?.with_sign(mantissa < 0))
    }

    /// The scale, plus 64 for a sign. Releases up to 0.6.0 refuse such a scale, whereas they would skip a new field.
    #[inline]
    #[must_use]
    pub fn scale_with_sign(self) -> u8 {
        self.scale() | if self.has_sign() { SIGN_IN_SCALE } else { 0 }
    }

    /// The number with this [mantissa](Self::mantissa) and [scale](Self::scale_with_sign). `None` if there is none.
    #[inline]
    #[must_use]
    pub fn from_parts_with_sign(mantissa: u128, scale: u8) -> Option<Self> {
        Some(Self::from_parts(mantissa, scale & !SIGN_IN_SCALE)?.with_sign(scale & SIGN_IN_SCALE != 0))
    }

    /// The value times `10^scale`. The scale must not be smaller than the number's own.
    #[must_use]
    pub fn mantissa_at(self, scale: u8) -> i128 {
        self.signed_mantissa() * i128::from(POWERS_OF_TEN[usize::from(scale - self.scale())])
    }

    /// A nineteenth digit is rounded down, as it is for positive numbers.
    #[cold]
    pub(super) fn signed_midpoint(self, other: Self) -> Self {
        let scale = self.scale().max(other.scale());
        let sum = self.mantissa_at(scale) + other.mantissa_at(scale);
        let needs_digit = sum % 2 != 0 && scale < Self::DIGITS_MAX;
        let (mantissa, scale) = if needs_digit { (sum * 5, scale + 1) } else { (sum.div_euclid(2), scale) };
        Self::from_signed_parts(mantissa, scale).expect("a midpoint is no larger than both of its ends")
    }

    /// A distance of more than 18 digits becomes the largest number.
    #[cold]
    pub(super) fn signed_distance(self, other: Self) -> Self {
        let scale = self.scale().max(other.scale());
        let largest = UNIT * u128::from(POWERS_OF_TEN[usize::from(scale)]) - 1;
        let distance = self.mantissa_at(scale).abs_diff(other.mantissa_at(scale));
        Self::from_parts(distance.min(largest), scale).expect("the largest number is a decimal")
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn signed(text: &str) -> Decimal {
        Decimal::parse_signed(text.as_bytes()).unwrap()
    }

    #[test]
    fn sign_is_read_and_written() {
        for (text, expected) in [("-36.98", "-36.98"), (" -1.50e1", "-15.0"), ("-.5", "-0.5"), ("-0.00", "0.00")] {
            let mut written = Vec::new();
            signed(text).write(&mut written);
            assert_eq!((signed(text).to_string().as_str(), &*written), (expected, expected.as_bytes()));
        }
        for text in ["--1", "-+1", "- 1", "-", "1-"] {
            assert_eq!(Decimal::parse_signed(text.as_bytes()), Err(DecimalError::Notation), "{text}");
        }
        assert_eq!(Decimal::parse_signed(b"-1e18"), Err(DecimalError::TooManyDigits));
    }

    #[test]
    fn price_of_zero_differs_from_zero_only_for_quotes() {
        let zero = signed("0.0");
        let price = signed("0.0").as_price();
        assert!(!zero.is_price() && price.is_price());
        assert!(price == zero && !price.is_negative() && price.to_f64().is_sign_positive());
        assert_eq!(price.to_string(), "0.0");
        assert!(Decimal::join(price.split(), 1).unwrap().is_price());
        assert!(Decimal::from_parts_with_sign(0, price.scale_with_sign()).unwrap().is_price());
    }

    #[test]
    fn extremes_do_not_overflow() {
        let top = signed("999999999999999999.999999999999999999");
        assert_eq!(top.negated().midpoint(top.negated()), top.negated());
        assert!(top.midpoint(top.negated()).is_zero());
        assert_eq!(top.distance(top.negated()), top);
    }

    proptest! {
        #[test]
        fn arithmetic_shifts_with_its_numbers(
            digits in [0..20_000_u128, 0..20_000], scales in [0..=18_u8, 0..=18_u8], down in 0..20_000_i128,
        ) {
            let lowered = |number: Decimal| {
                let step = down * i128::from(POWERS_OF_TEN[usize::from(number.scale())]);
                Decimal::from_signed_parts(number.signed_mantissa() - step, number.scale()).unwrap()
            };
            let [one, other] = [0, 1].map(|index| Decimal::from_parts(digits[index], scales[index]).unwrap());
            let [low, other_low] = [one, other].map(lowered);

            prop_assert_eq!(low.cmp(&other_low), one.cmp(&other));
            prop_assert_eq!(low.midpoint(other_low).to_string(), lowered(one.midpoint(other)).to_string());
            prop_assert_eq!(low.distance(other_low).to_string(), one.distance(other).to_string());
            prop_assert_eq!(signed(&low.to_string()), low);
            prop_assert_eq!(Decimal::join(low.split(), low.scale()), Some(low));
            prop_assert_eq!(Decimal::from_parts_with_sign(low.mantissa(), low.scale_with_sign()), Some(low));
        }
    }
}
