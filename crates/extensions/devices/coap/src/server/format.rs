//! The formats of payloads. A message keeps its Content-Format as the content type of MQTT 5, which nodes, stores and
//! edge locations pass on.

use bytes::{BufMut as _, Bytes, BytesMut};
use tickwire_broker::{Message, frame::put_text};

use crate::{Refusal, RefusalKind};

/// The usual entries of IANA's registry "CoAP Content-Formats".
const MEDIA_TYPES: &[(u32, &str)] = &[
    (0, "text/plain; charset=utf-8"),
    (16, "application/cose; cose-type=\"cose-encrypt0\""),
    (17, "application/cose; cose-type=\"cose-mac0\""),
    (18, "application/cose; cose-type=\"cose-sign1\""),
    (21, "image/gif"),
    (22, "image/jpeg"),
    (23, "image/png"),
    (40, "application/link-format"),
    (41, "application/xml"),
    (42, "application/octet-stream"),
    (47, "application/exi"),
    (50, "application/json"),
    (51, "application/json-patch+json"),
    (52, "application/merge-patch+json"),
    (60, "application/cbor"),
    (61, "application/cwt"),
    (62, "application/multipart-core"),
    (63, "application/cbor-seq"),
    (110, "application/senml+json"),
    (111, "application/sensml+json"),
    (112, "application/senml+cbor"),
    (113, "application/sensml+cbor"),
    (114, "application/senml-exi"),
    (115, "application/sensml-exi"),
    (310, "application/senml+xml"),
    (311, "application/sensml+xml"),
    (320, "application/senml-etch+json"),
    (322, "application/senml-etch+cbor"),
    (432, "application/td+json"),
    (10_000, "application/vnd.ocf+cbor"),
    (11_542, "application/vnd.oma.lwm2m+tlv"),
    (11_543, "application/vnd.oma.lwm2m+json"),
    (11_544, "application/vnd.oma.lwm2m+cbor"),
];

/// Any other number follows this text (RFC 8075, section 6.2).
const BY_NUMBER: &str = "application/coap-payload;cf=";

/// The identifiers of the properties that a message can have (MQTT 5, section 2.2.2.2).
const PAYLOAD_FORMAT: u8 = 0x01;
const CONTENT_TYPE: u8 = 0x03;
const RESPONSE_TOPIC: u8 = 0x08;
const CORRELATION_DATA: u8 = 0x09;
const USER_PROPERTY: u8 = 0x26;

/// The format of a payload.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Format {
    /// The publisher has named none.
    #[default]
    Unknown,
    Number(u32),
    /// A content type without a number.
    Other,
}

impl Format {
    pub(super) const LINKS: Self = Self::Number(40);
    const JSON: Self = Self::Number(50);

    pub(super) fn json_if(is_json: bool) -> Self {
        if is_json { Self::JSON } else { Self::Unknown }
    }

    pub(super) fn of(message: &Message) -> Self {
        content_type_in(&message.properties).map_or(Self::Unknown, Self::of_content_type).on_topic(&message.topic)
    }

    /// The server wraps each message to a user in JSON.
    pub(super) fn on_topic(self, topic: &str) -> Self {
        if topic.starts_with("user/") { Self::JSON } else { self }
    }

    fn of_content_type(text: &str) -> Self {
        let text = text.to_ascii_lowercase();
        let known = MEDIA_TYPES.iter().find(|(_, known)| parts_of(known).eq(parts_of(&text)));
        let by_number = || text.replace(' ', "").strip_prefix(BY_NUMBER)?.parse::<u16>().ok().map(u32::from);
        known.map(|(number, _)| *number).or_else(by_number).map_or(Self::Other, Self::Number)
    }

    pub(super) fn number(self) -> Option<u32> {
        if let Self::Number(number) = self { Some(number) } else { None }
    }

    /// The properties of a message with this format.
    pub(super) fn properties(self) -> Bytes {
        let Self::Number(number) = self else { return Bytes::new() };
        let mut properties = BytesMut::new();
        properties.put_u8(CONTENT_TYPE);
        match MEDIA_TYPES.iter().find(|(known, _)| *known == number) {
            Some((_, text)) => put_text(&mut properties, text),
            None => put_text(&mut properties, &format!("{BY_NUMBER}{number}")),
        }
        properties.freeze()
    }

    /// Checks it against the option Accept. An unknown format passes, because MQTT 3.1.1 cannot name one.
    pub(super) fn check(self, accept: Option<u32>) -> Result<(), Refusal> {
        match (self, accept) {
            (Self::Number(number), Some(wanted)) if number != wanted => {
                Err(RefusalKind::NotAcceptable.because(format!("the content has the format {number}")))
            }
            (Self::Other, Some(_)) => Err(RefusalKind::NotAcceptable.because("the content type has no number in CoAP")),
            _ => Ok(()),
        }
    }
}

/// The type and its parameters as names and values, without the usual character sets.
fn parts_of(content_type: &str) -> impl Iterator<Item = (&str, &str)> {
    let parts = content_type.split(';').map(|part| part.split_once('=').unwrap_or((part, "")));
    let parts = parts.map(|(name, value)| (name.trim(), value.trim().trim_matches('"')));
    parts.filter(|part| !matches!(part, ("charset", "utf-8" | "us-ascii") | ("", "")))
}

fn content_type_in(mut properties: &[u8]) -> Option<&str> {
    loop {
        let (id, rest) = properties.split_first()?;
        properties = match *id {
            CONTENT_TYPE => return str::from_utf8(split_value(rest)?.0).ok(),
            PAYLOAD_FORMAT => rest.get(1..)?,
            RESPONSE_TOPIC | CORRELATION_DATA => split_value(rest)?.1,
            USER_PROPERTY => split_value(split_value(rest)?.1)?.1,
            _ => return None,
        };
    }
}

/// A value that begins with its length, and the bytes after it.
fn split_value(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (len, rest) = bytes.split_first_chunk()?;
    rest.split_at_checked(u16::from_be_bytes(*len).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn number_returns_from_its_content_type_after_other_properties() {
        for format in MEDIA_TYPES.iter().map(|(number, _)| *number).chain([1, 65_535]).map(Format::Number) {
            let properties = [&b"\x01\x01\x26\0\x01a\0\x01\x03\x09\0\x01\x03"[..], &format.properties()].concat();
            assert_eq!(content_type_in(&properties).map(Format::of_content_type), Some(format));
        }
    }

    #[test]
    fn case_and_utf8_do_not_change_a_content_type() {
        assert_eq!(Format::of_content_type("Application/JSON;charset=\"UTF-8\""), Format::JSON);
        assert_eq!(Format::of_content_type("text/plain"), Format::Number(0));
        assert_eq!(Format::of_content_type("text/plain; charset=utf-16"), Format::Other);
    }
}
