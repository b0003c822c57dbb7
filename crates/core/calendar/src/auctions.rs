//! Finds the session of a trade that prints at its end or outside of it.

use std::iter::successors;

use jiff::{Timestamp, tz::TimeZone};
use tickwire_quotes::{Auction, Interval};

use super::{MarketHours, Period, hours::weekday_index};

/// An auction that is further away from a session does not belong to it.
pub const AUCTION_REACH_US: i64 = 12 * Interval::Hour.micros();

/// The same while the market is open for another trading day.
const OTHER_DAY_REACH_US: i64 = Interval::QuarterHour.micros();

/// Only midnight and the breaks of its own day lie between a trade and its session.
const PERIODS_MAX: usize = 8;

impl MarketHours {
    /// The time at which a trade counts in bars: its own, or the first or last microsecond of its session. `None`: it has no session. `period` is
    /// the period at `ts`.
    pub fn time_in_session(&self, period: Period, ts: i64, auction: Option<Auction>) -> Option<i64> {
        let own = period.trading_day.map(|_| ts);
        let reach = if own.is_some() { OTHER_DAY_REACH_US } else { AUCTION_REACH_US };
        let is_other = |other: &Period| other.trading_day.is_some() && other.trading_day != period.trading_day;
        let ended_within = |reach: i64| {
            let before = |it: &Period| {
                (ts.saturating_sub(it.start) <= reach).then(|| self.period_at(it.start.saturating_sub(1)))
            };
            successors(Some(period), before).take(PERIODS_MAX).find(is_other).map(|session| session.end - 1)
        };
        let moved = match auction {
            Some(Auction::Open) => {
                let after = |it: &Period| (it.end.saturating_sub(ts) <= reach).then(|| self.period_at(it.end));
                successors(Some(period), after).take(PERIODS_MAX).find(is_other).map(|session| session.start)
            }
            Some(Auction::Close) => ended_within(reach),
            _ => None,
        };
        moved.or(own).or_else(|| ended_within(0))
    }

    /// The trading day that is about to begin at a time, or else the one that has begun last.
    pub fn nearest_day(&self, ts: i64) -> i64 {
        let period = self.period_at(ts);
        let [next, previous] = [Auction::Open, Auction::Close].map(|it| self.time_in_session(period, ts, Some(it)));
        let is_nearer = |next: &i64| previous.is_none_or(|previous| next.abs_diff(ts) < previous.abs_diff(ts));
        self.newest_day(next.filter(is_nearer).unwrap_or(ts))
    }

    /// Whether a regular session of a trading day begins after a time, as after a lunch break.
    pub fn reopens_after(&self, trading_day: i64, time: i64) -> bool {
        let Ok(timestamp) = Timestamp::from_microsecond(trading_day) else { return false };
        let date = TimeZone::UTC.to_datetime(timestamp).date();
        let open = self.day_hours(date);
        let mut starts = self.regular_starts[weekday_index(date)].iter();
        starts.any(|start| open.iter().any(|hours| hours.contains(start)) && self.time_of(date, *start) > time)
    }
}
