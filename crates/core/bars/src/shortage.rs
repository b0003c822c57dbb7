//! What the server needs when the store or the memory has no room for bars, or prices are missing.

pub use super::overflow::is_overflow_full;
use tickwire_quotes::Symbol;
use tickwire_timing::Moment;

use super::{Bars, SeriesBar};

/// What a node grants one series of bars.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BarsMemory {
    /// The bytes that the bars may take although other parts need memory.
    pub reserved: usize,
    /// Whether the node has memory for more than that.
    pub shortage: Shortage,
}

/// How much the bars must give way, from the least to the most.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Shortage {
    /// They can grow.
    #[default]
    None,
    /// They keep their size, or grow to what is reserved.
    Exhausted,
    /// Other parts have gone on growing, so the bars give up a quarter of the reserved bytes.
    Severe,
    /// The process is about to be killed. They give up three quarters, even if the store cannot take them.
    Critical,
}

impl Shortage {
    pub(super) fn given_up(self, reserved: usize) -> usize {
        match self {
            Self::None | Self::Exhausted => 0,
            Self::Severe => reserved / 4,
            Self::Critical => reserved / 4 * 3,
        }
    }
}

impl<B: SeriesBar> Bars<B> {
    /// Pauses or resumes archiving. During a pause, only the newest bars of each symbol are saved, and the others wait
    /// in memory.
    pub fn set_archive_paused(&self, is_paused: bool) {
        self.for_each_builder(|builder| builder.set_archive_paused(is_paused));
    }

    /// Keeps the bars within their memory. Call it once a second while that is exhausted.
    pub fn limit_memory(&self, memory: BarsMemory) {
        let of_thread = BarsMemory { reserved: memory.reserved / self.threads(), ..memory };
        self.for_each_builder(|builder| builder.limit_memory(of_thread, Moment::now().unix_us));
    }

    /// Whether no symbol lacks its bars, and any further one would get some.
    #[must_use]
    pub fn has_room(&self) -> bool {
        let mut has_room = true;
        self.for_each_builder(|builder| has_room &= builder.has_room_for_all());
        has_room
    }

    /// The number of symbols whose live or imported bars have found no room in memory.
    #[must_use]
    pub fn refused_symbols(&self) -> usize {
        let mut symbols = 0;
        self.for_each_builder(|builder| symbols += builder.refused_symbols());
        symbols
    }

    /// Marks the current and the next bars of a symbol with a gap, if this node has its bars.
    pub fn mark_gap(&self, symbol: &Symbol) {
        self.with_builder(symbol, |builder| builder.mark_gap_of(symbol));
    }

    /// Whether complete bars wait in memory because the store had no room for them.
    #[must_use]
    pub fn has_backlog(&self) -> bool {
        let mut has_backlog = false;
        self.for_each_builder(|builder| has_backlog |= builder.has_backlog());
        has_backlog
    }

    /// Says that the store has lost changes. The bars in memory are saved again, with a gap where earlier ones are
    /// lost.
    pub fn mark_lost_past(&self) {
        self.for_each_builder(super::builder::BarBuilder::mark_lost_past);
    }
}
