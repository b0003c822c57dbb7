//! The sessions of a node: how they begin, continue and end.

use std::sync::{Arc, atomic::Ordering};

use tickwire_market::Moment;
use tickwire_mqtt::{Connect, Qos, Reason, SavedSession, Session, Will};
use tickwire_pubsub::NodeId;
use tickwire_store::StoreStamp;

use super::{
    command::Command,
    drain::KeptSession,
    hub::Hub,
    metrics::dropped,
    moves::FoundSession,
    rows::Now,
    saver::{AllSaved, Content, RowKey},
    session::{ClientSession, ConnectionPlace, FormerNode, Moved, SessionId, SessionState},
    shared::Membership,
    subscriptions::Subscribed,
    timers::Timer,
    wire::MovedSession,
};
use crate::{auth::Principal, disconnect::SocketSelector};

/// How long a client may at least take to return after its node was lost, before its will is published.
pub(super) const WILL_DELAY_S: u32 = 5;

/// The session of a new connection.
pub(super) struct Attached {
    pub(super) session: Arc<ClientSession>,
    /// The number of the connection.
    pub(super) number: u64,
    /// Whether the session existed before.
    pub(super) is_present: bool,
}

impl Hub {
    pub(super) fn session(&self, id: &SessionId) -> Option<Arc<ClientSession>> {
        self.sessions.lock().get(id).cloned()
    }

    pub(super) fn all_sessions(&self) -> Vec<Arc<ClientSession>> {
        self.sessions.lock().values().cloned().collect()
    }

    fn new_session(&self, id: &SessionId, principal: Arc<Principal>) -> Arc<ClientSession> {
        Arc::new(ClientSession::new(id.clone(), self.saver.as_ref().map(|_| id.key()), principal))
    }

    /// The session of a client, which is created if it does not exist. `None` if there are too many. The second value says whether it is new.
    pub(super) fn session_or_insert(
        &self,
        id: &SessionId,
        principal: Arc<Principal>,
    ) -> Option<(Arc<ClientSession>, bool)> {
        let mut sessions = self.sessions.lock();
        if let Some(known) = sessions.get(id) {
            return Some((Arc::clone(known), false));
        }
        if sessions.len() >= self.limits.sessions {
            return None;
        }
        let session = self.new_session(id, principal);
        sessions.insert(id.clone(), Arc::clone(&session));
        Some((session, true))
    }

    /// Closes the connections of a user or device, or of a client identifier.
    pub(crate) fn disconnect(&self, selector: &SocketSelector) {
        let is_selected = |session: &ClientSession| match selector {
            SocketSelector::User(name) => session.principal.load().name().is_some_and(|known| **known == *name),
            SocketSelector::Id(id) => *session.id.client_id == *id,
            // Its worker closes it.
            SocketSelector::Number(_) => false,
        };
        for session in self.all_sessions().iter().filter(|session| is_selected(session)) {
            self.command(&session.state.lock(), Command::Close(Reason::AdministrativeAction));
        }
    }

    /// Whether a client can have a session here.
    pub(super) fn has_room(&self, id: &SessionId) -> bool {
        let sessions = self.sessions.lock();
        sessions.len() < self.limits.sessions || sessions.contains_key(id)
    }

