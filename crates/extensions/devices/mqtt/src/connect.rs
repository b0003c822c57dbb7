//! The first packet of a client.

use std::sync::Arc;

use bytes::Bytes;
use tickwire_broker::is_valid_topic;

use crate::{
    DecodeError, Dialect, ErrorKind, Message, Properties, Qos, Version, Will, packet::forwarded, properties::id,
    reader::Reader,
};

/// A client asks for a connection (section 3.1).
#[derive(Debug)]
pub struct Connect<'a> {
    /// The version of all packets of the connection.
    pub version: Version,
    /// The client identifier. If it is empty, the server chooses one.
    pub client_id: &'a str,
    /// Whether an earlier session must be forgotten.
    pub clean_start: bool,
    /// How many seconds the session must be kept without a connection. `u32::MAX` means that it never ends.
    pub session_expiry: u32,
    /// A client that sends nothing for this many seconds must be closed after half as many again. 0 means that it may
    /// be silent.
    pub keep_alive: u16,
    /// The user name.
    pub user_name: Option<&'a str>,
    /// The password.
    pub password: Option<&'a [u8]>,
    /// The message that the server publishes if the connection breaks.
    pub will: Option<Will>,
    /// How many messages with QoS 1 and 2 the client accepts before it acknowledges one.
    pub receive_maximum: u16,
    /// The longest packet that the client accepts.
    pub packet_max: Option<u32>,
    /// How many topics the server may replace by numbers.
    pub alias_max: u16,
    /// Whether the client uses an authentication method of version 5, which this server does not support.
    pub has_auth_method: bool,
}

const CONNECT: [u8; 9] = [
    id::SESSION_EXPIRY,
    id::AUTH_METHOD,
    id::AUTH_DATA,
    id::REQUEST_PROBLEM_INFO,
    id::REQUEST_RESPONSE_INFO,
    id::RECEIVE_MAXIMUM,
    id::TOPIC_ALIAS_MAXIMUM,
    id::USER_PROPERTY,
    id::MAXIMUM_PACKET_SIZE,
];

const WILL: [u8; 7] = [
    id::WILL_DELAY,
    id::PAYLOAD_FORMAT,
    id::MESSAGE_EXPIRY,
    id::CONTENT_TYPE,
    id::RESPONSE_TOPIC,
    id::CORRELATION_DATA,
    id::USER_PROPERTY,
];

/// The beginning of a CONNECT packet. Servers need it before they read the rest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConnectStart {
    /// The version of the protocol: 3 for 3.1, 4 for 3.1.1, and 5. Bridges add 0x80.
    pub level: u8,
    /// Whether the client has a password.
    pub has_password: bool,
}

impl ConnectStart {
    /// `None` if this is not a CONNECT packet, or too little of it.
    #[must_use]
    pub fn read(bytes: &[u8]) -> Option<Self> {
        let mut reader = Reader(bytes);
        if reader.u8().ok()? >> 4 != 1 {
            return None;
        }
        reader.remaining_length(Version::V3).ok()?;
        reader.text().ok()?;
        let (level, flags) = (reader.u8().ok()?, reader.u8().ok()?);
        Some(Self { level, has_password: flags & 0x40 != 0 })
    }
}

