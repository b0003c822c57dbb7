//! The order in which the rows of a series reach the store, and their heads the other nodes.
//!
//! Bars of trades are saved only when their trades are committed, so a next owner knows each trade in them. Another node
//! gets a head only when all bars before it are saved, so it never continues after a hole.

use tickwire_bars::{BarPrice, Bars, Head, SeriesBar, UnsavedBars};
use tickwire_market::Symbol;

use crate::{Acquisition, BarChanges, Extent};

/// The rows of one series between its bars and the store. There is one batch of them at a time.
#[derive(Debug)]
pub struct SeriesSaves<B: SeriesBar> {
    bars: Bars<B>,
    stage: Stage,
    /// The rows of the symbols whose commits take long. They begin the next batch.
    held: UnsavedBars,
}

#[derive(Debug, Default)]
enum Stage {
    #[default]
    Idle,
    /// The trades in these rows are not all committed. They get one round for that.
    Uncommitted(UnsavedBars),
    Ready(UnsavedBars),
    /// The rows with these heads are on their way to the store.
    Taken(Vec<(Symbol, Head)>),
    Saved(Vec<(Symbol, Head)>),
}

impl<B: SeriesBar> SeriesSaves<B> {
    /// No rows are on their way at first.
    #[must_use]
    pub fn new(bars: Bars<B>) -> Self {
        Self { bars, stage: Stage::Idle, held: UnsavedBars::default() }
    }

    /// Whether [`collect`](Self::collect) would begin a new batch.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        matches!(self.stage, Stage::Idle | Stage::Saved(_))
    }

    /// Prepares [`take`](Self::take). Only this step takes locks that clients wait for.
    pub fn collect(&mut self, acquisition: &Acquisition, now_us: i64, extent: Extent) {
        let market = &acquisition.market;
        match std::mem::take(&mut self.stage) {
            Stage::Idle => {}
            Stage::Saved(heads) => market.keep_heads(heads),
            Stage::Uncommitted(mut unsaved) => {
                self.held = unsaved.split_off(&market.uncommitted_in(&unsaved));
                return self.stage = Stage::Ready(unsaved);
            }
            stage @ (Stage::Ready(_) | Stage::Taken(_)) => return self.stage = stage,
        }

        let mut unsaved = std::mem::take(&mut self.held);
        unsaved.append(&mut acquisition.take_unsaved(&self.bars, now_us, extent));
        let is_committed = market.uncommitted_in(&unsaved).is_empty();
        self.stage = if is_committed { Stage::Ready(unsaved) } else { Stage::Uncommitted(unsaved) };
    }

    /// Adds the rows that can be saved now. Returns whether that was a whole batch.
    pub fn take(&mut self, changes: &mut BarChanges) -> bool {
        let mut unsaved = match std::mem::take(&mut self.stage) {
            Stage::Ready(unsaved) => unsaved,
            stage => {
                self.stage = stage;
                return false;
            }
        };

        // A row with a few changed bars must not replace a waiting one with further bars.
        if B::PRICE == BarPrice::Trade {
            self.stage = Stage::Taken(unsaved.take_heads());
        }
        changes.add(B::PRICE, unsaved);
        true
    }

    /// Adds all rows, because the node stops. It saves all of its trades too.
    pub fn take_last(&mut self, acquisition: &Acquisition, now_us: i64, changes: &mut BarChanges) {
        if let Stage::Uncommitted(unsaved) | Stage::Ready(unsaved) = std::mem::take(&mut self.stage) {
            changes.add(B::PRICE, unsaved);
        }
        changes.add(B::PRICE, std::mem::take(&mut self.held));
        changes.add(B::PRICE, acquisition.take_unsaved(&self.bars, now_us, Extent::Last));
    }

    /// Says that the store has saved the rows that were taken. Unless it has all of them, their heads are not passed on,
    /// so that the ledgers keep the records of the missing bars.
    pub fn confirm(&mut self, has_all: bool) {
        if let Stage::Taken(heads) = &mut self.stage {
            self.stage = if has_all { Stage::Saved(std::mem::take(heads)) } else { Stage::Idle };
        }
    }

    /// Drops the waiting rows of a removed symbol.
    pub fn forget(&mut self, symbol: &Symbol) {
        self.held.forget(symbol);
        match &mut self.stage {
            Stage::Uncommitted(unsaved) | Stage::Ready(unsaved) => unsaved.forget(symbol),
            Stage::Taken(heads) | Stage::Saved(heads) => heads.retain(|(other, _)| other != symbol),
            Stage::Idle => {}
        }
    }
}
