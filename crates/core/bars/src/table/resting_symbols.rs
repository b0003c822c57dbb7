//! The resting symbols of a table, and the order in which they are saved.

use std::collections::BTreeSet;

use tickwire_pubsub::DenseMap;
use tickwire_quotes::Symbol;

use super::exceeds;
use crate::{
    resting::{Loss, RestingBars},
    symbol::PerInterval,
};

#[derive(Debug, Default)]
pub(super) struct RestingSymbols {
    all: DenseMap<Symbol, Resting>,
    /// The symbols that will have something to save, by that time.
    saves: BTreeSet<(i64, Symbol)>,
    bytes: usize,
    /// No symbol has more bars of an interval.
    lengths_max: PerInterval<usize>,
}

#[derive(Debug)]
struct Resting {
    bars: RestingBars,
    priced_round: i64,
    /// `i64::MAX`: never.
    save_at: i64,
}

impl Resting {
    fn memory(&self) -> usize {
        size_of::<(Symbol, Self)>() + self.bars.capacity_bytes()
    }
}

impl RestingSymbols {
    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(super) fn contains(&self, symbol: &Symbol) -> bool {
        self.all.contains_key(symbol)
    }

    pub(super) fn insert(&mut self, symbol: Symbol, bars: RestingBars, priced_round: i64, save_at: i64) {
        if save_at < i64::MAX {
            self.saves.insert((save_at, symbol.clone()));
        }

        self.lengths_max.iter_mut().zip(bars.lengths()).for_each(|(most, length)| *most = length.max(*most));

        let resting = Resting { bars, priced_round, save_at };
        self.bytes += resting.memory();
        self.all.insert(symbol, resting);
    }

    /// The bars of a symbol, and the last round in which it has had a price.
    pub(super) fn remove(&mut self, symbol: &Symbol) -> Option<(RestingBars, i64)> {
        let (symbol, resting) = self.all.swap_remove_entry(symbol)?;
        self.saves.remove(&(resting.save_at, symbol));
        self.bytes -= resting.memory();
        Some((resting.bars, resting.priced_round))
    }

    pub(super) fn select(&mut self, mut is_wanted: impl FnMut(&mut RestingBars) -> bool) -> Vec<Symbol> {
        self.all.iter_mut().filter_map(|(symbol, it)| is_wanted(&mut it.bars).then(|| symbol.clone())).collect()
    }

    /// The symbols with more bars than these. The caller must shorten all of them.
    pub(super) fn take_longer(&mut self, kept: &PerInterval<usize>) -> Vec<Symbol> {
        if !exceeds(self.lengths_max, kept) {
            return Vec::new();
        }

        self.lengths_max.iter_mut().zip(kept).for_each(|(most, kept)| *most = *kept.min(most));
        self.select(|bars| exceeds(bars.lengths(), kept))
    }

    pub(super) fn due_at(&self, now: i64) -> impl Iterator<Item = &Symbol> {
        self.saves.iter().take_while(move |(save_at, _)| *save_at <= now).map(|(_, symbol)| symbol)
    }

    /// The next saves wake each symbol. One that is due already keeps its place, so repeated losses starve none.
    pub(super) fn note_loss(&mut self, loss: Loss, now: i64) {
        for (symbol, resting) in self.all.iter_mut().filter(|(_, resting)| resting.bars.is_hit_by(loss)) {
            resting.bars.note_loss(loss);
            if resting.save_at > now {
                self.saves.remove(&(std::mem::replace(&mut resting.save_at, now), symbol.clone()));
                self.saves.insert((now, symbol.clone()));
            }
        }
    }

    pub(super) fn priced_rounds(&self) -> impl Iterator<Item = (i64, &Symbol)> {
        self.all.iter().map(|(symbol, resting)| (resting.priced_round, symbol))
    }

    pub(super) fn memory(&self) -> usize {
        self.bytes
    }

    pub(super) fn memory_of(&self, symbol: &Symbol) -> usize {
        self.all.get(symbol).map_or(0, Resting::memory)
    }
}
