//! The summary of a symbol: its newest trading day in both series, the figures that its exchange has stated, and its
//! named fields. Pure.
//!
//! The owner changes the summary together with the value, and both are replicated and saved as one. So the day always
//! belongs to the price beside it. What a summary cannot know by itself, it [takes from the daily bars](from_bars).

mod checkpoint;
mod fields;
pub(crate) mod from_bars;
mod merge;
mod series;
mod shown;
mod stated;
#[cfg(test)]
mod tests;
pub(crate) mod wire;

use std::sync::Arc;

use tickwire_quotes::{DayFigure, FieldNames, NamedFields};

pub(crate) use self::{
    checkpoint::CheckpointTimes,
    fields::StatedAt,
    series::{Addition, Remembered, TradePart},
};
use tickwire_bars::{BarPrice, BarPrices, Interval, TradeTotals};
use tickwire_calendar::{Calendar, MarketHours};

use self::{
    checkpoint::DelayMark,
    fields::FieldValues,
    series::Series,
    stated::{Figure, StatedDays},
};
use crate::{Decimal, Sides};

tickwire_faults::mutations! {
    /// A deliberate bug in how a summary travels between nodes. The simulator must find each of them.
    SummaryMutation:

    /// A replica node takes a summary only together with a new price.
    SummaryFollowsValue,
    /// A node that takes a symbol over from a lost owner does not mark its day.
    TakeoverUnmarked,
    /// A handover leaves the summary behind.
    SummaryNotHandedOver,
}

const BOTH_SERIES: [BarPrice; 2] = [BarPrice::Mid, BarPrice::Trade];

const DAY_US: i64 = Interval::Day.micros();

/// A symbol whose very first price comes later than this after the open has missed a part of its day.
const LATE_START_US: i64 = 5 * Interval::Minute.micros();

/// The settings on which the days of symbols depend.
#[derive(Debug, Clone, Default)]
pub struct DayRules {
    /// The trading hours. `None`: all symbols are always traded.
    pub calendar: Option<Arc<Calendar>>,
    /// The series that each symbol gets.
    pub prices: BarPrices,
    /// The named fields that publishers can send.
    pub fields: FieldNames,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Summary {
    /// Rises with each change. It orders the replicas of one epoch.
    version: u64,
    mid: Series,
    /// The trades, and the last prices of quotes that count like trades.
    traded: Option<Box<Series>>,
    stated: StatedDays,
    fields: FieldValues,
    start: FeedStart,
    /// Records before this time may be lost. The next price decides which days that concerns.
    interrupted_us: Option<i64>,
    /// Whether no mid price so far has come from a bid and an ask.
    has_only_single_prices: bool,
    /// Whether readers must wait until the daily bars have been consulted.
    awaits_bars: bool,
    /// Whether it is from an earlier replica than the value beside it. This is never true at an owner.
    pub(crate) is_behind: bool,
    delay_mark: Option<DelayMark>,
}

/// How the prices of a symbol have begun.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum FeedStart {
    #[default]
    NotYet,
    InTime,
    /// In the middle of this trading day.
    Late(i64),
}

/// The trading days to which a statement can refer.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StatementDays {
    pub(crate) own: i64,
    /// The following day, if its own one is over.
    pub(crate) next: Option<i64>,
}

impl Summary {
    /// The summary of a symbol without a known past. The daily bars may have one, for example from an import.
    pub(crate) fn unseeded() -> Self {
        Self { awaits_bars: true, ..Self::default() }
    }

    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    pub(crate) fn with_version(self, version: u64) -> Self {
        Self { version, ..self }
    }

    pub(crate) fn awaits_bars(&self) -> bool {
        self.awaits_bars
    }

    pub(crate) fn has_only_single_prices(&self) -> bool {
        self.has_only_single_prices
    }

    /// The price of a market without a bid or without an ask: the last price, or else the previous one, but never
    /// beyond the side that is left. `None` if that says nothing new.
    pub(crate) fn single_price(&self, sides: &Sides, last: Option<Decimal>) -> Option<Decimal> {
        let known = last.or_else(|| Some(self.mid.close()?.1))?;
        let price = known.max(sides.bid.unwrap_or(known));
        let price = price.min(sides.ask.unwrap_or(price));
        (last.is_some() || price != known).then_some(price)
    }

    /// Notes where the next mid price comes from.
    #[inline]
    pub(crate) fn note_mid_source(&mut self, is_single: bool) {
        self.has_only_single_prices = is_single && (self.has_only_single_prices || self.mid.current.is_none());
    }

    /// Notes a price outside of the trading hours. It shows that the feed was running before the open.
    pub(crate) fn note_closed_market(&mut self) {
        if self.start == FeedStart::NotYet {
            self.start = FeedStart::InTime;
        }
    }