impl<'a> Connect<'a> {
    pub(crate) fn read(mut reader: Reader<'a>) -> Result<Self, DecodeError> {
        let reader = &mut reader;
        let name = reader.binary()?;
        let dialect = Dialect::of_level(reader.u8()?);
        let version = match (name, dialect.level()) {
            (b"MQTT", 4) | (b"MQIsdp", 3) => Version::V3,
            (b"MQTT", 5) => Version::V5,
            (b"MQTT" | b"MQIsdp", _) => {
                return Err(DecodeError { kind: ErrorKind::Version, what: "the version is not 3.1, 3.1.1 or 5" });
            }
            _ => return Err(DecodeError::malformed("the protocol is not MQTT")),
        };
        let flags = if dialect.is_3_1() { used_flags_of_3_1(reader.u8()?) } else { reader.u8()? };
        let has = |bit: u8| flags & (1 << bit) != 0;
        let will_qos = Qos::new(flags >> 3 & 3).ok_or(DecodeError::malformed("the QoS of the will is 3"))?;
        if has(0) {
            return Err(DecodeError::malformed("a reserved flag is set"));
        }
        if !has(2) && (will_qos != Qos::AtMostOnce || has(5)) {
            return Err(DecodeError::malformed("a flag of the will is set without a will"));
        }
        if version == Version::V3 && has(6) && !has(7) {
            return Err(DecodeError::malformed("there is a password without a user name"));
        }
        let keep_alive = reader.u16()?;
        let properties = read_properties(version, reader, &CONNECT)?;
        let client_id = reader.text()?;
        let will = if has(2) { Some(read_will(version, reader, will_qos, has(5))?) } else { None };
        // In version 3.1 the packet may end in front of a user name or a password that its flags announce.
        let is_left_out = |reader: &Reader<'_>| dialect.is_3_1() && reader.is_empty();
        let user_name = if has(7) && !is_left_out(reader) { Some(reader.text()?) } else { None };
        let password = if has(6) && !is_left_out(reader) { Some(reader.binary()?) } else { None };
        if !reader.is_empty() {
            return Err(DecodeError::malformed("the packet is longer than its fields"));
        }
        let clean_start = has(1);
        let has_auth_method = properties.text(id::AUTH_METHOD).is_some();
        if !has_auth_method && properties.iter().any(|(property, ..)| property == id::AUTH_DATA) {
            return Err(DecodeError::protocol("there is authentication data without a method"));
        }
        Ok(Self {
            version,
            client_id,
            clean_start,
            session_expiry: match version {
                // Without a clean session it is kept until the client asks for a clean one.
                Version::V3 if clean_start => 0,
                Version::V3 => u32::MAX,
                Version::V5 => properties.number(id::SESSION_EXPIRY).unwrap_or(0),
            },
            keep_alive,
            user_name,
            password,
            will,
            receive_maximum: properties
                .number(id::RECEIVE_MAXIMUM)
                .and_then(|maximum| u16::try_from(maximum).ok())
                .unwrap_or(u16::MAX),
            packet_max: properties.number(id::MAXIMUM_PACKET_SIZE),
            alias_max: properties
                .number(id::TOPIC_ALIAS_MAXIMUM)
                .and_then(|maximum| u16::try_from(maximum).ok())
                .unwrap_or(0),
            has_auth_method,
        })
    }
}

/// Version 3.1 ignores the lowest flag, and the QoS and the retain flag of a will that does not exist.
const fn used_flags_of_3_1(flags: u8) -> u8 {
    let has_will = flags & 0x04 != 0;
    if has_will { flags & 0xfe } else { flags & 0xc2 }
}

fn read_properties<'a>(
    version: Version,
    reader: &mut Reader<'a>,
    allowed: &[u8],
) -> Result<Properties<'a>, DecodeError> {
    match version {
        Version::V3 => Ok(Properties::default()),
        Version::V5 => Properties::read(reader, allowed),
    }
}

fn read_will(version: Version, reader: &mut Reader<'_>, qos: Qos, retain: bool) -> Result<Will, DecodeError> {
    let properties = read_properties(version, reader, &WILL)?;
    let topic = reader.text()?;
    if !is_valid_topic(topic) {
        return Err(DecodeError::protocol("the topic of the will is not valid"));
    }
    let payload = Bytes::copy_from_slice(reader.binary()?);
    Ok(Will {
        message: Message::new(Arc::from(topic), payload, forwarded(properties)?, qos, retain),
        expiry: properties.number(id::MESSAGE_EXPIRY),
        delay: properties.number(id::WILL_DELAY).unwrap_or(0),
    })
}