    /// Begins or continues the session of a client. An earlier connection of the same session is closed. `found` is its session on other nodes or in the
    /// store.
    ///
    /// # Errors
    /// If there are too many sessions.
    pub(super) fn attach(
        self: &Arc<Self>,
        id: SessionId,
        principal: Arc<Principal>,
        connect: &Connect<'_>,
        found: FoundSession,
        will: Option<&Arc<Will>>,
    ) -> Result<Attached, Reason> {
        let number = self.next_connection.fetch_add(1, Ordering::Relaxed);
        let expiry = self.session_expiry(connect.session_expiry);
        let will = will.cloned();
        let FoundSession { session: found, is_unread, .. } = found;
        let newest = found.as_ref().map_or(0, |found| found.connected_us);
        // The clocks of nodes differ.
        let connected_us = Moment::now().unix_us.max(newest + 1);
        if let Some(session) = self.session(&id) {
            let mut state = session.state.lock();
            self.command(&state, Command::Close(Reason::SessionTakenOver));
            if !connect.clean_start && !state.has_ended {
                state.connect(number, connected_us, expiry, false);
                if is_unread {
                    self.read_later(&session, &mut state);
                }
                state.will = will;
                let had_moved = state.moved.take();
                let is_changed = found.is_some() || had_moved.is_some();
                let subscriptions = self.continue_with(&session, &mut state, found, had_moved);
                state.messages.connected();
                self.rejoin_groups(&mut state.memberships);
                self.save_session(&session, &mut state, &mut AllSaved::default());
                drop(state);
                session.principal.store(principal);
                self.check_subscriptions(&session);
                self.add_subscriptions(&session, subscriptions);
                if is_changed {
                    self.save_everything(&session);
                }
                return Ok(Attached { session, number, is_present: true });
            }
            drop(state);
            self.end_session(&session);
        }
        let session = self.new_session(&id, principal);
        session.state.lock().connect(number, connected_us, expiry, connect.clean_start);
        let mut sessions = self.sessions.lock();
        if sessions.len() >= self.limits.sessions {
            return Err(Reason::QuotaExceeded);
        }
        let other = sessions.insert(id, Arc::clone(&session));
        drop(sessions);
        if let Some(other) = other {
            // Another connection of the same client was faster by a moment.
            self.command(&other.state.lock(), Command::Close(Reason::SessionTakenOver));
            self.end_session(&other);
        }
        if connect.clean_start
            && let Some(found) = &found
        {
            self.forget_found(&session.id, &found.messages);
        }
        let found = found.filter(|_| !connect.clean_start);
        let is_present = found.is_some();
        let subscriptions = {
            let mut state = session.state.lock();
            state.will = will;
            if is_unread {
                self.read_later(&session, &mut state);
            }
            let subscriptions = self.continue_with(&session, &mut state, found, None);
            self.save_session(&session, &mut state, &mut AllSaved::default());
            subscriptions
        };
        if is_present {
            self.add_subscriptions(&session, subscriptions);
            self.save_everything(&session);
        }
        Ok(Attached { session, number, is_present })
    }

    /// Continues with the messages of other nodes, or with messages that this node gave away if the other node has lost them. Returns the subscriptions of the
    /// other nodes.
    fn continue_with(
        &self,
        session: &Arc<ClientSession>,
        state: &mut SessionState,
        found: Option<MovedSession>,
        had_moved: Option<Box<Moved>>,
    ) -> Vec<Subscribed> {
        let (subscriptions, messages) = match (found, had_moved) {
            (Some(found), _) => {
                self.continue_from(session, state, found.former_node);
                (found.subscriptions, found.messages)
            }
            (None, Some(moved)) => (Vec::new(), moved.messages),
            (None, None) => return Vec::new(),
        };
        self.with_messages(state, |own| {
            // Its own messages are later ones.
            let later = std::mem::replace(own, Session::restore(messages));
            own.merge(later.save());
        });
        subscriptions
    }

    /// The session was on a lost node before. It may need the messages that this node has missed.
    pub(super) fn continue_from(
        &self,
        session: &Arc<ClientSession>,
        state: &mut SessionState,
        former_node: Option<Arc<FormerNode>>,
    ) {
        match former_node {
            Some(former) if former.has_all => state.former_node = Some(former),
            Some(former) => self.follow_former_node(session, state, &former.node),
            None => {}
        }
    }

    /// The session's expiry within the limit of the server.
    pub(super) fn session_expiry(&self, asked: u32) -> u32 {
        asked.min(u32::try_from(self.limits.session_expiry_max.as_secs()).unwrap_or(u32::MAX))
    }

    /// Continues the session of a client that is offline. Returns the session, and whether this node did not have it before. `None` if the client has started
    /// a new session since, or there are too many sessions.
    pub(super) fn restore_session(
        self: &Arc<Self>,
        kept: KeptSession,
        former_node: &NodeId,
    ) -> Option<(Arc<ClientSession>, bool)> {
        let KeptSession { id, session: saved, expires_in_ms, rights, .. } = kept;
        let MovedSession { subscriptions, messages, connected_us, former_node: earlier_node } = saved;
        let principal = Arc::new(Principal::restore(id.identity(), rights));
        let Some((session, is_new)) = self.session_or_insert(&id, principal) else {
            dropped("too_many_sessions", messages.waiting.len() + messages.sent.len());
            return None;
        };
        let mut state = session.state.lock();
        if state.is_fresh && connected_us <= state.connected_us {
            drop(state);
            self.forget_messages(&session.id, &messages);
            return None;
        }
        if is_new {
            state.connected_us = connected_us;
            state.expiry = u32::try_from(expires_in_ms / 1_000).unwrap_or(u32::MAX);
            self.with_messages(&mut state, |own| *own = Session::restore(messages));
        } else {
            self.with_messages(&mut state, |own| own.merge(messages));
        }
        self.continue_from(&session, &mut state, earlier_node);
        self.follow_former_node(&session, &mut state, former_node);
        self.wake(&mut state);
        drop(state);
        self.add_missing_subscriptions(&session, subscriptions);
        Some((session, is_new))
    }

