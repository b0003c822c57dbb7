//! Exact decimal numbers that keep their digits.

mod integer;
mod signed;
pub(crate) mod wire;
mod written;

use std::{
    cmp::Ordering,
    fmt,
    hash::{Hash, Hasher},
    num::NonZeroU64,
    str::FromStr,
};

pub use self::integer::write_integer;
use self::integer::{read_digits, write_digits};
pub(crate) use self::written::Written;

/// A non-negative number with at most 18 digits before the point and 18 after it. `1.10` stays `1.10` but equals `1.1`.
///
/// Plain notation is written back byte for byte: digits, and optionally a point with digits on both sides. The other forms that programs
/// write are converted to it: `1.234e-05` becomes `0.00001234`.
///
/// Only a price of a symbol in the setting `market.signed` can be negative. The constructors of this type make none.
#[derive(Clone, Copy)]
pub struct Decimal {
    /// The [sign](signed), an unused bit, the whole part in 60 bits, then the upper two bits of the scale.
    high: u64,
    /// The fraction in 60 bits, a set bit, then the lower three bits of the scale. Because this is never zero, an `Option<Decimal>` has 16 bytes too.
    low: NonZeroU64,
}

/// The bit of [`Decimal::low`] that is always set.
const SET_BIT: NonZeroU64 = NonZeroU64::new(8).expect("8 is not zero");

/// The reason why a text is not a decimal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DecimalError {
    /// The text is not a number.
    #[error("is not a number such as 1.0825 or 1.2e-05")]
    Notation,
    /// The number is below zero.
    #[error("is below zero")]
    Negative,
    /// There are more than [`Decimal::DIGITS_MAX`] digits before the point.
    #[error("has more than 18 digits before the point")]
    TooManyDigits,
    /// The number is above zero, but has only zeros in the first [`Decimal::DIGITS_MAX`] digits after the point.
    #[error("is too small: it rounds to zero at 18 digits after the point")]
    TooSmall,
}

impl Decimal {
    /// The most digits on each side of the point.
    pub const DIGITS_MAX: u8 = 18;
    /// Zero, without a point.
    pub const ZERO: Self = Self { high: 0, low: SET_BIT };

    /// Both parts must be less than 10^18, and the fraction less than 10^scale.
    #[inline]
    fn new(whole: u64, fraction: u64, scale: u8) -> Self {
        let scale = u64::from(scale);
        Self { high: whole << 2 | scale >> 3, low: SET_BIT | (fraction << 4 | scale & 7) }
    }

    #[inline]
    const fn whole(self) -> u64 {
        (self.high & !signed::SIGN) >> 2
    }

    /// The digits after the point as a number.
    #[inline]
    const fn fraction(self) -> u64 {
        self.low.get() >> 4
    }

    /// Parses a decimal in plain notation or in another form that programs write: `1.234e-05`, `1E7`, `+1.5`, `.5`, `5.`, `007`, `-0.0`, or
    /// with spaces around it. Digits after the eighteenth decimal place are rounded half to even, and a rounded number has no zeros at its
    /// end.
    ///
    /// # Errors
    /// If the text is not a number, the number is below zero or too large, or it is above zero and would be rounded to zero.
    pub fn parse(text: &[u8]) -> Result<Self, DecimalError> {
        match Self::parse_plain(text) {
            Some((decimal, [])) => Ok(decimal),
            _ => Self::parse_written(text),
        }
    }

    /// Parses plain notation, which nearly all publishers use, at the start of a text. Also returns the rest.
    #[inline(always)]
    pub(crate) fn parse_plain(text: &[u8]) -> Option<(Self, &[u8])> {
        let (whole, rest) = match text {
            [digit @ b'0'..=b'9', b'.', ..] => (u64::from(digit - b'0'), &text[1..]),
            [b'0', b'0'..=b'9', ..] => return None,
            _ => read_digits(text)?,
        };
        let [b'.', rest @ ..] = rest else { return Some((Self::new(whole, 0, 0), rest)) };
        let (fraction, tail) = read_digits(rest)?;
        Some((Self::new(whole, fraction, (rest.len() - tail.len()).try_into().ok()?), tail))
    }

