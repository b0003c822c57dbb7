//! Trading hours and holidays, from a file in the format of LEAN's market hours database.
//!
//! A [`Calendar`] has an entry for each market, and for symbols with other hours than their market. [`MarketHours`] is one entry. It finds the
//! [`Period`] of a time, in which the market is either open or closed. Callers keep the period, so that they need the time zone only when it ends.

mod auctions;
mod chart_zones;
mod dates;
mod file;
mod hours;
mod listed;
mod sessions;
mod steps;
#[cfg(test)]
mod tests;
mod values;

use std::{collections::HashMap, fmt, sync::Arc};

use smol_str::SmolStr;
use tickwire_quotes::{COPY_PREFIX, Symbol};

pub use self::{
    auctions::AUCTION_REACH_US,
    dates::{date_of, first_bar_of_day, parse_day, start_of_day},
    file::CalendarError,
    hours::{MarketHours, Period},
    sessions::{Session, SessionChange},
    steps::IntervalSteps,
};

/// The hours of many markets and symbols.
#[derive(Clone, PartialEq, Eq)]
pub struct Calendar {
    entries: HashMap<String, Arc<MarketHours>>,
    /// The entries for several symbols, the most specific one first.
    patterns: Vec<(Pattern, Arc<MarketHours>)>,
    /// The market of each symbol that is not named like an entry, the most specific pattern first.
    markets: Vec<(Pattern, String)>,
    /// The markets of instruments, where they differ from `markets`.
    listed: hashbrown::HashMap<Symbol, SmolStr>,
    /// Whether delayed copies have the hours of their originals.
    has_copies: bool,
    unknown_fields: Vec<String>,
}

/// The calendar has no entry for a market.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the calendar has no entry {0:?}")]
pub struct UnknownMarket(pub String);

impl Calendar {
    /// Sets the markets of symbols. Each pair has a symbol, or a pattern such as `EUR*`, and the name of a market such as `Forex-oanda`.
    ///
    /// # Errors
    /// If the calendar has no entry of this name.
    pub fn with_markets(mut self, markets: &[(String, String)]) -> Result<Self, UnknownMarket> {
        for (symbols, market) in markets {
            let market = market.strip_suffix(file::ALL_SYMBOLS).unwrap_or(market);
            if !self.entries.contains_key(market) && !self.markets().any(|name| name == market) {
                return Err(UnknownMarket(market.to_owned()));
            }
            self.markets.push((Pattern::new(symbols), market.to_owned()));
        }
        self.markets.sort_by_key(|(pattern, _)| pattern.rank());
        Ok(self)
    }

    /// The hours of a symbol. `None`: the calendar has no entry for it.
    #[must_use]
    pub fn hours(&self, symbol: &Symbol) -> Option<&Arc<MarketHours>> {
        let symbol = symbol.as_str().strip_prefix(COPY_PREFIX).filter(|_| self.has_copies).unwrap_or(symbol.as_str());
        match self.listed.get(symbol).map(SmolStr::as_str).or_else(|| self.market_of(symbol)) {
            Some(market) => self.entries.get(market).or_else(|| self.entry(&format!("{market}-{symbol}"))),
            None => self.entry(symbol),
        }
    }

    fn market_of(&self, symbol: &str) -> Option<&str> {
        self.markets.iter().find(|(pattern, _)| pattern.matches(symbol)).map(|(_, market)| market.as_str())
    }

    fn entry(&self, name: &str) -> Option<&Arc<MarketHours>> {
        let pattern = || self.patterns.iter().find(|(pattern, _)| pattern.matches(name));
        self.entries.get(name).or_else(|| pattern().map(|(_, hours)| hours))
    }

    /// The names of the markets that have an entry for all their symbols, such as `Forex-oanda`.
    pub fn markets(&self) -> impl Iterator<Item = &str> {
        self.patterns.iter().filter_map(|(pattern, _)| pattern.before.strip_suffix('-'))
    }

    /// The fields of the file that have no meaning here.
    #[must_use]
    pub fn unknown_fields(&self) -> &[String] {
        &self.unknown_fields
    }
}

impl fmt::Debug for Calendar {
    /// Real calendars have thousands of holidays.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries = self.entries.len() + self.patterns.len();
        f.debug_struct("Calendar").field("entries", &entries).field("markets", &self.markets).finish_non_exhaustive()
    }
}

/// A name in which one `*` stands for any text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pattern {
    before: String,
    /// `None`: the pattern is a single name.
    after: Option<String>,
}

impl Pattern {
    /// Reads a name, with or without a `*`.
    pub fn new(text: &str) -> Self {
        let (before, after) = text.split_once('*').map_or((text, None), |(before, after)| (before, Some(after)));
        Self { before: before.to_owned(), after: after.map(str::to_owned) }
    }

    /// Whether the pattern stands for this name.
    pub fn matches(&self, name: &str) -> bool {
        match &self.after {
            None => name == self.before,
            Some(after) => name.strip_prefix(&self.before).is_some_and(|rest| rest.ends_with(after)),
        }
    }

    /// Sorts specific patterns before general ones.
    pub fn rank(&self) -> impl Ord + use<> {
        let length = self.before.len() + self.after.as_ref().map_or(0, String::len);
        (self.after.is_some(), std::cmp::Reverse(length))
    }
}
