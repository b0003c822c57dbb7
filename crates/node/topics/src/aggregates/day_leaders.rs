//! Finds the movers and the most active symbols of the trading day. Pure.

use std::cmp::Reverse;

use hashbrown::HashSet;
use tickwire_bars::TradeBar;
use tickwire_market::{Symbol, TradingDay};

use super::{
    active::{Active, most_active},
    movers::Movers,
};

/// The candidates for both lists of the day.
///
/// A halted stock must not lead them for weeks, so only symbols with prices on their market's current day count. If
/// there are none, as with a recording, the symbols of the newest date count.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DayLeaders {
    /// The date of these symbols, or [`CURRENT`](Self::CURRENT). `None`: no symbol has a day.
    pub(super) date: Option<i64>,
    pub(super) symbols: Vec<(Symbol, TradingDay)>,
}

impl DayLeaders {
    /// The current day of each market. Markets in different zones have different dates.
    const CURRENT: i64 = i64::MAX;

    /// Adds a symbol whose market is at `current_day`.
    pub(super) fn add(&mut self, symbol: Symbol, day: TradingDay, current_day: i64) {
        self.extend(Some(Self::date_of(&day, current_day)), [(symbol, day)]);
    }

    pub(super) fn date_of(day: &TradingDay, current_day: i64) -> i64 {
        if day.start() >= current_day { Self::CURRENT } else { day.start() }
    }

    /// Adds the candidates of another node. If a symbol occurs twice, because it is moving between nodes, the entry
    /// with more prices counts.
    pub(super) fn merge(&mut self, other: Self) {
        self.extend(other.date, other.symbols);
        self.symbols.sort_by_key(|(symbol, day)| (symbol.clone(), Reverse(day.daily.bar.count)));
        self.symbols.dedup_by(|(next, _), (symbol, _)| next == symbol);
    }

    fn extend(&mut self, date: Option<i64>, symbols: impl IntoIterator<Item = (Symbol, TradingDay)>) {
        if date > self.date {
            self.date = date;
            self.symbols.clear();
        }
        if date == self.date {
            self.symbols.extend(symbols);
        }
    }

    /// Keeps the symbols that are in a list of this length.
    pub(super) fn truncate(&mut self, limit: usize) {
        let movers = self.movers(limit).into_symbols().into_iter().map(|(symbol, _)| symbol);
        let listed: HashSet<_> = movers.chain(self.active(limit).into_iter().map(|(symbol, _)| symbol)).collect();
        self.symbols.retain(|(symbol, _)| listed.contains(symbol));
    }

    /// The largest changes since the previous close.
    pub(super) fn movers(&self, limit: usize) -> Movers {
        let mover = |(symbol, day): &(Symbol, TradingDay)| Some((symbol.clone(), day.since_previous_close()?));
        Movers::of(self.symbols.iter().filter_map(mover).collect(), limit)
    }

    /// The symbols with the most trades.
    pub(super) fn active(&self, limit: usize) -> Active {
        let traded = |(symbol, day): &(Symbol, TradingDay)| {
            Some((symbol.clone(), TradeBar { bar: day.daily.bar, totals: day.daily.totals? }))
        };
        most_active(self.symbols.iter().filter_map(traded).collect(), limit)
    }

    pub(super) fn day_of(&self, symbol: &Symbol) -> Option<&TradingDay> {
        self.symbols.iter().find(|(listed, _)| listed == symbol).map(|(_, day)| day)
    }
}
