//! Handles the messages that clients publish.

use std::sync::Arc;

use bytes::Bytes;
use tickwire_channels::json::canonical;
use tickwire_market::{Answer, Moment};
use tickwire_mqtt::{Ack, Message, Publish, Qos, Reason, Version, has_too_many_levels, write};
use tickwire_pubsub::{Payload, Topic};

use super::{
    client::MqttClient,
    command::{Command, ConnectionAddress},
    metrics::{COUNTERS, dropped, refused},
    protocol::Turn,
    rights::{Place, Topics, name_of},
    user_messages::{UserDelivery, is_to_user, with_sender},
};
use crate::{
    live::RoomRule,
    live::Snapshot,
    telemetry,
    topics::room::{PublishError, RoomMessage},
};

/// How many messages with QoS 1 and 2 a client may send before they are acknowledged.
pub(super) const RECEIVE_MAXIMUM: u16 = 1_000;
/// How many topics a client may replace by numbers.
pub(super) const ALIAS_MAX: u16 = 100;

/// A topic that a client has published on. Most clients use the same one again, so its rights are checked once for each version of the settings.
pub(super) struct SentTopic {
    topic: Arc<str>,
    /// The same topic for Phoenix clients.
    channel: Topic,
    checked_with: Arc<Snapshot>,
}

/// A message that is not acknowledged yet. Acknowledgements keep the order of the messages (MQTT-4.6.0-2, MQTT-4.6.0-3).
#[derive(Debug)]
pub(super) struct PendingAck {
    packet_id: u16,
    kind: write::AckKind,
    /// `None` until the message was published.
    reason: Option<Reason>,
}

