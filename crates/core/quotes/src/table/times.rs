//! Calendar spellings that only tables have. They are written again as RFC 3339, which [`parse_ts`] reads.

use smallvec::SmallVec;

use super::{
    RowTime,
    columns::zone_minutes,
    numbers,
    small_times::{SmallTime, UNIX_TIMES_START},
};
use crate::{
    Decimal, Rejection, parse_ts, parse_whole,
    rejection::excerpt,
    timestamp::{self, invalid_ts, parse_quote_ts},
};

/// The order of day and month in dates such as `01/02/2024`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DateOrder {
    DayFirst,
    MonthFirst,
}

/// The notation of the times in a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Calendar {
    /// `None` if the table has not shown it.
    pub(super) order: Option<DateOrder>,
    /// The time zone of times that do not name one, in minutes from UTC.
    pub(super) zone: Option<i64>,
    /// Whether a time without a time zone is an error.
    pub(super) needs_zone: bool,
    pub(super) small: SmallTime,
}

const MICROSECONDS: i64 = 1_000;
const MINUTE_NS: i64 = 60_000_000_000;

const RULE: &str = "is not a time such as 2024-05-01T09:30:00.250Z, 01.05.2024 09:30:00.250, or seconds since 1970";

const RANGE_RULE: &str = "is out of range for its unit, and too small for the time since 1970";

pub(super) const ZONE_RULE: &str =
    "needs a date and a time zone, such as 2024-05-01T09:30:00.250Z or +02:00 at the end";

impl Calendar {
    /// Parses a time in any spelling.
    pub(super) fn parse(&self, cell: &[u8]) -> Result<RowTime, Rejection> {
        let mut written = Vec::new();
        let Some(digits) = numbers::plain(cell, &mut written) else { return self.calendar(cell) };
        let number = Decimal::parse(digits).ok();
        if let Some(time) = number.and_then(|number| self.small.time(number)) {
            return Ok(self.in_zone(time));
        }
        if self.small == SmallTime::DateDigits {
            return self.calendar(digits.strip_suffix(b".0").unwrap_or(digits));
        }
        // Other programs write Unix times, so a small number is not a logical clock here.
        if number.is_some_and(|number| number.times(1) < UNIX_TIMES_START) {
            return Err(Rejection::ts(RANGE_RULE, cell));
        }
        self.parse_ts(digits)
    }

    pub(super) fn in_zone(&self, time: RowTime) -> RowTime {
        match (time, self.zone) {
            (RowTime::Local(time), Some(zone)) => RowTime::Utc(time.saturating_sub(zone * MINUTE_NS)),
            _ => time,
        }
    }

    /// Parses the publisher's time. Numbers mean the same as in all other formats.
    pub(super) fn parse_ts(&self, cell: &[u8]) -> Result<RowTime, Rejection> {
        match parse_quote_ts(cell) {
            _ if is_date_in_digits(cell) => self.calendar(cell),
            Ok(micros) => nanoseconds(micros, cell).map(RowTime::Utc),
            // A number that is not a time is not a date either.
            Err(rejection) if Decimal::parse(cell).is_ok() => Err(rejection),
            Err(_) => self.calendar(cell),
        }
    }

    /// Parses a date and a time of day from two cells.
    pub(super) fn join(&self, date: &[u8], clock: &[u8]) -> Result<RowTime, Rejection> {
        if self.small == SmallTime::Days {
            return self.add(date, clock);
        }
        let mut cell = SmallVec::<u8, 64>::from(date);
        cell.push(b' ');
        cell.extend_from_slice_copy(clock);
        self.calendar(&cell)
    }

    /// Adds a time of day to a date. A spreadsheet can write each of them as a number of days.
    fn add(&self, date: &[u8], clock: &[u8]) -> Result<RowTime, Rejection> {
        match (self.parse(date)?, self.parse(clock)?) {
            (RowTime::Utc(day), RowTime::OfDay(time)) => Ok(RowTime::Utc(day.saturating_add(time))),
            (RowTime::Local(day), RowTime::OfDay(time)) => Ok(RowTime::Local(day.saturating_add(time))),
            (RowTime::OfDay(_), _) => Err(Rejection::ts(RULE, date)),
            _ => Err(Rejection::ts(RULE, clock)),
        }
    }

