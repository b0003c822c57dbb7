//! The messages of one client, which outlive its connections.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use hashbrown::HashSet;
use smallvec::SmallVec;
use tickwire_faults::mutated;

use crate::{BrokerMutation, Message, MessageId, Qos};

/// How many messages with QoS 1 and 2 a client gets before it acknowledges one, if it allows more.
const UNACKNOWLEDGED_MAX: usize = 100;

/// The bounds of a session's queue.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SessionLimits {
    /// Waiting messages.
    pub(crate) messages: usize,
    /// The memory of the waiting messages.
    pub(crate) bytes: usize,
}

impl SessionLimits {
    /// For queues whose callers keep their own limits.
    pub(crate) const NONE: Self = Self { messages: usize::MAX, bytes: usize::MAX };
}

/// A message for one client.
#[derive(Debug, Clone)]
pub struct Queued {
    /// The message.
    pub message: Arc<Message>,
    /// The level at which it is delivered.
    pub qos: Qos,
    /// Whether it is marked as retained.
    pub retain: bool,
    /// The numbers of the subscriptions that it belongs to.
    pub subscription_ids: SmallVec<u32, 1>,
}

/// The next packet for the client.
#[derive(Debug)]
pub(crate) enum Delivery {
    /// A message, with its packet identifier if it must be acknowledged.
    Publish {
        /// The message.
        queued: Queued,
        /// `None` with QoS 0.
        packet_id: Option<u16>,
        /// Whether it was sent before.
        dup: bool,
    },
    /// The server knows that the client has received this message with QoS 2.
    Release(u16),
    /// A message with QoS 1 or 2 is not sent any more, because it has expired.
    Expired(Queued),
}

/// A delivery that the client has not ended yet.
#[derive(Debug)]
struct Sent {
    packet_id: u16,
    /// `None` after the client has received the message with QoS 2.
    queued: Option<Queued>,
}

/// A message with QoS 2 that its client has not released.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Receipt {
    /// `None` if the receipt came without an id, as in the rows of 0.3.0.
    pub(crate) id: Option<MessageId>,
    pub(crate) stage: ReceiptStage,
}

/// How far the publication of a message has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReceiptStage {
    /// This node publishes it.
    UnderWay,
    /// Some subscribers may have it. If the client repeats it, it is published again with the same id.
    Unconfirmed,
    /// All subscribers have it.
    Published,
}

impl Receipt {
    pub(crate) const WITHOUT_ID: Self = Self { id: None, stage: ReceiptStage::Published };
}

/// The messages of a session on their way to another node.
#[derive(Debug, Default, Clone)]
pub(crate) struct SavedSession {
    /// Deliveries that have not ended, with their packet identifiers. Without a message, only the end is missing.
    pub(crate) sent: Vec<(u16, Option<Queued>)>,
    /// Messages that were not sent yet.
    pub(crate) waiting: Vec<Queued>,
    /// The packet identifiers of the client's messages with QoS 2 that it has not released.
    pub(crate) received: Vec<u16>,
}

impl SavedSession {
    /// The messages that the client may not have.
    pub(crate) fn undelivered(&self) -> impl Iterator<Item = &Queued> {
        self.sent.iter().filter_map(|(_, queued)| queued.as_ref()).chain(&self.waiting)
    }
}

/// The messages of one client that it has not received yet, and those that it has sent with QoS 2.
#[derive(Debug, Default)]
pub(crate) struct Session {
    /// The messages with QoS 0, which are dropped when the connection ends.
    fleeting: VecDeque<Queued>,
    /// The messages with QoS 1 and 2.
    waiting: VecDeque<Queued>,
    bytes: usize,
    sent: VecDeque<Sent>,
    /// How many of the deliveries in `sent` must be repeated on a new connection, the last ones of the list.
    to_repeat: usize,
    last_id: u16,
    /// How many messages at the front of `waiting` the client cannot take now. They are skipped, so that each new
    /// message does not scan them again.
    passed: u32,
    /// The client's messages with QoS 2 that it has not released, by their packet identifiers.
    pub(crate) received: BTreeMap<u16, Receipt>,
}

