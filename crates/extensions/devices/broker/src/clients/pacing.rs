//! Backpressure from slow subscribers. While a connected client's queue is more than half full, the acknowledgements to
//! its publishers wait until it has read as much as they have added.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, atomic::Ordering},
};

use parking_lot::Mutex;
use tickwire_faults::mutated;

use super::{ClientSession, SessionState};
use crate::{
    Broker, BrokerMutation,
    wait::{Pending, WaitGuard},
};

/// The longest delay of an acknowledgement. It must stay below the 10 s that another node waits for one, and the 5 s
/// that an edge node's second link waits.
const DELAY_MS_MAX: u64 = 4_000;

/// A client that reads nothing for this long has stalled, and no longer delays publishers.
const STALL_MS: u64 = 2_000;

/// Publishers send many messages before they wait for an acknowledgement, so the queue may grow to this many times its
/// usual limit.
const QUEUE_GROWTH_MAX: usize = 8;

/// The sessions of a node that are behind, by their numbers.
pub(crate) type SlowSessions = Mutex<BTreeMap<u64, Arc<ClientSession>>>;

/// The progress of a client whose queue is more than half full.
#[derive(Debug, Default)]
pub(crate) struct Pacing {
    /// Counts only the time in which the node has run.
    age_ms: u64,
    idle_ms: u64,
    taken_bytes: usize,
    /// After a stall, publishers wait for the client again only when `taken_bytes` reaches this. The client may have
    /// stalled because it waits for a delayed acknowledgement itself.
    resumes_at_bytes: usize,
    /// The limit of the queue before it could grow.
    usual_bytes: usize,
    /// The delayed acknowledgements, the oldest first.
    delayed: VecDeque<DelayedAck>,
}

#[derive(Debug)]
struct DelayedAck {
    until_bytes: usize,
    until_ms: u64,
    _guard: Arc<WaitGuard>,
}

impl Pacing {
    fn is_stalled(&self) -> bool {
        self.taken_bytes < self.resumes_at_bytes
    }

    fn delay_ack(&mut self, bytes: usize, pending: &mut Pending) {
        let until_bytes = self.delayed.back().map_or(self.taken_bytes, |last| last.until_bytes) + bytes;
        let until_ms = self.age_ms + DELAY_MS_MAX;
        self.delayed.extend(pending.guard().map(|guard| DelayedAck { until_bytes, until_ms, _guard: guard }));
    }

    /// A message has left the queue for the client.
    pub(super) fn take(&mut self, bytes: usize) {
        self.taken_bytes += bytes;
        self.idle_ms = 0;
        self.release();
    }

    /// Lets time pass. Returns whether the client has just stalled.
    fn pass(&mut self, ms: u64) -> bool {
        self.age_ms += ms;
        self.idle_ms += ms;
        self.release();
        let stalls = self.idle_ms > STALL_MS && !self.is_stalled() && !mutated(BrokerMutation::StalledClientAwaited);
        if stalls {
            self.resumes_at_bytes = self.taken_bytes + self.usual_bytes / 8;
            self.delayed = VecDeque::new();
        }
        stalls
    }

    fn release(&mut self) {
        let is_due = |ack: &mut DelayedAck| ack.until_bytes <= self.taken_bytes || ack.until_ms <= self.age_ms;
        while self.delayed.pop_front_if(is_due).is_some() {}
    }
}

impl Broker {
    #[inline]
    pub(super) fn is_behind(&self, state: &SessionState) -> bool {
        state.messages.waiting_bytes() > self.limits.session_bytes / 2
    }

    /// Delays the acknowledgement of a message for a client that is behind. Returns the raised limit of its queue, or 0
    /// if the usual one applies.
    #[cold]
    pub(super) fn pace(
        &self,
        session: &Arc<ClientSession>,
        state: &mut SessionState,
        bytes: usize,
        pending: &mut Pending,
    ) -> usize {
        let may_begin = pending.is_awaited()
            && state.has_connection()
            && !self.overruns_slow_clients
            && !mutated(BrokerMutation::SlowClientOverrun);
        if state.pacing.is_none() && may_begin {
            let usual_bytes = self.limits.session_bytes.max(state.messages.waiting_bytes());
            state.pacing = Some(Box::new(Pacing { usual_bytes, ..Pacing::default() }));
            self.slow_sessions.lock().insert(session.number, Arc::clone(session));
        }
        let Some(pacing) = state.pacing.as_mut().filter(|pacing| !pacing.is_stalled()) else { return 0 };
        pacing.delay_ack(bytes, pending);
        let node_has_room = self.queued_bytes.load(Ordering::Relaxed) < self.limits.queued_bytes / 2
            && self.queued_messages.load(Ordering::Relaxed) < self.limits.queued_messages / 2;
        if node_has_room { self.limits.session_bytes.saturating_mul(QUEUE_GROWTH_MAX) } else { 0 }
    }

    /// Releases the acknowledgements that wait for a client.
    pub(super) fn end_pacing(&self, session: &ClientSession, state: &mut SessionState) {
        if state.pacing.take().is_some() {
            self.slow_sessions.lock().remove(&session.number);
        }
    }

    /// Advances the clocks of the slow clients, which releases overdue acknowledgements and detects stalls.
    pub(super) fn check_slow_sessions(&self, passed_ms: u64) {
        let sessions: Vec<_> = self.slow_sessions.lock().values().cloned().collect();
        for session in sessions {
            let mut state = session.state.lock();
            if !self.is_behind(&state) {
                self.end_pacing(&session, &mut state);
            }
            let Some(pacing) = &mut state.pacing else { continue };
            if pacing.pass(passed_ms) {
                let bytes = pacing.usual_bytes;
                let lost = self.counted(&mut state, |state| state.messages.shorten(bytes));
                self.lose(&session, &state, &lost);
            }
        }
    }
}
