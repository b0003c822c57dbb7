//! The packets that servers send.

use bytes::{BufMut as _, Bytes, BytesMut};
pub use tickwire_broker::frame::{Publishing, publish};
use tickwire_broker::frame::{put_text, put_variable, variable_len};

use crate::{Qos, Reason, ReturnCode, Version, properties::id, reason::ReasonPacket};

/// The response to a CONNECT that was accepted.
#[derive(Debug, Default, Clone, Copy)]
pub struct Accepted<'a> {
    /// Whether the server has continued an earlier session.
    pub session_present: bool,
    /// How many seconds the session is kept, if that differs from the client's wish.
    pub session_expiry: Option<u32>,
    /// The keep-alive that the client must use, if that differs from its wish.
    pub keep_alive: Option<u16>,
    /// The client identifier, if the server has chosen it.
    pub client_id: Option<&'a str>,
    /// How many messages with QoS 1 and 2 the server accepts before it acknowledges one.
    pub receive_maximum: u16,
    /// The longest packet that the server accepts.
    pub packet_max: u32,
    /// The largest number that may stand for a topic.
    pub alias_max: u16,
}

/// A response to a client's packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum AckKind {
    /// Has received a message with QoS 1.
    PubAck = 0x40,
    /// Has received a message with QoS 2.
    PubRec = 0x50,
    /// Knows that the client has received a message with QoS 2.
    PubRel = 0x62,
    /// Has ended the delivery of a message with QoS 2.
    PubComp = 0x70,
}

/// The response to a PINGREQ.
pub const PINGRESP: Bytes = Bytes::from_static(&[0xd0, 0]);

/// Accepts a connection.
#[must_use]
pub fn accepted(version: Version, accepted: Accepted<'_>) -> Bytes {
    let present = u8::from(accepted.session_present);
    if version == Version::V3 {
        return Bytes::copy_from_slice(&[0x20, 2, present, ReturnCode::Accepted as u8]);
    }
    let mut properties = BytesMut::new();
    if let Some(expiry) = accepted.session_expiry {
        properties.put_u8(id::SESSION_EXPIRY);
        properties.put_u32(expiry);
    }
    properties.put_u8(id::RECEIVE_MAXIMUM);
    properties.put_u16(accepted.receive_maximum);
    properties.put_u8(id::MAXIMUM_PACKET_SIZE);
    properties.put_u32(accepted.packet_max);
    properties.put_u8(id::TOPIC_ALIAS_MAXIMUM);
    properties.put_u16(accepted.alias_max);
    if let Some(client_id) = accepted.client_id {
        properties.put_u8(id::ASSIGNED_CLIENT_ID);
        put_text(&mut properties, client_id);
    }
    if let Some(keep_alive) = accepted.keep_alive {
        properties.put_u8(id::SERVER_KEEP_ALIVE);
        properties.put_u16(keep_alive);
    }
    packet(0x20, &[present, Reason::Success.code()], Some(&properties), &[])
}

/// Refuses a connection.
#[must_use]
pub fn refused(version: Version, reason: Reason) -> Bytes {
    match version {
        Version::V3 => Bytes::copy_from_slice(&[0x20, 2, 0, ReturnCode::from(reason) as u8]),
        Version::V5 => packet(0x20, &[0, reason.code_in(ReasonPacket::ConnAck)], Some(&[]), &[]),
    }
}

/// Acknowledges a packet of the delivery of a message.
#[must_use]
pub fn ack(version: Version, kind: AckKind, packet_id: u16, reason: Reason) -> Bytes {
    let [high, low] = packet_id.to_be_bytes();
    match (version, reason) {
        (Version::V3, _) | (_, Reason::Success) => Bytes::copy_from_slice(&[kind as u8, 2, high, low]),
        (Version::V5, reason) => {
            let code = reason.code_in(match kind {
                AckKind::PubAck | AckKind::PubRec => ReasonPacket::PubAck,
                AckKind::PubRel | AckKind::PubComp => ReasonPacket::PubRel,
            });
            Bytes::copy_from_slice(&[kind as u8, 3, high, low, code])
        }
    }
}

/// Answers a SUBSCRIBE. A reason is the granted QoS, or an error.
#[must_use]
pub fn suback(version: Version, packet_id: u16, results: &[Result<Qos, Reason>]) -> Bytes {
    let code = |result: &Result<Qos, Reason>| match (result, version) {
        (Ok(qos), _) => *qos as u8,
        (Err(_), Version::V3) => 0x80,
        (Err(reason), Version::V5) => reason.code_in(ReasonPacket::SubAck),
    };
    let codes: Vec<u8> = results.iter().map(code).collect();
    packet(0x90, &packet_id.to_be_bytes(), (version == Version::V5).then_some(&[]), &codes)
}

