//! Decides which symbols have bars when the memory of the node runs out.

use tickwire_quotes::Symbol;

use super::{BarBuilder, LEFT_BEHIND_MAX};
use crate::{
    SeriesBar,
    shortage::{BarsMemory, Shortage},
};

/// What a symbol takes beyond its packed bars while it is awake, on average over both series.
const AWAKE_BYTES: usize = 12 << 10;

/// Bars can exceed their limit by one such part of it before a symbol loses its own.
const TOLERANCE_PARTS: usize = 32;

#[derive(Debug, Default)]
pub(super) struct Room {
    /// The size that the bars had when the memory ran out. `None` while there is enough.
    bytes: Option<usize>,
    /// The worst one since then. If the room followed each relief, symbols would come and go.
    shortage: Shortage,
    is_full: bool,
}

impl<B: SeriesBar> BarBuilder<B> {
    /// While the memory is exhausted, the bars stay at their size or shrink. Further symbols get none, and if bars still grow,
    /// the symbols that have been silent the longest lose theirs. The store gets what they have not saved.
    pub(crate) fn limit_memory(&mut self, BarsMemory { reserved, shortage }: BarsMemory, now: i64) {
        self.symbols.busy_max = (reserved - shortage.given_up(reserved)) / AWAKE_BYTES;
        if shortage == Shortage::None {
            self.room = Room::default();
            return;
        }

        let mut bytes = self.memory();
        self.room.shortage = self.room.shortage.max(shortage);
        let bytes_max =
            self.room.bytes.get_or_insert(bytes.max(reserved)).saturating_sub(self.room.shortage.given_up(reserved));
        self.room.is_full = bytes >= bytes_max;
        if bytes <= bytes_max + bytes_max / TOLERANCE_PARTS {
            return;
        }

        let before = self.symbols.len();
        let mut unsaved = 0;
        for symbol in self.symbols.by_silence() {
            let freed = self.symbols.memory_of(&symbol);
            // With room left, a symbol would come and go with each of its prices.
            if bytes - freed < bytes_max || (!self.can_save() && shortage < Shortage::Critical) {
                break;
            }
            bytes -= freed;
            unsaved += usize::from(!self.can_save());
            self.evict(&symbol, now);
        }

        if let symbols @ 1.. = before - self.symbols.len() {
            tracing::warn!(symbols, unsaved, "the memory is full: the bars of the most silent symbols have left it");
        }
    }

    /// Whether the store can take the bars of another symbol. If not, an eviction loses what a crash would lose.
    fn can_save(&self) -> bool {
        !self.is_archive_paused && self.left_behind.rows() < LEFT_BEHIND_MAX / 2
    }

    fn evict(&mut self, symbol: &Symbol, now: i64) {
        if let Some(mut bars) = self.symbols.remove(symbol)
            && self.bounds.is_saved
            && !bars.fold.is_provisional
            && self.can_save()
        {
            self.leave_behind(symbol, &mut bars, now);
        }
        self.refuse(symbol);
    }

    /// Whether a further symbol can get bars.
    pub(crate) fn has_room(&self) -> bool {
        !self.room.is_full && self.symbols.len() < self.bounds.symbols
    }

    /// How many further symbols can get imported bars.
    pub(super) fn room_for_imports(&self) -> usize {
        if self.room.is_full { 0 } else { self.bounds.symbols.saturating_sub(self.imports.len()) }
    }

    /// Whether a symbol gets no bars because there is no room.
    pub(crate) fn is_full_for(&self, symbol: &Symbol) -> bool {
        !self.has_room() && !self.has(symbol)
    }

    /// Whether a symbol has found no room, and has had no price since there is some.
    pub(crate) fn is_refused(&self, symbol: &Symbol) -> bool {
        self.refused.contains(symbol)
    }

    /// Whether no symbol lacks its bars, and a further one would get some.
    pub(crate) fn has_room_for_all(&self) -> bool {
        self.has_room() && self.refused.is_empty()
    }

    pub(super) fn refuse(&mut self, symbol: &Symbol) {
        if !self.refused.contains(symbol) && self.is_built_for(symbol) {
            self.refused.insert(symbol.clone());
        }
    }

    pub(crate) fn refused_symbols(&self) -> usize {
        // While there is room, a symbol gets bars with its next price.
        let live = if self.has_room() { 0 } else { self.refused.len() };
        live.max(self.refused_imports.len())
    }
}
