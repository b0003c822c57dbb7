//! Numbers with decimal commas, thousands separators and fixed-point prices.

use std::{borrow::Cow, fmt::Display};

use smallvec::SmallVec;

use crate::{
    Decimal, DecimalError, Field, Rejection, decode, named::DayFigure, parse_whole, rejection::excerpt,
    signed::PriceRange,
};

/// The decimal sign of a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Decimals {
    #[default]
    Point,
    Comma,
}

/// The notation of the numbers in a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Notation {
    pub(super) decimals: Decimals,
    /// The number of decimal places by which prices are too large.
    pub(super) shift: u8,
    pub(super) range: PriceRange,
}

impl Notation {
    /// Parses the cell of a number. `None` if the cell says that there is no number.
    pub(super) fn parse(self, field: Field, cell: &[u8]) -> Result<Option<Decimal>, Rejection> {
        match self.parse_unsigned(field, cell) {
            Ok(Some(price)) if self.range == PriceRange::Signed && field.is_price() => Ok(Some(price.as_price())),
            Err(rejection) if field.is_price() => self.parse_negative(field, cell).unwrap_or(Err(rejection)).map(Some),
            parsed => parsed,
        }
    }

    /// `None` if the cell is not a price with a minus sign.
    #[cold]
    fn parse_negative(self, field: Field, cell: &[u8]) -> Option<Result<Decimal, Rejection>> {
        let magnitude = self.parse_unsigned(field, without_minus(cell)?).transpose()?;
        let admit = |price: Decimal| self.range.admit(price.negated()).map_err(|it| Rejection::number(field, it, cell));
        Some(magnitude.and_then(admit))
    }

    #[inline]
    fn parse_unsigned(self, field: Field, cell: &[u8]) -> Result<Option<Decimal>, Rejection> {
        let plain = self.decimals == Decimals::Point || !cell.contains(&b'.');
        let number = match decode::number(field, cell, PriceRange::Positive) {
            Ok(Some(number)) if plain => Some(number),
            _ if is_no_number(cell) => None,
            result => match separated(cell, self.decimals) {
                Separated::Number(number) => Some(number),
                Separated::Ambiguous => return Err(ambiguous(field, cell)),
                Separated::No => result?,
            },
        };
        let Some(number) = number else { return Ok(None) };
        if self.shift == 0 || !field.is_price() {
            return Ok(Some(number));
        }
        shifted(number, self.shift).map(Some).ok_or_else(|| Rejection::number(field, DecimalError::TooManyDigits, cell))
    }

    /// The cell of a named field as a plain number. `None` if it says that there is no number.
    pub(super) fn named<'a>(self, name: &str, cell: &'a [u8]) -> Result<Option<Cow<'a, [u8]>>, Rejection> {
        let text = self.signed(name, cell)?;
        let is_fixed_point = self.shift > 0 && DayFigure::named(name).is_some_and(DayFigure::is_price);
        if !is_fixed_point {
            return Ok(text);
        }
        let Some(price) = text.as_deref().and_then(|text| Decimal::parse_signed(text).ok()) else { return Ok(text) };

        let too_long = || Rejection::malformed(format!("{name} has too many digits: {}", excerpt(cell)));
        Ok(Some(shifted(price, self.shift).ok_or_else(too_long)?.to_string().into_bytes().into()))
    }

    /// The same cell with a decimal point and without separators.
    fn signed<'a>(self, name: &str, cell: &'a [u8]) -> Result<Option<Cow<'a, [u8]>>, Rejection> {
        if is_no_number(cell) {
            return Ok(None);
        }

        let unsigned = without_minus(cell);
        let digits = unsigned.unwrap_or(cell);
        let is_plain = (self.decimals == Decimals::Point || !cell.contains(&b'.')) && Decimal::parse(digits).is_ok();
        let sign = if unsigned.is_some() { "-" } else { "" };
        Ok(Some(match separated(digits, self.decimals) {
            _ if is_plain => [sign.as_bytes(), digits].concat().into(),
            Separated::Number(number) => format!("{sign}{number}").into_bytes().into(),
            Separated::Ambiguous => return Err(ambiguous(name, cell)),
            Separated::No => cell.into(),
        }))
    }
}