    #[cold]
    fn parse_written(text: &[u8]) -> Result<Self, DecimalError> {
        let written = Written::read(text).ok_or(DecimalError::Notation)?;
        if written.is_negative() {
            return Err(DecimalError::Negative);
        }
        let places = u8::try_from(written.places()).ok().filter(|places| *places <= Self::DIGITS_MAX);
        let whole = written.whole().filter(|whole| *whole < UNIT).ok_or(DecimalError::TooManyDigits)?;
        let digits = whole * UNIT + written.decimals(Self::DIGITS_MAX);
        let Some(places) = places else {
            return Self::rounded(digits, &written);
        };
        let shorter = digits / u128::from(POWERS_OF_TEN[usize::from(Self::DIGITS_MAX - places)]);
        Self::from_parts(shorter, places).ok_or(DecimalError::TooManyDigits)
    }

    /// Rounds a number with more than 18 digits after the point. `digits` has the first 18 of them.
    fn rounded(digits: u128, written: &Written<'_>) -> Result<Self, DecimalError> {
        let next = written.decimals(Self::DIGITS_MAX + 1) % 10;
        let is_above_half = next > 5 || (next == 5 && written.continues_after(Self::DIGITS_MAX + 1));
        let is_half = next == 5 && !is_above_half;
        let mut digits = digits + u128::from(is_above_half || (is_half && digits % 2 == 1));
        if digits == 0 && !written.is_zero() {
            return Err(DecimalError::TooSmall);
        }
        let mut places = Self::DIGITS_MAX;
        while places > 0 && digits.is_multiple_of(10) {
            digits /= 10;
            places -= 1;
        }
        Self::from_parts(digits, places).ok_or(DecimalError::TooManyDigits)
    }

    /// The number `mantissa / 10^scale` with `scale` digits after the point. `None` if it has too many digits.
    #[inline]
    #[must_use]
    pub fn from_parts(mantissa: u128, scale: u8) -> Option<Self> {
        if scale > Self::DIGITS_MAX {
            return None;
        }
        let unit = POWERS_OF_TEN[usize::from(scale)];
        let (whole, fraction) = match u64::try_from(mantissa) {
            // A division of 128 bits takes several times as long.
            Ok(mantissa) => (mantissa / unit, mantissa % unit),
            Err(_) => {
                (u64::try_from(mantissa / u128::from(unit)).ok()?, u64::try_from(mantissa % u128::from(unit)).ok()?)
            }
        };
        (whole < POWERS_OF_TEN[18]).then(|| Self::new(whole, fraction, scale))
    }

    /// All digits as one integer: the value without its sign, times `10^scale`.
    #[inline]
    #[must_use]
    pub fn mantissa(self) -> u128 {
        u128::from(self.whole()) * u128::from(POWERS_OF_TEN[usize::from(self.scale())]) + u128::from(self.fraction())
    }

    /// The number of digits after the point.
    #[inline]
    #[must_use]
    pub fn scale(self) -> u8 {
        (self.high & 3) as u8 * 8 + (self.low.get() & 7) as u8
    }

    /// Whether the value is zero.
    #[inline]
    #[must_use]
    pub fn is_zero(self) -> bool {
        self.whole() == 0 && self.fraction() == 0
    }

    /// Whether all digits after the point are zero.
    pub(crate) fn is_whole(self) -> bool {
        self.mantissa().is_multiple_of(10_u128.pow(self.scale().into()))
    }

    /// The product with a whole number, rounded down.
    pub(crate) fn times(self, factor: u64) -> u128 {
        let unit = 10_u128.pow(self.scale().into());
        let factor = u128::from(factor);
        self.mantissa() / unit * factor + self.mantissa() % unit * factor / unit
    }

    /// The midpoint of two numbers. It has as many digits after the point as the longer of the two, and one more if needed. It is exact,
    /// except that a nineteenth digit is cut off.
    #[inline]
    #[must_use]
    pub fn midpoint(self, other: Self) -> Self {
        if self.has_sign() || other.has_sign() {
            return self.signed_midpoint(other);
        }

        let mut scale = self.scale().max(other.scale());
        let unit = POWERS_OF_TEN[usize::from(scale)];
        let whole = self.whole() + other.whole();
        // Twice the fraction of the midpoint. It is less than three units and fits into 64 bits. All divisions are by constants, which is
        // fast.
        let twice = self.fraction_at(scale) + other.fraction_at(scale) + whole % 2 * unit;
        let carry = u64::from(twice >= 2 * unit);
        let twice = twice - carry * 2 * unit;
        let fraction = if twice % 2 == 1 && scale < Self::DIGITS_MAX {
            scale += 1;
            twice * 5
        } else {
            twice / 2
        };
        Self::new(whole / 2 + carry, fraction, scale)
    }

