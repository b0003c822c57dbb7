//! Holds the bars of a moved symbol back until the worker has added its last updates. These would never reach the new owner otherwise.

use std::collections::HashMap;

use tickwire_quotes::Symbol;

/// The symbols that leave one worker. A position is a number of updates that its queue has accepted.
#[derive(Debug, Default)]
pub(super) struct Leaving {
    /// The position at the start of the current round of transfers.
    offered: u64,
    /// A late symbol keeps its first position, because a busy worker may never reach the newest one.
    late: HashMap<Symbol, u64>,
}

impl Leaving {
    /// Begins a round, and forgets the symbols that are not in it.
    pub(super) fn prepare(&mut self, symbols: &[Symbol], offered: u64) {
        self.offered = offered;
        self.late = symbols.iter().filter_map(|symbol| self.late.remove_entry(symbol)).collect();
    }

    /// Whether the bars of a symbol are complete when the worker is at `done`. If not, the symbol is late.
    pub(super) fn release(&mut self, symbol: &Symbol, done: u64) -> bool {
        let needed = self.late.remove(symbol).unwrap_or(self.offered);
        if done < needed {
            self.late.insert(symbol.clone(), needed);
        }
        done >= needed
    }

    pub(super) fn is_late(&self, symbol: &Symbol) -> bool {
        self.late.contains_key(symbol)
    }

    /// The symbol has returned, and can get further updates.
    pub(super) fn forget(&mut self, symbol: &Symbol) {
        self.late.remove(symbol);
    }
}

#[test]
fn late_symbol_does_not_wait_for_updates_after_its_move() {
    let symbols = [Symbol::new("X").unwrap()];
    let mut leaving = Leaving::default();
    leaving.prepare(&symbols, 10);
    assert!(!leaving.release(&symbols[0], 9));
    leaving.prepare(&symbols, 20);
    assert!(leaving.release(&symbols[0], 10));
    assert!(!leaving.is_late(&symbols[0]));
}