/// The rest of a cell such as `-1.5`, `−1,5`, `-$1.50`, `$-1.50` or, as accountants write it, `(1.50)`. `None` if it has
/// no minus sign.
pub(super) fn without_minus(cell: &[u8]) -> Option<&[u8]> {
    if cell.first()?.is_ascii_digit() {
        return None;
    }

    let text = std::str::from_utf8(cell).ok()?.trim_start_matches(is_currency_or_blank);
    let in_brackets = || text.strip_prefix('(')?.strip_suffix(')');
    let rest = text.strip_prefix(['-', '\u{2212}', '\u{2013}']).or_else(in_brackets)?;
    let is_number =
        rest.trim_start_matches(is_currency_or_blank).starts_with(|it: char| it.is_ascii_digit() || it == '.');
    is_number.then_some(rest.as_bytes())
}

/// The cell without its minus sign, if it has one.
pub(super) fn unsigned(cell: &[u8]) -> &[u8] {
    without_minus(cell).unwrap_or(cell)
}

fn is_currency_or_blank(character: char) -> bool {
    matches!(character, '$' | '€' | '£' | '¥' | ' ' | '\u{a0}')
}

/// Whether a cell has no number.
pub(super) fn is_missing(cell: &[u8]) -> bool {
    cell.is_empty() || is_no_number(cell)
}

/// Whether a program wrote this cell for a missing number. Databento and CTP write large numbers for undefined
/// prices. The number of CTP is the largest float, and that of Databento has often been a float on its way.
fn is_no_number(cell: &[u8]) -> bool {
    [&b"nan"[..], b"null", b"none", b"na", b"n/a", b"#n/a", b"\\n", b"-", b"--", b"nat"]
        .iter()
        .any(|word| cell.eq_ignore_ascii_case(word))
        || (cell.starts_with(b"1.7976931348623") && cell.ends_with(b"308"))
        || ((cell.starts_with(b"9.22337") || cell.starts_with(b"922337")) && is_near_i64_max(cell))
}

fn is_near_i64_max(cell: &[u8]) -> bool {
    parse_whole(cell).is_some_and(|number| number / 10_u64.pow(13) == i64::MAX.unsigned_abs() / 10_u64.pow(13))
}

fn ambiguous(field: impl Display, cell: &[u8]) -> Rejection {
    let seen = excerpt(cell);
    let (decimal, whole) = (seen.replace(',', "."), seen.replace([',', '.'], ""));
    Rejection::malformed(format!(
        "{field} {seen:?} can mean {decimal} or {whole}; write it without thousands separator and with a decimal point"
    ))
}

/// Moves the decimal point to the left. Zeros at the end are dropped, because they are not the publisher's.
fn shifted(number: Decimal, shift: u8) -> Option<Decimal> {
    let mut mantissa = number.signed_mantissa();
    let mut scale = number.scale() + shift;
    while scale > 0 && mantissa % 10 == 0 {
        mantissa /= 10;
        scale -= 1;
    }
    Decimal::from_signed_parts(mantissa, scale)
}

/// A number with commas.
enum Separated {
    Number(Decimal),
    /// `1,234`, or `1.234` among decimal commas.
    Ambiguous,
    No,
}

/// Parses a number with a decimal comma, thousands separators or a currency sign.
fn separated(cell: &[u8], decimals: Decimals) -> Separated {
    let bare = bare(cell);
    let cell = bare.as_deref().unwrap_or(cell);
    let Some(last) = cell.iter().rposition(|byte| matches!(byte, b',' | b'.')) else {
        return if bare.is_some() { joined(cell, None) } else { Separated::No };
    };
    let (sign, whole, end) = (cell[last], &cell[..last], &cell[last + 1..]);
    if is_digits(whole) {
        if sign == b'.' && decimals == Decimals::Point {
            return if bare.is_some() { joined(whole, Some(end)) } else { Separated::No };
        }
        if !end.iter().all(|byte| byte.is_ascii_digit() || b"eE+-".contains(byte)) {
            return Separated::No;
        }
        let is_decimal = sign == b',' && (decimals == Decimals::Comma || !may_be_thousands(whole, end));
        return if is_decimal { joined(whole, Some(end)) } else { Separated::Ambiguous };
    }
    let other = if sign == b',' { b'.' } else { b',' };
    match (is_grouped(whole, other), is_grouped(cell, sign)) {
        (true, _) => joined(whole, Some(end)),
        (false, true) => joined(cell, None),
        _ => Separated::No,
    }
}

