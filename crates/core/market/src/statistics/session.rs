//! Whether a market is open, and when its bars end. Pure.

use std::{iter::successors, sync::Arc};

use tickwire_bars::Interval;
use tickwire_calendar::MarketHours;

/// How many periods are searched for the next opening or close. A day without a change is one period.
const PERIODS_MAX: usize = 60;

/// The state of a market by its calendar.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionState {
    /// Whether the market is open.
    pub is_open: bool,
    /// When it opens or closes next. `None`: not within the next weeks.
    pub next_us: Option<i64>,
    /// Its time zone, such as `America/New_York`.
    pub zone: Arc<str>,
}

impl SessionState {
    /// The state at a time in microseconds.
    #[must_use]
    pub fn at(hours: &MarketHours, time: i64) -> Self {
        let current = hours.period_at(time);
        let is_open = current.trading_day.is_some();
        let mut periods = successors(Some(current), |period| Some(hours.period_at(period.end))).take(PERIODS_MAX);
        let next_us = periods.find(|period| period.trading_day.is_some() != is_open).map(|period| period.start);
        Self { is_open, next_us, zone: hours.time_zone().into() }
    }
}

/// The end of a bar's interval, or of the last session in it.
#[must_use]
pub fn end_of_bar(start: i64, interval: Interval, hours: Option<&MarketHours>) -> i64 {
    let end = start.saturating_add(interval.micros());
    let Some(hours) = hours else { return end };
    if interval == Interval::Day {
        return hours.end_of_day(start);
    }
    let mut until = end;
    while until > start {
        let period = hours.period_at(until - 1);
        if period.trading_day.is_some() {
            return until;
        }
        until = period.start.min(until - 1);
    }
    end
}

#[cfg(test)]
mod tests {
    use tickwire_calendar::Calendar;

    use super::*;

    fn hours(days: &str) -> Arc<MarketHours> {
        let file = format!(r#"{{"entries": {{"A": {{"exchangeTimeZone": "America/New_York", {days}}}}}}}"#);
        Arc::clone(Calendar::parse(&file, false).unwrap().hours(&"A".parse().unwrap()).unwrap())
    }

    fn utc(text: &str) -> i64 {
        format!("2026-{text}Z").parse::<jiff::Timestamp>().unwrap().as_microsecond()
    }

    #[test]
    fn next_change_skips_midnights_weekends_and_holidays() {
        let shares = hours(r#""weekdays": "09:30-16:00", "holidays": ["2026-03-09"]"#);
        let currencies = hours(r#""weekdays": "17:00-17:00""#);
        for (hours, time, is_open, next) in [
            (&shares, "03-06T14:30", true, "03-06T21:00"),
            (&shares, "03-06T21:00", false, "03-10T13:30"),
            (&currencies, "03-03T12:00", true, "03-06T22:00"),
            (&currencies, "03-07T12:00", false, "03-08T21:00"),
        ] {
            let state = SessionState::at(hours, utc(time));
            assert_eq!((state.is_open, state.next_us), (is_open, Some(utc(next))), "{time}");
        }
    }

    #[test]
    fn bar_ends_with_its_last_session() {
        let hours = hours(r#""weekdays": ["09:00-10:15", "10:30-11:30", "13:00-15:30"]"#);
        for (interval, start, end) in [
            (Interval::Hour, "03-06T15:00", "03-06T16:00"),
            (Interval::Hour, "03-06T16:00", "03-06T16:30"),
            (Interval::Minute, "03-06T16:00", "03-06T16:01"),
            (Interval::Day, "03-06T00:00", "03-06T20:30"),
        ] {
            assert_eq!(end_of_bar(utc(start), interval, Some(&hours)), utc(end), "{start}");
        }
        assert_eq!(end_of_bar(utc("03-06T00:00"), Interval::Day, None), utc("03-07T00:00"));
    }
}
