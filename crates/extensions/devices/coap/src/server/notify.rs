//! Sends the messages of sessions, tickers and rooms to observers, and follows each confirmable one to its end.

use std::sync::Arc;

use smallvec::SmallVec;
use tickwire_broker::{Broker, Connection, Message, Outlet, Qos, Queued};
use tickwire_faults::mutated;

use super::{
    Server,
    addresses::Trust,
    content::Content,
    format::Format,
    observer::{Delivery, FIRST_BLOCK_WAIT_MS, LiveObservation, Notification, Observation, Observer, SentId, Stage},
    request::TOPIC_BYTES_MAX,
    respond::Sender,
};
use crate::{
    CoapMutation, Peer, Refusal, metrics,
    packet::{Code, Outgoing, Token},
};

/// The longest value of the option Location-Path. Clients discard a message with a longer one.
const LEVEL_BYTES_MAX: usize = 255;

/// Gives the messages of a session to its observers.
struct ObserverOutlet<'a> {
    sender: &'a mut Sender,
    index: usize,
    observers: &'a mut [Observer],
    /// The packet identifiers of the messages that need no acknowledgement.
    finished: SmallVec<u16, 4>,
    /// The sent messages that are not retained, each with the positions of its observer and its observation.
    unretained: SmallVec<(usize, usize, Arc<Message>), 4>,
    /// An observation that must end before the next message: the position of its observer, its own, and the cause.
    refused: Option<(usize, usize, Refusal)>,
}

impl ObserverOutlet<'_> {
    /// The newest observation that selects a topic: the position of its observer, and its own.
    fn observation_of(&self, topic: &str) -> Option<(usize, usize)> {
        self.observers.iter().enumerate().rev().find_map(|(position, observer)| {
            let number =
                observer.observations.iter().rposition(|it| it.live.is_none() && it.saved.filter.matches(topic));
            Some((position, number?))
        })
    }

    /// Notes the retained messages that are older than the sent ones. The broker must not be called during a flush.
    fn note_superseded(&mut self, broker: &Broker) {
        for (position, number, sent) in self.unretained.drain(..) {
            let older = broker.retained_on(&sent.topic).filter(|it| it.published_us < sent.published_us);
            if older.is_some_and(|it| self.observers[position].observations[number].progress.supersede(&it)) {
                self.sender.unsaved.insert(self.index);
            }
        }
    }

    fn report_drop(&self, position: usize, reason: &'static str, what: &'static str) {
        metrics::dropped(reason, 1);
        self.sender.host.warn(self.observers[position].peer.address, reason, what);
    }
}

impl Outlet for ObserverOutlet<'_> {
    fn has_room(&mut self) -> bool {
        self.refused.is_none() && self.observers.iter().any(|observer| observer.is_idle(self.sender))
    }

    /// Messages that nobody observes wait, except those with QoS 0.
    fn takes(&self, queued: &Queued) -> bool {
        match self.observation_of(&queued.message.topic) {
            Some((position, number)) => {
                self.observers[position].is_idle(self.sender) && !self.observers[position].is_busy(number)
            }
            None => queued.qos == Qos::AtMostOnce,
        }
    }

    fn send(&mut self, queued: &Queued, packet_id: Option<u16>, _is_repeat: bool, now: u64) -> bool {
        let topic = &queued.message.topic;
        let Some((position, number)) = self.observation_of(topic) else {
            metrics::dropped("not_observed", 1);
            return false;
        };
        let Observation { saved: observation, progress, .. } = &self.observers[position].observations[number];
        if queued.retain && progress.is_superseded(&queued.message) {
            return false;
        }
        let is_named = observation.filter.has_wildcard();
        if is_named && (topic.len() > TOPIC_BYTES_MAX || topic.split('/').any(|level| level.len() > LEVEL_BYTES_MAX)) {
            self.report_drop(
                position,
                "topic_too_long",
                "a message is dropped, because its topic is too long for CoAP",
            );
            return false;
        }
        let content = Content::of(&queued.message);
        if let Err(refusal) = content.format.check(observation.accept) {
            self.report_drop(
                position,
                "not_acceptable",
                "a message is dropped, because its CoAP observer accepts another format",
            );
            // RFC 7641, section 4.2. The other topics of a filter may still have the format.
            self.refused = (!is_named).then_some((position, number, refusal));
            return false;
        }
        let notification = Notification {
            observation: observation.clone(),
            topic: is_named.then(|| Arc::clone(topic)),
            content,
            packet_id,
            is_confirmable: packet_id.is_some(),
            ends_at: queued.message.command_end().map(|end| self.sender.now + end.saturating_sub(now)),
            number: self.sender.next_number(self.index, &mut self.observers[position], number),
        };
        if !queued.message.retain {
            self.unretained.push((position, number, Arc::clone(&queued.message)));
        }
        let observer = &mut self.observers[position];
        observer.is_lives_turn = true;
        self.finished.extend(self.sender.notify(self.index, observer, notification).and(packet_id));
        true
    }

    /// The session has a QoS 2 delivery that an MQTT client began. That client has the message, so it is complete.
    fn release(&mut self, packet_id: u16) {
        self.finished.push(packet_id);
    }
}

