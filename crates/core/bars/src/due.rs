//! A set of symbols that wait for a background task.

use hashbrown::HashMap;
use parking_lot::Mutex;
use tickwire_quotes::Symbol;
use tokio::sync::Notify;

/// Shards and the threads of the bars add symbols. Each is there once, so the limit of symbols bounds the queue.
#[derive(Debug, Default)]
pub struct DueSymbols {
    /// How often each symbol was added. `None` until the first call of [`start`](Self::start).
    symbols: Mutex<Option<HashMap<Symbol, u64>>>,
    added: Notify,
}

impl DueSymbols {
    /// Adds a symbol, if the task has started.
    pub fn add(&self, symbol: &Symbol) {
        if let Some(symbols) = &mut *self.symbols.lock() {
            *symbols.entry(symbol.clone()).or_default() += 1;
            self.added.notify_one();
        }
    }

    /// Says that the task will run.
    pub fn start(&self) {
        self.symbols.lock().get_or_insert_default();
    }

    /// Whether it will.
    pub fn is_started(&self) -> bool {
        self.symbols.lock().is_some()
    }

    /// Whether a symbol waits for the task, or is being worked on.
    #[must_use]
    pub fn contains(&self, symbol: &Symbol) -> bool {
        self.symbols.lock().as_ref().is_some_and(|symbols| symbols.contains_key(symbol))
    }

    /// The number of such symbols.
    #[must_use]
    pub fn count(&self) -> usize {
        self.symbols.lock().as_ref().map_or(0, HashMap::len)
    }

    /// All symbols, each with a ticket for [`finish`](Self::finish). Waits until there is one.
    pub async fn all(&self) -> Vec<(Symbol, u64)> {
        while self.count() == 0 {
            self.symbols.lock().iter_mut().for_each(|symbols| symbols.shrink_to(1_024));
            self.added.notified().await;
        }
        self.symbols.lock().iter().flatten().map(|(symbol, ticket)| (symbol.clone(), *ticket)).collect()
    }

    /// Resolves when a symbol has been added.
    pub async fn added(&self) {
        self.added.notified().await;
    }

    /// Removes a symbol, unless it was added again in the meantime.
    pub fn finish(&self, symbol: &Symbol, ticket: u64) {
        if let Some(symbols) = &mut *self.symbols.lock()
            && symbols.get(symbol) == Some(&ticket)
        {
            symbols.remove(symbol);
        }
    }
}
