//! The last 24 hours and the trading day of a symbol in both series of bars.

use std::sync::Arc;

use tickwire_bars::{Activity, TradeBar};
use tickwire_market::{
    Halt, NamedFields, SessionState, Symbol, SymbolSummary, TradingDay, TradingDays, statistics::Statistics,
};

use super::Quotes;

/// The statistics of a symbol.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SymbolStatistics {
    /// `None` without quotes in this time.
    pub mid: Option<Statistics>,
    /// All trades as one bar. `None` if there were none.
    pub traded: Option<Box<TradeBar>>,
    /// Only the topic `stats:` has it.
    pub activity: Option<Activity>,
    /// `None` until the first price in a session.
    pub days: Option<Box<TradingDays>>,
    /// The declared fields that have a value.
    pub fields: NamedFields,
    /// `None` without a calendar.
    pub session: Option<SessionState>,
    pub halt: Option<Arc<Halt>>,
}

/// The summary of a symbol that this node owns.
#[derive(Debug)]
pub(crate) struct OwnSummary {
    pub(crate) summary: SymbolSummary,
    /// Whether its days are flagged with `gap`, because a store that has not been read yet may have newer ones.
    pub(crate) is_doubtful: bool,
}

impl SymbolStatistics {
    pub fn is_empty(&self) -> bool {
        !self.has_figures() && self.session.is_none()
    }

    pub fn has_figures(&self) -> bool {
        self.mid.is_some() || self.traded.is_some() || self.days.is_some() || !self.fields.is_empty()
    }
}

impl Quotes {
    /// `None` if another node owns the symbol.
    pub(crate) fn own_summary(&self, symbol: &Symbol) -> Option<OwnSummary> {
        let settings = self.settings.get()?.load();
        let splits = settings.instruments.splits(symbol);

        let mut summary = match self.market.summary(symbol, splits) {
            Some(summary) => summary,
            None if self.market.owner_elsewhere(symbol).is_some() => return None,
            // It can have imported bars.
            None => SymbolSummary {
                is_pending: !self.charts.has_own_bars(symbol),
                days: self.market.days_from_bars(symbol, splits, &self.bars, &self.trade_bars),
                ..SymbolSummary::default()
            },
        };

        let is_doubtful = summary.is_recovered && self.acquisition.may_be_outdated(symbol);
        let traded = if summary.has_kept_trades { None } else { summary.days.traded.as_mut() };
        summary.days.mid.iter_mut().chain(traded).for_each(|day| day.daily.bar.gap |= is_doubtful);
        Some(OwnSummary { summary, is_doubtful })
    }

    /// The last 24 hours, the trading day and the session of a symbol that this node owns.
    pub(crate) fn own_last_day(&self, symbol: &Symbol, now_us: i64) -> SymbolStatistics {
        let time = self.sessions.time_of(symbol, now_us);
        let SymbolSummary { days, fields, .. } = self.own_summary(symbol).map(|own| own.summary).unwrap_or_default();
        SymbolStatistics {
            mid: self.statistics.read(symbol, time),
            traded: self.trade_statistics.traded(symbol, time).map(Box::new),
            activity: None,
            days: days.newest().is_some().then(|| Box::new(days)),
            fields,
            session: self.sessions.state(symbol, now_us),
            halt: self.market.own_halt(symbol),
        }
    }

    /// The same with its activity, which would make lists of many symbols slow.
    pub(crate) fn own_statistics(&self, symbol: &Symbol, now_us: i64) -> SymbolStatistics {
        let last_day = self.own_last_day(symbol, now_us);
        SymbolStatistics {
            activity: last_day
                .mid
                .and_then(|_| self.statistics.activity(symbol, self.sessions.time_of(symbol, now_us))),
            ..last_day
        }
    }

    /// The prices of the last 24 hours by which a symbol is ranked, and its trades in this time. Trades have priority
    /// over the mid price. The first price is adjusted for the splits up to the day of the last one.
    pub(crate) fn own_movement(
        &self,
        symbol: &Symbol,
        day: Option<TradingDay>,
        now_us: i64,
    ) -> (Option<Statistics>, Option<TradeBar>) {
        let time = self.sessions.time_of(symbol, now_us);
        let traded = self.trade_statistics.traded(symbol, time);
        let priced = traded.map(|traded| traded.bar).filter(|bar| bar.count > 0);
        let Some(bar) = priced.or_else(|| self.statistics.last_day(symbol, time)) else { return (None, traded) };

        let mut prices = Statistics::from(&bar);
        if let Some((settings, day)) = self.settings.get().map(|settings| settings.load()).zip(day)
            && let splits = settings.instruments.splits(symbol)
            && !splits.is_empty()
        {
            prices.open = splits.between(self.sessions.day_at(symbol, bar.start), day.start()).price(prices.open);
        }
        (Some(prices), traded)
    }
}
