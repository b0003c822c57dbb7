//! The trading days that readers see.

use tickwire_bars::{AnyBar, Bar, BarPrice, TradeTotals};
use tickwire_calendar::MarketHours;
use tickwire_quotes::DayFigure;

use super::{
    DAY_US, Summary,
    series::{Close, Day, Prices},
    stated::StatedDay,
};
use crate::{
    instruments::Splits,
    statistics::day::{TradingDay, TradingDays},
};

/// Without a calendar, a longer pause is taken for missing days. Spring festivals close markets for up to eleven.
const CLOSED_DAYS_MAX: i64 = 14;

impl Summary {
    /// The newest day of each series.
    pub(crate) fn days(&self, splits: &Splits, hours: Option<&MarketHours>) -> TradingDays {
        TradingDays { mid: self.day(BarPrice::Mid, splits, hours), traded: self.day(BarPrice::Trade, splits, hours) }
    }

    fn day(&self, series: BarPrice, splits: &Splits, hours: Option<&MarketHours>) -> Option<TradingDay> {
        let day = self.series(series)?.current.as_ref()?;
        let stated = self.stated.of(day.start);

        let stated_close = stated.and_then(|stated| stated.value(DayFigure::PreviousClose));
        let base = if stated_close.is_some() { None } else { self.base_of(series, day.start) };
        let adjusted = |(_, close): (BarPrice, Close)| Some(splits.between(close.start, day.start).price(close.price?));
        let previous_close = stated_close.or_else(|| adjusted(base?));

        // Until a trade sets prices, the day repeats the close before it.
        let mut prices = day.prices.clone().or_else(|| Some(Prices::of(previous_close?, i64::MIN)))?;
        let mut volume = day.totals.as_ref().map(|totals| totals.volume);
        let takes_figures = series == BarPrice::Trade || !self.is_traded_on(day.start);
        let stated = if takes_figures { stated } else { None };
        if let Some(stated) = stated {
            apply_stated(&mut prices, stated);
            volume = stated.value(DayFigure::Volume).map(|_| stated.volume).or(volume);
        }

        let gap = is_incomplete(day, stated, volume.is_some())
            || base.is_some_and(|(of, close)| self.is_doubtful(&close, [series, of], day.start, hours));
        let Prices { open, high, low, close, count, .. } = prices;
        let totals = (series == BarPrice::Trade).then(|| day.totals.as_deref().copied().unwrap_or(TradeTotals::ZERO));
        Some(TradingDay {
            daily: AnyBar { bar: Bar { start: day.start, open, high, low, close, count, revision: 0, gap }, totals },
            volume,
            previous_close,
            previous_day: previous_close.and(base).map(|(_, close)| close.start),
        })
    }

    /// The close from which the change of a day counts, with its series.
    fn base_of(&self, series: BarPrice, day: i64) -> Option<(BarPrice, Close)> {
        let close_of = |series| Some((series, self.series(series)?.close_before(day)?));
        let mid = close_of(BarPrice::Mid);
        let traded = close_of(BarPrice::Trade);

        match series {
            // Exchanges compare with the last trade, also after days that had only quotes.
            BarPrice::Trade => traded.or(mid),
            BarPrice::Mid => mid.into_iter().chain(traded).max_by_key(|(_, it)| (it.start, it.price.is_some())),
        }
    }

    /// Whether a later price than this close may be missing in one of the series.
    fn is_doubtful(&self, close: &Close, series: [BarPrice; 2], day: i64, hours: Option<&MarketHours>) -> bool {
        let is_between = |missing: &i64| close.start < *missing && *missing < day;
        let lacks_price =
            series.into_iter().filter_map(|it| self.series(it)).any(|it| it.missing.iter().any(is_between));

        // A share that had quotes and no trades has not missed a day.
        let active = self.all_series().filter_map(|series| series.close_before(day)).map(|close| close.start).max();
        let mut silent_days = (active.unwrap_or(close.start) / DAY_US + 1)..day / DAY_US;
        let lacks_days = match hours {
            Some(hours) => silent_days.any(|silent| hours.is_trading_day(silent * DAY_US)),
            None => silent_days.end - silent_days.start > CLOSED_DAYS_MAX,
        };

        close.price.is_none() || close.is_doubtful || close.needs_repair || lacks_price || lacks_days
    }
}

/// Puts the stated figures in the place of derived ones. High and low still enclose open and close.
fn apply_stated(prices: &mut Prices, stated: &StatedDay) {
    if let Some(high) = stated.value(DayFigure::High) {
        prices.high = stated.high.unwrap_or(high.max(prices.high));
    }
    if let Some(low) = stated.value(DayFigure::Low) {
        prices.low = stated.low.unwrap_or(low.min(prices.low));
    }

    prices.high = prices.high.max(prices.close);
    prices.low = prices.low.min(prices.close);
    match stated.value(DayFigure::Open) {
        Some(open) => {
            prices.open = open;
            prices.widen(open);
        }
        None => prices.open = prices.open.clamp(prices.low, prices.high),
    }
}

/// Whether a figure of a day may lack prices. It does not if the publisher has stated it since they were lost.
fn is_incomplete(day: &Day, stated: Option<&StatedDay>, has_volume: bool) -> bool {
    let lost_us = day.gap_us.or((day.is_partial || day.needs_repair).then_some(i64::MIN));
    let Some(lost_us) = lost_us else { return false };

    let is_replaced = |stated: &StatedDay| {
        let running = [DayFigure::High, DayFigure::Low].into_iter().chain(has_volume.then_some(DayFigure::Volume));
        stated.value(DayFigure::Open).is_some() && running.into_iter().all(|it| stated.is_stated_since(it, lost_us))
    };
    day.is_close_doubtful || !stated.is_some_and(is_replaced)
}
