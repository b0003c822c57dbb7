//! What the server needs when the store or the memory has no room for bars, or prices are missing.

pub use super::overflow::is_overflow_full;
use super::{Bars, SeriesBar};
use crate::Symbol;

impl<B: SeriesBar> Bars<B> {
    /// Pauses or resumes archiving. During a pause, only the newest bars of each symbol are saved, and the others wait
    /// in memory.
    #[doc(hidden)]
    pub fn set_archive_paused(&self, is_paused: bool) {
        self.for_each_builder(|builder| builder.set_archive_paused(is_paused));
    }

    /// The number of symbols whose live or imported bars have found no room in memory.
    #[doc(hidden)]
    #[must_use]
    pub fn refused_symbols(&self) -> usize {
        let mut symbols = 0;
        self.for_each_builder(|builder| symbols += builder.refused_symbols());
        symbols
    }

    /// Marks the current and the next bars of a symbol with a gap, if this node has its bars.
    #[doc(hidden)]
    pub fn mark_gap(&self, symbol: &Symbol) {
        self.with_builder(symbol, |builder| builder.mark_gap_of(symbol));
    }

    /// Whether complete bars wait in memory because the store had no room for them.
    #[doc(hidden)]
    #[must_use]
    pub fn has_backlog(&self) -> bool {
        let mut has_backlog = false;
        self.for_each_builder(|builder| has_backlog |= builder.has_backlog());
        has_backlog
    }

    /// Says that the store has lost changes. The bars in memory are saved again, with a gap where earlier ones are
    /// lost.
    #[doc(hidden)]
    pub fn mark_lost_past(&self) {
        self.for_each_builder(super::builder::BarBuilder::mark_lost_past);
    }
}
