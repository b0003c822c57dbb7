//! The hours of one market.

use std::{collections::BTreeMap, ops::Range};

use jiff::{
    Timestamp,
    civil::{Date, Time},
    tz::TimeZone,
};

pub(super) const DAY_SECONDS: u32 = 86_400;
pub(super) const NOON: u32 = DAY_SECONDS / 2;

pub(super) const DAY_US: i64 = 86_400_000_000;

/// The most days without trading. Longer closures are not searched for the next trading day.
const CLOSED_DAYS_MAX: usize = 30;

/// The hours of one market, or of one symbol.
///
/// A trading day begins at midnight in the time zone of the market. If the market is open overnight or has a night session, it begins on an earlier evening.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MarketHours {
    pub(super) time_zone: TimeZone,
    /// The open hours of each weekday from Monday on, in seconds since midnight.
    pub(super) week: [Vec<Range<u32>>; 7],
    /// When the regular sessions of each weekday begin.
    pub(super) regular_starts: [Vec<u32>; 7],
    pub(super) exceptions: BTreeMap<Date, Exception>,
    /// When the next trading day begins, in seconds since midnight. `None`: at midnight.
    pub(super) evening: Option<u32>,
}

/// How the hours of a date differ from its weekday.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Exception {
    pub(super) is_holiday: bool,
    pub(super) early_close: Option<u32>,
    pub(super) late_open: Option<u32>,
    /// Banks are closed although the market is open.
    pub(super) is_bank_holiday: bool,
}

/// A time in which a market is either open or closed. Its length is at most a day.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Period {
    /// The first microsecond since the Unix epoch.
    pub start: i64,
    /// The first microsecond after it.
    pub end: i64,
    /// The trading day, as midnight UTC of its date in microseconds. `None`: the market is closed.
    pub trading_day: Option<i64>,
}

impl Period {
    /// The day in UTC, in which a market without a calendar is open.
    #[must_use]
    pub fn utc_day(time: i64) -> Self {
        let start = time.div_euclid(DAY_US).saturating_mul(DAY_US);
        Self { start, end: start.saturating_add(DAY_US), trading_day: Some(start) }
    }

    /// Whether a time in microseconds is in this period.
    #[must_use]
    pub fn contains(&self, time: i64) -> bool {
        (self.start..self.end).contains(&time)
    }
}

impl MarketHours {
    /// The period at a time in microseconds since the Unix epoch.
    #[must_use]
    pub fn period_at(&self, time: i64) -> Period {
        let Ok(timestamp) = Timestamp::from_microsecond(time) else { return Period::utc_day(time) };
        let date = self.time_zone.to_datetime(timestamp).date();
        let mut period = Period { start: self.time_of(date, 0), end: time, trading_day: None };
        for (hours, is_open) in self.periods_of(date) {
            period.end = self.time_of(date, hours.end);
            if time < period.end {
                period.trading_day = is_open.then(|| midnight_utc(self.trading_day(date, hours.start)));
                return period;
            }
            period.start = period.end;
        }
        period
    }

    /// Whether the trading day at `time` began after `since`.
    #[must_use]
    pub fn has_begun_after(&self, since: i64, time: i64) -> bool {
        let Period { mut start, trading_day, .. } = self.period_at(time);
        let mut opened = start;
        for _ in 0..CLOSED_DAYS_MAX {
            let before = self.period_at(start.saturating_sub(1));
            if opened < since || (before.trading_day.is_some() && before.trading_day != trading_day) {
                break;
            }
            start = before.start;
            if before.trading_day.is_some() {
                opened = start;
            }
        }
        opened >= since
    }

    /// The newest trading day that has begun until a time. It can be several days later than the time, on the evening before a holiday.
    #[must_use]
    pub fn newest_day(&self, until: i64) -> i64 {
        let periods = std::iter::successors(Some(self.period_at(until)), |period| {
            Some(self.period_at(period.start.saturating_sub(1)))
        });
        periods.take(2 * CLOSED_DAYS_MAX).find_map(|period| period.trading_day).unwrap_or(until)
    }

    /// The end of the last session of a trading day, which is given as in [`Period::trading_day`].
    #[must_use]
    pub fn end_of_day(&self, trading_day: i64) -> i64 {
        let Ok(timestamp) = Timestamp::from_microsecond(trading_day) else { return trading_day };
        let date = TimeZone::UTC.to_datetime(timestamp).date();
        self.time_of(date, self.day_hours(date).last().map_or(0, |hours| hours.end))
    }

    /// Whether a date, given as in [`Period::trading_day`], is a trading day.
    #[must_use]
    pub fn is_trading_day(&self, day: i64) -> bool {
        let date = Timestamp::from_microsecond(day).map(|timestamp| TimeZone::UTC.to_datetime(timestamp).date());
        date.is_ok_and(|date| self.has_trading_day(date))
    }

