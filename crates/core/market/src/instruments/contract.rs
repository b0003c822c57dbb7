//! The terms of futures and options, in the spellings of exchanges and vendors.

use std::{cmp::Ordering, fmt, str::FromStr};

use serde::{Serialize, Serializer};
use smol_str::SmolStr;
use tickwire_quotes::unstable::FieldValue;

use super::{as_optional_text, as_text, positive_number};
use crate::{
    Decimal,
    bars::Interval,
    calendar::{
        MarketHours,
        dates::{date_of, parse_day, start_of_day},
    },
    parse_ts,
};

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

/// What is known about a derivative.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Contract {
    /// Any name by which its chain is found. It need not be a symbol with quotes.
    #[serde(skip_serializing_if = "str::is_empty", serialize_with = "as_text")]
    pub underlying: SmolStr,
    /// The last day on which it is listed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expiry: Option<Expiry>,
    /// That of an option on a spread can be zero or negative.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "as_optional_text")]
    pub strike: Option<FieldValue>,
    /// Only options have one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub right: Option<Right>,
    /// The units of the underlying in one contract. It is only for display.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "as_optional_text")]
    pub multiplier: Option<Decimal>,
}

/// A date in the zone of the contract's market, as midnight UTC in microseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Expiry(i64);

/// A text is not a date, or its day and month could be swapped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("expected a date such as 2027-03-19")]
pub struct ExpiryError;

/// What an option entitles its holder to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Right {
    /// To buy.
    Call,
    /// To sell.
    Put,
}

impl Contract {
    /// The order of a chain: by expiry, then by strike, with calls before puts. Futures precede their options.
    #[must_use]
    pub fn chain_order(&self, other: &Self) -> Ordering {
        let key = |it: &Self| {
            // Of two negative strikes, the one with the larger magnitude is the lower one.
            let strike = it.strike.map(|strike| match strike.is_negative() {
                true => (false, std::cmp::Reverse(strike.magnitude()), Decimal::ZERO),
                false => (true, std::cmp::Reverse(Decimal::ZERO), strike.magnitude()),
            });
            (it.expiry, strike, it.right)
        };
        key(self).cmp(&key(other))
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
        matches!(text, "0" | "-1") || text.parse().is_ok_and(|Self(day)| day < 2 * DAY_US)
    }
}

impl FromStr for Expiry {
    type Err = ExpiryError;

    /// Reads `2027-03-19`, `20270319`, `19.03.2027`, `3/19/2027`, `19-Mar-2027`, `19MAR2027`, `March 19, 2027` and Unix
    /// times. A time of day is ignored.
    fn from_str(text: &str) -> Result<Self, ExpiryError> {
        let text = text.trim();
        let date = text.split_once(':').map_or(Some(text), |(with_hour, _)| Some(with_hour.rsplit_once([' ', 'T'])?.0));
        let date = date.ok_or(ExpiryError)?;
        // Spreadsheets and pandas write whole numbers like this.
        let date = date.strip_suffix(".0").unwrap_or(date);

        let day =
            parse_day(date).or_else(|| with_month_name(date)).or_else(|| with_slashes(date)).or_else(|| unix_day(date));
        day.map(Self).ok_or(ExpiryError)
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

impl Right {
    /// Indian exchanges add the style of exercise: `CE` is a European call.
    pub(super) fn named(text: &str) -> Option<Self> {
        match text.to_ascii_lowercase().as_str() {
            "c" | "call" | "calls" | "ce" | "ca" => Some(Self::Call),
            "p" | "put" | "puts" | "pe" | "pa" => Some(Self::Put),
            _ => None,
        }
    }

    /// Lists of futures and options have these for the futures.
    pub(super) fn is_placeholder(text: &str) -> bool {
        matches!(text.to_ascii_lowercase().as_str(), "xx" | "f" | "fut" | "future" | "futures" | "?")
    }
}

/// Reads a strike with a decimal point or a decimal comma.
pub(super) fn strike(text: &str) -> Option<FieldValue> {
    let unsigned = text.strip_prefix(['-', '\u{2212}']);
    let digits = unsigned.unwrap_or(text);
    let magnitude = if is_zero(digits) { Decimal::ZERO } else { positive_number(digits)? };
    Some(FieldValue::new(unsigned.is_some(), magnitude))
}

pub(super) fn is_zero(text: &str) -> bool {
    text.replace(',', ".").parse().is_ok_and(Decimal::is_zero)
}

fn with_month_name(text: &str) -> Option<i64> {
    let name: String = text.chars().filter(char::is_ascii_alphabetic).map(|it| it.to_ascii_lowercase()).collect();
    let month = MONTHS.iter().position(|month| name.len() >= 3 && month.starts_with(&name))? + 1;

    let numbers: Vec<_> = text.split(|it: char| !it.is_ascii_digit()).filter(|part| !part.is_empty()).collect();
    match numbers[..] {
        [year, day] | [day, year] if year.len() == 4 && day.len() <= 2 => parse_day(&format!("{year}-{month}-{day}")),
        // Excel shortens the year.
        [day, year] if year.len() == 2 && text.starts_with(day) => parse_day(&format!("20{year}-{month}-{day}")),
        _ => None,
    }
}

/// Reads a date with the year at its end, if only one of the other numbers can be the month.
fn with_slashes(text: &str) -> Option<i64> {
    let [first, second, year] = text.split(['/', '-']).collect::<Vec<_>>()[..] else { return None };
    match [(first, second), (second, first)].map(|(month, day)| parse_day(&format!("{year}-{month}-{day}"))) {
        [Some(one), Some(other)] if one != other => None,
        [one, other] => one.or(other),
    }
}

fn unix_day(text: &str) -> Option<i64> {
    let is_unix_time = text.len() >= 10 && text.bytes().all(|byte| byte.is_ascii_digit());
    let time = parse_ts(text.as_bytes()).ok().filter(|time| is_unix_time && *time <= crate::Quote::TS_MAX)?;
    Some(time - time.rem_euclid(DAY_US))
}
