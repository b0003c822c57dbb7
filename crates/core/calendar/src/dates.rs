//! Dates that users write, and the times at which these trading days begin. A day is midnight UTC of its date, in microseconds.

use jiff::{Timestamp, civil::Date, tz::TimeZone};
use tickwire_quotes::{Interval, days_from_civil};

use super::{MarketHours, hours::DAY_US};

/// How many periods can lie between a night session and its trading day.
const PERIODS_MAX: usize = 60;

/// Reads `2026-12-25`, `2026/12/25`, `20261225` or `25.12.2026`. The order of `01/02/2026` is unknown, so it is refused.
#[must_use]
pub fn parse_day(text: &str) -> Option<i64> {
    let parts: Vec<_> = text.trim().splitn(3, ['-', '/', '.']).collect();
    let [year, month, day] = match parts[..] {
        [digits] if digits.len() == 8 && digits.is_ascii() => [&digits[..4], &digits[4..6], &digits[6..]],
        [year, month, day] if year.len() == 4 => [year, month, day],
        [day, month, year] if year.len() == 4 && !text.contains(['-', '/']) => [year, month, day],
        _ => return None,
    };
    let date = Date::new(year.parse().ok()?, month.parse().ok()?, day.parse().ok()?).ok()?;
    Some(days_from_civil(date.year().into(), date.month().into(), date.day().into()) * DAY_US)
}

/// The time at which a trading day begins: with its night session, or else at midnight in the zone of the market.
#[must_use]
pub fn start_of_day(day: i64, hours: Option<&MarketHours>) -> i64 {
    let (Some(hours), Ok(timestamp)) = (hours, Timestamp::from_microsecond(day)) else { return day };
    let Ok(midnight) = hours.time_zone.to_timestamp(TimeZone::UTC.to_datetime(timestamp)) else { return day };
    let midnight = midnight.as_microsecond();
    let before = |time: i64| Some(hours.period_at(time.saturating_sub(1)));
    let periods = std::iter::successors(before(midnight), |period| before(period.start)).take(PERIODS_MAX);
    let sessions = periods.filter(|period| period.trading_day.is_some());
    sessions.take_while(|session| session.trading_day >= Some(day)).last().map_or(midnight, |session| session.start)
}

/// The earliest start that a bar of a trading day can have.
#[must_use]
pub fn first_bar_of_day(day: i64, interval: Interval, hours: Option<&MarketHours>) -> i64 {
    if interval == Interval::Day {
        return day;
    }
    start_of_day(day, hours).div_euclid(interval.micros()) * interval.micros()
}

/// The date of a day, such as `2026-12-24`.
pub fn date_of(day: i64) -> String {
    TimeZone::UTC.to_datetime(Timestamp::from_microsecond(day).unwrap_or(Timestamp::MAX)).date().to_string()
}