/// Answers an UNSUBSCRIBE.
#[must_use]
pub fn unsuback(version: Version, packet_id: u16, reasons: &[Reason]) -> Bytes {
    let codes: Vec<u8> = reasons.iter().map(|reason| reason.code_in(ReasonPacket::UnsubAck)).collect();
    match version {
        Version::V3 => packet(0xb0, &packet_id.to_be_bytes(), None, &[]),
        Version::V5 => packet(0xb0, &packet_id.to_be_bytes(), Some(&[]), &codes),
    }
}

/// Ends the connection. Servers of version 3.1.1 only close it.
#[must_use]
pub fn disconnect(version: Version, reason: Reason) -> Bytes {
    match version {
        Version::V3 => Bytes::new(),
        Version::V5 => Bytes::copy_from_slice(&[0xe0, 1, reason.code_in(ReasonPacket::Disconnect)]),
    }
}

fn packet(header: u8, fields: &[u8], properties: Option<&[u8]>, payload: &[u8]) -> Bytes {
    let properties_size = properties.map_or(0, |properties| variable_len(properties.len()) + properties.len());
    let len = fields.len() + properties_size + payload.len();
    let mut packet = BytesMut::with_capacity(1 + variable_len(len) + len);
    packet.put_u8(header);
    put_variable(&mut packet, u32::try_from(len).unwrap_or(u32::MAX));
    packet.put_slice(fields);
    if let Some(properties) = properties {
        put_variable(&mut packet, u32::try_from(properties.len()).unwrap_or(u32::MAX));
        packet.put_slice(properties);
    }
    packet.put_slice(payload);
    packet.freeze()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The code in a CONNACK, PUBACK, PUBCOMP, SUBACK, UNSUBACK and DISCONNECT.
    fn codes(reason: Reason) -> [u8; 6] {
        [
            refused(Version::V5, reason)[3],
            ack(Version::V5, AckKind::PubAck, 1, reason)[4],
            ack(Version::V5, AckKind::PubComp, 1, reason)[4],
            suback(Version::V5, 1, &[Err(reason)])[5],
            unsuback(Version::V5, 1, &[reason])[5],
            disconnect(Version::V5, reason)[2],
        ]
    }

    #[test]
    fn packets_carry_only_the_codes_that_the_specification_allows_them() {
        for (reason, expected) in [
            (Reason::InvalidTopic, [0x90, 0x90, 0x92, 0x8f, 0x8f, 0x90]),
            (Reason::InvalidFilter, [0x90, 0x90, 0x92, 0x8f, 0x8f, 0x8f]),
            (Reason::ServerShuttingDown, [0x88, 0x80, 0x92, 0x80, 0x80, 0x8b]),
            (Reason::ServerUnavailable, [0x88, 0x80, 0x92, 0x80, 0x80, 0x89]),
            (Reason::ServerBusy, [0x89, 0x80, 0x92, 0x80, 0x80, 0x89]),
            (Reason::SessionTakenOver, [0x80, 0x80, 0x92, 0x80, 0x80, 0x8e]),
            (Reason::BadCredentials, [0x86, 0x87, 0x92, 0x87, 0x87, 0x87]),
            (Reason::NotAuthorized, [0x87, 0x87, 0x92, 0x87, 0x87, 0x87]),
            (Reason::QuotaExceeded, [0x97, 0x97, 0x92, 0x97, 0x80, 0x97]),
            (Reason::InvalidPayload, [0x99, 0x99, 0x92, 0x80, 0x80, 0x99]),
            (Reason::SharedSubscriptionsNotSupported, [0x80, 0x80, 0x92, 0x9e, 0x80, 0x9e]),
            (Reason::NoMatchingSubscribers, [0, 0x10, 0, 0, 0, 0]),
            (Reason::NoSubscriptionExisted, [0, 0, 0, 0, 0x11, 0]),
        ] {
            assert_eq!(codes(reason), expected, "{reason:?}");
        }
    }

    #[test]
    fn invalid_will_topic_is_a_final_refusal_in_version_3() {
        assert_eq!(refused(Version::V3, Reason::InvalidTopic)[3], ReturnCode::NotAuthorized as u8);
    }
}
