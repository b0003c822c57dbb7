//! Collects what the bars of a symbol's trades could continue from, and carries out their [`Start`].

use std::time::Duration;

use bytes::Bytes;
use tickwire_quotes::Symbol;
use tickwire_timing::Moment;
use tokio::time::Instant;

use super::{BarBuilder, hours_of};
use crate::{
    Base, Candidates, Choice, Interval, Position, SeriesBar, Start, StoreProgress, TradeBar,
    closing::ClosingTrade,
    fold::Fold,
    fold_wire::{StateKind, base_of_head, decode_head, kind_of_state},
    packed::PackedBars,
    saved::{RowBars, SavedSymbolBars},
    symbol::{History, PerInterval, SymbolBars},
    trade_input::TradeWork,
    unite::unite_same,
    wire::{decode_symbol, encode_symbol},
};

/// How long readers wait for a start. After that, they get provisional bars with a gap.
const READER_WAIT: Duration = Duration::from_secs(1);

/// How long the bars of another history stay. Its ledger may follow them, and may prevail.
const STATE_KEPT: Duration = Duration::from_secs(30);

/// The most states and refused trades of a symbol that wait. Further ones replace the oldest.
const STATES_MAX: usize = 4;
const REFUSALS_MAX: usize = 1_000;

/// What has arrived for a symbol since its last start.
#[derive(Debug, Default)]
pub(super) struct Loading {
    /// Since when readers wait.
    since: Option<Instant>,
    states: Vec<State>,
    stored: Vec<StoredPart>,
    /// The times of refused trades, which provisional bars would lose.
    refusals: Vec<i64>,
    needs_rows: bool,
}

/// All bars that an owner has had in memory.
#[derive(Debug)]
struct State {
    kind: StateKind,
    bytes: Bytes,
    since: Instant,
    /// Whether a start has taken its older bars.
    is_read: bool,
    /// Whether it was ahead of the ledger then. It is read again when the ledger has caught up.
    was_ahead: bool,
}

/// The recent rows of one store.
#[derive(Debug)]
struct StoredPart {
    bars: PerInterval<PackedBars>,
    closing: Vec<ClosingTrade>,
    heads: Vec<StoredHead>,
    /// The bars before these times are archived.
    archived: PerInterval<Option<i64>>,
    has_wrong_clock: bool,
    /// When a start has taken its older bars. It stays if it is ahead of the ledger, which may soon catch up.
    read_at: Option<Instant>,
}

impl StoredPart {
    fn positions(&self) -> impl Iterator<Item = Position> {
        self.heads.iter().filter_map(|head| Some(head.base?.position))
    }

    /// The number of its head, and the end of its last second.
    fn end(&self) -> Option<(u64, i64)> {
        let last_us = self.bars[0].newest()?.saturating_add(Interval::Second.micros() - 1);
        Some((self.positions().map(|head| head.seq).max()?, last_us))
    }

    /// Whether the ledger was asked about its heads for this start.
    fn is_judged_by(&self, start: &Start) -> bool {
        self.positions().all(|position| start.valid.contains(&position) || start.invalid.contains(&position))
    }

    fn is_ahead_of(&self, position: Position) -> bool {
        self.positions().any(|head| head.seq > position.seq)
    }
}

#[derive(Debug)]
struct StoredHead {
    row: Bytes,
    base: Option<Base>,
    changed_us: i64,
}

/// The bars of all stores and states that a start has not continued from.
#[derive(Debug, Default)]
struct OtherBars {
    bars: RowBars<TradeBar>,
    closing: Vec<ClosingTrade>,
    positions: Vec<Position>,
    /// The newest second in the stores.
    saved_until: Option<i64>,
    /// Whether an owner has sent some of them. Its ledger comes too.
    has_state: bool,
    archived: PerInterval<Option<i64>>,
    has_wrong_clock: bool,
}

