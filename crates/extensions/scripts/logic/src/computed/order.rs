//! Finds the formulas that depend on each other, and their order.

use std::collections::{BTreeMap, BTreeSet};

use tickwire_quotes::Symbol;

/// Computed symbols with their inputs.
pub type Formulas = BTreeMap<Symbol, Vec<Symbol>>;

/// Formulas that are connected by computed symbols. Each one follows its inputs.
pub(super) type Chain = Vec<(Symbol, Vec<Symbol>)>;

/// The chains of the wanted symbols and of their computed inputs. Symbols that depend on a cycle are left out.
pub(super) fn chains(formulas: &Formulas, wanted: &BTreeSet<Symbol>) -> Vec<Chain> {
    let computed_inputs = |symbol: &Symbol| formulas[symbol].iter().filter(|input| formulas.contains_key(*input));
    let mut left = reachable(formulas.keys().filter(|symbol| wanted.contains(*symbol)).collect(), computed_inputs);
    let mut users = BTreeMap::<&Symbol, Vec<&Symbol>>::new();
    for &symbol in &left {
        computed_inputs(symbol).for_each(|input| users.entry(input).or_default().push(symbol));
    }
    let users_of = |symbol: &Symbol| users.get(symbol).into_iter().flatten().copied();

    let mut chains = Vec::new();
    while let Some(first) = left.pop_first() {
        let members = reachable(vec![first], |symbol| computed_inputs(symbol).chain(users_of(symbol)));
        let mut awaited = BTreeMap::new();
        for symbol in members {
            left.remove(symbol);
            awaited.insert(symbol, computed_inputs(symbol).count());
        }

        let mut ready: BTreeSet<_> = awaited.iter().filter(|(_, count)| **count == 0).map(|(it, _)| *it).collect();
        let mut chain = Chain::new();
        while let Some(symbol) = ready.pop_first() {
            chain.push((symbol.clone(), formulas[symbol].clone()));
            ready.extend(
                users_of(symbol).filter(|user| *awaited.entry(*user).and_modify(|it| *it -= 1).or_default() == 0),
            );
        }
        chains.push(chain);
    }
    chains
}

fn reachable<'a, I>(mut next: Vec<&'a Symbol>, neighbours: impl Fn(&'a Symbol) -> I) -> BTreeSet<&'a Symbol>
where
    I: Iterator<Item = &'a Symbol>,
{
    let mut found = BTreeSet::new();
    while let Some(symbol) = next.pop() {
        if found.insert(symbol) {
            next.extend(neighbours(symbol));
        }
    }
    found
}