impl Server {
    /// Sends the waiting messages of a client to its idle observers.
    pub(super) fn send_waiting(&mut self, index: usize) {
        self.redirect_ignored(index);
        self.send_live(index, |observer| observer.is_lives_turn);
        while let Some((position, number, refusal)) = self.send_messages(index) {
            self.refuse_observation(index, position, number, &refusal);
        }
        self.send_live(index, |_| true);
        self.clients[index].observers.iter_mut().for_each(Observer::resume_delivery);
        self.update_timer(index);
    }

    /// Stops at an observation that must end, and returns it.
    fn send_messages(&mut self, index: usize) -> Option<(usize, usize, Refusal)> {
        let (Some(connection), observers) = self.clients[index].parts_mut() else { return None };
        if observers.len() > 1 {
            // Messages may have waited only for an observer that was busy.
            connection.offer_again();
        }
        let mut outlet = ObserverOutlet {
            sender: &mut self.sender,
            index,
            observers,
            finished: SmallVec::new(),
            unretained: SmallVec::new(),
            refused: None,
        };
        loop {
            // A full outlet needs no handling: the next finished delivery or write flushes again.
            let _ = connection.flush(&mut outlet);
            outlet.note_superseded(&self.broker);
            if outlet.finished.is_empty() {
                return outlet.refused;
            }
            for packet_id in outlet.finished.drain(..) {
                connection.finish(packet_id, true);
            }
        }
    }

    fn send_live(&mut self, index: usize, has_turn: impl Fn(&Observer) -> bool) {
        let mut position = 0;
        while let Some(observer) = self.clients[index].observers.get_mut(position) {
            let next = (has_turn(observer) && observer.is_idle(&self.sender)).then(|| observer.poll_live(&self.sender));
            match next.flatten() {
                None => position += 1,
                Some((number, Ok(body))) => {
                    let observation = &observer.observations[number];
                    let is_ticker = observation.live.as_ref().is_some_and(|live| live.is_ticker);
                    let is_json = observation.live.as_deref().is_some_and(LiveObservation::has_first_value);
                    let content = Content::new(body, Format::json_if(is_json));
                    if let Err(refusal) = content.format.check(observation.saved.accept) {
                        self.refuse_observation(index, position, number, &refusal);
                        continue;
                    }
                    let observation = observation.saved.clone();
                    let notification = Notification {
                        observation,
                        topic: None,
                        content,
                        packet_id: None,
                        is_confirmable: !is_ticker,
                        ends_at: None,
                        number: self.sender.next_number(index, observer, number),
                    };
                    observer.is_lives_turn = false;
                    self.sender.notify(index, observer, notification);
                }
                Some((number, Err(refusal))) => self.refuse_observation(index, position, number, &refusal),
            }
        }
    }

    pub(super) fn refuse_observation(&mut self, index: usize, position: usize, number: usize, refusal: &Refusal) {
        let observer = &self.clients[index].observers[position];
        let peer = observer.peer;
        let filter = observer.observations[number].saved.filter.clone();
        self.host.refused(peer.address, refusal);
        self.remove_observation(index, position, number, Some(refusal));
        self.unobserved(index, &filter, peer);
        self.drop_empty_observers(index);
        self.observations_changed(index);
    }

    /// Asks an observer whether it is still there.
    pub(super) fn ping(&mut self, index: usize, position: usize) {
        let observer = &mut self.clients[index].observers[position];
        if !observer.peer.transport.is_reliable() {
            return self.sender.begin_delivery(index, observer, None);
        }
        // If the client does not respond, `coap.silent_after` closes the connection.
        observer.heard_at = self.sender.now;
        Outgoing::new(None, Code::PING, Token::default()).write(&[], &mut self.sender.buffer);
        self.sender.send(observer.peer);
    }