impl OtherBars {
    fn history(&self, start: &Start) -> History {
        if self.positions.iter().all(|position| start.valid.contains(position)) {
            History::Same
        } else if self.positions.iter().any(|position| start.is_behind(*position)) {
            History::Ahead
        } else if start.fork.is_some() || self.has_state {
            let mut foreign = self.positions.iter().filter(|position| !start.valid.contains(position));
            let is_whole = start.fork.is_some_and(|fork| fork.is_whole && foreign.all(|it| it.seq <= fork.end));
            History::Merged { is_whole }
        } else {
            History::Unknown
        }
    }
}

/// What a start has made of the bars.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Unchanged,
    Replayed,
    United,
}

impl<B: SeriesBar> BarBuilder<B> {
    /// Keeps the rows of a store for the next start.
    pub(super) fn keep_stored(&mut self, symbol: &Symbol, mut saved: SavedSymbolBars<B>) {
        if !self.is_built_for(symbol) || saved.bars.iter().all(Vec::is_empty) {
            return;
        }
        if self.is_full_for(symbol) {
            return self.refuse(symbol);
        }

        saved.bars.iter_mut().for_each(unite_same);
        let head = |(row, changed_us): (Bytes, i64)| StoredHead { base: base_of_head(row.clone()), row, changed_us };
        let part = StoredPart {
            bars: saved.bars.map(|bars| bars.into_iter().map(B::any).collect()),
            closing: saved.closing,
            heads: saved.heads.into_iter().map(head).collect(),
            archived: saved.saving.archived,
            has_wrong_clock: saved.saving.is_behind,
            read_at: None,
        };
        self.await_start(symbol).stored.push(part);
    }

    /// Keeps the bars that another owner has sent, or that no other owner has confirmed.
    pub(crate) fn receive(&mut self, symbol: &Symbol, bytes: Bytes) {
        let Ok(kind) = kind_of_state(bytes.clone()).inspect_err(|error| {
            tracing::warn!(%symbol, %error, "malformed bars from the previous owner of a symbol");
        }) else {
            return;
        };

        let states = &mut self.await_start(symbol).states;
        states.drain(..states.len().saturating_sub(STATES_MAX - 1));
        states.push(State { kind, bytes, since: Instant::now(), is_read: false, was_ahead: false });
    }

    /// Removes the latest of them that no start has used, because its symbol has moved on.
    pub(crate) fn take_received(&mut self, symbol: &Symbol) -> Option<Bytes> {
        let states = &mut self.loading.get_mut(symbol)?.states;
        let place = states.iter().rposition(|state| !state.is_read)?;
        Some(states.remove(place).bytes)
    }

    fn await_start(&mut self, symbol: &Symbol) -> &mut Loading {
        self.due_starts.add(symbol);
        let loading = self.loading.entry(symbol.clone()).or_default();
        loading.since.get_or_insert_with(Instant::now);
        loading
    }

    pub(super) fn forget_old_states(&mut self) {
        self.loading.retain(|_, loading| {
            if loading.since.is_none() {
                loading.states.retain(|state| state.since.elapsed() < STATE_KEPT);
                loading.stored.retain(|part| part.read_at.is_none_or(|at| at.elapsed() < STATE_KEPT));
            }
            loading.since.is_some() || !loading.states.is_empty() || !loading.stored.is_empty()
        });
    }
}

impl BarBuilder<TradeBar> {
    /// Bars take a batch only at their own position. Otherwise, provisional ones take it until the next start.
    #[inline]
    pub(crate) fn begin_batch(&mut self, symbol: &Symbol, before: Position, after: Position) {
        if !self.symbols.advance(symbol, before, after) {
            self.begin_anew(symbol, before, after);
        }
    }

    #[cold]
    fn begin_anew(&mut self, symbol: &Symbol, before: Position, after: Position) {
        let had_mark = self.set_aside(symbol);
        let is_saved = self.bounds.is_saved;
        let Some(bars) = self.bars_of(symbol) else { return };

        bars.fold.position = after;
        bars.fold.is_interrupted = had_mark;
        bars.saving.changed();
        if before.seq > 0 {
            bars.make_provisional();
            let loading = self.await_start(symbol);
            loading.needs_rows = loading.stored.iter().all(|part| part.read_at.is_some());
        } else if is_saved {
            bars.saving.begin();
            self.due_starts.add(symbol);
        } else {
            bars.complete(false);
        }
    }