    /// The connection of a session has ended. `will` is its last will, if that must be published.
    pub(super) fn detach(self: &Arc<Self>, session: &Arc<ClientSession>, number: u64, will: Option<Arc<Will>>) {
        let mut state = session.state.lock();
        if state.connection != number || state.has_ended {
            // A newer connection continues the session, so a delayed will is not necessary. It is if the client has started a new session.
            let is_continued = state.moved.is_some() || !state.has_ended;
            drop(state);
            return match will {
                Some(will) if will.delay == 0 || !is_continued => self.publish_will(&will),
                _ => {}
            };
        }
        state.place = ConnectionPlace::Nowhere;
        state.disconnected_us = Moment::now().unix_us;
        state.will = will.clone().filter(|will| will.delay.min(state.expiry) > 0);
        state.replays.clear();
        state.memberships.iter_mut().for_each(Membership::disconnected);
        self.with_messages(&mut state, |messages| messages.disconnected());
        let (expiry, has_moved) = (state.expiry, state.moved.is_some());
        let is_superseded = std::mem::take(&mut state.is_superseded);
        self.save_session(session, &mut state, &mut AllSaved::default());
        drop(state);
        if let Some(will) = will {
            match will.delay.min(expiry) {
                0 => self.publish_will(&will),
                delay => self.start_timer(delay, Timer::Will { session: Arc::clone(session), number, will }),
            }
        }
        match expiry {
            // It already has a timer.
            _ if has_moved => {}
            0 => self.end_session(session),
            expiry => self.end_after(session, u64::from(expiry) * 1_000),
        }
        if is_superseded && expiry > 0 {
            let (hub, session) = (Arc::clone(self), Arc::clone(session));
            self.spawn("mqtt session", async move { hub.settle(&session, number, &[]).await });
        }
    }

    /// Ends a session after some milliseconds, unless it has a connection then. Usually a session has one timer, however often its client connects.
    pub(super) fn end_after(&self, session: &Arc<ClientSession>, after_ms: u64) {
        let mut state = session.state.lock();
        let at = self.now() + after_ms;
        state.ends_at = at;
        if state.timer_at.is_none_or(|timer_at| timer_at > at) {
            state.timer_at = Some(at);
            self.timers.lock().add(at, Timer::End { session: Arc::downgrade(session), at });
        }
    }

    pub(super) fn start_timer(&self, seconds: u32, timer: Timer) {
        self.timers.lock().add(self.after(seconds), timer);
    }

    /// Publishes the will of a lost connection that was on another node, unless the client returns.
    pub(super) fn publish_later(&self, session: &Arc<ClientSession>, state: &mut SessionState, will: Arc<Will>) {
        let offline_s = Now::of(self).ms_since(state.disconnected_us) / 1_000;
        let delay = will.delay.saturating_sub(u32::try_from(offline_s).unwrap_or(u32::MAX)).max(WILL_DELAY_S);
        state.will = Some(Arc::clone(&will));
        self.start_timer(delay, Timer::Will { session: Arc::clone(session), number: 0, will });
    }

    /// Publishes a last will.
    pub(super) fn publish_will(self: &Arc<Self>, will: &Will) {
        let expires_at = will.expiry.map(|seconds| self.after(seconds));
        // Its sender is gone. A refusal was counted.
        if let Err(sending) = self.publish_everywhere(will.message.copy().expiring(expires_at), None, None) {
            self.spawn("mqtt will", async move {
                let _ = sending.await;
            });
        }
    }

