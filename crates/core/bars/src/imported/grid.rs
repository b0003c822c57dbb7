//! Which bars lie in a longer one.

use std::{iter::successors, ops::Range};

use tickwire_calendar::{MarketHours, Period};

use crate::Interval;

/// More periods than lie between two trading days.
const PERIODS_MAX: usize = 100;

/// The times of the bars of a symbol. Without hours, its market is always open.
#[derive(Debug, Clone, Copy)]
pub struct Grid<'a>(pub Option<&'a MarketHours>);

impl Grid<'_> {
    /// The first period in this time in which the market is open.
    pub(super) fn session_in(self, time: Range<i64>) -> Option<Period> {
        let Some(hours) = self.0 else { return Some(Period::utc_day(time.start)) };
        let next = |period: &Period| (period.end < time.end).then(|| hours.period_at(period.end));
        successors(Some(hours.period_at(time.start)), next).take(PERIODS_MAX).find(|it| it.trading_day.is_some())
    }

    /// The start of the bar that contains a bar of the next shorter interval.
    pub(super) fn start_of(self, interval: Interval, shorter: i64) -> Option<i64> {
        match interval {
            Interval::Day => self.session_in(shorter..shorter.saturating_add(Interval::Hour.micros()))?.trading_day,
            _ => Some(round_down(shorter, interval)),
        }
    }

    pub(super) fn end_of(self, interval: Interval, start: i64) -> i64 {
        match self.0 {
            Some(hours) if interval == Interval::Day => hours.end_of_day(start),
            _ => start.saturating_add(interval.micros()),
        }
    }

    /// The starts of the next shorter bars in a bar.
    pub fn parts_of(self, interval: Interval, start: i64) -> Range<i64> {
        let end = self.end_of(interval, start);
        let Some(hours) = self.0.filter(|_| interval == Interval::Day) else { return start..end };
        let before = |time: i64| Some(hours.period_at(time.saturating_sub(1)));
        let periods = successors(before(end), |period| before(period.start)).take(PERIODS_MAX);
        let sessions = periods.filter(|it| it.trading_day.is_some()).take_while(|it| it.trading_day == Some(start));
        let opens = sessions.last().map_or(end, |first| first.start);
        let hour = round_down(opens, Interval::Hour);
        // An hour with two trading days belongs to the first.
        if self.start_of(interval, hour) == Some(start) { hour..end } else { opens..end }
    }
}

pub(super) fn round_down(time: i64, interval: Interval) -> i64 {
    time.div_euclid(interval.micros()).saturating_mul(interval.micros())
}
