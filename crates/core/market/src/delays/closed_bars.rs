//! The bars of a copy: those of its original as far as they are old enough, and its own ones after them. Pure.
//!
//! A bar is old enough if no price that the original has accepted within the delay is in it. Its time cannot tell,
//! because a feed can be behind the clock, and trades can be late or corrected.

use std::{cmp::Ordering, iter::from_fn, ops::Range};

use tickwire_bars::{AnyBar, Bar, BarPrice, CompactBars, DayRange, Grid, Interval, merged};
use tickwire_calendar::MarketHours;
use tickwire_faults::mutated;

use super::CopyMutation;
use crate::statistics::session::end_of_bar;

/// A trade can change the bars of this time before the newest one, which covers a long weekend.
const CHANGING_US: i64 = 4 * Interval::Day.micros();

/// What the owner of an original or a copy knows about its latest prices.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Progress {
    /// Of the mid price.
    pub mid: SeriesProgress,
    /// Of the trades.
    pub traded: SeriesProgress,
    /// The starts of the earlier minutes that trades have changed within the delay.
    pub changed_minutes: Vec<i64>,
}

/// The same for one series.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SeriesProgress {
    /// The event time of the newest price.
    pub newest_ts: Option<i64>,
    /// Whether it has had no price within the delay.
    pub is_quiet: bool,
    /// Whether late prices may have changed bars that are not in [`Progress::changed_minutes`].
    pub has_unlisted_changes: bool,
    /// High and low of its newest day. After a checkpoint, those of a copy's own bars can be incomplete.
    pub day: Option<DayRange>,
}

impl Progress {
    /// The part for one series.
    #[must_use]
    pub fn of(&self, price: BarPrice) -> SeriesProgress {
        if price == BarPrice::Mid { self.mid } else { self.traded }
    }
}

/// Decides which bars of an original its copy shows.
#[derive(Debug, Clone, Copy)]
pub struct ClosedBars<'a> {
    /// The series.
    pub price: BarPrice,
    /// The length of the bars.
    pub interval: Interval,
    /// The trading hours.
    pub hours: Option<&'a MarketHours>,
    /// The time one delay ago.
    pub shown_us: i64,
    /// It must be read before the bars of the original.
    pub copy: &'a Progress,
    /// It must be read after them.
    pub original: &'a Progress,
}