    fn calendar(&self, cell: &[u8]) -> Result<RowTime, Rejection> {
        let invalid = || invalid_ts(RULE, cell);
        let text = std::str::from_utf8(cell).map_err(|_| invalid())?;
        let (date, clock) = split_date(text).ok_or_else(invalid)?;
        let clock = Clock::parse(clock).ok_or_else(invalid)?;
        let zone = clock.zone.or(self.zone);
        if self.needs_zone && (zone.is_none() || date.is_none()) {
            return Err(invalid_ts(ZONE_RULE, cell));
        }
        let Some(date) = date else { return clock.of_day().ok_or_else(invalid) };
        let date = Date::parse(date).ok_or_else(invalid)?.in_order(self.order).ok_or_else(|| ambiguous(date))?;
        let time = clock.on(date, zone.unwrap_or(0)).ok_or_else(invalid)?;
        nanoseconds(time, cell).map(if zone.is_some() { RowTime::Utc } else { RowTime::Local })
    }
}

fn nanoseconds(micros: i64, cell: &[u8]) -> Result<i64, Rejection> {
    micros
        .checked_mul(MICROSECONDS)
        .ok_or_else(|| Rejection::ts("must be between the years 1970 and 2262 in a table", cell))
}

pub(super) fn ambiguous(date: &str) -> Rejection {
    Rejection::malformed(format!(
        "the date {:?} can begin with the day or the month; write it as 2024-12-31",
        excerpt(date.as_bytes())
    ))
}

/// Whether these are the digits of a date and a time in a row. As a Unix time, they would be decades or centuries away.
fn is_date_in_digits(cell: &[u8]) -> bool {
    if !cell.starts_with(b"19") && !cell.starts_with(b"20") {
        return false;
    }
    match cell.iter().take_while(|byte| byte.is_ascii_digit()).count() {
        14 | 17 | 20 => true,
        12 => parse_whole(cell).is_some_and(|minute| timestamp::is_date_in_digits(minute.saturating_mul(100))),
        _ => false,
    }
}

/// Splits a text into date and time of day. The date is `None` if there is only a time of day.
fn split_date(text: &str) -> Option<(Option<&str>, &str)> {
    if text.len() >= 12 && text.bytes().take(12).all(|byte| byte.is_ascii_digit()) {
        return Some((Some(text.get(..8)?), text.get(8..)?));
    }
    if let Some(end) = end_of_words(text) {
        return Some((Some(&text[..end]), text[end..].trim_start()));
    }
    let is_end = |(at, letter): (usize, char)| match letter {
        ' ' => true,
        // `D` is the separator of kdb+.
        'T' | 't' | 'D' => text.as_bytes().get(at + 1).is_some_and(u8::is_ascii_digit),
        _ => false,
    };
    let end = text.char_indices().find(|&letter| is_end(letter)).map_or(text.len(), |(at, _)| at);
    let (first, rest) = text.split_at(end);
    if first.contains(':') {
        return Some((None, text));
    }
    Some((Some(first), rest.get(1..).unwrap_or_default().trim_start()))
}

/// The end of a date such as `31 Jan 2024`.
fn end_of_words(text: &str) -> Option<usize> {
    let mut words = text.splitn(4, ' ');
    let (day, name, year) = (words.next()?, words.next()?, words.next()?);
    let is_date = integer(day).is_some() && integer(name).is_none() && month(name).is_some() && year.len() == 4;
    is_date.then_some(day.len() + name.len() + year.len() + 2)
}

/// The numbers of a date as they are written.
enum Date {
    Ordered([i64; 3]),
    /// Year, and two numbers of which one is the day.
    Unordered(i64, i64, i64),
}

