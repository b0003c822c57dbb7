//! The symbols that have come to this node, so that their saved bars can be read.

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::Symbol;

/// When the stores should be read for a symbol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadAt {
    /// At once.
    Now,
    /// At once. The cluster has not known the symbol, so any saved bars are from before it expired.
    FirstQuote,
    /// Its lost owner may have got it just before, from a node whose last save is still under way.
    AfterNextSaves,
}

/// A symbol is noted when this node begins to own it, and again when the bars of its previous owner arrive.
#[derive(Debug, Default)]
pub struct AcquiredSymbols {
    /// `None` until the first call of [`take`](Self::take).
    symbols: Mutex<Option<Vec<(Symbol, ReadAt)>>>,
    noted: Notify,
}

impl AcquiredSymbols {
    pub(crate) fn note(&self, symbol: &Symbol, at: ReadAt) {
        if let Some(symbols) = &mut *self.symbols.lock() {
            symbols.push((symbol.clone(), at));
            self.noted.notify_one();
        }
    }

    /// Notes a symbol whose bars have room in memory again. The save of its earlier ones may still be under way.
    pub fn note_again(&self, symbol: &Symbol) {
        self.note(symbol, ReadAt::Now);
        self.note(symbol, ReadAt::AfterNextSaves);
    }

    /// The symbols since the last call. The first call starts the list.
    pub fn take(&self) -> Vec<(Symbol, ReadAt)> {
        self.symbols.lock().replace(Vec::new()).unwrap_or_default()
    }

    /// Resolves when a symbol has been noted since the last call.
    pub async fn noted(&self) {
        self.noted.notified().await;
    }
}
