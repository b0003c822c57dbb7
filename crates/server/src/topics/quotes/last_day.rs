//! The last 24 hours of a symbol in both series of bars.

use tickwire_market::{
    Symbol,
    bars::TradeBar,
    statistics::{Activity, Statistics},
};

use super::Quotes;

/// The statistics of a symbol.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct LastDay {
    /// `None` without quotes in this time.
    pub(crate) mid: Option<Statistics>,
    /// All trades as one bar. `None` if there were none.
    pub(crate) traded: Option<Box<TradeBar>>,
    /// Only the topic `stats:` has it.
    pub(crate) activity: Option<Activity>,
}

impl LastDay {
    pub(crate) fn is_empty(&self) -> bool {
        self.mid.is_none() && self.traded.is_none()
    }

    /// The prices by which a symbol is ranked. Trades have priority over the mid price.
    pub(crate) fn ranked(&self) -> Option<Statistics> {
        let priced = self.traded.as_ref().filter(|traded| traded.bar.count > 0);
        priced.map(|traded| Statistics::from(&traded.bar)).or(self.mid)
    }
}

impl Quotes {
    /// The last 24 hours of a symbol that this node owns.
    pub(crate) fn own_last_day(&self, symbol: &Symbol, now_us: i64) -> LastDay {
        let traded = self.trade_statistics.traded(symbol, now_us).map(Box::new);
        LastDay { mid: self.statistics.read(symbol, now_us), traded, activity: None }
    }

    /// The same with its activity, which would make lists of many symbols slow.
    pub(crate) fn own_statistics(&self, symbol: &Symbol, now_us: i64) -> LastDay {
        let last_day = self.own_last_day(symbol, now_us);
        LastDay { activity: last_day.mid.and_then(|_| self.statistics.activity(symbol, now_us)), ..last_day }
    }
}
