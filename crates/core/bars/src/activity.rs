//! The sums for the spread and the volatility of a symbol. Pure.
//!
//! Bars do not have spreads, and the memory keeps only half a day of minutes. Both figures are approximations, so the sums are floating-point numbers.

pub(super) mod figures;

use std::{collections::VecDeque, ops::Range};

use tickwire_quotes::Decimal;

use super::{Bar, Interval, compact::reserve_one, resting::Transfer};

/// The most seconds with spreads: a minute, the second before it, and the seconds of a publisher whose clock is ahead.
pub(super) const SECONDS_MAX: usize = 72;

/// The time that so many seconds of a busy symbol cover.
const SPREADS_US: i64 = SECONDS_MAX.cast_signed() as i64 * Interval::Second.micros();

/// The time that one sum of returns covers.
const PERIOD_US: i64 = Interval::FiveMinutes.micros();

/// The most sums of returns: a day, and the periods in which it begins and ends.
pub(super) const PERIODS_MAX: usize = 290;

/// How often the returns are added up if nobody reads them. Their minutes must still be in memory.
const UPDATE_US: i64 = Interval::Hour.micros();

/// The spread or return of a price that is not positive. No sum that includes it is finite.
const MEANINGLESS: f64 = f64::INFINITY;

/// The figures of a quote.
#[derive(Debug, Clone, Copy)]
pub(super) struct QuotePrices {
    pub(super) mid: Decimal,
    /// Ask minus bid, in ten-thousandths of the mid price. `None` for a single price.
    pub(super) spread_bp: Option<f64>,
}

impl QuotePrices {
    #[inline]
    pub(super) fn new(bid: Decimal, ask: Decimal) -> Self {
        let mid = bid.midpoint(ask);
        if bid.has_sign() || ask.has_sign() {
            return Self { mid, spread_bp: Some(MEANINGLESS) };
        }

        let [bid, ask] = [bid.to_f64(), ask.to_f64()];
        Self { mid, spread_bp: Some((ask - bid) / (ask + bid) * 20_000.0) }
    }
}

/// The spreads of the quotes in one second.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct SecondSpreads {
    /// The event times of the first and the last quote.
    pub(super) first: i64,
    pub(super) last: i64,
    /// The sum of each spread times the microseconds until the next quote of this second.
    pub(super) weighted: f64,
    pub(super) newest: f64,
}

impl SecondSpreads {
    /// Adds the spread of a quote, unless it is late.
    #[inline]
    pub(super) fn add(&mut self, ts: i64, spread_bp: f64) {
        if ts >= self.last {
            self.weighted += self.newest * length(self.last..ts);
            self.last = ts;
            self.newest = spread_bp;
        }
    }
}

/// The spreads of the newest seconds with quotes.
#[derive(Debug, Default)]
pub(super) struct Spreads {
    /// Oldest first.
    pub(super) seconds: VecDeque<SecondSpreads>,
}

impl Spreads {
    /// Adds the spread of a quote, unless it is late.
    pub(super) fn add(&mut self, ts: i64, spread_bp: f64) {
        match self.seconds.back_mut() {
            Some(open) if second_of(ts) <= second_of(open.last) => open.add(ts, spread_bp),
            _ => {
                // The last second before that time has the spread with which it begins.
                let old = self.seconds.partition_point(|second| second.first < ts.saturating_sub(SPREADS_US));
                self.seconds.drain(..(self.seconds.len() + 1).saturating_sub(SECONDS_MAX).max(old.saturating_sub(1)));
                reserve_one(&mut self.seconds, SECONDS_MAX);
                self.seconds.push_back(SecondSpreads { first: ts, last: ts, weighted: 0.0, newest: spread_bp });
            }
        }
    }

    /// Removes the newest second if it has this start. It must be put back before any other call.
    pub(super) fn take_second(&mut self, start: i64) -> Option<SecondSpreads> {
        self.seconds.pop_back_if(|open| second_of(open.last) == second_of(start))
    }

    pub(super) fn merge(&mut self, earlier: &Self) {
        let mut all: Vec<_> = earlier.seconds.iter().chain(&self.seconds).copied().collect();
        all.sort_by_key(|second| second.first);
        all.dedup();
        self.seconds = all.split_off(all.len().saturating_sub(SECONDS_MAX)).into();
    }

    pub(super) fn transfer(&mut self, io: &mut impl Transfer) {
        let blank = SecondSpreads { first: 0, last: 0, weighted: 0.0, newest: 0.0 };
        io.list(&mut self.seconds, blank, |io, SecondSpreads { first, last, weighted, newest }| {
            io.time(first);
            io.time(last);
            io.float(weighted);
            io.float(newest);
        });
    }

