//! Dates, times and time zones in calendar files.

use jiff::{
    civil::Date,
    tz::{TimeZone, TimeZoneDatabase},
};
use serde::Deserialize;

use super::{
    file::Hours,
    hours::{DAY_SECONDS, NOON},
};

/// A time of the day in seconds since midnight, at most 24 hours.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(try_from = "String")]
pub(super) struct Clock(pub(super) u32);

impl TryFrom<String> for Clock {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        seconds(&text).map(Self).ok_or_else(|| format!("{text:?} is not a time of the day, expected for example 16:00"))
    }
}

/// Reads `16:00`, `16:00:00` and `1600`. LEAN writes the end of a day as `1.00:00:00`.
fn seconds(text: &str) -> Option<u32> {
    let text = text.trim();
    if ["1.00:00:00", "1:00:00:00"].contains(&text) {
        return Some(DAY_SECONDS);
    }
    let number = |part: &str| part.parse::<u32>().ok().filter(|_| part.len() <= 2 && !part.starts_with('+'));
    let parts: Vec<_> = text.split(':').collect();
    let (hour, minute, second) = match parts[..] {
        [digits] if digits.len() == 4 && digits.is_ascii() => (number(&digits[..2])?, number(&digits[2..])?, 0),
        [hour, minute] => (number(hour)?, number(minute)?, 0),
        [hour, minute, second] => (number(hour)?, number(minute)?, number(second)?),
        _ => return None,
    };
    let time = hour * 3_600 + minute * 60 + second;
    (minute < 60 && second < 60 && time <= DAY_SECONDS).then_some(time)
}

/// Reads sessions such as `09:30-16:00`, separated by commas. A session that ends before it starts begins on the evening before.
pub(super) fn parse_sessions(text: &str) -> Result<Vec<Hours>, String> {
    text.split(',').map(str::trim).filter(|session| !session.is_empty()).map(parse_session).collect()
}

fn parse_session(text: &str) -> Result<Hours, String> {
    let times = text.split_once(['-', '–']).and_then(|(start, end)| Some((seconds(start)?, seconds(end)?)));
    let (start, end) = times.ok_or_else(|| format!("{text:?} is not a session, expected for example 09:30-16:00"))?;
    let end = if end == 0 { DAY_SECONDS } else { end };
    if start < end {
        return Ok(Hours { time: start..end, is_regular: true, evening: None });
    }
    if start < NOON {
        return Err(format!(
            "the session {text:?} ends before it starts; only a session that starts after noon can begin on the day before"
        ));
    }
    Ok(Hours { time: 0..end, is_regular: true, evening: Some(start) })
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(try_from = "String")]
pub(super) struct LocalDate(pub(super) Date);

impl TryFrom<String> for LocalDate {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        date(text.trim()).map(Self).ok_or_else(|| format!("{text:?} is not a date, expected 2026-12-25 or 12/25/2026"))
    }
}

/// Reads `2026-12-25`, `25.12.2026`, and `12/25/2026` as in LEAN's files.
fn date(text: &str) -> Option<Date> {
    let parts: Vec<_> = text.split(['-', '/', '.']).collect();
    let [first, second, third] = parts[..] else { return None };
    let (year, month, day) = match text.find(['-', '/', '.']).map(|at| &text[at..=at])? {
        _ if first.len() == 4 => (first, second, third),
        "/" => (third, first, second),
        "." => (third, second, first),
        _ => return None,
    };
    Date::new(year.parse().ok().filter(|_| year.len() == 4)?, month.parse().ok()?, day.parse().ok()?).ok()
}

#[derive(Debug, Clone, Deserialize)]
#[serde(try_from = "String")]
pub(super) struct Zone(pub(super) TimeZone);

impl TryFrom<String> for Zone {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let name = text.trim();
        // LEAN writes fixed offsets as `UTC-05`. The signs of the names in the database are the other way round.
        let offset = name.strip_prefix("UTC").and_then(|offset| offset.parse::<i8>().ok());
        let name = match offset {
            Some(hours) => format!("Etc/GMT{:+}", -hours),
            None if name.eq_ignore_ascii_case("UTC") => "Etc/UTC".to_owned(),
            None => name.to_owned(),
        };
        // The database of the system can be missing or old, and all nodes of a cluster need the same days.
        TimeZoneDatabase::bundled()
            .get(&name)
            .map(Self)
            .map_err(|_| format!("{text:?} is not a time zone, expected a name such as America/New_York or UTC"))
    }
}
