//! Keeps an unanswered notification from blocking the other observations of its endpoint.
//!
//! A device that restarts often keeps its address, and some stacks ignore their old tokens instead of rejecting them.
//! The server cannot tell that from sleep or packet loss, so it does not drop the notification. Instead, the
//! notification *gives way*: others are sent, and it is retransmitted between them with the same message id.

use tickwire_broker::Connection;

use super::{
    Server,
    observer::{Delivery, Observer, Stage},
    respond::Sender,
    retransmit::{RESTARTS_MAX, RETRANSMISSIONS_MAX},
};
use crate::{Peer, RefusalKind};

/// From this retransmission on, a notification gives way if its client may have forgotten its token.
const GIVES_WAY_AT_REPEAT: u8 = 2;

/// An observation ends after so many rounds of retransmissions in which its client has answered only other messages.
const ROUNDS_MAX: u8 = 3;

/// The retransmissions of the ping after a round without any answer.
const PROBE_REPEATS: u8 = 2;

/// The state of a notification that gives way.
#[derive(Debug, Clone, Copy)]
pub(super) struct Ignored {
    rounds: u8,
    round_began_at: u64,
}

impl Delivery {
    pub(super) fn gives_way(&self) -> bool {
        self.ignored.is_some() && self.last_block.is_none() && matches!(self.stage, Stage::Unacknowledged { .. })
    }

    fn repeat_now(&mut self, sender: &Sender) {
        self.stage = Stage::Unacknowledged { sent_at: None, retransmissions: 0, timeout: sender.ack_timeout };
        self.due_at = sender.now;
    }
}

impl Observer {
    /// Whether the observation at this position has a notification that has not ended.
    pub(super) fn is_busy(&self, number: usize) -> bool {
        self.observations[number].paused.is_some() || self.is_delivering(number)
    }

    fn is_delivering(&self, number: usize) -> bool {
        let notification = self.delivery.as_ref().and_then(|delivery| delivery.notification.as_ref());
        notification.is_some_and(|it| it.observation.token == self.observations[number].saved.token)
    }

    /// The position of the observation whose notification is on its way.
    fn delivering(&self) -> Option<usize> {
        (0..self.observations.len()).find(|&number| self.is_delivering(number))
    }

    fn paused_mut(&mut self) -> impl Iterator<Item = &mut Delivery> {
        self.observations.iter_mut().filter_map(|observation| observation.paused.as_deref_mut())
    }

    /// Makes room for another delivery, if the present one gives way.
    pub(super) fn pause_delivery(&mut self) {
        if self.delivery.as_deref().is_some_and(Delivery::gives_way)
            && let Some(number) = self.delivering()
        {
            self.observations[number].paused = self.delivery.take();
        }
    }

    /// Continues the most urgent paused delivery, if there is room.
    pub(super) fn resume_delivery(&mut self) {
        self.pause_delivery();
        if self.delivery.is_none() {
            let paused = self.observations.iter_mut().map(|it| &mut it.paused).filter(|it| it.is_some());
            let next = paused.min_by_key(|paused| paused.as_ref().map(|it| (it.gives_way(), it.due_at)));
            self.delivery = next.and_then(Option::take);
        }
    }

    /// Notes that the client has answered the current notification. If that took retransmissions, the client may have
    /// slept through the paused ones, so they are sent again now.
    pub(super) fn note_answer(&mut self, sender: &Sender) {
        if let Some(number) = self.delivering() {
            self.observations[number].may_be_forgotten = false;
        }
        if self.delivery.as_ref().is_some_and(|it| matches!(it.stage, Stage::Unacknowledged { sent_at: None, .. })) {
            self.paused_mut().for_each(|paused| paused.repeat_now(sender));
        }
    }

    /// Whether a newer observation selects the paused message at this position.
    fn has_newer_receiver(&self, number: usize) -> bool {
        let paused = self.observations[number].paused.as_deref().filter(|paused| paused.gives_way());
        let notification = paused.and_then(|it| it.notification.as_ref()).filter(|it| it.packet_id.is_some());
        notification.is_some_and(|notification| {
            let topic = notification.topic.as_deref().unwrap_or(notification.observation.filter.levels());
            self.observations[number + 1..].iter().any(|it| it.live.is_none() && it.saved.filter.matches(topic))
        })
    }
}

