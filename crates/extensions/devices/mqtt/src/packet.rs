//! The packets that clients send.

use bytes::Bytes;
use smallvec::SmallVec;
use tickwire_broker::is_valid_topic;

use crate::{
    Connect, DecodeError, Dialect, ErrorKind, Properties, Qos, RetainHandling, Version,
    properties::id,
    reader::{Reader, variable},
};

/// A packet of a client, which refers to the bytes that it was read from.
#[derive(Debug)]
pub enum Packet<'a> {
    /// Opens the connection.
    Connect(Box<Connect<'a>>),
    /// Publishes a message.
    Publish(Publish<'a>),
    /// Has received a message with QoS 1.
    PubAck(Ack),
    /// Has received a message with QoS 2.
    PubRec(Ack),
    /// Knows that the server has received a message with QoS 2.
    PubRel(Ack),
    /// Has ended the delivery of a message with QoS 2.
    PubComp(Ack),
    /// Subscribes to topics.
    Subscribe(Subscribe<'a>),
    /// Ends subscriptions.
    Unsubscribe {
        /// For the response.
        packet_id: u16,
        /// The filters of the subscriptions.
        filters: SmallVec<&'a str, 4>,
    },
    /// Is still there.
    PingReq,
    /// Ends the connection.
    Disconnect(Disconnect),
    /// Continues an authentication, which this server does not support.
    Auth,
}

/// A published message.
#[derive(Debug, Clone, Copy)]
pub struct Publish<'a> {
    /// Whether the client has sent it before.
    pub dup: bool,
    /// How often it may arrive.
    pub qos: Qos,
    /// Whether it is the topic's new retained message.
    pub retain: bool,
    /// The topic. Empty if `alias` names it.
    pub topic: &'a str,
    /// Set with QoS 1 and 2.
    pub packet_id: Option<u16>,
    /// A number that stands for the topic.
    pub alias: Option<u16>,
    /// After how many seconds the message is of no use any more.
    pub expiry: Option<u32>,
    /// All properties.
    pub properties: Properties<'a>,
    /// The content.
    pub payload: &'a [u8],
}

impl Publish<'_> {
    /// The properties that subscribers receive.
    ///
    /// # Errors
    /// If the response topic has a wildcard.
    pub fn forwarded(&self) -> Result<Bytes, DecodeError> {
        forwarded(self.properties)
    }
}

/// An acknowledgement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ack {
    /// Which packet is acknowledged.
    pub packet_id: u16,
    /// The reason code. From 0x80 on it is an error.
    pub code: u8,
}

/// A request for subscriptions.
#[derive(Debug)]
pub struct Subscribe<'a> {
    /// For the response.
    pub packet_id: u16,
    /// A number that the messages of these subscriptions carry.
    pub subscription_id: Option<u32>,
    /// The filters, which may be invalid.
    pub filters: SmallVec<(&'a str, SubscribeOptions), 2>,
}

/// The options of a subscription.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SubscribeOptions {
    /// The highest level at which messages are delivered.
    pub qos: Qos,
    /// Whether the client does not want its own messages.
    pub no_local: bool,
    /// Whether messages keep their retain flag.
    pub retain_as_published: bool,
    /// Whether the client wants the retained messages.
    pub retain_handling: RetainHandling,
}

/// The end of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Disconnect {
    /// The reason code.
    pub code: u8,
    /// Replaces the expiry of the session, in seconds.
    pub session_expiry: Option<u32>,
}

/// The length of a packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PacketLength {
    /// More bytes are needed to know it.
    Unknown,
    /// The number of bytes, header included.
    Known(usize),
}

impl PacketLength {
    /// Reads the length of the packet that begins here.
    ///
    /// # Errors
    /// If it is longer than `max`, or its length is malformed.
    pub fn read(bytes: &[u8], max: usize) -> Result<Self, DecodeError> {
        let Some((_, rest)) = bytes.split_first() else { return Ok(Self::Unknown) };
        let Some((len, header)) = variable(rest)? else { return Ok(Self::Unknown) };
        let len = 1 + header + len as usize;
        if len > max {
            return Err(DecodeError { kind: ErrorKind::TooLarge, what: "the packet is longer than the limit" });
        }
        Ok(Self::Known(len))
    }
}

const PUBLISH: [u8; 7] = [
    id::PAYLOAD_FORMAT,
    id::MESSAGE_EXPIRY,
    id::CONTENT_TYPE,
    id::RESPONSE_TOPIC,
    id::CORRELATION_DATA,
    id::TOPIC_ALIAS,
    id::USER_PROPERTY,
];
const ACK: [u8; 2] = [id::REASON_STRING, id::USER_PROPERTY];

