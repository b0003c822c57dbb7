//! Ends connections and sessions, and publishes wills.
//!
//! A will is published when its delay or its session ends. The session stays until all subscribers have the will, and a
//! new connection waits for that. So a will is published before the next connection is accepted, or never.

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tickwire_faults::mutated;

use super::{
    ClientSession, CloseCause, Phase, SessionState, Signal,
    state::{ConnectionPlace, LockedTree},
};
use crate::{
    Broker, BrokerMutation, DropReason, Published, Will,
    routing::{Origin, Refusal},
    wait::{Pending, done},
};

/// How long a client may at least take to return after its node was lost or paused, before its will is published.
pub(crate) const RETURN_TIME_MS: u64 = 5_000;

/// How long a gateway may take to close a connection. Then the session continues without it.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The longest time between two checks of the timers. Expiries and delays are whole seconds, so this is precise enough.
const TICK_MS: u64 = 500;

/// If the timers were not checked for this long, the process was paused. Links break only after a longer silence.
const PAUSE_MS: u64 = 1_500;

/// During a pause of this length, a client may have given up and continued at another node, while its earlier packets
/// still wait in the socket here.
const LONG_PAUSE_MS: u64 = 3_000;

/// How long gateways may take to read the packets that arrived during a pause.
const BACKLOG_MS: u64 = 1_000;

/// How long a known id is remembered at least. A client repeats its unacknowledged messages within this time after a
/// move.
const SWEEP_MS: u64 = 15_000;

/// The will of a connection.
#[derive(Debug, Clone)]
pub(crate) struct LastWill {
    pub(crate) will: Will,
    /// When the client connected, or last published a retained message on the topic of the will. 0 if that is not
    /// known.
    pub(crate) heard_us: i64,
    /// When it is published, in milliseconds. It has no meaning while the client is connected.
    pub(crate) due_at: u64,
    pub(crate) doubt: WillDoubt,
}

/// Whether the client of a will may have reconnected at a node that this one has not heard from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WillDoubt {
    /// No doubt: the node was in its cluster when the connection ended, and has not been paused since.
    None,
    /// The node of the connection was lost or paused.
    Unchecked,
    /// The other nodes that can be reached have no newer connection.
    Checked,
}

impl LastWill {
    pub(crate) fn new(will: Will, heard_us: i64) -> Self {
        Self { will, heard_us, due_at: 0, doubt: WillDoubt::None }
    }
}

/// The timers of the sessions. A session has at most one.
#[derive(Debug, Default)]
pub(crate) struct Timers {
    /// By their time and the number of their session.
    due: Mutex<BTreeMap<(u64, u64), Arc<ClientSession>>>,
    /// When they were last looked at. 0 before the first time.
    ticked_at: AtomicU64,
    /// After a pause, the node may not know until this time what has happened in the cluster.
    waking_until: AtomicU64,
    /// The last long pause, from its latest possible start until the packets that waited during it are read.
    long_pause: Mutex<Range<u64>>,
}

impl Timers {
    /// Whether the process has just resumed from a pause.
    pub(crate) fn is_waking(&self, now: u64) -> bool {
        let ticked_at = self.ticked_at.load(Ordering::Acquire);
        ticked_at > 0 && now > ticked_at + PAUSE_MS || now < self.waking_until.load(Ordering::Relaxed)
    }

    /// When a long pause began, if the packets that are read now may have waited since then.
    pub(crate) fn backlog_since(&self, now: u64) -> Option<u64> {
        let ticked_at = self.ticked_at.load(Ordering::Acquire);
        if ticked_at > 0 && now > ticked_at + LONG_PAUSE_MS {
            return Some(ticked_at + TICK_MS);
        }
        let pause = self.long_pause.lock();
        pause.contains(&now).then_some(pause.start)
    }

