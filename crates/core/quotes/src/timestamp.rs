//! The publisher's time: a number since the Unix epoch, whose unit is recognised by its magnitude, or a date with a time zone.

use std::ops::Range;

use jiff::{
    civil::{Date, Time},
    tz::Offset,
};

use crate::{Rejection, decimal::Written};

const RULE: &str = "must be the time since 1970 in seconds, milliseconds, microseconds or nanoseconds, or a date and time with a time zone \
     such as 2024-05-01T09:30:00.250Z";

const SERIAL_RULE: &str = "looks like the date of a spreadsheet or like seconds since midnight; write a date and time with a time zone, such as \
     2024-05-01T09:30:00.250Z, or the time since 1970";

const DIGITS_RULE: &str = "looks like the digits of a date and a time, but a number counts from 1970; write it with a time zone, such as \
     2024-05-01T09:30:00.250Z";

const TICKS_RULE: &str = "looks like the Ticks of .NET, which count from the year 1, but a number counts from 1970; send \
     ToUnixTimeMilliseconds()";

/// The days from 1970 to 2100 as spreadsheets count them.
pub(crate) const SERIAL_DAYS: Range<u128> = 25_569..73_051;

/// The years 2000 to 2050 in the Ticks of .NET. As nanoseconds, they are the first half of 1990.
const DOTNET_TICKS: Range<u64> = 630_822_816_000_000_000..646_602_048_000_000_000;

/// The microseconds from 2001 to 2500. No number that is misread gives a time in this range.
const USUAL_US: Range<i64> = 1_000_000_000_000_000..17_000_000_000_000_000;

/// The unit of a number that counts the time since the Unix epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimeUnit {
    /// As `time.time()` in Python has it.
    Seconds,
    /// As `Date.now()` in JavaScript has it.
    Milliseconds,
    /// The unit of this server.
    Microseconds,
    /// As `time.time_ns()` in Python has it.
    Nanoseconds,
}

/// Smaller numbers are logical clocks, and no times.
const FIRST_TIME: u64 = 100_000_000;

impl TimeUnit {
    /// Recognises the unit of a number by its magnitude. Logical clocks count as microseconds.
    #[must_use]
    pub const fn of(number: u64) -> Self {
        match number {
            0..FIRST_TIME => Self::Microseconds,
            FIRST_TIME..100_000_000_000 => Self::Seconds,
            100_000_000_000..100_000_000_000_000 => Self::Milliseconds,
            100_000_000_000_000..100_000_000_000_000_000 => Self::Microseconds,
            _ => Self::Nanoseconds,
        }
    }

    /// The length of the unit in nanoseconds.
    #[must_use]
    pub const fn nanoseconds(self) -> u32 {
        match self {
            Self::Seconds => 1_000_000_000,
            Self::Milliseconds => 1_000_000,
            Self::Microseconds => 1_000,
            Self::Nanoseconds => 1,
        }
    }
}

/// Converts a time since the Unix epoch to microseconds. Its unit is recognised by its magnitude.
#[must_use]
pub const fn unix_us_of(number: i64) -> i64 {
    // No product overflows, because only small numbers are seconds or milliseconds.
    match TimeUnit::of(number.unsigned_abs()) {
        TimeUnit::Seconds => number * 1_000_000,
        TimeUnit::Milliseconds => number * 1_000,
        TimeUnit::Microseconds => number,
        TimeUnit::Nanoseconds => number.div_euclid(1_000),
    }
}

/// Parses a publisher's time and returns it in microseconds since the Unix epoch. Digits after the microsecond are cut off.
///
/// The text is a number in any [`TimeUnit`], with or without a fraction or an exponent, or a date and time with a time zone in the usual
/// spellings of RFC 3339 and ISO 8601.
///
/// # Errors
/// If the text is neither.
pub fn parse_ts(text: &[u8]) -> Result<i64, Rejection> {
    let number = std::str::from_utf8(text).ok().and_then(|text| text.parse().ok());
    let parsed = number.map(unix_us_of).or_else(|| written_number(text)).or_else(|| date_time(text.trim_ascii()));
    parsed.ok_or_else(|| invalid_ts(RULE, text))
}

/// The rejection of a text that breaks a rule for times. The serial number of a spreadsheet gets an explanation instead.
#[cold]
pub(crate) fn invalid_ts(rule: &'static str, text: &[u8]) -> Rejection {
    let first = text.split(|byte| matches!(byte, b' ' | b',')).next().unwrap_or_default();
    let is_serial = whole_of(first).is_some_and(|whole| SERIAL_DAYS.contains(&whole.into()));
    Rejection::ts(if is_serial { SERIAL_RULE } else { rule }, text)
}