impl Server {
    /// A notification has been retransmitted. It gives way from now on, if its client may have restarted.
    pub(super) fn note_repeat(&mut self, index: usize, position: usize) {
        let now = self.now();
        let observer = &mut self.clients[index].observers[position];
        if observer.observations.len() > 1
            && observer.delivering().is_some_and(|number| observer.observations[number].may_be_forgotten)
            && let Some(delivery) = observer.delivery.as_deref_mut()
            && let Stage::Unacknowledged { retransmissions, .. } = delivery.stage
            && retransmissions + delivery.restarts >= GIVES_WAY_AT_REPEAT
        {
            delivery.ignored.get_or_insert(Ignored { rounds: 0, round_began_at: now });
            delivery.has_given_way = true;
        }
    }

    /// Gives each ignored message to a newer observation of its topic, or else lets it wait for its next
    /// retransmission.
    pub(super) fn redirect_ignored(&mut self, index: usize) {
        for position in 0..self.clients[index].observers.len() {
            self.clients[index].observers[position].pause_delivery();
            for number in 0..self.clients[index].observers[position].observations.len() {
                if self.clients[index].observers[position].has_newer_receiver(number) {
                    self.abandon_paused(index, position, number);
                }
            }
            self.clients[index].observers[position].resume_delivery();
        }
    }

    /// Ends the paused delivery of an observation, if it has one. Its message waits in the session again.
    pub(super) fn abandon_paused(&mut self, index: usize, position: usize, number: usize) {
        let paused = self.clients[index].observers[position].observations[number].paused.take();
        self.close_delivery(index, paused, Connection::put_back);
    }

    /// Handles an acknowledgement or a reset for a paused notification, and returns whether it was for one. The
    /// notification is then retransmitted without giving way, so that the client's next response takes the normal path.
    pub(super) fn answer_paused(&mut self, peer: Peer, message_id: u16) -> bool {
        let Some(&index) = self.sender.awaited.get(&(peer, message_id)) else { return false };
        let Some(client) = self.clients.get_mut(index) else { return false };
        let is_meant = |it: &Delivery| it.sent.iter().any(|sent| sent.peer == peer && sent.message_id == message_id);
        let mut observations = client.observers.iter_mut().flat_map(|observer| &mut observer.observations);
        let Some(observation) = observations.find(|it| it.paused.as_deref().is_some_and(is_meant)) else {
            return false;
        };
        observation.may_be_forgotten = false;
        if let Some(paused) = observation.paused.as_deref_mut() {
            paused.ignored = None;
            paused.repeat_now(&self.sender);
        }
        self.send_waiting(index);
        true
    }

    /// A notification that gives way has had all its retransmissions.
    pub(super) fn round_ended(&mut self, index: usize, position: usize) {
        let observer = &mut self.clients[index].observers[position];
        let Some(delivery) = observer.delivery.as_deref_mut() else { return };
        let Some(ignored) = delivery.ignored.as_mut().filter(|it| observer.confirmed_at >= it.round_began_at) else {
            return self.probe(index, position);
        };
        *ignored = Ignored { rounds: ignored.rounds + 1, round_began_at: self.sender.now + 1 };
        if ignored.rounds < ROUNDS_MAX {
            return delivery.repeat_now(&self.sender);
        }
        let Some(number) = observer.delivering() else { return self.abandon_delivery(index, position) };
        let refusal = RefusalKind::Replaced.because("the client ignores this observation, and answers other messages");
        self.refuse_observation(index, position, number, &refusal);
    }

    /// Sends a ping. Without a response, the whole observer is lost.
    fn probe(&mut self, index: usize, position: usize) {
        let observer = &mut self.clients[index].observers[position];
        observer.pause_delivery();
        observer.must_confirm = true;
        self.sender.begin_delivery(index, observer, None);
        if let Some(Delivery { stage: Stage::Unacknowledged { retransmissions, .. }, .. }) =
            observer.delivery.as_deref_mut()
        {
            *retransmissions = RETRANSMISSIONS_MAX - PROBE_REPEATS;
        }
    }

    /// Abandons the ping of [`probe`](Self::probe) because the client has woken up. It may have a new address, to which
    /// only notifications are retransmitted, so the paused ones are sent again.
    pub(super) fn interrupt_probe(&mut self, index: usize, position: usize) {
        let observer = &mut self.clients[index].observers[position];
        let is_ping = observer.delivery.as_ref().is_some_and(|delivery| delivery.notification.is_none());
        if !is_ping || observer.paused_mut().all(|paused| paused.restarts >= RESTARTS_MAX) {
            return;
        }
        for paused in observer.paused_mut().filter(|paused| paused.restarts < RESTARTS_MAX) {
            paused.restarts += 1;
            paused.repeat_now(&self.sender);
        }
        self.abandon_delivery(index, position);
        self.clients[index].observers[position].resume_delivery();
        self.update_timer(index);
    }
}