impl<'a> Packet<'a> {
    /// Reads one whole packet of version 3.1.1 or 5.
    ///
    /// # Errors
    /// If the packet is malformed or not allowed.
    pub fn read(version: Version, bytes: &'a [u8]) -> Result<Self, DecodeError> {
        Self::read_dialect(version.into(), bytes)
    }

    /// Reads one whole packet by the rules of a client's dialect. A CONNECT names its dialect itself.
    ///
    /// # Errors
    /// If the packet is malformed or not allowed.
    pub fn read_dialect(dialect: Dialect, bytes: &'a [u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader(bytes);
        let header = reader.u8()?;
        let kind = header >> 4;
        let flags = header & 0x0f;
        let dialect = if kind == 1 { Dialect::of_connect(bytes) } else { dialect };
        let version = dialect.version();
        reader.remaining_length(version)?;
        let expected = match kind {
            3 => flags,
            6 | 8 | 10 => 2,
            _ => 0,
        };
        // Clients of version 3.1 mark any packet that they repeat, and the other flags are unused there.
        if flags != expected && !dialect.is_3_1() {
            return Err(DecodeError::malformed("the flags of the header are not those of the packet"));
        }
        let packet = match kind {
            1 => return Ok(Self::Connect(Box::new(Connect::read(reader)?))),
            3 => return Publish::read(dialect, flags, reader).map(Self::Publish),
            4 => Self::PubAck(Ack::read(version, &mut reader, &[0x10, 0x80, 0x83, 0x87, 0x90, 0x91, 0x97, 0x99])?),
            5 => Self::PubRec(Ack::read(version, &mut reader, &[0x10, 0x80, 0x83, 0x87, 0x90, 0x91, 0x97, 0x99])?),
            6 => Self::PubRel(Ack::read(version, &mut reader, &[0x92])?),
            7 => Self::PubComp(Ack::read(version, &mut reader, &[0x92])?),
            8 => Self::Subscribe(Subscribe::read(dialect, &mut reader)?),
            10 => read_unsubscribe(version, &mut reader)?,
            12 => Self::PingReq,
            14 => Self::Disconnect(Disconnect::read(version, &mut reader)?),
            15 if version == Version::V5 => return Ok(Self::Auth),
            2 | 9 | 11 | 13 => return Err(DecodeError::protocol("only servers send this packet")),
            _ => return Err(DecodeError::malformed("there is no such packet")),
        };
        if reader.is_empty() { Ok(packet) } else { Err(DecodeError::malformed("the packet is longer than its fields")) }
    }
}

impl<'a> Publish<'a> {
    fn read(dialect: Dialect, flags: u8, mut reader: Reader<'a>) -> Result<Self, DecodeError> {
        let qos = Qos::new(flags >> 1 & 3).ok_or(DecodeError::malformed("the QoS is 3"))?;
        let dup = flags & 8 != 0;
        if dup && qos == Qos::AtMostOnce && !dialect.is_3_1() {
            return Err(DecodeError::malformed("a message with QoS 0 is marked as sent before"));
        }
        let topic = reader.text()?;
        let packet_id = if qos == Qos::AtMostOnce { None } else { Some(reader.packet_id()?) };
        let properties = match dialect.version() {
            Version::V3 => Properties::default(),
            Version::V5 => Properties::read(&mut reader, &PUBLISH)?,
        };
        let alias = properties.number(id::TOPIC_ALIAS).and_then(|alias| u16::try_from(alias).ok());
        if !(is_valid_topic(topic) || topic.is_empty() && alias.is_some()) {
            return Err(DecodeError::protocol("the topic is not valid"));
        }
        let expiry = properties.number(id::MESSAGE_EXPIRY);
        Ok(Self { dup, qos, retain: flags & 1 != 0, topic, packet_id, alias, expiry, properties, payload: reader.0 })
    }
}

/// Encodes the properties that subscribers receive. The server itself replaces the others.
pub(crate) fn forwarded(properties: Properties<'_>) -> Result<Bytes, DecodeError> {
    if properties.text(id::RESPONSE_TOPIC).is_some_and(|topic| !is_valid_topic(topic)) {
        return Err(DecodeError::protocol("the response topic is not valid"));
    }
    let own = [id::TOPIC_ALIAS, id::MESSAGE_EXPIRY, id::WILL_DELAY];
    let kept = properties.iter().filter(|(property, ..)| !own.contains(property));
    Ok(kept.flat_map(|(.., bytes)| bytes.iter().copied()).collect())
}