impl Session {
    /// Everything that another node needs to continue the session.
    #[must_use]
    pub(crate) fn save(&self) -> SavedSession {
        let sent = self.sent.iter().map(|sent| (sent.packet_id, sent.queued.clone())).collect();
        // The other receipts are left out, because the client must resend those messages.
        let published = self.received.iter().filter(|(_, receipt)| receipt.stage == ReceiptStage::Published);
        let received = published.map(|(packet_id, _)| *packet_id).collect();
        SavedSession { sent, waiting: self.waiting.iter().cloned().collect(), received }
    }

    /// Continues a session.
    #[must_use]
    pub(crate) fn restore(saved: SavedSession) -> Self {
        let SavedSession { sent, waiting, received } = saved;
        let last_id = sent.last().map_or(0, |(packet_id, _)| *packet_id);
        Self {
            bytes: waiting.iter().map(|queued| queued.message.len()).sum(),
            to_repeat: sent.len(),
            sent: sent.into_iter().map(|(packet_id, queued)| Sent { packet_id, queued }).collect(),
            waiting: waiting.into(),
            received: received.into_iter().map(|packet_id| (packet_id, Receipt::WITHOUT_ID)).collect(),
            last_id,
            ..Self::default()
        }
    }

    /// Adds the messages of an older copy that this session lacks, in the order of publication. The older copy's
    /// receipts are ignored, because the client may have released them since.
    pub(crate) fn merge(&mut self, other: SavedSession) {
        let known: HashSet<_> = self.undelivered().map(|(queued, _)| queued.message.id()).collect();
        let sent = other.sent.into_iter().filter_map(|(_, queued)| queued);
        let before = self.waiting.len();
        self.offer_again();
        for queued in sent.chain(other.waiting).filter(|queued| !known.contains(&queued.message.id())) {
            self.bytes += queued.message.len();
            self.waiting.push_back(queued);
        }
        if self.waiting.len() > before {
            self.waiting.make_contiguous().sort_by_key(|queued| queued.message.published_us);
        }
    }

    /// Continues the deliveries with QoS 2 that another copy has begun, under their packet identifiers. The client may
    /// be in the middle of them. Deliveries whose identifier is in use here stay in the other copy.
    pub(crate) fn continue_deliveries(&mut self, other: &mut SavedSession) {
        other.sent.retain_mut(|(packet_id, queued)| {
            let is_exactly_once = queued.as_ref().is_none_or(|queued| queued.qos == Qos::ExactlyOnce);
            let is_continued = is_exactly_once && self.sent.iter().all(|sent| sent.packet_id != *packet_id);
            if is_continued {
                self.sent.push_back(Sent { packet_id: *packet_id, queued: queued.take() });
                self.to_repeat += 1;
            }
            !is_continued
        });
    }

    /// Removes waiting messages with QoS 1 and 2, the oldest first, and returns them. `is_meant` also gets the memory
    /// of all that are left.
    pub(crate) fn remove_waiting(&mut self, mut is_meant: impl FnMut(&Queued, usize) -> bool) -> Vec<Queued> {
        let mut removed = Vec::new();
        self.offer_again();
        self.waiting.retain(|queued| {
            let is_removed = is_meant(queued, self.bytes);
            if is_removed {
                self.bytes -= queued.message.len();
                removed.push(queued.clone());
            }
            !is_removed
        });
        removed
    }

    /// The next packet identifiers follow this one.
    pub(crate) fn continue_after(&mut self, packet_id: u16) {
        self.last_id = packet_id;
    }

