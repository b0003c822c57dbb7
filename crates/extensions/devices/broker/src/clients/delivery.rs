//! The way of a message through a session: into its queue, to the client, and until its acknowledgement.

use std::sync::{Arc, atomic::Ordering};

use smallvec::SmallVec;
use tickwire_faults::mutated;

use super::{ClientSession, Connection, Phase, SessionState};
use crate::{
    Broker, BrokerMutation, Delivery, DropReason, Found, GatewayMutation, Message, MessageId, Qos, Queued,
    SessionLimits, wait::Pending,
};

/// How many fruitless searches for retained messages one flush may run before other clients are served.
const SEARCHES_PER_TURN: usize = 4;

/// The memory for the known message ids of all sessions. Above it, each session remembers only a few.
const KNOWN_BYTES_MAX: usize = 64 << 20;

/// Writes the packets of one connection. The session is locked meanwhile, so these methods must not call the broker.
pub trait Outlet {
    /// Whether it takes another packet. The rest stays in the session, where it can be kept for the next connection.
    fn has_room(&mut self) -> bool;

    /// Whether it takes this message now. Otherwise the message waits, and later ones pass it. It is not offered again
    /// before [`Connection::offer_again`].
    fn takes(&self, queued: &Queued) -> bool {
        let _ = queued;
        true
    }

    /// Writes a message. `now` is the time to which its expiry refers. `false`: the client cannot get it, and it counts
    /// as delivered.
    fn send(&mut self, queued: &Queued, packet_id: Option<u16>, is_repeat: bool, now: u64) -> bool;

    /// Tells the client again that the server will not repeat a message with QoS 2.
    fn release(&mut self, packet_id: u16);
}

/// The result of [`Connection::flush`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub enum Flushed {
    /// A signal follows when there is more.
    Done,
    /// Flush again when the outlet has room.
    Full,
}

impl Connection {
    /// Sends waiting messages until the outlet has enough, or none is left.
    pub fn flush(&self, outlet: &mut dyn Outlet) -> Flushed {
        let Some(mut state) = self.state() else { return Flushed::Done };
        let broker = &self.broker;
        let now = broker.now();
        let window = self.window;
        state.is_flush_due = false;
        let mut searches = 0;
        while outlet.has_room() {
            let takes = |queued: &Queued| outlet.takes(queued) || mutated(GatewayMutation::UnwantedDelivered);
            match broker.counted(&mut state, |state| state.messages.next(window, now, takes)) {
                Some(Delivery::Release(packet_id)) => outlet.release(packet_id),
                Some(Delivery::Expired(queued)) => {
                    broker.forget_message(&self.session, &state, &queued);
                    broker.dropped(DropReason::Expired, 1, &self.session.id.client_id);
                }
                Some(Delivery::Publish { queued, packet_id, dup }) => {
                    if let Some(pacing) = &mut state.pacing {
                        pacing.take(queued.message.len());
                    }
                    if queued.qos == Qos::ExactlyOnce && !dup {
                        // Save the packet identifier. If the message were resent with another one, the client would
                        // take it for new.
                        broker.save_delivery(&self.session, &mut state, &queued, packet_id);
                    }
                    let is_allowed = !self.is_resumed || broker.host.may_read(&state.credential, &queued.message.topic);
                    if !is_allowed {
                        broker.dropped(DropReason::Refused, 1, &self.session.id.client_id);
                    }
                    if !(is_allowed && outlet.send(&queued, packet_id, dup, now))
                        && let Some(packet_id) = packet_id
                    {
                        state.messages.finish(packet_id);
                        broker.forget_message(&self.session, &state, &queued);
                    }
                }
                None if state.replays.is_empty() => return Flushed::Done,
                // The replay continues when the client has acknowledged a message.
                None if broker.is_behind(&state) => return Flushed::Done,
                None if searches == SEARCHES_PER_TURN => {
                    state.wake();
                    return Flushed::Done;
                }
                None => searches += usize::from(!broker.replay_one(&mut state)),
            }
        }
        state.is_flush_due = true;
        Flushed::Full
    }

    /// The client has ended the delivery of a message: it has the message with QoS 1, has completed it with QoS 2, or
    /// has refused it. Returns whether there was such a delivery. The client may then get more.
    pub fn finish(&self, packet_id: u16, is_accepted: bool) -> bool {
        let Some(mut state) = self.state() else { return false };
        let Some(finished) = state.messages.finish(packet_id) else { return false };
        match finished {
            Some(queued) => {
                self.broker.delivered(&self.session, &mut state, &queued);
                drop(state);
                if is_accepted {
                    self.broker.devices.acknowledged(&queued.message.topic);
                }
            }
            None => self.broker.save_session(&self.session, &mut state, &mut Pending::default()),
        }
        true
    }

    /// The outlet may [take](Outlet::takes) messages now that it has not taken before. The next flush offers them.
    pub fn offer_again(&self) {
        if let Some(mut state) = self.state() {
            state.messages.offer_again();
        }
    }

    /// The client could not get a message that was sent. It waits again, in front of later ones. Returns whether there
    /// was such a delivery.
    pub fn put_back(&self, packet_id: u16) -> bool {
        let Some(mut state) = self.state() else { return false };
        self.broker.counted(&mut state, |state| state.messages.put_back(packet_id))
    }

    /// The client has a message with QoS 2, and waits for its release. Returns whether there is such a delivery. `None`
    /// if the connection has ended: the client must get no release then, because the next connection repeats the
    /// message.
    #[must_use]
    pub fn confirm(&self, packet_id: u16) -> Option<bool> {
        let mut state = self.state()?;
        let released = state.messages.release(packet_id);
        if let Some(Some(queued)) = &released {
            self.broker.delivered(&self.session, &mut state, queued);
            self.broker.save_session(&self.session, &mut state, &mut Pending::default());
        }
        Some(released.is_some())
    }
}