    /// An endpoint has acknowledged or rejected a message.
    pub(super) fn acknowledged(&mut self, peer: Peer, message_id: u16, is_reset: bool) {
        if self.answer_paused(peer, message_id) {
            return;
        }
        let now = self.now();
        let Some((index, position, sent)) = self.take_awaited(peer, message_id) else {
            return self.sender.addresses.note_stray(peer, is_reset, now);
        };
        let client = &mut self.clients[index];
        let observer = &mut client.observers[position];
        let is_own = peer == observer.peer;
        if (is_own || !is_reset) && std::mem::take(&mut observer.is_overdue) {
            self.sender.unsaved.insert(index);
        }
        let trust = self.sender.addresses.prove(peer, if is_own { observer.trust } else { Trust::of(peer) }, now);
        if is_own && trust > Trust::None {
            observer.trust = trust;
            observer.confirmed_at = now;
            if client.unverified.take().is_some() {
                observer.observations.iter_mut().flat_map(|it| &mut it.live).for_each(|live| live.unverified = None);
            }
        }
        match observer.delivery.as_deref_mut().filter(|delivery| delivery.notification.is_some()) {
            // The address is guessing, and gets no more than its credit.
            _ if sent.is_ping && trust == Trust::None => return,
            // A ping has its response.
            None => self.abandon_delivery(index, position),
            // The command has expired, and the session drops it when it is put back.
            Some(delivery) if sent.is_ping && delivery.notification.iter().any(|it| it.has_expired(now)) => {
                self.abandon_delivery(index, position);
            }
            // The ping has verified the address, so it may get the notification now.
            Some(_) if sent.is_ping => self.sender.transmit(index, observer, peer),
            // A delayed request had asked for this block, and the client has since forgotten its token.
            Some(delivery) if is_reset && delivery.last_block.is_some() => self.abandon_delivery(index, position),
            Some(delivery) if is_reset && !is_own => delivery.rejected_by = Some(peer),
            Some(_) if is_reset => self.notification_rejected(index, position),
            Some(_) => self.notification_arrived(index, position, peer, trust),
        }
        if self.hear(index, peer) {
            self.send_waiting(index);
        }
    }

    /// The client and the observer that have sent a message id.
    fn take_awaited(&mut self, peer: Peer, message_id: u16) -> Option<(usize, usize, SentId)> {
        let index = self.sender.awaited.remove(&(peer, message_id))?;
        self.clients.get_mut(index)?.observers.iter_mut().enumerate().find_map(|(position, observer)| {
            let ids = &mut observer.delivery.as_mut()?.sent;
            let sent = ids.iter().position(|sent| sent.peer == peer && sent.message_id == message_id)?;
            Some((index, position, ids.remove(sent)))
        })
    }

    /// The client does not know the token. It may have restarted, so the session keeps its messages.
    fn notification_rejected(&mut self, index: usize, position: usize) {
        let observer = &self.clients[index].observers[position];
        let peer = observer.peer;
        let Some(rejected) = observer.delivery.as_ref().and_then(|delivery| delivery.notification.as_ref()) else {
            return;
        };
        let filter = rejected.observation.filter.clone();
        if let Some(number) = observer.observations.iter().position(|it| it.saved.filter == filter) {
            self.remove_observation(index, position, number, None);
        }
        self.unobserved(index, &filter, peer);
        self.drop_empty_observers(index);
        self.observations_changed(index);
    }

    /// The client has a notification or its first block, at this address.
    fn notification_arrived(&mut self, index: usize, position: usize, peer: Peer, trust: Trust) {
        let now = self.now();
        let observer = &mut self.clients[index].observers[position];
        observer.note_answer(&self.sender);
        let Some(delivery) = observer.delivery.as_deref_mut() else { return };
        if let Stage::Unacknowledged { sent_at: Some(sent_at), .. } = delivery.stage {
            observer.round_trip = u32::try_from(now - sent_at).ok();
        }
        observer.peer = peer;
        observer.trust = trust;
        observer.confirmed_at = now;
        observer.unconfirmed = 0;
        observer.must_confirm = false;
        if !delivery.has_more || mutated(CoapMutation::FirstBlockFinishes) {
            return self.finish_delivery(index, position);
        }
        self.sender.forget_ids(Some(delivery));
        delivery.stage = Stage::Reading { has_begun: false };
        delivery.due_at = now + FIRST_BLOCK_WAIT_MS;
    }

    /// The client has the whole message, so it leaves the session.
    pub(super) fn finish_delivery(&mut self, index: usize, position: usize) {
        self.clients[index].observers[position].unread = 0;
        self.end_delivery(index, position, |connection, packet_id| connection.finish(packet_id, true));
    }

    /// Ends the delivery of an observer, if it has one. Its message waits in the session again.
    pub(super) fn abandon_delivery(&mut self, index: usize, position: usize) {
        self.end_delivery(index, position, |connection, packet_id| {
            match mutated(CoapMutation::UnacknowledgedDropped) {
                true => connection.finish(packet_id, false),
                false => connection.put_back(packet_id),
            }
        });
    }

    pub(super) fn end_delivery(&mut self, index: usize, position: usize, end: impl FnOnce(&Connection, u16) -> bool) {
        let delivery = self.clients[index].observers[position].delivery.take();
        self.close_delivery(index, delivery, end);
    }

    pub(super) fn close_delivery(
        &mut self,
        index: usize,
        mut delivery: Option<Box<Delivery>>,
        end: impl FnOnce(&Connection, u16) -> bool,
    ) {
        let connection = self.clients[index].connection();
        if delivery.as_ref().is_some_and(|delivery| delivery.has_given_way) {
            // The session skipped this observation's later messages while the notification gave way.
            connection.into_iter().for_each(Connection::offer_again);
        }
        self.sender.forget_ids(delivery.as_deref_mut());
        if let (Some(connection), Some(packet_id)) = (connection, delivery.and_then(|it| it.notification?.packet_id)) {
            end(connection, packet_id);
        }
    }
}
