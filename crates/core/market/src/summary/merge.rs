//! Unites the summaries of different owners of a symbol. Usually, one is an earlier copy of the other.

use tickwire_bars::BarPrice;

use super::{
    Addition, FeedStart, Summary,
    series::{Day, Prices, Series},
};

impl Summary {
    /// Takes what a replica or a saved summary knows in addition. Returns whether the days have changed.
    pub(crate) fn merge(&mut self, other: Self) -> bool {
        let is_other_later = other.accepted_us() > self.accepted_us();
        let before = [Some(&self.mid), self.traded.as_deref()].map(|series| series.cloned().unwrap_or_default());
        let is_blank = self.start == FeedStart::NotYet;

        self.mid.merge(other.mid);
        if let Some(traded) = other.traded {
            self.series_mut(BarPrice::Trade).merge(*traded);
        }
        self.stated.merge(other.stated, is_other_later);
        self.fields.merge(other.fields);
        self.delay_mark = self.delay_mark.max(other.delay_mark);

        if other.start != FeedStart::NotYet && (is_blank || matches!(self.start, FeedStart::Late(_))) {
            self.take_start(other.start);
        }
        if is_blank || is_other_later {
            self.has_only_single_prices = other.has_only_single_prices;
            self.awaits_bars = other.awaits_bars;
        }
        self.version = self.version.max(other.version) + 1;
        before != [Some(&self.mid), self.traded.as_deref()].map(|series| series.cloned().unwrap_or_default())
    }

    /// The symbol has only seemed to be new.
    fn take_start(&mut self, earlier: FeedStart) {
        let late_day = self.start;
        self.start = earlier;

        let days = [self.mid.current.as_mut(), self.traded.as_mut().and_then(|series| series.current.as_mut())];
        for day in days.into_iter().flatten() {
            day.is_partial &= late_day != FeedStart::Late(day.start) || late_day == earlier;
        }
    }

    /// Takes a price of a value that has come without its summary, from an old store or from what clients have seen.
    /// The prices before it can only come from the daily bars.
    pub(crate) fn cover(&mut self, series: BarPrice, shown: &Addition) {
        self.note_closed_market();
        let series = self.series_mut(series);
        let known = series.current.as_ref().map(|day| (day.start, day.prices.as_ref().map(|prices| prices.last_ts)));
        if known >= Some((shown.day, Some(shown.ts))) {
            return;
        }

        if known.is_none_or(|(start, _)| start < shown.day) {
            series.begin(Day::empty(shown.day));
            series.previous.iter_mut().for_each(|close| close.needs_repair = true);
        }
        if let Some(day) = &mut series.current {
            let prices = day.prices.get_or_insert_with(|| Prices::of(shown.price, shown.ts));
            // The price is not counted, so that any daily bar is larger.
            prices.add(shown);
            prices.count -= 1;
            day.is_partial = true;
        }
        self.awaits_bars = true;
        self.version += 1;
    }

    fn accepted_us(&self) -> Option<i64> {
        self.all_series().filter_map(|series| Some(series.current.as_ref()?.accepted_us)).max()
    }
}

impl Series {
    fn merge(&mut self, other: Self) {
        let mut closes: Vec<_> = self.previous.into_iter().chain(other.previous).collect();

        self.current = match (self.current.take(), other.current) {
            (Some(own), Some(other)) if own.start == other.start => Some(own.united(other)),
            (Some(own), Some(other)) => {
                let (earlier, later) = if own.start < other.start { (own, other) } else { (other, own) };
                closes.extend(earlier.close());
                Some(later)
            }
            (own, other) => own.or(other),
        };

        let start = self.current.as_ref().map_or(i64::MAX, |day| day.start);
        let earlier = closes.into_iter().filter(|close| close.start < start);
        self.previous = earlier.rev().max_by_key(|close| (close.start, close.import, close.count));
        other.missing.into_iter().for_each(|day| self.add_missing_day(day));
    }
}

impl Day {
    fn united(self, other: Self) -> Self {
        let rank = |day: &Self| (day.import, day.changes);
        let (mut larger, smaller) = if rank(&other) > rank(&self) { (other, self) } else { (self, other) };

        let separate =
            larger.totals.as_deref_mut().zip(smaller.totals.as_deref()).filter(|(one, other)| {
                one.accepted.is_before(other.accepted) || other.accepted.is_before(one.accepted)
            });
        let is_separate = separate.map(|(totals, more)| totals.add(more)).is_some();

        if !is_separate && smaller.accepted_us <= larger.accepted_us {
            if smaller.changes == larger.changes {
                larger.gap_us = larger.gap_us.max(smaller.gap_us);
                larger.is_close_doubtful |= smaller.is_close_doubtful;
            }
            return larger;
        }

        // Two owners have continued the day, and neither has known all of the other's prices.
        larger.accepted_us = larger.accepted_us.max(smaller.accepted_us);
        larger.gap_us = Some(larger.accepted_us);
        larger.changes += if is_separate { smaller.changes } else { 1 };
        larger.prices = match (larger.prices, smaller.prices) {
            (Some(one), Some(other)) => Some(one.united(other, is_separate)),
            (one, other) => one.or(other),
        };
        larger
    }
}

impl Prices {
    fn united(self, other: Self, is_separate: bool) -> Self {
        let first = if other.first_ts < self.first_ts { &other } else { &self };
        let last = if (&other.auction, other.last_ts) > (&self.auction, self.last_ts) { &other } else { &self };
        Self {
            open: first.open,
            first_ts: first.first_ts,
            high: self.high.max(other.high),
            low: self.low.min(other.low),
            count: self.count + if is_separate { other.count } else { 0 },
            ..last.clone()
        }
    }
}