    /// The difference of two numbers without its sign, with as many digits after the point as the longer of the two.
    #[must_use]
    pub fn distance(self, other: Self) -> Self {
        if self.has_sign() || other.has_sign() {
            return self.signed_distance(other);
        }

        let scale = self.scale().max(other.scale());
        let (high, low) = if self < other { (other, self) } else { (self, other) };
        let unit = POWERS_OF_TEN[usize::from(scale)];
        let (high_fraction, low_fraction) = (high.fraction_at(scale), low.fraction_at(scale));
        let borrow = u64::from(high_fraction < low_fraction);
        Self::new(high.whole() - low.whole() - borrow, high_fraction + borrow * unit - low_fraction, scale)
    }

    /// The nearest floating-point number. It has about 16 correct digits.
    #[must_use]
    #[expect(clippy::cast_precision_loss, reason = "the result is an approximation")]
    pub fn to_f64(self) -> f64 {
        let magnitude = self.whole() as f64 + self.fraction() as f64 / POWERS_OF_TEN[usize::from(self.scale())] as f64;
        if self.is_negative() { -magnitude } else { magnitude }
    }

    /// The fraction times `10^scale`. The scale must not be smaller than the number's own.
    #[inline]
    fn fraction_at(self, scale: u8) -> u64 {
        self.fraction() * POWERS_OF_TEN[usize::from(scale - self.scale())]
    }

    /// Appends the number as text.
    pub fn write(self, out: &mut Vec<u8>) {
        if self.is_negative() {
            out.push(b'-');
        }
        write_integer(out, self.whole());
        let places = usize::from(self.scale());
        if places > 0 {
            out.push(b'.');
            write_digits(out, self.fraction(), places);
        }
    }

    /// The whole part, and the fraction scaled to 18 digits, both with the sign. Equal values have equal keys, and keys
    /// have the order of the values.
    #[inline]
    pub(crate) fn key(self) -> (i64, i64) {
        let whole = self.whole().cast_signed();
        let fraction = self.fraction_at(Self::DIGITS_MAX).cast_signed();
        if self.has_sign() {
            std::hint::cold_path();
            return (-whole, -fraction);
        }
        (whole, fraction)
    }

    /// The digits before and after the point, each as a number. A sign is bit 61 of the first one, which releases up to
    /// 0.6.0 refuse as too large.
    #[inline]
    #[must_use]
    pub fn split(self) -> [u64; 2] {
        [self.high >> 2, self.fraction()]
    }

    /// The reverse of [`Self::split`]. `None` if a part has too many digits.
    #[inline]
    #[must_use]
    pub fn join([whole, fraction]: [u64; 2], scale: u8) -> Option<Self> {
        (whole & !(signed::SIGN >> 2) < POWERS_OF_TEN[18] && fraction < *POWERS_OF_TEN.get(usize::from(scale))?)
            .then(|| Self::new(whole, fraction, scale))
    }
}

/// Up to the most decimal places of a [`Decimal`].
pub const POWERS_OF_TEN: [u64; 19] = {
    let mut powers = [1; 19];
    let mut place = 1;
    while place < powers.len() {
        powers[place] = powers[place - 1] * 10;
        place += 1;
    }
    powers
};

/// One, in units of the last decimal place.
const UNIT: u128 = POWERS_OF_TEN[18] as u128;

/// Parses a whole number as programs write it: `17`, and also `17.0`, `1.7e1` or `1E7`. `None` if it is not a whole number of 64 bits.
#[must_use]
pub fn parse_whole(text: &[u8]) -> Option<u64> {
    let plain = std::str::from_utf8(text).ok().and_then(|text| text.parse().ok());
    plain.or_else(|| parse_written_whole(text))
}

#[cold]
fn parse_written_whole(text: &[u8]) -> Option<u64> {
    let written = Written::read(text).filter(|written| !written.is_negative() && !written.continues_after(0))?;
    u64::try_from(written.whole()?).ok()
}

impl PartialEq for Decimal {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        self.key() == other.key()
    }
}

impl Eq for Decimal {}

impl PartialOrd for Decimal {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Decimal {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        // Most prices of a symbol have the same scale and no sign, and then their bits have the order of their values.
        let scales_differ = ((self.high ^ other.high) & 3) | ((self.low.get() ^ other.low.get()) & 7);
        if scales_differ == 0 && !self.has_sign() && !other.has_sign() {
            return (self.high, self.low).cmp(&(other.high, other.low));
        }
        self.key().cmp(&other.key())
    }
}

impl Hash for Decimal {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.key().hash(state);
    }
}

impl FromStr for Decimal {
    type Err = DecimalError;

    fn from_str(text: &str) -> Result<Self, DecimalError> {
        Self::parse(text.as_bytes())
    }
}

impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.is_negative() { "-" } else { "" };
        match usize::from(self.scale()) {
            0 => write!(f, "{sign}{}", self.whole()),
            places => write!(f, "{sign}{}.{:0places$}", self.whole(), self.fraction()),
        }
    }
}

impl fmt::Debug for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn decimal(text: &str) -> Decimal {
        text.parse().unwrap_or_else(|error| panic!("{text}: {error}"))
    }

    #[test]
    fn plain_notation_keeps_its_digits() {
        for text in ["0", "0.5", "1.10", "999999999999999999.999999999999999999", "0.000000000000000001"] {
            assert_eq!(decimal(text).to_string(), text);
        }
    }

    #[test]
    fn distance_is_exact_and_has_no_sign() {
        for (one, other, expected) in [
            ("1.08255", "1.0825", "0.00005"),
            ("2", "1.999", "0.001"),
            ("1.5", "1.5", "0.0"),
            ("999999999999999999.999999999999999999", "0.000000000000000001", "999999999999999999.999999999999999998"),
        ] {
            assert_eq!(decimal(one).distance(decimal(other)).to_string(), expected);
            assert_eq!(decimal(other).distance(decimal(one)).to_string(), expected);
        }
    }

    #[test]
    fn numbers_of_common_programs_are_converted_exactly() {
        for (text, expected) in [
            ("1.234e-05", "0.00001234"),
            ("1e5", "100000"),
            ("1E7", "10000000"),
            ("1.0825E+0", "1.0825"),
            ("1.50e1", "15.0"),
            ("1.5e+003", "1500"),
            ("123456789012345678e-18", "0.123456789012345678"),
            ("0.000000000000000001e35", "100000000000000000"),
            ("+1.5", "1.5"),
            (".5", "0.5"),
            ("5.", "5"),
            ("007.50", "7.50"),
            ("0000000000000000000000001.5", "1.5"),
            ("-0.0", "0.0"),
            ("0e999999999", "0"),
            ("0e-999999999", "0"),
            ("  1.0825 ", "1.0825"),
        ] {
            assert_eq!(decimal(text).to_string(), expected, "{text}");
        }
    }

    #[test]
    fn digits_beyond_the_eighteenth_decimal_are_rounded_half_to_even() {
        for (text, expected) in [
            ("0.0012100000000000001", "0.00121"),
            ("0.1000000000000000055511151231257827", "0.100000000000000006"),
            ("1.0000000000000000005", "1"),
            ("1.0000000000000000015", "1.000000000000000002"),
            ("1.0000000000000000025", "1.000000000000000002"),
            ("1.00000000000000000250000000001", "1.000000000000000003"),
            ("0.9999999999999999999", "1"),
            ("5.5e-18", "0.000000000000000006"),
            ("10.0000000000000000000000", "10"),
        ] {
            assert_eq!(decimal(text).to_string(), expected, "{text}");
        }
    }

    #[test]
    fn other_texts_are_errors_that_name_the_problem() {
        for text in [
            "", " ", ".", "+", "-", "e5", ".e5", "1e", "1e+", "1e5.0", "1,5", "1 000", "1_000", "0x1", "1.2.3", "1.5f",
            "--1", "NaN", "Infinity", "١",
        ] {
            assert_eq!(Decimal::parse(text.as_bytes()), Err(DecimalError::Notation), "{text}");
        }
        for text in ["-1", "-0.01", "-1e-30"] {
            assert_eq!(Decimal::parse(text.as_bytes()), Err(DecimalError::Negative), "{text}");
        }
        for text in ["1000000000000000000", "1e18", "1e999999999", "999999999999999999.9999999999999999995"] {
            assert_eq!(Decimal::parse(text.as_bytes()), Err(DecimalError::TooManyDigits), "{text}");
        }
        for text in ["1e-19", "5e-19", "0.00000000000000000000001", "1e-999999999"] {
            assert_eq!(Decimal::parse(text.as_bytes()), Err(DecimalError::TooSmall), "{text}");
        }
    }

    #[test]
    fn long_numbers_are_refused_or_rounded_at_once() {
        let long = "9".repeat(50_000);
        for text in [format!("1e{long}"), format!("1e-{long}"), format!("0e{long}"), format!("{long}e-{long}")] {
            assert_eq!(Decimal::parse(text.as_bytes()), Err(DecimalError::Notation));
        }
        assert_eq!(Decimal::parse(long.as_bytes()), Err(DecimalError::TooManyDigits));
        assert_eq!(decimal(&format!("1.{long}")).to_string(), "2");
        assert_eq!(decimal(&format!("{long}e-49999")).to_string(), "10");
    }

    #[test]
    fn whole_numbers_can_have_a_point_or_an_exponent() {
        for (text, expected) in [
            ("17", Some(17)),
            ("17.0", Some(17)),
            ("1.7e1", Some(17)),
            ("1E7", Some(10_000_000)),
            ("1.714555800250123E15", Some(1_714_555_800_250_123)),
            ("18446744073709551615", Some(u64::MAX)),
            ("18446744073709551615.000", Some(u64::MAX)),
            ("-0.0", Some(0)),
            ("18446744073709551616", None),
            ("1e999999999", None),
            ("17.5", None),
            ("1e-1", None),
            ("-1", None),
            ("x", None),
            ("", None),
        ] {
            assert_eq!(parse_whole(text.as_bytes()), expected, "{text}");
        }
    }

    #[test]
    fn decimals_compare_by_value_and_keep_their_digits() {
        assert_eq!(decimal("1.10"), decimal("1.1"));
        assert!(decimal("1.09") < decimal("1.1") && decimal("10") > decimal("9.999"));
        assert_eq!(decimal("1.10").to_string(), "1.10");
        assert!(decimal("0.000").is_zero() && !decimal("0.001").is_zero());
    }

    #[test]
    fn midpoint_adds_a_digit_only_if_needed() {
        assert_eq!(decimal("1.0824").midpoint(decimal("1.0826")).to_string(), "1.0825");
        assert_eq!(decimal("1.0825").midpoint(decimal("1.0826")).to_string(), "1.08255");
        assert_eq!(decimal("3").midpoint(decimal("4.00")).to_string(), "3.50");
        let top = decimal("999999999999999999.999999999999999999");
        assert_eq!(top.midpoint(top).to_string(), top.to_string());
    }

    #[test]
    fn optional_decimal_has_24_bytes() {
        assert_eq!(size_of::<Option<Decimal>>(), 16);
    }

    proptest! {
        #[test]
        fn decimal_text_round_trips(text in "(0|[1-9][0-9]{0,17})(\\.[0-9]{1,18})?") {
            let value = decimal(&text);
            let mut out = Vec::new();
            value.write(&mut out);
            prop_assert_eq!(std::str::from_utf8(&out).unwrap(), &text);
            prop_assert_eq!(value.to_string(), text);
            let again = Decimal::from_parts(value.mantissa(), value.scale()).unwrap();
            prop_assert_eq!((again, again.scale()), (value, value.scale()));
        }

        #[test]
        fn parser_accepts_arbitrary_bytes(bytes in proptest::collection::vec(any::<u8>(), 0..50)) {
            let _ = Decimal::parse(&bytes);
        }

        #[test]
        fn midpoint_is_half_the_sum(
            left in 0..10_u128.pow(18), right in 0..10_u128.pow(18), of in 0..=18_u8, and in 0..=18_u8, top: bool,
        ) {
            let top = if top { 10_u128.pow(18) - 1 } else { 0 };
            let number = |mantissa: u128, scale| Decimal::from_parts(top * 10_u128.pow(u32::from(scale)) + mantissa % 10_u128.pow(u32::from(scale)), scale).unwrap();
            let (a, b) = (number(left, of), number(right, and));
            let mid = a.midpoint(b);
            let at = |value: Decimal, scale: u8| value.mantissa() * 10_u128.pow(u32::from(scale - value.scale()));
            let scale = mid.scale();
            let twice = 2 * mid.mantissa();
            let cut = u128::from(scale == 18);
            prop_assert!(scale <= of.max(and) + 1);
            let sum = at(a, scale) + at(b, scale);
            prop_assert!(sum >= twice && sum - twice <= cut, "{} and {}: {}", a, b, mid);
        }

        #[test]
        fn decimals_order_as_numbers(left in 0..10_u128.pow(9), right in 0..10_u128.pow(9), places in 0..9_u8) {
            let (a, b) = (Decimal::from_parts(left, places).unwrap(), Decimal::from_parts(right, places).unwrap());
            prop_assert_eq!(a.cmp(&b), left.cmp(&right));
            let mid = a.midpoint(b);
            prop_assert!(a.min(b) <= mid && mid <= a.max(b));
        }

        #[test]
        fn integers_print_like_std(value: u64) {
            let mut out = Vec::new();
            write_integer(&mut out, value);
            prop_assert_eq!(String::from_utf8(out).unwrap(), value.to_string());
        }
    }
}