    /// Moves the bars of a symbol to its states. Returns whether there was only a mark for the next trade.
    fn set_aside(&mut self, symbol: &Symbol) -> bool {
        let Some(mut bars) = self.hand_over(symbol, Moment::now().unix_us) else { return false };
        if bars.series()[0].is_empty() {
            return bars.series()[0].has_gap_before_next();
        }
        self.receive(symbol, encode_symbol(&mut bars));
        false
    }

    /// Records that a trade of this time was refused.
    pub(crate) fn mark_refused_trade(&mut self, symbol: &Symbol, ts: i64) {
        if let Some(Loading { since: Some(_), refusals, .. }) = self.loading.get_mut(symbol) {
            refusals.drain(..refusals.len().saturating_sub(REFUSALS_MAX - 1));
            refusals.push(ts);
        }
        self.mark_refused(symbol, ts);
    }

    pub(crate) fn candidates(&mut self, symbol: &Symbol, has_trades: bool) -> Candidates {
        let fold = self.symbols.get_mut(symbol).map(|bars| &bars.fold);
        let mut candidates = Candidates {
            current: fold.and_then(|fold| fold.base()),
            stale: fold
                .iter()
                .filter(|fold| !fold.is_provisional)
                .flat_map(|fold| fold.stale.keys().copied())
                .collect(),
            ..Candidates::default()
        };
        if has_trades && candidates.current.is_none() {
            self.loading.entry(symbol.clone()).or_default().since.get_or_insert_with(Instant::now);
        }
        let Some(loading) = self.loading.get_mut(symbol) else { return candidates };

        for State { kind, is_read, .. } in &loading.states {
            match kind {
                StateKind::At(base) => candidates.in_memory.push(*base),
                StateKind::LastRelease => candidates.has_unplaced_state |= !is_read,
                StateKind::Provisional => {}
            }
        }
        let heads = loading.stored.iter().flat_map(|part| &part.heads);
        candidates.in_stores = heads.map(|head| (head.base, head.changed_us)).collect();
        candidates.stored_until = loading.stored.iter().filter_map(StoredPart::end).max();
        let is_whole = |state: &State| state.kind != StateKind::Provisional;
        candidates.has_other_bars = !loading.stored.is_empty() || loading.states.iter().any(is_whole);
        candidates.needs_rows = std::mem::take(&mut loading.needs_rows);
        candidates
    }

    pub(crate) fn make_provisional(&mut self, symbol: &Symbol) {
        if let Some(bars) =
            self.symbols.get_mut(symbol).filter(|bars| !bars.fold.is_provisional && !bars.fold.is_complete)
        {
            bars.make_provisional();
            bars.note_revision(i64::MIN);
        }
    }

    /// The symbol is not owned here. Its states stay for a while, because they can still be sent on.
    pub(crate) fn abandon_start(&mut self, symbol: &Symbol) {
        if let Some(Loading { states, .. }) = self.loading.remove(symbol)
            && !states.is_empty()
        {
            self.loading.insert(symbol.clone(), Loading { states, ..Loading::default() });
        }
    }

    pub(crate) fn is_starting(&self, symbol: &Symbol) -> bool {
        self.loading.get(symbol).and_then(|loading| loading.since).is_some_and(|since| since.elapsed() < READER_WAIT)
    }