    /// The messages with QoS 1 and 2 that the client may not have, and their packet identifiers if they were sent.
    pub(crate) fn undelivered(&self) -> impl Iterator<Item = (&Queued, Option<u16>)> {
        let sent = self.sent.iter().filter_map(|sent| Some((sent.queued.as_ref()?, Some(sent.packet_id))));
        sent.chain(self.waiting.iter().map(|queued| (queued, None)))
    }

    /// Adds a message. Returns the messages that had to be dropped for it, the oldest first. A message that is larger
    /// than the limit waits alone.
    pub(crate) fn push(&mut self, queued: Queued, limits: SessionLimits) -> SmallVec<Queued, 1> {
        let mut dropped = SmallVec::new();
        let len = queued.message.len();
        while self.waiting_messages() >= limits.messages || self.bytes + len > limits.bytes {
            let Some(oldest) = self.drop_oldest() else { break };
            dropped.push(oldest);
        }
        self.bytes += len;
        if queued.qos == Qos::AtMostOnce {
            self.fleeting.push_back(queued)
        } else {
            self.waiting.push_back(queued)
        }
        dropped
    }

    /// Drops the oldest messages beyond this size, except for the last one, and returns them.
    pub(crate) fn shorten(&mut self, bytes: usize) -> Vec<Queued> {
        let mut dropped = Vec::new();
        while self.bytes > bytes && self.waiting_messages() > 1 {
            dropped.extend(self.drop_oldest());
        }
        dropped
    }

    fn drop_oldest(&mut self) -> Option<Queued> {
        self.passed = self.passed.saturating_sub(self.fleeting.is_empty().into());
        let oldest = self.fleeting.pop_front().or_else(|| self.waiting.pop_front())?;
        self.bytes -= oldest.message.len();
        Some(oldest)
    }

    /// The number of messages that wait to be sent.
    #[must_use]
    pub(crate) fn waiting_messages(&self) -> usize {
        self.fleeting.len() + self.waiting.len()
    }

    /// The memory of the messages that wait to be sent.
    #[must_use]
    pub(crate) fn waiting_bytes(&self) -> usize {
        self.bytes
    }

    /// Begins to deliver on a new connection. Deliveries that have not ended are repeated.
    pub(crate) fn connected(&mut self) {
        self.offer_again();
        self.to_repeat = self.sent.len();
    }

    /// The connection has ended. Messages with QoS 0 are not kept.
    pub(crate) fn disconnected(&mut self) {
        let dropped: usize = self.fleeting.drain(..).map(|queued| queued.message.len()).sum();
        self.bytes -= dropped;
        self.fleeting.shrink_to_fit();
    }

    /// The next packet for the client, among the messages that it `takes` now. The others keep their order. `None` if
    /// there is none, or if the client must first acknowledge something. `now` is in milliseconds.
    pub(crate) fn next(&mut self, receive_maximum: u16, now: u64, takes: impl Fn(&Queued) -> bool) -> Option<Delivery> {
        while let Some(Sent { packet_id, queued: Some(queued) }) = self.sent.get(self.sent.len() - self.to_repeat)
            && !takes(queued)
        {
            self.put_back(*packet_id);
        }
        // The new connection may allow fewer unacknowledged messages than the one before (MQTT-3.3.4-9).
        let repeated = self.sent.len() - self.to_repeat;
        let may_repeat = repeated < usize::from(receive_maximum) || mutated(BrokerMutation::RepeatsUnlimited);
        if self.to_repeat > 0 && may_repeat {
            let sent = &self.sent[repeated];
            if sent.queued.as_ref().is_some_and(|queued| is_expired_command(&queued.message, now)) {
                return self.finish(sent.packet_id).flatten().map(Delivery::Expired);
            }
            self.to_repeat -= 1;
            return Some(match &sent.queued {
                Some(queued) => {
                    Delivery::Publish { queued: queued.clone(), packet_id: Some(sent.packet_id), dup: true }
                }
                None => Delivery::Release(sent.packet_id),
            });
        }
        while let Some(queued) = take_first(&mut self.fleeting, &takes) {
            self.bytes -= queued.message.len();
            if !queued.message.is_expired(now) {
                return Some(Delivery::Publish { queued, packet_id: None, dup: false });
            }
        }
        if self.sent.len() >= UNACKNOWLEDGED_MAX.min(receive_maximum.into()) {
            return None;
        }
        while self.waiting.get(self.passed as usize).is_some_and(|queued| !takes(queued)) {
            self.passed += 1;
        }
        let queued = self.waiting.remove(self.passed as usize)?;
        self.bytes -= queued.message.len();
        if queued.message.is_expired(now) || is_expired_command(&queued.message, now) {
            return Some(Delivery::Expired(queued));
        }
        let packet_id = self.next_id();
        self.sent.push_back(Sent { packet_id, queued: Some(queued.clone()) });
        Some(Delivery::Publish { queued, packet_id: Some(packet_id), dup: false })
    }