    /// The mean in a range of whole seconds. Each spread lasts until the next quote. `None` if there is no quote before the end.
    pub(super) fn mean(&self, time: Range<i64>) -> Option<f64> {
        let mut weighted = 0.0;
        let mut micros = 0.0;
        let mut until = time.end;
        for second in self.seconds.iter().rev().filter(|second| second.first < time.end) {
            let after = length(second.last.max(time.start)..until).max(0.0);
            weighted += second.newest * after;
            micros += after;
            if second.first < time.start {
                break;
            }
            weighted += second.weighted;
            micros += length(second.first..second.last);
            until = second.first;
        }
        (micros > 0.0).then(|| weighted / micros)
    }
}

/// The squared log returns of the minutes of a day. The return of a minute leads from the close of the bar before it to its own close.
#[derive(Debug, Default)]
pub(super) struct SquaredReturns {
    /// The starts of periods with their sums, oldest first.
    pub(super) sums: VecDeque<(i64, f64)>,
    /// The minutes before this time cannot change any more, and are in the sums.
    settled: Option<i64>,
    /// The event time of the next update.
    due: Option<i64>,
}

impl SquaredReturns {
    /// Whether a quote at this time must [update](Self::update) the sums. Then the next one need not.
    pub(super) fn is_due(&mut self, ts: i64) -> bool {
        let is_due = self.due.is_none_or(|due| ts >= due);
        if is_due {
            self.due = Some(ts.saturating_add(UPDATE_US));
        }
        is_due
    }

    /// Bars have arrived from a store or from another node.
    pub(super) fn note_earlier_bars(&mut self) {
        self.settled = None;
        self.due = None;
    }

    pub(super) fn merge(&mut self, earlier: &Self) {
        earlier.sums.iter().for_each(|(start, sum)| self.put(*start, |_| *sum));
        self.note_earlier_bars();
    }

    /// Adds up the minutes that may have changed. A period without minutes and without a sum counts with its own return, for example after a restart.
    /// Both lists begin with the newest bar.
    pub(super) fn update(&mut self, minutes: impl Iterator<Item = Bar>, periods: impl Iterator<Item = Bar>) {
        let mut minutes = minutes.peekable();
        let Some(newest) = minutes.peek().map(|bar| bar.start) else { return };
        let day = period_of(newest).saturating_sub(Interval::Day.micros());
        // A late quote can still change the minute before the newest one.
        let settled = self.settled.replace(period_of(newest.saturating_sub(Interval::Minute.micros())));
        let from = settled.map_or(day, |settled| settled.max(day));
        let mut sum = 0.0;
        while let Some(bar) = minutes.next_if(|bar| bar.start >= from) {
            let period = period_of(bar.start);
            let Some(before) = minutes.peek() else {
                // The first minutes of this period may have left the memory.
                if sum > 0.0 {
                    self.put(period, |known| known.map_or(sum, |known| known.max(sum)));
                }
                break;
            };
            sum += squared_return(before, &bar);
            if period_of(before.start) < period {
                let whole = std::mem::take(&mut sum);
                self.put(period, |_| whole);
            }
        }
        let mut periods = periods.peekable();
        while let Some(bar) = periods.next_if(|bar| settled.is_none() && bar.start >= day)
            && let Some(before) = periods.peek()
        {
            self.put(bar.start, |known| known.unwrap_or_else(|| squared_return(before, &bar)));
        }
    }

    /// Sets the sum of a period. `sum` gets the known one.
    fn put(&mut self, start: i64, sum: impl FnOnce(Option<f64>) -> f64) {
        match self.sums.binary_search_by_key(&start, |(start, _)| *start) {
            Ok(place) => self.sums[place].1 = sum(Some(self.sums[place].1)),
            Err(place) => {
                reserve_one(&mut self.sums, PERIODS_MAX + 1);
                self.sums.insert(place, (start, sum(None)));
                self.sums.drain(..self.sums.len().saturating_sub(PERIODS_MAX));
            }
        }
    }

    pub(super) fn transfer(&mut self, io: &mut impl Transfer) {
        let Self { sums, settled, due } = self;
        io.list(sums, (0, 0.0), |io, (start, sum)| {
            io.time(start);
            io.float(sum);
        });
        io.optional_time(settled);
        io.optional_time(due);
    }

    /// The sum from the start of a period on. `None` if there is no return.
    pub(super) fn since(&self, from: i64) -> Option<f64> {
        self.sums.iter().filter(|(start, _)| *start >= from).map(|(_, sum)| *sum).reduce(|all, sum| all + sum)
    }
}

fn squared_return(before: &Bar, bar: &Bar) -> f64 {
    if !before.close.is_positive() || !bar.close.is_positive() {
        return MEANINGLESS;
    }
    (bar.close.to_f64() / before.close.to_f64()).ln().powi(2)
}

fn second_of(time: i64) -> i64 {
    time.div_euclid(Interval::Second.micros())
}

fn period_of(time: i64) -> i64 {
    time.div_euclid(PERIOD_US).saturating_mul(PERIOD_US)
}

/// The microseconds of a range, which are negative if it ends before it begins.
#[inline]
#[expect(clippy::cast_precision_loss, reason = "exact for 285 years")]
fn length(time: Range<i64>) -> f64 {
    time.end.wrapping_sub(time.start) as f64
}
