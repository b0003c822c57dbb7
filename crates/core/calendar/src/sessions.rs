//! The sessions of a market, as charts describe them.

use std::{collections::BTreeSet, ops::Range};

use jiff::{Timestamp, civil::Date};

use super::hours::{DAY_SECONDS, MarketHours, intersection, is_not_empty, next};

/// Some markets open three minutes after the hour. Charts expect that a session begins together with a bar.
const ROUNDING: u32 = 300;

/// A time without a break in which a market is open. The time zone is that of the market.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Session {
    /// The start in minutes since midnight, rounded down to five minutes. If it is not before the end, the session begins on the day before.
    pub start: u32,
    /// The end in minutes since midnight, rounded up to five minutes.
    pub end: u32,
}

/// A date with other sessions than its weekday.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionChange {
    /// Year, month and day: `20261224`.
    pub date: String,
    /// The sessions that end on this date. A holiday has none.
    pub sessions: Vec<Session>,
}

impl MarketHours {
    /// The name of the time zone in the IANA database, such as `America/New_York`.
    #[must_use]
    pub fn time_zone(&self) -> &str {
        self.time_zone.iana_name().unwrap_or("UTC")
    }

    /// Whether the market never closes.
    #[must_use]
    pub fn is_always_open(&self) -> bool {
        let is_open = |hours: &Vec<Range<u32>>| matches!(&hours[..], [all] if *all == (0..DAY_SECONDS));
        self.week.iter().all(is_open) && self.exceptions.is_empty()
    }

    /// The sessions that end on each weekday from Sunday on.
    #[must_use]
    pub fn weekly_sessions(&self) -> [Vec<Session>; 7] {
        let from_sunday = |index: usize| (index + 6) % 7;
        std::array::from_fn(|index| self.sessions(&self.week[from_sunday(index + 6)], &self.week[from_sunday(index)]))
    }

    /// Whether every session begins with an interval of this length. Intervals begin at multiples of their length in UTC.
    #[must_use]
    pub fn begins_with_intervals(&self, minutes: u32, now: i64) -> bool {
        let now = Timestamp::from_microsecond(now).unwrap_or(Timestamp::UNIX_EPOCH);
        let offset = self.time_zone.to_offset(now).seconds() / 60;
        let is_aligned = |session: &Session| {
            i32::try_from(session.start)
                .is_ok_and(|start| (start - offset).rem_euclid(minutes.max(1).cast_signed()) == 0)
        };
        self.weekly_sessions().iter().flatten().all(is_aligned)
    }

    /// The dates with other sessions than their weekday, in the order of time.
    #[must_use]
    pub fn session_changes(&self) -> Vec<SessionChange> {
        let usual = self.weekly_sessions();
        // An evening belongs to the sessions of the next date.
        let dates: BTreeSet<Date> = self.exceptions.keys().flat_map(|date| [*date, next(*date)]).collect();
        let changes = dates.into_iter().filter_map(|date| {
            let sessions = self.sessions(&self.hours_of(date.yesterday().ok()?), &self.hours_of(date));
            let weekday = usize::try_from(date.weekday().to_sunday_zero_offset()).ok()?;
            (sessions != usual[weekday]).then(|| SessionChange { date: date.to_string().replace('-', ""), sessions })
        });
        changes.collect()
    }

    /// The sessions that end on a day, from its open hours and those of the day before.
    fn sessions(&self, before: &[Range<u32>], day: &[Range<u32>]) -> Vec<Session> {
        // Charts have no way to write a session that ends on the evening before its day.
        let is_overnight = self.week.iter().flatten().any(|hours| hours.start == 0);
        let evening = self.evening.filter(|_| is_overnight).unwrap_or(DAY_SECONDS);
        let part = |hours: &[Range<u32>], part: Range<u32>| -> Vec<Range<u32>> {
            hours.iter().map(|hours| intersection(hours, &part)).filter(is_not_empty).collect()
        };
        let mut evenings = part(before, evening..DAY_SECONDS);
        let mut days = part(day, 0..evening);
        let session = |hours: &Range<u32>| Session {
            start: hours.start / ROUNDING * ROUNDING / 60,
            end: hours.end.div_ceil(ROUNDING) * ROUNDING % DAY_SECONDS / 60,
        };
        // The session of a night.
        let night = match (evenings.last(), days.first()) {
            (Some(evening), Some(morning)) if evening.end == DAY_SECONDS && morning.start == 0 => {
                Some(session(&(evening.start..morning.end)))
            }
            _ => None,
        };
        if night.is_some() {
            evenings.pop();
            days.remove(0);
        }
        evenings.iter().map(session).chain(night).chain(days.iter().map(session)).collect()
    }
}
