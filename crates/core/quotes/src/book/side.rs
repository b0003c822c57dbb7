//! The levels on one side of a book.

use std::{cmp::Ordering, fmt};

use crate::Decimal;

/// Up to this many changes are made one by one. Each moves all better levels, so more changes are merged in one pass.
const SINGLE_CHANGES_MAX: usize = 256;

/// All orders at one price.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Level {
    /// The price.
    pub price: Decimal,
    /// The sum of their sizes. In a delta, zero removes the level.
    pub size: Decimal,
}

impl Level {
    /// The levels must be sorted.
    pub(super) fn keep_last_of_each_price(levels: &mut Vec<Self>) {
        levels.dedup_by(|later, kept| {
            let is_same = later.price == kept.price;
            if is_same {
                *kept = *later;
            }
            is_same
        });
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    Bid,
    Ask,
}

impl Side {
    /// The better price is the greater one.
    #[inline]
    pub(super) fn compare<T: Ord + Copy>(self, left: T, right: T) -> Ordering {
        match self {
            Self::Bid => left.cmp(&right),
            Self::Ask => right.cmp(&left),
        }
    }
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Self::Bid { "bids" } else { "asks" })
    }
}

/// The bids or the asks of a book.
#[derive(Debug, Clone)]
pub struct BookSide {
    pub(super) side: Side,
    /// The best level is the last one, because most changes are near it.
    pub(super) levels: Vec<Level>,
    /// Beyond this price, levels may be missing.
    pub(super) known_to: Option<Decimal>,
}

impl BookSide {
    pub(super) fn new(side: Side, best_first: &[Level], known_to: Option<Decimal>) -> Self {
        Self { side, levels: best_first.iter().rev().copied().collect(), known_to }
    }

    /// All levels, the best first.
    pub fn levels(&self) -> impl ExactSizeIterator<Item = Level> + DoubleEndedIterator + Clone {
        self.levels.iter().rev().copied()
    }

    /// The highest bid or the lowest ask.
    #[must_use]
    pub fn best(&self) -> Option<Level> {
        self.levels.last().copied()
    }

    /// The number of best levels between which none is missing.
    #[must_use]
    pub fn known_count(&self) -> usize {
        let beyond = self.known_to.map_or(0, |price| self.find(price).unwrap_or_else(|place| place));
        self.levels.len() - beyond
    }

    fn find(&self, price: Decimal) -> Result<usize, usize> {
        self.levels.binary_search_by(|level| self.side.compare(level.price, price))
    }

    /// `changes` has the best price first.
    pub(super) fn change(&mut self, changes: &[Level]) {
        if changes.len() > SINGLE_CHANGES_MAX {
            return self.merge(changes);
        }
        for &level in changes {
            match self.find(level.price) {
                Ok(place) if level.size.is_zero() => {
                    self.levels.remove(place);
                }
                Ok(place) => self.levels[place] = level,
                Err(_) if level.size.is_zero() => {}
                Err(place) => self.insert(place, level),
            }
        }
    }

    fn insert(&mut self, place: usize, level: Level) {
        if self.levels.len() == self.levels.capacity() {
            self.levels.reserve_exact(self.spare_levels());
        }
        self.levels.insert(place, level);
    }

    /// The stable sort merges two sorted runs in linear time.
    fn merge(&mut self, changes: &[Level]) {
        self.levels.reserve_exact(changes.len());
        self.levels.extend(changes.iter().rev());
        self.levels.sort_by(|left, right| self.side.compare(left.price, right.price));
        Level::keep_last_of_each_price(&mut self.levels);
        self.levels.retain(|level| !level.size.is_zero());
    }

    /// Drops the worst levels. The publisher sends a level again when it returns into the window, but it does not know `levels_max`.
    pub(super) fn cut(&mut self, window: usize, levels_max: usize) {
        let excess = self.levels.len().saturating_sub(window.min(levels_max));
        self.levels.drain(..excess);
        if excess > 0 && levels_max < window {
            self.known_to = self.known_to_worst();
        }
        if self.levels.capacity() > self.levels.len() + 2 * self.spare_levels() {
            self.levels.shrink_to(self.levels.len() + self.spare_levels());
        }
    }

    /// `known_to`, if nothing is known beyond the worst level.
    pub(super) fn known_to_worst(&self) -> Option<Decimal> {
        let worst = self.levels.first().map(|level| level.price);
        worst.into_iter().chain(self.known_to).max_by(|left, right| self.side.compare(left, right))
    }

    /// Doubling the capacity would waste up to half of the memory for books.
    fn spare_levels(&self) -> usize {
        self.levels.len() / 8 + 8
    }

    pub(super) fn bytes(&self) -> usize {
        self.levels.capacity() * size_of::<Level>()
    }

    /// The further memory that these changes need.
    pub(super) fn growth(&self, changes: &[Level], levels_max: usize) -> usize {
        let replaced = changes.iter().filter(|level| self.find(level.price).is_ok()).count();
        let filled = changes.iter().filter(|level| !level.size.is_zero()).count();
        let count = (self.levels.len() - replaced + filled).min(levels_max);
        count.saturating_sub(self.levels.capacity()) * size_of::<Level>()
    }
}