    /// The open hours of a date.
    pub(super) fn hours_of(&self, date: Date) -> Vec<Range<u32>> {
        let mut hours = self.listed_hours(date);
        let rest_of_night = self.week[weekday_index(date)].first().filter(|hours| hours.start == 0 && hours.end < NOON);
        if let (Some(rest), Ok(before)) = (rest_of_night, date.yesterday())
            && self.ends_week_at_night()
        {
            // A night takes place if it has begun, also if its morning is a holiday.
            let has_begun = self.listed_hours(before).last().is_some_and(|hours| hours.end == DAY_SECONDS);
            let is_holiday = |date| self.exceptions.get(&date).is_some_and(|it| it.is_holiday);
            if has_begun && is_holiday(date) {
                hours.push(rest.clone());
            } else if !has_begun && self.exceptions.contains_key(&before) {
                hours.retain(|hours| hours.start > 0);
            }
        }
        hours
    }

    /// Whether a night session follows the last day of the week. In other markets, one precedes the first day.
    fn ends_week_at_night(&self) -> bool {
        self.evening.is_some()
            && self.week.iter().any(|day| matches!(&day[..], [rest] if rest.start == 0 && rest.end < NOON))
    }

    /// The hours of a date's weekday, within the exception of that date.
    fn listed_hours(&self, date: Date) -> Vec<Range<u32>> {
        let hours = &self.week[weekday_index(date)];
        let Some(exception) = self.exceptions.get(&date) else { return hours.clone() };
        let Exception { is_holiday, early_close, late_open, .. } = *exception;
        let (close, open) = (early_close.unwrap_or(DAY_SECONDS), late_open.unwrap_or(0));
        // After an early close, the market can open again in the evening.
        let parts = if close < open { [0..close, open..DAY_SECONDS] } else { [open..close, 0..0] };
        let parts: &[Range<u32>] = if is_holiday { &[] } else { &parts };
        hours.iter().flat_map(|hours| parts.iter().map(|part| intersection(hours, part))).filter(is_not_empty).collect()
    }

    /// The open hours of a date that belong to the trading day of the same date.
    pub(super) fn day_hours(&self, date: Date) -> Vec<Range<u32>> {
        let day = 0..self.evening.unwrap_or(DAY_SECONDS);
        self.hours_of(date).iter().map(|hours| intersection(hours, &day)).filter(is_not_empty).collect()
    }

    /// The hours of a date in which the market is open or closed, without those between two trading days.
    fn periods_of(&self, date: Date) -> Vec<(Range<u32>, bool)> {
        let mut periods = Vec::new();
        let mut end = 0;
        for hours in self.hours_of(date) {
            let cut = self.evening.filter(|evening| hours.contains(evening)).unwrap_or(hours.start);
            periods.extend([(end..hours.start, false), (hours.start..cut, true), (cut..hours.end, true)]);
            end = hours.end;
        }
        periods.push((end..DAY_SECONDS, false));
        periods.retain(|(hours, _)| is_not_empty(hours));
        periods
    }

    /// The trading day of an open hour.
    fn trading_day(&self, date: Date, second: u32) -> Date {
        let Some(evening) = self.evening else { return date };
        let day = if second < evening { date } else { next(date) };
        let days = std::iter::successors(Some(day), |day| Some(next(*day)));
        days.take(CLOSED_DAYS_MAX).find(|day| self.has_trading_day(*day)).unwrap_or(day)
    }

    /// Whether a date has a trading day. The end of a night is not enough, and neither is the short session of a bank holiday, which belongs to the
    /// next day.
    fn has_trading_day(&self, date: Date) -> bool {
        let exception = self.exceptions.get(&date);
        let is_short = exception.is_some_and(|it| it.is_bank_holiday && it.early_close.is_some());
        let hours = self.day_hours(date);
        match self.evening {
            None => !hours.is_empty(),
            Some(_) => !is_short && hours.last().is_some_and(|hours| hours.end >= NOON),
        }
    }

    /// The time in microseconds. Clocks can skip an hour or repeat it: then it is the first time at which this hour is over or has come.
    pub(super) fn time_of(&self, date: Date, second: u32) -> i64 {
        let (date, second) = if second < DAY_SECONDS { (date, second) } else { (next(date), 0) };
        let time = i8::try_from(second / 3_600)
            .and_then(|hour| Ok((hour, i8::try_from(second / 60 % 60)?, i8::try_from(second % 60)?)))
            .ok()
            .and_then(|(hour, minute, second)| Time::new(hour, minute, second, 0).ok())
            .unwrap_or(Time::midnight());
        let timestamp = self.time_zone.to_timestamp(date.to_datetime(time));
        timestamp.map_or(i64::MAX, Timestamp::as_microsecond)
    }
}

pub(super) fn weekday_index(date: Date) -> usize {
    usize::try_from(date.weekday().to_monday_zero_offset()).unwrap_or(0)
}

/// The last possible date is in the year 9999.
pub(super) fn next(date: Date) -> Date {
    date.tomorrow().unwrap_or(date)
}

pub(super) fn midnight_utc(date: Date) -> i64 {
    TimeZone::UTC.to_timestamp(date.to_datetime(Time::midnight())).map_or(0, Timestamp::as_microsecond)
}

pub(super) fn intersection(one: &Range<u32>, other: &Range<u32>) -> Range<u32> {
    one.start.max(other.start)..one.end.min(other.end)
}

pub(super) fn is_not_empty(hours: &Range<u32>) -> bool {
    !hours.is_empty()
}