    /// Brings the bars of a symbol to the end of its ledger. `apply` gets the work of the replay.
    pub(crate) fn start(&mut self, symbol: &Symbol, start: &Start, mut apply: impl FnMut(&mut Self, &TradeWork)) {
        if self.is_full_for(symbol) {
            self.loading.remove(symbol);
            return self.refuse(symbol);
        }

        let fold = self.symbols.get_mut(symbol).map(|bars| &bars.fold);
        let is_outdone = |fold: &Fold| fold.is_united && matches!(start.choice, Choice::From(base) if !base.is_united);
        let is_current =
            fold.is_some_and(|fold| !fold.is_provisional && fold.position == start.end && !is_outdone(fold));
        let is_provisional = fold.is_some_and(|fold| fold.is_provisional && fold.position == start.end);
        if !is_current && !is_provisional {
            self.set_aside(symbol);
        }
        let mut loading = self.loading.remove(symbol).unwrap_or_default();

        let mut outcome = Outcome::Replayed;
        match start.choice {
            _ if is_current => outcome = Outcome::Unchanged,
            Choice::Unite => outcome = Outcome::United,
            Choice::From(chosen) => {
                // An earlier start has used up the head, or it cannot be decoded.
                let Some(mut base) = self.take_base(symbol, chosen, start, &mut loading) else {
                    self.loading.insert(symbol.clone(), Loading { needs_rows: true, ..loading });
                    return self.due_starts.add(symbol);
                };
                base.continue_in(hours_of(&self.calendar, self.since, symbol), self.symbols.remove(symbol).as_ref());
                let known_until = base.accepted_beyond_position();
                self.refused.remove(symbol);
                self.symbols.get_or_insert_with(symbol, || base);
                start.replay_after(known_until).for_each(|work| apply(self, work));
            }
        }

        self.finish_start(symbol, start, &mut loading, outcome);
        let Loading { states, stored, .. } = loading;
        if !states.is_empty() || !stored.is_empty() {
            self.loading.insert(symbol.clone(), Loading { states, stored, ..Loading::default() });
        }
    }

    /// The bars at a position. A state has more of them than a head.
    fn take_base(
        &self,
        symbol: &Symbol,
        base: Base,
        start: &Start,
        loading: &mut Loading,
    ) -> Option<SymbolBars<TradeBar>> {
        let warn = |error: &_| tracing::warn!(%symbol, %error, "malformed bars of trades");
        if let Some(place) = loading.states.iter().rposition(|state| state.kind == StateKind::At(base)) {
            return decode_symbol(loading.states.remove(place).bytes, &self.bounds).inspect_err(warn).ok();
        }

        let stored = loading.stored.iter().flat_map(|part| &part.heads);
        let stored = stored.filter(|head| head.base == Some(base));
        let with_ledger = start.head.iter().filter(|head| head.position == base.position);
        match stored.map(|head| &head.row).chain(with_ledger.map(|head| &head.row)).next() {
            // With a head that cannot be decoded, the bars begin again with a gap.
            Some(row) => Some(decode_head(row.clone(), &self.bounds).inspect_err(warn).unwrap_or_else(|_| {
                let mut empty = SymbolBars::new(&self.bounds, None);
                empty.fold.is_interrupted = true;
                empty
            })),
            None => (base.position.seq == 0).then(|| {
                let mut empty = SymbolBars::new(&self.bounds, None);
                if self.bounds.is_saved {
                    empty.saving.begin();
                }
                empty
            }),
        }
    }