/// The number without a currency sign and without blanks or apostrophes between thousands. `None` if it has none of them.
fn bare(cell: &[u8]) -> Option<SmallVec<u8, 64>> {
    if cell.iter().all(|byte| byte.is_ascii_digit() || matches!(byte, b',' | b'.')) {
        return None;
    }
    let text = std::str::from_utf8(cell).ok()?.trim_matches(is_currency_or_blank);
    let mut groups = text.split([' ', '\u{a0}', '\u{202f}', '\u{2009}', '\'', '’']);
    let mut bare = SmallVec::from(groups.next()?.as_bytes());
    for group in groups {
        let has_three = group.as_bytes().get(..3).is_some_and(is_digits)
            && !group.as_bytes().get(3).is_some_and(u8::is_ascii_digit);
        if !has_three || !is_digits(&bare) {
            return None;
        }
        bare.extend_from_slice_copy(group.as_bytes());
    }
    let is_part = |byte: &u8| byte.is_ascii_digit() || matches!(byte, b',' | b'.');
    (bare.first().is_some_and(u8::is_ascii_digit) && bare.iter().all(is_part)).then_some(bare)
}

fn is_digits(text: &[u8]) -> bool {
    !text.is_empty() && text.iter().all(u8::is_ascii_digit)
}

/// The digits of a number in plain notation or with an exponent. `written` takes them if the cell has another notation. `None` if the cell
/// is not a number, or is ambiguous.
pub(super) fn plain<'a>(cell: &'a [u8], written: &'a mut Vec<u8>) -> Option<&'a [u8]> {
    if is_digits(cell) || Decimal::parse(cell).is_ok() || parse_whole(cell).is_some() {
        return Some(cell);
    }
    let Separated::Number(number) = separated(cell, Decimals::Point) else { return None };
    number.write(written);
    Some(written)
}

/// The value of a cell in any notation that can mean only one thing.
pub(super) fn value(cell: &[u8]) -> Option<Decimal> {
    Decimal::parse(plain(cell, &mut Vec::new())?).ok()
}

/// The same for a cell that may have a minus sign.
pub(super) fn signed_value(cell: &[u8]) -> Option<Decimal> {
    without_minus(cell).map_or_else(|| value(cell), |digits| value(digits).map(Decimal::negated))
}

/// Whether `whole,end` can be a whole number with a thousands separator.
fn may_be_thousands(whole: &[u8], end: &[u8]) -> bool {
    whole.len() <= 3 && !whole.starts_with(b"0") && end.len() == 3
}

/// Whether the digits are in groups of three.
fn is_grouped(text: &[u8], separator: u8) -> bool {
    let mut groups = text.split(|byte| *byte == separator);
    let first = groups.next().unwrap_or_default();
    let mut count = 0;
    let rest = groups.all(|group| {
        count += 1;
        group.len() == 3 && group.iter().all(u8::is_ascii_digit)
    });
    rest && count > 0 && (1..=3).contains(&first.len()) && first.iter().all(u8::is_ascii_digit)
}

/// Parses the digits of `whole`, and a decimal point before `fraction`.
fn joined(whole: &[u8], fraction: Option<&[u8]>) -> Separated {
    let mut text: SmallVec<u8, 64> = whole.iter().copied().filter(u8::is_ascii_digit).collect();
    if let Some(fraction) = fraction {
        text.push(b'.');
        text.extend_from_slice_copy(fraction);
    }
    Decimal::parse(&text).map_or(Separated::No, Separated::Number)
}

/// Whether a cell looks like a number in any notation.
pub(super) fn is_number(cell: &[u8]) -> bool {
    let cell = unsigned(cell);
    Decimal::parse(cell).is_ok()
        || is_digits(cell)
        || parse_whole(cell).is_some()
        || !matches!(separated(cell, Decimals::Point), Separated::No)
}

/// Whether a cell such as `1,234` can have a decimal comma or a thousands separator.
pub(super) fn is_ambiguous(cell: &[u8]) -> bool {
    matches!(separated(unsigned(cell), Decimals::Point), Separated::Ambiguous)
}