impl Date {
    fn parse(text: &str) -> Option<Self> {
        if text.len() == 8 && text.bytes().all(|byte| byte.is_ascii_digit()) {
            return Some(Self::Ordered([integer(&text[..4])?, integer(&text[4..6])?, integer(&text[6..])?]));
        }
        let separator = text.bytes().find(|byte| matches!(byte, b'-' | b'/' | b'.' | b' '))?;
        let mut parts = text.split(char::from(separator));
        let (first, second, third) = (parts.next()?, parts.next()?, parts.next()?);
        if parts.next().is_some() {
            return None;
        }
        if first.len() == 4 {
            return Some(Self::Ordered([integer(first)?, month(second)?, integer(third)?]));
        }
        let year = integer(third).filter(|_| third.len() == 4)?;
        if separator == b'.' || integer(second).is_none() {
            return Some(Self::Ordered([year, month(second)?, integer(first)?]));
        }
        Some(Self::Unordered(year, integer(first)?, integer(second)?))
    }

    /// Year, month and day. `None` if the order is not known.
    fn in_order(self, order: Option<DateOrder>) -> Option<[i64; 3]> {
        match self {
            Self::Ordered(date) => Some(date),
            Self::Unordered(year, first, second) => match order.or_else(|| order_of(first, second))? {
                DateOrder::DayFirst => Some([year, second, first]),
                DateOrder::MonthFirst => Some([year, first, second]),
            },
        }
    }
}

/// The order of two numbers, if only one of them can be a month.
fn order_of(first: i64, second: i64) -> Option<DateOrder> {
    match (first > 12, second > 12) {
        (true, false) => Some(DateOrder::DayFirst),
        (false, true) => Some(DateOrder::MonthFirst),
        _ if first == second => Some(DateOrder::DayFirst),
        _ => None,
    }
}

/// The order of day and month, as far as one cell shows it.
pub(super) enum OrderHint<'a> {
    Known(DateOrder),
    /// The date has no fixed order, and this cell does not settle it.
    Open(&'a str),
}

/// The order of day and month in this cell. `None` if the cell has no such date.
pub(super) fn order_hint(cell: &[u8]) -> Option<OrderHint<'_>> {
    let (date, _) = split_date(std::str::from_utf8(cell).ok()?)?;
    let date = date?;
    match Date::parse(date)? {
        Date::Unordered(_, first, second) if first != second => {
            Some(order_of(first, second).map_or(OrderHint::Open(date), OrderHint::Known))
        }
        _ => None,
    }
}

/// The time zone that a cell names, in minutes from UTC.
pub(super) fn written_zone(cell: &[u8]) -> Option<i64> {
    Clock::parse(split_date(std::str::from_utf8(cell).ok()?)?.1)?.zone
}

/// Whether a cell has a date and a time of day.
pub(super) fn is_calendar(cell: &[u8]) -> bool {
    let any_order = Calendar { order: Some(DateOrder::DayFirst), ..Calendar::default() };
    let other_order = Calendar { order: Some(DateOrder::MonthFirst), ..Calendar::default() };
    [any_order, other_order].iter().any(|calendar| calendar.calendar(cell).is_ok())
}

/// Whether a cell has only a time of day: `09:30:00`, `093000` or `093000250`.
pub(super) fn is_clock(cell: &[u8]) -> bool {
    let text = std::str::from_utf8(cell).unwrap_or_default();
    !text.is_empty() && !text.contains(['-', '/']) && Clock::parse(text).is_some_and(|clock| clock.of_day().is_some())
}

fn integer(text: &str) -> Option<i64> {
    (text.len() <= 4 && text.bytes().all(|byte| byte.is_ascii_digit())).then(|| text.parse().ok())?
}

fn month(text: &str) -> Option<i64> {
    const MONTHS: [&str; 12] = ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];
    let named = || (1..).zip(MONTHS).find(|(_, name)| text.eq_ignore_ascii_case(name)).map(|(number, _)| number);
    integer(text).or_else(named)
}

/// A time of day: `9:30`, `09:30:00.250`, `093000250`, `9:30:00 PM`, each with an optional zone.
#[derive(Default)]
struct Clock {
    hour: i64,
    minute: i64,
    second: i64,
    /// The digits after the second.
    fraction: SmallVec<u8, 16>,
    zone: Option<i64>,
}

