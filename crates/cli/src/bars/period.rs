//! The length of downloaded bars, which can be a multiple of an interval that nodes keep.

use std::{fmt, str::FromStr};

use jiff::{
    ToSpan as _,
    civil::{Date, date},
};
use tickwire_quotes::Interval;

const SECOND: i64 = 1_000_000;
pub(super) const DAY: i64 = Interval::Day.micros();
const EPOCH: Date = date(1970, 1, 1);
/// The first Monday after the epoch.
const MONDAY: i64 = 4 * DAY;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Period {
    /// So many microseconds, which divide a day.
    Clock(i64),
    /// From Monday to Sunday.
    Week,
    /// So many months, which divide a year.
    Months(i8),
}

impl Period {
    /// The longest interval from whose bars these can be merged.
    pub(super) fn source(self) -> Interval {
        let Self::Clock(length) = self else { return Interval::Day };
        Interval::ALL.into_iter().rfind(|interval| length % interval.micros() == 0).unwrap_or(Interval::Second)
    }

    pub(super) fn is_merged(self) -> bool {
        self != Self::Clock(self.source().micros())
    }

    /// The start of the period that contains a time.
    pub(super) fn start(self, time: i64) -> i64 {
        match self {
            Self::Clock(length) => time - time.rem_euclid(length),
            Self::Week => time - (time - MONDAY).rem_euclid(7 * DAY),
            Self::Months(months) => {
                let day = date_of(time);
                midnight(date(day.year(), day.month() - (day.month() - 1) % months, 1))
            }
        }
    }

    /// The start of the following period.
    pub(super) fn end(self, time: i64) -> i64 {
        let start = self.start(time);
        match self {
            Self::Clock(length) => start + length,
            Self::Week => start + 7 * DAY,
            Self::Months(months) => midnight(date_of(start).saturating_add(months.months())),
        }
    }
}

fn date_of(time: i64) -> Date {
    jiff::Span::new().try_days(time.div_euclid(DAY)).map_or(Date::MAX, |days| EPOCH.saturating_add(days))
}

fn midnight(day: Date) -> i64 {
    day.duration_since(EPOCH).as_secs() * SECOND
}

impl FromStr for Period {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const EXPECTED: &str = "expected a part of a day such as 1s, 1m, 30m or 4h, or 1d, 1w, 1mo, 3mo or 1y";

        let unit = text.trim_start_matches(|letter: char| letter.is_ascii_digit());
        let number = &text[..text.len() - unit.len()];
        let count: i64 = if number.is_empty() { 1 } else { number.parse::<u32>().map_err(|_| EXPECTED)?.into() };
        // Exchanges and charts write 1M for a month.
        let unit = if unit == "M" { "mo".to_owned() } else { unit.trim().to_lowercase() };

        let clock = |seconds: i64| (86_400 % seconds == 0).then(|| Self::Clock(seconds * SECOND));
        let months = |months: i64| i8::try_from(months).ok().filter(|months| 12 % months == 0).map(Self::Months);
        let period = match unit.as_str() {
            _ if count == 0 => None,
            "s" | "sec" | "second" | "seconds" => clock(count),
            "m" | "min" | "minute" | "minutes" => clock(count * 60),
            "h" | "hr" | "hour" | "hours" | "hourly" => clock(count * 3_600),
            "d" | "day" | "daily" => clock(count * 86_400),
            "w" | "wk" | "week" | "weekly" if count == 1 => Some(Self::Week),
            "mo" | "month" | "months" | "monthly" => months(count),
            "y" | "yr" | "year" | "yearly" => months(count * 12),
            _ => None,
        };
        period.ok_or(EXPECTED)
    }
}

impl fmt::Display for Period {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Clock(length) => {
                let mut units = [(DAY, "d"), (3_600 * SECOND, "h"), (60 * SECOND, "m")].into_iter();
                let (unit, name) = units.find(|(unit, _)| length % unit == 0).unwrap_or((SECOND, "s"));
                write!(f, "{}{name}", length / unit)
            }
            Self::Week => f.write_str("1w"),
            // `tickwire import` does not know `1y`, and could take such a bar for a day.
            Self::Months(months) => write!(f, "{months}mo"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn period_is_merged_from_the_longest_interval_that_fits() {
        for (text, name, source) in [
            ("60m", "1h", "1h"),
            ("1D", "1d", "1d"),
            ("30min", "30m", "15m"),
            ("90s", "90s", "5s"),
            ("weekly", "1w", "1d"),
            ("1M", "1mo", "1d"),
            ("1y", "12mo", "1d"),
        ] {
            let period: Period = text.parse().unwrap();
            assert_eq!((period.to_string().as_str(), period.source().name()), (name, source));
        }
        for text in ["", "5", "0m", "7m", "2d", "2w", "5mo", "2y", "1ms", "99999999999h"] {
            assert!(text.parse::<Period>().is_err(), "{text}");
        }
    }

    #[test]
    fn periods_follow_the_calendar_also_before_1970() {
        for (period, day, start, end) in [
            ("1w", "2024-01-07", "2024-01-01", "2024-01-08"),
            ("1w", "1969-12-31", "1969-12-29", "1970-01-05"),
            ("1mo", "2024-02-29", "2024-02-01", "2024-03-01"),
            ("3mo", "2024-12-31", "2024-10-01", "2025-01-01"),
            ("1y", "1962-07-04", "1962-01-01", "1963-01-01"),
        ] {
            let period: Period = period.parse().unwrap();
            let noon = midnight(day.parse().unwrap()) + DAY / 2;
            assert_eq!([period.start(noon), period.end(noon)].map(|time| date_of(time).to_string()), [start, end]);
        }
    }
}
