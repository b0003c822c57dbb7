//! Slows publishers down to the speed of a connected client whose queue fills. Their acknowledgements wait until it has taken as much as they have added.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use parking_lot::Mutex;
use tickwire_faults::mutated;

use super::{ClientSession, SessionState};
use crate::{
    Broker, BrokerMutation,
    wait::{Hold, Pending},
};

/// The longest delay of an acknowledgement. Another node waits 10 s for it, and a site's second link 5 s.
const HOLD_MS_MAX: u64 = 4_000;

/// A client that takes nothing for this long delays nobody.
const STALL_MS: u64 = 2_000;

/// Publishers send many messages before they wait. So the queue that slows them down may have this many times its size.
const QUEUE_GROWTH_MAX: usize = 8;

/// The sessions of a node that are behind.
#[derive(Debug, Default)]
pub(crate) struct SlowSessions {
    pub(crate) by_number: Mutex<BTreeMap<u64, Arc<ClientSession>>>,
    /// Whether they lose messages at once, and delay nobody.
    pub(crate) are_overrun: AtomicBool,
}

/// The progress of a client whose queue is more than half full.
#[derive(Debug, Default)]
pub(crate) struct Pacing {
    /// Counts only the time in which the node has run.
    age_ms: u64,
    idle_ms: u64,
    taken_bytes: usize,
    /// After a stall, the client must first take this much. It may itself wait for a delayed acknowledgement.
    resumes_at_bytes: usize,
    /// The limit of the queue before it could grow.
    usual_bytes: usize,
    /// The oldest first. Each belongs to a message that was queued in the last seconds.
    held: VecDeque<HeldAck>,
}

#[derive(Debug)]
struct HeldAck {
    until_bytes: usize,
    until_ms: u64,
    _hold: Arc<Hold>,
}

impl Pacing {
    fn is_stalled(&self) -> bool {
        self.taken_bytes < self.resumes_at_bytes
    }

    fn hold(&mut self, bytes: usize, pending: &mut Pending) {
        let until_bytes = self.held.back().map_or(self.taken_bytes, |last| last.until_bytes) + bytes;
        let until_ms = self.age_ms + HOLD_MS_MAX;
        self.held.extend(pending.hold().map(|hold| HeldAck { until_bytes, until_ms, _hold: hold }));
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
            self.held = VecDeque::new();
        }
        stalls
    }

    fn release(&mut self) {
        let is_due = |ack: &mut HeldAck| ack.until_bytes <= self.taken_bytes || ack.until_ms <= self.age_ms;
        while self.held.pop_front_if(is_due).is_some() {}
    }
}

impl Broker {
    #[inline]
    pub(super) fn is_behind(&self, state: &SessionState) -> bool {
        state.messages.waiting_bytes() > self.limits.session_bytes / 2
    }

    /// Delays the acknowledgement of a message for a client that is behind. Returns the size that its queue may have, or 0 for the usual one.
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
            && !self.slow_sessions.are_overrun.load(Ordering::Relaxed)
            && !mutated(BrokerMutation::SlowClientOverrun);
        if state.pacing.is_none() && may_begin {
            let usual_bytes = self.limits.session_bytes.max(state.messages.waiting_bytes());
            state.pacing = Some(Box::new(Pacing { usual_bytes, ..Pacing::default() }));
            self.slow_sessions.by_number.lock().insert(session.number, Arc::clone(session));
        }
        let Some(pacing) = state.pacing.as_mut().filter(|pacing| !pacing.is_stalled()) else { return 0 };
        pacing.hold(bytes, pending);
        let node_has_room = self.queued_bytes.load(Ordering::Relaxed) < self.limits.queued_bytes / 2
            && self.queued_messages.load(Ordering::Relaxed) < self.limits.queued_messages / 2;
        if node_has_room { self.limits.session_bytes.saturating_mul(QUEUE_GROWTH_MAX) } else { 0 }
    }

    /// Releases the acknowledgements that wait for a client.
    pub(super) fn end_pacing(&self, session: &ClientSession, state: &mut SessionState) {
        if state.pacing.take().is_some() {
            self.slow_sessions.by_number.lock().remove(&session.number);
        }
    }

    /// Ends the waits that have become too long in these milliseconds.
    pub(super) fn check_slow_sessions(&self, passed_ms: u64) {
        let sessions: Vec<_> = self.slow_sessions.by_number.lock().values().cloned().collect();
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