impl Broker {
    /// Gives a session one message, once for each subscription that needs its own packet. Returns whether the session
    /// exists.
    pub(crate) fn deliver(
        self: &Arc<Self>,
        session: &Arc<ClientSession>,
        messages: SmallVec<Queued, 1>,
        pending: &mut Pending,
    ) -> bool {
        let mut state = session.state.lock();
        match &state.phase {
            Phase::Empty | Phase::Ended => return false,
            Phase::Left(_) => self.forward_messages(session, &state, messages, pending),
            Phase::Held => self.enqueue(session, &mut state, messages, pending),
        }
        true
    }

    /// Adds one message to the queue of a session, unless the session has had it. A full queue drops its oldest
    /// messages.
    pub(crate) fn enqueue(
        &self,
        session: &Arc<ClientSession>,
        state: &mut SessionState,
        mut messages: SmallVec<Queued, 1>,
        pending: &mut Pending,
    ) {
        if !state.has_connection() {
            messages.retain(|queued| queued.qos > Qos::AtMostOnce);
        }
        if messages.first().is_none_or(|queued| self.has_had(session, state, &queued.message)) {
            return;
        }
        for queued in messages {
            self.save_message(session, state, &queued, pending);
            let mut limits = self.queue_limits(state);
            if state.messages.waiting_bytes() + queued.message.len() > self.limits.session_bytes / 2 {
                limits.bytes = limits.bytes.max(self.pace(session, state, queued.message.len(), pending));
            }
            let lost = self.counted(state, |state| state.messages.push(queued, limits));
            if !lost.is_empty() {
                self.lose(session, state, &lost);
            }
        }
        state.wake();
    }

    /// Counts the messages that a full queue has dropped.
    pub(super) fn lose(&self, session: &ClientSession, state: &SessionState, lost: &[Queued]) {
        lost.iter().for_each(|queued| self.forget_message(session, state, queued));
        self.dropped(DropReason::QueueFull, lost.len(), &session.id.client_id);
    }

    /// The limits of a session's queue: bytes while the client is connected, and also the number of messages while it
    /// is offline. A queue that exceeds them after a disconnect or a merge stops growing, but is not cut.
    fn queue_limits(&self, state: &SessionState) -> SessionLimits {
        let is_connected = state.has_connection() || state.opening_us.is_some();
        let messages = match is_connected && !mutated(BrokerMutation::CountLimitsConnected) {
            true => usize::MAX,
            false => self.limits.session_messages.max(state.messages.waiting_messages()),
        };
        SessionLimits { messages, bytes: self.limits.session_bytes.max(state.messages.waiting_bytes()) }
    }

    /// Whether the queue has no room for a command or a message to a user, which never displace other messages.
    pub(crate) fn is_full(&self, session: &ClientSession) -> bool {
        let state = session.state.lock();
        state.messages.waiting_messages() >= self.limits.session_messages
            || state.messages.waiting_bytes() >= self.limits.session_bytes
    }

    /// Whether a session has had a message before. If not, it remembers the message from now on, if that may arrive
    /// again.
    pub(crate) fn has_had(&self, session: &Arc<ClientSession>, state: &mut SessionState, message: &Message) -> bool {
        let Some(id) = self.id_to_remember(state, message) else { return false };
        let has_had = state.known.contains(&id);
        if !has_had {
            self.remember(session, state, id);
        }
        has_had
    }

    /// The id of a message, if it is worth remembering. QoS 1 allows duplicates, so its ids are kept only while
    /// duplicates are likely.
    fn id_to_remember(&self, state: &SessionState, message: &Message) -> Option<MessageId> {
        let cluster = self.cluster.as_ref()?;
        let is_needed = match message.qos {
            Qos::AtMostOnce => false,
            Qos::AtLeastOnce => state.has_copies || cluster.is_catching_up(),
            Qos::ExactlyOnce => true,
        };
        is_needed.then(|| message.id())
    }

    fn remember(&self, session: &Arc<ClientSession>, state: &mut SessionState, id: MessageId) {
        let is_memory_short = self.known_bytes.load(Ordering::Relaxed) > KNOWN_BYTES_MAX;
        self.counted(state, |state| state.known.insert(id, is_memory_short));
        if state.sweep_at == 0 {
            self.schedule(session, state);
        }
    }

    /// Notes that the client has a message. Its id is remembered again, because it may have waited for long, and an
    /// older copy of the session may still hold it.
    fn delivered(&self, session: &Arc<ClientSession>, state: &mut SessionState, queued: &Queued) {
        self.forget_message(session, state, queued);
        match self.id_to_remember(state, &queued.message) {
            Some(id) if mutated(BrokerMutation::FinishedForgotten) => state.known.remove(&id),
            Some(id) => self.remember(session, state, id),
            None => {}
        }
    }

    /// Queues the next retained message of a new subscription, if the client may read it. Returns whether the search
    /// has found one.
    fn replay_one(&self, state: &mut SessionState) -> bool {
        let Some(replay) = state.replays.front_mut() else { return false };
        let found = self.retained.read().next(&replay.subscribed.filter, replay.after.as_deref());
        let has_found = matches!(found, Found::Message(_));
        match found {
            Found::End => drop(state.replays.pop_front()),
            Found::NotYet(topic) => replay.after = Some(topic),
            Found::Message(message) => {
                replay.after = Some(Arc::clone(&message.topic));
                let queued = Queued { retain: true, ..replay.subscribed.queued(&message) };
                if self.host.may_read(&state.credential, &message.topic) {
                    self.counted(state, |state| state.messages.push(queued, SessionLimits::NONE));
                }
            }
        }
        has_found
    }
}
