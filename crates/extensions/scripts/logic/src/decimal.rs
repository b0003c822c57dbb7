//! Exact decimal numbers with a sign. A result is exact, or rounded on request, or an error.

use std::{cmp::Ordering, fmt};

use tickwire_quotes::Decimal as Price;

/// The most digits after the point: those of a product of two prices.
const SCALE_MAX: u32 = 36;

/// `mantissa / 10^scale`. `1.10` keeps its digits, but equals `1.1`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Decimal {
    mantissa: i128,
    scale: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum DecimalError {
    #[error(
        "the result has more than 38 digits, or more than 36 after the point; round the operands with :round(digits)"
    )]
    Overflow,
    #[error("division by zero")]
    ZeroDivisor,
}

impl Decimal {
    /// Parses a whole number of up to 38 digits, or any spelling of a price, with or without a sign.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let text = text.trim();
        let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
        let is_plain = fraction.len() <= SCALE_MAX as usize
            && text.len() <= 80
            && whole.ends_with(|digit: char| digit.is_ascii_digit())
            && fraction.bytes().all(|digit| digit.is_ascii_digit());
        if is_plain && let Ok(mantissa) = [whole, fraction].concat().parse() {
            return Self::new(Some(mantissa), u32::try_from(fraction.len()).ok()?).ok();
        }
        match text.strip_prefix('-') {
            Some(amount) if amount.starts_with(['+', '-']) => None,
            Some(amount) => amount.parse::<Price>().ok().map(|price| Self::from(price).negated()),
            None => text.parse::<Price>().ok().map(Self::from),
        }
    }

    fn new(mantissa: Option<i128>, scale: u32) -> Result<Self, DecimalError> {
        let mantissa = mantissa.filter(|mantissa| mantissa.unsigned_abs() < 10_u128.pow(38) && scale <= SCALE_MAX);
        mantissa.map(|mantissa| Self { mantissa, scale }).ok_or(DecimalError::Overflow)
    }

    /// The mantissa with at least as many digits after the point. `None` if it does not fit.
    fn mantissa_at(self, scale: u32) -> Option<i128> {
        self.mantissa.checked_mul(10_i128.checked_pow(scale - self.scale)?)
    }

    pub(crate) fn negated(self) -> Self {
        Self { mantissa: -self.mantissa, ..self }
    }

    pub(crate) fn abs(self) -> Self {
        Self { mantissa: self.mantissa.abs(), ..self }
    }

    pub(crate) fn plus(self, other: Self) -> Result<Self, DecimalError> {
        let scale = self.scale.max(other.scale);
        let both = self.mantissa_at(scale).zip(other.mantissa_at(scale));
        Self::new(both.and_then(|(left, right)| left.checked_add(right)), scale)
    }

    pub(crate) fn minus(self, other: Self) -> Result<Self, DecimalError> {
        self.plus(other.negated())
    }

    pub(crate) fn times(self, other: Self) -> Result<Self, DecimalError> {
        Self::new(self.mantissa.checked_mul(other.mantissa), self.scale + other.scale)
    }

    /// The quotient with this many digits after the point, rounded half to even.
    pub(crate) fn divided(self, divisor: Self, digits: u32) -> Result<Self, DecimalError> {
        if divisor.mantissa == 0 {
            return Err(DecimalError::ZeroDivisor);
        }
        let shift = i64::from(digits.min(SCALE_MAX + 1)) + i64::from(divisor.scale) - i64::from(self.scale);
        let amount = rounded_quotient(self.mantissa.unsigned_abs(), divisor.mantissa.unsigned_abs(), shift);
        let amount = amount.and_then(|amount| i128::try_from(amount).ok());
        Self::new(amount.map(|amount| amount * self.mantissa.signum() * divisor.mantissa.signum()), digits)
    }

    /// The number with this many digits after the point, rounded half to even.
    pub(crate) fn rounded(self, digits: u32) -> Result<Self, DecimalError> {
        self.divided(Self::from(1), digits)
    }

    /// The nearest floating-point number.
    pub(crate) fn to_f64(self) -> f64 {
        self.to_string().parse().expect("a decimal is written as a number")
    }
}

