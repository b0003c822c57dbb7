//! Chooses the next job for the thread of one quote function, and decides when the state of a symbol can move to its
//! new owner. It does no I/O.
//!
//! Each symbol has at most one waiting update, so the queue is never longer than the number of symbols. Symbols take
//! turns in the order of their oldest waiting updates. States that must move come first.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use hashbrown::HashMap;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tickwire_market::Symbol;
use tickwire_pubsub::TraceContext;

use super::update::MergedUpdate;

/// How long the previous owner of a symbol waits for a running call, before it gives the state up.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);

/// How long the new owner of a symbol waits for its state. The previous owner may have crashed, or may run a program
/// without the function.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(5);

/// The symbols of one function on this node.
#[derive(Debug, Default)]
pub(super) struct SymbolQueue {
    symbols: HashMap<Symbol, SymbolWork>,
    turns: BTreeMap<Turn, Symbol>,
    turns_given: u64,
}

/// The earliest time of a job, and a number that makes it unique. Jobs without a time come first.
type Turn = (Option<Instant>, u64);

#[derive(Debug)]
struct SymbolWork {
    place: StatePlace,
    waiting: Option<MergedUpdate>,
    /// The trace of a waiting update.
    cause: Option<TraceContext>,
    /// Set while another node owns the symbol. At this time, its state is given up.
    leaves_by: Option<Instant>,
    turn: Option<Turn>,
}

/// Where the state of a symbol is.
#[derive(Debug)]
enum StatePlace {
    /// There is no state.
    Nowhere,
    /// It is still on the previous owner. Updates wait for it until this time.
    Awaited(Instant),
    /// It is on this node, as JSON.
    Encoded(Box<RawValue>),
    /// The thread has it.
    InThread,
    /// The thread has a state that nobody wants, and must drop it.
    Obsolete,
}

/// An update for the queue.
#[derive(Debug, Clone, Copy)]
pub(super) struct Offered {
    pub(super) update: MergedUpdate,
    pub(super) cause: Option<TraceContext>,
    /// Whether it is the first update after a living node has handed the symbol over.
    pub(super) follows_handover: bool,
}

/// The next job of the thread.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "a thread has one job at a time, and nearly all are calls")]
pub(super) enum Job {
    /// Call the function. If it panics, call [`SymbolQueue::released`] without a state.
    Call { start: Start, update: MergedUpdate, cause: Option<TraceContext> },
    /// Encode and drop the state, and call [`SymbolQueue::released`].
    Release,
    /// Drop the state.
    Discard,
}

/// The state with which a call begins.
#[derive(Debug)]
pub(super) enum Start {
    /// The state that the previous call left.
    InThread,
    Encoded(Box<RawValue>),
    Empty,
    /// An empty one, because the state has not arrived in time.
    Missing,
}

/// The part of a symbol's work that moves to its new owner. New fields need a default.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct MovingWork {
    /// A list of at most one state. An `Option` would lose a state that is encoded as `null`.
    state: Vec<Box<RawValue>>,
    waiting: Option<MergedUpdate>,
    /// The sender was still waiting for the state, which follows.
    is_awaited: bool,
    /// A call has not returned in time, so the state was given up.
    is_lost: bool,
}

impl SymbolQueue {
    /// Adds an update, or merges it with the waiting one.
    pub(super) fn offer(&mut self, symbol: &Symbol, offered: Offered, now: Instant) {
        let work = self.work_of(symbol, offered.follows_handover, now);
        let has_turn = work.waiting.is_some() && work.leaves_by.is_none();
        work.waiting = Some(offered.update.after(work.waiting));
        work.cause = work.cause.or(offered.cause);
        work.leaves_by = None;
        if !has_turn {
            self.schedule(symbol, now);
        }
    }

    /// Takes the next job. The error is the time at which one is due, if there is any.
    pub(super) fn take(&mut self, now: Instant) -> Result<(Symbol, Job), Option<Instant>> {
        let first = self.turns.first_entry().ok_or(None)?;
        if let Some(later) = first.key().0.filter(|at| *at > now) {
            return Err(Some(later));
        }
        let symbol = first.remove();
        let work = self.symbols.get_mut(&symbol).expect("a symbol loses its turn when it is removed");
        work.turn = None;

        if work.leaves_by.is_some() {
            return Ok((symbol, Job::Release));
        }
        let Some(update) = work.waiting.take() else {
            self.symbols.remove(&symbol);
            return Ok((symbol, Job::Discard));
        };

        let start = match std::mem::replace(&mut work.place, StatePlace::InThread) {
            StatePlace::InThread => Start::InThread,
            StatePlace::Encoded(state) => Start::Encoded(state),
            StatePlace::Nowhere | StatePlace::Obsolete => Start::Empty,
            StatePlace::Awaited(_) => Start::Missing,
        };
        Ok((symbol, Job::Call { start, update, cause: work.cause.take() }))
    }

