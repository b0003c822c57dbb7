//! The one way in which bars of trades continue after a restart, a handover or a takeover: from the best head that the
//! node can find, with the records after it. docs/design/trades.md has the rules.

use super::{
    BarPlace, LostTime,
    fold_wire::base_of_head,
    trade_input::{RebuiltBar, TradeWork},
};
use crate::{Head, Position};

/// How far a node has come with reading the stores for a symbol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreProgress {
    /// A store is about to answer.
    Reading,
    /// All that can answer have done so, and another one may have recent bars.
    Partial,
    /// No store has further ones.
    Complete,
}

/// Bars at a position.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Base {
    /// The place in the ledger up to which they have all records.
    pub position: Position,
    /// Whether they were put together from parts. Any others are better.
    pub(super) is_united: bool,
}

/// The bars from which a symbol could continue.
#[derive(Debug, Default)]
pub struct Candidates {
    /// The bars that it has now, unless they are provisional.
    pub(super) current: Option<Base>,
    /// Those that other owners have sent, or that were set aside.
    pub(super) in_memory: Vec<Base>,
    /// The heads of the stores, each with the time of its last change. Releases up to 0.7.0 have saved no positions.
    pub(super) in_stores: Vec<(Option<Base>, i64)>,
    /// The highest number among those heads, and the end of their last second with trades.
    pub(super) stored_until: Option<(u64, i64)>,
    /// Whether a node of 0.7.0 has handed over bars, which end where the provisional ones begin.
    pub(super) has_unplaced_state: bool,
    /// Whether there is anything else from a store or another node.
    pub(super) has_other_bars: bool,
    /// Whether the bars were set aside, so that the rows which they have taken must be read again.
    pub needs_rows: bool,
    /// The bars that must be built again.
    pub stale: Vec<BarPlace>,
}

/// How the bars of a symbol continue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Choice {
    /// They are these bars, plus the later records.
    From(Base),
    /// No head fits the ledger, so all known parts are united.
    Unite,
}

/// The work that brings the bars of a symbol to the end of its ledger. It changes little if they are there already.
#[derive(Debug)]
pub struct Start {
    /// The end of the ledger.
    pub end: Position,
    /// The bars to continue from.
    pub choice: Choice,
    /// The work for the records between the two positions.
    pub replay: Vec<TradeWork>,
    /// The stale bars, as they are at the end.
    pub rebuilt: Vec<RebuiltBar>,
    /// The head that has come with the ledger.
    pub head: Option<Head>,
    /// The positions of the candidates that are in the history of the ledger.
    pub valid: Vec<Position>,
    /// Those of the others. Rows that have arrived since are in neither list, and wait for the next start.
    pub invalid: Vec<Position>,
    /// The last other history whose records the ledger has taken.
    pub fork: Option<TakenFork>,
    /// How far the stores have been read.
    pub stores: StoreProgress,
    /// The last time in which the ledger may lack trades.
    pub lost: Option<LostTime>,
    /// Where acknowledged trades may be missing.
    pub interruption: Option<Interruption>,
    /// Further losses.
    pub notes: Vec<BarNote>,
    /// The present time.
    pub now_us: i64,
}

impl Start {
    /// The replay for bars that already have the trades up to the one that was accepted at a time.
    pub(super) fn replay_after(&self, accepted_us: Option<i64>) -> impl Iterator<Item = &TradeWork> {
        let is_last = |work: &TradeWork| work.trade().is_some_and(|trade| Some(trade.accepted_us) == accepted_us);
        let known = self.replay.iter().rposition(is_last).map_or(0, |last| last + 1);

        let (earlier, later) = self.replay.split_at(known);
        earlier.iter().filter(|work| work.trade().is_none()).chain(later)
    }

    /// Whether bars at a position have records that the ledger has not heard of.
    pub(super) fn is_behind(&self, position: Position) -> bool {
        // A fork can be longer than the ledger that has taken it, if it had forgotten some of its records.
        position.seq > self.lost.and(self.fork).map_or(0, |fork| fork.end).max(self.end.seq)
    }
}

/// Another history of a symbol. Its bars must not be added to those that have got its records.
#[derive(Debug, Clone, Copy)]
pub struct TakenFork {
    /// Its last number.
    pub end: u64,
    /// Whether the ledger has got all of its records.
    pub is_whole: bool,
}

/// The place in a ledger at which acknowledged trades may be missing.
#[derive(Debug, Clone, Copy)]
pub struct Interruption {
    /// The latest time of a trade before it.
    pub before_ts: Option<i64>,
    /// The time of the next trade.
    pub after_ts: Option<i64>,
}

/// Something about the bars that no record of the ledger says.
#[derive(Debug, Clone)]
pub enum BarNote {
    /// Trades or changes of this time are missing.
    Lost(i64),
    /// The same for an unknown time in the trading day of this one.
    LostInDay(i64),
}

impl Candidates {
    /// Whether there are no bars at all.
    pub fn is_empty(&self) -> bool {
        self.current.is_none() && self.positions().next().is_none() && !self.has_other_bars
    }

    /// The positions of the bars in states and stores.
    pub fn positions(&self) -> impl Iterator<Item = Position> {
        let in_stores = self.in_stores.iter().filter_map(|(base, _)| *base);
        self.in_memory.iter().copied().chain(in_stores).map(|base| base.position)
    }

    /// The time up to which a store has trades, if its bars have more records than a ledger with this end.
    pub fn stored_ahead_of(&self, end: Position) -> Option<i64> {
        self.stored_until.filter(|(seq, _)| *seq > end.seq).map(|(_, ts)| ts)
    }

    /// `None` while a store may still have a better head. `end` and `head` are those of the ledger.
    pub fn choose(
        &self,
        end: Position,
        head: Option<&Head>,
        is_valid: impl Fn(Position) -> bool,
        stores: StoreProgress,
    ) -> Option<Choice> {
        let best = |bases: &mut dyn Iterator<Item = Base>| {
            bases.filter(|base| is_valid(base.position)).max_by_key(|base| (!base.is_united, base.position.seq))
        };

        // Only a node of 0.7.0 can have saved a later head than those with positions.
        let unplaced_us = self.in_stores.iter().filter(|(base, _)| base.is_none()).map(|(_, at)| *at).max();
        let placed = self.in_stores.iter().filter(|(_, at)| Some(*at) >= unplaced_us).filter_map(|(base, _)| *base);

        // United bars may have later records already, so a replay on them is the last resort.
        let is_reliable = |base: &Base| !base.is_united || base.position == end || stores != StoreProgress::Reading;

        if let Some(current) = self.current.filter(|base| is_valid(base.position)) {
            let whole = current.is_united.then(|| best(&mut self.in_memory.iter().copied().chain(placed))).flatten();
            let is_better = |base: &Base| !base.is_united || base.position.seq > current.position.seq;
            return Some(whole.filter(is_better).unwrap_or(current)).filter(is_reliable).map(Choice::From);
        }
        if self.has_unplaced_state {
            return Some(Choice::Unite);
        }

        // A head in memory is recent, so it need not wait for the stores.
        let head = head.and_then(|head| base_of_head(head.row.clone()));
        match best(&mut self.in_memory.iter().copied().chain(head)) {
            Some(base) if base.is_united => {
                return best(&mut placed.chain([base])).filter(is_reliable).map(Choice::From);
            }
            Some(base) => return Some(Choice::From(base)),
            None if stores == StoreProgress::Reading => return None,
            None => {}
        }

        let beginning = (!self.has_other_bars).then(Base::default);
        Some(best(&mut placed.chain(beginning)).map_or(Choice::Unite, Choice::From))
    }
}