/// `dividend × 10^shift / divisor`, by long division, so that only the result has to fit.
fn rounded_quotient(dividend: u128, divisor: u128, shift: i64) -> Option<u128> {
    let divisor = divisor.checked_mul(10_u128.checked_pow(u32::try_from(-shift).unwrap_or(0))?)?;
    let mut quotient = dividend / divisor;
    let mut rest = dividend % divisor;
    for _ in 0..shift {
        rest = rest.checked_mul(10)?;
        quotient = quotient.checked_mul(10)?.checked_add(rest / divisor)?;
        rest %= divisor;
    }
    let rounds_up = match rest.cmp(&(divisor - rest)) {
        Ordering::Less => false,
        Ordering::Equal => quotient % 2 == 1,
        Ordering::Greater => true,
    };
    quotient.checked_add(rounds_up.into())
}

impl From<Price> for Decimal {
    fn from(price: Price) -> Self {
        Self { mantissa: price.signed_mantissa(), scale: price.scale().into() }
    }
}

impl From<i64> for Decimal {
    fn from(whole: i64) -> Self {
        Self { mantissa: whole.into(), scale: 0 }
    }
}

impl Ord for Decimal {
    fn cmp(&self, other: &Self) -> Ordering {
        let scale = self.scale.max(other.scale);
        match (self.mantissa_at(scale), other.mantissa_at(scale)) {
            (Some(left), Some(right)) => left.cmp(&right),
            // Only one is scaled. If it does not fit, it is further from zero than the other one.
            (None, _) => self.mantissa.cmp(&0),
            (_, None) => 0.cmp(&other.mantissa),
        }
    }
}

impl PartialOrd for Decimal {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Decimal {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Decimal {}

impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.mantissa < 0 { "-" } else { "" };
        let amount = self.mantissa.unsigned_abs();
        let unit = 10_u128.pow(self.scale);
        match self.scale as usize {
            0 => write!(f, "{sign}{amount}"),
            digits => write!(f, "{sign}{}.{:0digits$}", amount / unit, amount % unit),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decimal(text: &str) -> Decimal {
        Decimal::parse(text).unwrap()
    }

    #[test]
    fn sums_and_products_are_exact() {
        assert_eq!(decimal("0.1").plus(decimal("0.20")).unwrap().to_string(), "0.30");
        assert_eq!(decimal("1.08254").minus(decimal("1.0826")).unwrap().to_string(), "-0.00006");
        assert_eq!(decimal("-1.5").times(decimal("1.25")).unwrap().to_string(), "-1.875");
        let large = decimal("999999999999999999.999999999999999999");
        assert_eq!(large.times(large), Err(DecimalError::Overflow));
    }

    #[test]
    fn quotients_are_rounded_half_to_even() {
        let divided = |left, right, digits| decimal(left).divided(decimal(right), digits).map(|it| it.to_string());
        assert_eq!(divided("1.08254", "1.26803", 5).unwrap(), "0.85372");
        assert_eq!(divided("-1", "8", 2).unwrap(), "-0.12");
        assert_eq!(divided("3", "-8", 2).unwrap(), "-0.38");
        assert_eq!(divided("999999999999999999.5", "0.999999999999999999", 18).unwrap().len(), 38);
        assert_eq!(divided("1", "0.00", 2), Err(DecimalError::ZeroDivisor));
        assert_eq!(divided("0", "1", u32::MAX), Err(DecimalError::Overflow));
        assert_eq!(decimal("2.5").rounded(0).unwrap().to_string(), "2");
        assert_eq!(decimal("2.5").rounded(3).unwrap().to_string(), "2.500");
    }

    #[test]
    fn comparison_ignores_the_scale() {
        assert_eq!(decimal("1.10"), decimal("1.1"));
        let tiny = decimal("0.000000000000000000000000000000000001");
        assert!(decimal("-1000000") < tiny && tiny < decimal("1000000") && decimal("1000000") > tiny);
    }

    #[test]
    fn usual_spellings_are_read() {
        for (text, plain) in [(" +1.50 ", "1.50"), ("-1.2e-3", "-0.0012"), (".5", "0.5"), ("-0.05", "-0.05")] {
            assert_eq!(decimal(text).to_string(), plain);
        }
        for text in ["", "-", "1,5", "--1", "1.-5", "NaN", "1.2.3"] {
            assert_eq!(Decimal::parse(text), None, "{text}");
        }
    }
}