    /// Returns the sessions whose timers are due.
    fn tick(&self, now: u64) -> Vec<Arc<ClientSession>> {
        let ticked_at = self.ticked_at.load(Ordering::Relaxed);
        if ticked_at > 0 && now > ticked_at + PAUSE_MS {
            self.waking_until.store(now + RETURN_TIME_MS, Ordering::Relaxed);
        }
        if ticked_at > 0 && now > ticked_at + LONG_PAUSE_MS {
            *self.long_pause.lock() = ticked_at + TICK_MS..now + BACKLOG_MS;
        }
        self.ticked_at.store(now.max(1), Ordering::Release);
        let mut due = self.due.lock();
        let later = due.split_off(&(now + 1, 0));
        std::mem::replace(&mut *due, later).into_values().collect()
    }

    fn next_at(&self) -> Option<u64> {
        self.due.lock().first_key_value().map(|((at, _), _)| *at)
    }

    /// Replaces the timer of a session. With the time 0, it has none.
    fn set(&self, session: &Arc<ClientSession>, state: &mut SessionState, at: u64) {
        if state.timer_at != at {
            let mut due = self.due.lock();
            due.remove(&(state.timer_at, session.number));
            if at > 0 {
                due.insert((at, session.number), Arc::clone(session));
            }
            state.timer_at = at;
        }
    }
}

impl Broker {
    pub(crate) async fn run_timers(self: &Arc<Self>) {
        loop {
            for session in self.timers.tick(self.now()) {
                self.timers.set(&session, &mut session.state.lock(), 0);
                self.advance(&session);
            }
            let next = self.timers.next_at().map_or(TICK_MS, |at| at.saturating_sub(self.now()));
            // Sleeping at least 100 ms lets one pass handle many timers.
            let pause_ms = next.clamp(100, TICK_MS);
            self.host.sleep(Duration::from_millis(pause_ms)).await;
            self.check_slow_sessions(pause_ms);
        }
    }

    /// Sets the timer of a session to the next time at which it has something to do.
    pub(crate) fn schedule(&self, session: &Arc<ClientSession>, state: &mut SessionState) {
        if state.sweep_at == 0 && (state.has_copies || !state.known.is_empty()) {
            state.sweep_at = self.now() + SWEEP_MS;
        }
        let end = match &state.phase {
            Phase::Held if state.has_connection() || state.is_publishing_will => None,
            Phase::Held => Some(state.will.as_ref().map_or(state.ends_at, |will| will.due_at)),
            Phase::Empty | Phase::Left(_) | Phase::Ended => None,
        };
        let sweep = Some(state.sweep_at).filter(|at| *at > 0 && !state.has_ended());
        self.timers.set(session, state, end.into_iter().chain(sweep).min().map_or(0, |at| at.max(1)));
    }

    /// Does what is due for a session: publishes its will, ends it, or forgets old ids.
    pub(crate) fn advance(self: &Arc<Self>, session: &Arc<ClientSession>) {
        let now = self.now();
        let mut state = session.state.lock();
        if (1..=now).contains(&state.sweep_at) {
            self.sweep(session, &mut state, now);
        }
        let is_offline = state.is_held() && !state.has_connection();
        if is_offline
            && let Some(will) = state.will.as_mut().filter(|will| will.due_at <= now && will.doubt == WillDoubt::None)
            && !mutated(BrokerMutation::DelayedWillTrusted)
        {
            self.doubt_after_pause(will, now);
        }
        if is_offline && let Some(will) = state.will.as_mut().filter(|will| will.due_at <= now) {
            if will.doubt != WillDoubt::Unchecked {
                let will = state.will.take();
                state.is_publishing_will = true;
                drop(state);
                return will.into_iter().for_each(|will| self.publish_will(session, *will));
            }
            will.due_at = u64::MAX;
            self.check_will(session, state.lineage.connected_us);
        }
        if is_over(&state, now) {
            drop(state);
            return self.end_if_over(session, now);
        }
        self.schedule(session, &mut state);
    }

    fn end_if_over(self: &Arc<Self>, session: &Arc<ClientSession>, now: u64) {
        let (mut tree, mut state) = self.lock_with_tree(session);
        if is_over(&state, now) {
            self.end(&mut tree, session, &mut state);
        }
    }