/// Parses the time of a quote as [`parse_ts`] does, and rejects numbers that are not meant as a time since 1970.
pub(crate) fn parse_quote_ts(text: &[u8]) -> Result<i64, Rejection> {
    let micros = parse_ts(text)?;
    if USUAL_US.contains(&micros) {
        return Ok(micros);
    }
    misreading(whole_of(text), micros).map_or(Ok(micros), |rule| Err(Rejection::ts(rule, text)))
}

/// The time of a quote from a number in any unit, as [`unix_us_of`] converts it.
///
/// # Errors
/// If the number is not meant as a time since 1970.
pub fn quote_ts(number: i64) -> Result<i64, Rejection> {
    let micros = unix_us_of(number);
    if USUAL_US.contains(&micros) {
        return Ok(micros);
    }
    misreading(u64::try_from(number).ok(), micros)
        .map_or(Ok(micros), |rule| Err(Rejection::ts(rule, number.to_string().as_bytes())))
}

/// The rule that a time breaks if its number has another meaning. `micros` is the number as a time since 1970.
#[cold]
fn misreading(number: Option<u64>, micros: i64) -> Option<&'static str> {
    let number = number.unwrap_or_default();
    // Digits with seconds give the same microseconds, however many places the fraction has. Digits without seconds have 12 places.
    if is_date_in_digits(micros.unsigned_abs() / 1_000) || is_date_in_digits(number.saturating_mul(100)) {
        return Some(DIGITS_RULE);
    }
    // Real prices of 1990 have no fractions of a second.
    (DOTNET_TICKS.contains(&number) && !number.is_multiple_of(1_000_000_000)).then_some(TICKS_RULE)
}

/// Whether a number is a date and a time from 1990 to 2099 in 14 digits, such as `20240501093000`.
pub(crate) fn is_date_in_digits(number: u64) -> bool {
    let pair = |place: u32| number / 100_u64.pow(place) % 100;
    let is_date = (1990..2100).contains(&(number / 10_u64.pow(10))) && (1..=12).contains(&pair(4));
    is_date && (1..=31).contains(&pair(3)) && pair(2) < 24 && pair(1) < 60 && pair(0) < 60
}

/// The digits of a number before its point.
fn whole_of(text: &[u8]) -> Option<u64> {
    Written::read(text).filter(|written| !written.is_negative())?.whole()?.try_into().ok()
}

/// Parses a number with a fraction or an exponent, such as `1714555800.25` or `1.71455580025E9`.
fn written_number(text: &[u8]) -> Option<i64> {
    let written = Written::read(text).filter(|written| !written.is_negative())?;
    let whole = written.whole()?;
    let unit = TimeUnit::of(u64::try_from(whole).unwrap_or(u64::MAX));
    // A logical clock counts in whole numbers. A fraction here is the time since the start of a program.
    if whole < u128::from(FIRST_TIME) && written.continues_after(0) {
        return None;
    }
    let unit = u128::from(unit.nanoseconds());
    let nanoseconds = whole.checked_mul(unit)? + written.decimals(9) * unit / 1_000_000_000;
    i64::try_from(nanoseconds / 1_000).ok()
}

/// Parses a date and time with a time zone. The signs between the numbers can be absent, as in `20240501T093000Z`.
fn date_time(text: &[u8]) -> Option<i64> {
    let mut rest = Cursor(text);
    let year = rest.number(4)?;
    let has_hyphens = rest.skip(b"-");
    let month = rest.number(2)?;
    if rest.skip(b"-") != has_hyphens {
        return None;
    }
    let day = rest.number(2)?;
    if !rest.skip(b"Tt ") {
        return None;
    }
    let hour = rest.number(2)?;
    let has_colons = rest.skip(b":");
    let minute = rest.number(2)?;
    let has_seconds = if has_colons { rest.skip(b":") } else { rest.0.first()?.is_ascii_digit() };
    let (second, micros) = if has_seconds { (rest.number(2)?, rest.fraction()?) } else { (0, 0) };
    // A leap second counts as the first second of the next minute.
    if civil_date(year, month, day).is_none() || hour > 23 || minute > 59 || second > 60 {
        return None;
    }
    let seconds = days_from_civil(year, month, day) * 86_400 + hour * 3_600 + minute * 60 + second - rest.offset()?;
    seconds.checked_mul(1_000_000)?.checked_add(micros)
}

