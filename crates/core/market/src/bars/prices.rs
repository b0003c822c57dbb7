//! Decides which series of bars a symbol gets.

use super::BarPrice;
use crate::{Symbol, calendar::Pattern, delays::Delays};

/// The series that are built for each symbol. By default, every symbol gets both.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BarPrices {
    /// Patterns with their only series, the most specific one first. `None`: both series.
    rules: Vec<(Pattern, Option<BarPrice>)>,
    delays: Delays,
}

impl BarPrices {
    /// Takes patterns of symbols, each with its only series, or with `None` for both. The most specific pattern of a symbol applies.
    #[must_use]
    pub fn new<'a>(rules: impl IntoIterator<Item = (&'a str, Option<BarPrice>)>) -> Self {
        let mut rules: Vec<_> = rules.into_iter().map(|(symbols, only)| (Pattern::new(symbols), only)).collect();
        rules.sort_by_key(|(pattern, _)| pattern.rank());
        Self { rules, delays: Delays::default() }
    }

    /// Whether a symbol gets this series.
    #[must_use]
    pub fn includes(&self, symbol: &Symbol, price: BarPrice) -> bool {
        let name = || self.delays.original_of(symbol).unwrap_or(symbol.as_str());
        let rule = self.rules.iter().find(|(pattern, _)| pattern.matches(name()));
        rule.and_then(|(_, only)| *only).is_none_or(|only| only == price)
    }

    /// Gives delayed copies the series of their originals.
    #[doc(hidden)]
    pub fn share_prices_with_copies(&mut self, delays: &Delays) {
        self.delays = delays.clone();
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
