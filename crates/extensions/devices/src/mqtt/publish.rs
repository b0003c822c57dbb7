//! Handles the messages that clients publish.

use std::sync::Arc;

use bytes::Bytes;
use tickwire_access::settings::{ActiveSettings, RoomRule};
use tickwire_broker::{Destination, Receiving, Refusal};
use tickwire_mqtt::{Ack, Message, Publish, Qos, Reason, Version, write};
use tickwire_pubsub::Topic;
use tickwire_runtime::telemetry;

use super::{client::MqttClient, live_topics::origin_of, protocol::Turn};
use crate::{
    messages::{RoomSender, TopicRules, is_to_user, name_of, room_event, with_sender},
    metrics::{COUNTERS, dropped, refused},
};

/// How many messages with QoS 1 and 2 a client may send before they are acknowledged.
pub(super) const RECEIVE_MAXIMUM: u16 = 1_000;
/// How many topic aliases a client may define.
pub(super) const ALIAS_MAX: u16 = 100;

/// By default, a Mosquitto bridge publishes its status below this topic. Clients cannot publish there, but
/// disconnecting a bridge for it would lock the bridge out.
const BRIDGE_REPORTS: &str = "$SYS/";

/// The last topic on which a client has published. Most clients reuse it, so its permission check is cached until the
/// settings change.
pub(super) struct SentTopic {
    topic: Arc<str>,
    /// The same topic for Phoenix clients, if they have a name for it.
    channel: Option<Topic>,
    checked_with: Arc<ActiveSettings>,
}

/// A message that is not acknowledged yet. Acknowledgements keep the order of the messages (MQTT-4.6.0-2,
/// MQTT-4.6.0-3).
#[derive(Debug)]
pub(super) struct PendingAck {
    packet_id: u16,
    kind: write::AckKind,
    /// Whether its topic begins with [`BRIDGE_REPORTS`].
    is_bridge_report: bool,
    /// `None` until the message was published.
    reason: Option<Reason>,
}

/// The outcome of a PUBLISH.
#[derive(Debug, Clone, Copy)]
struct Verdict {
    reason: Reason,
    /// Why the broker has not taken it.
    refusal: Option<Refusal>,
}

impl From<Reason> for Verdict {
    fn from(reason: Reason) -> Self {
        Self { reason, refusal: None }
    }
}

impl From<Result<usize, Refusal>> for Verdict {
    fn from(result: Result<usize, Refusal>) -> Self {
        let reason = match result {
            Ok(0) => Reason::NoMatchingSubscribers,
            Ok(_) => Reason::Success,
            Err(Refusal::NoRoom | Refusal::NodeFull) => Reason::QuotaExceeded,
            Err(Refusal::Guard) => Reason::NotAuthorized,
            Err(Refusal::Unreachable | Refusal::Leaving) => Reason::ImplementationSpecific,
        };
        Self { reason, refusal: result.err() }
    }
}