/// The part of a date that is not read yet.
struct Cursor<'a>(&'a [u8]);

impl Cursor<'_> {
    /// Reads a number with exactly this many digits.
    fn number(&mut self, digits: usize) -> Option<i64> {
        let (number, rest) = self.0.split_at_checked(digits)?;
        self.0 = rest;
        number.iter().try_fold(0, |value, byte| byte.is_ascii_digit().then(|| value * 10 + i64::from(byte - b'0')))
    }

    /// Skips one of these characters. Returns whether there was one.
    fn skip(&mut self, any: &[u8]) -> bool {
        let found = self.0.first().is_some_and(|byte| any.contains(byte));
        self.0 = &self.0[usize::from(found)..];
        found
    }

    /// Reads a fraction of a second, if there is one, as microseconds.
    fn fraction(&mut self) -> Option<i64> {
        if !self.skip(b".,") {
            return Some(0);
        }
        let places = self.0.iter().take_while(|byte| byte.is_ascii_digit()).count();
        let kept = places.min(6);
        let missing = u32::try_from(6 - kept).ok()?;
        let rest = &self.0[places..];
        let micros = self.number(kept)? * 10_i64.pow(missing);
        self.0 = rest;
        (places > 0).then_some(micros)
    }

    /// Reads the time zone up to the end. Returns its offset from UTC in seconds.
    fn offset(mut self) -> Option<i64> {
        // Some programs add the name of the zone: `Z[UTC]`, `+02:00[Europe/Berlin]`, `+0200 CEST`. The offset before it says enough.
        if let Some(start) = self.0.iter().position(|byte| *byte == b'[').filter(|_| self.0.ends_with(b"]")) {
            self.0 = &self.0[..start];
        }
        let has_space = self.skip(b" ");
        if [&b"Z"[..], b"UTC", b"GMT"].iter().any(|utc| self.0.eq_ignore_ascii_case(utc)) {
            return Some(0);
        }
        let sign = if self.skip(b"-") {
            -1
        } else if self.skip(b"+") || has_space {
            // In the query of a URL, a plus sign means a space.
            1
        } else {
            return None;
        };
        let hours = self.number(2)?;
        let has_minutes = self.skip(b":") || self.0.first().is_some_and(u8::is_ascii_digit);
        let minutes = if has_minutes { self.number(2)? } else { 0 };
        let is_end = self.0.is_empty() || is_zone_name(self.0);
        (is_end && hours < 24 && minutes < 60).then_some(sign * (hours * 3_600 + minutes * 60))
    }
}

/// Whether a text is a space and an abbreviation such as `CEST`.
fn is_zone_name(text: &[u8]) -> bool {
    let name = text.strip_prefix(b" ").unwrap_or_default();
    (1..=5).contains(&name.len()) && name.iter().all(u8::is_ascii_uppercase)
}

fn civil_date(year: i64, month: i64, day: i64) -> Option<Date> {
    Date::new(year.try_into().ok()?, month.try_into().ok()?, day.try_into().ok()?).ok()
}