impl Clock {
    fn parse(text: &str) -> Option<Self> {
        let mut clock = Self::default();
        let end = text.find(|c: char| !matches!(c, '0'..='9' | ':' | '.' | ',')).unwrap_or(text.len());
        let (digits, suffix) = (&text[..end], text[end..].trim());
        if digits.is_empty() {
            return suffix.is_empty().then_some(clock);
        }
        let (whole, fraction) = digits.split_once(['.', ',']).unwrap_or((digits, ""));
        let mut fraction = fraction;
        if whole.contains(':') {
            let mut parts = whole.split(':');
            clock.hour = integer(parts.next()?)?;
            clock.minute = integer(parts.next()?)?;
            clock.second = parts.next().map_or(Some(0), integer)?;
            // Some programs write a colon before the milliseconds.
            fraction = parts.next().unwrap_or(fraction);
        } else {
            if !matches!(whole.len(), 4 | 6 | 9 | 12 | 15) {
                return None;
            }
            clock.hour = integer(&whole[..2])?;
            clock.minute = integer(&whole[2..4])?;
            clock.second = whole.get(4..6).map_or(Some(0), integer)?;
            fraction = whole.get(6..).filter(|rest| !rest.is_empty()).unwrap_or(fraction);
        }
        clock.fraction = fraction.bytes().take(9).collect();
        let suffix = clock.twelve_hours(suffix)?;
        clock.zone = if suffix.is_empty() { None } else { Some(zone(suffix)?) };
        clock.fraction.iter().all(u8::is_ascii_digit).then_some(clock)
    }

    /// Applies `AM` or `PM`. Returns the rest of the text.
    fn twelve_hours<'a>(&mut self, suffix: &'a str) -> Option<&'a str> {
        let half = match suffix.get(..2) {
            Some(half) if half.eq_ignore_ascii_case("am") => 0,
            Some(half) if half.eq_ignore_ascii_case("pm") => 12,
            _ => return Some(suffix),
        };
        self.hour = (1..=12).contains(&self.hour).then_some(self.hour % 12 + half)?;
        Some(suffix[2..].trim_start())
    }

    /// The time without a day.
    fn of_day(&self) -> Option<RowTime> {
        let time = self.on([1970, 1, 1], 0)?;
        Some(RowTime::OfDay(time * MICROSECONDS))
    }

    /// The time on a day, in microseconds since the Unix epoch.
    fn on(&self, [year, month, day]: [i64; 3], zone: i64) -> Option<i64> {
        let mut text = SmallVec::<u8, 64>::new();
        for (number, digits, end) in [
            (year, 4, b'-'),
            (month, 2, b'-'),
            (day, 2, b'T'),
            (self.hour, 2, b':'),
            (self.minute, 2, b':'),
            (self.second, 2, b'.'),
        ] {
            push_number(&mut text, number, digits)?;
            text.push(end);
        }
        text.push(b'0');
        text.truncate(text.len() - usize::from(!self.fraction.is_empty()));
        text.extend_from_slice_copy(&self.fraction);
        text.push(b'Z');
        parse_ts(&text).ok()?.checked_sub(zone * 60_000_000)
    }
}

/// Appends a number with this many digits. `None` if it has more.
fn push_number(text: &mut SmallVec<u8, 64>, number: i64, digits: u32) -> Option<()> {
    for place in (0..digits).rev() {
        text.push(b'0' + u8::try_from(number / 10_i64.pow(place) % 10).ok()?);
    }
    (number < 10_i64.pow(digits)).then_some(())
}