    /// Forgets a session with everything in it.
    pub(super) fn end_session(&self, session: &Arc<ClientSession>) {
        let belongs_to_another = {
            let mut state = session.state.lock();
            state.has_ended = true;
            state.place = ConnectionPlace::Nowhere;
            state.moved.is_some() && self.saver.as_ref().is_some_and(|saver| saver.is_shared())
        };
        if belongs_to_another {
            self.leave_rows(session);
        } else {
            self.forget_rows(session);
        }
        let subscriptions = {
            let mut state = session.state.lock();
            self.with_messages(&mut state, |messages| *messages = Session::default());
            state.memberships.clear();
            std::mem::take(&mut state.subscriptions)
        };
        self.unsubscribe_all(&subscriptions);
        let mut sessions = self.sessions.lock();
        if sessions.get(&session.id).is_some_and(|known| Arc::ptr_eq(known, session)) {
            sessions.remove(&session.id);
        }
        drop(sessions);
        let followed = session.followed.lock().take();
        drop(followed);
    }

    /// Saves a session without its messages.
    pub(super) fn save_session(
        &self,
        session: &Arc<ClientSession>,
        state: &mut SessionState,
        saved: &mut AllSaved<'_>,
    ) {
        if let (Some(saver), Some(key)) = (&self.saver, &session.key)
            && state.is_kept()
        {
            let may_exist = std::mem::replace(&mut state.is_stored, true);
            saver.put(RowKey::Session(**key), Content::Session(Arc::clone(session)), may_exist, saved);
        }
    }

    /// Saves which messages with QoS 2 are on their way.
    pub(super) fn save_qos_2(&self, session: &Arc<ClientSession>) {
        if self.saver.is_some() {
            self.save_session(session, &mut session.state.lock(), &mut AllSaved::default());
        }
    }

    /// Saves a session with all of its messages.
    pub(super) fn save_everything(&self, session: &Arc<ClientSession>) {
        if self.saver.is_some() {
            let mut state = session.state.lock();
            // They may come from the store.
            state.is_stored = true;
            session.has_saved_messages.store(true, Ordering::Relaxed);
            self.save_session(session, &mut state, &mut AllSaved::default());
            let undelivered: Vec<_> =
                state.messages.undelivered().map(|(queued, packet_id)| (queued.clone(), packet_id)).collect();
            for (queued, packet_id) in undelivered {
                self.save_message(session, &state, &queued, packet_id, true, &mut AllSaved::default());
            }
        }
    }

    /// The rows of a session.
    fn rows(&self, session: &ClientSession) -> Vec<RowKey> {
        let Some(key) = session.key.as_deref() else { return Vec::new() };
        let state = session.state.lock();
        if !state.is_stored {
            return Vec::new();
        }
        let own = state.messages.undelivered().map(|(queued, _)| queued);
        let moved = state.moved.iter().flat_map(|moved| moved.messages.undelivered());
        let messages = own.chain(moved).filter(|queued| queued.qos > Qos::AtMostOnce);
        messages.map(|queued| RowKey::Message(*key, queued.message.id())).chain([RowKey::Session(*key)]).collect()
    }

    /// Deletes a session from the store, unless another node has saved a newer one.
    pub(super) fn forget_rows(&self, session: &ClientSession) {
        if let Some(saver) = &self.saver {
            let clock = session.state.lock().connected_us.unsigned_abs();
            let newest = |row: &RowKey| match row {
                RowKey::Session(_) => StoreStamp { clock, ..StoreStamp::MAX },
                _ => StoreStamp::MAX,
            };
            self.rows(session).into_iter().for_each(|row| saver.delete_until(row, newest(&row)));
        }
    }

    /// Another node has the session and saves it.
    pub(super) fn leave_rows(&self, session: &ClientSession) {
        if let Some(saver) = &self.saver {
            self.rows(session).into_iter().for_each(|row| saver.leave(row));
        }
    }

    /// Deletes a session that its client does not continue, with these messages.
    pub(super) fn forget_found(&self, id: &SessionId, messages: &SavedSession) {
        self.forget_messages(id, messages);
        if let Some(saver) = &self.saver {
            saver.delete(RowKey::Session(id.key()));
        }
    }

    /// Deletes messages of a session.
    fn forget_messages(&self, id: &SessionId, messages: &SavedSession) {
        let Some(saver) = &self.saver else { return };
        let key = id.key();
        for queued in messages.undelivered() {
            saver.delete(RowKey::Message(key, queued.message.id()));
        }
    }
}