impl Ack {
    fn read(version: Version, reader: &mut Reader<'_>, codes: &[u8]) -> Result<Self, DecodeError> {
        let packet_id = reader.packet_id()?;
        if version == Version::V3 || reader.is_empty() {
            return Ok(Self { packet_id, code: 0 });
        }
        let code = reader.u8()?;
        if code != 0 && !codes.contains(&code) {
            return Err(DecodeError::protocol("the reason code is not allowed in this packet"));
        }
        if !reader.is_empty() {
            Properties::read(reader, &ACK)?;
        }
        Ok(Self { packet_id, code })
    }
}

impl<'a> Subscribe<'a> {
    fn read(dialect: Dialect, reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        let packet_id = reader.packet_id()?;
        let properties = match dialect.version() {
            Version::V3 => Properties::default(),
            Version::V5 => Properties::read(reader, &[id::SUBSCRIPTION_ID, id::USER_PROPERTY])?,
        };
        let mut filters = SmallVec::new();
        while !reader.is_empty() {
            let filter = reader.text()?;
            let options = SubscribeOptions::read_dialect(dialect, filter, reader.u8()?)?;
            if options.no_local && filter.starts_with("$share/") {
                return Err(DecodeError::protocol("a shared subscription has the option no local"));
            }
            filters.push((filter, options));
        }
        if filters.is_empty() {
            return Err(DecodeError::protocol("there is no filter"));
        }
        Ok(Self { packet_id, subscription_id: properties.number(id::SUBSCRIPTION_ID), filters })
    }
}

impl SubscribeOptions {
    /// Bridges before version 5 cannot name the options that they need: their own messages must not return, or they
    /// would circle for ever, and the other broker must learn which messages to retain.
    fn read_dialect(dialect: Dialect, filter: &str, byte: u8) -> Result<Self, DecodeError> {
        // Version 3.1 uses only the bits of the QoS.
        let byte = if dialect.is_3_1() { byte & 3 } else { byte };
        let mut options = Self::read(dialect.version(), byte)?;
        if dialect.is_bridge() && dialect.version() == Version::V3 {
            options.no_local = !filter.starts_with("$share/");
            options.retain_as_published = true;
        }
        Ok(options)
    }

    /// Reads the options of a subscription.
    ///
    /// # Errors
    /// If the version has no such options.
    pub fn read(version: Version, byte: u8) -> Result<Self, DecodeError> {
        let reserved = if version == Version::V5 { 0xc0 } else { 0xfc };
        let qos = Qos::new(byte & 3).ok_or(DecodeError::malformed("the QoS is 3"))?;
        if byte & reserved != 0 {
            return Err(DecodeError::malformed("a reserved option is set"));
        }
        let retain_handling = match byte >> 4 & 3 {
            0 => RetainHandling::Always,
            1 => RetainHandling::IfNew,
            2 => RetainHandling::Never,
            _ => return Err(DecodeError::protocol("the retain handling is 3")),
        };
        Ok(Self { qos, no_local: byte & 4 != 0, retain_as_published: byte & 8 != 0, retain_handling })
    }
}

fn read_unsubscribe<'a>(version: Version, reader: &mut Reader<'a>) -> Result<Packet<'a>, DecodeError> {
    let packet_id = reader.packet_id()?;
    if version == Version::V5 {
        Properties::read(reader, &[id::USER_PROPERTY])?;
    }
    let mut filters = SmallVec::new();
    while !reader.is_empty() {
        filters.push(reader.text()?);
    }
    if filters.is_empty() {
        return Err(DecodeError::protocol("there is no filter"));
    }
    Ok(Packet::Unsubscribe { packet_id, filters })
}

impl Disconnect {
    fn read(version: Version, reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        if version == Version::V3 || reader.is_empty() {
            return Ok(Self { code: 0, session_expiry: None });
        }
        let code = reader.u8()?;
        if !matches!(code, 0 | 4 | 0x80..=0x83 | 0x90 | 0x93..=0x99) {
            return Err(DecodeError::protocol("the reason code is not allowed in this packet"));
        }
        let properties = match reader.is_empty() {
            true => Properties::default(),
            false => Properties::read(reader, &[id::SESSION_EXPIRY, id::REASON_STRING, id::USER_PROPERTY])?,
        };
        Ok(Self { code, session_expiry: properties.number(id::SESSION_EXPIRY) })
    }
}

#[cfg(test)]
mod tests;