impl ClosedBars<'_> {
    /// The time that the copy has reached. Any price that was accepted later is also later than this, or is a late one.
    #[must_use]
    pub fn reached_us(&self) -> i64 {
        if self.original.of(self.price).is_quiet || mutated(CopyMutation::BarOldByItsTime) {
            return self.shown_us;
        }
        self.copy.of(self.price).newest_ts.unwrap_or(i64::MIN).min(self.shown_us)
    }

    /// No bar from this start on has begun at the copy.
    #[must_use]
    pub fn begun_before(&self) -> i64 {
        let reached_us = self.reached_us();
        let newest = match self.hours {
            Some(hours) if self.interval == Interval::Day && reached_us > i64::MIN => hours.newest_day(reached_us),
            _ => reached_us,
        };
        newest.saturating_add(1)
    }

    /// The newest `limit` bars of the copy. Before the oldest bar of the original, it keeps its own ones.
    #[must_use]
    pub fn merge(&self, own: &CompactBars, original: &CompactBars, limit: usize) -> CompactBars {
        let oldest = original.iter().next().map_or(i64::MAX, |bar| bar.start);
        let mut own = own.iter_any().peekable();
        let mut original = original.iter_any().peekable();
        let mut lacks_bar = false;

        let choices = from_fn(|| {
            let order = match (own.peek(), original.peek()) {
                (Some(own), Some(original)) => own.bar.start.cmp(&original.bar.start),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (None, None) => return None,
            };
            let own = own.next_if(|_| order.is_le());
            let original = original.next_if(|_| order.is_ge());

            let mut chosen = match (own, original) {
                (_, Some(original)) if self.is_old_enough(&original.bar) => Some(original),
                (Some(own), None) if own.bar.start >= oldest && self.is_old_enough(&own.bar) => None,
                (own, _) => own,
            };
            match &mut chosen {
                Some(any) => any.bar.gap |= std::mem::take(&mut lacks_bar),
                // A bar that only a late trade has made may not be due yet.
                None => lacks_bar |= original.is_some_and(|any| any.bar.count > any.bar.revision.into()),
            }
            Some(chosen)
        });
        CompactBars::unite(vec![choices.flatten().collect()], i64::MIN..i64::MAX, limit)
    }

    /// The open bar, if the copy has not seen all of it. Its closed parts can come from the original.
    #[must_use]
    pub fn incomplete_bar(&self, own: &CompactBars, original: &CompactBars) -> Option<OpenBar> {
        let parts = match self.interval {
            Interval::Second => return None,
            longer if longer > Interval::Minute => Interval::Minute,
            _ => Interval::Second,
        };

        let begun_before = self.begun_before();
        let open = original.iter().rfind(|bar| bar.start < begun_before).filter(|bar| !self.is_old_enough(bar))?;
        let own = own.iter_any().rfind(|any| any.bar.start == open.start);
        let time = Grid(self.hours).parts_of(self.interval, open.start);
        own.is_none_or(|own| own.bar.gap).then_some(OpenBar { start: open.start, parts, time, own })
    }

    fn is_old_enough(&self, bar: &Bar) -> bool {
        let end = end_of_bar(bar.start, self.interval, self.hours);
        let reached_us = self.reached_us();
        if end > reached_us {
            return false;
        }

        // A late quote changes at most the bar before the open one.
        let reach_us = if self.price == BarPrice::Mid { self.interval.micros() } else { CHANGING_US };
        let original = self.original.of(self.price);
        let newest_us = original.newest_ts.map_or(reached_us, |ts| ts.min(reached_us));
        let may_be_revised = original.has_unlisted_changes && end.saturating_add(reach_us) > newest_us;
        let is_changing = (bar.revision > 0 && may_be_revised) || self.has_changed_minute(bar.start, end);
        !is_changing || mutated(CopyMutation::LateTradeShownEarly)
    }

    fn has_changed_minute(&self, start: i64, end: i64) -> bool {
        let is_in_bar = |minute: &i64| match self.hours {
            Some(hours) if self.interval == Interval::Day => hours.period_at(*minute).trading_day == Some(start),
            _ => *minute < end && start < minute.saturating_add(Interval::Minute.micros()),
        };
        self.price == BarPrice::Trade && self.original.changed_minutes.iter().any(is_in_bar)
    }
}

/// An open bar of a copy that is built from shorter ones.
#[derive(Debug, Clone)]
pub struct OpenBar {
    start: i64,
    /// The length of the shorter bars.
    pub parts: Interval,
    /// Their starts.
    pub time: Range<i64>,
    own: Option<AnyBar>,
}

impl OpenBar {
    /// Puts the sum of the shorter bars among the others, unless it has less than the copy's own bar.
    #[must_use]
    pub fn complete(&self, bars: CompactBars, parts: &CompactBars, limit: usize) -> CompactBars {
        let has_all = |sum: &AnyBar| self.own.is_none_or(|own| sum.bar.count >= own.bar.count);
        let Some(sum) = merged(parts.iter_any().rev()).filter(has_all) else { return bars };

        let revision = self.own.map_or(0, |own| own.bar.revision);
        let open = AnyBar { bar: Bar { start: self.start, revision, ..sum.bar }, ..sum };
        let earlier = bars.iter_any().filter(|any| any.bar.start < self.start);
        let later = bars.iter_any().filter(|any| any.bar.start > self.start);
        CompactBars::unite(vec![earlier.chain([open]).chain(later).collect()], i64::MIN..i64::MAX, limit)
    }
}
