//! The symbols whose summaries must be compared with their daily bars.

use hashbrown::HashMap;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::Symbol;

/// Shards and the threads of the bars add symbols. Each is there once, so the limit of symbols bounds the queue.
#[derive(Debug, Default)]
pub struct DueSummaries {
    /// How often each symbol was added. `None` until the first call of [`start`](Self::start).
    symbols: Mutex<Option<HashMap<Symbol, u64>>>,
    added: Notify,
}

impl DueSummaries {
    pub(crate) fn add(&self, symbol: &Symbol) {
        if let Some(symbols) = &mut *self.symbols.lock() {
            *symbols.entry(symbol.clone()).or_default() += 1;
            self.added.notify_one();
        }
    }

    pub(crate) fn start(&self) {
        self.symbols.lock().get_or_insert_default();
    }

    /// Whether a symbol waits for a comparison, or is in the middle of one.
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
    pub(crate) async fn all(&self) -> Vec<(Symbol, u64)> {
        while self.count() == 0 {
            self.symbols.lock().iter_mut().for_each(|symbols| symbols.shrink_to(1_024));
            self.added.notified().await;
        }
        self.symbols.lock().iter().flatten().map(|(symbol, ticket)| (symbol.clone(), *ticket)).collect()
    }

    /// Removes a symbol, unless it was added again in the meantime.
    pub(crate) fn finish(&self, symbol: &Symbol, ticket: u64) {
        if let Some(symbols) = &mut *self.symbols.lock()
            && symbols.get(symbol) == Some(&ticket)
        {
            symbols.remove(symbol);
        }
    }
}
