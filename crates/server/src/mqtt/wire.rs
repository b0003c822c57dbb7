//! The messages between the MQTT parts of two nodes.

use std::{sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use tickwire_market::Symbol;
use tickwire_mqtt::{Filter, Message, Qos, Queued, Reason, SavedSession, SubscribeOptions, Version, Will};
use tickwire_proto::mesh::v1::{self as pb, server_mqtt_request, server_mqtt_response};
use tickwire_pubsub::{
    Lane, NodeId,
    requests::{Notice, Request, write_message},
};

use super::{
    devices::CommandOutcome,
    drain::KeptSession,
    missed::Kept,
    session::{FormerNode, SessionId},
    subscriptions::Subscribed,
};
use crate::auth::SavedRights;

/// A request to the MQTT part of another node.
#[derive(Debug, Clone)]
pub(crate) enum MqttRequest {
    /// Give a message to the subscribers and stored sessions of the node.
    Publish(WireMessage),
    /// Hand over a session, because the asking node has it too.
    Take(Take),
    /// Remember the directory keys of the asking node. `is_first` replaces all that was known.
    Announce { is_first: bool, added: Vec<u64>, removed: Vec<u64> },
    /// Read the retained messages after a topic.
    Retained { after: String },
    /// Send a command to a device of the node.
    Command { device: String, payload: Bytes, wants_reply: bool, deadline: Duration },
    /// Read the names of the connected devices.
    Devices,
    /// Continue the session of a client that is offline.
    Keep(Box<KeptSession>),
    /// Read the messages that a node has missed, after a position.
    Missed { node: NodeId, kept: Kept, after: u64 },
    /// Read the symbols that the node owns, unless their fingerprint is known.
    Symbols { known: u64 },
    /// Keep a message for a user who is not connected, unless so many wait.
    KeepForUser { user: String, message: WireMessage, messages_max: usize },
}

/// A node has the session of a client, and asks another one for its copy.
#[derive(Debug, Clone)]
pub(crate) struct Take {
    pub(super) id: SessionId,
    /// When the client connected to the asking node.
    pub(super) connected_us: i64,
    /// The client connects now, so this is its newest connection whatever the clocks say.
    pub(super) is_connecting: bool,
    pub(super) is_connected: bool,
    /// The asking node has taken the session before, and only needs later messages.
    pub(super) has_taken: bool,
}

/// The answer to a [`MqttRequest`].
#[derive(Debug, Clone)]
pub(crate) enum MqttAnswer {
    /// The number of subscribers that have the message.
    Receivers(u64),
    /// The message was not taken.
    Refused(Reason),
    /// The session, if there was one.
    Session(Option<MovedSession>),
    /// The client has a newer connection there.
    Newer,
    Confirmed,
    Retained(Vec<WireMessage>),
    Command(CommandOutcome),
    Devices(Vec<String>),
    /// The next messages that a node has missed, and the position of the last one.
    Missed {
        messages: Vec<WireMessage>,
        last: u64,
    },
    /// Other nodes have the sessions of this one.
    Leaving,
    Symbols(Vec<Symbol>),
}

/// A session on its way to another node.
#[derive(Debug, Clone, Default)]
pub(crate) struct MovedSession {
    pub(super) subscriptions: Vec<Subscribed>,
    pub(super) messages: SavedSession,
    /// When the client connected last, in microseconds since the Unix epoch.
    pub(super) connected_us: i64,
    pub(super) former_node: Option<Arc<FormerNode>>,
}

/// A message between nodes. Clocks of nodes differ, so it has the time until its expiry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WireMessage(pub(super) pb::ServerMqttMessage);

impl PartialEq for MqttRequest {
    fn eq(&self, other: &Self) -> bool {
        to_request(self) == to_request(other)
    }
}

impl Eq for MqttRequest {}

impl PartialEq for MqttAnswer {
    fn eq(&self, other: &Self) -> bool {
        to_response(self) == to_response(other)
    }
}

impl Eq for MqttAnswer {}

impl Request for MqttRequest {
    type Answer = MqttAnswer;
    const NUMBER: u32 = 15;
    const ANSWER_NUMBER: u32 = 14;

    fn lane(&self) -> Lane {
        match self {
            // Large messages must not delay interest and claims.
            Self::Retained { .. } | Self::Devices | Self::Symbols { .. } | Self::Keep(_) | Self::Missed { .. } => {
                Lane::Bulk
            }
            // Messages from clients use a lane that reports loss.
            Self::Publish(_) | Self::Command { .. } | Self::KeepForUser { .. } => Lane::Ingest,
            // Interest uses this lane too, so the other node knows all that was announced before.
            Self::Announce { .. } | Self::Take(_) => Lane::Control,
        }
    }

    fn encode(&self, body: &mut BytesMut) {
        write_message(&to_request(self), body);
    }

    fn decode(body: Bytes) -> Option<Self> {
        from_request(pb::ServerMqttRequest::decode(body).ok()?)
    }

    fn encode_answer(answer: &Self::Answer, body: &mut BytesMut) {
        write_message(&to_response(answer), body);
    }

    fn decode_answer(body: Bytes) -> Option<Self::Answer> {
        from_response(pb::ServerMqttResponse::decode(body).ok()?)
    }
}

/// As a notice, it is a message with QoS 0 for the clients of the node.
impl Notice for WireMessage {
    const NUMBER: u32 = 3;

    fn lane(&self) -> Lane {
        Lane::Publish
    }

    fn encode(&self, body: &mut BytesMut) {
        write_message(&self.0, body);
    }

    fn decode(body: Bytes) -> Option<Self> {
        pb::ServerMqttMessage::decode(body).ok().map(Self)
    }
}

impl WireMessage {
    /// `now` is the time to which the expiry of messages refers on this node.
    pub(super) fn new(message: &Message, now: u64) -> Self {
        Self(pb::ServerMqttMessage {
            topic: message.topic.to_string(),
            payload: message.payload.clone(),
            properties: message.properties.clone(),
            qos: message.qos as u32,
            retain: message.retain,
            expires_in_ms: message.expires_at.map_or(0, |at| at.saturating_sub(now).max(1)),
            published_us: message.published_us,
            number: 0,
        })
    }

    /// With the number that recognises repetitions.
    pub(super) fn numbered(message: &Message, now: u64, number: u64) -> Self {
        let Self(message) = Self::new(message, now);
        Self(pb::ServerMqttMessage { number, ..message })
    }

    pub(super) fn into_message(self, now: u64) -> Option<Message> {
        let Self(message) = self;
        let expires_at = (message.expires_in_ms > 0).then(|| now + message.expires_in_ms);
        let qos = qos(message.qos)?;
        let built = Message::new(message.topic.into(), message.payload, message.properties, qos, message.retain);
        Some(built.published_at(message.published_us).expiring(expires_at))
    }
}

fn qos(level: u32) -> Option<Qos> {
    Qos::new(u8::try_from(level).ok()?)
}

fn to_request(request: &MqttRequest) -> pb::ServerMqttRequest {
    use server_mqtt_request::Body;
    let body = match request {
        MqttRequest::Publish(message) => Body::Publish(message.0.clone()),
        MqttRequest::Take(take) => Body::Take(pb::ServerMqttTake {
            owner: take.id.owner.to_string(),
            client_id: take.id.client_id.to_string(),
            connected_us: take.connected_us,
            is_connecting: take.is_connecting,
            is_connected: take.is_connected,
            has_taken: take.has_taken,
        }),
        MqttRequest::Announce { is_first, added, removed } => Body::Announce(pb::ServerMqttAnnounce {
            is_first: *is_first,
            added: added.clone(),
            removed: removed.clone(),
        }),
        MqttRequest::Retained { after } => Body::Retained(pb::ServerMqttRetainedRequest { after: after.clone() }),
        MqttRequest::Command { device, payload, wants_reply, deadline } => Body::Command(pb::ServerMqttCommand {
            device: device.clone(),
            payload: payload.clone(),
            wants_reply: *wants_reply,
            deadline_ms: u64::try_from(deadline.as_millis()).unwrap_or(u64::MAX),
        }),
        MqttRequest::Devices => Body::Devices(true),
        MqttRequest::Symbols { known } => Body::Symbols(*known),
        MqttRequest::Keep(kept) => Body::Keep(to_kept(kept)),
        MqttRequest::Missed { node, kept, after } => Body::Missed(pb::ServerMqttMissedRequest {
            node: Some(to_node(node)),
            only_on_their_way: *kept == Kept::OnTheirWay,
            after: *after,
        }),
        MqttRequest::KeepForUser { user, message, messages_max } => Body::KeepForUser(pb::ServerMqttKeepForUser {
            user: user.clone(),
            message: Some(message.0.clone()),
            messages_max: *messages_max as u64,
        }),
    };
    pb::ServerMqttRequest { body: Some(body) }
}

fn from_request(request: pb::ServerMqttRequest) -> Option<MqttRequest> {
    use server_mqtt_request::Body;
    Some(match request.body? {
        Body::Publish(message) => MqttRequest::Publish(WireMessage(message)),
        Body::Take(take) => MqttRequest::Take(Take {
            id: SessionId { owner: take.owner.into(), client_id: take.client_id.into() },
            connected_us: take.connected_us,
            is_connecting: take.is_connecting,
            is_connected: take.is_connected,
            has_taken: take.has_taken,
        }),
        Body::Announce(pb::ServerMqttAnnounce { is_first, added, removed }) => {
            MqttRequest::Announce { is_first, added, removed }
        }
        Body::Retained(pb::ServerMqttRetainedRequest { after }) => MqttRequest::Retained { after },
        Body::Command(pb::ServerMqttCommand { device, payload, wants_reply, deadline_ms }) => {
            MqttRequest::Command { device, payload, wants_reply, deadline: Duration::from_millis(deadline_ms) }
        }
        Body::Devices(_) => MqttRequest::Devices,
        Body::Symbols(known) => MqttRequest::Symbols { known },
        Body::Keep(kept) => MqttRequest::Keep(Box::new(from_kept(kept)?)),
        Body::Missed(pb::ServerMqttMissedRequest { node, only_on_their_way, after }) => MqttRequest::Missed {
            node: from_node(&node?),
            kept: if only_on_their_way { Kept::OnTheirWay } else { Kept::All },
            after,
        },
        Body::KeepForUser(pb::ServerMqttKeepForUser { user, message, messages_max }) => MqttRequest::KeepForUser {
            user,
            message: WireMessage(message?),
            messages_max: usize::try_from(messages_max).unwrap_or(usize::MAX),
        },
    })
}

pub(super) fn to_node(node: &NodeId) -> pb::ServerMqttNode {
    pb::ServerMqttNode { name: node.name.to_string(), incarnation: node.incarnation }
}

pub(super) fn from_node(node: &pb::ServerMqttNode) -> NodeId {
    NodeId::new(&node.name, node.incarnation)
}

pub(super) fn to_kept(kept: &KeptSession) -> pb::ServerMqttKeep {
    pb::ServerMqttKeep {
        owner: kept.id.owner.to_string(),
        client_id: kept.id.client_id.to_string(),
        session: Some(to_session(&kept.session)),
        expires_in_ms: kept.expires_in_ms,
        connected_us: kept.session.connected_us,
        may_use_devices: kept.rights.may_use_devices,
        allow: kept.rights.allow.clone(),
        will: kept.will.as_deref().map(to_will),
    }
}

pub(super) fn to_will(will: &Will) -> pb::ServerMqttWill {
    pb::ServerMqttWill {
        message: Some(WireMessage::new(&will.message, 0).0),
        delay_s: will.delay,
        expires_in_s: will.expiry.unwrap_or(0),
    }
}

pub(super) fn from_will(will: pb::ServerMqttWill) -> Option<Will> {
    Some(Will {
        message: WireMessage(will.message?).into_message(0)?,
        delay: will.delay_s,
        expiry: Some(will.expires_in_s).filter(|seconds| *seconds > 0),
    })
}

pub(super) fn from_kept(kept: pb::ServerMqttKeep) -> Option<KeptSession> {
    Some(KeptSession {
        id: SessionId { owner: kept.owner.into(), client_id: kept.client_id.into() },
        session: from_session(kept.session?)?,
        expires_in_ms: kept.expires_in_ms,
        rights: SavedRights { may_use_devices: kept.may_use_devices, allow: kept.allow },
        will: kept.will.and_then(from_will).map(Arc::new),
    })
}

fn to_response(answer: &MqttAnswer) -> pb::ServerMqttResponse {
    use server_mqtt_response::Body;
    let body = match answer {
        MqttAnswer::Receivers(count) => Body::Receivers(*count),
        MqttAnswer::Refused(reason) => Body::Refused(reason.code().into()),
        MqttAnswer::Session(session) => Body::Session(session.as_ref().map(to_session).unwrap_or_default()),
        MqttAnswer::Newer => Body::Newer(true),
        MqttAnswer::Confirmed => Body::Confirmed(true),
        MqttAnswer::Retained(messages) => Body::Retained(pb::ServerMqttRetained {
            messages: messages.iter().map(|message| message.0.clone()).collect(),
        }),
        MqttAnswer::Command(outcome) => Body::Command(to_outcome(outcome)),
        MqttAnswer::Devices(names) => Body::Devices(pb::ServerMqttDevices { names: names.clone() }),
        MqttAnswer::Missed { messages, last } => Body::Missed(pb::ServerMqttMissed {
            messages: messages.iter().map(|message| message.0.clone()).collect(),
            last: *last,
        }),
        MqttAnswer::Leaving => Body::Leaving(true),
        MqttAnswer::Symbols(symbols) => Body::Symbols(pb::ServerMqttSymbols {
            symbols: symbols.iter().map(|symbol| symbol.as_str().to_owned()).collect(),
        }),
    };
    pb::ServerMqttResponse { body: Some(body) }
}

fn from_response(response: pb::ServerMqttResponse) -> Option<MqttAnswer> {
    use server_mqtt_response::Body;
    Some(match response.body? {
        Body::Receivers(count) => MqttAnswer::Receivers(count),
        // Newer versions may have other reasons.
        Body::Refused(_) => MqttAnswer::Refused(Reason::QuotaExceeded),
        Body::Session(session) if !session.exists => MqttAnswer::Session(None),
        Body::Session(session) => MqttAnswer::Session(Some(from_session(session)?)),
        Body::Newer(_) => MqttAnswer::Newer,
        Body::Confirmed(_) => MqttAnswer::Confirmed,
        Body::Retained(pb::ServerMqttRetained { messages }) => {
            MqttAnswer::Retained(messages.into_iter().map(WireMessage).collect())
        }
        Body::Command(outcome) => MqttAnswer::Command(from_outcome(outcome)?),
        Body::Devices(pb::ServerMqttDevices { names }) => MqttAnswer::Devices(names),
        Body::Missed(pb::ServerMqttMissed { messages, last }) => {
            MqttAnswer::Missed { messages: messages.into_iter().map(WireMessage).collect(), last }
        }
        Body::Leaving(_) => MqttAnswer::Leaving,
        Body::Symbols(pb::ServerMqttSymbols { symbols }) => {
            MqttAnswer::Symbols(symbols.iter().filter_map(|symbol| Symbol::new(symbol).ok()).collect())
        }
    })
}

fn to_outcome(outcome: &CommandOutcome) -> pb::ServerMqttCommandOutcome {
    use pb::server_mqtt_command_outcome::Outcome;
    let (outcome, reply) = match outcome {
        CommandOutcome::Sent => (Outcome::Sent, Bytes::new()),
        CommandOutcome::Delivered => (Outcome::Delivered, Bytes::new()),
        CommandOutcome::Replied(reply) => (Outcome::Replied, reply.clone()),
        CommandOutcome::Timeout => (Outcome::Timeout, Bytes::new()),
        CommandOutcome::Offline => (Outcome::Offline, Bytes::new()),
        CommandOutcome::QueueFull => (Outcome::QueueFull, Bytes::new()),
        CommandOutcome::Unreachable => (Outcome::Unspecified, Bytes::new()),
    };
    pb::ServerMqttCommandOutcome { outcome: outcome.into(), reply }
}

fn from_outcome(outcome: pb::ServerMqttCommandOutcome) -> Option<CommandOutcome> {
    use pb::server_mqtt_command_outcome::Outcome;
    Some(match outcome.outcome() {
        Outcome::Sent => CommandOutcome::Sent,
        Outcome::Delivered => CommandOutcome::Delivered,
        Outcome::Replied => CommandOutcome::Replied(outcome.reply),
        Outcome::Timeout => CommandOutcome::Timeout,
        Outcome::Offline => CommandOutcome::Offline,
        Outcome::QueueFull => CommandOutcome::QueueFull,
        Outcome::Unspecified => return None,
    })
}

/// The expiry of these messages refers to the time at which they are encoded and decoded, so the way between nodes does not count.
fn to_session(session: &MovedSession) -> pb::ServerMqttSession {
    let queued = |packet_id: u16, queued: &Queued| to_queued(packet_id, queued, 0);
    let SavedSession { sent, waiting, received } = &session.messages;
    let sent = sent.iter().map(|(packet_id, message)| match message {
        Some(message) => queued(*packet_id, message),
        None => pb::server_mqtt_session::Queued { packet_id: u32::from(*packet_id), ..Default::default() },
    });
    pb::ServerMqttSession {
        subscriptions: session
            .subscriptions
            .iter()
            .map(|subscribed| pb::server_mqtt_session::Subscription {
                filter: subscribed.filter.as_str().to_owned(),
                options: subscribed.options.to_byte().into(),
                number: subscribed.number.unwrap_or(0),
            })
            .collect(),
        queued: sent.chain(waiting.iter().map(|message| queued(0, message))).collect(),
        received: received.iter().map(|packet_id| u32::from(*packet_id)).collect(),
        exists: true,
        connected_us: session.connected_us,
        former_node: session.former_node.as_ref().map(|former| to_node(&former.node)),
        has_all_of_former_node: session.former_node.as_ref().is_some_and(|former| former.has_all),
    }
}

/// A message that waits in a session. The packet identifier is 0 if it was not sent.
pub(super) fn to_queued(packet_id: u16, queued: &Queued, now: u64) -> pb::server_mqtt_session::Queued {
    pb::server_mqtt_session::Queued {
        message: Some(WireMessage::new(&queued.message, now).0),
        qos: queued.qos as u32,
        retain: queued.retain,
        numbers: queued.subscription_ids.to_vec(),
        packet_id: packet_id.into(),
    }
}

/// The packet identifier and the message. Without a message, only the end of the delivery is missing.
pub(super) fn from_queued(queued: pb::server_mqtt_session::Queued, now: u64) -> Option<(u16, Option<Queued>)> {
    let pb::server_mqtt_session::Queued { message, qos: level, retain, numbers, packet_id } = queued;
    let queued = match message {
        None => None,
        Some(message) => Some(Queued {
            message: Arc::new(WireMessage(message).into_message(now)?),
            qos: qos(level)?,
            retain,
            subscription_ids: numbers.into(),
        }),
    };
    Some((u16::try_from(packet_id).ok()?, queued))
}

fn from_session(session: pb::ServerMqttSession) -> Option<MovedSession> {
    let mut messages = SavedSession::default();
    for queued in session.queued {
        match from_queued(queued, 0)? {
            (0, Some(queued)) => messages.waiting.push(queued),
            (0, None) => return None,
            (packet_id, queued) => messages.sent.push((packet_id, queued)),
        }
    }
    messages.received = session.received.into_iter().map(u16::try_from).collect::<Result<_, _>>().ok()?;
    let subscriptions = session.subscriptions.into_iter().map(|subscription| {
        Some(Subscribed {
            filter: Filter::new(&subscription.filter).ok()?,
            options: SubscribeOptions::read(Version::V5, u8::try_from(subscription.options).ok()?).ok()?,
            number: Some(subscription.number).filter(|number| *number > 0),
        })
    });
    let subscriptions = subscriptions.collect::<Option<_>>()?;
    let has_all = session.has_all_of_former_node;
    let former_node = session.former_node.map(|node| Arc::new(FormerNode { node: from_node(&node), has_all }));
    Some(MovedSession { subscriptions, messages, connected_us: session.connected_us, former_node })
}

#[cfg(test)]
mod tests {
    use tickwire_mqtt::RetainHandling;

    use super::*;

    #[test]
    fn session_arrives_as_it_was_sent() {
        let message = Message::new("a/b".into(), Bytes::from_static(b"x"), Bytes::new(), Qos::ExactlyOnce, true);
        let queued = Queued {
            message: Arc::new(message.published_at(7)),
            qos: Qos::AtLeastOnce,
            retain: true,
            subscription_ids: [5].into_iter().collect(),
        };
        let options = SubscribeOptions {
            qos: Qos::ExactlyOnce,
            no_local: true,
            retain_as_published: false,
            retain_handling: RetainHandling::IfNew,
        };
        let session = MovedSession {
            subscriptions: vec![Subscribed { filter: Filter::new("a/#").unwrap(), options, number: Some(5) }],
            messages: SavedSession {
                sent: vec![(3, Some(queued.clone())), (4, None)],
                waiting: vec![queued],
                received: vec![9],
            },
            connected_us: 7,
            former_node: Some(Arc::new(FormerNode { node: NodeId::new("a", 1), has_all: true })),
        };
        let answer = MqttAnswer::Session(Some(session));
        let Some(MqttAnswer::Session(Some(arrived))) = from_response(to_response(&answer)) else { panic!() };
        assert_eq!(arrived.subscriptions[0].options, options);
        assert_eq!((arrived.messages.sent.len(), arrived.messages.waiting.len()), (2, 1));
        assert_eq!(MqttAnswer::Session(Some(arrived)), answer);
        assert_eq!(from_response(to_response(&MqttAnswer::Session(None))), Some(MqttAnswer::Session(None)));
    }
}
