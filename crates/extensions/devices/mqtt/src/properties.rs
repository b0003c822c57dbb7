//! The properties of version 5 (section 2.2.2).

use bytes::{BufMut as _, Bytes, BytesMut};
use tickwire_broker::{frame::put_text, is_valid_topic};

use crate::{DecodeError, reader::Reader};

/// One property.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Property<'a> {
    /// A property with a number.
    Number(u32),
    /// A property with a text.
    Text(&'a str),
    /// A property with any bytes.
    Binary(&'a [u8]),
    /// A name and a value that the application has chosen.
    Pair(&'a str, &'a str),
}

/// The identifiers of properties.
pub(crate) mod id {
    pub(crate) const PAYLOAD_FORMAT: u8 = 0x01;
    pub(crate) const MESSAGE_EXPIRY: u8 = 0x02;
    pub(crate) const CONTENT_TYPE: u8 = 0x03;
    pub(crate) const RESPONSE_TOPIC: u8 = 0x08;
    pub(crate) const CORRELATION_DATA: u8 = 0x09;
    pub(crate) const SUBSCRIPTION_ID: u8 = 0x0b;
    pub(crate) const SESSION_EXPIRY: u8 = 0x11;
    pub(crate) const ASSIGNED_CLIENT_ID: u8 = 0x12;
    pub(crate) const SERVER_KEEP_ALIVE: u8 = 0x13;
    pub(crate) const AUTH_METHOD: u8 = 0x15;
    pub(crate) const AUTH_DATA: u8 = 0x16;
    pub(crate) const REQUEST_PROBLEM_INFO: u8 = 0x17;
    pub(crate) const WILL_DELAY: u8 = 0x18;
    pub(crate) const REQUEST_RESPONSE_INFO: u8 = 0x19;
    pub(crate) const REASON_STRING: u8 = 0x1f;
    pub(crate) const RECEIVE_MAXIMUM: u8 = 0x21;
    pub(crate) const TOPIC_ALIAS_MAXIMUM: u8 = 0x22;
    pub(crate) const TOPIC_ALIAS: u8 = 0x23;
    pub(crate) const USER_PROPERTY: u8 = 0x26;
    pub(crate) const MAXIMUM_PACKET_SIZE: u8 = 0x27;
}

/// The properties of a packet. They were checked when the packet was read.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct Properties<'a>(&'a [u8]);

impl<'a> Properties<'a> {
    /// Reads the properties of a packet that may only have some of them. Only user properties may appear twice.
    pub(crate) fn read(reader: &mut Reader<'a>, allowed: &[u8]) -> Result<Self, DecodeError> {
        let len = reader.variable()?;
        Self::of(reader.take(len as usize)?, allowed)
    }

    fn of(bytes: &'a [u8], allowed: &[u8]) -> Result<Self, DecodeError> {
        let mut rest = Reader(bytes);
        let mut seen = 0_u64;
        while !rest.is_empty() {
            let (id, value) = next(&mut rest)?;
            if !allowed.contains(&id) {
                return Err(DecodeError::protocol("a property is not allowed in this packet"));
            }
            let bit = 1 << id;
            if seen & bit != 0 && id != id::USER_PROPERTY {
                return Err(DecodeError::protocol("a property appears twice"));
            }
            seen |= bit;
            check(id, value)?;
        }
        Ok(Self(bytes))
    }

    /// The identifiers and values in their order, each with its own bytes.
    pub(crate) fn iter(self) -> impl Iterator<Item = (u8, Property<'a>, &'a [u8])> {
        let mut rest = Reader(self.0);
        std::iter::from_fn(move || {
            let before = rest.0;
            let (id, value) = next(&mut rest).ok().filter(|_| !before.is_empty())?;
            Some((id, value, &before[..before.len() - rest.0.len()]))
        })
    }

    pub(crate) fn number(self, wanted: u8) -> Option<u32> {
        self.iter().find_map(|(id, value, _)| match value {
            Property::Number(number) if id == wanted => Some(number),
            _ => None,
        })
    }

    pub(crate) fn text(self, wanted: u8) -> Option<&'a str> {
        self.iter().find_map(|(id, value, _)| match value {
            Property::Text(text) if id == wanted => Some(text),
            _ => None,
        })
    }

    /// The names and values that the application has chosen.
    pub fn user(self) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.iter().filter_map(|(_, value, _)| match value {
            Property::Pair(name, value) => Some((name, value)),
            _ => None,
        })
    }
}

/// Checks the encoded properties of a message that another node has received, and sets user properties. `None` if they
/// are not valid.
#[must_use]
pub fn with_user_properties(encoded: &[u8], pairs: &[(&str, &str)]) -> Option<Bytes> {
    let allowed = [id::PAYLOAD_FORMAT, id::CONTENT_TYPE, id::RESPONSE_TOPIC, id::CORRELATION_DATA, id::USER_PROPERTY];
    let properties = Properties::of(encoded, &allowed).ok()?;
    let is_replaced =
        |value: &Property<'_>| matches!(value, Property::Pair(name, _) if pairs.iter().any(|(own, _)| own == name));
    let mut out = BytesMut::new();
    properties.iter().filter(|(_, value, _)| !is_replaced(value)).for_each(|(.., bytes)| out.put_slice(bytes));
    for (name, value) in pairs {
        out.put_u8(id::USER_PROPERTY);
        put_text(&mut out, name);
        put_text(&mut out, value);
    }
    properties.text(id::RESPONSE_TOPIC).is_none_or(is_valid_topic).then(|| out.freeze())
}

fn next<'a>(rest: &mut Reader<'a>) -> Result<(u8, Property<'a>), DecodeError> {
    let id = rest.u8()?;
    let value = match id {
        0x01 | 0x17 | 0x19 | 0x24 | 0x25 | 0x28..=0x2a => Property::Number(rest.u8()?.into()),
        0x13 | 0x21..=0x23 => Property::Number(rest.u16()?.into()),
        0x02 | 0x11 | 0x18 | 0x27 => Property::Number(rest.u32()?),
        0x0b => Property::Number(rest.variable()?),
        0x03 | 0x08 | 0x12 | 0x15 | 0x1a | 0x1c | 0x1f => Property::Text(rest.text()?),
        0x09 | 0x16 => Property::Binary(rest.binary()?),
        0x26 => Property::Pair(rest.text()?, rest.text()?),
        _ => return Err(DecodeError::malformed("a property is unknown")),
    };
    Ok((id, value))
}

/// Checks the range of a value.
fn check(id: u8, value: Property<'_>) -> Result<(), DecodeError> {
    let is_valid = match (id, value) {
        (id::PAYLOAD_FORMAT | id::REQUEST_PROBLEM_INFO | id::REQUEST_RESPONSE_INFO, Property::Number(number)) => {
            number <= 1
        }
        (id::SUBSCRIPTION_ID | id::RECEIVE_MAXIMUM | id::MAXIMUM_PACKET_SIZE, Property::Number(number)) => number > 0,
        _ => true,
    };
    if is_valid { Ok(()) } else { Err(DecodeError::protocol("the value of a property is not allowed")) }
}
