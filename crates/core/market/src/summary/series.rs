//! The newest day of one series, and the close before it. Days are midnight UTC of a trading date, in microseconds.

use std::ops::RangeInclusive;

use tickwire_bars::{Interval, TradeTotals};

use crate::Decimal;

const MINUTE_US: i64 = Interval::Minute.micros();

/// A price or a trade within its trading hours.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Addition {
    pub(crate) day: i64,
    /// The event time at which it counts.
    pub(crate) ts: i64,
    pub(crate) accepted_us: i64,
    pub(crate) price: Decimal,
    /// Whether the ticker shows this price now.
    pub(crate) is_newest: bool,
    /// Whether its publisher has sent the time.
    pub(crate) is_timed: bool,
    pub(crate) trade: Option<TradePart>,
}

/// What a trade has beside its price.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TradePart {
    pub(crate) size: Decimal,
    pub(crate) sets_price: bool,
    /// Whether it is from the auction that ends its day.
    pub(crate) is_closing: bool,
}

/// The trades in the deduplication window of a symbol.
pub(crate) trait Remembered {
    /// Their number.
    fn count(&self) -> u64;

    /// Those that set prices within a time, in order.
    fn priced_in(&mut self, time: RangeInclusive<i64>) -> Vec<Addition>;
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Series {
    pub(super) current: Option<Day>,
    /// Of the newest earlier day with prices.
    pub(super) previous: Option<Close>,
    /// The last two days that lack a price and had not begun here, the earlier one first.
    pub(super) missing: Vec<i64>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Day {
    pub(super) start: i64,
    /// `None` while no trade has set a price.
    pub(super) prices: Option<Prices>,
    /// `None` without trades.
    pub(super) totals: Option<Box<TradeTotals>>,
    /// The number of changes, and when the last one was accepted. They tell an outdated copy from a different one.
    pub(super) changes: u64,
    pub(super) accepted_us: i64,
    /// The version of the import that the day has taken, or 0.
    pub(super) import: u64,
    /// When it was last found that prices may be missing.
    pub(super) gap_us: Option<i64>,
    /// Whether a missing price may be the newest one.
    pub(super) is_close_doubtful: bool,
    /// Whether it lacks a part that the daily bar may have.
    pub(super) is_partial: bool,
    /// Whether its prices may still include one that was cancelled.
    pub(super) needs_repair: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Prices {
    pub(super) open: Decimal,
    pub(super) high: Decimal,
    pub(super) low: Decimal,
    pub(super) close: Decimal,
    pub(super) count: u64,
    /// The times of open and close. They are `i64::MIN` if the prices are from a bar.
    pub(super) first_ts: i64,
    pub(super) last_ts: i64,
    /// The largest trade of the closing auction. Later trades do not change the close.
    pub(super) auction: Option<Box<ClosingAuction>>,
}

/// The order of the fields decides which trade is the close.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ClosingAuction {
    pub(super) size: Decimal,
    pub(super) ts: i64,
    pub(super) price: Decimal,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Close {
    pub(super) start: i64,
    /// `None` if an import has marked the day as skipped.
    pub(super) price: Option<Decimal>,
    pub(super) ts: i64,
    /// The number of the day's prices.
    pub(super) count: u64,
    pub(super) import: u64,
    /// The size of the closing auction that has set it.
    pub(super) auction_size: Option<Decimal>,
    pub(super) is_doubtful: bool,
    pub(super) needs_repair: bool,
}

impl Addition {
    #[inline]
    pub(super) fn sets_price(&self) -> bool {
        self.trade.is_none_or(|trade| trade.sets_price)
    }

    #[inline]
    fn auction(&self) -> Option<ClosingAuction> {
        let trade = self.trade.filter(|trade| trade.is_closing)?;
        Some(ClosingAuction { size: trade.size, ts: self.ts, price: self.price })
    }
}

impl Series {
    /// The newest price with its day.
    pub(super) fn close(&self) -> Option<(i64, Decimal)> {
        let close = self.close_before(i64::MAX)?;
        Some((close.start, close.price?))
    }

    /// The close of the newest day before another one.
    pub(super) fn close_before(&self, day: i64) -> Option<Close> {
        let closes = self.current.as_ref().and_then(Day::close).into_iter().chain(self.previous);
        closes.into_iter().find(|close| close.start < day)
    }

    /// Returns `false` if the daily bars must be consulted. A day that this begins `is_partial` or whole.
    #[inline(always)]
    pub(super) fn add(&mut self, new: &Addition, is_partial: bool) -> bool {
        match &mut self.current {
            Some(day) if day.start == new.day => {
                day.add(new);
                true
            }
            _ => self.add_to_other_day(new, is_partial),
        }
    }

    #[cold]
    fn add_to_other_day(&mut self, new: &Addition, is_partial: bool) -> bool {
        // Only a clock that was wrong can have accepted prices after now.
        let is_ahead = |day: &Day| day.start > new.day && day.accepted_us > new.accepted_us.saturating_add(MINUTE_US);
        let had_wrong_clock = self.current.as_ref().is_some_and(is_ahead);
        if had_wrong_clock {
            *self = Self::default();
        }

        if self.current.as_ref().is_some_and(|day| day.start > new.day) {
            self.add_late(new);
            return true;
        }

        let gap_us = (self.missing.contains(&new.day) || had_wrong_clock).then_some(new.accepted_us);
        let mut day = Day { gap_us, is_partial, ..Day::empty(new.day) };
        day.add(new);
        self.begin(day);
        !had_wrong_clock
    }

    /// Makes a later day the current one.
    pub(super) fn begin(&mut self, day: Day) {
        self.previous = self.close_before(day.start);
        self.current = Some(day);
    }

    /// A price of an earlier day matters only if it is the previous close.
    fn add_late(&mut self, late: &Addition) {
        let auction_size = late.auction().map(|auction| auction.size);
        match &mut self.previous {
            _ if !late.sets_price() => {}
            Some(close) if close.start > late.day => {}
            Some(close) if close.start == late.day => {
                close.count += 1;
                // The time of a bar's close is not known, and an imported one is final.
                let is_later = close.ts != i64::MIN && (auction_size, late.ts) >= (close.auction_size, close.ts);
                if close.import == 0 && (is_later || auction_size > close.auction_size) {
                    *close = Close { price: Some(late.price), ts: late.ts, auction_size, ..*close };
                }
            }
            _ => {
                let mut day = Day::empty(late.day);
                day.add(late);
                self.previous = day.close();
            }
        }
    }

    /// Returns `false` if only the daily bars can tell the result.
    pub(super) fn remove(&mut self, old: &Addition, remembered: &mut dyn Remembered) -> bool {
        if let Some(day) = self.current.as_mut().filter(|day| day.start == old.day) {
            let is_exact = day.remove(old, remembered);
            let is_empty = day.prices.is_none() && day.totals.as_ref().is_none_or(|totals| totals.trades == 0);
            if is_empty {
                self.missing.extend(day.gap_us.map(|_| old.day));
                self.current = None;
            }
            return is_exact && !is_empty;
        }

        let Some(close) = self.previous.as_mut().filter(|close| close.start == old.day && old.sets_price()) else {
            return true;
        };
        close.count = close.count.saturating_sub(1);
        if close.import == 0 && (old.ts >= close.ts || old.auction().is_some()) {
            close.needs_repair = true;
            let rebuilt = Prices::rebuilt(old.day, i64::MIN..=i64::MAX, close.count, remembered);
            let day = Day { prices: rebuilt, is_close_doubtful: close.is_doubtful, ..Day::empty(old.day) };
            *close = day.close().unwrap_or(*close);
        }
        !close.needs_repair
    }

    /// Builds doubtful prices of the day again, if all of its trades are remembered.
    pub(super) fn repair(&mut self, remembered: &mut dyn Remembered) {
        if let Some(day) = self.current.as_mut().filter(|day| day.needs_repair && day.import == 0)
            && let Some(count) = day.prices.as_ref().map(|prices| prices.count)
            && let Some(prices) = Prices::rebuilt(day.start, i64::MIN..=i64::MAX, count, remembered)
        {
            day.prices = Some(prices);
            day.needs_repair = false;
        }
    }

    pub(super) fn note_missing(&mut self, day: i64, ts: i64, now_us: i64) {
        if let Some(current) = self.current.as_mut().filter(|current| current.start == day) {
            current.gap_us = Some(now_us);
            current.is_close_doubtful |=
                current.prices.as_ref().is_none_or(|prices| prices.auction.is_none() && ts >= prices.last_ts);
        } else if let Some(close) = self.previous.as_mut().filter(|close| close.start == day) {
            close.is_doubtful |= close.auction_size.is_none() && ts >= close.ts;
        } else {
            self.add_missing_day(day);
        }
    }

    pub(super) fn add_missing_day(&mut self, day: i64) {
        self.missing.push(day);
        self.missing.sort_unstable();
        self.missing.dedup();
        self.missing.drain(..self.missing.len().saturating_sub(2));
    }
}

impl Day {
    pub(super) fn empty(start: i64) -> Self {
        Self {
            start,
            prices: None,
            totals: None,
            changes: 0,
            accepted_us: i64::MIN,
            import: 0,
            gap_us: None,
            is_close_doubtful: false,
            is_partial: false,
            needs_repair: false,
        }
    }

    pub(super) fn close(&self) -> Option<Close> {
        let prices = self.prices.as_ref()?;
        Some(Close {
            start: self.start,
            price: Some(prices.close),
            ts: prices.last_ts,
            count: prices.count,
            import: self.import,
            auction_size: prices.auction.as_ref().map(|auction| auction.size),
            is_doubtful: self.is_close_doubtful,
            needs_repair: false,
        })
    }

    #[inline(always)]
    pub(super) fn add(&mut self, new: &Addition) {
        self.changes += 1;
        self.accepted_us = new.accepted_us;

        match (&mut self.totals, new.trade) {
            (_, None) => {}
            (Some(totals), Some(trade)) => totals.add_trade(new.price, trade.size, new.accepted_us),
            (None, Some(trade)) => {
                self.totals = Some(Box::new(TradeTotals::of_trade(new.price, trade.size, new.accepted_us)));
            }
        }

        if new.sets_price() {
            let prices = self.prices.get_or_insert_with(|| Prices::of(new.price, new.ts));
            self.is_close_doubtful &= !prices.add(new);
        }
    }

    /// Returns whether the prices are right afterwards.
    fn remove(&mut self, old: &Addition, remembered: &mut dyn Remembered) -> bool {
        self.changes += 1;
        self.accepted_us = old.accepted_us;

        let size = old.trade.map_or(Decimal::ZERO, |trade| trade.size);
        let removed = TradeTotals::of_trade(old.price, size, old.accepted_us);
        match self.totals.as_mut().and_then(|totals| Some((totals.without(&removed)?, totals))) {
            Some((rest, totals)) => **totals = rest,
            // The trade is from a part of the day that this summary lacks.
            None => self.is_partial = true,
        }

        if old.sets_price()
            && let Some(prices) = &mut self.prices
        {
            prices.count = prices.count.saturating_sub(1);
            if prices.count == 0 && self.import == 0 {
                self.prices = None;
                self.needs_repair = false;
            } else if !prices.remove(old, remembered) {
                self.needs_repair = true;
            }
        }
        !self.needs_repair
    }
}

impl Prices {
    /// Prices that have not counted their first one yet.
    pub(super) fn of(price: Decimal, ts: i64) -> Self {
        Self { open: price, high: price, low: price, close: price, count: 0, first_ts: ts, last_ts: ts, auction: None }
    }

    /// The prices of a day from its remembered trades, if all `count` of them are there.
    fn rebuilt(day: i64, time: RangeInclusive<i64>, count: u64, remembered: &mut dyn Remembered) -> Option<Self> {
        if remembered.count() < count {
            return None;
        }

        let mut rebuilt = Day::empty(day);
        remembered.priced_in(time).iter().filter(|trade| trade.day == day).for_each(|trade| rebuilt.add(trade));
        rebuilt.prices.filter(|prices| prices.count == count)
    }

    /// Returns whether the price is the newest one.
    #[inline(always)]
    pub(super) fn add(&mut self, new: &Addition) -> bool {
        self.count += 1;
        self.widen(new.price);
        if new.ts < self.first_ts {
            self.open = new.price;
            self.first_ts = new.ts;
        }

        if let Some(auction) = new.auction()
            && self.auction.as_deref() < Some(&auction)
        {
            self.auction = Some(Box::new(auction));
        }
        let is_newest = new.is_newest || new.ts >= self.last_ts;
        if let Some(auction) = &self.auction {
            self.close = auction.price;
        } else if is_newest {
            self.close = new.price;
        }
        self.last_ts = self.last_ts.max(new.ts);
        is_newest
    }

    #[inline(always)]
    pub(super) fn widen(&mut self, price: Decimal) {
        if price > self.high {
            self.high = price;
        } else if price < self.low {
            self.low = price;
        }
    }

    /// Returns `false` if the price may still be among the four.
    fn remove(&mut self, old: &Addition, remembered: &mut dyn Remembered) -> bool {
        let was_open = if self.first_ts == i64::MIN { old.price == self.open } else { old.ts <= self.first_ts };
        let was_extreme = was_open || old.price == self.high || old.price == self.low || old.auction().is_some();
        let was_close = old.ts >= self.last_ts && self.auction.is_none();

        if was_close {
            // Prices from a daily bar do not know the time of their close, so there can be later trades.
            let until = if self.last_ts == i64::MIN { old.ts.saturating_add(24 * 60 * MINUTE_US) } else { old.ts };
            let recent = remembered.priced_in(old.ts.saturating_sub(MINUTE_US)..=until);
            if let Some(newest) = recent.iter().rfind(|trade| trade.day == old.day) {
                self.close = newest.price;
                self.last_ts = newest.ts;
                if !was_extreme {
                    return true;
                }
            }
        } else if !was_extreme {
            return true;
        }

        self.auction.take_if(|auction| Some(**auction) == old.auction());
        let time = self.first_ts..=self.last_ts.max(old.ts);
        Self::rebuilt(old.day, time, self.count, remembered).map(|rebuilt| *self = rebuilt).is_some()
    }
}
