//! Finds the trading day of a daily bar that has a time of day.

use super::{
    BarTimes,
    starts::{ADD_ZONE, BarZone, DAY, HOUR, WrittenTime, show},
};
use crate::signed::PriceRange;

/// From this time in UTC on, some exchange has the next date.
const DATE_LINE: i64 = 11 * HOUR;

/// No exchange opens its next trading day until this local time.
const EVENING: i64 = 15 * HOUR;

/// By this time in UTC, all exchanges that trade on Sundays have closed.
const MIDDLE_EAST_CLOSED: i64 = 17 * HOUR;

const ASK_TIMES: &str = "can end or begin at that time; add --times end or --times start";

/// What the node knows about its symbols. `symbol` is as the table writes it, times are microseconds, and a day is midnight UTC of its date.
pub trait BarCalendar {
    /// The present time.
    fn now(&self) -> i64;
    /// The trading day at a time. `None` if the market is closed, or the symbol has no trading hours.
    fn trading_day(&self, symbol: Option<&[u8]>, time: i64) -> Option<i64>;
    /// The end of a day's last session. `None` if it is no trading day, or the symbol has no trading hours.
    fn end_of_day(&self, symbol: Option<&[u8]>, day: i64) -> Option<i64>;
    /// The prices that a symbol can have.
    fn price_range(&self, _symbol: Option<&[u8]>) -> PriceRange {
        PriceRange::Positive
    }
}

/// A calendar without trading hours, in which every bar has ended.
#[derive(Debug)]
pub struct NoCalendar;

impl BarCalendar for NoCalendar {
    fn now(&self) -> i64 {
        i64::MAX
    }

    fn trading_day(&self, _: Option<&[u8]>, _: i64) -> Option<i64> {
        None
    }

    fn end_of_day(&self, _: Option<&[u8]>, _: i64) -> Option<i64> {
        None
    }
}

/// The weekdays of a table's times. They stand in for a calendar: a week from Sunday to Thursday is one of opening times.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Week {
    FromSunday,
    FromMonday,
    /// The market also trades at weekends.
    AllDays,
    /// Most days begin at midnight, and others an hour off when the clocks change.
    Midnights,
    Unknown,
}

impl Week {
    pub(super) fn of(local_times: &[i64]) -> Self {
        let days =
            || local_times.iter().filter(|time| time.rem_euclid(DAY) >= DATE_LINE).map(|time| time.div_euclid(DAY));
        // 1970 began on a Thursday.
        let [fridays, saturdays, sundays] =
            [1, 2, 3].map(|weekday| days().filter(|day| day.rem_euclid(7) == weekday).count());
        match days().max().zip(days().min()).map(|(last, first)| last - first) {
            Some(6..) if sundays > 4 * (fridays + saturdays) => Self::FromSunday,
            Some(4..) if fridays > 4 * (saturdays + sundays) => Self::FromMonday,
            Some(6..) if fridays.min(saturdays).min(sundays) > 0 => Self::AllDays,
            _ => Self::Unknown,
        }
    }

    /// Midnight UTC of the date that the exchange gives to the day with this time.
    pub(super) fn trading_day(
        self,
        time: WrittenTime,
        meaning: Option<BarTimes>,
        zone: Option<&BarZone>,
        calendar: impl Fn(i64) -> Option<i64>,
    ) -> Result<i64, String> {
        let local = time.near_midnight().filter(|_| self == Self::Midnights).unwrap_or_else(|| time.local(zone));
        let clock = local.rem_euclid(DAY);
        let date = local - clock;
        let is_end = meaning == Some(BarTimes::End) && !time.is_date;
        if clock == 0 {
            return Ok(if is_end { date - DAY } else { date });
        }
        let instant = time.instant(zone);
        let may_be_end = is_end || (meaning.is_none() && self == Self::FromMonday);
        let ending = instant.filter(|_| may_be_end).and_then(|instant| calendar(instant - 1));
        let known = ending.or_else(|| calendar(instant.filter(|_| !is_end)?));
        let is_eve = !is_end && (clock > EVENING || (clock >= DATE_LINE && instant == Some(local)));
        // TradingView writes the days of crypto markets, which begin at midnight UTC, in the time zone of its user.
        let utc_day = instant.filter(|instant| instant % DAY == 0 && zone.is_none() && !is_end);
        let unclear = |reason: &str| Err(format!("the trading day of {} {reason}", show(local)));
        // Exchanges that trade from Sunday to Thursday close long before those in America open their next day.
        let may_close = instant.filter(|instant| (DATE_LINE..MIDDLE_EAST_CLOSED).contains(&instant.rem_euclid(DAY)));
        match (self, known, meaning) {
            (Self::FromSunday, _, None) if may_close.and_then(|instant| calendar(instant - 1)) == Some(date) => {
                Ok(date)
            }
            (Self::FromSunday, None, None) if is_eve && may_close.is_some_and(|instant| instant != local) => {
                unclear(ASK_TIMES)
            }
            (Self::FromSunday, ..) if is_eve => {
                // Vendors keep the usual opening time even if the market stays closed on that evening, or for a long weekend.
                let morning = |days: i64| calendar(instant? + days * DAY + DAY / 2);
                let day = known.or_else(|| (0..4).find_map(morning));
                match day {
                    None if meaning.is_none() && (instant.is_none() || may_close.is_some()) => match zone {
                        None => unclear(&format!("depends on the exchange; {ADD_ZONE}")),
                        Some(_) => unclear(ASK_TIMES),
                    },
                    day => Ok(day.unwrap_or(date).max(date + DAY)),
                }
            }
            (_, Some(day), _) => Ok(day),
            (Self::AllDays, ..) if let Some(day) = utc_day => Ok(day),
            _ if !is_eve => Ok(date),
            (Self::FromMonday, _, None) => Ok(date),
            _ if zone.is_none() && time.offset == Some(0) => {
                unclear(&format!("UTC depends on the exchange; {ADD_ZONE}"))
            }
            _ if clock <= EVENING => Ok(date),
            (Self::FromMonday, ..) => unclear("depends on the trading hours; add the symbol to bars.calendar"),
            (_, _, Some(_)) => Ok(date + DAY),
            (_, _, None) => unclear(ASK_TIMES),
        }
    }
}
