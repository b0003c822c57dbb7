//! What the server needs when the store or the memory has no room for bars, or prices are missing.

pub use super::overflow::is_overflow_full;
use super::{Bars, SeriesBar};
use crate::Symbol;

/// Pauses or resumes archiving. During a pause, only the newest bars of each symbol are saved, and the others wait in memory.
pub fn set_archive_paused<B: SeriesBar>(bars: &Bars<B>, is_paused: bool) {
    bars.for_each_builder(|builder| builder.set_archive_paused(is_paused));
}

/// The number of symbols whose live or imported bars have found no room in memory.
#[must_use]
pub fn refused_symbols<B: SeriesBar>(bars: &Bars<B>) -> usize {
    let mut symbols = 0;
    bars.for_each_builder(|builder| symbols += builder.refused_symbols());
    symbols
}

/// Marks the current and the next bars of a symbol with a gap, if this node has its bars.
pub fn mark_bar_gap<B: SeriesBar>(bars: &Bars<B>, symbol: &Symbol) {
    bars.with_builder(symbol, |builder| builder.mark_gap_of(symbol));
}

/// Whether complete bars wait in memory because the store had no room for them.
#[must_use]
pub fn has_backlog<B: SeriesBar>(bars: &Bars<B>) -> bool {
    let mut has_backlog = false;
    bars.for_each_builder(|builder| has_backlog |= builder.has_backlog());
    has_backlog
}

/// Says that the store has lost changes. The bars in memory are saved again, with a gap where earlier ones are lost.
pub fn mark_lost_past<B: SeriesBar>(bars: &Bars<B>) {
    bars.for_each_builder(super::builder::BarBuilder::mark_lost_past);
}