/// Whether a cell is a number with a decimal comma, or with points between its thousands.
pub(super) fn shows_decimal_comma(cell: &[u8]) -> bool {
    let has_two_points = memchr::memchr_iter(b'.', cell).nth(1).is_some();
    decimals_of(cell) == Some(Decimals::Comma) || (has_two_points && is_grouped(cell, b'.'))
}

/// Whether a cell can only have a decimal comma, or only a decimal point. `None` if it has neither, or could have both.
pub(super) fn decimals_of(cell: &[u8]) -> Option<Decimals> {
    let cell = unsigned(cell);
    let bare = bare(cell);
    let cell = bare.as_deref().unwrap_or(cell);
    let last = cell.iter().rposition(|byte| matches!(byte, b',' | b'.'))?;
    let (whole, end) = (&cell[..last], &cell[last + 1..]);
    let is_number = cell.iter().all(|byte| byte.is_ascii_digit() || matches!(byte, b',' | b'.'));
    let only_sign = whole.iter().all(u8::is_ascii_digit);
    if !is_number || whole.is_empty() || (only_sign && may_be_thousands(whole, end)) {
        return None;
    }
    if !only_sign && whole.contains(&cell[last]) {
        return None;
    }
    Some(if cell[last] == b',' { Decimals::Comma } else { Decimals::Point })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(decimals: Decimals, shift: u8, cell: &str) -> String {
        match (Notation { decimals, shift, range: PriceRange::Positive }).parse(Field::Bid, cell.as_bytes()) {
            Ok(number) => number.map_or("none".to_owned(), |number| number.to_string()),
            Err(rejection) => rejection.to_string(),
        }
    }

    #[test]
    fn numbers_with_commas_are_read_if_they_can_mean_one_thing() {
        for (cell, point, comma) in [
            ("1.0825", "1.0825", "mean"),
            ("1,0825", "1.0825", "1.0825"),
            ("0,123", "0.123", "0.123"),
            ("1,234", "mean", "1.234"),
            ("1.234", "1.234", "mean"),
            ("1.234,5", "1234.5", "1234.5"),
            ("1,234.5", "1234.5", "1234.5"),
            ("1,000,000", "1000000", "1000000"),
            ("$1.5", "1.5", "mean"),
            ("1,50 €", "1.50", "1.50"),
            ("45 000,25", "45000.25", "45000.25"),
            ("45\u{a0}000", "45000", "45000"),
            ("1'234'567.5", "1234567.5", "mean"),
            ("12 34", "is not a number such", "is not a number such"),
            ("1,23,4", "is not a number such", "is not a number such"),
            ("12a", "is not a number such", "is not a number such"),
            ("1.2a", "is not a number such", "is not a number such"),
            ("NaN", "none", "none"),
            ("1.7976931348623157e+308", "none", "none"),
            ("7", "7", "7"),
        ] {
            for (decimals, expected) in [(Decimals::Point, point), (Decimals::Comma, comma)] {
                let seen = parse(decimals, 0, cell);
                assert!(
                    seen == expected || (expected.len() > 3 && seen.contains(&format!(" {expected}"))),
                    "{cell} {decimals:?}: {seen}"
                );
            }
        }
        assert_eq!(
            parse(Decimals::Point, 0, "1,234"),
            "bid \"1,234\" can mean 1.234 or 1234; write it without thousands separator and with a decimal point"
        );
    }

    #[test]
    fn fixed_point_prices_are_divided_and_sizes_are_not() {
        assert_eq!(parse(Decimals::Point, 4, "137450"), "13.745");
        assert_eq!(parse(Decimals::Point, 9, "6714750000000"), "6714.75");
        assert_eq!(parse(Decimals::Point, 9, "9223372036854775807"), "none");
        let size = Notation { shift: 4, ..Notation::default() }.parse(Field::BidSize, b"100");
        assert_eq!(size.unwrap().unwrap().to_string(), "100");
    }

    #[test]
    fn only_clear_cells_settle_the_decimal_sign() {
        for (cell, decimals) in [
            ("1,0825", Some(Decimals::Comma)),
            ("1.234,5", Some(Decimals::Comma)),
            ("1.0825", Some(Decimals::Point)),
            ("1,234.5", Some(Decimals::Point)),
            ("1,234", None),
            ("1,234,567", None),
            ("1234", None),
            ("02.01.2024 09:00", None),
        ] {
            assert_eq!(decimals_of(cell.as_bytes()), decimals, "{cell}");
        }
    }
}
