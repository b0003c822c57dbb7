//! Retransmits unanswered notifications, and finds a device again that has slept through them.
//!
//! Such a device wakes with a request, often from a new address or at another node, and then listens only briefly.

use tickwire_faults::mutated;

use super::{
    Server,
    clients::Client,
    observer::{Observer, Stage},
    respond::Reply,
};
use crate::{CoapMutation, Peer, Transport, metrics};

/// `MAX_RETRANSMIT` of RFC 7252.
pub(super) const RETRANSMISSIONS_MAX: u8 = 4;

/// How often the retransmissions of one message may restart. A client that only sends must count as lost eventually.
pub(super) const RESTARTS_MAX: u8 = 8;

/// With this retransmission, an observer is overdue.
const OVERDUE_AT_REPEAT: u8 = 2;

/// All nodes know that an observer is overdue within this many times `coap.ack_timeout`.
const OVERDUE_WITHIN_TIMEOUTS: u64 = 5;

impl Client {
    /// Whether its holder cannot reach it. Its record then names no holder, so any node that hears the client takes the
    /// session.
    pub(super) fn is_overdue(&self) -> bool {
        !self.observers.is_empty()
            && self.observers.iter().all(|it| it.is_overdue)
            && !mutated(CoapMutation::OverdueSessionHeld)
    }
}

impl Server {
    pub(super) fn delivery_timed_out(&mut self, index: usize, position: usize) {
        let now = self.now();
        let other = self.other_address(index, position);
        let observer = &mut self.clients[index].observers[position];
        let Some(delivery) = observer.delivery.as_deref_mut() else { return };
        let gives_way = delivery.gives_way();
        match &mut delivery.stage {
            Stage::Unacknowledged { retransmissions: RETRANSMISSIONS_MAX.., .. } if gives_way => {
                self.round_ended(index, position);
            }
            Stage::Unacknowledged { retransmissions: RETRANSMISSIONS_MAX.., .. } => self.observer_lost(index, position),
            Stage::Unacknowledged { sent_at, retransmissions, timeout } => {
                *sent_at = None;
                *retransmissions += 1;
                *timeout *= 2;
                delivery.due_at = now + *timeout;
                if *retransmissions == OVERDUE_AT_REPEAT && observer.peer.transport == Transport::Udp {
                    observer.is_overdue = true;
                    self.sender.unsaved.insert(index);
                }
                self.sender.counters.retransmitted.increment(1);
                for peer in [Some(observer.peer), other].into_iter().flatten() {
                    self.sender.transmit(index, observer, peer);
                }
                self.note_repeat(index, position);
            }
            // The message is sent again from its first block.
            Stage::Reading { has_begun: true } => self.abandon_delivery(index, position),
            Stage::Reading { has_begun: false } => self.blocks_unread(index, position),
        }
    }

    /// The address at which a client was heard after its observer, if the observer may have moved there.
    fn other_address(&self, index: usize, position: usize) -> Option<Peer> {
        let client = &self.clients[index];
        let observer = &client.observers[position];
        let delivery = observer.delivery.as_ref()?;
        let other = client.heard_from;
        let is_over_udp = other.transport == Transport::Udp && observer.peer.transport == Transport::Udp;
        let token = delivery.notification.as_ref()?.observation.token;
        let has_token = |it: &Observer| it.peer == other && it.observations.iter().any(|it| it.saved.token == token);
        let is_free =
            other != observer.peer && delivery.rejected_by != Some(other) && !client.observers.iter().any(has_token);
        (is_over_udp && is_free && !mutated(CoapMutation::NewAddressIgnored)).then_some(other)
    }

    /// An observer has not answered. If no other one is left, its client counts as gone until any node hears it.
    fn observer_lost(&mut self, index: usize, position: usize) {
        let client = &self.clients[index];
        let observer = &client.observers[position];
        if client.unverified.is_none() {
            metrics::gone("no_ack");
            self.host.warn(
                observer.peer.address,
                "no_ack",
                "a CoAP observer does not answer, and its observations end",
            );
        }
        if client.observers.len() == 1 || client.is_overdue() {
            return self.release(index, true);
        }
        self.end_observer(index, position, None);
    }

    /// A request shows that its client listens. The retransmissions of an unanswered message begin again, without their
    /// long pauses.
    pub(super) fn repeat_soon(&mut self, index: usize, reply: &Reply) {
        for position in 0..self.clients[index].observers.len() {
            self.interrupt_probe(index, position);
            let may_have_moved = self.other_address(index, position) == Some(reply.peer);
            let observer = &mut self.clients[index].observers[position];
            let Some(delivery) = observer.delivery.as_deref_mut() else { continue };
            // A request with the observation's own token must come from another program, not from the observer at a new
            // address.
            let has_same_token = delivery.notification.iter().any(|it| it.observation.token == reply.token);
            if let Stage::Unacknowledged { retransmissions: 1.., timeout: waiting, .. } = delivery.stage
                && (observer.peer == reply.peer || may_have_moved && !has_same_token)
                && delivery.restarts < RESTARTS_MAX
                && !mutated(CoapMutation::WakingIgnored)
            {
                delivery.restarts += 1;
                let timeout = self.sender.ack_timeout;
                let repeated_at = delivery.due_at - waiting;
                delivery.due_at = repeated_at + timeout;
                delivery.stage = Stage::Unacknowledged { sent_at: None, retransmissions: 0, timeout };
                self.update_timer(index);
            }
        }
    }

    /// Schedules a check of a client that another node holds. That node may be about to give it up as overdue.
    pub(super) fn check_holder_later(&mut self, index: usize) {
        let due_at = self.now() + OVERDUE_WITHIN_TIMEOUTS * self.sender.ack_timeout;
        self.clients[index].check_holder_at = due_at;
        self.update_timer(index);
    }

    pub(super) fn check_holder(&mut self, index: usize) {
        self.clients[index].check_holder_at = u64::MAX;
        let record = self.clients[index].login.and_then(|login| self.read_record(login.key));
        if record.is_some_and(|record| record.holder.is_none()) {
            self.attach_and_resume(self.client_ref(index));
        }
    }
}