    /// Whether the series of trades has reached a day.
    pub(crate) fn is_traded_on(&self, day: i64) -> bool {
        self.traded.as_ref().and_then(|series| series.current.as_ref()).is_some_and(|current| current.start == day)
    }

    /// Whether a day has had a price before a time.
    pub(crate) fn has_price_before(&self, day: i64, ts: i64) -> bool {
        let days = self.all_series().filter_map(|series| series.current.as_ref().filter(|it| it.start == day));
        days.filter_map(|day| day.prices.as_ref()).any(|prices| prices.first_ts < ts)
    }

    /// Whether a trade with a later time has set a price.
    pub(crate) fn is_traded_after(&self, ts: i64) -> bool {
        let prices = self.traded.as_ref().and_then(|series| series.current.as_ref()?.prices.as_ref());
        prices.is_some_and(|prices| prices.last_ts > ts)
    }

    /// Adds a price or a trade to a series.
    #[inline(always)]
    pub(crate) fn add(&mut self, series: BarPrice, new: &Addition, hours: Option<&MarketHours>) {
        self.version += 1;
        if self.interrupted_us.is_some() || self.start == FeedStart::NotYet {
            self.continue_with(new, hours);
        }

        if !self.stated.is_empty() && series == BarPrice::Trade && !self.is_traded_on(new.day) {
            self.stated.begin_trades(new.day);
        }

        let is_partial = self.start == FeedStart::Late(new.day);
        self.awaits_bars |= !self.series_mut(series).add(new, is_partial);

        if !self.stated.is_empty() && (series == BarPrice::Trade || !self.is_traded_on(new.day)) {
            self.stated.add(new);
        }
    }

    /// Decides what is missing before the very first price, or before the first one after an interruption.
    #[cold]
    fn continue_with(&mut self, new: &Addition, hours: Option<&MarketHours>) {
        if self.start == FeedStart::NotYet {
            let is_late = hours.is_some_and(|hours| !hours.has_begun_after(new.ts - LATE_START_US, new.ts));
            self.start = if is_late { FeedStart::Late(new.day) } else { FeedStart::InTime };
        }

        let Some(until_us) = self.interrupted_us.take() else { return };
        let has_begun_since = hours.map_or(new.day >= until_us, |hours| hours.has_begun_after(until_us, new.ts));
        // Trades are committed, so an interruption concerns them only if some were found to be lost.
        let lacks_trades = self.traded.as_ref().and_then(|series| series.current.as_ref()?.gap_us) >= Some(until_us);
        for &series in if lacks_trades { &BOTH_SERIES } else { self.uncommitted_series() } {
            let current = self.series(series).and_then(|series| series.current.as_ref()).map(|day| day.start);
            if let Some(day) = current.filter(|day| until_us < end_of_day(*day, hours)) {
                self.note_missing(series, day, i64::MAX, new.accepted_us);
            }
            if !has_begun_since {
                self.note_missing(series, new.day, new.ts, new.accepted_us);
            }
        }
    }

    /// Removes a trade that was cancelled or corrected. `remembered` has the trades as they count afterwards.
    #[cold]
    pub(crate) fn remove(&mut self, old: &Addition, remembered: &mut dyn Remembered) {
        self.version += 1;
        self.awaits_bars |= !self.series_mut(BarPrice::Trade).remove(old, remembered);
        self.stated.remove(old);
    }

    /// Repeats what [`remove`](Self::remove) could not do while `remembered` had later records too.
    #[cold]
    pub(crate) fn repair(&mut self, remembered: &mut dyn Remembered) {
        if self.awaits_bars {
            self.version += 1;
            self.traded.iter_mut().for_each(|traded| traded.repair(remembered));
        }
    }

    /// Notes that a price of a trading day is missing at an event time.
    #[cold]
    pub(crate) fn note_missing(&mut self, series: BarPrice, day: i64, ts: i64, now_us: i64) {
        self.version += 1;
        self.series_mut(series).note_missing(day, ts, now_us);
    }

    /// Notes that no node has accepted the records of the symbol for a while.
    pub(crate) fn note_interruption(&mut self, now_us: i64) {
        self.version += 1;
        self.interrupted_us = Some(now_us);
    }

    /// Notes that accepted quotes may be lost. `is_active` says that the symbol has just had some, even if their day is
    /// over by the clock.
    pub(crate) fn note_loss(&mut self, is_active: bool, hours: Option<&MarketHours>, now_us: i64) {
        self.note_loss_in(self.uncommitted_series(), is_active, hours, now_us);
    }

