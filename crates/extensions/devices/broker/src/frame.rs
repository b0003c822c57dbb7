//! A message as a packet of MQTT. It is part of this crate because a [`Message`] keeps its packet for all subscribers.

use bytes::{BufMut as _, Bytes, BytesMut};

use crate::{Message, Qos};

/// The identifiers of properties.
const MESSAGE_EXPIRY: u8 = 0x02;
const RESPONSE_TOPIC: u8 = 0x08;
const CORRELATION_DATA: u8 = 0x09;
const SUBSCRIPTION_ID: u8 = 0x0b;
const TOPIC_ALIAS: u8 = 0x23;

/// The version of the protocol that a client has chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Version {
    /// 3.1.1, and 3.1 of old clients. `Dialect` tells them apart.
    V3,
    /// 5.
    V5,
}

/// How one subscriber receives a message.
#[derive(Debug, Default, Clone, Copy)]
pub struct Publishing<'a> {
    /// The level and the packet identifier. `None`: QoS 0.
    pub acknowledged: Option<(Qos, u16)>,
    /// Whether it was sent before.
    pub dup: bool,
    /// Whether it is marked as retained.
    pub retain: bool,
    /// After how many seconds it is of no use any more.
    pub expiry: Option<u32>,
    /// The numbers of the subscriptions that it belongs to.
    pub subscription_ids: &'a [u32],
    /// The topic alias, and whether the client already knows it.
    pub alias: Option<(u16, bool)>,
}

/// Delivers a message.
#[must_use]
pub fn publish(version: Version, message: &Message, how: Publishing<'_>) -> Bytes {
    let (qos, packet_id) = how.acknowledged.map_or((Qos::AtMostOnce, None), |(qos, packet_id)| (qos, Some(packet_id)));
    let header = 0x30 | u8::from(how.dup) << 3 | (qos as u8) << 1 | u8::from(how.retain);
    let mut own = BytesMut::new();
    if version == Version::V5 {
        if let Some(expiry) = how.expiry {
            own.put_u8(MESSAGE_EXPIRY);
            own.put_u32(expiry);
        }
        if let Some((alias, _)) = how.alias {
            own.put_u8(TOPIC_ALIAS);
            own.put_u16(alias);
        }
        for &number in how.subscription_ids {
            own.put_u8(SUBSCRIPTION_ID);
            put_variable(&mut own, number);
        }
    }
    let properties_len = own.len() + message.properties.len();
    let properties_size = if version == Version::V5 { variable_len(properties_len) + properties_len } else { 0 };
    let id_size = if packet_id.is_some() { 2 } else { 0 };
    let topic = if matches!(how.alias, Some((_, true))) { "" } else { &*message.topic };
    let len = 2 + topic.len() + id_size + properties_size + message.payload.len();
    let mut frame = BytesMut::with_capacity(1 + variable_len(len) + len);
    frame.put_u8(header);
    put_variable(&mut frame, u32::try_from(len).unwrap_or(u32::MAX));
    put_text(&mut frame, topic);
    if let Some(packet_id) = packet_id {
        frame.put_u16(packet_id);
    }
    if version == Version::V5 {
        put_variable(&mut frame, u32::try_from(properties_len).unwrap_or(u32::MAX));
        frame.put_slice(&own);
        frame.put_slice(&message.properties);
    }
    frame.put_slice(&message.payload);
    frame.freeze()
}

/// The properties of a message that asks for a reply on a topic.
pub(crate) fn reply_properties(topic: &str, correlation: &str) -> Bytes {
    let mut properties = BytesMut::new();
    for (id, value) in [(RESPONSE_TOPIC, topic), (CORRELATION_DATA, correlation)] {
        properties.put_u8(id);
        put_text(&mut properties, value);
    }
    properties.freeze()
}

/// Appends a text with its length. Texts come from packets, so they are shorter than 64 KiB.
pub fn put_text(out: &mut BytesMut, text: &str) {
    out.put_u16(u16::try_from(text.len()).unwrap_or(u16::MAX));
    out.put_slice(text.as_bytes());
}

/// Appends a number in one to four bytes.
pub fn put_variable(out: &mut BytesMut, mut value: u32) {
    loop {
        let [.., last] = value.to_be_bytes();
        value >>= 7;
        if value == 0 {
            return out.put_u8(last & 0x7f);
        }
        out.put_u8(last | 0x80);
    }
}

/// The number of bytes that [`put_variable`] appends.
#[must_use]
pub const fn variable_len(value: usize) -> usize {
    match value {
        0..0x80 => 1,
        0x80..0x4000 => 2,
        0x4000..0x20_0000 => 3,
        _ => 4,
    }
}