    /// Adds all that the ledger does not have: older bars, parts and marks.
    fn finish_start(&mut self, symbol: &Symbol, start: &Start, loading: &mut Loading, outcome: Outcome) {
        let is_replaced = outcome != Outcome::Unchanged;
        let handed = if outcome == Outcome::United { self.take_last_release_state(loading) } else { None };
        let other = self.take_other_bars(loading, start, is_replaced);
        let has_other = other.bars.iter().any(|bars| !bars.is_empty());
        let is_saved = self.bounds.is_saved;
        let Some(bars) = self.bars_of(symbol) else { return };
        let before = (bars.fold.lost, bars.fold.stale.len());

        let lacks_records = outcome == Outcome::United && other.positions.iter().any(|it| it.seq < start.end.seq);
        // Releases up to 0.7.0 have saved their open bars with a gap, so those need no further mark.
        let has_marks = outcome == Outcome::United && handed.is_none() && other.positions.is_empty() && has_other;
        if outcome == Outcome::United {
            bars.unite_parts(handed, &other.bars, lacks_records, start.end.seq > 0);
        }
        bars.fold.position = start.end;

        start.lost.into_iter().for_each(|lost| bars.lose(lost));
        if lacks_records {
            let newest = other.bars[0].iter().map(TradeBar::start).max();
            other.saved_until.or(newest).into_iter().for_each(|ts| bars.lose_after(ts));
        }
        bars.mark_lost(&start.notes);
        let history = if outcome == Outcome::United { History::Same } else { other.history(start) };
        if has_other {
            bars.add_other(&other.bars, other.archived, history);
            bars.closing.merge(&other.closing);
            if history == History::Ahead && start.fork.is_some() {
                bars.doubt_versions(&other.bars);
            }
        }

        let has_unread_rows = loading.stored.iter().any(|part| part.read_at.is_none());
        if start.stores == StoreProgress::Complete && !has_unread_rows {
            bars.complete(is_saved);
        }
        let has_new_stale = bars.rebuild_stale(&start.rebuilt);
        let is_whole = bars.fold.is_exact && !bars.fold.is_united && bars.fold.lost.is_none();
        let is_merged = matches!(history, History::Merged { .. });
        if is_merged || (history == History::Same && is_whole) {
            bars.outrank(&other.bars, is_merged || start.fork.is_some(), start.now_us);
        }

        if !has_marks && let Some(interruption) = start.interruption {
            bars.mark_interruption(interruption, start.now_us);
        }
        loading.refusals.drain(..).for_each(|ts| bars.mark_refused(ts));
        bars.keep_revisions(&other.bars);
        bars.saving.is_changed |= is_replaced;
        bars.saving.is_behind |= other.has_wrong_clock;

        let has_marked = !start.notes.is_empty() || start.interruption.is_some();
        if is_replaced || has_other || has_marked || before != (bars.fold.lost, bars.fold.stale.len()) {
            bars.note_revision(i64::MIN);
            self.revisions.add(symbol);
        }
        if is_replaced {
            self.remove_after(symbol, Moment::now().plausible_until());
        }
        if has_new_stale {
            self.due_starts.add(symbol);
        }
    }

    fn take_last_release_state(&self, loading: &mut Loading) -> Option<SymbolBars<TradeBar>> {
        let place = loading.states.iter().rposition(|state| state.kind == StateKind::LastRelease && !state.is_read)?;
        decode_symbol(loading.states.remove(place).bytes, &self.bounds).ok()
    }

    fn take_other_bars(&self, loading: &mut Loading, start: &Start, is_replaced: bool) -> OtherBars {
        let mut other = OtherBars::default();
        let is_due = |part: &&mut StoredPart| part.is_judged_by(start) && (part.read_at.is_none() || is_replaced);
        for part in loading.stored.iter_mut().filter(is_due) {
            part.read_at.get_or_insert_with(Instant::now);
            other.bars.iter_mut().zip(&part.bars).for_each(|(all, more)| all.extend(more.iter_as::<TradeBar>()));
            other.closing.extend(&part.closing);
            other.positions.extend(part.positions());
            other.saved_until = other.saved_until.max(part.bars[0].newest());
            other.archived = other.archived.max(part.archived);
            other.has_wrong_clock |= part.has_wrong_clock;
        }
        loading.stored.retain(|part| part.read_at.is_none() || part.is_ahead_of(start.end));

        for state in &mut loading.states {
            let is_ahead = matches!(state.kind, StateKind::At(base) if start.is_behind(base.position));
            if state.is_read && (is_ahead || !state.was_ahead) {
                continue;
            }
            state.is_read = true;
            state.was_ahead = is_ahead;

            let Ok(mut bars) = decode_symbol::<TradeBar>(state.bytes.clone(), &self.bounds) else { continue };
            other.bars.iter_mut().zip(bars.series()).for_each(|(all, series)| all.extend(series.newest_first()));
            other.closing.extend(bars.closing.all());
            other.has_state = true;
            other.positions.extend(matches!(state.kind, StateKind::At(_)).then_some(bars.fold.position));
        }
        loading.states.retain(|state| matches!(state.kind, StateKind::At(_)));
        other
    }
}