    /// Forgets the older known ids, unless their messages may still arrive.
    fn sweep(&self, session: &ClientSession, state: &mut SessionState, now: u64) {
        state.sweep_at = 0;
        let had_copies = state.has_copies;
        state.has_copies = had_copies && !(state.former_nodes.is_empty() && self.other_holders(session).is_empty());
        if !state.has_copies && !self.cluster.as_ref().is_some_and(|cluster| cluster.may_repeat_messages(now)) {
            self.counted(state, |state| state.known.sweep());
        }
    }

    /// A connection has ended.
    pub(crate) fn disconnect(self: &Arc<Self>, session: &Arc<ClientSession>, number: u64) {
        let mut state = session.state.lock();
        if state.connection != number || !state.has_connection() {
            return;
        }
        self.detach(session, &mut state);
        let now = self.now();
        let expiry = state.expiry;
        state.ends_at = now + 1_000 * u64::from(expiry);
        if let Some(will) = &mut state.will {
            will.due_at = now + 1_000 * u64::from(will.will.delay.min(expiry));
            self.doubt_after_pause(will, now);
        }
        self.save_session(session, &mut state, &mut Pending::default());
        drop(state);
        self.advance(session);
    }

    /// A node that has just been paused may not know yet that its links have broken, and that the client of a will has
    /// returned elsewhere.
    fn doubt_after_pause(&self, will: &mut LastWill, now: u64) {
        if self.cluster.is_some() && self.timers.is_waking(now) && !mutated(BrokerMutation::WillOfLivingSession) {
            will.doubt = WillDoubt::Unchecked;
            will.due_at = will.due_at.max(now + RETURN_TIME_MS);
        }
    }

    /// Separates a session from its connection.
    pub(crate) fn detach(&self, session: &Arc<ClientSession>, state: &mut SessionState) {
        if matches!(std::mem::replace(&mut state.place, ConnectionPlace::Nowhere), ConnectionPlace::Open(..)) {
            self.device_disconnected(session, state);
        }
        state.disconnected_us = self.host.unix_us();
        state.replays = Default::default();
        self.end_pacing(session, state);
        self.counted(state, |state| state.messages.disconnected());
        self.update_group_role(state);
        state.changed();
    }

    /// Takes one step towards making a session [ready](Self::is_ready) for a new connection: closes the previous one,
    /// waits for its will, or ends the session.
    pub(crate) async fn silence(self: &Arc<Self>, session: &Arc<ClientSession>, is_clean: bool) {
        let mut change = None;
        let connection = {
            let mut state = session.state.lock();
            match state.place {
                ConnectionPlace::Open(..) => {
                    state.signal(Signal::Close(CloseCause::TakenOver));
                    change = Some(state.next_change());
                }
                // That client never got its CONNACK, so its will does not count.
                ConnectionPlace::Accepted => state.will = None,
                ConnectionPlace::Nowhere if state.is_publishing_will => change = Some(state.next_change()),
                ConnectionPlace::Nowhere if self.must_end(&state, is_clean) => {
                    state.ends_at = 0;
                    // The client has returned in time after the loss of its node.
                    state.will.take_if(|will| will.doubt != WillDoubt::None);
                    state.will.iter_mut().for_each(|will| will.due_at = 0);
                }
                ConnectionPlace::Nowhere => {}
            }
            state.has_connection().then_some(state.connection)
        };
        let Some(number) = connection else {
            done(change).await;
            return self.advance(session);
        };
        // Give the gateway time to handle the packets that have arrived, and to close the connection itself.
        if change.is_none() || self.within(CLOSE_TIMEOUT, done(change)).await.is_none() {
            self.disconnect(session, number);
        }
    }

    /// Asks the other nodes whether the client of a doubtful will has returned. If not, the will is published.
    fn check_will(self: &Arc<Self>, session: &Arc<ClientSession>, connected_us: i64) {
        let broker = Arc::clone(self);
        let session = Arc::clone(session);
        self.spawn("mqtt will", async move {
            if !mutated(BrokerMutation::WillOfLivingSession) {
                broker.settle(&session).await;
            }
            {
                let mut state = session.state.lock();
                let is_same = state.lineage.connected_us == connected_us;
                if let Some(will) = state.will.as_mut().filter(|_| is_same) {
                    will.doubt = WillDoubt::Checked;
                    will.due_at = 0;
                }
            }
            broker.advance(&session);
        });
    }