    /// The same for acknowledged trades.
    pub(crate) fn note_lost_trades(&mut self, is_active: bool, hours: Option<&MarketHours>, now_us: i64) {
        self.note_loss_in(&[BarPrice::Trade], is_active, hours, now_us);
    }

    fn note_loss_in(&mut self, all: &[BarPrice], is_active: bool, hours: Option<&MarketHours>, now_us: i64) {
        let Some(day) = self.newest_day().filter(|day| is_active || now_us < end_of_day(*day, hours)) else { return };
        for series in all {
            self.note_missing(*series, day, i64::MAX, now_us);
        }
    }

    /// The series that quotes change. Without trades, their last prices count in the second one.
    fn uncommitted_series(&self) -> &'static [BarPrice] {
        let are_all_cancelled = self.traded.as_ref().is_some_and(|series| series.current.is_none());
        if self.has_volume() || are_all_cancelled { &[BarPrice::Mid] } else { &BOTH_SERIES }
    }

    /// Whether the second series has trades, and not only the last prices of quotes.
    pub(crate) fn has_volume(&self) -> bool {
        self.traded_day().is_some()
    }

    /// The newest day with trades, and their sums.
    fn traded_day(&self) -> Option<(i64, &TradeTotals)> {
        let day = self.traded.as_ref()?.current.as_ref()?;
        Some((day.start, day.totals.as_deref()?))
    }

    pub(crate) fn drop_trades(&mut self) {
        if self.has_volume() {
            self.traded = None;
        }
    }

    /// Removes the note of an interruption, and returns its time.
    pub(crate) fn take_interruption(&mut self) -> Option<i64> {
        self.interrupted_us.take()
    }

    /// Takes the series of trades from the summary that belongs to a ledger.
    pub(crate) fn take_trades_of(&mut self, other: Self) {
        if self.traded_day() != other.traded_day() {
            self.awaits_bars |= other.awaits_bars;
            self.traded = other.traded;
            self.version += 1;
        }
    }

    /// Takes the named fields of a record. Its figures do not include the trades in `later`. If all are outdated, the
    /// error has the time of a newer one.
    pub(crate) fn state(
        &mut self,
        fields: &NamedFields,
        days: StatementDays,
        at: StatedAt,
        later: &[Addition],
    ) -> Result<(), i64> {
        let mut result = None;
        for (name, value) in fields.iter() {
            let taken = match DayFigure::named(name) {
                Some(figure) => {
                    let is_next_base = figure == DayFigure::PreviousClose && self.is_next_base(days.own, value);
                    let day = if is_next_base { days.next.unwrap_or(days.own) } else { days.own };
                    self.stated.set(day, figure, Figure { value, at }, later)
                }
                None => self.fields.set(name, value, at),
            };
            result = Some(result.map_or(taken, |earlier: Result<(), i64>| earlier.or(taken)));
        }

        self.version += 1;
        result.unwrap_or(Ok(()))
    }

    /// Whether a previous close that is stated after the end of a day is that of the next one. In the evening, some
    /// feeds repeat the old value, and others move on.
    fn is_next_base(&self, day: i64, value: Option<Decimal>) -> bool {
        let Some(value) = value else { return false };
        let days = self.all_series().filter_map(|series| series.current.as_ref().filter(|it| it.start == day));
        match self.stated.of(day).and_then(|stated| stated.value(DayFigure::PreviousClose)) {
            Some(stated) => stated != value,
            None => days.filter_map(|day| day.prices.as_ref()).any(|prices| prices.close == value),
        }
    }

    /// When the newest named field was accepted. Such a symbol is worth keeping even without a value.
    pub(crate) fn stated_us(&self) -> Option<i64> {
        let figures = self.stated.0.iter().flat_map(|day| day.figures).flatten().map(|figure| figure.at);
        self.fields.0.iter().map(|field| field.at).chain(figures).map(|at| at.accepted_us).max()
    }

    fn newest_day(&self) -> Option<i64> {
        self.all_series().filter_map(|series| Some(series.current.as_ref()?.start)).max()
    }

    fn all_series(&self) -> impl Iterator<Item = &Series> {
        [&self.mid].into_iter().chain(self.traded.as_deref())
    }

    fn series(&self, series: BarPrice) -> Option<&Series> {
        match series {
            BarPrice::Mid => Some(&self.mid),
            BarPrice::Trade => self.traded.as_deref(),
        }
    }

    #[inline(always)]
    fn series_mut(&mut self, series: BarPrice) -> &mut Series {
        match series {
            BarPrice::Mid => &mut self.mid,
            BarPrice::Trade => self.traded.get_or_insert_default(),
        }
    }
}

fn end_of_day(day: i64, hours: Option<&MarketHours>) -> i64 {
    hours.map_or(day.saturating_add(DAY_US), |hours| hours.end_of_day(day))
}
