//! What a node needs while it reads the saved bars of its symbols.

use bytes::Bytes;
use tickwire_quotes::Symbol;

use super::{Bars, BarsQuery, Interval, SeriesBar, UnsavedBars, row_wire::decode_row, symbol::newest_second};

tickwire_faults::mutations! {
    /// A deliberate bug in how bars are saved and loaded. The simulator must find each of them.
    HistoryMutation:

    /// A new owner reads only its own store.
    OtherStoresUnread,
    /// A save replaces a row without reading it.
    UnreadRowReplaced,
    /// A bar of quotes is added to its own saved copy.
    SavedCopyAdded,
    /// An owner takes its restored bars for complete although a store is absent.
    PartialPastTrusted,
    /// A long bar that was continued from an outdated copy stays smaller than its shorter bars.
    LongBarNotRebuilt,
}

/// The store from which rows are restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RowOrigin {
    /// The one in which this node saves.
    OwnStore,
    /// That of another node.
    OtherStore,
}

impl<B: SeriesBar> Bars<B> {
    /// Like [`Bars::restore`], for the rows of any store. Returns how many are unreadable.
    pub fn restore_rows(&self, rows: Vec<(String, Bytes)>, origin: RowOrigin) -> usize {
        self.restore_from(rows, origin).unreadable
    }

    /// Gives up the bars in memory up to this second, which a store has from before their symbol expired.
    pub fn yield_to_saved(&self, symbol: &Symbol, second: i64) {
        self.with_builder(symbol, |builder| builder.bars_of(symbol).into_iter().for_each(|it| it.yield_until(second)));
    }

    /// Like [`Bars::take_unsaved`], for a node that reads the stores symbol by symbol.
    #[must_use]
    pub fn take_unsaved_if(&self, now: i64, is_last: bool, stores: StoresRead<'_>) -> UnsavedBars {
        let mut unsaved = UnsavedBars::default();
        self.for_each_builder(|builder| builder.take_unsaved_if(now, is_last, stores, &mut unsaved));
        unsaved
    }

    /// The start of the oldest bar in memory that does not come from a store.
    #[must_use]
    pub fn built_from(&self, symbol: &Symbol, interval: Interval) -> Option<i64> {
        self.with_builder(symbol, |builder| builder.built_from(symbol, interval))
    }

    /// Whether this node has bars of a symbol in memory, or on their way to its next owner.
    #[must_use]
    pub fn holds_bars(&self, symbol: &Symbol) -> bool {
        self.has(symbol) || self.is_unconfirmed(symbol)
    }

    /// Whether the memory has bars of a symbol that were not imported.
    #[must_use]
    pub fn has_live_bars(&self, symbol: &Symbol) -> bool {
        self.read_live(symbol, BarsQuery { interval: Interval::Day, from: None, to: None, limit: 0 })
            .prices
            .oldest
            .is_some()
    }
}

/// The start of the last second that a row with newest bars covers.
#[must_use]
pub fn saved_second<B: SeriesBar>(newest_row: Bytes) -> Option<i64> {
    newest_second(&decode_row::<B>(newest_row).ok()?)
}

/// How far a node has come with reading the stores.
#[derive(Clone, Copy)]
#[expect(missing_debug_implementations, reason = "it holds a closure")]
pub struct StoresRead<'a> {
    /// Whether the rows of a symbol are restored. Its first save waits for that.
    pub is_read: &'a dyn Fn(&Symbol) -> bool,
    /// Has the stores read once more for a symbol, because the memory has had no room for its bars.
    pub read_again: &'a dyn Fn(&Symbol),
    /// Whether the store of another node is absent, which may have earlier parts of the bars that begin here.
    pub is_store_absent: bool,
}
