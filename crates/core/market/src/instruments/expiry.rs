//! The last day of a contract, in the spellings of exchanges and vendors.

use std::{fmt, ops::Range, str::FromStr};

use serde::{Serialize, Serializer};
use tickwire_bars::Interval;
use tickwire_calendar::{MarketHours, date_of, parse_day, start_of_day};

use crate::parse_ts;

const DAY_US: i64 = Interval::Day.micros();
const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];

/// From 1980-01-02 to the end of 2199. Vendors use earlier and later dates for instruments that never expire.
const REAL_DAYS: Range<i64> = 3_653 * DAY_US..84_006 * DAY_US;

/// A date in the zone of the contract's market, as midnight UTC in microseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Expiry(i64);

/// A text is not a date, or its day and month could be swapped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("expected a date such as 2027-03-19")]
pub struct ExpiryError;

/// How a column writes dates such as `03/04/2027`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DateOrder {
    MonthFirst,
    DayFirst,
}

impl DateOrder {
    /// The order of a column, if only one fits all its dates.
    pub(super) fn of<'a>(texts: impl Iterator<Item = &'a str>) -> Option<Self> {
        let mut orders = texts.filter_map(|text| match slashed_days(without_time(text)?)? {
            [Some(_), None] => Some(Self::MonthFirst),
            [None, Some(_)] => Some(Self::DayFirst),
            _ => None,
        });
        let first = orders.next()?;
        orders.all(|order| order == first).then_some(first)
    }
}

impl Expiry {
    /// Whether the date is over in a market: at midnight, or when the night session of the next day opens.
    #[must_use]
    pub fn is_over<'a>(self, time_us: i64, hours: impl FnOnce() -> Option<&'a MarketHours>) -> bool {
        let next_day = self.0 + DAY_US;
        // No zone and no weekend moves the end that far, and most contracts then need no calendar.
        let is_near = time_us.abs_diff(next_day) < 7 * DAY_US.unsigned_abs();
        time_us >= if is_near { start_of_day(next_day, hours()) } else { next_day }
    }

    /// Noon UTC of the date, in seconds since the Unix epoch. That is the same date in nearly all zones.
    #[must_use]
    pub fn noon_s(self) -> i64 {
        (self.0 + DAY_US / 2) / 1_000_000
    }

    /// Vendors write these for instruments that never expire.
    pub(super) fn is_placeholder(text: &str) -> bool {
        matches!(text, "0" | "0.0" | "00000000" | "-1" | "-1.0" | "2147483647" | "18446744073709551615")
            || text.parse().is_ok_and(|Self(day)| !REAL_DAYS.contains(&day))
    }

    /// Reads `2027-03-19`, `20270319`, `19.03.2027`, `3/19/2027`, `19-Mar-2027`, `19MAR2027`, `March 19, 2027` and Unix
    /// times. A time of day is ignored.
    pub(super) fn read(text: &str, order: Option<DateOrder>) -> Option<Self> {
        let date = without_time(text)?;
        let day = parse_day(date).or_else(|| with_month_name(date)).or_else(|| with_slashes(date, order));
        day.or_else(|| of_long_number(date)).map(Self)
    }
}

impl FromStr for Expiry {
    type Err = ExpiryError;

    fn from_str(text: &str) -> Result<Self, ExpiryError> {
        Self::read(text, None).ok_or(ExpiryError)
    }
}

impl fmt::Display for Expiry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&date_of(self.0))
    }
}

impl Serialize for Expiry {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

fn without_time(text: &str) -> Option<&str> {
    let text = text.trim();
    let date = text.split_once(':').map_or(Some(text), |(with_hour, _)| Some(with_hour.rsplit_once([' ', 'T'])?.0))?;
    // Spreadsheets and pandas write whole numbers like this.
    Some(date.strip_suffix(".0").unwrap_or(date))
}

fn with_month_name(text: &str) -> Option<i64> {
    let text = text.to_ascii_lowercase();
    let mut words = text.split(|it: char| !it.is_ascii_alphabetic()).filter(|word| word.len() >= 3);
    let month = words.find_map(|word| MONTHS.iter().position(|month| month.starts_with(word)))? + 1;

    let numbers: Vec<_> = text.split(|it: char| !it.is_ascii_digit()).filter(|part| !part.is_empty()).collect();
    match numbers[..] {
        [year, day] | [day, year] if year.len() == 4 && day.len() <= 2 => parse_day(&format!("{year}-{month}-{day}")),
        // Excel shortens the year.
        [day, year] if year.len() == 2 && text.starts_with(day) => parse_day(&format!("20{year}-{month}-{day}")),
        _ => None,
    }
}

/// Reads a date with the year at its end, if the order is known or only one of the other numbers can be the month.
fn with_slashes(text: &str, order: Option<DateOrder>) -> Option<i64> {
    match (slashed_days(text)?, order) {
        ([day, _], Some(DateOrder::MonthFirst)) | ([_, day], Some(DateOrder::DayFirst)) => day,
        ([Some(one), Some(other)], None) if one != other => None,
        ([one, other], None) => one.or(other),
    }
}

/// The day if the month comes first, and the day if it comes second.
fn slashed_days(text: &str) -> Option<[Option<i64>; 2]> {
    let [first, second, year] = text.split(['/', '-']).collect::<Vec<_>>()[..] else { return None };
    Some([(first, second), (second, first)].map(|(month, day)| parse_day(&format!("{year}-{month}-{day}"))))
}

/// Reads a date with its time of day, such as `202703191600`, or a Unix time.
fn of_long_number(text: &str) -> Option<i64> {
    if !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }

    let day = parse_day(text.get(..8)?).filter(|day| REAL_DAYS.contains(day));
    match text.len() {
        12 | 14 if day.is_some() => day,
        // `2027031916` can be either.
        10 if day.is_some() => None,
        10 | 13 | 14 | 16 | 19 => {
            let time = parse_ts(text.as_bytes()).ok()?;
            Some(time - time.rem_euclid(DAY_US))
        }
        _ => None,
    }
}
