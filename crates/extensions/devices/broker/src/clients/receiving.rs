//! Receives the messages that clients publish, and recognises duplicates of those with QoS 2.
//!
//! The first PUBLISH gives a message its id. The session keeps that id in a *receipt* until the client's PUBREL, and
//! receipts move with the session. So a duplicate at another node gets the same id, and subscribers that have had the
//! message drop it.

use std::{fmt, sync::Arc};

use tickwire_faults::mutated;
use tickwire_pubsub::Topic;

use super::{ClientSession, Connection, SessionState, Signal};
use crate::{
    Broker, BrokerMutation, Message, MessageId, Published, Qos, Refusal,
    routing::Origin,
    session::{Receipt, ReceiptStage},
    wait::Pending,
};

/// Where a client's message goes. The gateway has checked the permission for it.
#[derive(Clone, Copy)]
pub enum Destination<'a> {
    /// To the subscribers of its topic. The gateway can add the topic's name in the other protocols, to save converting
    /// it.
    Subscribers(Option<&'a Topic>),
    /// To the user of its topic.
    User,
    /// The gateway publishes it, for example in a room.
    Gateway(&'a dyn Fn(&Message) -> Published),
}

/// The result of [`Connection::publish`].
#[derive(Debug)]
#[must_use]
pub enum Receiving<F> {
    /// The number of receivers. Acknowledge the message, or refuse it.
    Done(Result<usize, Refusal>),
    /// Run this future. If the message has a packet identifier, [`Signal::Published`] follows.
    Running(F),
    /// The message is a duplicate, and the first attempt has not ended. [`Signal::Published`] follows.
    Repeated,
    /// The connection has ended. The client must get no response.
    Closed,
}

/// Whether a session has seen a message with QoS 2 before.
enum Attempt {
    First(MessageId),
    /// The first attempt may not have reached all subscribers.
    Again(MessageId),
    UnderWay,
    Published,
}

impl Connection {
    /// Publishes a message of the client. With QoS 1 and 2 it has a packet identifier.
    pub fn publish(
        &self,
        message: Message,
        packet_id: Option<u16>,
        destination: Destination<'_>,
    ) -> Receiving<impl Future<Output = ()> + Send + use<>> {
        let broker = &self.broker;
        let published_us = broker.publication_time(&message);
        let mut message = message.published_at(published_us);
        let mut receipt = None;
        let mut is_repeat = false;
        if packet_id.is_some() || message.retain {
            let Some(mut state) = self.state() else { return Receiving::Closed };
            if message.retain {
                message.published_us = broker.time_in_backlog(&state).unwrap_or(published_us);
                state.retained_us = message.published_us;
            }
            if let Some(packet_id) = packet_id.filter(|_| message.qos == Qos::ExactlyOnce) {
                let id = match receive(&mut state, packet_id, message.id()) {
                    Attempt::First(id) => id,
                    Attempt::Again(id) => {
                        is_repeat = true;
                        id
                    }
                    Attempt::UnderWay => return Receiving::Repeated,
                    Attempt::Published => return Receiving::Done(Ok(1)),
                };
                message.published_us = id.published_us;
                receipt = Some((packet_id, id));
            }
            broker.note_status(&self.session, &mut state, &message);
        }
        let origin = Origin { from: Some(&self.session), is_repeat, ..Origin::default() };
        let published = match destination {
            Destination::Subscribers(channel) => broker.publish_of_client(message, Origin { channel, ..origin }),
            Destination::User => broker.publish_to_user(message, origin),
            Destination::Gateway(publish) => publish(&message),
        };
        let sending = match published {
            Published::Now(result) => {
                if let Some((packet_id, id)) = receipt {
                    let mut state = self.session.state.lock();
                    if result.is_err() && !is_repeat {
                        // No subscriber got the message, so a retry can count as new.
                        state.messages.released(packet_id);
                    }
                    broker.end_attempt(&self.session, &mut state, packet_id, id, result.is_ok());
                }
                return Receiving::Done(result);
            }
            Published::Later(sending) => sending,
        };
        let broker = Arc::clone(broker);
        let session = Arc::clone(&self.session);
        let number = self.number();
        Receiving::Running(async move {
            let result = sending.await;
            let Some(packet_id) = packet_id else { return };
            let mut state = session.state.lock();
            let is_awaited = match receipt {
                // The client may have connected again and repeated the message.
                Some((_, id)) => broker.end_attempt(&session, &mut state, packet_id, id, result.is_ok()),
                None => state.connection == number,
            };
            if is_awaited {
                state.signal(Signal::Published { packet_id, result });
            }
        })
    }

    /// How many messages with QoS 2 the client has not released, besides the one with this packet identifier.
    #[must_use]
    pub fn unreleased_besides(&self, packet_id: u16) -> usize {
        let received = &self.session.state.lock().messages.received;
        received.len() - usize::from(received.contains_key(&packet_id))
    }

    /// The client will not repeat a message with QoS 2: it has released it, or was told of its refusal. Returns whether
    /// the message was known. `None` if the connection has ended: the client must get no response then, because it
    /// would reuse an identifier that its session still has.
    pub fn release(&self, packet_id: u16) -> Option<bool> {
        let mut state = self.state()?;
        let was_known = state.messages.released(packet_id);
        if state.has_copies && mutated(BrokerMutation::ReleasedRevived) {
            state.messages.receive(packet_id);
        }
        self.broker.save_session(&self.session, &mut state, &mut Pending::default());
        Some(was_known)
    }
}

/// Notes a message with QoS 2 in the table of receipts. `new` is its id if it is new.
fn receive(state: &mut SessionState, packet_id: u16, new: MessageId) -> Attempt {
    // A copy from the store may not know that the client has released and reused an identifier, so compare the content.
    let is_same = |receipt: &&mut Receipt| receipt.id.is_none_or(|id| id.fingerprint == new.fingerprint);
    if let Some(receipt) = state.messages.received.get_mut(&packet_id).filter(is_same) {
        match (receipt.stage, receipt.id) {
            (ReceiptStage::Published, _) => return Attempt::Published,
            (ReceiptStage::UnderWay, _) => return Attempt::UnderWay,
            (ReceiptStage::Unconfirmed, Some(id)) if !mutated(BrokerMutation::RepeatedUnderNewId) => {
                receipt.stage = ReceiptStage::UnderWay;
                return Attempt::Again(id);
            }
            (ReceiptStage::Unconfirmed, _) => {}
        }
    }
    state.messages.received.insert(packet_id, Receipt { id: Some(new), stage: ReceiptStage::UnderWay });
    Attempt::First(new)
}

impl Broker {
    /// An attempt to publish a message with QoS 2 has ended. Returns whether the client may wait for the result at this
    /// node.
    fn end_attempt(
        self: &Arc<Self>,
        session: &Arc<ClientSession>,
        state: &mut SessionState,
        packet_id: u16,
        id: MessageId,
        is_published: bool,
    ) -> bool {
        let Some(receipt) = state.messages.received.get_mut(&packet_id).filter(|receipt| receipt.id == Some(id)) else {
            if is_published {
                self.forward_receipt(session, state, packet_id, id);
            }
            return false;
        };
        if is_published {
            receipt.stage = ReceiptStage::Published;
        } else if receipt.stage == ReceiptStage::UnderWay {
            receipt.stage = ReceiptStage::Unconfirmed;
        }
        self.save_session(session, state, &mut Pending::default());
        true
    }

    /// Backdates a retained message that may have waited in its socket while the process was paused. Its client may
    /// have retained newer ones at another node since then. `None` if the message gets the current time.
    fn time_in_backlog(&self, state: &SessionState) -> Option<i64> {
        if self.cluster.is_none() || mutated(BrokerMutation::BacklogIsNew) {
            return None;
        }
        let now = self.now();
        let waited_ms = now - self.timers.backlog_since(now)?;
        let paused_us = self.host.unix_us() - 1_000 * waited_ms.cast_signed();
        (state.lineage.connected_us < paused_us).then(|| paused_us.max(state.retained_us + 1))
    }

    /// Notes a retained message on the topic of the client's will. The will must replace it, even if the will is
    /// backdated.
    fn note_status(&self, session: &Arc<ClientSession>, state: &mut SessionState, message: &Message) {
        if let Some(will) =
            state.will.as_mut().filter(|will| message.retain && will.will.message.topic == message.topic)
        {
            will.heard_us = will.heard_us.max(message.published_us);
            self.save_session(session, state, &mut Pending::default());
        }
    }
}

impl fmt::Debug for Destination<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Subscribers(_) => "Subscribers",
            Self::User => "User",
            Self::Gateway(_) => "Gateway",
        })
    }
}
