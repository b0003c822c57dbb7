//! Numbers as programs write them: with an exponent, a sign, leading zeros, more digits than can be stored, or a point without digits on one
//! side. Plain numbers never get here, so this code is short rather than fast.

/// A number that is read but not converted yet. Its digits are those before the point, followed by those after it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Written<'a> {
    is_negative: bool,
    before: &'a [u8],
    after: &'a [u8],
    /// The position of the point among the digits after the exponent has moved it. It can be outside of them.
    point: i64,
}

/// The most digits of an exponent. Programs write two to four.
const EXPONENT_DIGITS_MAX: usize = 9;

impl<'a> Written<'a> {
    /// Reads a number such as `1.234e-05`, `+1.5`, `.5`, `5.`, `007` or `-0.0`. Spaces around it are ignored. `None` for anything else.
    pub(crate) fn read(text: &'a [u8]) -> Option<Self> {
        let text = text.trim_ascii();
        let (is_negative, text) = sign(text);
        let (before, rest) = split_digits(text);
        let (after, rest) = rest.strip_prefix(b".").map_or((&rest[..0], rest), split_digits);
        if before.is_empty() && after.is_empty() {
            return None;
        }
        let exponent = match rest {
            [] => 0,
            [b'e' | b'E', exponent @ ..] => read_exponent(exponent)?,
            _ => return None,
        };
        let point = i64::try_from(before.len()).ok()? + exponent;
        Some(Self { is_negative, before, after, point })
    }

    /// Whether the number is below zero. `-0` is not.
    pub(crate) fn is_negative(&self) -> bool {
        self.is_negative && !self.is_zero()
    }

    pub(crate) fn is_zero(&self) -> bool {
        self.first().is_none()
    }

    /// The digits before the point as a number. `None` if it has more than 38 digits.
    pub(crate) fn whole(&self) -> Option<u128> {
        let first = self.first().map_or(self.point, |first| first.min(self.point));
        let digits = self.point - first;
        (digits <= 38).then(|| self.digits(first, digits))
    }

    /// The first `count` digits after the point as a number. `count` is at most 38.
    pub(crate) fn decimals(&self, count: u8) -> u128 {
        self.digits(self.point, count.into())
    }

    /// The number of digits after the point. 0 if the exponent moved the point behind all digits.
    pub(crate) fn places(&self) -> u64 {
        let digits = self.before.len() + self.after.len();
        u64::try_from(i64::try_from(digits).unwrap_or(i64::MAX).saturating_sub(self.point)).unwrap_or(0)
    }

    /// Whether there is a digit other than zero after the first `count` digits after the point.
    pub(crate) fn continues_after(&self, count: u8) -> bool {
        let start = usize::try_from(self.point.saturating_add(count.into())).unwrap_or(0);
        self.before.iter().chain(self.after).skip(start).any(|digit| *digit != b'0')
    }

    /// The position of the first digit that is not zero. `None` if the number is zero.
    fn first(&self) -> Option<i64> {
        self.before.iter().chain(self.after).zip(0..).find(|(digit, _)| **digit != b'0').map(|(_, place)| place)
    }

    fn digits(&self, start: i64, count: i64) -> u128 {
        (start..start.saturating_add(count)).fold(0, |value, place| value * 10 + u128::from(self.digit(place)))
    }

    /// The digit at a position. There are zeros on both sides of the written digits.
    fn digit(&self, place: i64) -> u8 {
        let Ok(place) = usize::try_from(place) else { return 0 };
        let digit = self.before.get(place).or_else(|| self.after.get(place - self.before.len()));
        digit.map_or(0, |digit| digit - b'0')
    }
}

fn sign(text: &[u8]) -> (bool, &[u8]) {
    match text {
        [b'-', rest @ ..] => (true, rest),
        [b'+', rest @ ..] => (false, rest),
        _ => (false, text),
    }
}

fn split_digits(text: &[u8]) -> (&[u8], &[u8]) {
    text.split_at(text.iter().take_while(|byte| byte.is_ascii_digit()).count())
}

fn read_exponent(text: &[u8]) -> Option<i64> {
    let (is_negative, digits) = sign(text);
    if digits.len() > EXPONENT_DIGITS_MAX || !digits.first()?.is_ascii_digit() {
        return None;
    }
    let exponent: i64 = std::str::from_utf8(digits).ok()?.parse().ok()?;
    Some(if is_negative { -exponent } else { exponent })
}
