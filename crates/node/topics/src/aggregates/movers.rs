//! Finds the symbols with the largest rise and fall. Pure.

use std::cmp::Ordering;

use tickwire_market::{Symbol, statistics::Statistics};

/// How many symbols are listed on each side.
pub(crate) const MOVERS: usize = 10;

/// The symbols with the largest rise and fall in 24 hours, largest first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Movers {
    pub(crate) up: Vec<(Symbol, Statistics)>,
    pub(crate) down: Vec<(Symbol, Statistics)>,
}

impl Movers {
    /// Selects at most `limit` symbols for each side. The order of the symbols does not matter. If a symbol occurs
    /// twice, because it is moving between nodes, the entry with more updates counts.
    pub(crate) fn of(mut symbols: Vec<(Symbol, Statistics)>, limit: usize) -> Self {
        symbols.sort_unstable_by(|(one, its), (other, theirs)| one.cmp(other).then(theirs.updates.cmp(&its.updates)));
        symbols.dedup_by(|(next, _), (symbol, _)| next == symbol);
        // The ranking is by percentage.
        symbols.retain(|(_, it)| it.open.is_positive());
        let (up, rest): (Vec<_>, Vec<_>) = symbols.into_iter().partition(|(_, it)| it.close > it.open);
        let down: Vec<_> = rest.into_iter().filter(|(_, it)| it.close < it.open).collect();
        Self {
            up: first(up, limit, |one, other| other.compare_change(one)),
            down: first(down, limit, Statistics::compare_change),
        }
    }

    /// The symbols of both sides, to be merged with those of other nodes.
    pub(crate) fn into_symbols(self) -> Vec<(Symbol, Statistics)> {
        self.up.into_iter().chain(self.down).collect()
    }
}

/// The first symbols in an order. Symbols with the same change are ordered by name, so that the list is the same on
/// every node.
fn first(
    mut symbols: Vec<(Symbol, Statistics)>,
    limit: usize,
    compare: impl Fn(&Statistics, &Statistics) -> Ordering,
) -> Vec<(Symbol, Statistics)> {
    symbols.sort_by(|(_, one), (_, other)| compare(one, other));
    symbols.truncate(limit);
    symbols
}

#[cfg(test)]
mod tests {
    use tickwire_market::Decimal;

    use super::*;

    fn symbol(name: &str, open: &str, close: &str, updates: u64) -> (Symbol, Statistics) {
        let [open, close]: [Decimal; 2] = [open, close].map(|price| price.parse().unwrap());
        let (high, low) = (open.max(close), open.min(close));
        (name.parse().unwrap(), Statistics { open, high, low, close, updates, gap: false })
    }

    fn names(side: &[(Symbol, Statistics)]) -> String {
        side.iter().map(|(symbol, _)| symbol.as_str()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn largest_changes_come_first_on_each_side() {
        let symbols = vec![
            symbol("D", "1", "1", 9),
            symbol("C", "100", "101", 9),
            symbol("B", "1", "1.5", 9),
            symbol("A", "1", "1.01", 9),
            symbol("F", "4", "3", 9),
            symbol("E", "4", "1", 9),
        ];
        let movers = Movers::of(symbols.clone(), 9);
        assert_eq!((names(&movers.up), names(&movers.down)), ("B A C".to_owned(), "E F".to_owned()));
        let movers = Movers::of(symbols, 1);
        assert_eq!((names(&movers.up), names(&movers.down)), ("B".to_owned(), "E".to_owned()));
    }

    #[test]
    fn lists_of_several_nodes_have_each_symbol_once() {
        let one = Movers::of(vec![symbol("A", "1", "2", 3), symbol("B", "1", "3", 3)], 2);
        let other = Movers::of(vec![symbol("A", "1", "5", 9), symbol("C", "2", "1", 3)], 2);
        let all = one.into_symbols().into_iter().chain(other.into_symbols()).collect();
        let movers = Movers::of(all, 2);
        assert_eq!((names(&movers.up), names(&movers.down)), ("A B".to_owned(), "C".to_owned()));
        assert_eq!(movers.up[0].1.updates, 9);
    }
}