    /// The thread no longer has the state of a symbol.
    pub(super) fn released(&mut self, symbol: &Symbol, state: Option<Box<RawValue>>, now: Instant) {
        if let Some(work) = self.symbols.get_mut(symbol).filter(|work| work.is_in_thread()) {
            work.place = state.map_or(StatePlace::Nowhere, StatePlace::Encoded);
            self.schedule(symbol, now);
        }
    }

    /// Another node owns the symbol. Its waiting update moves there too, so that slow work does not delay the state.
    pub(super) fn leave(&mut self, symbol: &Symbol, now: Instant) {
        let is_staying = |work: &&mut SymbolWork| work.leaves_by.is_none() && !work.is_gone();
        if let Some(work) = self.symbols.get_mut(symbol).filter(is_staying) {
            work.leaves_by = Some(now + RELEASE_TIMEOUT);
            self.schedule(symbol, now);
        }
    }

    /// Whether a symbol is leaving and was not removed yet.
    pub(super) fn is_leaving(&self, symbol: &Symbol) -> bool {
        self.symbols.get(symbol).is_some_and(|work| work.leaves_by.is_some())
    }

    /// Whether the removal of a symbol has to wait for the thread.
    pub(super) fn awaits_release(&self, symbol: &Symbol, now: Instant) -> bool {
        self.symbols.get(symbol).is_some_and(|work| work.is_in_thread() && work.leaves_by.is_some_and(|at| now < at))
    }

    /// Removes the work of a symbol that is leaving.
    pub(super) fn remove(&mut self, symbol: &Symbol, now: Instant) -> Option<MovingWork> {
        if !self.is_leaving(symbol) || self.awaits_release(symbol, now) {
            return None;
        }
        let work = self.symbols.get(symbol)?;
        let state = if let StatePlace::Encoded(state) = &work.place { vec![state.clone()] } else { Vec::new() };
        let is_awaited = matches!(work.place, StatePlace::Awaited(_));
        let removed = MovingWork { state, waiting: work.waiting, is_awaited, is_lost: work.is_in_thread() };
        self.forget(symbol, now);
        Some(removed)
    }

    /// Takes the work from the previous owner of a symbol. It is ignored if the function has already begun with another
    /// state.
    pub(super) fn arrive(&mut self, symbol: &Symbol, mut moved: MovingWork, now: Instant) {
        let work = self.work_of(symbol, true, now);
        if work.is_in_thread() {
            return;
        }
        match moved.state.pop() {
            Some(state) => work.place = StatePlace::Encoded(state),
            None if !moved.is_awaited && matches!(work.place, StatePlace::Awaited(_)) => {
                work.place = if moved.is_lost { StatePlace::Awaited(now) } else { StatePlace::Nowhere };
            }
            None => {}
        }
        work.waiting = work.waiting.map(|newer| newer.after(moved.waiting)).or(moved.waiting);
        self.schedule(symbol, now);
    }

    /// Drops the state and the waiting update of a symbol.
    pub(super) fn forget(&mut self, symbol: &Symbol, now: Instant) {
        let Some(work) = self.symbols.remove(symbol) else { return };
        if let Some(turn) = work.turn {
            self.turns.remove(&turn);
        }
        if matches!(work.place, StatePlace::InThread | StatePlace::Obsolete) {
            self.work_of(symbol, false, now).place = StatePlace::Obsolete;
            self.schedule(symbol, now);
        }
    }

    fn work_of(&mut self, symbol: &Symbol, awaits_state: bool, now: Instant) -> &mut SymbolWork {
        let place = || if awaits_state { StatePlace::Awaited(now + ARRIVAL_TIMEOUT) } else { StatePlace::Nowhere };
        let new = || SymbolWork { place: place(), waiting: None, cause: None, leaves_by: None, turn: None };
        let work = self.symbols.entry(symbol.clone()).or_insert_with(new);
        if awaits_state && work.is_gone() {
            work.place = place();
        }
        work
    }

    /// Gives a symbol the turn for its next job, if it has one.
    fn schedule(&mut self, symbol: &Symbol, now: Instant) {
        let Some(work) = self.symbols.get_mut(symbol) else { return };
        if let Some(turn) = work.turn.take() {
            self.turns.remove(&turn);
        }
        let at = match (&work.place, work.leaves_by, work.waiting) {
            (StatePlace::InThread, Some(_), _) => None,
            (StatePlace::Awaited(until), None, Some(_)) => Some(*until),
            (StatePlace::Obsolete, None, _) | (_, None, Some(_)) => Some(now),
            _ => return,
        };
        self.turns_given += 1;
        work.turn = Some((at, self.turns_given));
        self.turns.insert((at, self.turns_given), symbol.clone());
    }
}

impl SymbolWork {
    fn is_in_thread(&self) -> bool {
        matches!(self.place, StatePlace::InThread)
    }

    /// Whether the entry only remains until the thread has dropped the state.
    fn is_gone(&self) -> bool {
        matches!(self.place, StatePlace::Obsolete) && self.waiting.is_none()
    }
}

#[cfg(test)]
mod tests;