impl Turn<'_> {
    pub(super) fn publish(&mut self, key: usize, client: &Arc<MqttClient>, publish: Publish<'_>) {
        let Some(socket) = self.mqtt.socket(key) else { return };
        let known =
            socket.sent_topic.as_deref().filter(|sent| publish.alias.is_none() && *sent.topic == *publish.topic);
        let topic: Arc<str> = match known {
            Some(sent) => Arc::clone(&sent.topic),
            None => match resolve_alias(&mut socket.aliases, &publish) {
                Some(topic) => topic.into(),
                None => return self.close(key, Reason::InvalidTopicAlias),
            },
        };
        if let Some(packet_id) = publish.packet_id {
            let is_exactly_once = publish.qos == Qos::ExactlyOnce;
            let kind = if is_exactly_once { write::AckKind::PubRec } else { write::AckKind::PubAck };
            let mut state = client.session.state.lock();
            let is_repeated = is_exactly_once && !state.messages.receive(packet_id);
            let is_under_way = state.publishing.contains(&packet_id);
            let unreleased = state.messages.receiving();
            drop(state);
            let waiting = socket.acks.iter().filter(|ack| ack.kind == write::AckKind::PubAck).count();
            // Clients of version 3.1.1 do not know the limit.
            let max = if client.version == Version::V5 { usize::from(RECEIVE_MAXIMUM) } else { usize::from(u16::MAX) };
            if !is_repeated && waiting + unreleased > max {
                client.session.state.lock().messages.released(packet_id);
                return self.close(key, Reason::ReceiveMaximumExceeded);
            }
            socket.acks.push_back(PendingAck { packet_id, kind, reason: None });
            if is_repeated {
                // If the first attempt has not ended, it will answer. Otherwise only the acknowledgement was lost.
                if !is_under_way {
                    self.published(key, packet_id, Reason::Success);
                }
                return;
            }
        }
        COUNTERS.published.increment(1);
        let answer = match publish.forwarded() {
            Ok(properties) => self.publish_to(key, client, Arc::clone(&topic), properties, &publish),
            Err(error) => return self.violation(key, error),
        };
        let Some(result) = answer else { return };
        let reason = result.err().unwrap_or(Reason::Success);
        if reason.is_error() {
            self.refused(key, reason, "a message of an MQTT client is refused", &topic);
            if publish.qos == Qos::AtMostOnce || client.version == Version::V3 {
                dropped("refused", 1);
            }
        }
        if let Some(packet_id) = publish.packet_id {
            self.published(key, packet_id, reason);
        }
    }

    /// Publishes a message. `None`: the answer follows as a command.
    fn publish_to(
        &mut self,
        key: usize,
        client: &Arc<MqttClient>,
        topic: Arc<str>,
        properties: Bytes,
        publish: &Publish<'_>,
    ) -> Option<Result<(), Reason>> {
        let hub = Arc::clone(&self.mqtt.hub);
        let live = hub.parts.live.load();
        let is_known = |sent: &&SentTopic| Arc::ptr_eq(&sent.topic, &topic) && Arc::ptr_eq(&sent.checked_with, &live);
        let sent = self.mqtt.socket(key)?.sent_topic.as_deref().filter(is_known);
        if let Some(channel) = sent.map(|sent| sent.channel.clone()) {
            return self.publish_message(key, client, topic, Some(&channel), properties, publish);
        }
        let Some(name) = name_of(&topic).filter(|_| !topic.starts_with('$') && !has_too_many_levels(&topic)) else {
            return Some(Err(Reason::InvalidTopic));
        };
        match Topics(&live).may_send(&client.principal, &name) {
            Err(reason) => Some(Err(reason)),
            Ok(Place::Ticker(_)) => Some(Err(Reason::NotAuthorized)),
            Ok(Place::Room(rule)) => self.publish_to_room(key, client, &name, &rule, publish),
            Ok(Place::Messages) if is_to_user(&name) => {
                self.publish_to_user(key, client, topic, properties, publish).map(Err)
            }
            Ok(Place::Messages) => {
                let channel = Topic::new(&name).ok();
                if let (Some(socket), Some(channel)) = (self.mqtt.socket(key), &channel) {
                    let (topic, channel) = (Arc::clone(&topic), channel.clone());
                    socket.sent_topic = Some(Box::new(SentTopic { topic, channel, checked_with: live }));
                }
                self.publish_message(key, client, topic, channel.as_ref(), properties, publish)
            }
        }
    }

    /// Publishes a message that the client may send.
    fn publish_message(
        &self,
        key: usize,
        client: &Arc<MqttClient>,
        topic: Arc<str>,
        channel: Option<&Topic>,
        properties: Bytes,
        publish: &Publish<'_>,
    ) -> Option<Result<(), Reason>> {
        let hub = &self.mqtt.hub;
        let is_reply = hub.devices.published(&topic, publish.payload);
        let payload = Bytes::copy_from_slice(publish.payload);
        let published = move |count| match count {
            Ok(0) if !is_reply => Err(Reason::NoMatchingSubscribers),
            other => other.map(drop),
        };
        let message = self.message(topic, payload, properties, publish);
        match hub.publish_everywhere(message, Some(&client.session), channel) {
            Ok(count) => Some(published(count)),
            Err(sending) => {
                let sending = async move { published(sending.await) };
                self.answer_later(key, client, publish, sending);
                None
            }
        }
    }

    /// Sends a message to a user. `None`: the answer follows as a command.
    fn publish_to_user(
        &self,
        key: usize,
        client: &Arc<MqttClient>,
        topic: Arc<str>,
        properties: Bytes,
        publish: &Publish<'_>,
    ) -> Option<Reason> {
        let payload = match publish.retain && publish.payload.is_empty() {
            true => Some(Bytes::new()),
            false => with_sender(publish.payload, &client.principal),
        };
        let Some(payload) = payload else { return Some(Reason::InvalidPayload) };
        let sending =
            self.mqtt.hub.send_to_user(self.message(topic, payload, properties, publish), Some(&client.session));
        self.answer_later(key, client, publish, async move {
            match sending.await? {
                UserDelivery::Delivered | UserDelivery::Kept => Ok(()),
                UserDelivery::Offline => Err(Reason::NoMatchingSubscribers),
            }
        });
        None
    }

    fn message(&self, topic: Arc<str>, payload: Bytes, properties: Bytes, publish: &Publish<'_>) -> Message {
        let expires_at = publish.expiry.map(|seconds| self.mqtt.hub.after(seconds));
        Message::new(topic, payload, properties, publish.qos, publish.retain).expiring(expires_at)
    }

    /// Sends a message in a room. Its event is the user property `event`, or else the first one that the room sends to everyone.
    fn publish_to_room(
        &mut self,
        key: usize,
        client: &Arc<MqttClient>,
        name: &str,
        rule: &RoomRule,
        publish: &Publish<'_>,
    ) -> Option<Result<(), Reason>> {
        let named = publish.properties.user().find(|(property, _)| *property == "event").map(|(_, event)| event);
        let event = named.or(rule.broadcast.first().map(String::as_str));
        let Some(event) = event.filter(|event| rule.broadcast.iter().any(|allowed| allowed == event)) else {
            return Some(Err(Reason::NotAuthorized));
        };
        let Ok(topic) = Topic::new(name) else { return Some(Err(Reason::InvalidTopic)) };
        let payload = Bytes::copy_from_slice(publish.payload);
        let payload = canonical(&payload).map_or(Payload::Binary(payload), Payload::Json);
        let message = RoomMessage { event: event.into(), payload };
        // The room may accept it later, so a client of version 3.1.1 must send it again.
        let busy = if client.version == Version::V3 { Reason::ImplementationSpecific } else { Reason::QuotaExceeded };
        let sent = move |sent: Result<(), PublishError>| sent.map_err(|_| busy);
        match self.mqtt.hub.parts.rooms.publish(rule.history, &topic, message, None, Moment::now()) {
            Answer::Ready(answer) => Some(sent(answer)),
            Answer::Waiting(answer) => {
                self.answer_later(key, client, publish, async move { sent(answer.await) });
                None
            }
        }
    }

    /// Acknowledges a message when it was published.
    fn answer_later(
        &self,
        key: usize,
        client: &Arc<MqttClient>,
        publish: &Publish<'_>,
        sending: impl Future<Output = Result<(), Reason>> + Send + 'static,
    ) {
        let (queue, address) = (Arc::clone(&self.mqtt.queue), ConnectionAddress { key, number: client.number });
        let (hub, session) = (Arc::clone(&self.mqtt.hub), Arc::clone(&client.session));
        let exactly_once = publish.packet_id.filter(|_| publish.qos == Qos::ExactlyOnce);
        session.state.lock().publishing.extend(exactly_once);
        let packet_id = publish.packet_id;
        self.mqtt.handle.spawn(async move {
            let reason = sending.await.err().unwrap_or(Reason::Success);
            let Some(packet_id) = packet_id else { return };
            let answer = Command::Published { packet_id, reason };
            if exactly_once.is_none() {
                queue.send((address, answer));
                return;
            }
            // The client may have connected again and repeated the message.
            let mut state = session.state.lock();
            state.publishing.retain(|known| *known != packet_id);
            if reason.is_error() {
                state.messages.released(packet_id);
            }
            hub.command(&state, answer);
        });
    }

    /// A message was published, or refused, after a while.
    pub(super) fn published_later(&mut self, key: usize, packet_id: u16, reason: Reason) {
        if reason.is_error()
            && let Some(client) = self.mqtt.socket(key).map(|socket| Arc::clone(&socket.client))
        {
            let from = format_args!("from {:?} at {}", client.session.id.client_id, client.peer);
            telemetry::refused(refused(reason), "a message of an MQTT client is refused", &from);
            if client.version == Version::V3 {
                dropped("refused", 1);
            }
        }
        self.published(key, packet_id, reason);
    }

    /// Acknowledges a message, and those after it that were published before.
    pub(super) fn published(&mut self, key: usize, packet_id: u16, reason: Reason) {
        let is_node_full = self.mqtt.hub.has_too_many_messages();
        let Some(socket) = self.mqtt.socket(key) else { return };
        let client = Arc::clone(&socket.client);
        let waiting = socket.acks.iter_mut().find(|ack| ack.packet_id == packet_id && ack.reason.is_none());
        if let Some(ack) = waiting {
            ack.reason = Some(reason);
        }
        let mut has_received = false;
        while let Some(&PendingAck { packet_id, kind, reason: Some(reason) }) = socket.acks.front() {
            socket.acks.pop_front();
            let is_lost = client.version == Version::V3 && is_temporary(reason, is_node_full);
            if kind == write::AckKind::PubRec && reason.is_error() && (client.version == Version::V5 || is_lost) {
                // The client will not release it.
                client.session.state.lock().messages.released(packet_id);
            }
            if is_lost {
                // Version 3.1.1 knows no other way to tell the client that it must send the message again.
                return self.close(key, reason);
            }
            has_received |= kind == write::AckKind::PubRec;
            self.worker.push(key, client.frame(write::ack(client.version, kind, packet_id, reason)));
        }
        if has_received {
            self.mqtt.hub.save_qos_2(&client.session);
        }
    }

    /// The client knows that its message with QoS 2 has arrived.
    pub(super) fn released(&mut self, key: usize, client: &MqttClient, ack: Ack) {
        let was_known = client.session.state.lock().messages.released(ack.packet_id);
        let reason = if was_known { Reason::Success } else { Reason::PacketIdNotFound };
        self.mqtt.hub.save_qos_2(&client.session);
        let complete = write::ack(client.version, write::AckKind::PubComp, ack.packet_id, reason);
        self.worker.push(key, client.frame(complete));
    }
}

/// Whether the node may soon accept a message that it refuses now. If only its topic or its user has no room, the next messages must not wait.
fn is_temporary(reason: Reason, is_node_full: bool) -> bool {
    match reason {
        Reason::QuotaExceeded => is_node_full,
        Reason::ImplementationSpecific | Reason::ServerBusy => true,
        _ => false,
    }
}

/// The topic of a message. `None` if its number stands for nothing.
fn resolve_alias(aliases: &mut Vec<Option<Box<str>>>, publish: &Publish<'_>) -> Option<String> {
    let Some(alias) = publish.alias else { return Some(publish.topic.to_owned()) };
    if alias == 0 || alias > ALIAS_MAX {
        return None;
    }
    let index = usize::from(alias) - 1;
    if publish.topic.is_empty() {
        return Some(aliases.get(index)?.as_deref()?.to_owned());
    }
    if aliases.len() <= index {
        aliases.resize_with(index + 1, || None);
    }
    aliases[index] = Some(publish.topic.into());
    Some(publish.topic.to_owned())
}
