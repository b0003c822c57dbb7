//! Finds the symbols with the most trades. Pure.

use std::cmp::Reverse;

use tickwire_bars::TradeBar;
use tickwire_market::Symbol;

/// How many symbols are listed.
pub(super) const ACTIVE: usize = 10;

/// Symbols, each with its trades of 24 hours as one bar.
pub(crate) type Active = Vec<(Symbol, TradeBar)>;

/// The `limit` symbols with the most trades, most first. Volumes of stocks and of coins could not be compared. Symbols
/// with the same number are ordered by name, so that the list is the same on every node. If a symbol occurs twice,
/// because it is moving between nodes, the entry with more trades counts.
pub(super) fn most_active(mut symbols: Active, limit: usize) -> Active {
    symbols.sort_unstable_by(|(one, its), (other, theirs)| {
        one.cmp(other).then(theirs.totals.trades.cmp(&its.totals.trades))
    });
    symbols.dedup_by(|(next, _), (symbol, _)| next == symbol);
    symbols.sort_by_key(|(_, traded)| Reverse(traded.totals.trades));
    symbols.truncate(limit);
    symbols
}

#[cfg(test)]
mod tests {
    use tickwire_bars::{Amount, Bar};
    use tickwire_market::Decimal;

    use super::*;

    #[test]
    fn most_trades_come_first_and_each_symbol_once() {
        let symbol = |(name, count): (&str, u64)| {
            let price = Decimal::ZERO;
            let bar =
                Bar { start: 0, open: price, high: price, low: price, close: price, count, revision: 0, gap: false };
            (name.parse().unwrap(), TradeBar::new(bar, Amount::ZERO, Amount::ZERO))
        };
        let symbols = [("D", 1), ("C", 5), ("A", 2), ("B", 5), ("A", 9)].map(symbol);
        assert_eq!(most_active(symbols.into(), 3), [("A", 9), ("B", 5), ("C", 5)].map(symbol));
    }
}