impl Turn<'_> {
    pub(super) fn publish(&mut self, key: usize, client: &MqttClient, publish: Publish<'_>) {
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
            // Some libraries ignore the limit with QoS 1. They must not be disconnected when a slow subscriber delays
            // their acknowledgements.
            let unanswered = if is_exactly_once { client.connection.unreleased_besides(packet_id) + 1 } else { 0 };
            // Clients of version 3.1.1 do not know the limit.
            let max = usize::from(if client.version == Version::V5 { RECEIVE_MAXIMUM } else { u16::MAX });
            if unanswered > max || socket.acks.len() > usize::from(u16::MAX) {
                return self.close(key, Reason::ReceiveMaximumExceeded);
            }
            let kind = if is_exactly_once { write::AckKind::PubRec } else { write::AckKind::PubAck };
            let is_bridge_report = topic.starts_with(BRIDGE_REPORTS);
            socket.acks.push_back(PendingAck { packet_id, kind, is_bridge_report, reason: None });
        }
        COUNTERS.published.increment(1);
        let properties = match publish.forwarded() {
            Ok(properties) => properties,
            Err(error) => return self.violation(key, error),
        };
        let expires_at = publish.expiry.map(|seconds| self.mqtt.devices.broker.after(seconds));
        let payload = Bytes::copy_from_slice(publish.payload);
        let message = Message::new(Arc::clone(&topic), payload, properties, publish.qos, publish.retain);
        let Some(verdict) = self.publish_to(key, client, message.expiring(expires_at), &publish) else { return };
        if verdict.reason.is_error() {
            let cause = verdict.refusal.map(|refusal| format!("{topic} ({})", refusal.with_settings()));
            self.refused(
                key,
                verdict.reason,
                "a message of an MQTT client is refused",
                cause.as_deref().unwrap_or(&topic),
            );
            if publish.qos == Qos::AtMostOnce || client.version == Version::V3 {
                dropped("refused", 1);
            }
        }
        if let Some(packet_id) = publish.packet_id {
            self.published(key, packet_id, verdict.reason);
        }
    }

    /// Publishes a message if the client may. `None`: the response follows as a signal, or the connection has ended.
    fn publish_to(
        &mut self,
        key: usize,
        client: &MqttClient,
        mut message: Message,
        publish: &Publish<'_>,
    ) -> Option<Verdict> {
        let settings = self.mqtt.devices.settings();
        let topic = Arc::clone(&message.topic);
        let is_known =
            |sent: &&SentTopic| Arc::ptr_eq(&sent.topic, &topic) && Arc::ptr_eq(&sent.checked_with, &settings);
        let sent = self.mqtt.socket(key)?.sent_topic.as_deref().filter(is_known);
        if let Some(channel) = sent.map(|sent| sent.channel.clone()) {
            return self.pass_on(client, message, publish, Destination::Subscribers(channel.as_ref()));
        }
        match TopicRules(&settings).may_publish(&client.principal, &topic) {
            Err(reason) => Some(reason.into()),
            Ok((name, Some(rule))) => self.publish_to_room(client, &name, &rule, message, publish),
            Ok((name, None)) if is_to_user(&name) => {
                if !(message.retain && message.is_empty()) {
                    let Some(payload) = with_sender(publish.payload, &client.principal) else {
                        return Some(Reason::InvalidPayload.into());
                    };
                    message.payload = payload;
                }
                self.pass_on(client, message, publish, Destination::User)
            }
            Ok((_, None)) => {
                let channel = name_of(&topic).and_then(|name| Topic::new(&name).ok());
                let sent = SentTopic { topic: Arc::clone(&topic), channel: channel.clone(), checked_with: settings };
                self.mqtt.socket(key)?.sent_topic = Some(Box::new(sent));
                self.pass_on(client, message, publish, Destination::Subscribers(channel.as_ref()))
            }
        }
    }

    /// Gives the broker a message that the client may send.
    fn pass_on(
        &self,
        client: &MqttClient,
        message: Message,
        publish: &Publish<'_>,
        to: Destination<'_>,
    ) -> Option<Verdict> {
        match client.connection.publish(message, publish.packet_id, to) {
            Receiving::Done(result) => return Some(result.into()),
            Receiving::Running(sending) => self.mqtt.handle.spawn(sending),
            Receiving::Repeated | Receiving::Closed => {}
        }
        None
    }

    /// Sends a message in a room. Its event is the user property `event`, or else the first one that the room sends to
    /// everyone.
    fn publish_to_room(
        &self,
        client: &MqttClient,
        name: &str,
        rule: &RoomRule,
        message: Message,
        publish: &Publish<'_>,
    ) -> Option<Verdict> {
        let named = publish.properties.user().find(|(property, _)| *property == "event").map(|(_, event)| event);
        let Some(event) = room_event(rule, named) else { return Some(Reason::NotAuthorized.into()) };
        let Ok(topic) = Topic::new(name) else { return Some(Reason::InvalidTopic.into()) };
        // Rooms retain nothing. Clients that cannot be told so still reach the room.
        if publish.retain && publish.packet_id.is_some() && client.version == Version::V5 {
            return Some(Reason::ImplementationSpecific.into());
        }
        let from =
            RoomSender { principal: &client.principal, address: client.peer.ip(), origin: Some(origin_of(client)) };
        let to_room = |message: &Message| self.mqtt.devices.send_in_room(rule, &topic, event, &message.payload, from);
        self.pass_on(client, message, publish, Destination::Gateway(&to_room))
    }

    /// Handles the result of a message that had to wait for other nodes or the store.
    pub(super) fn published_later(&mut self, key: usize, packet_id: u16, result: Result<usize, Refusal>) {
        let verdict = Verdict::from(result);
        if let (Err(refusal), Some(socket)) = (result, self.mqtt.socket(key)) {
            let client = &socket.client;
            let cause = refusal.with_settings();
            let from = format_args!("from {:?} at {}: {cause}", client.connection.id().client_id, client.peer);
            telemetry::refused(refused(verdict.reason), "a message of an MQTT client is refused", &from);
            if client.version == Version::V3 {
                dropped("refused", 1);
            }
        }
        self.published(key, packet_id, verdict.reason);
    }

    /// Records the result of a message, and sends all acknowledgements that no earlier message holds up.
    fn published(&mut self, key: usize, packet_id: u16, reason: Reason) {
        let Some(socket) = self.mqtt.socket(key) else { return };
        for ack in socket.acks.iter_mut().filter(|ack| ack.packet_id == packet_id && ack.reason.is_none()) {
            ack.reason = Some(reason);
            // The duplicates of a message with QoS 2 share its result.
            if ack.kind == write::AckKind::PubAck {
                break;
            }
        }
        let client = &socket.client;
        while let Some(&PendingAck { packet_id, kind, is_bridge_report, reason: Some(reason) }) = socket.acks.front() {
            socket.acks.pop_front();
            if client.version == Version::V3 && reason.is_error() && !is_bridge_report {
                // Version 3.1.1 has no negative acknowledgement, and a positive one would make the client discard the
                // message (MQTT-3.3.5-2, MQTT-4.3.2-2).
                return self.close(key, reason);
            }
            if kind == write::AckKind::PubRec && reason.is_error() && client.version == Version::V5 {
                // A client sends no PUBREL for a refused message.
                client.connection.release(packet_id);
            }
            self.worker.push(key, client.frame(write::ack(client.version, kind, packet_id, reason)));
        }
    }

    /// Handles PUBREL, after which the client will not resend its message with QoS 2.
    pub(super) fn released(&mut self, key: usize, client: &MqttClient, ack: Ack) {
        let Some(was_known) = client.connection.release(ack.packet_id) else { return };
        let reason = if was_known { Reason::Success } else { Reason::PacketIdNotFound };
        let complete = write::ack(client.version, write::AckKind::PubComp, ack.packet_id, reason);
        self.worker.push(key, client.frame(complete));
    }
}

/// The topic of a message. `None` if its alias is invalid or undefined.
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