    fn next_id(&mut self) -> u16 {
        loop {
            self.last_id = self.last_id.checked_add(1).unwrap_or(1);
            if !self.sent.iter().any(|sent| sent.packet_id == self.last_id) {
                return self.last_id;
            }
        }
    }

    /// The client has received a message with QoS 1, or refused one, or ended the delivery of one with QoS 2. Returns
    /// the delivery, if there was one, with its message if that is still known.
    pub(crate) fn finish(&mut self, packet_id: u16) -> Option<Option<Queued>> {
        let index = self.sent.iter().position(|sent| sent.packet_id == packet_id)?;
        if index >= self.sent.len() - self.to_repeat {
            self.to_repeat -= 1;
        }
        let finished = self.sent.remove(index)?;
        if self.sent.is_empty() {
            self.sent.shrink_to(4);
        }
        Some(finished.queued)
    }

    /// The client may take messages now that it has not taken before.
    pub(crate) fn offer_again(&mut self) {
        self.passed = 0;
    }

    /// Lets a message that was sent wait again, in front of later ones. Returns whether there was such a delivery.
    pub(crate) fn put_back(&mut self, packet_id: u16) -> bool {
        let Some(Some(queued)) = self.finish(packet_id) else { return false };
        let published_us = queued.message.published_us;
        let later = self.waiting.iter().position(|waiting| waiting.message.published_us > published_us);
        self.offer_again();
        self.bytes += queued.message.len();
        self.waiting.insert(later.unwrap_or(self.waiting.len()), queued);
        true
    }

    /// The client has received a message with QoS 2. Returns the delivery, if there was one, with its message if that
    /// is still known.
    pub(crate) fn release(&mut self, packet_id: u16) -> Option<Option<Queued>> {
        Some(self.sent.iter_mut().find(|sent| sent.packet_id == packet_id)?.queued.take())
    }

    /// The client has sent a message with QoS 2. Returns whether it is new.
    pub(crate) fn receive(&mut self, packet_id: u16) -> bool {
        self.received.insert(packet_id, Receipt::WITHOUT_ID).is_none()
    }

    /// The client will not send this message with QoS 2 again. Returns whether it was known.
    pub(crate) fn released(&mut self, packet_id: u16) -> bool {
        self.received.remove(&packet_id).is_some()
    }
}

/// Whether a command is past its deadline. One that expired at another node arrives with one millisecond left.
#[inline]
fn is_expired_command(message: &Message, now: u64) -> bool {
    message.command_end().is_some_and(|end| end <= now + 1) && !mutated(BrokerMutation::ExpiredCommandRepeated)
}

fn take_first(queue: &mut VecDeque<Queued>, takes: impl Fn(&Queued) -> bool) -> Option<Queued> {
    match takes(queue.front()?) {
        true => queue.pop_front(),
        false => queue.remove(queue.iter().position(takes)?),
    }
}

#[cfg(test)]
mod tests;
