//! The last 24 hours and the trading day of a symbol in both series of bars.

use std::sync::Arc;

use tickwire_market::{
    Symbol,
    bars::{AnyBar, Bars, BarsQuery, Interval, SeriesBar, TradeBar},
    statistics::{Activity, Statistics},
    unstable::{Halt, SessionState, TradingDays},
};

use super::Quotes;

/// A value this long after the newest bar can belong to a later day. Trading after the close is shorter.
const BEHIND_US: i64 = 6 * Interval::Hour.micros();

/// The statistics of a symbol.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct LastDay {
    /// `None` without quotes in this time.
    pub(crate) mid: Option<Statistics>,
    /// All trades as one bar. `None` if there were none.
    pub(crate) traded: Option<Box<TradeBar>>,
    /// Only the topic `stats:` has it.
    pub(crate) activity: Option<Activity>,
    /// `None` without daily bars.
    pub(crate) days: Option<Box<TradingDays>>,
    /// `None` without a calendar.
    pub(crate) session: Option<SessionState>,
    pub(crate) halt: Option<Arc<Halt>>,
}

impl LastDay {
    pub(crate) fn is_empty(&self) -> bool {
        !self.has_prices() && self.session.is_none()
    }

    pub(crate) fn has_prices(&self) -> bool {
        self.mid.is_some() || self.traded.is_some() || self.days.is_some()
    }

    /// The prices by which a symbol is ranked. Trades have priority over the mid price.
    pub(crate) fn ranked(&self) -> Option<Statistics> {
        let priced = self.traded.as_ref().filter(|traded| traded.bar.count > 0);
        priced.map(|traded| Statistics::from(&traded.bar)).or(self.mid)
    }
}

impl Quotes {
    /// The last 24 hours of a symbol that this node owns.
    pub(crate) fn own_24_hours(&self, symbol: &Symbol, now_us: i64) -> LastDay {
        let now_us = self.sessions.time_of(symbol, now_us);
        let traded = self.trade_statistics.traded(symbol, now_us).map(Box::new);
        LastDay { mid: self.statistics.read(symbol, now_us), traded, ..LastDay::default() }
    }

    /// The same with its trading day and its session.
    pub(crate) fn own_last_day(&self, symbol: &Symbol, now_us: i64) -> LastDay {
        let days = self.own_days(symbol).map(Box::new);
        let halt = self.market.own_halt(symbol);
        LastDay { days, halt, session: self.sessions.state(symbol, now_us), ..self.own_24_hours(symbol, now_us) }
    }

    /// The same with its activity, which would make lists of many symbols slow.
    pub(crate) fn own_statistics(&self, symbol: &Symbol, now_us: i64) -> LastDay {
        let last_day = self.own_last_day(symbol, now_us);
        LastDay {
            activity: last_day
                .mid
                .and_then(|_| self.statistics.activity(symbol, self.sessions.time_of(symbol, now_us))),
            ..last_day
        }
    }

    /// The newest trading day of a symbol that this node owns, however old it is.
    pub(crate) fn own_days(&self, symbol: &Symbol) -> Option<TradingDays> {
        let mut series = [newest_days(&self.bars, symbol), newest_days(&self.trade_bars, symbol)];
        if self.acquisition.may_be_outdated(symbol) {
            // The bars may be an outdated copy, and no change is better than one since last week.
            if self.are_bars_behind(symbol) {
                return None;
            }
            series.iter_mut().for_each(drop_doubtful_days);
        }

        let bars = series.concat();
        let days = TradingDays::of(&bars, self.settings.get()?.load().instruments.splits(symbol));
        days.newest().is_some().then_some(days)
    }

    /// Whether the bars of a symbol end well before its value.
    fn are_bars_behind(&self, symbol: &Symbol) -> bool {
        let query = BarsQuery { interval: Interval::Minute, from: None, to: None, limit: 1 };
        let minutes = [self.bars.read(symbol, query), self.trade_bars.read(symbol, query)];
        let newest = minutes.iter().flat_map(|it| &it.prices.bars).map(|bar| bar.start).max();
        newest.zip(self.market.own_event_us(symbol)).is_some_and(|(bar, value)| value.saturating_sub(bar) > BEHIND_US)
    }
}

/// Drops the days before a newest one with a gap, unless they end with the whole day before it.
fn drop_doubtful_days(days: &mut Vec<AnyBar>) {
    if let [.., previous, newest] = days[..]
        && newest.bar.gap
        && (previous.bar.gap || newest.bar.start - previous.bar.start > Interval::Day.micros())
    {
        *days = vec![newest];
    }
}

/// The newest daily bars, with at least two that have prices if the memory has them.
fn newest_days<B: SeriesBar>(bars: &Bars<B>, symbol: &Symbol) -> Vec<AnyBar> {
    let read = |limit| -> Vec<_> {
        bars.read(symbol, BarsQuery { interval: Interval::Day, from: None, to: None, limit }).bars().collect()
    };
    let days = read(2);
    if days.iter().all(|day| day.bar.count > 0) { days } else { read(usize::MAX) }
}