/// The number of days from 1970-01-01 to a date of the Gregorian calendar. Days after the end of a month continue into the next one.
/// The result is 0 if the month does not exist, or if the year has more than four digits.
#[must_use]
pub fn days_from_civil(year: i64, month: i64, day: i64) -> i64 {
    // The timestamps of jiff end before 9999-12-31, which clients write for "no end". The first of its month is in range.
    let first = civil_date(year, month, 1).and_then(|date| Offset::UTC.to_timestamp(date.to_datetime(Time::MIN)).ok());
    first.map_or(0, |first| first.as_second() / 86_400 + day - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAY: i64 = 1_714_555_800_250_000;

    #[track_caller]
    fn check(cases: &[(&str, i64)]) {
        for (text, expected) in cases {
            assert_eq!(parse_ts(text.as_bytes()), Ok(*expected), "{text}");
        }
    }

    #[test]
    fn unit_of_a_number_is_recognised_by_its_magnitude() {
        check(&[
            ("0", 0),
            ("99999999", 99_999_999),
            ("100000000", 100_000_000_000_000),
            ("99999999999", 99_999_999_999_000_000),
            ("100000000000", 100_000_000_000_000),
            ("99999999999999", 99_999_999_999_999_000),
            ("100000000000000", 100_000_000_000_000),
            ("99999999999999999", 99_999_999_999_999_999),
            ("100000000000000000", 100_000_000_000_000),
            ("9223372036854775807", 9_223_372_036_854_775),
            ("10000000000000000000", 10_000_000_000_000_000),
            ("1714555800", 1_714_555_800_000_000),
            ("1714555800250", MAY),
            ("1714555800250000", MAY),
            ("1714555800250000999", MAY),
            ("-1714555800", -1_714_555_800_000_000),
        ]);
    }

    #[test]
    fn numbers_can_have_a_fraction_or_an_exponent() {
        check(&[
            ("1714555800.25", MAY),
            ("1714555800.2500009", MAY),
            ("1626992741.06217", 1_626_992_741_062_170),
            ("1714555800250.0", MAY),
            ("1714555800250.123", MAY + 123),
            ("1714555800250000.75", MAY),
            ("1.71455580025E9", MAY),
            ("1.71455580025e+12", MAY),
            ("1.71455580025E15", MAY),
            ("1.71455580025E18", MAY),
            ("17.0", 17),
            ("1e9", 1_000_000_000_000_000),
            (" 1714555800 ", 1_714_555_800_000_000),
        ]);
    }

    #[test]
    fn dates_with_a_time_zone_parse_in_the_usual_spellings() {
        check(&[
            ("1970-01-01T00:00:00Z", 0),
            ("2024-05-01T09:30:00.250Z", MAY),
            ("2024-05-01T11:30:00.25+02:00", MAY),
            ("2024-05-01 04:00:00.250000999-05:30", MAY),
            ("2024-05-01T09:30:00.25+0000", MAY),
            ("2024-05-01T09:30:00.25+00", MAY),
            ("2024-05-01T04:00:00.25-0530", MAY),
            ("2024-05-01t09:30:00,250z", MAY),
            ("2024-05-01 09:30:00.25 +0000", MAY),
            ("2024-05-01 09:30:00.25 UTC", MAY),
            ("2024-05-01 11:30:00.25 +0200 CEST", MAY),
            ("2024-05-01T11:30:00.25+02:00[Europe/Berlin]", MAY),
            ("2024-05-01T09:30:00.25Z[UTC]", MAY),
            ("2024-05-01T11:30:00.25 02:00", MAY),
            ("20240501T093000.250Z", MAY),
            ("2024-05-01T09:30Z", MAY - 250_000),
            ("20240501T0930Z", MAY - 250_000),
            ("2000-02-29T23:59:60Z", 951_868_800_000_000),
            ("2024-12-31T00:00:00Z", 1_735_603_200_000_000),
            ("1970-06-01T00:00:00Z", 13_046_400_000_000),
        ]);
    }

    #[test]
    fn all_days_with_a_year_of_four_digits_are_counted() {
        check(&[("0000-01-01T00:00:00Z", -62_167_219_200_000_000), ("9999-12-31T23:59:59Z", 253_402_300_799_000_000)]);
        assert_eq!(days_from_civil(2023, 2, 31), days_from_civil(2023, 3, 3));
    }

    #[test]
    fn unclear_times_are_rejected() {
        for text in [
            "",
            "now",
            "1.5",
            "12345.678",
            "-1714555800.5",
            "1e99",
            "2024-05-01",
            "2024-05-01T09:30:00",
            "2024-05-01T09:30",
            "20240501T093000",
            "2024-0501T09:30:00Z",
            "202405-01T09:30:00Z",
            "2024-13-01T00:00:00Z",
            "2023-02-29T00:00:00Z",
            "2024-05-01T24:00:00Z",
            "2024-05-01T09:30:00.Z",
            "2024-05-01T09:30.5Z",
            "2024-05-01T09:30:00+2:00",
            "2024-05-01T09:30:00+",
            "2024-05-01T09:30:00Zulu",
            "2024-05-01T09:30:00 CEST",
            "2024-05-01T09:30:00[Europe/Berlin]",
            ":",
        ] {
            let parsed = parse_ts(text.as_bytes());
            assert!(parsed.as_ref().is_err_and(|error| error.code() == "invalid_ts"), "{text}: {parsed:?}");
        }
    }

    proptest::proptest! {
        #[test]
        fn parser_accepts_arbitrary_text(text in "[0-9TZ:+. -]{0,40}") {
            let _ = parse_ts(text.as_bytes());
        }
    }
}