/// Parses a time zone after a time: `Z`, `UTC`, `GMT+0100`, `+01:00`, `EST`.
fn zone(text: &str) -> Option<i64> {
    if text == "EST" {
        return Some(-5 * 60);
    }
    let offset = text.strip_prefix("GMT").or_else(|| text.strip_prefix("UTC")).unwrap_or(text);
    if offset.is_empty() { Some(0) } else { zone_minutes(offset) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1_000_000_000;
    /// 2024-02-01T09:30:00Z
    const TIME: i64 = 1_706_779_800;

    fn parse(cell: &str) -> RowTime {
        Calendar::default().parse(cell.as_bytes()).unwrap_or_else(|error| panic!("{cell}: {error}"))
    }

    #[test]
    fn calendar_spellings_mean_the_same_time() {
        for cell in [
            "2024-02-01T09:30:00Z",
            "2024-02-01 09:30:00+0000",
            "2024-02-01 10:30:00.000 GMT+0100",
            "01.02.2024 11:30:00.000 GMT+0200",
            "2024-02-01 04:30:00 EST",
            "1706779800",
            "1706779800.0",
        ] {
            assert_eq!(parse(cell), RowTime::Utc(TIME * SECOND), "{cell}");
        }
        for cell in [
            "2024-02-01 09:30",
            "2024.02.01 09:30:00",
            "2024/02/01 9:30:00 AM",
            "20240201 093000",
            "20240201 09:30:00",
            "202402010930",
            "20240201093000",
            "20240201093000000",
            "1.2.2024 09:30:00:000",
            "01-Feb-2024 09:30:00",
            "2024-02-01D09:30:00.000000000",
            "1 Feb 2024 09:30:00",
        ] {
            assert_eq!(parse(cell), RowTime::Local(TIME * SECOND), "{cell}");
        }
    }

    #[test]
    fn small_numbers_and_clocks_are_times_of_day() {
        for cell in ["34200000.25", "34200000,25", "34.200.000,25", "34\u{a0}200\u{a0}000,25", "3.420000025E+07"] {
            assert_eq!(parse(cell), RowTime::OfDay(34_200_000_250_000), "{cell}");
        }
        assert_eq!(parse("42.4312"), RowTime::OfDay(42_431_200));
        assert_eq!(parse("86399999"), RowTime::OfDay(86_399_999_000_000));
        assert_eq!(parse("00:00:42.5"), RowTime::OfDay(42_500_000_000));
        assert_eq!(parse("12:00:00 am"), RowTime::OfDay(0));
    }

    #[test]
    fn fractions_have_the_unit_of_the_whole_number() {
        assert_eq!(parse("1706779800.25"), RowTime::Utc(TIME * SECOND + 250_000_000));
        assert_eq!(parse("1706779800000.25"), RowTime::Utc(TIME * SECOND + 250_000));
        assert_eq!(parse("1706779800000000000"), RowTime::Utc(TIME * SECOND));
    }

    #[test]
    fn day_and_month_are_not_guessed() {
        let time = |order, cell: &str| Calendar { order, zone: Some(0), ..Calendar::default() }.parse(cell.as_bytes());
        assert_eq!(time(Some(DateOrder::DayFirst), "01/02/2024 09:30:00"), Ok(RowTime::Utc(TIME * SECOND)));
        assert_eq!(time(Some(DateOrder::MonthFirst), "02/01/2024 09:30:00"), Ok(RowTime::Utc(TIME * SECOND)));
        let error = time(None, "01/02/2024 09:30:00").unwrap_err().to_string();
        assert_eq!(error, "the date \"01/02/2024\" can begin with the day or the month; write it as 2024-12-31");
        assert!(time(None, "31/01/2024 09:30:00").is_ok() && time(None, "02/02/2024").is_ok());
        assert!(matches!(order_hint(b"31/01/2024 09:30"), Some(OrderHint::Known(DateOrder::DayFirst))));
        assert!(matches!(order_hint(b"01-02-2024 09:30"), Some(OrderHint::Open("01-02-2024"))));
        assert!(order_hint(b"2024-02-01").is_none() && order_hint(b"01.02.2024").is_none());
    }

    #[test]
    fn other_texts_are_no_times() {
        for cell in ["", "soon", "24:61", "2024-02-30 09:30", "1/2/24 09:30", "09:30 CET", "2024-02-01 13:00 PM", "-5"]
        {
            assert!(Calendar::default().parse(cell.as_bytes()).is_err(), "{cell}");
        }
    }

    proptest::proptest! {
        #[test]
        fn parser_accepts_arbitrary_text(text in "[0-9TZ:+. /APM-]{0,40}|.{0,20}") {
            let _ = Calendar::default().parse(text.as_bytes());
            let _ = order_hint(text.as_bytes());
        }
    }
}