    fn publish_will(self: &Arc<Self>, session: &Arc<ClientSession>, last: LastWill) {
        let time = self.time_of_will(&last);
        let Will { message, expiry, .. } = last.will;
        let message = message.expiring(expiry.map(|seconds| self.after(seconds)));
        let published_us = time.unwrap_or_else(|| self.publication_time(&message));
        let origin = Origin { is_awaited: true, ..Origin::default() };
        let message = Arc::new(message.published_at(published_us));
        let mut published = self.publish_everywhere(Arc::clone(&message), origin);
        if message.retain && matches!(published, Published::Now(Err(Refusal::NoRoom))) {
            // The limit of retained messages is reached. Nobody can resend a will, so deliver it without retaining it.
            self.dropped(DropReason::Refused, 1, &session.id.client_id);
            let mut unretained = message.copy().expiring(message.expires_at);
            unretained.retain = false;
            published = self.publish_everywhere(Arc::new(unretained), origin);
        }
        match published {
            Published::Now(result) => self.will_published(session, result),
            Published::Later(sending) => {
                let broker = Arc::clone(self);
                let session = Arc::clone(session);
                self.spawn("mqtt will", async move { broker.will_published(&session, sending.await) });
            }
        }
    }

    /// Backdates a will whose client may have reconnected at a node that this one cannot ask, so that it does not
    /// replace a retained message from that new connection. `None` if the will gets the current time.
    fn time_of_will(&self, will: &LastWill) -> Option<i64> {
        if will.heard_us == 0 || self.cluster.is_none() || mutated(BrokerMutation::WillOfLivingSession) {
            return None;
        }
        let whole_until_us = if will.doubt == WillDoubt::None { self.whole_until_us()? } else { 0 };
        Some(whole_until_us.max(will.heard_us + 1))
    }

    fn will_published(self: &Arc<Self>, session: &Arc<ClientSession>, result: Result<usize, Refusal>) {
        self.dropped(DropReason::Refused, usize::from(result.is_err()), &session.id.client_id);
        let mut state = session.state.lock();
        state.is_publishing_will = false;
        state.changed();
        self.save_session(session, &mut state, &mut Pending::default());
        drop(state);
        self.advance(session);
    }

    /// Ends a session and forgets everything in it. If its client is just connecting here, an empty session remains.
    pub(crate) fn end(
        self: &Arc<Self>,
        tree: &mut LockedTree<'_>,
        session: &Arc<ClientSession>,
        state: &mut SessionState,
    ) {
        let is_opening = state.opening_us.is_some();
        let former = state.enter(if is_opening { Phase::Empty } else { Phase::Ended });
        let copy = self.take_copy(session, state);
        if matches!(former, Phase::Held) {
            self.forget_rows(session, state, &copy);
            self.pass_to_other_members(&copy);
        }
        self.update_group_role(state);
        if let Some(tree) = tree {
            self.set_subscriptions(tree, session, state, Vec::new());
        }
        state.former_nodes = Vec::new();
        if !is_opening {
            self.withdraw_session(session, state);
            self.timers.set(session, state, 0);
            self.sessions.lock().remove(&session.id);
        }
    }
}

/// Whether the node has no reason to remember a session any longer.
fn is_over(state: &SessionState, now: u64) -> bool {
    match &state.phase {
        Phase::Empty => state.opening_us.is_none(),
        Phase::Held if state.opening_us.is_some() && mutated(BrokerMutation::EndedSessionContinues) => {
            state.ends_at == 0 && !state.has_connection()
        }
        Phase::Held => {
            !state.has_connection() && !state.is_publishing_will && state.will.is_none() && state.ends_at <= now
        }
        Phase::Left(_) | Phase::Ended => false,
    }
}
