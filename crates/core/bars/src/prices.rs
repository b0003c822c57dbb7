//! Decides which series of bars a symbol gets.

use tickwire_calendar::Pattern;
use tickwire_quotes::{COPY_PREFIX, Symbol};

use super::BarPrice;

/// The series that are built for each symbol. By default, every symbol gets both.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BarPrices {
    /// The most specific pattern comes first.
    rules: Vec<(Pattern, BuiltSeries)>,
    /// Whether delayed copies have the series of their originals.
    has_copies: bool,
}

/// The series of a symbol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BuiltSeries {
    /// Those of the mid price and of trades.
    Both,
    /// One of them.
    Only(BarPrice),
    /// No bars at all. The symbol still has a trading day.
    Neither,
}

impl BarPrices {
    /// Takes patterns of symbols, each with its only series, or with `None` for both. The most specific pattern of a symbol applies.
    #[must_use]
    pub fn new<'a>(rules: impl IntoIterator<Item = (&'a str, Option<BarPrice>)>) -> Self {
        Self::of(rules.into_iter().map(|(symbols, only)| (symbols, only.map_or(BuiltSeries::Both, BuiltSeries::Only))))
    }

    /// The same if some symbols may get no bars.
    #[must_use]
    pub fn of<'a>(rules: impl IntoIterator<Item = (&'a str, BuiltSeries)>) -> Self {
        let mut rules: Vec<_> = rules.into_iter().map(|(symbols, series)| (Pattern::new(symbols), series)).collect();
        rules.sort_by_key(|(pattern, _)| pattern.rank());
        Self { rules, has_copies: false }
    }

    /// Whether a symbol gets this series.
    #[must_use]
    pub fn includes(&self, symbol: &Symbol, price: BarPrice) -> bool {
        [BuiltSeries::Both, BuiltSeries::Only(price)].contains(&self.series_of(symbol))
    }

    /// Whether these prices count for the trading day of a symbol. Both kinds do if it has no bars.
    pub fn counts_in_day(&self, symbol: &Symbol, price: BarPrice) -> bool {
        !matches!(self.series_of(symbol), BuiltSeries::Only(other) if other != price)
    }

    fn series_of(&self, symbol: &Symbol) -> BuiltSeries {
        let name = || symbol.as_str().strip_prefix(COPY_PREFIX).filter(|_| self.has_copies).unwrap_or(symbol.as_str());
        self.rules.iter().find(|(pattern, _)| pattern.matches(name())).map_or(BuiltSeries::Both, |(_, series)| *series)
    }

    /// Gives delayed copies the series of their originals.
    pub fn share_prices_with_copies(&mut self) {
        self.has_copies = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_specific_pattern_chooses_the_series() {
        let prices = BarPrices::new([("E*", Some(BarPrice::Trade)), ("EUR*", Some(BarPrice::Mid)), ("EURX", None)]);
        let series =
            |name: &str| [BarPrice::Mid, BarPrice::Trade].map(|it| prices.includes(&name.parse().unwrap(), it));
        assert_eq!(["EURUSD", "ETH", "EURX", "A"].map(series), [[true, false], [false, true], [true; 2], [true; 2]]);
    }
}
