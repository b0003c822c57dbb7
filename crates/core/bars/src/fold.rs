//! What bars of trades know about their place in the ledger, and which of them must be built again.

use std::collections::BTreeMap;

use super::{AnyBar, Base, Interval, resting::Transfer};
use crate::Position;

/// The most stale bars of a symbol. Further ones get a gap.
pub(super) const STALE_MAX: usize = 20_000;

/// The bars of a symbol are the fold of its trades up to a position.
#[derive(Debug, Default)]
pub(super) struct Fold {
    pub(super) position: Position,
    /// Whether they lack the trades before their first one. Such bars are shown with a gap until they are replaced, and
    /// are never saved.
    pub(super) is_provisional: bool,
    /// Whether they were put together from parts, so that they may not have exactly the trades up to their position.
    pub(super) is_united: bool,
    /// Whether no store can have a further part of them. Bars have parts after a loss, and in releases up to 0.7.0.
    pub(super) is_exact: bool,
    /// Whether no store that is still to be read has older bars.
    pub(super) is_complete: bool,
    /// Whether trades may be missing before the next one.
    pub(super) is_interrupted: bool,
    /// The last time in which trades were lost. Until its end, each bar that appears or changes gets a gap.
    pub(super) lost: Option<LostTime>,
    /// The bars that the next start builds again from the ledger. Until then, readers see them with a gap.
    pub(super) stale: BTreeMap<BarPlace, Staleness>,
    /// Changed bars that only a store has, until they are saved.
    pub(super) patches: Vec<(Interval, AnyBar)>,
}

/// The first and the last event time at which trades may be missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LostTime {
    /// The first one.
    pub from: i64,
    /// The last one.
    pub until: i64,
}

impl LostTime {
    /// How far from their neighbours in the ledger the times of unknown records are taken to be. A change of an older
    /// trade still marks its day.
    const REACH_US: i64 = Interval::Minute.micros();

    /// A single moment.
    pub fn at(ts: i64) -> Self {
        Self { from: ts, until: ts }
    }

    /// The time of unknown records that have followed a trade.
    pub fn around(ts: i64) -> Self {
        Self { from: ts.saturating_sub(Self::REACH_US), until: ts.saturating_add(Self::REACH_US) }
    }

    /// Whether a time lies in it, or shortly after it.
    pub(super) fn reaches(self, ts: i64) -> bool {
        (self.from..=self.until.saturating_add(Self::REACH_US)).contains(&ts)
    }

    /// Joins an earlier time if the two overlap, and otherwise replaces it.
    pub fn after(self, earlier: Option<Self>) -> Self {
        earlier.filter(|earlier| earlier.until >= self.from).map_or(self, |earlier| earlier.with(self))
    }

    /// Both times, or none.
    pub fn to_wire(lost: Option<Self>) -> Vec<i64> {
        lost.iter().flat_map(|lost| [lost.from, lost.until]).collect()
    }

    /// The reverse of [`to_wire`](Self::to_wire).
    pub fn from_wire(times: &[i64]) -> Option<Self> {
        times.as_array().map(|&[from, until]| Self { from, until })
    }

    /// The shortest time that covers both.
    pub fn with(self, other: Self) -> Self {
        Self { from: self.from.min(other.from), until: self.until.max(other.until) }
    }
}

/// The interval of a bar, and its start.
pub type BarPlace = (Interval, i64);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Staleness {
    /// It has had another version in another history, and may be from there. It stays if the ledger cannot tell.
    Doubt,
    /// Its open, high, low or close may be wrong.
    Prices,
    /// It lacks a change, because it is in a store.
    Change,
}

impl Fold {
    /// `None` if the bars are provisional.
    pub(super) fn base(&self) -> Option<Base> {
        (!self.is_provisional).then_some(Base { position: self.position, is_united: self.is_united })
    }

    pub(super) fn can_rest(&self) -> bool {
        self.stale.is_empty() && self.patches.is_empty()
    }

    /// It must be [able to rest](Self::can_rest).
    pub(super) fn transfer(&mut self, io: &mut impl Transfer) {
        let Self {
            position,
            is_provisional,
            is_united,
            is_exact,
            is_complete,
            is_interrupted,
            lost,
            stale: _,
            patches: _,
        } = self;
        io.count(&mut position.seq);
        io.time(&mut position.accepted_us);
        io.flags([is_provisional, is_united, is_exact, is_complete, is_interrupted]);
        io.option(lost, LostTime { from: 0, until: 0 }, |io, lost| {
            io.time(&mut lost.from);
            io.time(&mut lost.until);
        });
    }

    /// Whether a bar that cannot be set right now may wait for the next start.
    pub(super) fn may_wait(&self) -> bool {
        !self.is_complete && self.stale.len() < STALE_MAX
    }

    pub(super) fn note_stale(&mut self, place: BarPlace, staleness: Staleness) {
        let known = self.stale.entry(place).or_insert(staleness);
        *known = staleness.max(*known);
    }

    /// The allocated memory in bytes, approximately.
    pub(super) fn capacity_bytes(&self) -> usize {
        2 * self.stale.len() * size_of::<(BarPlace, Staleness)>() + size_of_val(&self.patches[..])
    }
}
