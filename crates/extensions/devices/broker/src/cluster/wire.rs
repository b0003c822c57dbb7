//! The bytes of the requests between brokers.

use std::{sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use tickwire_proto::mesh::v1::{self as pb, server_mqtt_request, server_mqtt_response, server_mqtt_session};
use tickwire_pubsub::{
    Lane, NodeId,
    requests::{self, Notice, write_message},
};

use super::{
    Answer, DirectoryKey, Request, WireMessage,
    missed::Kept,
    requests::{Claim, Forward},
};
use crate::{
    CommandOutcome, Filter, Message, MessageId, Qos, Queued, Refusal, RetainHandling, SavedPermissions, SavedSession,
    SessionId, Subscribed, Will,
    broker::millis,
    clients::{FormerNode, LastWill, Lineage, RETURN_TIME_MS, Rank, SessionCopy, WillDoubt},
    routing::{Command, Routed},
    session::{Receipt, ReceiptStage},
};

/// The reason codes of MQTT 5 for refusals.
const SERVER_BUSY: u32 = 0x89;
const QUOTA_EXCEEDED: u32 = 0x97;

impl requests::Request for Request {
    type Answer = Answer;
    const NUMBER: u32 = 15;
    const ANSWER_NUMBER: u32 = 14;

    fn lane(&self) -> Lane {
        match self {
            Self::Announce { .. } | Self::NewestConnection(_) => Lane::Control,
            // A session arrives before the response to its claim, and before the messages that are forwarded to it.
            Self::Claim(_) | Self::Give(_) | Self::Forward(_) | Self::Barrier { .. } => Lane::Ingest,
            Self::Publish(_) | Self::Command(_) | Self::KeepForUser { .. } => Lane::Ingest,
            Self::Retained { .. } | Self::Retain(_) | Self::Missed { .. } => Lane::Bulk,
            Self::Devices | Self::Symbols { .. } => Lane::Bulk,
        }
    }

    fn encode(&self, body: &mut BytesMut) {
        write_message(&pb::ServerMqttRequest { body: Some(to_request(self)) }, body);
    }

    fn decode(body: Bytes) -> Option<Self> {
        from_request(pb::ServerMqttRequest::decode(body).ok()?.body?)
    }

    fn encode_answer(answer: &Answer, body: &mut BytesMut) {
        write_message(&to_response(answer), body);
    }

    fn decode_answer(body: Bytes) -> Option<Answer> {
        from_response(pb::ServerMqttResponse::decode(body).ok()?)
    }
}

impl Notice for WireMessage {
    const NUMBER: u32 = 3;

    fn lane(&self) -> Lane {
        Lane::Publish
    }

    fn encode(&self, body: &mut BytesMut) {
        write_message(&to_wire_message(self), body);
    }

    fn decode(body: Bytes) -> Option<Self> {
        from_wire_message(pb::ServerMqttMessage::decode(body).ok()?)
    }
}

fn to_request(request: &Request) -> server_mqtt_request::Body {
    use server_mqtt_request::Body;
    match request {
        Request::Publish(message) => Body::Publish(to_wire_message(message)),
        Request::Announce { is_first, added, removed } => Body::Announce(pb::ServerMqttAnnounce {
            is_first: *is_first,
            added: to_keys(added),
            removed: to_keys(removed),
        }),
        Request::Claim(claim) => Body::Claim(to_claim(claim)),
        Request::Give(copy) => Body::Give(to_copy(copy)),
        Request::Forward(forward) => Body::Forward(pb::ServerMqttForward {
            owner: forward.id.owner.to_string(),
            client_id: forward.id.client_id.to_string(),
            connected_us: forward.connected_us,
            queued: forward.messages.iter().map(|queued| to_queued(0, queued)).collect(),
            receipts: to_receipts(&forward.receipts),
            hops: forward.hops,
        }),
        Request::Barrier { is_last } => Body::Barrier(pb::ServerMqttBarrier { is_last: *is_last }),
        Request::Missed { node, kept, after } => Body::Missed(pb::ServerMqttMissedRequest {
            node: Some(to_node(node)),
            only_on_their_way: *kept == Kept::OnTheirWay,
            after: *after,
        }),
        Request::Retained { after } => Body::Retained(pb::ServerMqttRetainedRequest { after: after.clone() }),
        Request::Retain(messages) => Body::Retain(to_retained(messages)),
        Request::Command(command) => Body::Command(pb::ServerMqttCommand {
            device: command.device.clone(),
            payload: command.payload.clone(),
            wants_reply: command.wants_reply,
            deadline_ms: millis(command.deadline),
            awaited_until_us: command.awaited_until_us,
        }),
        Request::NewestConnection(device) => Body::NewestConnection(device.clone()),
        Request::Devices => Body::Devices(true),
        Request::Symbols { known } => Body::Symbols(*known),
        Request::KeepForUser { user, message, messages_max } => Body::KeepForUser(pb::ServerMqttKeepForUser {
            user: user.clone(),
            message: Some(to_message(message)),
            messages_max: *messages_max as u64,
        }),
    }
}

fn from_request(body: server_mqtt_request::Body) -> Option<Request> {
    use server_mqtt_request::Body;
    Some(match body {
        Body::Publish(message) => Request::Publish(from_wire_message(message)?),
        Body::Announce(pb::ServerMqttAnnounce { is_first, added, removed }) => {
            Request::Announce { is_first, added: from_keys(added), removed: from_keys(removed) }
        }
        Body::Claim(claim) => Request::Claim(from_claim(claim)),
        Body::Give(copy) => Request::Give(Box::new(from_copy(copy)?)),
        Body::Forward(forward) => Request::Forward(Box::new(Forward {
            id: SessionId { owner: forward.owner.into(), client_id: forward.client_id.into() },
            connected_us: forward.connected_us,
            messages: forward.queued.into_iter().map(|queued| from_queued(queued)?.1).collect::<Option<_>>()?,
            receipts: from_receipts(forward.receipts)?,
            hops: forward.hops,
        })),
        Body::Barrier(barrier) => Request::Barrier { is_last: barrier.is_last },
        // The protobuf message still has these fields, but no supported release sends them.
        Body::Take(_) | Body::Keep(_) => return None,
        Body::Missed(pb::ServerMqttMissedRequest { node, only_on_their_way, after }) => Request::Missed {
            node: from_node(&node?),
            kept: if only_on_their_way { Kept::OnTheirWay } else { Kept::All },
            after,
        },
        Body::Retained(pb::ServerMqttRetainedRequest { after }) => Request::Retained { after },
        Body::Retain(retained) => Request::Retain(from_retained(retained)),
        Body::Command(pb::ServerMqttCommand { device, payload, wants_reply, deadline_ms, awaited_until_us }) => {
            let payload = Bytes::copy_from_slice(&payload);
            let deadline = Duration::from_millis(deadline_ms);
            Request::Command(Command { device, payload, wants_reply, deadline, awaited_until_us })
        }
        Body::NewestConnection(device) => Request::NewestConnection(device),
        Body::Devices(_) => Request::Devices,
        Body::Symbols(known) => Request::Symbols { known },
        Body::KeepForUser(pb::ServerMqttKeepForUser { user, message, messages_max }) => Request::KeepForUser {
            user,
            message: Arc::new(from_message(message?)?),
            messages_max: usize::try_from(messages_max).unwrap_or(usize::MAX),
        },
    })
}

fn to_response(answer: &Answer) -> pb::ServerMqttResponse {
    use server_mqtt_response::Body;
    let body = match answer {
        Answer::Routed(routed) => {
            return pb::ServerMqttResponse {
                body: Some(Body::Receivers(routed.receivers as u64)),
                served_groups: to_keys(&routed.served),
                declined_groups: to_keys(&routed.declined),
            };
        }
        Answer::Refused(Refusal::Leaving) => Body::Leaving(true),
        Answer::Refused(Refusal::NoRoom) => Body::Refused(QUOTA_EXCEEDED),
        Answer::Refused(Refusal::NodeFull | Refusal::Unreachable | Refusal::Guard) => Body::Refused(SERVER_BUSY),
        Answer::NoSession => Body::Session(pb::ServerMqttSession::default()),
        Answer::Newer => Body::Newer(true),
        Answer::Confirmed => Body::Confirmed(true),
        Answer::Busy => Body::Busy(true),
        Answer::ConnectedAt(connected_us) => Body::ConnectedUs(*connected_us),
        Answer::Retained(messages) => Body::Retained(to_retained(messages)),
        Answer::Command(outcome) => Body::Command(to_outcome(outcome)),
        Answer::Devices(names) => Body::Devices(pb::ServerMqttDevices { names: names.clone() }),
        Answer::Missed { messages, last } => {
            Body::Missed(pb::ServerMqttMissed { messages: messages.iter().map(to_wire_message).collect(), last: *last })
        }
        Answer::Symbols(symbols) => Body::Symbols(pb::ServerMqttSymbols { symbols: symbols.clone() }),
    };
    pb::ServerMqttResponse { body: Some(body), ..Default::default() }
}

fn from_response(response: pb::ServerMqttResponse) -> Option<Answer> {
    use server_mqtt_response::Body;
    Some(match response.body? {
        Body::Receivers(count) => Answer::Routed(Routed {
            receivers: usize::try_from(count).unwrap_or(1),
            served: from_keys(response.served_groups),
            declined: from_keys(response.declined_groups),
        }),
        Body::Leaving(_) => Answer::Refused(Refusal::Leaving),
        Body::Refused(QUOTA_EXCEEDED) => Answer::Refused(Refusal::NoRoom),
        Body::Refused(_) => Answer::Refused(Refusal::NodeFull),
        Body::Session(_) => Answer::NoSession,
        Body::Newer(_) => Answer::Newer,
        Body::Confirmed(_) => Answer::Confirmed,
        Body::Busy(_) => Answer::Busy,
        Body::ConnectedUs(connected_us) => Answer::ConnectedAt(connected_us),
        Body::Retained(retained) => Answer::Retained(from_retained(retained)),
        Body::Command(outcome) => Answer::Command(from_outcome(outcome)?),
        Body::Devices(pb::ServerMqttDevices { names }) => Answer::Devices(names),
        Body::Missed(pb::ServerMqttMissed { messages, last }) => {
            Answer::Missed { messages: messages.into_iter().filter_map(from_wire_message).collect(), last }
        }
        Body::Symbols(pb::ServerMqttSymbols { symbols }) => Answer::Symbols(symbols),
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

fn to_keys(keys: &[DirectoryKey]) -> Vec<u64> {
    keys.iter().map(|key| key.0).collect()
}

fn from_keys<T: FromIterator<DirectoryKey>>(keys: Vec<u64>) -> T {
    keys.into_iter().map(DirectoryKey).collect()
}

pub(crate) fn to_node(node: &NodeId) -> pb::ServerMqttNode {
    pb::ServerMqttNode { name: node.name.to_string(), incarnation: node.incarnation }
}

pub(crate) fn from_node(node: &pb::ServerMqttNode) -> NodeId {
    NodeId::new(&node.name, node.incarnation)
}

fn to_claim(claim: &Claim) -> pb::ServerMqttTake {
    pb::ServerMqttTake {
        owner: claim.id.owner.to_string(),
        client_id: claim.id.client_id.to_string(),
        connected_us: claim.rank.connected_us,
        is_connecting: claim.is_connecting,
        is_connected: claim.rank.is_connected,
        has_taken: false,
        is_clean: claim.is_clean,
        is_restored: !claim.rank.is_original,
    }
}

fn from_claim(take: pb::ServerMqttTake) -> Claim {
    Claim {
        id: SessionId { owner: take.owner.into(), client_id: take.client_id.into() },
        rank: Rank { connected_us: take.connected_us, is_connected: take.is_connected, is_original: !take.is_restored },
        is_connecting: take.is_connecting,
        is_clean: take.is_clean,
    }
}

/// The expiry time of the message is the time that is left.
pub(crate) fn to_message(message: &Message) -> pb::ServerMqttMessage {
    pb::ServerMqttMessage {
        topic: message.topic.to_string(),
        payload: message.payload.clone(),
        properties: message.properties.clone(),
        qos: message.qos as u32,
        retain: message.retain,
        expires_in_ms: message.expires_at.unwrap_or(0),
        published_us: message.published_us,
        ..Default::default()
    }
}

/// Copies the payload, because a slice would keep its whole packet or page in memory while the message is queued.
pub(crate) fn from_message(mut message: pb::ServerMqttMessage) -> Option<Message> {
    message.payload = Bytes::copy_from_slice(&message.payload);
    message.properties = Bytes::copy_from_slice(&message.properties);
    from_passing_message(message)
}

fn from_passing_message(message: pb::ServerMqttMessage) -> Option<Message> {
    let built =
        Message::new(message.topic.into(), message.payload, message.properties, qos(message.qos)?, message.retain);
    Some(built.published_at(message.published_us).expiring(Some(message.expires_in_ms).filter(|left| *left > 0)))
}

fn qos(level: u32) -> Option<Qos> {
    Qos::new(u8::try_from(level).ok()?)
}

fn to_wire_message(wire: &WireMessage) -> pb::ServerMqttMessage {
    pb::ServerMqttMessage {
        only_group: wire.only_group.map(|group| group.0),
        served_groups: to_keys(&wire.served),
        ..to_message(&wire.message)
    }
}

fn from_wire_message(mut message: pb::ServerMqttMessage) -> Option<WireMessage> {
    let only_group = message.only_group.map(DirectoryKey);
    let served = from_keys(std::mem::take(&mut message.served_groups));
    let message = if message.qos > 0 || message.retain { from_message(message) } else { from_passing_message(message) };
    Some(WireMessage { message: Arc::new(message?), only_group, served })
}

fn to_retained(messages: &[Arc<Message>]) -> pb::ServerMqttRetained {
    pb::ServerMqttRetained { messages: messages.iter().map(|message| to_message(message)).collect() }
}

fn from_retained(retained: pb::ServerMqttRetained) -> Vec<Arc<Message>> {
    retained.messages.into_iter().filter_map(from_message).map(Arc::new).collect()
}

pub(crate) fn to_copy(copy: &SessionCopy) -> pb::ServerMqttKeep {
    pb::ServerMqttKeep {
        owner: copy.id.owner.to_string(),
        client_id: copy.id.client_id.to_string(),
        session: Some(to_session(copy)),
        expires_in_ms: copy.expires_in_ms,
        connected_us: copy.lineage.connected_us,
        may_use_devices: copy.permissions.may_use_devices,
        allow: copy.permissions.allow.clone(),
        will: copy.will.as_deref().map(to_will),
        expiry_s: copy.expiry,
        offline_ms: copy.offline_ms,
        will_in_ms: copy.will.as_ref().map_or(0, |will| will.due_at),
        is_will_doubtful: copy.will.as_ref().is_some_and(|will| will.doubt != WillDoubt::None),
        known: copy.known.iter().copied().map(to_id).collect(),
        is_restored: copy.is_restored,
        is_unread: copy.is_unread,
    }
}

fn from_copy(copy: pb::ServerMqttKeep) -> Option<SessionCopy> {
    let doubt = if copy.is_will_doubtful { WillDoubt::Unchecked } else { WillDoubt::None };
    Some(SessionCopy {
        id: SessionId { owner: copy.owner.into(), client_id: copy.client_id.into() },
        permissions: SavedPermissions { may_use_devices: copy.may_use_devices, allow: copy.allow },
        known: copy.known.iter().map(from_id).collect(),
        expiry: copy.expiry_s,
        expires_in_ms: copy.expires_in_ms,
        offline_ms: copy.offline_ms,
        will: copy.will.and_then(from_will).map(|will| Box::new(LastWill { due_at: copy.will_in_ms, doubt, ..will })),
        is_restored: copy.is_restored,
        is_unread: copy.is_unread,
        ..from_session(copy.session?)?
    })
}

/// A session from the store. Its expiry and the delay of its will began `offline_ms` ago.
pub(crate) fn from_kept(kept: pb::ServerMqttKeep, offline_ms: u64) -> Option<SessionCopy> {
    let mut copy = from_copy(kept)?;
    copy.expiry = u32::try_from(copy.expires_in_ms.div_ceil(1_000)).unwrap_or(u32::MAX);
    copy.expires_in_ms = copy.expires_in_ms.saturating_sub(offline_ms);
    copy.offline_ms = offline_ms;
    if let Some(will) = &mut copy.will {
        let delay_ms = 1_000 * u64::from(will.will.delay);
        will.due_at = delay_ms.saturating_sub(offline_ms).min(copy.expires_in_ms).max(RETURN_TIME_MS);
        will.doubt = WillDoubt::Unchecked;
    }
    Some(copy)
}

fn to_will(last: &LastWill) -> pb::ServerMqttWill {
    pb::ServerMqttWill {
        message: Some(pb::ServerMqttMessage { published_us: last.heard_us, ..to_message(&last.will.message) }),
        delay_s: last.will.delay,
        expires_in_s: last.will.expiry.unwrap_or(0),
    }
}

fn from_will(will: pb::ServerMqttWill) -> Option<LastWill> {
    let message = from_message(will.message?)?;
    let heard_us = message.published_us;
    let expiry = Some(will.expires_in_s).filter(|seconds| *seconds > 0);
    Some(LastWill::new(Will { message, expiry, delay: will.delay_s }, heard_us))
}

fn to_session(copy: &SessionCopy) -> pb::ServerMqttSession {
    let SavedSession { sent, waiting, received } = &copy.messages;
    let sent = sent.iter().map(|(packet_id, queued)| match queued {
        Some(queued) => to_queued(*packet_id, queued),
        None => server_mqtt_session::Queued { packet_id: u32::from(*packet_id), ..Default::default() },
    });
    pb::ServerMqttSession {
        subscriptions: copy.subscriptions.iter().map(to_subscription).collect(),
        queued: sent.chain(waiting.iter().map(|queued| to_queued(0, queued))).collect(),
        received: received.iter().map(|packet_id| u32::from(*packet_id)).collect(),
        connected_us: copy.lineage.connected_us,
        receipts: to_receipts(&copy.receipts),
        former_nodes: copy.former_nodes.iter().map(|former| to_node(&former.node)).collect(),
        clean_us: copy.lineage.clean_us,
        gap_us: copy.lineage.gap_us,
        ..Default::default()
    }
}

/// Reads the messages and subscriptions of a session. The caller adds its id, permissions and expiry.
fn from_session(session: pb::ServerMqttSession) -> Option<SessionCopy> {
    let mut messages = SavedSession::default();
    for queued in session.queued {
        match from_queued(queued)? {
            (0, queued) => messages.waiting.push(queued?),
            (packet_id, queued) => messages.sent.push((packet_id, queued)),
        }
    }
    messages.received = session.received.into_iter().map(u16::try_from).collect::<Result<_, _>>().ok()?;

    // Rows written by 0.3.0 name at most one lost node, in other fields.
    let mut former_nodes = session.former_nodes;
    if former_nodes.is_empty() && !session.has_all_of_former_node {
        former_nodes.extend(session.former_node);
    }
    // Rows written by 0.3.0 do not say whether the session has diverged, so assume that it did at its last connection.
    let gap_us = if session.gap_us == 0 { session.connected_us } else { session.gap_us };
    Some(SessionCopy {
        id: SessionId { owner: "".into(), client_id: "".into() },
        lineage: Lineage { connected_us: session.connected_us, clean_us: session.clean_us, gap_us },
        permissions: SavedPermissions::default(),
        subscriptions: session.subscriptions.iter().map(from_subscription).collect::<Option<_>>()?,
        messages,
        receipts: from_receipts(session.receipts)?,
        known: Vec::new(),
        former_nodes: former_nodes.iter().map(|node| FormerNode { node: from_node(node), has_all: false }).collect(),
        expiry: 0,
        expires_in_ms: 0,
        offline_ms: 0,
        will: None,
        is_restored: false,
        is_unread: false,
        is_saved: false,
    })
}

/// The options have the bits that they have in MQTT 5.
fn to_subscription(subscribed: &Subscribed) -> server_mqtt_session::Subscription {
    let handling = match subscribed.retain_handling {
        RetainHandling::Always => 0,
        RetainHandling::IfNew => 1,
        RetainHandling::Never => 2,
    };
    let flags = u32::from(subscribed.no_local) << 2 | u32::from(subscribed.retain_as_published) << 3;
    server_mqtt_session::Subscription {
        filter: subscribed.filter.as_str().to_owned(),
        options: subscribed.qos as u32 | flags | handling << 4,
        number: subscribed.number.unwrap_or(0),
    }
}

fn from_subscription(subscription: &server_mqtt_session::Subscription) -> Option<Subscribed> {
    let options = subscription.options;
    Some(Subscribed {
        filter: Filter::new(&subscription.filter).ok()?,
        qos: qos(options & 3)?,
        no_local: options & 4 != 0,
        retain_as_published: options & 8 != 0,
        retain_handling: match options >> 4 {
            0 => RetainHandling::Always,
            1 => RetainHandling::IfNew,
            2 => RetainHandling::Never,
            _ => return None,
        },
        number: Some(subscription.number).filter(|number| *number > 0),
    })
}

/// A message that waits in a session. The packet identifier is 0 if it was not sent.
pub(crate) fn to_queued(packet_id: u16, queued: &Queued) -> server_mqtt_session::Queued {
    server_mqtt_session::Queued {
        message: Some(to_message(&queued.message)),
        qos: queued.qos as u32,
        retain: queued.retain,
        numbers: queued.subscription_ids.to_vec(),
        packet_id: packet_id.into(),
    }
}

/// The packet identifier and the message. Without a message, only the end of the delivery is missing.
pub(crate) fn from_queued(queued: server_mqtt_session::Queued) -> Option<(u16, Option<Queued>)> {
    let server_mqtt_session::Queued { message, qos: level, retain, numbers, packet_id } = queued;
    let queued = match message {
        None => None,
        Some(message) => {
            let message = Arc::new(from_message(message)?);
            Some(Queued { message, qos: qos(level)?, retain, subscription_ids: numbers.into() })
        }
    };
    Some((u16::try_from(packet_id).ok()?, queued))
}

fn to_id(id: MessageId) -> pb::ServerMqttMessageId {
    pb::ServerMqttMessageId { published_us: id.published_us, fingerprint: id.fingerprint }
}

fn from_id(id: &pb::ServerMqttMessageId) -> MessageId {
    MessageId { published_us: id.published_us, fingerprint: id.fingerprint }
}

fn to_receipts(receipts: &[(u16, Receipt)]) -> Vec<pb::ServerMqttReceipt> {
    let each = receipts.iter().map(|(packet_id, receipt)| pb::ServerMqttReceipt {
        packet_id: u32::from(*packet_id),
        id: receipt.id.map(to_id),
        is_published: receipt.stage == ReceiptStage::Published,
    });
    each.collect()
}

fn from_receipts(receipts: Vec<pb::ServerMqttReceipt>) -> Option<Vec<(u16, Receipt)>> {
    let each = receipts.into_iter().map(|receipt| {
        let stage = if receipt.is_published { ReceiptStage::Published } else { ReceiptStage::Unconfirmed };
        Some((u16::try_from(receipt.packet_id).ok()?, Receipt { id: receipt.id.as_ref().map(from_id), stage }))
    });
    each.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A session as version 0.3.0 writes it, with a will and a lost node.
    fn stored_by_0_3_0() -> pb::ServerMqttKeep {
        let message = to_message(&Message::new("a/b".into(), "x".into(), Bytes::new(), Qos::ExactlyOnce, true));
        // A delivery that only waits for its end has neither a message nor a QoS.
        let queued = |packet_id, message: Option<_>| server_mqtt_session::Queued {
            qos: message.is_some().into(),
            message,
            packet_id,
            ..Default::default()
        };
        let session = pb::ServerMqttSession {
            subscriptions: vec![server_mqtt_session::Subscription { filter: "a/#".into(), options: 0x16, number: 5 }],
            queued: vec![queued(3, Some(message.clone())), queued(4, None), queued(0, Some(message.clone()))],
            received: vec![9],
            exists: true,
            connected_us: 7,
            former_node: Some(to_node(&NodeId::new("a", 1))),
            ..Default::default()
        };
        let will = pb::ServerMqttWill { message: Some(message), delay_s: 30, expires_in_s: 0 };
        pb::ServerMqttKeep { session: Some(session), expires_in_ms: 60_000, will: Some(will), ..Default::default() }
    }

    #[test]
    fn session_stored_by_0_3_0_is_read_whole() {
        let copy = from_kept(stored_by_0_3_0(), 10_000).unwrap();
        let subscribed = Subscribed {
            filter: Filter::new("a/#").unwrap(),
            qos: Qos::ExactlyOnce,
            no_local: true,
            retain_as_published: false,
            retain_handling: RetainHandling::IfNew,
            number: Some(5),
        };
        assert_eq!(copy.subscriptions, [subscribed]);
        assert_eq!(
            (copy.messages.sent.len(), copy.messages.waiting.len(), &copy.messages.received[..]),
            (2, 1, &[9][..])
        );
        assert_eq!((copy.expiry, copy.expires_in_ms, copy.will.unwrap().due_at), (60, 50_000, 20_000));
        assert_eq!(copy.former_nodes, [FormerNode { node: NodeId::new("a", 1), has_all: false }]);
    }

    #[test]
    fn session_arrives_as_it_was_sent() {
        let id = MessageId { published_us: 7, fingerprint: 8 };
        let mut copy = from_kept(stored_by_0_3_0(), 0).unwrap();
        copy.known = vec![id];
        copy.receipts = vec![(2, Receipt { id: Some(id), stage: ReceiptStage::Unconfirmed })];
        copy.lineage.clean_us = 3;
        assert_eq!(format!("{:?}", from_copy(to_copy(&copy)).unwrap()), format!("{copy:?}"));
    }

    #[test]
    fn requests_have_the_numbers_of_the_generated_messages() {
        let request = pb::ServerMqttRequest { body: Some(server_mqtt_request::Body::Devices(true)) };
        let request = pb::ServerRequest { body: Some(pb::server_request::Body::Mqtt(request)) };
        assert_eq!(requests::encode_request(&Request::Devices), request.encode_to_vec());
        let answer = pb::ServerResponse { body: Some(pb::server_response::Body::Mqtt(to_response(&Answer::Newer))) };
        assert_eq!(requests::encode_answer::<Request>(&Answer::Newer), answer.encode_to_vec());
        let message = Arc::new(Message::new("a".into(), "x".into(), Bytes::new(), Qos::AtMostOnce, false));
        let notice = pb::ServerNotice { body: Some(pb::server_notice::Body::Mqtt(to_message(&message))) };
        assert_eq!(requests::encode_notice(&WireMessage::new(&message)), notice.encode_to_vec());
    }

    #[test]
    fn lasting_message_does_not_keep_its_packet() {
        let packet = Bytes::from(vec![b'x'; 1_000]);
        let sent = pb::ServerMqttMessage { payload: packet.slice(..10), qos: 1, ..Default::default() };
        let arrived = from_wire_message(sent).unwrap();
        assert!(packet.is_unique() && arrived.message.payload.len() == 10);
    }
}
