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
